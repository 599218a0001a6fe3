//! Gauges for the registry, the disk, certificates and paths, read at scrape time.

use crate::GatewayState;
use crate::disk::DiskSpace;
use causeway_api::ImpededState;
use causeway_catalog::UndoCause;
use causeway_identity::{CaSummary, CertificateDer, not_after};
use causeway_model::{ClusterId, ClusterName, NodeId};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

type GaugeLabels = Vec<(&'static str, String)>;

/// Collects the gauges for this gateway's registry, disk, certificates and paths.
pub struct GatewayCollector(pub GatewayState);

impl fmt::Debug for GatewayCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GatewayCollector")
    }
}

impl Collector for GatewayCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut gauges = GaugeSet::default();
        for read in [
            identity,
            registry,
            disk,
            certificates,
            paths,
            link_pairs,
            evacuations,
            statistics,
            platform,
        ] {
            read(&self.0, &mut gauges);
        }
        for ((name, help), series) in &gauges.0 {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            match series.get(&GaugeLabels::new()) {
                Some(value) => ConstGauge::new(*value).encode(family)?,
                None => series.iter().try_for_each(|(labels, value)| {
                    ConstGauge::new(*value).encode(family.encode_family(labels)?)
                })?,
            }
        }
        let dropped = ConstCounter::new(self.0.telemetry.store().dropped_rows());
        let help = "Reported rows that are missing from the traffic statistics";
        let family =
            encoder.encode_descriptor("stats_dropped_rows", help, None, MetricType::Counter);
        dropped.encode(family?)
    }
}

/// Values by name and help text, then by labels.
#[derive(Default)]
struct GaugeSet(BTreeMap<(&'static str, &'static str), BTreeMap<GaugeLabels, f64>>);

impl GaugeSet {
    fn set(&mut self, name: &'static str, help: &'static str, value: impl Into<f64>) {
        self.set_for(&GaugeLabels::new(), name, help, value.into());
    }

    fn set_for(
        &mut self,
        labels: &GaugeLabels,
        name: &'static str,
        help: &'static str,
        value: f64,
    ) {
        self.0.entry((name, help)).or_default().insert(labels.clone(), value);
    }
}

fn identity(state: &GatewayState, gauges: &mut GaugeSet) {
    let node = &state.replica.node;
    let mut labels = gateway_labels(state, node.cluster().id, node.id());
    labels.extend([
        ("name", node.name().map(ToString::to_string).unwrap_or_default()),
        ("region", node.locality().region.clone()),
        ("zone", node.locality().zone.clone()),
        ("role", node.role().to_string()),
    ]);
    gauges.set_for(&labels, "gateway_info", "The identity and location of this gateway", 1.0);
}

fn registry(state: &GatewayState, gauges: &mut GaugeSet) {
    let status = state.replica.registry.status();
    let now = Instant::now();
    let statuses = state.siblings.read();
    let responds =
        |node: &&NodeId| **node == status.node || statuses.dead_for(now, **node).is_none();
    let voters = status.voters.len();
    let alive = status.voters.iter().filter(responds).count();
    drop(statuses);
    let lag = state.siblings.lag(now, status.applied);
    let has_quorum = alive * 2 > voters;
    // a leader that is cut off keeps its role, but cannot commit anything
    let leader = status.leader.filter(|leader| has_quorum || *leader != status.node);
    let leads = leader == Some(status.node);
    gauges.set("registry_is_leader", "Whether this gateway leads the registry", leads);
    gauges.set("registry_has_leader", "Whether a leader is known", leader.is_some());
    gauges.set("registry_has_quorum", "Whether most voters respond", has_quorum);
    gauges.set("registry_voters", "Voters of the registry", voters as f64);
    gauges.set("registry_voters_alive", "Voters that respond", alive as f64);
    gauges.set("registry_term", "The election term", status.term as f64);
    gauges.set("registry_revision", "The last applied revision", status.applied.0 as f64);
    let (revisions, seconds) =
        lag.map_or((0.0, 0.0), |lag| (lag.revisions as f64, lag.duration.as_secs_f64()));
    gauges.set("registry_lag_revisions", "Revisions that only other gateways have", revisions);
    gauges.set("registry_lag_seconds", "How long the oldest of them has been missing", seconds);
}

