//! Watches the sidecar's own condition, for its reports to gateways and for metrics.

mod metrics;
mod paths;
mod problems;

use crate::config::SidecarConfig;
use crate::egress::EgressControl;
use crate::inbound::AppConnector;
use crate::ingress::{CertificateFiles, HandshakeFailures};
use crate::metrics::{SidecarMetrics, TrafficDirection};
use crate::outbound::PeerPool;
use crate::peer::{MeshMembership, PeerConnection};
use crate::routing::OutboundRoute;
use causeway_dns::DnsMetrics;
use causeway_model::ServiceName;
use causeway_runtime::Metrics;
use causeway_runtime::clock::{next_tick, unix_now, unix_secs};
use causeway_runtime::cpu_wait::CpuWaitMeter;
use causeway_transport::{GatewayPathStatus, Overlay};
use causeway_wire::telemetry::{
    IDLE_STATUS_INTERVAL, MAX_PEER_PATHS, MAX_ROUTE_PARENTS, SidecarProblem, SidecarStatus,
};
use metrics::StatusMetrics;
use paths::{PathSample, PathSampler};
use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The parts of a sidecar that its status is read from.
pub(crate) struct StatusMonitor {
    pub(crate) config: SidecarConfig,
    pub(crate) overlay: Overlay,
    pub(crate) membership: Arc<MeshMembership>,
    pub(crate) pool: PeerPool,
    pub(crate) app: AppConnector,
    /// The metrics of the DNS server, if there is one.
    pub(crate) dns: Option<DnsMetrics>,
    /// The certificates of an ingress. Each check reloads them.
    pub(crate) certificates: Option<CertificateFiles>,
    /// The failed handshakes of an ingress.
    pub(crate) handshakes: Option<Arc<HandshakeFailures>>,
    /// Where the entries of an ingress lead.
    pub(crate) entries: Vec<OutboundRoute>,
    pub(crate) egress: Arc<EgressControl>,
    pub(crate) metrics: SidecarMetrics,
}

/// The names among `entries` that no cluster offers.
fn route_parents(entries: &[OutboundRoute]) -> Vec<ServiceName> {
    let is_unserved =
        |entry: &&OutboundRoute| entry.view.borrow().iter().all(|view| view.offers.is_empty());
    let names: BTreeSet<_> = entries.iter().filter(is_unserved).map(|one| &one.service).collect();
    names.into_iter().take(MAX_ROUTE_PARENTS).cloned().collect()
}

impl StatusMonitor {
    /// Checks the sidecar until the future is dropped. Reads files under `/proc`, so it must not
    /// run on a worker.
    pub(crate) async fn run(mut self, all: Metrics) {
        let mut gauges = StatusMetrics::default();
        all.registry(|registry| gauges.register(registry));
        let (measured, latest) = watch::channel((Vec::new(), 0));
        let inbound = self.metrics.direction(TrafficDirection::Inbound);
        let is_ingress = self.handshakes.is_some();
        let entries = std::mem::take(&mut self.entries);
        self.metrics.traffic.set_status_source(move |status: &mut SidecarStatus| {
            (status.paths, status.cpu_wait_percent) = latest.borrow().clone();
            let open_calls = inbound.open.get() + inbound.requests_open.get();
            status.open_calls = u32::try_from(open_calls).ok();
            status.is_ingress = is_ingress;
            status.route_parents = route_parents(&entries).try_into().unwrap_or_default();
        });
        // the overlay's buffers keep their size until a restart
        let small_buffers = problems::small_socket_buffers(self.overlay.local_addr());
        let mut sampler = PathSampler::default();
        let mut cpu_wait = CpuWaitMeter::new();
        let mut waited = 0;
        let mut read_at = Instant::now();
        loop {
            let gateways = self.overlay.gateways();
            let paths = sampler.sample(&self.pool.peers(), |peer| self.is_direct(peer));
            gauges.set_gateways(&gateways);
            gauges.set_paths(paths.iter().map(|path| (self.cluster_name(path), &path.status)));
            // each worker has its own connection to an endpoint
            let mut seen = HashSet::new();
            let busiest = paths.iter().map(|path| path.status.clone());
            let busiest = busiest
                .filter(|path| seen.insert((path.cluster, path.endpoint)))
                .take(MAX_PEER_PATHS);
            measured.send_replace((busiest.collect(), waited));
            let mut found = self.find_problems(&gateways, &paths);
            found.extend(small_buffers.clone());
            let certificates = self.certificates.as_mut().map(CertificateFiles::reload);
            found.extend(problems::ingress_certificates(&certificates.unwrap_or_default()));
            found.extend(self.handshakes.iter().flat_map(|all| problems::failing_handshakes(all)));
            for reason in problems::REASONS {
                let of_reason: Vec<_> = found.extract_if(.., |one| one.reason == reason).collect();
                gauges.set_problems(reason, of_reason.len());
                self.metrics.traffic.set_problems(reason, of_reason);
            }
            next_tick(CHECK_INTERVAL).await;
            // a reading costs more than the rest of the check, and a short period says little
            let period = if self.overlay.is_idle() { IDLE_STATUS_INTERVAL } else { CHECK_INTERVAL };
            if read_at.elapsed() + CHECK_INTERVAL / 2 >= period {
                waited = cpu_wait.percent();
                read_at = Instant::now();
            }
        }
    }

    fn find_problems(
        &self,
        gateways: &[GatewayPathStatus],
        paths: &[PathSample],
    ) -> Vec<SidecarProblem> {
        let mut found = problems::wrong_local_ports(&self.app, || self.own_ports());
        let expires_at = unix_secs(self.membership.svid.current().not_after());
        found.extend(problems::expired_certificate(expires_at, unix_now()));
        // an ingress has no application
        if self.certificates.is_none() {
            found.extend(problems::egress(&self.egress, &self.config.capture));
        }
        let looping = self.dns.as_ref().map_or(0, |dns| dns.loops.get());
        let dns_loop = problems::dns_loop(looping, &self.config.capture);
        found.extend(dns_loop.or_else(|| problems::dns_outage(self.dns.as_ref()?)));
        found.extend(problems::small_route_mtu(gateways).or_else(|| {
            let path = paths.iter().find(|path| path.is_mtu_too_small)?;
            Some(problems::small_path_mtu(path, &self.cluster_name(path)))
        }));
        found
    }

    /// The configured TCP ports of the sidecar itself.
    fn own_ports(&self) -> Vec<u16> {
        let SidecarConfig { listen, telemetry, capture, .. } = &self.config;
        let captured = capture.dns_addresses().into_iter().chain(capture.outbound_addresses());
        let all = listen.iter().map(|spec| spec.addr).chain(*telemetry).chain(captured);
        all.map(|addr: SocketAddr| addr.port()).collect()
    }

    fn is_direct(&self, peer: &PeerConnection) -> bool {
        peer.cluster == self.membership.cluster && self.overlay.is_direct(peer.instance)
    }

    fn cluster_name(&self, path: &PathSample) -> String {
        let name = self.metrics.cluster_names.get(&path.domain);
        name.map_or_else(|| path.domain.to_string(), |name| name.to_string())
    }
}
