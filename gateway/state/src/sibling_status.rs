//! Status of the cluster's other gateways, which each reports twice a second. No I/O.
//!
//! This is soft state. A gateway that has never reported is unknown here even if it is in the
//! registry.

use causeway_model::{HostPort, NodeId, Revision};
use causeway_wire::peer::GatewayStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How often a gateway sends its status.
pub const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// A gateway that sends no status for this long counts as dead.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of roots in a status.
const MAX_ROOTS: usize = 16;
/// Maximum length of a release string, in bytes.
const MAX_RELEASE_LEN: usize = 64;
/// How long a rotation condition must hold. A sidecar that is switching gateways is in no report,
/// and the rows of a dead gateway are kept equally long.
const SETTLE_TIME: Duration = Duration::from_secs(6);

#[derive(Clone, Debug)]
struct ReceivedStatus {
    status: GatewayStatus,
    at: Instant,
    /// Packets per second, once there are two reports.
    rate: Option<u64>,
}

/// The latest status of each other gateway.
#[derive(Debug)]
pub struct SiblingStatuses {
    started: Instant,
    received: BTreeMap<NodeId, ReceivedStatus>,
}

impl SiblingStatuses {
    pub(crate) fn new(now: Instant) -> Self {
        Self { started: now, received: BTreeMap::new() }
    }

    /// Records a status from `node`.
    pub fn handle_status(&mut self, now: Instant, node: NodeId, mut status: GatewayStatus) {
        status.roots.truncate(MAX_ROOTS);
        status.release.truncate(status.release.floor_char_boundary(MAX_RELEASE_LEN));
        let rate = self.received.get(&node).and_then(|last| rate(last, now, &status));
        self.received.insert(node, ReceivedStatus { status, at: now, rate });
    }

    /// Forgets gateways that are not in `members`.
    pub(crate) fn retain(&mut self, members: &BTreeSet<NodeId>) {
        self.received.retain(|node, _| members.contains(node));
    }

    /// The latest status of `node` and its age.
    pub fn get(&self, now: Instant, node: NodeId) -> Option<(&GatewayStatus, Duration)> {
        self.received
            .get(&node)
            .map(|received| (&received.status, now.saturating_duration_since(received.at)))
    }

    /// How many packets `node` forwards per second.
    pub fn packets_per_second(&self, node: NodeId) -> Option<u64> {
        self.received.get(&node)?.rate
    }

    /// The admin API addresses that siblings reported.
    pub fn admin_addrs(&self) -> BTreeSet<HostPort> {
        self.received.values().filter_map(|received| received.status.admin.clone()).collect()
    }

    /// How long `node` has been unresponsive, or `None` if it is alive.
    pub fn dead_for(&self, now: Instant, node: NodeId) -> Option<Duration> {
        let since = self.received.get(&node).map_or(self.started, |received| received.at);
        let elapsed = now.saturating_duration_since(since);
        (elapsed >= STATUS_TIMEOUT).then_some(elapsed)
    }

    /// The newest revision that any sibling reported.
    pub(crate) fn newest_revision(&self) -> Option<Revision> {
        self.received.values().map(|received| received.status.revision).max()
    }

    /// Live gateways that report not being ready: they are starting or stopping, or their disk
    /// fails.
    pub fn unready(&self, now: Instant) -> BTreeSet<NodeId> {
        self.alive(now).filter(|(_, status)| !status.ready).map(|(node, _)| node).collect()
    }

    /// The statuses of live gateways.
    fn alive(&self, now: Instant) -> impl Iterator<Item = (NodeId, &GatewayStatus)> {
        let alive = self.received.iter().filter(move |(_, received)| {
            now.saturating_duration_since(received.at) < STATUS_TIMEOUT
        });
        alive.map(|(node, received)| (*node, &received.status))
    }

    /// Whether every live sibling and its sidecars have applied the trust bundles of `revision`.
    pub(crate) fn is_trust_applied(
        &self,
        now: Instant,
        revision: Revision,
        members: &BTreeSet<NodeId>,
    ) -> bool {
        // A member that has neither reported nor timed out may not have them.
        let awaited = |node: &NodeId| {
            !self.received.contains_key(node) && self.dead_for(now, *node).is_none()
        };
        if members.iter().any(awaited) {
            return false;
        }
        self.alive(now).all(|(_, status)| {
            status.revision >= revision && status.least_bundle.is_none_or(|least| least >= revision)
        })
    }

