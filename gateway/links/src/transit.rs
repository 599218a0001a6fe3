//! Routes to clusters through other clusters. Passes session and probe state to the gateway's
//! `TransitRouter` and installs its plan in the forwarder.

use causeway_catalog::{Catalog, FederationMember};
use causeway_forwarder::{Forwarder, TransitRoutes};
use causeway_gateway_state::transit_router::{LinkedGatewayId, SiblingReachKind, TransitRouter};
use causeway_gateway_state::{ClusterReplica, GatewayState};
use causeway_links::transit::{BestPath, MemberReach, TransitPlan, TransitSessionId};
use causeway_model::{ClusterId, NodeId};
use causeway_transport::gateway::envelope_scope;
use causeway_wire::envelope::EnvelopeScope;
use causeway_wire::federation::MemberRoutes;
use causeway_wire::link::Routes;
use causeway_wire::peer::{MAX_REACHED, Reaches, ReachesDirectly};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often to check which neighbors respond. About the time of three missed probes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of clusters named in one log line.
const MAX_LOGGED_CLUSTERS: usize = 8;

/// A direct connection with a neighbor's gateway. Its paths are valid until this is dropped.
pub(crate) struct DirectSession {
    transit: Arc<TransitRouter>,
    cluster: ClusterId,
    id: TransitSessionId,
}

impl DirectSession {
    /// Registers a connection with gateway `node` of `cluster`. `None` if it uses transit.
    pub(crate) fn new(
        transit: &Arc<TransitRouter>,
        cluster: ClusterId,
        node: NodeId,
        remote: SocketAddr,
    ) -> Option<Self> {
        if envelope_scope(remote) == Some(EnvelopeScope::Transit) {
            return None;
        }
        let id = transit.open_direct(cluster, node);
        Some(Self { transit: transit.clone(), cluster, id })
    }

    /// Handles the paths that the neighbor announced.
    pub(crate) fn handle_routes(&self, routes: &Routes) {
        self.transit.handle_routes(self.cluster, self.id, routes);
    }

    /// Handles the requests and offers of a member of the federation.
    pub(crate) fn handle_member_routes(&self, routes: MemberRoutes) {
        self.transit.handle_member_routes(self.cluster, self.id, routes);
    }
}

impl Drop for DirectSession {
    fn drop(&mut self) {
        self.transit.close_direct(self.cluster, self.id);
    }
}

/// Counts a connection through transit until dropped.
pub(crate) struct RelayedSession {
    transit: Arc<TransitRouter>,
    gateway: LinkedGatewayId,
}

impl RelayedSession {
    /// Registers a connection with gateway `node` of `cluster`. `None` if it is direct.
    pub(crate) fn new(
        transit: &Arc<TransitRouter>,
        cluster: ClusterId,
        node: NodeId,
        remote: SocketAddr,
    ) -> Option<Self> {
        envelope_scope(remote).filter(|scope| *scope == EnvelopeScope::Transit)?;
        let gateway = (cluster, node);
        transit.open_relayed(gateway);
        Some(Self { transit: transit.clone(), gateway })
    }

    /// Whether a direct connection has replaced this one.
    pub(crate) fn is_superseded(&self) -> bool {
        self.transit.has_direct_session(self.gateway)
    }
}

impl Drop for RelayedSession {
    fn drop(&mut self) {
        self.transit.close_relayed(self.gateway);
    }
}

/// Starts the task that updates the plan and the forwarder's transit tables.
pub(crate) fn start(state: &GatewayState) {
    state.tasks.spawn_critical("transit", run(state.clone()));
}

async fn run(state: GatewayState) {
    let stop = state.tasks.token();
    let mut catalog = state.replica.registry.watch();
    loop {
        tokio::select! {
            () = state.forwarder.next_path_check(POLL_INTERVAL) => {}
            () = state.transit.wait_for_work() => {}
            // The registry only goes away during shutdown.
            Ok(()) = catalog.changed() => {}
            () = stop.cancelled() => return,
        }
        update_plan(&state, Instant::now());
    }
}

fn update_plan(state: &GatewayState, now: Instant) {
    let catalog = state.replica.catalog();
    let responsive = state.forwarder.reachability();
    state.transit.observe(now, &responsive);
    let [via_siblings, direct] = [SiblingReachKind::Any, SiblingReachKind::Direct]
        .map(|kind| state.transit.reach_via_siblings(now, kind));
    // A load balancer may give all of a neighbor's packets to the siblings.
    let mut relayed: Vec<_> = via_siblings.keys().copied().collect();
    relayed.retain(|to| {
        state.forwarder.reaches(*to) == Some(false) && state.replica.is_load_balanced()
    });
    state.forwarder.set_sibling_reachability(via_siblings, direct);
    // Pausing a link stops sharing services but does not affect transit.
    let on: BTreeSet<ClusterId> = catalog
        .links()
        .filter(|link| link.transit && !link.federated)
        .map(|link| link.peer.id)
        .collect();
    let up = responsive
        .iter()
        .filter(|(_, responsive)| **responsive)
        .map(|((cluster, _), _)| *cluster)
        .chain(relayed)
        .collect();
    state.transit.set_members(now, member_reach(&catalog, &up));
    let Some(plan) = state.transit.replan(now, on, up) else { return };
    let before = state.transit.plan();
    if *before == plan {
        return;
    }
    log_changes(&state.replica, &before, &plan);
    let routes = Arc::new(tables(&plan));
    state.forwarder.update(|inputs| inputs.transit = routes);
    state.transit.set_plan(plan);
}

