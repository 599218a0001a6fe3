//! Monitors each direction between this cluster's gateways and a linked cluster's.
//!
//! [`LinkHealth`] in the federation crate evaluates heartbeats and reports. This module routes and
//! schedules them, and bounds the messages that a peer can trigger. Sessions send from their
//! [`HealthFeed`], and `cluster_peers` sends from the [`PairReportBus`] to siblings.

mod dial_failure;

pub use dial_failure::{LinkDialFailure, LinkDialFault};

use causeway_links::path_health::{
    GatewayId, HEARTBEAT_INTERVAL, LinkHealth, OutgoingReports, PairConnectivity,
};
use causeway_model::{ClusterFacts, ClusterId, ClusterName, NodeId};
use causeway_wire::link::{Heartbeat, MAX_PAIR_REPORTS, PairReport, PairReports};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, broadcast, watch};

/// Number of gateways per linked cluster to stay connected to, if it has that many.
pub const TARGET_CONNECTIONS: usize = 2;
/// Minimum time between two polls of a link. Bounds outgoing messages whatever the peer sends.
const MIN_REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of monitored gateways per linked cluster.
const MAX_PAIRS: usize = 64;
/// How long a disconnected pair is still evaluated while enough other pairs are connected.
const IDLE_PAIR_RETENTION: Duration = Duration::from_secs(60);
/// How long a failed dial counts as evidence. A gateway that is needed is redialed sooner.
const DIAL_FAILURE_RETENTION: Duration = Duration::from_secs(30);
/// Reports queued per sibling: two each for a hundred links.
const REPORT_QUEUE: usize = 256;

/// Broadcasts pair reports to siblings and wakes the health task.
pub struct PairReportBus {
    work: Notify,
    reports: broadcast::Sender<Arc<PairReports>>,
}

impl Default for PairReportBus {
    fn default() -> Self {
        Self { work: Notify::new(), reports: broadcast::Sender::new(REPORT_QUEUE) }
    }
}

impl PairReportBus {
    /// Subscribes to future reports.
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<PairReports>> {
        self.reports.subscribe()
    }

    /// Sends `reports` to all siblings.
    pub fn publish(&self, reports: PairReports) {
        // Fails only if there are no siblings.
        let _ = self.reports.send(Arc::new(reports));
    }

    /// Waits for [`Self::wake`].
    pub async fn woken(&self) {
        self.work.notified().await;
    }

    /// Wakes the health task after new input.
    pub fn wake(&self) {
        self.work.notify_one();
    }
}

/// Heartbeats and reports for one connection to send.
pub struct HealthFeed {
    /// The newest heartbeat.
    pub heartbeats: watch::Receiver<Option<Heartbeat>>,
    /// The newest pair reports.
    pub reports: watch::Receiver<Arc<PairReports>>,
}

/// Measurements for one pair of gateways.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PairStats {
    /// Smoothed round-trip time of heartbeats.
    pub rtt: Option<Duration>,
    /// Incoming heartbeat loss, in percent.
    pub loss_in: Option<u8>,
    /// Outgoing heartbeat loss, in percent.
    pub loss_out: Option<u8>,
    /// In which directions the pair works, once that is known.
    pub verdict: Option<PairConnectivity>,
}

struct MonitoredPair {
    /// The newest heartbeat. Every connection of the pair sends it, so a dead connection causes no
    /// loss.
    heartbeats: watch::Sender<Option<Heartbeat>>,
    connections: usize,
    /// When the last connection ended.
    ended: Instant,
    /// The last status logged.
    logged: Option<PairConnectivity>,
}

/// Health of the gateway pairs of one link.
pub struct LinkMonitor {
    core: LinkHealth,
    own: ClusterId,
    /// The names of this cluster and of the peer.
    names: (ClusterName, ClusterName),
    pairs: BTreeMap<NodeId, MonitoredPair>,
    /// The last failed dial of each gateway since it was connected.
    dial_failures: BTreeMap<NodeId, (LinkDialFailure, Instant)>,
    reports: watch::Sender<Arc<PairReports>>,
    /// Whether input arrived since the last poll.
    dirty: bool,
    last_poll: Option<Instant>,
    wake: Option<Instant>,
}

impl LinkMonitor {
    /// The time since the last heartbeat from `node`. It stops growing when they disconnect.
    pub fn heartbeat_age(&self, now: Instant, node: NodeId) -> Option<Duration> {
        self.core.received_ago(now, node)
    }

    /// Creates the monitor of gateway `node` in cluster `own` for the link to `peer`.
    pub(crate) fn new(own: &ClusterFacts, node: NodeId, peer: &ClusterFacts) -> Self {
        Self {
            core: LinkHealth::new(GatewayId { cluster: own.id, node }, peer.id),
            own: own.id,
            names: (own.name.clone(), peer.name.clone()),
            pairs: BTreeMap::new(),
            dial_failures: BTreeMap::new(),
            reports: watch::Sender::new(Arc::new(PairReports { reports: Vec::new() })),
            dirty: false,
            last_poll: None,
            wake: None,
        }
    }

