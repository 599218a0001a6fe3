//! The paths to clusters through other clusters, and when to recompute them.
//!
//! Only direct sessions with a neighbor count. A session through transit would give a path that
//! depends on itself.

use crate::throttle::UpdateThrottle;
use causeway_forwarder::SiblingReachability;
use causeway_links::transit::{
    MemberReach, RoutesChange, TransitPlan, TransitRib, TransitSessionId,
};
use causeway_model::{ClusterId, NodeId};
use causeway_wire::federation::MemberRoutes;
use causeway_wire::link::Routes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// Minimum time between plans when paths were withdrawn. Short, because packets are being lost.
const WITHDRAW_INTERVAL: Duration = Duration::from_millis(20);
/// Minimum time between plans when paths were added. Nothing depends on them yet, and a neighbor
/// may announce any number.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a member is unreachable before others are asked for a path. A new link needs less.
const REQUEST_PATH_AFTER: Duration = Duration::from_secs(2);
/// How long a sibling's reachability report is valid. Siblings send one twice a second.
pub const SIBLING_REPORT_TTL: Duration = Duration::from_secs(2);

/// A gateway of a linked cluster.
pub type LinkedGatewayId = (ClusterId, NodeId);

/// Whether a linked gateway responds to direct probes.
#[derive(Clone, Copy, Debug, Default)]
pub struct DirectStatus {
    /// Whether it responds.
    pub responsive: bool,
    /// How long that has been so.
    pub duration: Duration,
}

/// Tracks paths through other clusters.
pub struct TransitRouter {
    inner: Mutex<TransitState>,
    plan: watch::Sender<Arc<TransitPlan>>,
    work: Notify,
}

struct TransitState {
    routing: TransitRib,
    connections: u64,
    /// Whether each linked gateway responds directly, and since when. Tracked per gateway, because
    /// others may be behind another firewall or hold no links.
    direct: BTreeMap<LinkedGatewayId, (bool, Instant)>,
    /// Number of connections through transit to each gateway.
    relayed: BTreeMap<LinkedGatewayId, usize>,
    /// The transit-enabled links and the responsive clusters, as of the last plan.
    planned_for: (BTreeSet<ClusterId>, BTreeSet<ClusterId>),
    members: MemberReach,
    /// Since when each member of the federation has needed a path.
    unreached: BTreeMap<ClusterId, Instant>,
    replan: UpdateThrottle,
    /// The linked clusters that each sibling reaches, and when it reported them.
    sibling_reach: BTreeMap<(SiblingReachKind, NodeId), (BTreeSet<ClusterId>, Instant)>,
}

/// How a sibling reaches a linked cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SiblingReachKind {
    /// Directly or by transit.
    Any,
    /// Directly, although there is transit.
    Direct,
}

impl TransitRouter {
    /// Creates an empty router for cluster `own`.
    pub(crate) fn new(own: ClusterId) -> Self {
        let inner = TransitState {
            routing: TransitRib::new(own),
            connections: 0,
            direct: BTreeMap::new(),
            relayed: BTreeMap::new(),
            planned_for: Default::default(),
            members: MemberReach::default(),
            unreached: BTreeMap::new(),
            replan: UpdateThrottle::new(Duration::ZERO, Duration::ZERO),
            sibling_reach: BTreeMap::new(),
        };
        Self { inner: Mutex::new(inner), plan: watch::Sender::default(), work: Notify::new() }
    }

    /// Registers a direct connection with gateway `node` of `cluster`.
    pub fn open_direct(&self, cluster: ClusterId, node: NodeId) -> TransitSessionId {
        let mut inner = self.inner.lock();
        inner.connections += 1;
        let session = (node, inner.connections);
        inner.routing.open(cluster, session);
        session
    }

    /// Handles the paths that a neighbor announced over a direct connection.
    pub fn handle_routes(&self, cluster: ClusterId, session: TransitSessionId, routes: &Routes) {
        self.change_routes(|routing| routing.handle_routes(cluster, session, routes));
    }

    /// Handles the requests and offers that a member sent over a direct connection.
    pub fn handle_member_routes(
        &self,
        cluster: ClusterId,
        session: TransitSessionId,
        routes: MemberRoutes,
    ) {
        self.change_routes(|routing| routing.handle_member_routes(cluster, session, routes));
    }

    /// Records the links with members. `members.wanted` lists those that do not respond.
    pub fn set_members(&self, now: Instant, mut members: MemberReach) {
        let inner = &mut *self.inner.lock();
        inner.unreached.retain(|cluster, _| members.wanted.contains(cluster));
        members.wanted.retain(|cluster| {
            now >= *inner.unreached.entry(*cluster).or_insert(now) + REQUEST_PATH_AFTER
        });
        // A connection needs its path until a direct one replaces it.
        let relayed = inner.relayed.keys().map(|(cluster, _)| *cluster);
        members.wanted.extend(relayed.filter(|cluster| members.linked.contains(cluster)));
        if inner.members != members {
            inner.members = members;
            schedule_plan(&mut inner.replan, now, RoutesChange::Withdrawn);
        }
    }