fn member_reach(catalog: &Catalog, up: &BTreeSet<ClusterId>) -> MemberReach {
    let mut reach = MemberReach::default();
    let Some(federation) = catalog.federation() else { return reach };
    for link in catalog.links() {
        let (Some(member), id) = (&link.member, link.peer.id) else { continue };
        let is_admitter =
            federation.roster.member(member).is_some_and(FederationMember::is_admitter);
        let is_wanted = link.federated && !up.contains(&id) && !catalog.is_refused_by(link);
        reach.linked.insert(id);
        reach.transit.extend(link.transit.then_some(id));
        reach.admitters.extend(is_admitter.then_some(id));
        reach.wanted.extend(is_wanted.then_some(id));
    }
    reach
}

fn tables(plan: &TransitPlan) -> TransitRoutes {
    let hop = |route: &BestPath| Some((route.next()?, route.nodes.iter().copied().collect()));
    let next = plan.routes.iter().filter_map(|(&to, route)| Some((to, hop(route)?)));
    let detours = plan.detours.iter().map(|(&to, all)| (to, all.iter().filter_map(hop).collect()));
    let origins =
        plan.origins.iter().map(|(&from, origins)| (from, origins.iter().copied().collect()));
    TransitRoutes { next: next.collect(), detours: detours.collect(), origins: origins.collect() }
}

/// Logs all new and withdrawn transit paths in one line.
fn log_changes(replica: &ClusterReplica, before: &TransitPlan, now: &TransitPlan) {
    let (new, gone) = changes(before, now);
    if new.is_empty() && gone.is_empty() {
        return;
    }
    let reached = now.routes.values().filter(|route| route.path.len() > 1).count();
    let describe = |&to: &ClusterId| {
        let path = now.routes.get(&to).map(|route| &route.path[..]).unwrap_or_default();
        let via = path.split_last().map_or(&[][..], |(_, via)| via);
        format!("{} via {}", replica.cluster_name(to), names(replica, via).join(", "))
    };
    let new = summarize(&new, describe);
    let gone = summarize(&gone, |&to| replica.cluster_name(to));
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
fn names(replica: &ClusterReplica, clusters: &[ClusterId]) -> Vec<String> {
    clusters.iter().map(|&cluster| replica.cluster_name(cluster)).collect()
}

/// The linked clusters that this gateway reaches, directly or through others.
pub fn reachable_clusters(state: &GatewayState) -> Reaches {
    let linked = state.replica.catalog().links().map(|link| link.peer.id).collect::<Vec<_>>();
    let is_reached = |cluster: &ClusterId| {
        state.forwarder.reaches(*cluster) == Some(true) || state.transit.path_to(*cluster).is_some()
    };
    Reaches { clusters: linked.into_iter().filter(is_reached).take(MAX_REACHED).collect() }
}

/// The clusters for which siblings should prefer this gateway to transit, if there are any.
pub fn directly_reached(forwarder: &Forwarder, transit: &TransitRouter) -> Option<ReachesDirectly> {
    let plan = transit.plan();
    let direct = plan.detours.keys().filter(|to| forwarder.reaches(**to) == Some(true));
    let clusters: Vec<_> = direct.copied().take(MAX_REACHED).collect();
    (!clusters.is_empty()).then_some(ReachesDirectly(Reaches { clusters }))
}

/// Records the clusters that sibling `node` reaches.
pub fn handle_sibling_reach(
    transit: &TransitRouter,
    node: NodeId,
    kind: SiblingReachKind,
    message: Reaches,
) {
    transit.record_sibling_reach(node, kind, message.clusters.into_iter().collect());
}

/// The intermediate clusters on the path to `cluster`. Empty if it responds directly, here or to a
/// sibling, or there is no path.
pub fn via(state: &GatewayState, cluster: ClusterId) -> Vec<String> {
    if state.forwarder.reaches(cluster) == Some(true) || state.forwarder.has_direct_sibling(cluster)
    {
        return Vec::new();
    }
    state
        .transit
        .path_to(cluster)
        .map(|through| names(&state.replica, &through))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests;