    /// Records a completed hello exchange with the peer's gateway `node`.
    pub fn handle_open(&mut self, now: Instant, node: NodeId) -> HealthFeed {
        self.dirty = true;
        self.core.handle_open(now, node);
        self.dial_failures.remove(&node);
        let full = self.pairs.len() >= MAX_PAIRS && !self.pairs.contains_key(&node);
        let heartbeats = if full {
            watch::Sender::new(None).subscribe()
        } else {
            let new = || MonitoredPair {
                heartbeats: watch::Sender::new(None),
                connections: 0,
                ended: now,
                logged: None,
            };
            let pair = self.pairs.entry(node).or_insert_with(new);
            pair.connections += 1;
            pair.heartbeats.subscribe()
        };
        HealthFeed { heartbeats, reports: self.reports.subscribe() }
    }

    /// Records that the newest connection with `node` has a protocol with idle heartbeats.
    pub fn allow_idle(&mut self, node: NodeId) {
        self.core.allow_idle(node);
    }

    /// Records traffic or another reason for frequent heartbeats.
    pub fn keep_active(&mut self, now: Instant) {
        self.dirty |= self.core.is_idle();
        self.core.keep_active(now);
    }

    /// Whether the link has had neither traffic nor faults for a while.
    pub fn is_idle(&self) -> bool {
        self.core.is_idle()
    }

    /// Records that a connection with `node` ended.
    pub fn handle_closed(&mut self, now: Instant, node: NodeId) {
        if let Some(pair) = self.pairs.get_mut(&node) {
            pair.connections = pair.connections.saturating_sub(1);
            pair.ended = now;
        }
        self.keep_active(now);
    }

    /// Records that dialing `node` failed.
    pub fn handle_dial_failure(&mut self, now: Instant, node: NodeId, failure: LinkDialFailure) {
        self.dial_failures.insert(node, (failure, now));
    }

    /// The most conclusive of the recent failed dials.
    pub fn dial_failure(&self) -> Option<&LinkDialFailure> {
        self.dial_failures.values().map(|(failure, _)| failure).min_by_key(|failure| failure.fault)
    }

    /// The peer's gateways with which heartbeats keep getting lost, and the loss in percent.
    pub fn recurring_loss(&self, now: Instant) -> BTreeMap<NodeId, u8> {
        let loss = |node: &NodeId| Some((*node, self.core.pair(*node)?.recurring_loss(now)?));
        self.pairs.keys().filter_map(loss).collect()
    }

    /// Handles a heartbeat from `node`.
    pub fn handle_heartbeat(&mut self, now: Instant, node: NodeId, heartbeat: &Heartbeat) {
        self.dirty = true;
        self.core.handle_heartbeat(now, node, heartbeat);
    }

    /// Handles pair reports from the peer. `is_member` checks that a gateway belongs to one of the
    /// two clusters.
    pub fn handle_peer_reports(
        &mut self,
        now: Instant,
        reports: &PairReports,
        is_member: impl Fn(GatewayId) -> bool,
    ) {
        self.dirty = true;
        self.core.handle_peer_reports(now, &accepted_reports(reports, is_member));
    }

    /// Like [`Self::handle_peer_reports`], for reports from a sibling.
    pub fn handle_sibling_reports(
        &mut self,
        now: Instant,
        reports: &PairReports,
        is_member: impl Fn(GatewayId) -> bool,
    ) {
        self.dirty = true;
        self.core.handle_sibling_reports(now, &accepted_reports(reports, is_member));
    }

    /// Publishes due heartbeats and reports to each [`HealthFeed`], and returns the reports for
    /// siblings.
    pub fn poll(&mut self, now: Instant, unix_ms: u64) -> Option<PairReports> {
        let interval_elapsed =
            self.last_poll.is_none_or(|last_poll| now >= last_poll + MIN_REPORT_INTERVAL);
        let due = self.dirty || self.wake.is_none_or(|wake| now >= wake);
        if !interval_elapsed || !due {
            return None;
        }
        self.last_poll = Some(now);
        self.dirty = false;
        self.core.update_idle(now);
        self.publish_heartbeats(now, unix_ms);
        let outgoing = self.core.poll_reports(now, unix_ms);
        self.wake = self.core.poll_timeout(now);
        self.log(now);
        let OutgoingReports { to_peer, to_siblings } = outgoing?;
        if !to_peer.is_empty() {
            self.reports.send_replace(Arc::new(message(&to_peer)));
        }
        Some(message(&to_siblings)).filter(|message| !message.reports.is_empty())
    }

    /// Replaces the poll after new input if the link is idle, and returns whether it is.
    pub fn poll_if_idle(&mut self, now: Instant, unix_ms: u64) -> bool {
        self.core.update_idle(now);
        if self.core.is_idle() {
            self.publish_heartbeats(now, unix_ms);
            self.dirty = false;
            self.wake = self.core.poll_timeout(now);
        }
        self.core.is_idle()
    }

