//! Route computation: best paths, permitted origins and advertisements.

use super::TransitRib;
use causeway_model::{ClusterId, NodeId};
use causeway_wire::federation::MemberRoutes;
use causeway_wire::link::{MAX_PATH, MAX_PATHS, Routes, TransitPath};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of detours to one cluster. Each is probed.
pub(super) const MAX_DETOURS: usize = 3;

/// The best path to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BestPath {
    /// The clusters on the path, ending with the destination. For a direct neighbor, only that
    /// cluster.
    pub path: Vec<ClusterId>,
    /// The first cluster's gateways that advertise this path.
    pub nodes: BTreeSet<NodeId>,
}

impl BestPath {
    /// The next-hop cluster.
    pub fn next(&self) -> Option<ClusterId> {
        self.path.first().copied()
    }
}

/// The result of route computation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransitPlan {
    /// By destination: the shortest path. Ties go to the path with the lower ID at the first
    /// difference.
    pub routes: BTreeMap<ClusterId, BestPath>,
    /// By destination: the shortest paths through other clusters, each with its own next hop.
    pub detours: BTreeMap<ClusterId, Vec<BestPath>>,
    /// By neighbor with transit enabled: the origins accepted from it. Paths are symmetric, so
    /// these are the neighbor itself and up to [`MAX_PATHS`] clusters that it advertises.
    pub origins: BTreeMap<ClusterId, BTreeSet<ClusterId>>,
    /// By neighbor with transit enabled: the routes to advertise to it.
    pub advertised: BTreeMap<ClusterId, Routes>,
    /// By member of the federation: the requests and offers to send to it.
    pub member_routes: BTreeMap<ClusterId, MemberRoutes>,
}

impl TransitPlan {
    pub(super) fn compute(
        rib: &TransitRib,
        on: &BTreeSet<ClusterId>,
        up: &BTreeSet<ClusterId>,
    ) -> Self {
        let usable: BTreeSet<ClusterId> = on.intersection(up).copied().collect();
        let reachable = rib.reachable(on);
        let mut plan = Self { routes: routes(rib, &usable, &reachable), ..Self::default() };
        for &neighbor in &usable {
            let through = routes(rib, &BTreeSet::from([neighbor]), &reachable);
            for (to, route) in through.into_iter().filter(|(to, _)| *to != neighbor) {
                let detours = plan.detours.entry(to).or_default();
                let place = detours.partition_point(|other| other.path.len() <= route.path.len());
                detours.insert(place, route);
                detours.truncate(MAX_DETOURS);
            }
        }
        for &neighbor in on {
            plan.origins.insert(neighbor, BTreeSet::from([neighbor]));
            let advertised = Routes { transit: true, paths: plan.paths_for(rib.own, neighbor) };
            plan.advertised.insert(neighbor, advertised);
        }
        // accept a neighbor's packets even while it is unreachable from here
        for (neighbor, reached) in reachable {
            plan.origins.entry(neighbor).or_default().extend(reached);
        }
        plan
    }

    /// The best paths that do not go through `neighbor`, shortest first. If there are too many,
    /// each next hop gets an equal share, so that one which advertises everything cannot crowd out
    /// the others.
    fn paths_for(&self, own: ClusterId, neighbor: ClusterId) -> Vec<TransitPath> {
        let usable = self.routes.values().map(|route| &route.path);
        let usable = usable.filter(|path| path.len() < MAX_PATH && !path.contains(&neighbor));
        let mut by_next: BTreeMap<Option<&ClusterId>, Vec<&Vec<ClusterId>>> = BTreeMap::new();
        usable.for_each(|path| by_next.entry(path.first()).or_default().push(path));
        let mut ranked: Vec<(usize, usize, &Vec<ClusterId>)> = Vec::new();
        for paths in by_next.values_mut() {
            paths.sort_by_key(|path| (path.len(), *path));
            ranked.extend(paths.iter().enumerate().map(|(rank, path)| (rank, path.len(), *path)));
        }
        ranked.sort();
        ranked.truncate(MAX_PATHS);
        ranked.sort_by_key(|(_, len, path)| (*len, *path));
        let from_here = |path: &Vec<ClusterId>| TransitPath {
            clusters: std::iter::once(own).chain(path.iter().copied()).collect(),
        };
        ranked.into_iter().map(|(_, _, path)| from_here(path)).collect()
    }
}

fn routes(
    rib: &TransitRib,
    usable: &BTreeSet<ClusterId>,
    reachable: &BTreeMap<ClusterId, BTreeSet<ClusterId>>,
) -> BTreeMap<ClusterId, BestPath> {
    let mut routes: BTreeMap<ClusterId, BestPath> = BTreeMap::new();
    for (neighbor, node, received) in rib.transit_sessions(usable) {
        let direct = [neighbor];
        let counts =
            |to: &ClusterId| reachable.get(&neighbor).is_some_and(|reached| reached.contains(to));
        let learned =
            received.paths.iter().filter(|(to, _)| counts(to)).map(|(&to, path)| (to, &path[..]));
        for (to, path) in std::iter::once((neighbor, &direct[..])).chain(learned) {
            let best = routes
                .entry(to)
                .or_insert_with(|| BestPath { path: path.to_vec(), nodes: BTreeSet::new() });
            if (path.len(), path) < (best.path.len(), &best.path[..]) {
                *best = BestPath { path: path.to_vec(), nodes: BTreeSet::new() };
            }
            // a gateway that advertises a different path may not have converged yet
            if path == best.path {
                best.nodes.insert(node);
            }
        }
    }
    routes
}
