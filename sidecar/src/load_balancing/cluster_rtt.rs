//! Round-trip times to other clusters, measured on open connections.

use crate::peer::PeerConnection;
use causeway_balance::{UNKNOWN_PATH, path_class};
use causeway_model::ClusterId;
use causeway_transport::unloaded_rtt;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Minimum time between measurements.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a measurement stays fresh after the last connection closed. A path that lost its
/// traffic while it was slow may have recovered.
const MEASUREMENT_TTL: Duration = Duration::from_secs(60);

/// The latest measurement of a path.
#[derive(Clone, Copy, Debug)]
struct RttMeasurement {
    class: u8,
    rtt: Duration,
    measured_at: Instant,
}

/// Measurements by cluster. Each is kept after its connections close, until it is replaced.
#[derive(Debug, Default)]
pub(super) struct ClusterRtts {
    by_cluster: FxHashMap<ClusterId, RttMeasurement>,
    last_measured: Option<Instant>,
}

impl ClusterRtts {
    /// The class of the path to `cluster`.
    pub(super) fn class(&self, cluster: ClusterId) -> u8 {
        self.by_cluster.get(&cluster).map_or(UNKNOWN_PATH, |path| path.class)
    }

    /// The round-trip time to `cluster`, if it is known.
    pub(super) fn round_trip(&self, cluster: ClusterId) -> Option<Duration> {
        self.by_cluster.get(&cluster).map(|path| path.rtt)
    }

    /// Whether the measurement for `cluster` is missing or stale, so that a dial is needed to take
    /// one.
    pub(super) fn is_due(&self, cluster: ClusterId, now: Instant) -> bool {
        self.by_cluster
            .get(&cluster)
            .is_none_or(|path| now.saturating_duration_since(path.measured_at) > MEASUREMENT_TTL)
    }

    /// Measures all clusters if due, or if nothing is known yet. Uses the lowest round-trip time
    /// per cluster.
    pub(super) fn measure(
        &mut self,
        peers: impl FnOnce() -> Vec<Arc<PeerConnection>>,
        now: Instant,
    ) {
        let wait = if self.by_cluster.is_empty() { Duration::ZERO } else { MEASURE_INTERVAL };
        if self.last_measured.is_some_and(|at| now.saturating_duration_since(at) < wait) {
            return;
        }
        self.last_measured = Some(now);
        let mut shortest: FxHashMap<ClusterId, (Duration, Duration)> = FxHashMap::default();
        for peer in peers().iter().filter(|peer| peer.is_usable()) {
            let rtt = peer.connection.rtt();
            let unloaded = unloaded_rtt(&peer.connection);
            let least = shortest.entry(peer.cluster).or_insert((rtt, unloaded));
            *least = (least.0.min(rtt), least.1.min(unloaded));
        }
        for (cluster, (rtt, unloaded)) in shortest {
            self.record(cluster, rtt, unloaded, now);
        }
    }

    /// The class follows the `unloaded` RTT, so that a queue or a stall does not reorder clusters.
    fn record(&mut self, cluster: ClusterId, rtt: Duration, unloaded: Duration, now: Instant) {
        let before = self.by_cluster.get(&cluster).map(|path| path.class);
        let class = path_class(before, unloaded);
        if before != Some(class) {
            tracing::debug!(%cluster, rtt = ?unloaded, class, "cluster path class changed");
        }
        self.by_cluster.insert(cluster, RttMeasurement { class, rtt, measured_at: now });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn measurements_are_kept() {
        let mut paths = ClusterRtts::default();
        let cluster = ClusterId::new(7).unwrap();
        let now = Instant::now();
        assert_eq!((paths.class(cluster), paths.round_trip(cluster)), (UNKNOWN_PATH, None));
        paths.record(cluster, ms(80), ms(80), now);
        let class = paths.class(cluster);
        paths.record(cluster, ms(300), ms(84), now);
        assert_eq!((paths.class(cluster), paths.round_trip(cluster)), (class, Some(ms(300))));
        paths.measure(Vec::new, now);
        assert_eq!(paths.class(cluster), class);
    }

    #[test]
    fn an_unused_path_is_measured_again() {
        let mut paths = ClusterRtts::default();
        let cluster = ClusterId::new(7).unwrap();
        let now = Instant::now();
        assert!(paths.is_due(cluster, now));
        paths.record(cluster, ms(300), ms(300), now);
        assert!(!paths.is_due(cluster, now + MEASUREMENT_TTL));
        let later = now + MEASUREMENT_TTL + Duration::from_secs(1);
        assert!(paths.is_due(cluster, later), "the detour may be over");
        paths.record(cluster, ms(10), ms(10), later);
        assert!(!paths.is_due(cluster, later));
    }
}
