//! All pairs of gateways of a link, and the verdict on each.

#[cfg(test)]
mod tests;

use super::pair::millis;
use super::{
    DirectionReport, GatewayId, HEARTBEAT_INTERVAL, LOSS_TIMEOUT, PairConnectivity, PairHealth,
    PairHeartbeat, ReceiveStatus,
};
use causeway_model::{ClusterId, NodeId};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a gateway that hears nothing waits for word that it is heard, before it calls the pair silent. With this both ends
/// come to their verdict within 3 s of the loss.
const DECISION_TIMEOUT: Duration = Duration::from_millis(2750);
/// What was said longer ago says nothing about now.
const REPORT_TTL: Duration = Duration::from_secs(3);
/// By how much later the one direction must have been heard than the other, for the difference to be no accident of the ways that
/// reports took: when a gateway dies, both end at once.
const ONE_WAY_MARGIN: Duration = Duration::from_millis(500);
/// The most directions of which reports are kept: those between 16 gateways of each cluster.
const MAX_REPORTS: usize = 512;
/// The most gateways of the peer that are measured.
const MAX_PAIRS: usize = 64;

/// What a listener said, and when.
#[derive(Clone, Copy, Debug)]
struct StoredReport {
    /// By the listener's clock.
    unix_ms: u64,
    /// It came from another gateway of this cluster, who tells all others itself.
    relayed: bool,
    arrived: Instant,
    reported_ago: Duration,
    received_ago: Duration,
    status: ReceiveStatus,
}

impl StoredReport {
    fn reported_ago(&self, now: Instant) -> Duration {
        self.reported_ago + now.saturating_duration_since(self.arrived)
    }

    fn received_ago(&self, now: Instant) -> Duration {
        self.received_ago + now.saturating_duration_since(self.arrived)
    }

    fn is_fresh(&self, now: Instant) -> bool {
        self.reported_ago(now) < REPORT_TTL
    }
}

#[derive(Debug)]
struct GatewayPair {
    health: PairHealth,
    /// How long ago something was heard when the other gateway was found to be deaf. From then on it gives the connection up, so
    /// that hearing nothing of it says nothing any longer.
    frozen_idle: Option<Duration>,
}

/// What is to be told now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutgoingReports {
    /// To the peer cluster, over every connection.
    pub to_peer: Vec<DirectionReport>,
    /// To the other gateways of this cluster.
    pub to_siblings: Vec<DirectionReport>,
}

/// The pairs of gateways of one link, as one gateway knows them: its own pairs by heartbeats, all others by reports.
///
/// A gateway of the peer can misstate what it hears, as it could just as well not listen; of what gateways of this cluster hear
/// only they are believed.
#[derive(Debug)]
pub struct LinkHealth {
    own: GatewayId,
    peer: ClusterId,
    pairs: BTreeMap<NodeId, GatewayPair>,
    /// By (from, to), where `to` is another gateway than this one.
    stored: BTreeMap<(GatewayId, GatewayId), StoredReport>,
    due: Option<Instant>,
    last_sent: Vec<(GatewayId, GatewayId, ReceiveStatus)>,
}

impl LinkHealth {
    /// The link of the gateway `own` with the cluster `peer`.
    pub fn new(own: GatewayId, peer: ClusterId) -> Self {
        Self { own, peer, pairs: BTreeMap::new(), stored: BTreeMap::new(), due: None, last_sent: Vec::new() }
    }

    /// A connection with the peer's gateway `node` was made. Heartbeats of more than 64 gateways are not measured.
    pub fn handle_open(&mut self, now: Instant, node: NodeId) {
        if let Some(pair) = self.pairs.get_mut(&node) {
            pair.health.handle_open(now);
            pair.frozen_idle = None;
        } else if self.pairs.len() < MAX_PAIRS {
            self.pairs.insert(node, GatewayPair { health: PairHealth::new(now), frozen_idle: None });
        }
    }

