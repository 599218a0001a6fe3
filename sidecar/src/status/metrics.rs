//! The sidecar's status as gauges.

use causeway_model::ReasonCode;
use causeway_transport::GatewayPathStatus;
use causeway_wire::telemetry::PeerPathStatus;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

/// Maximum number of label sets of the path gauges. The busiest paths get them.
const MAX_PATH_SERIES: usize = 64;

type FloatGauge = Gauge<f64, AtomicU64>;
type PeerPathLabels = [(&'static str, String); 2];

/// Gauges that follow the latest status.
#[derive(Debug, Default)]
pub(super) struct StatusMetrics {
    rtt: Family<PeerPathLabels, FloatGauge>,
    loss: Family<PeerPathLabels, FloatGauge>,
    window: Family<PeerPathLabels, Gauge>,
    mtu: Family<PeerPathLabels, Gauge>,
    /// The label sets in use.
    paths: Vec<PeerPathLabels>,
    gateway_rtt: Family<[(&'static str, &'static str); 1], FloatGauge>,
    problems: Family<[(&'static str, &'static str); 1], Gauge>,
}

impl StatusMetrics {
    /// Adds the metrics to `registry`, under `sidecar_`.
    pub(super) fn register(&self, registry: &mut Registry) {
        let r = registry.sub_registry_with_prefix("sidecar");
        let help = |what| format!("{what} of the busiest connection to a cluster");
        r.register("path_rtt_seconds", help("Smoothed RTT"), self.rtt.clone());
        r.register("path_loss_ratio", help("Recent packet loss"), self.loss.clone());
        r.register("path_congestion_window_bytes", help("Congestion window"), self.window.clone());
        r.register("path_mtu_bytes", help("Largest UDP payload"), self.mtu.clone());
        r.register("gateway_rtt_seconds", "RTT to the nearest gateway", self.gateway_rtt.clone());
        r.register("problems", "Problems that the sidecar has found", self.problems.clone());
    }

    /// Sets the RTT to the nearest live gateway, for each transport that has one.
    pub(super) fn set_gateways(&self, gateways: &[GatewayPathStatus]) {
        for (transport, is_tcp) in [("udp", false), ("tcp", true)] {
            let label = [("transport", transport)];
            let live = gateways.iter().filter(|path| path.alive && path.over_tcp == is_tcp);
            if let Some(rtt) = live.filter_map(|path| path.srtt).min() {
                self.gateway_rtt.get_or_create(&label).set(rtt.as_secs_f64());
            } else {
                self.gateway_rtt.remove(&label);
            }
        }
    }

    /// Sets the number of problems with `reason`.
    pub(super) fn set_problems(&self, reason: ReasonCode, count: usize) {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        self.problems.get_or_create(&[("reason", reason.as_str())]).set(count);
    }

    /// Sets the path gauges from `paths`, busiest first and with their cluster's name. Removes
    /// those of paths that are gone.
    pub(super) fn set_paths<'a>(
        &mut self,
        paths: impl Iterator<Item = (String, &'a PeerPathStatus)>,
    ) {
        let before = std::mem::take(&mut self.paths);
        for (cluster, path) in paths {
            let kind = if path.is_direct { "direct" } else { "gateway" };
            let labels = [("peer_cluster", cluster), ("path", kind.to_owned())];
            if self.paths.len() == MAX_PATH_SERIES || self.paths.contains(&labels) {
                continue;
            }
            let window = i64::try_from(path.congestion_window).unwrap_or(i64::MAX);
            self.rtt.get_or_create(&labels).set(f64::from(path.rtt_us) / 1e6);
            self.loss.get_or_create(&labels).set(f64::from(path.loss_per_mille) / 1e3);
            self.window.get_or_create(&labels).set(window);
            self.mtu.get_or_create(&labels).set(path.mtu.into());
            self.paths.push(labels);
        }
        for gone in before.iter().filter(|labels| !self.paths.contains(labels)) {
            self.rtt.remove(gone);
            self.loss.remove(gone);
            self.window.remove(gone);
            self.mtu.remove(gone);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{ClusterId, WorkloadId};
    use causeway_runtime::Metrics;

    #[test]
    fn path_series_are_bounded_and_removed() {
        let mut metrics = StatusMetrics::default();
        let all = Metrics::new();
        all.registry(|registry| metrics.register(registry));
        let path = PeerPathStatus {
            cluster: ClusterId::new(1).unwrap(),
            endpoint: WorkloadId(1),
            is_direct: false,
            rtt_us: 80_000,
            loss_per_mille: 0,
            congestion_window: 12_000,
            mtu: 1452,
            peer_expires_at: 0,
        };
        let series = || all.encode().matches("causeway_sidecar_path_rtt_seconds{").count();
        metrics.set_paths((0..200).map(|n| (format!("c{}", n / 2), &path)));
        assert_eq!(series(), MAX_PATH_SERIES);
        metrics.set_paths(std::iter::once(("phx".to_owned(), &path)));
        assert_eq!(series(), 1);
        assert!(all.encode().contains("rtt_seconds{peer_cluster=\"phx\",path=\"gateway\"} 0.08\n"));
    }
}
