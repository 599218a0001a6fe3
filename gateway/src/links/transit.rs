//! Routes to clusters through other clusters. Passes session and probe state to
//! `causeway_federation::transit` and installs its plan in the forwarder.
//!
//! Only direct sessions with a neighbor count. A session through transit would give a path that
//! depends on itself.

mod replan;

use crate::state::GatewayState;
use causeway_catalog::Catalog;
use causeway_federation::transit::{RoutesChange, TransitPlan, TransitRib, TransitSessionId};
use causeway_forwarder::{SiblingReachability, TransitRoutes};
use causeway_model::{ClusterId, NodeId};
use causeway_transport::gateway::transit_cluster;
use causeway_wire::link::Routes;
use causeway_wire::peer::{MAX_REACHED, Reaches};
use replan::ReplanTimer;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// How often to check which neighbors respond. About the time of three missed probes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a sibling's reachability report is valid. Siblings send one twice a second.
const SIBLING_REPORT_TTL: Duration = Duration::from_secs(2);
/// Maximum number of clusters named in one log line.
const MAX_LOGGED_CLUSTERS: usize = 8;

/// A gateway of a linked cluster.
type LinkedGatewayId = (ClusterId, NodeId);

/// Tracks paths through other clusters.
pub(crate) struct TransitRouter {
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
    replan: ReplanTimer,
    /// The linked clusters that each sibling reaches, and when it reported them.
    sibling_reach: BTreeMap<NodeId, (BTreeSet<ClusterId>, Instant)>,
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
            replan: ReplanTimer::default(),
            sibling_reach: BTreeMap::new(),
        };
        Self { inner: Mutex::new(inner), plan: watch::Sender::default(), work: Notify::new() }
    }

    fn inner(&self) -> MutexGuard<'_, TransitState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Subscribes to the plan.
    pub(super) fn watch(&self) -> watch::Receiver<Arc<TransitPlan>> {
        self.plan.subscribe()
    }

    /// The intermediate clusters on the path to `cluster`, or `None` if there is no transit path.
    pub(super) fn path_to(&self, cluster: ClusterId) -> Option<Vec<ClusterId>> {
        let plan = self.plan.borrow();
        let (_, through) = plan.routes.get(&cluster)?.path.split_last()?;
        (!through.is_empty()).then(|| through.to_vec())
    }

    /// Whether `gateway` responds directly, and for how long that has been so.
    pub(super) fn direct_status(&self, now: Instant, gateway: LinkedGatewayId) -> (bool, Duration) {
        let known = self.inner().direct.get(&gateway).copied();
        known.map_or((false, Duration::ZERO), |(direct, since)| {
            (direct, now.saturating_duration_since(since))
        })
    }

    /// Whether a direct connection with `gateway` is open.
    pub(super) fn has_direct_session(&self, gateway: LinkedGatewayId) -> bool {
        self.inner().routing.is_open(gateway.0, gateway.1)
    }

    /// The gateways of `cluster` that are only connected through transit.
    pub(super) fn relayed_only_gateways(&self, cluster: ClusterId) -> Vec<NodeId> {
        let inner = self.inner();
        let of = inner.relayed.range((cluster, NodeId(0))..=(cluster, NodeId(u64::MAX)));
        of.map(|(&(_, node), _)| node)
            .filter(|&node| !inner.routing.is_open(cluster, node))
            .collect()
    }

    /// The siblings that recently reported reaching each linked cluster.
    fn reach_via_siblings(&self, now: Instant) -> SiblingReachability {
        let mut inner = self.inner();
        inner
            .sibling_reach
            .retain(|_, (_, at)| now.saturating_duration_since(*at) < SIBLING_REPORT_TTL);
        let mut reach_via_siblings = SiblingReachability::default();
        for (&node, (clusters, _)) in &inner.sibling_reach {
            clusters
                .iter()
                .for_each(|&cluster| reach_via_siblings.entry(cluster).or_default().push(node));
        }
        reach_via_siblings
    }

    /// The number of clusters reached through transit, and of paths refused as invalid.
    pub(super) fn counts(&self) -> (usize, u64) {
        let through =
            self.plan.borrow().routes.values().filter(|route| route.path.len() > 1).count();
        (through, self.inner().routing.refused())
    }

    /// Records which gateways respond directly, and forgets those not listed.
    fn observe(&self, now: Instant, responsive: &BTreeMap<LinkedGatewayId, bool>) {
        let mut inner = self.inner();
        inner.direct.retain(|gateway, _| responsive.contains_key(gateway));
        for (&gateway, &direct) in responsive {
            let known = inner.direct.entry(gateway).or_insert((direct, now));
            if known.0 != direct {
                *known = (direct, now);
            }
        }
    }
}

