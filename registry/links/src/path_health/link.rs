//! Connectivity of all gateway pairs of a link.

#[cfg(test)]
mod tests;

use super::pair::{HeartbeatSchedule, millis};
use super::{
    GatewayId, HEARTBEAT_INTERVAL, IDLE_HEARTBEAT_INTERVAL, LOSS_TIMEOUT, OVERDUE_AFTER,
    PairConnectivity, PairHealth, ReceiveStatus,
};
use causeway_model::{ClusterId, NodeId};
use causeway_wire::link::{Heartbeat, PairReport};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a gateway that receives nothing waits for a report on the reverse direction before it
/// declares the pair down. Both ends then agree within 3 s of the loss.
const DECISION_TIMEOUT: Duration = Duration::from_millis(2750);
/// Reports older than this are ignored.
const REPORT_TTL: Duration = Duration::from_secs(3);
/// How much longer one direction must have worked than the other to count as one-way loss. When a
/// gateway dies both end together, and differences come only from report delays.
const ONE_WAY_MARGIN: Duration = Duration::from_millis(500);
/// The same after an idle heartbeat, which may have arrived a whole interval before the failure.
const IDLE_ONE_WAY_MARGIN: Duration = Duration::from_millis(1700);
/// A link becomes idle after this time without traffic or faults.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Maximum number of directions with stored reports: enough for 16 gateways per cluster.
const MAX_REPORTS: usize = 512;
/// Maximum number of peer gateways measured.
const MAX_PAIRS: usize = 64;

/// A receiver's report and its age.
#[derive(Clone, Copy, Debug)]
struct StoredReport {
    /// The report's time by its author's clock.
    unix_ms: u64,
    /// Whether it came from a sibling, which sends it to all other siblings itself.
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
    /// The idle time at the moment the other gateway reported one-way loss. That gateway then
    /// abandons the connection, so further idle time carries no information.
    frozen_idle: Option<Duration>,
}

/// Reports that are due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutgoingReports {
    /// For the peer cluster, on every connection.
    pub to_peer: Vec<PairReport>,
    /// For the other gateways of this cluster.
    pub to_siblings: Vec<PairReport>,
}

/// One gateway's view of a link's gateway pairs: its own from heartbeats, the others from reports.
///
/// A peer gateway can misreport what it receives, but it could equally drop the packets. Reports on
/// what local gateways receive are accepted only from local gateways.
#[derive(Debug)]
pub struct LinkHealth {
    own: GatewayId,
    peer: ClusterId,
    pairs: BTreeMap<NodeId, GatewayPair>,
    /// By (from, to), where `to` is not this gateway.
    stored: BTreeMap<(GatewayId, GatewayId), StoredReport>,
    due: Option<Instant>,
    last_sent: Vec<(GatewayId, GatewayId, u8)>,
    /// When the link last had traffic or a fault; `None` while it is idle.
    active_at: Option<Instant>,
}

impl LinkHealth {
    /// Tracks the link between the gateway `own` and the cluster `peer`.
    pub fn new(own: GatewayId, peer: ClusterId) -> Self {
        Self {
            own,
            peer,
            pairs: BTreeMap::new(),
            stored: BTreeMap::new(),
            due: None,
            last_sent: Vec::new(),
            active_at: None,
        }
    }

    /// Records a new connection to the peer's gateway `node`. At most 64 gateways are measured.
    pub fn handle_open(&mut self, now: Instant, node: NodeId) {
        self.keep_active(now);
        if let Some(pair) = self.pairs.get_mut(&node) {
            pair.health.handle_open(now);
            pair.frozen_idle = None;
        } else if self.pairs.len() < MAX_PAIRS {
            self.pairs
                .insert(node, GatewayPair { health: PairHealth::new(now), frozen_idle: None });
        }
    }

    /// Records that the newest connection with `node` has a protocol with idle heartbeats.
    pub fn allow_idle(&mut self, node: NodeId) {
        if let Some(pair) = self.pairs.get_mut(&node) {
            pair.health.accepts_idle = true;
        }
    }

    /// Records traffic or another reason for frequent heartbeats.
    pub fn keep_active(&mut self, now: Instant) {
        if self.active_at.replace(now).is_none() {
            self.due = None;
        }
    }

    /// Whether the link was idle at the last [`Self::update_idle`], and still is.
    pub fn is_idle(&self) -> bool {
        self.active_at.is_none()
    }

    /// Decides whether the link is idle. Call it before polling.
    pub fn update_idle(&mut self, now: Instant) {
        let shows_fault = |report: &StoredReport| {
            report.is_fresh(now)
                && (report.status != ReceiveStatus::Receiving
                    || report.received_ago - report.reported_ago >= OVERDUE_AFTER)
        };
        if self.pairs.is_empty()
            || !self.pairs.values().all(|pair| pair.health.may_idle(now))
            || self.stored.values().any(shows_fault)
        {
            self.keep_active(now);
        }
        self.active_at.take_if(|at| now >= *at + IDLE_AFTER);
    }

