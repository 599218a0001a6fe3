//! What earlier connections and the gateways have measured on the path to each cluster.

use causeway_model::ClusterId;
use rustc_hash::FxHashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a bandwidth is used for new connections.
const BANDWIDTH_TTL: Duration = Duration::from_secs(600);
/// A suggested RTT is capped at this, and ignored once this many clusters are known.
const MAX_SUGGESTED_RTT: Duration = Duration::from_secs(1);
const MAX_SUGGESTED_PATHS: usize = 4096;

/// The paths by cluster. Only a gateway or an authenticated connection creates an entry.
#[derive(Debug, Default)]
pub(crate) struct KnownPaths(Mutex<FxHashMap<ClusterId, Arc<KnownPath>>>);

impl KnownPaths {
    /// The path to `cluster`, which is created if needed.
    pub(crate) fn entry(&self, cluster: ClusterId) -> Arc<KnownPath> {
        Arc::clone(
            self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(cluster).or_default(),
        )
    }

    /// Sets the RTT to `cluster` if none is known.
    pub(crate) fn suggest_rtt(&self, cluster: ClusterId, rtt: Duration) {
        let mut paths = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if paths.len() < MAX_SUGGESTED_PATHS {
            paths.entry(cluster).or_default().lock().rtt.get_or_insert(rtt.min(MAX_SUGGESTED_RTT));
        }
    }

    /// The latest RTT to `cluster`.
    pub(crate) fn rtt(&self, cluster: ClusterId) -> Option<Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&cluster)?.lock().rtt
    }
}

/// The path to one cluster.
#[derive(Debug, Default)]
pub(crate) struct KnownPath(Mutex<PathEstimate>);

#[derive(Debug, Default)]
struct PathEstimate {
    rtt: Option<Duration>,
    /// Bytes per second, and when they were measured.
    bandwidth: Option<(u64, Instant)>,
}

impl KnownPath {
    /// Records a connection's RTT, and its bandwidth in bytes per second if it filled the path.
    pub(super) fn record(&self, now: Instant, rtt: Duration, bandwidth: Option<u64>) {
        let mut estimate = self.lock();
        estimate.rtt = Some(rtt);
        if let Some(bandwidth) = bandwidth {
            estimate.bandwidth = Some((bandwidth, now));
        }
    }

    /// The window for a new connection with this `rtt`: half of what the path held, in bytes. Each
    /// call halves the rest, so that connections that start together do not overload the path.
    pub(super) fn take_window(&self, now: Instant, rtt: Duration) -> u64 {
        match &mut self.lock().bandwidth {
            Some((bandwidth, at)) if now.saturating_duration_since(*at) < BANDWIDTH_TTL => {
                *bandwidth /= 2;
                super::model::bytes_in(*bandwidth, rtt)
            }
            _ => 0,
        }
    }

    fn lock(&self) -> MutexGuard<'_, PathEstimate> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_connections_share_a_recent_bandwidth() {
        let paths = KnownPaths::default();
        let cluster = ClusterId::new(7).unwrap();
        let now = Instant::now();
        let rtt = Duration::from_millis(80);
        assert_eq!((paths.rtt(cluster), paths.entry(cluster).take_window(now, rtt)), (None, 0));
        let path = paths.entry(cluster);
        paths.suggest_rtt(cluster, Duration::MAX);
        assert_eq!(paths.rtt(cluster), Some(MAX_SUGGESTED_RTT));
        path.record(now, rtt, Some(100_000_000));
        path.record(now, rtt, None);
        paths.suggest_rtt(cluster, rtt / 2);
        assert_eq!(paths.rtt(cluster), Some(rtt));
        assert_eq!([(); 2].map(|()| path.take_window(now, rtt)), [4_000_000, 2_000_000]);
        assert_eq!(path.take_window(now + BANDWIDTH_TTL, rtt), 0);
    }
}
