//! Which clusters are reached through others: path vectors, as BGP has them (RFC 4271 section 9),
//! between gateways of linked clusters.
//!
//! A gateway hears from the gateways of linked clusters whither they forward ([`Routes`]), picks
//! the shortest path to each cluster ([`TransitRib::plan`]), and tells each neighbour the paths
//! that it may use. No path that contains the listener is told, and none that contains this cluster
//! is taken, so once everybody has heard of everything no path has a loop; while they have not, the
//! hop count in each envelope bounds what a stale path can do.
//!
//! It knows nothing of links, sessions and clocks: whoever drives it says which neighbours there
//! are.

mod plan;

pub use plan::{BestPath, TransitPlan};

use causeway_model::{ClusterId, NodeId};
use causeway_wire::link::{MAX_PATH, MAX_PATHS, Routes, TransitPath};
use std::collections::{BTreeMap, BTreeSet};

/// A connection with a gateway of a neighbour: the gateway, and a number that tells its connections apart.
pub type TransitSessionId = (NodeId, u64);

/// What one connection says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ReceivedRoutes {
    transit: bool,
    /// By destination.
    paths: BTreeMap<ClusterId, Vec<ClusterId>>,
}

/// What a message changes of what its connection said before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutesChange {
    /// Nothing.
    Unchanged,
    /// All that was said stands, and there is more.
    Added,
    /// Some of what was said does not stand any more.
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

/// What the gateways of linked clusters say of the clusters that they reach.
///
/// - Only who was told of by [`open`](Self::open) is heard, until [`close`](Self::close).
/// - A message takes the place of the one before it from the same connection.
/// - A path that does not begin with its speaker, is too short or too long, or names a cluster twice is refused and counted; one that
///   contains this cluster is left out, as the way back is no way.
#[derive(Clone, Debug)]
pub struct TransitRib {
    own: ClusterId,
    neighbors: BTreeMap<ClusterId, BTreeMap<TransitSessionId, ReceivedRoutes>>,
    refused: u64,
}

impl TransitRib {
    /// Nobody has said anything to cluster `own`.
    pub fn new(own: ClusterId) -> Self {
        Self { own, neighbors: BTreeMap::new(), refused: 0 }
    }

    /// A connection with a gateway of `cluster` is open.
    pub fn open(&mut self, cluster: ClusterId, session: TransitSessionId) {
        self.neighbors.entry(cluster).or_default().insert(session, ReceivedRoutes::default());
    }

    /// It ended: what was said on it counts no more.
    pub fn close(&mut self, cluster: ClusterId, session: TransitSessionId) {
        let Some(sessions) = self.neighbors.get_mut(&cluster) else { return };
        sessions.remove(&session);
        if sessions.is_empty() {
            self.neighbors.remove(&cluster);
        }
    }

    /// Whether a connection with this gateway is open.
    pub fn is_open(&self, cluster: ClusterId, node: NodeId) -> bool {
        self.neighbors.get(&cluster).is_some_and(|sessions| sessions.keys().any(|session| session.0 == node))
    }

    /// `routes` were said over it. Paths beyond [`MAX_PATHS`] are refused.
    pub fn handle_routes(
        &mut self,
        cluster: ClusterId,
        session: TransitSessionId,
        routes: &Routes,
    ) -> RoutesChange {
        let Some(received) = self.neighbors.get_mut(&cluster).and_then(|sessions| sessions.get_mut(&session))
        else {
            return RoutesChange::Unchanged;
        };
        let before =
            std::mem::replace(received, ReceivedRoutes { transit: routes.transit, paths: BTreeMap::new() });
        for path in routes.paths.iter().take(MAX_PATHS) {
            match validate_path(self.own, cluster, path) {
                PathValidation::Accepted(destination) if !received.paths.contains_key(&destination) => {
                    received.paths.insert(destination, path.clusters.clone());
                }
                PathValidation::Loop => {}
                PathValidation::Accepted(_) | PathValidation::Refused => self.refused += 1,
            }
        }
        self.refused += routes.paths.len().saturating_sub(MAX_PATHS) as u64;
        received.diff(&before)
    }

    /// How many paths were refused.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    /// What follows from all that was said, if transit is on for the links with `on`, of which those with `up` reach a gateway.
    pub fn plan(&self, on: &BTreeSet<ClusterId>, up: &BTreeSet<ClusterId>) -> TransitPlan {
        TransitPlan::compute(self, on, up)
    }

    /// The clusters that each neighbour of `among` says it reaches, over all connections together: the first [`MAX_PATHS`] of them.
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

    /// The connections with neighbours of `among` at whose end transit is on, too.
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
    /// It leads to this cluster.
    Accepted(ClusterId),
    /// It leads through this cluster.
    Loop,
    /// It is no path.
    Refused,
}

fn validate_path(own: ClusterId, sender: ClusterId, path: &TransitPath) -> PathValidation {
    let clusters = &path.clusters;
    let [first, .., last] = clusters[..] else { return PathValidation::Refused };
    // the length comes first: nothing is done for each cluster of a path that is too long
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