    /// All idle links of a gateway are due together, and those of other gateways at other times.
    fn next_idle_time(&self, now: Instant, unix_ms: u64) -> Instant {
        let interval = u64::from(millis(IDLE_HEARTBEAT_INTERVAL));
        let phase = self.own.node.0 ^ u64::from(self.own.cluster.get());
        now + Duration::from_millis(interval - unix_ms.wrapping_add(phase) % interval)
    }

    /// Removes a gateway that the peer no longer lists.
    pub fn remove_gateway(&mut self, node: NodeId) {
        self.pairs.remove(&node);
        let gone = self.peer_gateway(node);
        self.stored.retain(|(from, to), _| *from != gone && *to != gone);
    }

    /// Handles a heartbeat from the peer's gateway `node`.
    pub fn handle_heartbeat(&mut self, now: Instant, node: NodeId, heartbeat: &Heartbeat) {
        let own = self.own;
        let peer_gateway = self.peer_gateway(node);
        let Some(pair) = self.pairs.get_mut(&node) else { return };
        if pair.health.handle_heartbeat(now, heartbeat) {
            let report = PairReport {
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

    /// Handles reports from the peer. Reports on directions toward this cluster are ignored.
    pub fn handle_peer_reports(&mut self, now: Instant, reports: &[PairReport]) {
        let own = self.own.cluster;
        let peer = self.peer;
        let peer_gateway =
            |report: &&PairReport| report.from.cluster == own && report.to.cluster == peer;
        reports
            .iter()
            .take(MAX_REPORTS)
            .filter(peer_gateway)
            .for_each(|report| self.store_report(now, report, false));
        self.update_frozen_idle(now);
    }

    /// Handles reports from a sibling.
    pub fn handle_sibling_reports(&mut self, now: Instant, reports: &[PairReport]) {
        let own = self.own;
        let peer = self.peer;
        let between = |report: &&PairReport| {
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

    fn store_report(&mut self, now: Instant, report: &PairReport, relayed: bool) {
        let reported_ago = Duration::from_millis(u64::from(report.reported_ago_ms));
        let stored = StoredReport {
            unix_ms: report.unix_ms,
            relayed,
            arrived: now,
            reported_ago,
            received_ago: Duration::from_millis(u64::from(report.received_ago_ms))
                .max(reported_ago),
            status: report.status.into(),
        };
        let key = (report.from, report.to);
        // a looping report must not refresh itself; a clock that was set back is accepted once the
        // old report expires
        let newer = self
            .stored
            .get(&key)
            .is_none_or(|known| report.unix_ms > known.unix_ms || !known.is_fresh(now));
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

    /// Freezes the idle time of gateways that report one-way loss, and unfreezes the others.
    fn update_frozen_idle(&mut self, now: Instant) {
        let own = self.own;
        let peer = self.peer;
        for (node, pair) in &mut self.pairs {
            let report = self.stored.get(&(own, GatewayId { cluster: peer, node: *node }));
            let one_way = report.is_some_and(|report| {
                report.is_fresh(now) && report.status == ReceiveStatus::OneWay
            });
            pair.frozen_idle =
                one_way.then(|| pair.frozen_idle.unwrap_or_else(|| pair.health.idle_time(now)));
        }
    }

    /// The heartbeat due for `node`, if any. `unix_ms` is the local clock, in milliseconds since
    /// the Unix epoch.
    pub fn poll_heartbeat(
        &mut self,
        now: Instant,
        unix_ms: u64,
        node: NodeId,
    ) -> Option<Heartbeat> {
        let receive_status = self.receive_status(now, node)?;
        let schedule = if !self.is_idle() {
            HeartbeatSchedule::Active
        } else if self.own.cluster < self.peer {
            HeartbeatSchedule::IdleUntil(self.next_idle_time(now, unix_ms))
        } else {
            HeartbeatSchedule::IdleReply
        };
        let health = &mut self.pairs.get_mut(&node)?.health;
        health.set_schedule(now, schedule);
        health.poll_heartbeat(now, unix_ms, receive_status)
    }

    /// The reports that are due: every [`HEARTBEAT_INTERVAL`], and immediately when a status
    /// changes. An idle link has none for the peer, because its heartbeats say the same.
    pub fn poll_reports(&mut self, now: Instant, unix_ms: u64) -> Option<OutgoingReports> {
        self.update_frozen_idle(now);
        let mut reports = self.reports(now, unix_ms);
        let mut next = now + HEARTBEAT_INTERVAL;
        if self.is_idle() {
            reports.to_peer.clear();
            next = self.next_idle_time(now, unix_ms);
        }
        let status = |report: &PairReport| (report.from, report.to, report.status);
        let last_sent: Vec<_> =
            reports.to_peer.iter().chain(&reports.to_siblings).map(status).collect();
        if self.due.is_some_and(|due| now < due) && last_sent == self.last_sent {
            return None;
        }
        self.due = Some(next);
        self.last_sent = last_sent;
        Some(reports)
    }

    /// When to poll again, including for status changes caused by timeouts.
    pub fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        let decisions = self.pairs.values().flat_map(|pair| {
            [OVERDUE_AFTER, LOSS_TIMEOUT, DECISION_TIMEOUT]
                .map(|after| now + after.saturating_sub(pair.health.idle_time(now)))
        });
        let heartbeats = self.pairs.values().map(|pair| pair.health.poll_timeout());
        heartbeats.chain(decisions.filter(|at| *at > now)).chain(self.due).min()
    }

    fn reports(&self, now: Instant, unix_ms: u64) -> OutgoingReports {
        let own = self.pairs.keys().filter_map(|node| {
            Some(PairReport {
                from: self.peer_gateway(*node),
                to: self.own,
                unix_ms,
                received_ago_ms: millis(self.received_ago(now, *node)?),
                reported_ago_ms: 0,
                status: self.receive_status(now, *node)?.into(),
            })
        });
        let fresh = self.stored.iter().filter(|(_, report)| report.is_fresh(now));
        let (of_siblings, of_peer): (Vec<_>, Vec<_>) =
            fresh.partition(|(_, report)| report.relayed);
        let to_report =
            |((from, to), report): (&(GatewayId, GatewayId), &StoredReport)| PairReport {
                from: *from,
                to: *to,
                unix_ms: report.unix_ms,
                received_ago_ms: millis(report.received_ago(now)),
                reported_ago_ms: millis(report.reported_ago(now)),
                status: report.status.into(),
            };
        let own: Vec<PairReport> = own.collect();
        let ours = |((_, to), _): &(&(GatewayId, GatewayId), &StoredReport)| {
            to.cluster == self.own.cluster
        };
        let to_peer = own
            .iter()
            .copied()
            .chain(of_siblings.into_iter().filter(ours).map(to_report))
            .collect();
        let to_siblings = own.iter().copied().chain(of_peer.into_iter().map(to_report)).collect();
        OutgoingReports { to_peer, to_siblings }
    }

    /// The time since the last heartbeat from `node`.
    pub fn received_ago(&self, now: Instant, node: NodeId) -> Option<Duration> {
        let pair = self.pairs.get(&node)?;
        let idle = pair.health.idle_time(now);
        Some(pair.frozen_idle.map_or(idle, |frozen_idle| frozen_idle.min(idle)))
    }

    /// This gateway's status for the direction from `node`.
    fn receive_status(&self, now: Instant, node: NodeId) -> Option<ReceiveStatus> {
        let idle = self.received_ago(now, node)?;
        if idle < LOSS_TIMEOUT {
            return Some(ReceiveStatus::Receiving);
        }
        let report = self.fresh_report(now, self.own, self.peer_gateway(node));
        let was_idle = self.pair(node)?.has_idle_peer;
        let margin = if was_idle { IDLE_ONE_WAY_MARGIN } else { ONE_WAY_MARGIN };
        // the reverse direction worked when reported, and for longer than this one
        let was_received = report.is_some_and(|report| {
            report.received_ago - report.reported_ago < LOSS_TIMEOUT
                && report.received_ago(now) + margin < idle
        });
        Some(match was_received {
            true => ReceiveStatus::OneWay,
            false if idle < DECISION_TIMEOUT => ReceiveStatus::Undecided,
            false => ReceiveStatus::Silent,
        })
    }

    /// Connectivity between this gateway and the peer's `node`; `None` if they never connected.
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

    /// Connectivity of all known pairs, as (local gateway, peer gateway, status).
    pub fn pair_statuses(&self, now: Instant) -> Vec<(GatewayId, GatewayId, PairConnectivity)> {
        let own = self.pairs.keys().map(|node| (self.own, self.peer_gateway(*node)));
        let others = self.stored.keys().map(|(from, to)| {
            if from.cluster == self.own.cluster { (*from, *to) } else { (*to, *from) }
        });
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

    /// Measurements between this gateway and the peer's `node`.
    pub fn pair(&self, node: NodeId) -> Option<&PairHealth> {
        self.pairs.get(&node).map(|pair| &pair.health)
    }

    fn reported_status(
        &self,
        now: Instant,
        from: GatewayId,
        to: GatewayId,
    ) -> Option<ReceiveStatus> {
        self.fresh_report(now, from, to).map(|report| report.status)
    }

    fn fresh_report(&self, now: Instant, from: GatewayId, to: GatewayId) -> Option<&StoredReport> {
        self.stored.get(&(from, to)).filter(|report| report.is_fresh(now))
    }

    fn peer_gateway(&self, node: NodeId) -> GatewayId {
        GatewayId { cluster: self.peer, node }
    }
}

/// Combines both receivers' statuses: `inbound` for the direction from `theirs` to `ours`,
/// `outbound` for the reverse.
fn combine_statuses(
    ours: GatewayId,
    theirs: GatewayId,
    inbound: Option<ReceiveStatus>,
    outbound: Option<ReceiveStatus>,
) -> PairConnectivity {
    let to_us = PairConnectivity::OneWay { from: theirs, to: ours };
    let to_them = PairConnectivity::OneWay { from: ours, to: theirs };
    match (inbound, outbound) {
        // contradictory, so break the tie the same way at both ends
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