    /// Withdraws the paths of a direct connection that ended.
    pub fn close_direct(&self, cluster: ClusterId, session: TransitSessionId) {
        self.change_routes(|routing| {
            routing.close(cluster, session);
            RoutesChange::Withdrawn
        });
    }

    fn change_routes(&self, apply: impl FnOnce(&mut TransitRib) -> RoutesChange) {
        let mut inner = self.inner.lock();
        let change = apply(&mut inner.routing);
        schedule_plan(&mut inner.replan, Instant::now(), change);
        drop(inner);
        self.work.notify_one();
    }

    /// Counts a connection with `gateway` through transit.
    pub fn open_relayed(&self, gateway: LinkedGatewayId) {
        *self.inner.lock().relayed.entry(gateway).or_insert(0) += 1;
    }

    /// Records that a connection with `gateway` through transit ended.
    pub fn close_relayed(&self, gateway: LinkedGatewayId) {
        let mut inner = self.inner.lock();
        let Some(count) = inner.relayed.get_mut(&gateway) else { return };
        *count -= 1;
        if *count == 0 {
            inner.relayed.remove(&gateway);
        }
    }

    /// Records the linked clusters that sibling `node` reaches.
    pub fn record_sibling_reach(
        &self,
        node: NodeId,
        kind: SiblingReachKind,
        clusters: BTreeSet<ClusterId>,
    ) {
        let mut inner = self.inner.lock();
        if inner.sibling_reach.get(&(kind, node)).is_none_or(|known| known.0 != clusters) {
            self.work.notify_one();
        }
        inner.sibling_reach.insert((kind, node), (clusters, Instant::now()));
    }

    /// Waits until paths change or a scheduled plan is due.
    pub async fn wait_for_work(&self) {
        let due = self.inner.lock().replan.due();
        match due {
            Some(due) => {
                let _ = tokio::time::timeout_at(due.into(), self.work.notified()).await;
            }
            None => self.work.notified().await,
        }
    }

    /// Computes a plan if one is due, for the links with `transit_on` and the `responsive`
    /// clusters.
    pub fn replan(
        &self,
        now: Instant,
        transit_on: BTreeSet<ClusterId>,
        responsive: BTreeSet<ClusterId>,
    ) -> Option<TransitPlan> {
        let mut inner = self.inner.lock();
        let current = (transit_on, responsive);
        if inner.planned_for != current {
            schedule_plan(&mut inner.replan, now, RoutesChange::Withdrawn);
        }
        if !inner.replan.take(now) {
            return None;
        }
        let mut plan = inner.routing.plan(&current.0, &current.1);
        plan.add_members(&inner.routing, &inner.members, &current.1);
        inner.planned_for = current;
        Some(plan)
    }

    /// The plan in use.
    pub fn plan(&self) -> Arc<TransitPlan> {
        self.plan.borrow().clone()
    }

    /// Publishes a plan that the forwarder has installed.
    pub fn set_plan(&self, plan: TransitPlan) {
        self.plan.send_replace(Arc::new(plan));
    }

    /// Subscribes to the plan.
    pub fn watch(&self) -> watch::Receiver<Arc<TransitPlan>> {
        self.plan.subscribe()
    }

    /// The intermediate clusters on the path to `cluster`, or `None` if there is no transit path.
    pub fn path_to(&self, cluster: ClusterId) -> Option<Vec<ClusterId>> {
        let plan = self.plan.borrow();
        let (_, through) = plan.routes.get(&cluster)?.path.split_last()?;
        (!through.is_empty()).then(|| through.to_vec())
    }

    /// Whether `gateway` responds directly, and for how long that has been so.
    pub fn direct_status(&self, now: Instant, gateway: LinkedGatewayId) -> DirectStatus {
        let known = self.inner.lock().direct.get(&gateway).copied();
        known.map_or_else(DirectStatus::default, |(responsive, since)| DirectStatus {
            responsive,
            duration: now.saturating_duration_since(since),
        })
    }

    /// Whether a direct connection with `gateway` is open.
    pub fn has_direct_session(&self, gateway: LinkedGatewayId) -> bool {
        self.inner.lock().routing.is_open(gateway.0, gateway.1)
    }

