//! Transit routing: a path-vector protocol like BGP (RFC 4271 section 9) between gateways of linked
//! clusters.
//!
//! A gateway receives its neighbors' paths ([`Routes`]), selects the shortest path to each cluster
//! ([`TransitRib::plan`]) and advertises usable paths to each neighbor. It never advertises a path
//! that contains the receiver or accepts one that contains the local cluster, so converged routes
//! are loop-free. Until they converge, the envelope's hop count limits the effect of stale paths.
//!
//! This module has no links, sessions or clocks; the caller supplies the neighbors.

mod members;
mod plan;

pub use members::MemberReach;
pub use plan::{BestPath, TransitPlan};

use causeway_model::{ClusterId, NodeId};
use causeway_wire::federation::MemberRoutes;
use causeway_wire::link::{MAX_PATH, MAX_PATHS, Routes, TransitPath};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a connection to a neighbor's gateway: the node ID and a connection number.
pub type TransitSessionId = (NodeId, u64);

/// The routes received on one connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ReceivedRoutes {
    transit: bool,
    /// By destination.
    paths: BTreeMap<ClusterId, Vec<ClusterId>>,
}

/// How a message differs from the previous one on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutesChange {
    /// No change.
    Unchanged,
    /// Paths were only added.
    Added,
    /// Some paths were withdrawn or changed.
    Withdrawn,
}

impl ReceivedRoutes {
    fn diff(&self, before: &Self) -> RoutesChange {
        let retained = |(to, path): (&ClusterId, &Vec<ClusterId>)| self.paths.get(to) == Some(path);
        match self == before {
            true => RoutesChange::Unchanged,
            false if !before.transit => RoutesChange::Added,
            false if self.transit && before.paths.iter().all(retained) => RoutesChange::Added,
            false => RoutesChange::Withdrawn,
        }
    }
}

/// The routing information base: the paths that gateways of linked clusters advertise.
///
/// Messages are accepted only between [`open`](Self::open) and [`close`](Self::close), and each
/// replaces the previous one on its connection. A path is refused and counted if it does not start
/// with its sender, is too short or too long, or repeats a cluster. A path that contains the local
/// cluster is ignored.
#[derive(Clone, Debug)]
pub struct TransitRib {
    own: ClusterId,
    neighbors: BTreeMap<ClusterId, BTreeMap<TransitSessionId, ReceivedRoutes>>,
    member_routes: BTreeMap<(ClusterId, TransitSessionId), MemberRoutes>,
    refused: u64,
}

impl TransitRib {
    /// An empty table for the cluster `own`.
    pub fn new(own: ClusterId) -> Self {
        Self { own, neighbors: BTreeMap::new(), member_routes: BTreeMap::new(), refused: 0 }
    }

    /// Records a new connection to a gateway of `cluster`.
    pub fn open(&mut self, cluster: ClusterId, session: TransitSessionId) {
        self.neighbors.entry(cluster).or_default().insert(session, ReceivedRoutes::default());
    }

    /// Records a closed connection and discards its routes.
    pub fn close(&mut self, cluster: ClusterId, session: TransitSessionId) {
        let Some(sessions) = self.neighbors.get_mut(&cluster) else { return };
        sessions.remove(&session);
        self.member_routes.remove(&(cluster, session));
        if sessions.is_empty() {
            self.neighbors.remove(&cluster);
        }
    }

    /// Whether a connection with this gateway is open.
    pub fn is_open(&self, cluster: ClusterId, node: NodeId) -> bool {
        self.neighbors
            .get(&cluster)
            .is_some_and(|sessions| sessions.keys().any(|session| session.0 == node))
    }

