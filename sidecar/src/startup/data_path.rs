//! Assembles the inbound and outbound proxies on the data thread.

use super::ConfiguredListeners;
use super::capture::CaptureServices;
use super::control::{ControlDiscovery, policy};
use super::data_thread::DataThread;
use super::quiescence::InboundQuiescence;
use crate::assigned_listeners::AssignedListeners;
use crate::candidates::CandidateSelector;
use crate::config::{ServeSpec, SidecarConfig};
use crate::direct_paths::DirectPaths;
use crate::health::{self, HealthMetrics, RefusingPorts};
use crate::http_proxy::EndUserVerifier;
use crate::inbound::{AppConnector, IdentityCounts, InboundProxy};
use crate::intercept::OutboundAdmission;
use crate::load_balancing::LoadBalancers;
use crate::membership::MeshMembership;
use crate::names::ServiceDirectory;
use crate::outbound::{OutboundProxy, OutboundRoute, PeerConnector, PeerPool};
use crate::peer::SpareWindows;
use crate::routing::{ClientRateLimits, OutboundRouting};
use crate::served_services::{AssignmentFollower, ServedHealth};
use crate::socket_ownership::SocketOwnership;
use crate::trust::TrustMonitor;
use crate::udp::{FlowLimits, FlowRoutes, FlowSource, UdpListener};
use causeway_control::ControlClient;
use causeway_jwks::{JwksClient, JwksRefreshConfig, ServerTrust};
use causeway_model::PortKey;
use causeway_runtime::{Drain, Metrics, Readiness, Tasks};
use causeway_transport::{Overlay, OverlayEndpoint};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};

/// The inputs for building the data path.
pub(super) struct DataPathBuilder<'a> {
    pub(super) config: &'a SidecarConfig,
    pub(super) overlay: &'a Overlay,
    pub(super) endpoint: &'a OverlayEndpoint,
    pub(super) control: &'a ControlClient,
    pub(super) direct: Vec<SocketAddr>,
    /// Limits and metrics shared by outbound connections.
    pub(super) admission: &'a OutboundAdmission,
    /// The drain for inbound traffic.
    pub(super) drain: &'a Drain,
    /// Ports that refused connections at startup.
    pub(super) refusing: &'a RefusingPorts,
    /// The health of the served services.
    pub(super) service_health: ServedHealth,
    /// The served ports.
    pub(super) served: watch::Sender<Arc<Vec<ServeSpec>>>,
    pub(super) tasks: &'a Tasks,
    pub(super) readiness: &'a Readiness,
    /// Whether this process may accept on the sockets.
    pub(super) ownership: &'a SocketOwnership,
}