    /// The peer's gateway `node` is no more, by what the peer says of its gateways.
    pub fn remove_gateway(&mut self, node: NodeId) {
        self.pairs.remove(&node);
        let gone = self.peer_gateway(node);
        self.stored.retain(|(from, to), _| *from != gone && *to != gone);
    }

    /// A heartbeat of the peer's gateway `node` arrived.
    pub fn handle_heartbeat(&mut self, now: Instant, node: NodeId, heartbeat: &PairHeartbeat) {
        let (own, peer_gateway) = (self.own, self.peer_gateway(node));
        let Some(pair) = self.pairs.get_mut(&node) else { return };
        if pair.health.handle_heartbeat(now, heartbeat) {
            let report = DirectionReport {
                from: own,
                to: peer_gateway,
                unix_ms: heartbeat.unix_ms,
                received_ago_ms: heartbeat.received_ago_ms,
                reported_ago_ms: 0,
                status: heartbeat.status,
            };
            self.store_report(now, &report, false);
        }
        self.update_frozen_idle(now);
    }

    /// Reports of the peer arrived, over any connection. Of the directions to this cluster the peer has no say.
    pub fn handle_peer_reports(&mut self, now: Instant, reports: &[DirectionReport]) {
        let (own, peer) = (self.own.cluster, self.peer);
        let peer_gateway =
            |report: &&DirectionReport| report.from.cluster == own && report.to.cluster == peer;
        reports
            .iter()
            .take(MAX_REPORTS)
            .filter(peer_gateway)
            .for_each(|report| self.store_report(now, report, false));
        self.update_frozen_idle(now);
    }

    /// Reports of another gateway of this cluster arrived.
    pub fn handle_sibling_reports(&mut self, now: Instant, reports: &[DirectionReport]) {
        let (own, peer) = (self.own, self.peer);
        let between = |report: &&DirectionReport| {
            let clusters = (report.from.cluster, report.to.cluster);
            report.to != own && (clusters == (own.cluster, peer) || clusters == (peer, own.cluster))
        };
        reports
            .iter()
            .take(MAX_REPORTS)
            .filter(between)
            .for_each(|report| self.store_report(now, report, true));
        self.update_frozen_idle(now);
    }

    fn store_report(&mut self, now: Instant, report: &DirectionReport, relayed: bool) {
        let reported_ago = Duration::from_millis(u64::from(report.reported_ago_ms));
        let stored = StoredReport {
            unix_ms: report.unix_ms,
            relayed,
            arrived: now,
            reported_ago,
            received_ago: Duration::from_millis(u64::from(report.received_ago_ms)).max(reported_ago),
            status: report.status,
        };
        let key = (report.from, report.to);
        // what goes round in circles gets no younger by it; a clock that was set back is believed after a while
        let newer =
            self.stored.get(&key).is_none_or(|known| report.unix_ms > known.unix_ms || !known.is_fresh(now));
        if !newer || !stored.is_fresh(now) {
            return;
        }
        if self.stored.len() >= MAX_REPORTS && !self.stored.contains_key(&key) {
            self.stored.retain(|_, known| known.is_fresh(now));
        }
        if self.stored.len() < MAX_REPORTS || self.stored.contains_key(&key) {
            self.stored.insert(key, stored);
        }
    }

    /// Stops the clock of what is heard of gateways that were found to be deaf, and lets it run again.
    fn update_frozen_idle(&mut self, now: Instant) {
        let (own, peer) = (self.own, self.peer);
        for (node, pair) in &mut self.pairs {
            let reported_status = self.stored.get(&(own, GatewayId { cluster: peer, node: *node }));
            let one_way = reported_status.is_some_and(|reported_status| {
                reported_status.is_fresh(now) && reported_status.status == ReceiveStatus::OneWay
            });
            pair.frozen_idle =
                one_way.then(|| pair.frozen_idle.unwrap_or_else(|| pair.health.idle_time(now)));
        }
    }

