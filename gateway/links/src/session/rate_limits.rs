//! Rate limits for one link connection. No I/O.
//!
//! The limits are above what any release sends (see the throttles in `outgoing.rs`). The largest
//! message costs less than a second, so a delayed peer is read again before it counts as
//! unresponsive.

use causeway_gateway_state::token_bucket::{DebtBucket, latest_debt, units};
use causeway_wire::link::LinkMessage;
use std::time::{Duration, Instant};

/// Facts: 20 per second. A gateway sends at most 10. Each has certificates to verify.
const FACTS_INTERVAL: Duration = Duration::from_millis(50);
const FACTS_BURST: u32 = 64;
/// Used services and watched instances: 500 units per second. A gateway sends at most 20 service
/// lists and 4 long instance lists.
const DEMAND_INTERVAL: Duration = Duration::from_millis(2);
/// Enough for several lists of maximum length.
const DEMAND_BURST: u32 = 1_000;
/// List entries per unit.
const DEMAND_PER_UNIT: usize = 1_024;
/// Transit paths: 2 messages per second. A gateway sends at most one. Each triggers a new plan.
const ROUTES_INTERVAL: Duration = Duration::from_millis(500);
/// Allows for messages that were delayed and arrive together.
const ROUTES_BURST: u32 = 8;
/// Heartbeats, pair reports and paths: 125 units per second. A gateway sends at most 10 heartbeats,
/// 10 reports of up to 9 units, and one path message.
const HEALTH_INTERVAL: Duration = Duration::from_millis(8);
/// Allows for messages that were delayed and arrive together.
const HEALTH_BURST: u32 = 500;
/// Pair reports per unit.
const REPORTS_PER_UNIT: usize = 32;
/// Hops per unit, summed over all paths.
const HOPS_PER_UNIT: usize = 128;
/// Exports, endpoints and other updates: 5,000 units per second.
const UPDATES_INTERVAL: Duration = Duration::from_micros(200);
/// Enough for all exports of a cluster (10,000) and the endpoints of all services in use (4,096),
/// twice.
const UPDATES_BURST: u32 = 20_000;
/// Exports per unit.
const EXPORTS_PER_UNIT: usize = 8;
/// Gone instances per unit.
const GONE_PER_UNIT: usize = 16;

/// The token buckets of one connection.
pub(super) struct LinkRateLimits {
    facts: DebtBucket,
    demand: DebtBucket,
    health: DebtBucket,
    routes: DebtBucket,
    updates: DebtBucket,
}

impl LinkRateLimits {
    pub(super) fn new() -> Self {
        Self {
            facts: DebtBucket::new(FACTS_INTERVAL, FACTS_BURST),
            demand: DebtBucket::new(DEMAND_INTERVAL, DEMAND_BURST),
            health: DebtBucket::new(HEALTH_INTERVAL, HEALTH_BURST),
            routes: DebtBucket::new(ROUTES_INTERVAL, ROUTES_BURST),
            updates: DebtBucket::new(UPDATES_INTERVAL, UPDATES_BURST),
        }
    }

    /// Charges for `message`. Returns whether the next message must wait.
    pub(super) fn charge(&mut self, now: Instant, message: &LinkMessage) -> bool {
        let (bucket, cost) = match message {
            LinkMessage::Facts(_)
            | LinkMessage::Evacuations(_)
            | LinkMessage::PreRestoreDenials(_) => (&mut self.facts, 1),
            LinkMessage::UseServices(uses) => {
                (&mut self.demand, units(uses.handles.len(), DEMAND_PER_UNIT))
            }
            LinkMessage::WatchInstances(watch) => {
                (&mut self.demand, units(watch.instances.len(), DEMAND_PER_UNIT))
            }
            LinkMessage::SendSnapshot(_) | LinkMessage::HaveExports(_) => (&mut self.demand, 1),
            LinkMessage::Heartbeat(_) => (&mut self.health, 1),
            LinkMessage::Routes(received) => {
                self.routes.charge(now, 1);
                let hops = received.paths.iter().map(|path| path.clusters.len()).sum();
                (&mut self.health, units(hops, HOPS_PER_UNIT))
            }
            LinkMessage::MemberRoutes(_) => (&mut self.routes, 1),
            // It can make this side announce all its statements.
            LinkMessage::StatementDigest(_) => (&mut self.facts, 10),
            LinkMessage::Statements(batch) => (&mut self.demand, units(batch.statements.len(), 1)),
            LinkMessage::WantStatements(want) => (&mut self.demand, units(want.ids.len(), 1)),
            LinkMessage::HaveStatements(have) => (&mut self.updates, units(have.ids.len(), 1)),
            LinkMessage::PairReports(received) => {
                (&mut self.health, units(received.reports.len(), REPORTS_PER_UNIT))
            }
            LinkMessage::Exports(exports) => (
                &mut self.updates,
                units(exports.upserts.len() + exports.removed.len(), EXPORTS_PER_UNIT),
            ),
            LinkMessage::InstancesGone(gone) => {
                (&mut self.updates, units(gone.instances.len(), GONE_PER_UNIT))
            }
            LinkMessage::Descriptions(received) => {
                (&mut self.updates, units(received.services.len(), EXPORTS_PER_UNIT))
            }
            LinkMessage::Digest(_)
            | LinkMessage::Endpoints(_)
            | LinkMessage::Hello(_)
            | LinkMessage::Pair(_)
            | LinkMessage::JoinFederation(_)
            | LinkMessage::Paired(_)
            | LinkMessage::Refused(_)
            | LinkMessage::FactsTaken(_)
            | LinkMessage::Unlink(_) => (&mut self.updates, 1),
        };
        bucket.charge(now, cost);
        self.resume_at(now).is_some()
    }

