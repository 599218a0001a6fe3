//! Assembles the inbound and outbound proxies on the first worker.

use super::capture::CaptureServices;
use super::closed_sockets::ClosedSocketUpdater;
use super::control::{ControlDiscovery, policy, refresh_after_silences};
use super::ingress::BoundIngress;
use super::listeners::ConfiguredListeners;
use super::quiescence::InboundQuiescence;
use crate::config::{ListenSpec, ServeSpec, SidecarConfig};
use crate::health::{self, HealthMetrics, RefusingPorts};
use crate::inbound::{
    AppConnector, ApplicationLoad, CallerVipResolver, EndUserVerifier, IdentityCounts,
    InboundProxy, PlaintextProxy, SilenceHold,
};
use crate::names::ServiceDirectory;
use crate::outbound::{
    AssignedIngress, AssignedListeners, FlowProxy, MAX_PRECONNECTS, OutboundAdmission,
    OutboundBuilder, OutboundComponents,
};
use crate::peer::{DirectPaths, MeshMembership, SpareWindows, TrustMonitor};
use crate::routing::{ClientRateLimits, OutboundRoute, OutboundRouting};
use crate::served_services::{AssignmentFollower, ServedHealth};
use crate::socket_ownership::ListenerTasks;
use crate::status::StatusMonitor;
use crate::udp::FlowLimits;
use causeway_control::ControlClient;
use causeway_jwks::{JwksClient, JwksRefreshConfig, ServerTrust};
use causeway_model::PortKey;
use causeway_runtime::{Drain, Metrics, Readiness, Tasks};
use causeway_transport::{Overlay, OverlayEndpoint};
use futures_util::FutureExt;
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
    pub(super) udp_ports: Option<causeway_capture::ClosedUdpPorts>,
    pub(super) closed_sockets: Option<ClosedSocketUpdater>,
    pub(super) plaintext: &'a PlaintextProxy,
    /// Ports that refused connections at startup.
    pub(super) refusing: &'a RefusingPorts,
    /// The health of the served services.
    pub(super) service_health: ServedHealth,
    /// The served ports.
    pub(super) served: watch::Sender<Arc<Vec<ServeSpec>>>,
    pub(super) tasks: &'a Tasks,
    pub(super) readiness: &'a Readiness,
}