impl DataPathBuilder<'_> {
    /// Starts both directions on the data thread. Returns the detector for inbound quiescence.
    pub(super) fn start(
        self,
        data: &DataThread,
        (listeners, datagrams): ConfiguredListeners,
        capture: CaptureServices,
        all: &Metrics,
    ) -> InboundQuiescence {
        let discovery = Arc::new(ControlDiscovery::new(self.control.clone()));
        let membership = Arc::new(self.membership(&discovery));
        self.tasks.spawn_critical("trust", membership.trust.clone().run(self.tasks.token()));
        let delivery = AppConnector::new(self.config);
        let checked = self.check_health(&delivery, all);
        let spare = SpareWindows::new(&self.config.transport);
        let inbound = self.inbound(&membership, delivery.clone(), &spare);
        let ahead = Arc::clone(&inbound);
        self.tasks.spawn("end users", async move {
            ahead.end_users.prefetch_keys(ahead.policy.clone()).await
        });
        self.tasks.spawn_on(data.handle(), "inbound", inbound.accept(self.endpoint.clone()));
        let outbound = self.outbound(&membership, spare, self.routing(&discovery));
        let routes = Arc::clone(&outbound.routing).follow(self.tasks.token());
        self.tasks.spawn_on(data.handle(), "routes", routes);
        for (spec, listener) in listeners {
            let view = discovery.subscribe(&spec.service);
            let name = format!("listen {spec}");
            let (outbound, ownership, end) =
                (Arc::clone(&outbound), self.ownership.clone(), self.tasks.token());
            let route =
                OutboundRoute { service: spec.service, port: PortKey::tcp(spec.port), view };
            self.tasks.spawn_on(data.handle(), name, async move {
                match ownership.acquired(&end).await {
                    true => outbound.listen(listener, route).await,
                    false => Ok(()),
                }
            });
        }
        for (spec, socket) in datagrams {
            let view = discovery.subscribe(&spec.service);
            let name = format!("listen {spec}");
            let (outbound, ownership, end) =
                (Arc::clone(&outbound), self.ownership.clone(), self.tasks.token());
            let route =
                OutboundRoute { service: spec.service, port: PortKey::udp(spec.port), view };
            self.tasks.spawn_on(data.handle(), name, async move {
                if !ownership.acquired(&end).await {
                    return Ok(());
                }
                let flows =
                    UdpListener::new(&outbound, FlowSource::port(socket)?, FlowRoutes::One(route));
                flows.run(ownership.released()).await;
                io::Result::Ok(())
            });
        }
        let listeners = AssignedListeners {
            assigned: self.control.assigned(),
            services: Arc::clone(&discovery) as _,
            outbound: Arc::clone(&outbound),
            runtime: (data.handle().clone(), self.tasks.clone(), self.ownership.clone()),
        };
        self.tasks.spawn("assigned listeners", listeners.run());
        let runtime = (data, self.tasks, self.ownership);
        capture.serve(&self.config.capture, (discovery, outbound), runtime);
        let assigning = AssignmentFollower {
            config: self.config.clone(),
            control: self.control.clone(),
            delivery,
            service_health: self.service_health,
            metrics: checked,
            served: self.served,
            tasks: self.tasks.clone(),
            readiness: self.readiness.clone(),
        };
        self.tasks.spawn("assigned services", assigning.run());
        InboundQuiescence::new(&self.admission.metrics)
    }

    fn check_health(&self, delivery: &AppConnector, all: &Metrics) -> HealthMetrics {
        let metrics = HealthMetrics::default();
        all.registry(|registry| metrics.register(registry));
        let on_change = self.service_health.callback(self.control);
        health::start(
            self.config,
            (delivery, self.refusing),
            on_change,
            &metrics,
            (self.tasks, self.readiness),
        );
        metrics
    }

    fn membership(&self, discovery: &Arc<ControlDiscovery>) -> MeshMembership {
        let (cluster, instance) = (self.control.cluster(), self.control.workload());
        MeshMembership {
            cluster: cluster.id,
            trust_domain: cluster.trust_domain,
            instance,
            direct_addrs: self.direct.clone(),
            svid: self.control.svid(),
            bundles: self.control.bundles(),
            trust: TrustMonitor::new(self.control.bundles(), self.control.svid()),
            direct_paths: DirectPaths::new(instance, self.overlay.clone()),
            discovery: Arc::clone(discovery) as _,
        }
    }

    fn inbound(
        &self,
        membership: &Arc<MeshMembership>,
        delivery: AppConnector,
        spare: &SpareWindows,
    ) -> Arc<InboundProxy> {
        let limits = self.config.limits.clone();
        let mut transport = self.config.transport.clone();
        transport.max_streams = transport.max_streams.min(limits.max_streams_per_peer);
        let permits = || Arc::new(Semaphore::new(limits.max_connections as usize));
        let trust =
            ServerTrust { ca_file: self.config.issuer_ca_file.clone(), setting: "issuer-ca-file" };
        let publishers = JwksClient::new(
            trust,
            JwksRefreshConfig::default(),
            &self.admission.metrics.keys,
            self.tasks,
        );
        Arc::new(InboundProxy {
            membership: Arc::clone(membership),
            policy: policy(self.control, self.served.subscribe(), self.tasks),
            end_users: EndUserVerifier::new(publishers),
            clients: ClientRateLimits::new(self.control.routes()),
            delivery,
            transport,
            spare_windows: spare.clone(),
            metrics: self.admission.metrics.clone(),
            drain: self.drain.clone(),
            tasks: self.tasks.clone(),
            peers: permits(),
            identity_counts: IdentityCounts::default(),
            streams: permits(),
            flows: FlowLimits::new(&limits),
            descriptors: self.admission.descriptors.clone(),
            limits,
        })
    }

    fn routing(&self, discovery: &Arc<ControlDiscovery>) -> Arc<OutboundRouting> {
        let discovery = Arc::clone(discovery);
        let subscribe = Box::new(move |name: &_| ServiceDirectory::subscribe(&*discovery, name));
        Arc::new(OutboundRouting::new(self.control.routes(), subscribe))
    }

    fn outbound(
        &self,
        membership: &Arc<MeshMembership>,
        spare_windows: SpareWindows,
        routing: Arc<OutboundRouting>,
    ) -> Arc<OutboundProxy> {
        let OutboundAdmission { limits, metrics, .. } = &self.admission;
        let connector = PeerConnector {
            endpoint: self.endpoint.clone(),
            membership: Arc::clone(membership),
            metrics: metrics.clone(),
            tasks: self.tasks.clone(),
            timeout: limits.connect_timeout.get(),
            keep_alive: self.config.transport.keep_alive,
            spare_windows,
        };
        let selector = CandidateSelector {
            instance: membership.instance,
            locality: self.control.locality(),
            subset_size: limits.endpoints_per_service as usize,
        };
        let gateway_alive = self.overlay.any_alive();
        let counts = metrics.balance().clone();
        let config = self.config.balance.clone();
        let balancers = Arc::new(LoadBalancers::new(
            config,
            membership.cluster,
            counts,
            gateway_alive.clone(),
            rand::random(),
        ));
        Arc::new(OutboundProxy {
            pool: PeerPool::new(connector, Arc::clone(&balancers)),
            selector,
            balancers,
            routing,
            svid: membership.svid.clone(),
            admission: self.admission.clone(),
            gateway_alive,
            flows: FlowLimits::new(limits),
        })
    }
}
