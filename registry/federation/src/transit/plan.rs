//! What follows from what was said: the best path to each cluster, whose packets may come in where, and what is told to whom.

use super::TransitRib;
use causeway_model::{ClusterId, NodeId};
use causeway_wire::link::{MAX_PATH, MAX_PATHS, Routes, TransitPath};
use std::collections::{BTreeMap, BTreeSet};

/// The best path to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BestPath {
    /// The clusters on it in order, the destination last. One that is linked and reached directly is its own path.
    pub path: Vec<ClusterId>,
    /// The gateways of the first one that say they forward along it.
    pub nodes: BTreeSet<NodeId>,
}

impl BestPath {
    /// The cluster to which packets are sent.
    pub fn next(&self) -> Option<ClusterId> {
        self.path.first().copied()
    }
}

/// Where packets go, where they may come from, and what is told of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransitPlan {
    /// By destination: the shortest path; of several the one whose first different cluster has the lower id.
    pub routes: BTreeMap<ClusterId, BestPath>,
    /// By neighbour with transit on: the clusters whose packets may come in from it. Itself, and whom it says it reaches, at most
    /// [`MAX_PATHS`]: paths lead both ways.
    pub origins: BTreeMap<ClusterId, BTreeSet<ClusterId>>,
    /// By neighbour with transit on: what it is told.
    pub advertised: BTreeMap<ClusterId, Routes>,
}

impl TransitPlan {
    pub(super) fn compute(rib: &TransitRib, on: &BTreeSet<ClusterId>, up: &BTreeSet<ClusterId>) -> Self {
        let usable: BTreeSet<ClusterId> = on.intersection(up).copied().collect();
        let reachable = rib.reachable(on);
        let mut plan = Self { routes: routes(rib, &usable, &reachable), ..Self::default() };
        for &neighbor in on {
            plan.origins.insert(neighbor, BTreeSet::from([neighbor]));
            let advertised = Routes { transit: true, paths: plan.paths_for(rib.own, neighbor) };
            plan.advertised.insert(neighbor, advertised);
        }
        // a neighbour may send what it has even while we see no way to it
        for (neighbor, reached) in reachable {
            plan.origins.entry(neighbor).or_default().extend(reached);
        }
        plan
    }

    /// The best paths that `neighbour` may use: those that do not lead through it, the shortest first. If there are too many, each
    /// cluster to which packets would be sent has as many of them as any other: one that says it reaches everybody crowds out nobody.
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
        let counts = |to: &ClusterId| reachable.get(&neighbor).is_some_and(|reached| reached.contains(to));
        let learned = received.paths.iter().filter(|(to, _)| counts(to)).map(|(&to, path)| (to, &path[..]));
        for (to, path) in std::iter::once((neighbor, &direct[..])).chain(learned) {
            let best =
                routes.entry(to).or_insert_with(|| BestPath { path: path.to_vec(), nodes: BTreeSet::new() });
            if (path.len(), path) < (best.path.len(), &best.path[..]) {
                *best = BestPath { path: path.to_vec(), nodes: BTreeSet::new() };
            }
            // a gateway that goes another way may not have heard yet what this one has
            if path == best.path {
                best.nodes.insert(node);
            }
        }
    }
    routes
}