    /// Handles the routes received on a connection. Paths beyond [`MAX_PATHS`] are refused.
    pub fn handle_routes(
        &mut self,
        cluster: ClusterId,
        session: TransitSessionId,
        routes: &Routes,
    ) -> RoutesChange {
        let Some(received) =
            self.neighbors.get_mut(&cluster).and_then(|sessions| sessions.get_mut(&session))
        else {
            return RoutesChange::Unchanged;
        };
        let before = std::mem::replace(
            received,
            ReceivedRoutes { transit: routes.transit, paths: BTreeMap::new() },
        );
        for path in routes.paths.iter().take(MAX_PATHS) {
            match validate_path(self.own, cluster, path) {
                PathValidation::Accepted(destination)
                    if !received.paths.contains_key(&destination) =>
                {
                    received.paths.insert(destination, path.clusters.clone());
                }
                PathValidation::Loop => {}
                PathValidation::Accepted(_) | PathValidation::Refused => self.refused += 1,
            }
        }
        self.refused += routes.paths.len().saturating_sub(MAX_PATHS) as u64;
        received.diff(&before)
    }

    /// Handles the requests and offers of a member of the federation.
    pub fn handle_member_routes(
        &mut self,
        cluster: ClusterId,
        session: TransitSessionId,
        routes: MemberRoutes,
    ) -> RoutesChange {
        if !self.neighbors.get(&cluster).is_some_and(|sessions| sessions.contains_key(&session)) {
            return RoutesChange::Unchanged;
        }
        let offered: BTreeSet<ClusterId> = routes.offered.iter().copied().collect();
        let before = self.member_routes.insert((cluster, session), routes).unwrap_or_default();
        let is_retained = before.offered.iter().all(|to| offered.contains(to));
        if is_retained { RoutesChange::Added } else { RoutesChange::Withdrawn }
    }

    /// The number of refused paths.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    /// Computes the routes. `on` lists the neighbors with transit enabled, and `up` those with a
    /// reachable gateway.
    pub fn plan(&self, on: &BTreeSet<ClusterId>, up: &BTreeSet<ClusterId>) -> TransitPlan {
        TransitPlan::compute(self, on, up)
    }

    /// The clusters that each neighbor in `among` advertises over all its connections, up to
    /// [`MAX_PATHS`] per neighbor.
    fn reachable(&self, among: &BTreeSet<ClusterId>) -> BTreeMap<ClusterId, BTreeSet<ClusterId>> {
        let mut reachable: BTreeMap<ClusterId, BTreeSet<ClusterId>> = BTreeMap::new();
        for (neighbor, _, received) in self.transit_sessions(among) {
            let known = reachable.entry(neighbor).or_default();
            for &to in received.paths.keys() {
                if known.len() < MAX_PATHS || known.contains(&to) {
                    known.insert(to);
                }
            }
        }
        reachable
    }

    /// The connections to neighbors in `among` that also have transit enabled.
    fn transit_sessions<'a>(
        &'a self,
        among: &'a BTreeSet<ClusterId>,
    ) -> impl Iterator<Item = (ClusterId, NodeId, &'a ReceivedRoutes)> {
        let of = self.neighbors.iter().filter(|(cluster, _)| among.contains(cluster));
        of.flat_map(|(&cluster, sessions)| {
            let enabled = sessions.iter().filter(|(_, received)| received.transit);
            enabled.map(move |(&(node, _), received)| (cluster, node, received))
        })
    }
}

enum PathValidation {
    /// A valid path to the given cluster.
    Accepted(ClusterId),
    /// The path contains the local cluster.
    Loop,
    /// The path is malformed.
    Refused,
}

fn validate_path(own: ClusterId, sender: ClusterId, path: &TransitPath) -> PathValidation {
    let clusters = &path.clusters;
    let [first, .., last] = clusters[..] else { return PathValidation::Refused };
    // check the length first, to avoid per-cluster work on an oversized path
    if first != sender || clusters.len() > MAX_PATH {
        return PathValidation::Refused;
    }
    if clusters.iter().enumerate().any(|(at, cluster)| clusters[..at].contains(cluster)) {
        return PathValidation::Refused;
    }
    if clusters.contains(&own) { PathValidation::Loop } else { PathValidation::Accepted(last) }
}

#[cfg(test)]
mod tests;