/// A direct connection with a neighbor's gateway. Its paths are valid until this is dropped.
pub(super) struct DirectSession {
    state: GatewayState,
    cluster: ClusterId,
    speaker: TransitSessionId,
}

impl DirectSession {
    /// Registers a connection with gateway `node` of `cluster`. `None` if it uses transit.
    pub(super) fn new(
        gateway_state: &GatewayState,
        cluster: ClusterId,
        node: NodeId,
        remote: SocketAddr,
    ) -> Option<Self> {
        if transit_cluster(remote).is_some() {
            return None;
        }
        let mut inner = gateway_state.transit.inner();
        inner.connections += 1;
        let speaker = (node, inner.connections);
        inner.routing.open(cluster, speaker);
        drop(inner);
        Some(Self { state: gateway_state.clone(), cluster, speaker })
    }

    /// Handles the paths that the neighbor announced.
    pub(super) fn handle_routes(&self, routes: &Routes) {
        let mut inner = self.state.transit.inner();
        let change = inner.routing.handle_routes(self.cluster, self.speaker, routes);
        inner.replan.schedule(Instant::now(), change);
        drop(inner);
        self.state.transit.work.notify_one();
    }
}

impl Drop for DirectSession {
    fn drop(&mut self) {
        let mut inner = self.state.transit.inner();
        inner.routing.close(self.cluster, self.speaker);
        inner.replan.schedule(Instant::now(), RoutesChange::Withdrawn);
        drop(inner);
        self.state.transit.work.notify_one();
    }
}

/// Counts a connection through transit until dropped.
pub(super) struct RelayedSession {
    state: GatewayState,
    gateway: LinkedGatewayId,
}

impl RelayedSession {
    /// Registers a connection with gateway `node` of `cluster`. `None` if it is direct.
    pub(super) fn new(
        state: &GatewayState,
        cluster: ClusterId,
        node: NodeId,
        remote: SocketAddr,
    ) -> Option<Self> {
        transit_cluster(remote)?;
        let gateway = (cluster, node);
        *state.transit.inner().relayed.entry(gateway).or_insert(0) += 1;
        Some(Self { state: state.clone(), gateway })
    }

    /// Whether a direct connection has replaced this one.
    pub(super) fn is_superseded(&self) -> bool {
        self.state.transit.has_direct_session(self.gateway)
    }
}

impl Drop for RelayedSession {
    fn drop(&mut self) {
        let mut inner = self.state.transit.inner();
        let Some(count) = inner.relayed.get_mut(&self.gateway) else { return };
        *count -= 1;
        if *count == 0 {
            inner.relayed.remove(&self.gateway);
        }
    }
}

/// Starts the task that updates the plan and the forwarder's transit tables.
pub(super) fn start(state: &GatewayState) {
    state.tasks.spawn_critical("transit", run(state.clone()));
}

async fn run(state: GatewayState) {
    let stop = state.tasks.token();
    let mut catalog = state.registry.watch();
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    loop {
        let due = state.transit.inner().replan.due();
        tokio::select! {
            _ = tick.tick() => {}
            () = state.transit.work.notified() => {}
            () = until(due) => {}
            // The registry only goes away during shutdown.
            Ok(()) = catalog.changed() => {}
            () = stop.cancelled() => return,
        }
        update_plan(&state, Instant::now());
    }
}

async fn until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}

fn update_plan(gateway_state: &GatewayState, now: Instant) {
    let catalog = gateway_state.catalog();
    let responsive = gateway_state.forwarder.reachability();
    gateway_state.transit.observe(now, &responsive);
    let via_siblings = gateway_state.transit.reach_via_siblings(now);
    if gateway_state.forwarder.sibling_reachability() != via_siblings {
        gateway_state.forwarder.update(|inputs| inputs.via_siblings = Arc::new(via_siblings));
    }
    // Pausing a link stops sharing services but does not affect transit.
    let on: BTreeSet<ClusterId> =
        catalog.links().filter(|link| link.transit).map(|link| link.peer.id).collect();
    let up = responsive
        .iter()
        .filter(|(_, responsive)| **responsive)
        .map(|((cluster, _), _)| *cluster)
        .collect();
    let mut inner = gateway_state.transit.inner();
    let current = (on, up);
    if inner.planned_for != current {
        inner.replan.schedule(now, RoutesChange::Withdrawn);
    }
    if !inner.replan.take(now) {
        return;
    }
    let plan = inner.routing.plan(&current.0, &current.1);
    inner.planned_for = current;
    drop(inner);
    let before = gateway_state.transit.plan.borrow().clone();
    if *before == plan {
        return;
    }
    log_changes(&catalog, &before, &plan);
    let routes = Arc::new(tables(&plan));
    gateway_state.forwarder.update(|inputs| inputs.transit = routes);
    gateway_state.transit.plan.send_replace(Arc::new(plan));
}