    /// The heartbeat that is due to `node`, if one is. `unix_ms` is this gateway's clock, in milliseconds since 1970.
    pub fn poll_heartbeat(&mut self, now: Instant, unix_ms: u64, node: NodeId) -> Option<PairHeartbeat> {
        let receive_status = self.receive_status(now, node)?;
        self.pairs.get_mut(&node)?.health.poll_heartbeat(now, unix_ms, receive_status)
    }

    /// The reports that are due, if they are: every [`HEARTBEAT_INTERVAL`], and at once when something was decided.
    pub fn poll_reports(&mut self, now: Instant, unix_ms: u64) -> Option<OutgoingReports> {
        self.update_frozen_idle(now);
        let reports = self.reports(now, unix_ms);
        let reported_status = |report: &DirectionReport| (report.from, report.to, report.status);
        let last_sent: Vec<_> =
            reports.to_peer.iter().chain(&reports.to_siblings).map(reported_status).collect();
        if self.due.is_some_and(|due| now < due) && last_sent == self.last_sent {
            return None;
        }
        self.due = Some(now + HEARTBEAT_INTERVAL);
        self.last_sent = last_sent;
        Some(reports)
    }

    /// When to poll again: what is decided by time is decided within this time, too.
    pub fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        let decisions = self.pairs.values().flat_map(|pair| {
            [LOSS_TIMEOUT, DECISION_TIMEOUT]
                .map(|after| now + after.saturating_sub(pair.health.idle_time(now)))
        });
        let heartbeats = self.pairs.values().map(|pair| pair.health.poll_timeout());
        heartbeats.chain(decisions.filter(|at| *at > now)).chain(self.due).min()
    }

    fn reports(&self, now: Instant, unix_ms: u64) -> OutgoingReports {
        let own = self.pairs.keys().filter_map(|node| {
            Some(DirectionReport {
                from: self.peer_gateway(*node),
                to: self.own,
                unix_ms,
                received_ago_ms: millis(self.received_ago(now, *node)?),
                reported_ago_ms: 0,
                status: self.receive_status(now, *node)?,
            })
        });
        let fresh = self.stored.iter().filter(|(_, reported_status)| reported_status.is_fresh(now));
        let (of_siblings, of_peer): (Vec<_>, Vec<_>) =
            fresh.partition(|(_, reported_status)| reported_status.relayed);
        let to_report =
            |((from, to), reported_status): (&(GatewayId, GatewayId), &StoredReport)| DirectionReport {
                from: *from,
                to: *to,
                unix_ms: reported_status.unix_ms,
                received_ago_ms: millis(reported_status.received_ago(now)),
                reported_ago_ms: millis(reported_status.reported_ago(now)),
                status: reported_status.status,
            };
        let own: Vec<DirectionReport> = own.collect();
        let ours = |((_, to), _): &(&(GatewayId, GatewayId), &StoredReport)| to.cluster == self.own.cluster;
        let to_peer =
            own.iter().copied().chain(of_siblings.into_iter().filter(ours).map(to_report)).collect();
        let to_siblings = own.iter().copied().chain(of_peer.into_iter().map(to_report)).collect();
        OutgoingReports { to_peer, to_siblings }
    }

    /// How long ago `node` was heard here.
    fn received_ago(&self, now: Instant, node: NodeId) -> Option<Duration> {
        let pair = self.pairs.get(&node)?;
        let idle = pair.health.idle_time(now);
        Some(pair.frozen_idle.map_or(idle, |frozen_idle| frozen_idle.min(idle)))
    }

    /// What this gateway says of the direction from `node`.
    fn receive_status(&self, now: Instant, node: NodeId) -> Option<ReceiveStatus> {
        let idle = self.received_ago(now, node)?;
        if idle < LOSS_TIMEOUT {
            return Some(ReceiveStatus::Receiving);
        }
        let reported_status = self
            .stored
            .get(&(self.own, self.peer_gateway(node)))
            .filter(|reported_status| reported_status.is_fresh(now));
        // heard when it was said, and later than the other direction was
        let was_received = reported_status.is_some_and(|reported_status| {
            reported_status.received_ago - reported_status.reported_ago < LOSS_TIMEOUT
                && reported_status.received_ago(now) + ONE_WAY_MARGIN < idle
        });
        Some(match was_received {
            true => ReceiveStatus::OneWay,
            false if idle < DECISION_TIMEOUT => ReceiveStatus::Undecided,
            false => ReceiveStatus::Silent,
        })
    }

    /// The verdict on this gateway and the peer's `node`; `None` when there never was a connection.
    pub fn pair_status(&self, now: Instant, node: NodeId) -> Option<PairConnectivity> {
        let peer_gateway = self.peer_gateway(node);
        let inbound = self.receive_status(now, node)?;
        Some(combine_statuses(
            self.own,
            peer_gateway,
            Some(inbound),
            self.reported_status(now, self.own, peer_gateway),
        ))
    }

    /// The verdicts on all pairs that something was said of lately: (gateway of this cluster, gateway of the peer, verdict).
    pub fn pair_statuses(&self, now: Instant) -> Vec<(GatewayId, GatewayId, PairConnectivity)> {
        let own = self.pairs.keys().map(|node| (self.own, self.peer_gateway(*node)));
        let others = self
            .stored
            .keys()
            .map(|(from, to)| if from.cluster == self.own.cluster { (*from, *to) } else { (*to, *from) });
        let mut pairs: Vec<_> = own.chain(others).collect();
        pairs.sort_unstable();
        pairs.dedup();
        let statuses = pairs.into_iter().filter_map(|(ours, peer_gateway)| {
            let pair_status = if ours == self.own {
                self.pair_status(now, peer_gateway.node)?
            } else {
                combine_statuses(
                    ours,
                    peer_gateway,
                    self.reported_status(now, peer_gateway, ours),
                    self.reported_status(now, ours, peer_gateway),
                )
            };
            Some((ours, peer_gateway, pair_status))
        });
        statuses.collect()
    }

    /// What is measured between this gateway and the peer's `node`.
    pub fn pair(&self, node: NodeId) -> Option<&PairHealth> {
        self.pairs.get(&node).map(|pair| &pair.health)
    }

    fn reported_status(&self, now: Instant, from: GatewayId, to: GatewayId) -> Option<ReceiveStatus> {
        self.stored
            .get(&(from, to))
            .filter(|reported_status| reported_status.is_fresh(now))
            .map(|reported_status| reported_status.status)
    }

    fn peer_gateway(&self, node: NodeId) -> GatewayId {
        GatewayId { cluster: self.peer, node }
    }
}

/// What follows from what both listeners say: `inward` of the direction from `theirs` to `ours`, `outward` of the other one.
fn combine_statuses(
    ours: GatewayId,
    theirs: GatewayId,
    inbound: Option<ReceiveStatus>,
    outbound: Option<ReceiveStatus>,
) -> PairConnectivity {
    let (to_us, to_them) = (
        PairConnectivity::OneWay { from: theirs, to: ours },
        PairConnectivity::OneWay { from: ours, to: theirs },
    );
    match (inbound, outbound) {
        // both cannot be, and both ends name the same one
        (Some(ReceiveStatus::OneWay), Some(ReceiveStatus::OneWay)) => {
            if theirs < ours {
                to_us
            } else {
                to_them
            }
        }
        (Some(ReceiveStatus::OneWay), _) => to_us,
        (_, Some(ReceiveStatus::OneWay)) => to_them,
        (Some(ReceiveStatus::Silent), _) | (_, Some(ReceiveStatus::Silent)) | (None, None) => {
            PairConnectivity::Silent
        }
        _ => PairConnectivity::Up,
    }
}