fn platform(state: &GatewayState, gauges: &mut GaugeSet) {
    for (namespace, rejected) in &state.platform.read().rejected {
        let labels = vec![("object_namespace", namespace.clone())];
        let help = "Objects that this gateway's controller has rejected";
        gauges.set_for(&labels, "rejected_objects", help, rejected.count.into());
    }
}

fn disk(state: &GatewayState, gauges: &mut GaugeSet) {
    let status = state.status.disk.status();
    gauges.set("disk_writable", "Whether the last test write succeeded", status.failure.is_none());
    gauges.set("disk_write_seconds", "Duration of a test write", status.latency.as_secs_f64());
    if let Ok(space) = DiskSpace::of(state.status.disk.dir()) {
        gauges.set("disk_free_bytes", "Free space for the data directory", space.free as f64);
        gauges.set("disk_size_bytes", "Size of its file system", space.total as f64);
    }
}

fn certificates(state: &GatewayState, gauges: &mut GaugeSet) {
    let catalog = state.replica.catalog();
    let svid = state.replica.node.svid().current();
    let mut expires = |certificate: &str, cluster: ClusterId, time: Option<SystemTime>| {
        let Some(time) = time else { return };
        let labels = vec![
            ("certificate", certificate.to_owned()),
            ("cluster", state.replica.cluster_name(cluster)),
        ];
        let help = "When a certificate expires";
        gauges.set_for(&labels, "certificate_expiry_timestamp_seconds", help, unix_seconds(time));
    };
    let end = |der: &Vec<u8>| not_after(&[CertificateDer::from(der.as_slice())]).ok();
    let own = state.replica.node.cluster().id;
    expires("gateway", own, Some(svid.not_after()));
    if let Some(ca) = catalog.cluster().map(|cluster| &cluster.ca) {
        expires("root", own, ca.roots.get(ca.active_root).and_then(end));
        expires("intermediate", own, ca.chain.iter().filter_map(end).min());
    }
    for link in catalog.links() {
        // during a rotation, only the newest root matters
        expires("root", link.peer.id, link.roots.iter().filter_map(end).max());
    }
    if let Some(ca) = catalog.cluster().map(|cluster| &cluster.ca)
        && let Some(summary) = ca.active_root_der().and_then(|root| CaSummary::of(&ca.chain, root))
    {
        let help = "When the replacement of the CA certificate is overdue";
        gauges.set("ca_overdue_timestamp_seconds", help, unix_seconds(summary.overdue_at));
    }
    let is_rejected = state.replica.node.ca_files().is_some_and(|files| files.problem().is_some());
    gauges.set("ca_files_rejected", "Whether the CA files cannot be used", f64::from(is_rejected));
    let help = "When this gateway's certificate is due for renewal";
    gauges.set("certificate_renewal_timestamp_seconds", help, unix_seconds(svid.renew_at()));
}

/// The forwarder's probes. A drained gateway answers them, so it counts as up.
fn paths(state: &GatewayState, gauges: &mut GaugeSet) {
    for path in state.forwarder.paths() {
        let cluster = path.cluster.unwrap_or(state.replica.node.cluster().id);
        let mut labels = gateway_labels(state, cluster, path.node);
        labels.push(("transport", if path.over_tcp { "tcp" } else { "udp" }.to_owned()));
        let up = path.ports_alive + path.ports_draining > 0;
        gauges.set_for(&labels, "gateway_path_up", "Whether a gateway answers probes", up.into());
        if up && let Some(micros) = path.srtt_us {
            let help = "Smoothed round-trip time of probes to a gateway";
            gauges.set_for(&labels, "gateway_path_rtt_seconds", help, f64::from(micros) / 1e6);
        }
    }
}