fn tables(plan: &TransitPlan) -> TransitRoutes {
    let next = plan.routes.iter().filter_map(|(&to, route)| {
        let nodes = route.nodes.iter().copied().collect();
        route.next().map(|next| (to, (next, nodes)))
    });
    let origins =
        plan.origins.iter().map(|(&from, origins)| (from, origins.iter().copied().collect()));
    TransitRoutes { next: next.collect(), origins: origins.collect() }
}

/// Logs all new and withdrawn transit paths in one line.
fn log_changes(catalog: &Catalog, before: &TransitPlan, now: &TransitPlan) {
    let (new, gone) = changes(before, now);
    if new.is_empty() && gone.is_empty() {
        return;
    }
    let reached = now.routes.values().filter(|route| route.path.len() > 1).count();
    let describe = |&to: &ClusterId| {
        let path = now.routes.get(&to).map(|route| &route.path[..]).unwrap_or_default();
        let via = path.split_last().map_or(&[][..], |(_, via)| via);
        format!("{} via {}", name(catalog, to), names(catalog, via).join(", "))
    };
    let (new, gone) = (summarize(&new, describe), summarize(&gone, |&to| name(catalog, to)));
    tracing::info!(reached, new, gone, "transit routes changed");
}

/// The clusters with a new transit path, and those that lost theirs.
fn changes(before: &TransitPlan, now: &TransitPlan) -> (Vec<ClusterId>, Vec<ClusterId>) {
    let through = |plan: &TransitPlan, to: &ClusterId| {
        plan.routes.get(to).map(|route| route.path.clone()).filter(|path| path.len() > 1)
    };
    let is_new =
        |to: &&ClusterId| through(now, to).is_some_and(|path| through(before, to) != Some(path));
    let is_gone = |to: &&ClusterId| through(before, to).is_some() && through(now, to).is_none();
    let new = now.routes.keys().filter(is_new).copied().collect();
    (new, before.routes.keys().filter(is_gone).copied().collect())
}

/// Lists the first few clusters and counts the rest.
fn summarize(clusters: &[ClusterId], text: impl Fn(&ClusterId) -> String) -> String {
    let mut summary =
        clusters.iter().take(MAX_LOGGED_CLUSTERS).map(text).collect::<Vec<_>>().join("; ");
    if let Some(more) = clusters.len().checked_sub(MAX_LOGGED_CLUSTERS).filter(|more| *more > 0) {
        summary.push_str(&format!("; and {more} more"));
    }
    summary
}

/// Display names: the name of a linked cluster, otherwise the id.
fn names(catalog: &Catalog, clusters: &[ClusterId]) -> Vec<String> {
    clusters.iter().map(|&cluster| name(catalog, cluster)).collect()
}

fn name(catalog: &Catalog, cluster: ClusterId) -> String {
    catalog
        .link_by_id(cluster)
        .map_or_else(|| cluster.to_string(), |link| link.peer.name.to_string())
}

/// The linked clusters that this gateway reaches, directly or through others.
pub(crate) fn reachable_clusters(state: &GatewayState) -> Reaches {
    let linked = state.catalog().links().map(|link| link.peer.id).collect::<Vec<_>>();
    let is_reached = |cluster: &ClusterId| {
        state.forwarder.reaches(*cluster) == Some(true) || state.transit.path_to(*cluster).is_some()
    };
    Reaches { clusters: linked.into_iter().filter(is_reached).take(MAX_REACHED).collect() }
}

/// Records the clusters that sibling `node` reaches.
pub(crate) fn handle_sibling_reach(state: &GatewayState, node: NodeId, message: Reaches) {
    let reached = message.clusters.into_iter().collect();
    state.transit.inner().sibling_reach.insert(node, (reached, Instant::now()));
}

/// The intermediate clusters on the path to `cluster`. Empty if it responds directly or there is no
/// path.
pub(crate) fn via(state: &GatewayState, cluster: ClusterId) -> Vec<String> {
    if state.forwarder.reaches(cluster) == Some(true) {
        return Vec::new();
    }
    state
        .transit
        .path_to(cluster)
        .map(|through| names(&state.catalog(), &through))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests;