    /// The roots that the certificates of live siblings and their sidecars chain to.
    pub(crate) fn roots(&self, now: Instant) -> BTreeSet<[u8; 8]> {
        self.alive(now)
            .flat_map(|(_, status)| std::iter::once(status.root).chain(status.roots.clone()))
            .collect()
    }
}

/// Packets per second since the `last` report, or `None` if the gateway restarted.
fn rate(last: &ReceivedStatus, now: Instant, status: &GatewayStatus) -> Option<u64> {
    let packets = u128::from(status.packets.checked_sub(last.status.packets)?);
    let ms = now.saturating_duration_since(last.at).as_millis();
    u64::try_from((packets * 1000).checked_div(ms)?).ok()
}

/// Tracks whether a condition has held for [`SETTLE_TIME`].
#[derive(Debug, Default)]
pub(crate) struct SettleTimer(Option<Instant>);

impl SettleTimer {
    /// Records whether the condition `holds`, and returns whether it has for long enough.
    pub(crate) fn observe(&mut self, now: Instant, holds: bool) -> bool {
        if !holds {
            self.0 = None;
            return false;
        }
        now.saturating_duration_since(*self.0.get_or_insert(now)) >= SETTLE_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(revision: u64, least: Option<u64>, root: u8, roots: &[u8]) -> GatewayStatus {
        GatewayStatus {
            release: "0.1.0".into(),
            revision: Revision(revision),
            root: [root; 8],
            ready: true,
            draining: false,
            attached: 1,
            packets: 0,
            up_secs: 1,
            least_bundle: least.map(Revision),
            roots: roots.iter().map(|&root| [root; 8]).collect(),
            admin: None,
            unix_time: 0,
        }
    }

    #[test]
    fn an_unresponsive_sibling_is_dead_and_blocks_nothing() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut siblings = SiblingStatuses::new(start);
        let none = BTreeSet::new();
        assert_eq!(siblings.dead_for(at(1_999), NodeId(2)), None, "it has not had its time yet");
        assert_eq!(siblings.dead_for(at(2_000), NodeId(2)), Some(Duration::from_secs(2)));
        siblings.handle_status(at(2_500), NodeId(2), status(5, Some(4), 1, &[1, 2]));
        assert_eq!(siblings.dead_for(at(3_000), NodeId(2)), None);
        assert!(
            !siblings.is_trust_applied(at(3_000), Revision(5), &none),
            "a sidecar of it has not"
        );
        assert!(siblings.is_trust_applied(at(3_000), Revision(4), &none));
        assert_eq!(siblings.roots(at(3_000)), [[1; 8], [2; 8]].into());
        assert!(
            siblings.is_trust_applied(at(4_500), Revision(9), &none),
            "the dead are asked no more"
        );
        assert!(siblings.roots(at(4_500)).is_empty());
        siblings.retain(&BTreeSet::new());
        assert!(siblings.get(at(4_500), NodeId(2)).is_none());
    }

    #[test]
    fn a_gateway_without_sidecars_has_applied_its_replicas_revision() {
        let now = Instant::now();
        let mut siblings = SiblingStatuses::new(now);
        siblings.handle_status(now, NodeId(2), status(5, None, 1, &[]));
        let both = [NodeId(2), NodeId(3)].into();
        assert!(siblings.is_trust_applied(now, Revision(5), &[NodeId(2)].into()));
        assert!(!siblings.is_trust_applied(now, Revision(6), &[NodeId(2)].into()));
        assert!(!siblings.is_trust_applied(now, Revision(5), &both), "one is not heard yet");
        let later = now + Duration::from_secs(2);
        assert!(siblings.is_trust_applied(later, Revision(5), &both), "it is given up");
    }

    #[test]
    fn a_siblings_status_is_bounded() {
        let now = Instant::now();
        let mut siblings = SiblingStatuses::new(now);
        let roots: Vec<u8> = (0..200).collect();
        let said = GatewayStatus { release: "ü".repeat(500), ..status(1, None, 1, &roots) };
        siblings.handle_status(now, NodeId(2), said);
        let (kept, _) = siblings.get(now, NodeId(2)).unwrap();
        assert_eq!((kept.roots.len(), kept.release.len()), (16, 64));
    }

    #[test]
    fn a_condition_settles_after_it_has_lasted() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut settled = SettleTimer::default();
        assert!(!settled.observe(at(0), true));
        assert!(!settled.observe(at(5), true));
        assert!(!settled.observe(at(5), false));
        assert!(!settled.observe(at(6), true));
        assert!(!settled.observe(at(11), true));
        assert!(settled.observe(at(12), true));
    }
}