    /// The gateways of `cluster` that are only connected through transit.
    pub fn relayed_only_gateways(&self, cluster: ClusterId) -> Vec<NodeId> {
        let inner = self.inner.lock();
        let of = inner.relayed.range((cluster, NodeId(0))..=(cluster, NodeId(u64::MAX)));
        of.map(|(&(_, node), _)| node)
            .filter(|&node| !inner.routing.is_open(cluster, node))
            .collect()
    }

    /// The siblings that recently reported reaching each linked cluster.
    pub fn reach_via_siblings(&self, now: Instant, kind: SiblingReachKind) -> SiblingReachability {
        let mut inner = self.inner.lock();
        inner
            .sibling_reach
            .retain(|_, (_, at)| now.saturating_duration_since(*at) < SIBLING_REPORT_TTL);
        let mut reach_via_siblings = SiblingReachability::default();
        for (&(_, node), (clusters, _)) in
            inner.sibling_reach.iter().filter(|(key, _)| key.0 == kind)
        {
            clusters
                .iter()
                .for_each(|&cluster| reach_via_siblings.entry(cluster).or_default().push(node));
        }
        reach_via_siblings
    }

    /// The number of clusters reached through transit, and of paths refused as invalid.
    pub fn counts(&self) -> (usize, u64) {
        let through =
            self.plan.borrow().routes.values().filter(|route| route.path.len() > 1).count();
        (through, self.inner.lock().routing.refused())
    }

    /// Records which gateways respond directly, and forgets those not listed.
    pub fn observe(&self, now: Instant, responsive: &BTreeMap<LinkedGatewayId, bool>) {
        let mut inner = self.inner.lock();
        inner.direct.retain(|gateway, _| responsive.contains_key(gateway));
        for (&gateway, &direct) in responsive {
            let known = inner.direct.entry(gateway).or_insert((direct, now));
            if known.0 != direct {
                *known = (direct, now);
            }
        }
    }
}

/// Schedules a plan for `change`.
fn schedule_plan(replan: &mut UpdateThrottle, now: Instant, change: RoutesChange) {
    match change {
        RoutesChange::Unchanged => {}
        RoutesChange::Added => replan.schedule_with_interval(now, ANNOUNCE_INTERVAL),
        RoutesChange::Withdrawn => replan.schedule_with_interval(now, WITHDRAW_INTERVAL),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(id: u32) -> ClusterId {
        ClusterId::new(id).unwrap()
    }

    #[test]
    fn added_paths_are_batched_and_withdrawn_ones_are_not() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut replan = UpdateThrottle::new(Duration::ZERO, Duration::ZERO);
        schedule_plan(&mut replan, at(0), RoutesChange::Unchanged);
        assert!(!replan.take(at(0)));
        schedule_plan(&mut replan, at(0), RoutesChange::Added);
        assert!(replan.take(at(0)), "the first is made at once");
        let mut plans = 0;
        for ms in 1..=10_000 {
            schedule_plan(&mut replan, at(ms), RoutesChange::Added);
            plans += usize::from(replan.take(at(ms)));
        }
        assert_eq!(plans, 20);
        schedule_plan(&mut replan, at(10_100), RoutesChange::Added);
        assert_eq!(replan.due(), Some(at(10_500)));
        schedule_plan(&mut replan, at(10_100), RoutesChange::Withdrawn);
        assert!(replan.take(at(10_100)));
        schedule_plan(&mut replan, at(10_101), RoutesChange::Withdrawn);
        assert_eq!(replan.due(), Some(at(10_120)));
        schedule_plan(&mut replan, at(10_102), RoutesChange::Added);
        assert_eq!(replan.due(), Some(at(10_120)), "it does not put off what is due");
    }

    #[test]
    fn direct_status_is_tracked_per_gateway() {
        let transit = TransitRouter::new(cluster(1));
        let start = Instant::now();
        let peer = (cluster(2), NodeId(7));
        let other = (cluster(2), NodeId(8));
        let at = |secs| start + Duration::from_secs(secs);
        let status = |now, gateway| {
            let status = transit.direct_status(now, gateway);
            (status.responsive, status.duration)
        };
        let answers = |direct: bool| BTreeMap::from([(peer, direct), (other, !direct)]);
        assert_eq!(status(at(9), peer), (false, Duration::ZERO), "nobody looked yet");
        transit.observe(at(0), &answers(false));
        transit.observe(at(1), &answers(false));
        assert_eq!(status(at(3), peer), (false, Duration::from_secs(3)));
        assert_eq!(status(at(3), other), (true, Duration::from_secs(3)));
        transit.observe(at(4), &answers(true));
        assert_eq!(status(at(6), peer), (true, Duration::from_secs(2)));
        assert_eq!(status(at(6), other), (false, Duration::from_secs(2)));
        transit.observe(at(7), &BTreeMap::new());
        assert_eq!(status(at(9), peer), (false, Duration::ZERO));
    }
}