    /// Charges for a datagram that is not a heartbeat.
    pub(super) fn charge_invalid_datagram(&mut self, now: Instant) {
        self.health.charge(now, 1);
    }

    /// When the next message may be read, or `None` if immediately.
    pub(super) fn resume_at(&self, now: Instant) -> Option<Instant> {
        let buckets = [&self.facts, &self.demand, &self.health, &self.routes, &self.updates];
        latest_debt(buckets, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_links::IDLE_TIMEOUT;
    use causeway_model::{ClusterId, Epoch, NodeId, Revision, ServiceHandle, WorkloadId};
    use causeway_wire::link::{
        Endpoints, Exports, GatewayId, Heartbeat, MAX_PATH, MAX_PATHS, PairReport, PairReports,
        PeerInstancesGone, Routes, TransitPath, UseServices, WatchPeerInstances,
    };

    fn exports(removed: usize) -> LinkMessage {
        let removed = vec![ServiceHandle(1); removed];
        let from = Revision(1);
        let to = Revision(2);
        Exports { epoch: Epoch(1), from, to, snapshot: None, upserts: Vec::new(), removed }.into()
    }

    fn gone(count: usize) -> LinkMessage {
        PeerInstancesGone { instances: vec![WorkloadId(1); count] }.into()
    }

    fn watch(count: usize) -> LinkMessage {
        WatchPeerInstances { instances: vec![WorkloadId(1); count] }.into()
    }

    fn uses(count: usize) -> LinkMessage {
        UseServices { handles: vec![ServiceHandle(1); count] }.into()
    }

    fn endpoints() -> LinkMessage {
        Endpoints {
            handle: ServiceHandle(1),
            endpoints: Vec::new(),
            policy_digest: None,
            has_silent: false,
            listing: Default::default(),
        }
        .into()
    }

    fn heartbeat() -> LinkMessage {
        Heartbeat {
            seq: 1,
            unix_ms: 1,
            last_received_seq: 1,
            received: 1,
            received_ago_ms: 1,
            status: 0,
        }
        .into()
    }

    fn reports(count: usize) -> LinkMessage {
        let end = |id| GatewayId { cluster: ClusterId::new(id).unwrap(), node: NodeId(1) };
        let from = end(1);
        let to = end(2);
        let report =
            PairReport { from, to, unix_ms: 1, received_ago_ms: 1, reported_ago_ms: 1, status: 0 };
        PairReports { reports: vec![report; count] }.into()
    }

    fn routes() -> LinkMessage {
        let path = TransitPath { clusters: vec![ClusterId::new(1).unwrap(); MAX_PATH] };
        Routes { transit: true, paths: vec![path; MAX_PATHS] }.into()
    }

    /// A large cluster sends a snapshot, then sends changes for a minute as fast as its gateways'
    /// throttles allow.
    #[test]
    fn a_busy_peer_is_never_throttled() {
        let start = Instant::now();
        let mut limits = LinkRateLimits::new();
        assert!(!(0..20).any(|_| limits.charge(start, &exports(512))));
        assert!(!(0..4096).any(|_| limits.charge(start, &endpoints())));
        assert!(!limits.charge(start, &gone(65_536)));
        for ms in (0..60_000).step_by(10) {
            let now = start + Duration::from_millis(ms);
            assert!(!(ms % 50 == 0 && limits.charge(now, &uses(4096))), "{ms}");
            assert!(!(ms % 250 == 0 && limits.charge(now, &watch(65_536))), "{ms}");
            assert!(!(ms % 20 == 0 && limits.charge(now, &exports(128))), "{ms}");
            assert!(!(0..20).any(|_| limits.charge(now, &endpoints())), "{ms}");
            assert!(!limits.charge(now, &gone(10)), "{ms}");
            let received = ms % 100 == 0
                && [heartbeat(), reports(256)].iter().any(|received| limits.charge(now, received));
            assert!(!received, "{ms}");
            assert!(!(ms % 1000 == 0 && limits.charge(now, &routes())), "{ms}");
        }
    }

    #[test]
    fn even_empty_route_updates_are_limited_to_two_per_second() {
        let start = Instant::now();
        let mut limits = LinkRateLimits::new();
        let few: LinkMessage = Routes { transit: true, paths: Vec::new() }.into();
        let mut taken = 0;
        for ms in 0..60_000 {
            let now = start + Duration::from_millis(ms);
            if limits.resume_at(now).is_none() {
                limits.charge(now, &few);
                taken += 1;
            }
        }
        assert!((120..=130).contains(&taken), "{taken}");
        let cost = |clusters: usize| {
            let mut limits = LinkRateLimits::new();
            let path = TransitPath { clusters: vec![ClusterId::new(1).unwrap(); clusters] };
            limits.charge(start, &Routes { transit: true, paths: vec![path; 64] }.into());
            limits.health.clone()
        };
        let left = |mut bucket: DebtBucket| {
            (0..10_000).take_while(|_| bucket.try_take(start).is_ok()).count()
        };
        assert!(left(cost(MAX_PATH)) < left(cost(1)), "long paths cost no more than short ones");
    }

    #[test]
    fn a_flood_is_slowed_but_still_read() {
        for message in [
            exports(0),
            exports(20_000),
            gone(65_536),
            watch(65_536),
            uses(4096),
            endpoints(),
            heartbeat(),
            reports(256),
            routes(),
        ] {
            let start = Instant::now();
            let mut limits = LinkRateLimits::new();
            let first = (0..1_000_000).find(|_| limits.charge(start, &message));
            assert!(first.is_some(), "{message:.40?}");
            let wait = limits.resume_at(start).unwrap() - start;
            assert!(wait < IDLE_TIMEOUT / 2, "{wait:?}");
        }
    }
}