fn link_pairs(state: &GatewayState, gauges: &mut GaugeSet) {
    for ((cluster, node), connection) in state.metrics.links.by_gateway() {
        let labels = gateway_labels(state, cluster, node);
        let path = connection.stats().path;
        let help = "Maximum UDP payload on the control connection to a linked gateway";
        gauges.set_for(&labels, "link_pair_mtu_bytes", help, path.current_mtu.into());
        let help = "Congestion window of the control connection to a linked gateway";
        let window = causeway_transport::congestion_window(&connection);
        gauges.set_for(&labels, "link_pair_congestion_window_bytes", help, window as f64);
        let age =
            state.links.with_peer(cluster, |peer| peer.health.heartbeat_age(Instant::now(), node));
        if let Some(age) = age.flatten() {
            let help = "Time since the last heartbeat from a connected linked gateway";
            gauges.set_for(&labels, "link_pair_heartbeat_age_seconds", help, age.as_secs_f64());
        }
    }
}

fn evacuations(state: &GatewayState, gauges: &mut GaugeSet) {
    let labels = |cluster: &ClusterName, zone: &Option<String>, origin: &ClusterName| {
        // Label values are not escaped, and a linked cluster chooses its zones' names.
        let is_special = |c: char| c.is_control() || matches!(c, '"' | '\\');
        let zone = zone.as_deref().unwrap_or_default().replace(is_special, "?");
        vec![("cluster", cluster.to_string()), ("zone", zone), ("origin", origin.to_string())]
    };
    let help = "Share of new calls that avoid a zone or cluster";
    for record in state.replica.catalog().evacuations() {
        let scope = &record.settings.scope;
        let labels = labels(&scope.cluster, &scope.zone, &state.replica.node.cluster().name);
        gauges.set_for(&labels, "evacuation_ratio", help, f64::from(record.percent) / 100.0);
        let services = state.assessments.impeded_services(record);
        let rolled_back =
            services.iter().filter(|service| service.state == ImpededState::RolledBack);
        let latest_rollback = match record.undone {
            Some((at, UndoCause::RolledBack(_))) => Some(at),
            _ => rolled_back.filter_map(|service| service.since).max(),
        };
        if let Some(at) = latest_rollback {
            let help = "When an evacuation, or one of its services, was rolled back";
            gauges.set_for(&labels, "evacuation_rollback_timestamp_seconds", help, at as f64);
        }
        if record.undone.is_some() {
            continue;
        }
        let is_safe =
            state.assessments.progress(record).is_some_and(|progress| progress.safe_to_stop);
        let help = "Whether the workloads in an evacuated place can be stopped";
        gauges.set_for(&labels, "evacuation_safe_to_stop", help, f64::from(is_safe));
        for wanted in ImpededState::ALL {
            let count = services.iter().filter(|service| service.state == *wanted).count();
            let mut labels = labels.clone();
            labels.push(("state", wanted.to_string()));
            let help = "Services whose moved calls have become worse";
            gauges.set_for(&labels, "evacuation_services", help, count as f64);
        }
    }
    for peer in state.links.read().values() {
        let name = &peer.imports.peer().name;
        for share in peer.evacuated.iter() {
            let ratio = f64::from(share.percent) / 100.0;
            gauges.set_for(&labels(name, &share.zone, name), "evacuation_ratio", help, ratio);
        }
    }
}

fn statistics(state: &GatewayState, gauges: &mut GaugeSet) {
    let store = state.telemetry.store();
    gauges.set("stats_series", "Time series in the traffic statistics", store.series() as f64);
    gauges.set("stats_bytes", "Memory used by the traffic statistics", store.bytes() as f64);
}

fn gateway_labels(state: &GatewayState, cluster: ClusterId, node: NodeId) -> GaugeLabels {
    vec![("cluster", state.replica.cluster_name(cluster)), ("gateway", node.to_string())]
}

fn unix_seconds(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as f64
}