impl DataPathBuilder<'_> {
    /// Starts both directions. Returns the detector for inbound quiescence, the UDP proxy, and the
    /// monitor of the connections to peers.
    pub(super) fn start(
        mut self,
        runtime: &ListenerTasks,
        listeners: ConfiguredListeners,
        capture: CaptureServices,
        all: &Metrics,
    ) -> (InboundQuiescence, Arc<FlowProxy>, TrustMonitor) {
        let discovery = Arc::new(ControlDiscovery::new(
            self.control.clone(),
            self.config,
            self.closed_sockets.clone(),
        ));
        let membership = Arc::new(self.membership(&discovery));
        let trust = membership.trust.clone();
        self.tasks.spawn_critical("trust", trust.clone().run(self.tasks.token()));
        let app = AppConnector::new(self.config);
        let checked = self.check_health(&app, all);
        let spare = SpareWindows::new(&self.config.transport);
        all.registry(|registry| spare.bulk.register(registry));
        let routing = self.routing(&discovery);
        let outbound = self.outbound(&membership, spare.clone(), Arc::clone(&routing));
        self.exchange_closed_ports(&app, &outbound);
        let assigned =
            listeners.ingress.as_ref().filter(|ingress| ingress.settings.from_controller);

        let inbound = self.inbound(&membership, app.clone(), &spare, &outbound, &capture);
        if let Some(ingress) = assigned {
            self.follow_controller(ingress, &discovery, &outbound, &inbound, runtime);
        }
        self.plaintext.attach(&inbound);
        super::udp_ports::keep_closed(self.udp_ports.take(), inbound.policy.clone(), self.tasks);
        let ahead = Arc::clone(&inbound);
        self.tasks.spawn("end users", async move {
            ahead.end_users.prefetch_keys(ahead.policy.clone()).await
        });
        self.tasks.spawn_on(&runtime.data, "inbound", inbound.accept(self.endpoint.clone()));
        let routes = routing.follow(self.tasks.token());
        self.tasks.spawn_on(&runtime.data, "routes", routes);
        let route = |spec: &ListenSpec, port| {
            OutboundRoute::new(spec.service.clone(), port, discovery.subscribe(&spec.service))
        };
        for (spec, listener) in listeners.tcp {
            let route = route(&spec, PortKey::tcp(spec.port));
            let listen = Arc::clone(&outbound.connections).listen(listener, route);
            runtime.spawn(format!("listen {spec}"), listen);
        }
        for (spec, socket) in listeners.udp {
            let route = route(&spec, PortKey::udp(spec.port));
            let ownership = runtime.ownership.clone();
            runtime.spawn(
                format!("listen {spec}"),
                Arc::clone(&outbound.flows).listen(socket, route, ownership),
            );
        }
        let handshakes = listeners.ingress.as_ref().map(|one| Arc::clone(&one.limits.handshakes));
        let started = listeners.ingress.map(|ingress| {
            ingress
                .start(&outbound.connections, runtime, |spec| route(spec, PortKey::tcp(spec.port)))
        });
        let (certificates, entries) = started.unzip();
        let listeners = AssignedListeners {
            assigned: self.control.assigned(),
            services: Arc::clone(&discovery) as _,
            outbound: Arc::clone(&outbound.connections),
            runtime: runtime.clone(),
        };
        self.tasks.spawn("assigned listeners", listeners.run());
        let monitor = StatusMonitor {
            config: self.config.clone(),
            overlay: self.overlay.clone(),
            membership,
            pool: outbound.pool.clone(),
            app: app.clone(),
            certificates,
            handshakes,
            entries: entries.unwrap_or_default(),
            egress: Arc::clone(&capture.egress),
            dns: capture.dns_metrics.clone(),
            metrics: self.admission.metrics.clone(),
        };
        let monitor = self.tasks.token().run_until_cancelled_owned(monitor.run(all.clone()));
        self.tasks.spawn("status", monitor.map(drop));

        capture.serve(self.config, discovery, &outbound, runtime);
        let follower = AssignmentFollower {
            config: self.config.clone(),
            control: self.control.clone(),
            app,
            service_health: self.service_health,
            metrics: checked,
            served: self.served,
            tasks: self.tasks.clone(),
            readiness: self.readiness.clone(),
        };
        self.tasks.spawn("assigned services", follower.run());
        (InboundQuiescence::new(&self.admission.metrics), outbound.flows, trust)
    }

    fn follow_controller(
        &self,
        ingress: &BoundIngress,
        discovery: &Arc<ControlDiscovery>,
        outbound: &OutboundComponents,
        inbound: &Arc<InboundProxy>,
        runtime: &ListenerTasks,
    ) {
        outbound.connections.attach_ingress(inbound.local_ingress());
        let app = inbound.app.clone();
        let follower = AssignedIngress {
            control: self.control.clone(),
            services: Arc::clone(discovery) as _,
            proxy: Arc::clone(&outbound.connections),
            runtime: runtime.clone(),
            settings: Arc::clone(&ingress.settings),
            limits: ingress.limits.clone(),
            tls: ingress.tls.clone(),
            policy: inbound.policy.clone(),
            set_servers: Box::new(move |all, mesh| app.set_backends(all, mesh)),
        };
        let run = follower.run(self.readiness.block("the listeners from the controller"));
        self.tasks
            .spawn("assigned ingress", self.tasks.token().run_until_cancelled_owned(run).map(drop));
    }

    fn exchange_closed_ports(&self, app: &AppConnector, outbound: &OutboundComponents) {
        if app.reports_closed_ports {
            let report = app.closed_ports.clone().report(self.control.clone());
            let report = self.tasks.token().run_until_cancelled_owned(report);
            self.tasks.spawn("own closed ports", report.map(drop));
        }
        if let Some(filter) = self.closed_sockets.clone() {
            let follow = filter.follow_pods(self.control.clone(), outbound.pool.clone());
            let follow = self.tasks.token().run_until_cancelled_owned(follow);
            self.tasks.spawn("closed ports of pods", follow.map(drop));
        }
    }

    fn check_health(&self, app: &AppConnector, all: &Metrics) -> HealthMetrics {
        let metrics = HealthMetrics::default();
        all.registry(|registry| metrics.register(registry));
        let on_change = self.service_health.callback(self.control);
        health::start(
            self.config,
            app,
            self.refusing,
            on_change,
            &metrics,
            self.tasks,
            self.readiness,
        );
        metrics
    }

    fn membership(&self, discovery: &Arc<ControlDiscovery>) -> MeshMembership {
        let cluster = self.control.cluster();
        let instance = self.control.workload();
        MeshMembership {
            cluster: cluster.id,
            trust_domain: cluster.trust_domain,
            instance,
            locality: self.control.locality(),
            description: self.config.description(),
            background: self.config.background.clone(),
            background_dscp: self.config.background_dscp,
            compressed: self.config.compression.clone(),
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
        app: AppConnector,
        spare: &SpareWindows,
        outbound: &OutboundComponents,
        capture: &CaptureServices,
    ) -> Arc<InboundProxy> {
        let limits = self.config.limits.clone();
        let permits = || Arc::new(Semaphore::new(limits.max_connections as usize));
        let trust =
            ServerTrust { ca_file: self.config.issuer_ca_file.clone(), setting: "issuer-ca-file" };
        let publishers = JwksClient::new(
            trust,
            JwksRefreshConfig::default(),
            &self.admission.metrics.keys,
            self.tasks,
        );
        let (policy, recompile) =
            policy(self.config, self.control, self.served.subscribe(), self.tasks);
        let silence_hold = SilenceHold::new(self.overlay.clone());
        let refresh = refresh_after_silences(
            Arc::clone(&silence_hold),
            self.control.clone(),
            membership.trust.clone(),
            recompile,
            self.tasks.token(),
        );
        self.tasks.spawn_critical("silences", refresh);
        Arc::new(InboundProxy {
            silence_hold,
            membership: Arc::clone(membership),
            policy,
            authorizer: Arc::clone(&outbound.authorizer),
            defaults: self.control.defaults(),
            load: ApplicationLoad::default(),
            end_users: EndUserVerifier::new(publishers),
            clients: ClientRateLimits::new(self.control.routes()),
            app,
            members: CallerVipResolver {
                names: capture.resolver.clone(),
                range: self.config.capture.vip_range,
            },
            callers: super::addresses::callers(self.config, self.control),
            config: self.config.inbound.clone(),
            transport: self.config.peer_transport(),
            early_data: self.config.early_data,
            redundancy: self.config.redundancy.clone(),
            spare_windows: spare.clone(),
            workers: Arc::clone(&self.admission.workers),
            metrics: self.admission.metrics.clone(),
            drain: self.drain.clone(),
            tasks: self.tasks.clone(),
            peers: permits(),
            identity_counts: IdentityCounts::default(),
            streams: permits(),
            flows: FlowLimits::new(&limits, self.admission.descriptors.clone()),
            descriptors: self.admission.descriptors.clone(),
            limits,
        })
    }

    fn routing(&self, discovery: &Arc<ControlDiscovery>) -> Arc<OutboundRouting> {
        let discovery = Arc::clone(discovery);
        let subscribe = Box::new(move |name: &_| ServiceDirectory::subscribe(&*discovery, name));
        Arc::new(OutboundRouting::new(self.control.routes(), self.control.defaults(), subscribe))
    }

    fn outbound(
        &self,
        membership: &Arc<MeshMembership>,
        spare_windows: SpareWindows,
        routing: Arc<OutboundRouting>,
    ) -> OutboundComponents {
        let builder = OutboundBuilder {
            admission: self.admission.clone(),
            endpoint: self.endpoint.clone(),
            membership: Arc::clone(membership),
            spare_windows,
            routing,
            balancing: self.control.addresses().balancing(),
            gateway_alive: self.overlay.any_alive(),
            defaults: self.control.defaults(),
            preconnects: if self.config.preconnect { MAX_PRECONNECTS } else { 0 },
            random: rand::random(),
        };
        builder.build(self.config, self.tasks)
    }
}
