//! Tracks clusters that are suspected of being unreachable.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// If a cluster responds within this time, it was never down and the unresponsive endpoints are at
/// fault.
const FALSE_ALARM_WINDOW: Duration = Duration::from_secs(1);
/// Maximum number of unresponsive endpoints tracked per cluster.
const MAX_BLAMED: usize = 64;

#[derive(Clone, Debug)]
struct ClusterSuspicion<K> {
    since: Instant,
    /// The unresponsive endpoints, each with the start of its attempt.
    unanswered: Vec<(K, Instant)>,
}

/// The suspected clusters `C` and the endpoints `K` that caused each suspicion.
///
/// An unresponsive endpoint may be dead or behind a dead path. Its cluster stays suspect until
/// anything in it responds, which shows where the fault was.
#[derive(Clone, Debug)]
pub struct SuspectClusters<C, K> {
    clusters: BTreeMap<C, ClusterSuspicion<K>>,
}

impl<C, K> Default for SuspectClusters<C, K> {
    fn default() -> Self {
        Self { clusters: BTreeMap::new() }
    }
}

impl<C: Copy + Ord, K: Copy + Eq> SuspectClusters<C, K> {
    /// Whether `cluster` is suspected.
    pub fn contains(&self, cluster: C) -> bool {
        self.clusters.contains_key(&cluster)
    }

    /// Number of suspected clusters.
    pub fn len(&self) -> usize {
        self.clusters.len()
    }

    /// Whether no cluster is suspected.
    pub fn is_empty(&self) -> bool {
        self.clusters.is_empty()
    }

    /// Marks `cluster` as suspect and returns whether that is new. `unanswered` is the endpoint
    /// that could not be connected to, with the start of the attempt. Pass `None` for a stall on an
    /// established connection, which does not implicate an endpoint.
    pub fn suspect(&mut self, cluster: C, unanswered: Option<(K, Instant)>, now: Instant) -> bool {
        let new = !self.contains(cluster);
        let suspicion = self
            .clusters
            .entry(cluster)
            .or_insert_with(|| ClusterSuspicion { since: now, unanswered: Vec::new() });
        let known = |key| suspicion.unanswered.iter().any(|(other, _)| *other == key);
        if let Some((key, since)) = unanswered.filter(|(key, _)| !known(*key))
            && suspicion.unanswered.len() < MAX_BLAMED
        {
            suspicion.unanswered.push((key, since));
        }
        new
    }

    /// Clears the suspicion after a response from `cluster`, from the endpoint `answered` if known.
    /// Returns the endpoints at fault, which are none if the cluster really was unreachable.
    /// Returns `None` if it was not suspected.
    pub fn on_response(
        &mut self,
        cluster: C,
        answered: Option<K>,
        now: Instant,
    ) -> Option<Vec<(K, Instant)>> {
        let mut suspicion = self.clusters.remove(&cluster)?;
        if now.saturating_duration_since(suspicion.since) > FALSE_ALARM_WINDOW {
            return Some(Vec::new());
        }
        suspicion.unanswered.retain(|(key, _)| Some(*key) != answered);
        Some(suspicion.unanswered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_unresponsive_endpoint_is_at_fault() {
        let mut suspects = SuspectClusters::default();
        let now = Instant::now();
        assert!(suspects.suspect('a', Some((1, now)), now) && suspects.contains('a'));
        assert!(!suspects.suspect('a', Some((2, now)), now));
        assert!(!suspects.suspect('a', Some((1, now)), now));
        assert!(suspects.suspect('b', None, now));
        assert_eq!(suspects.len(), 2);
        let soon = now + Duration::from_millis(100);
        assert_eq!(suspects.on_response('a', Some(2), soon), Some(vec![(1, now)]));
        assert_eq!(suspects.on_response('a', Some(2), soon), None);
        assert!(!suspects.contains('a') && suspects.contains('b'));
    }

    #[test]
    fn endpoints_are_not_at_fault_for_a_cluster_outage() {
        let mut suspects = SuspectClusters::default();
        let now = Instant::now();
        suspects.suspect('a', Some((1, now)), now);
        assert_eq!(
            suspects.on_response('a', Some(2), now + Duration::from_secs(10)),
            Some(Vec::new())
        );
        assert!(suspects.is_empty());
    }

    #[test]
    fn memory_is_bounded() {
        let mut suspects = SuspectClusters::default();
        let now = Instant::now();
        for key in 0..1000 {
            suspects.suspect('a', Some((key, now)), now);
        }
        assert_eq!(
            suspects.on_response('a', None, now).map(|blamed| blamed.len()),
            Some(MAX_BLAMED)
        );
    }
}