    fn publish_heartbeats(&mut self, now: Instant, unix_ms: u64) {
        for (node, pair) in self.pairs.iter().filter(|(_, pair)| pair.connections > 0) {
            if let Some(heartbeat) = self.core.poll_heartbeat(now, unix_ms, *node) {
                pair.heartbeats.send_replace(Some(heartbeat));
            }
        }
    }

    /// The deadline for the next poll.
    pub fn poll_timeout(&self, now: Instant) -> Instant {
        let interval_elapsed =
            self.last_poll.map_or(now, |last_poll| last_poll + MIN_REPORT_INTERVAL);
        let due = if self.dirty { now } else { self.wake.unwrap_or(now + HEARTBEAT_INTERVAL) };
        due.max(interval_elapsed)
    }

    /// Forgets disconnected gateways that the peer no longer `has` or that are not needed.
    pub fn sweep(&mut self, now: Instant, has: impl Fn(NodeId) -> bool) {
        self.dial_failures.retain(|node, (_, at)| has(*node) && now < *at + DIAL_FAILURE_RETENTION);
        let connected = self.pairs.values().filter(|pair| pair.connections > 0).count();
        let gone = |node: &NodeId, pair: &MonitoredPair| {
            let unwanted =
                connected >= TARGET_CONNECTIONS && now >= pair.ended + IDLE_PAIR_RETENTION;
            pair.connections == 0 && (unwanted || !has(*node))
        };
        let core = &mut self.core;
        for (node, _) in self.pairs.extract_if(.., |node, pair| gone(node, pair)) {
            core.remove_gateway(node);
        }
    }

    fn log(&mut self, now: Instant) {
        let (own, peer) = &self.names;
        for (node, pair) in &mut self.pairs {
            let verdict = self.core.pair_status(now, *node);
            if verdict == pair.logged {
                continue;
            }
            pair.logged = verdict;
            match verdict {
                Some(PairConnectivity::OneWay { from, .. }) => {
                    let lost = if from.cluster == self.own { own } else { peer };
                    tracing::warn!(
                        cluster = %peer, gateway = %node, lost_from = %lost,
                        reason = "one-way-loss",
                        "one-way packet loss with a gateway of a linked cluster: check for a \
                         firewall or route that drops packets"
                    );
                }
                Some(verdict) => {
                    tracing::info!(
                        cluster = %peer, gateway = %node, verdict = verdict.reason(),
                        "gateway path status changed"
                    );
                }
                None => {}
            }
        }
    }

    /// Measurements for the pair with the peer's gateway `node`.
    pub fn pair(&self, now: Instant, node: NodeId) -> Option<PairStats> {
        let pair = self.core.pair(node)?;
        Some(PairStats {
            rtt: pair.rtt(),
            loss_in: pair.loss_in(now),
            loss_out: pair.loss_out(now),
            verdict: self.core.pair_status(now, node),
        })
    }

    /// Measurements for all pairs of this gateway.
    pub fn pairs(&self, now: Instant) -> Vec<(NodeId, PairStats)> {
        self.pairs.keys().filter_map(|node| Some((*node, self.pair(now, *node)?))).collect()
    }

    /// The status of every pair of the link, including those that other gateways reported.
    pub fn pair_statuses(&self, now: Instant) -> Vec<(GatewayId, GatewayId, PairConnectivity)> {
        self.core.pair_statuses(now)
    }

    /// Whether some pair works in only one direction and none works in both.
    pub fn is_one_way(&self, now: Instant) -> bool {
        let statuses = self.pair_statuses(now);
        let one_way =
            statuses.iter().any(|(.., verdict)| matches!(verdict, PairConnectivity::OneWay { .. }));
        one_way && statuses.iter().all(|(.., verdict)| *verdict != PairConnectivity::Up)
    }

    /// Formats a status for operators: `up`, `silent`, or `one-way: iad/0001 -> phx/0002 is lost`.
    pub fn describe(&self, verdict: PairConnectivity) -> String {
        let named = |gateway: GatewayId| {
            let name = if gateway.cluster == self.own { &self.names.0 } else { &self.names.1 };
            format!("{name}/{}", gateway.node)
        };
        match verdict {
            PairConnectivity::Up => "up".to_owned(),
            PairConnectivity::OneWay { from, to } => {
                format!("one-way: {} -> {} is lost", named(from), named(to))
            }
            PairConnectivity::Silent => "silent".to_owned(),
        }
    }
}

/// The reports that are about known gateways.
fn accepted_reports(
    reports: &PairReports,
    is_member: impl Fn(GatewayId) -> bool,
) -> Vec<PairReport> {
    let reports = reports.reports.iter().take(MAX_PAIR_REPORTS).copied();
    reports.filter(|report| is_member(report.from) && is_member(report.to)).collect()
}

fn message(reports: &[PairReport]) -> PairReports {
    PairReports { reports: reports.iter().take(MAX_PAIR_REPORTS).copied().collect() }
}

#[cfg(test)]
mod tests;
