//! A sidecar without its proxy. It runs the real control client and overlay socket, so its
//! messages, probes and reconnects are those of a real sidecar.

use causeway_control::{
    ClientMetrics, ControlClient, ControlConfig, InstanceWatchGuard, ServiceSubscription,
    WorkloadConfig, bootstrap,
};
use causeway_model::{Health, NodeId, ServiceName, WorkloadId};
use causeway_runtime::Tasks;
use causeway_transport::{Overlay, OverlayEndpoint, STANDARD_DATAGRAM, TransportSettings};
use causeway_wire::control::ServedService;
use causeway_wire::join_token::JoinToken;
use causeway_wire::view::ServiceView;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use tokio::runtime::Handle;

/// What a sidecar and its replacements have in common.
pub(super) struct SimulatedWorkload {
    pub(super) ip: IpAddr,
    pub(super) token: JoinToken,
    pub(super) serves: ServiceName,
    pub(super) uses: Vec<ServiceName>,
}

pub(super) struct SimulatedSidecar {
    pub(super) client: ControlClient,
    subscriptions: Vec<(ServiceName, ServiceSubscription)>,
    tasks: Tasks,
    /// Makes the metrics count it if a gateway declares it gone while it runs.
    watch: Mutex<Option<InstanceWatchGuard>>,
}

impl SimulatedSidecar {
    /// Joins with a new key, and starts to open sessions. Its endpoint is not healthy yet.
    ///
    /// As in a real sidecar, the socket has its own runtime, so probes do not wait for handshakes.
    pub(super) async fn start(
        workload: &SimulatedWorkload,
        metrics: ClientMetrics,
        sockets: &Handle,
    ) -> Self {
        // Tunnels would need more file descriptors than one process has.
        let settings = TransportSettings {
            datagram_size: STANDARD_DATAGRAM,
            tcp_fallback: false,
            ..TransportSettings::default()
        };
        let served = ServedService {
            name: workload.serves.clone(),
            ports: vec!["80/http".parse().unwrap()].try_into().unwrap(),
            health: Health::Unhealthy,
        };
        let config = WorkloadConfig {
            credential: Some(workload.token.clone().into()),
            serve: vec![served],
            weight: 100,
            ..WorkloadConfig::default()
        };
        let joined = Box::pin(bootstrap(config, workload.ip, &settings)).await.expect("it joins");
        let entered = sockets.enter();
        let overlay = Overlay::bind((workload.ip, 0).into(), &settings).expect("a free port");
        let endpoint = OverlayEndpoint::new(&overlay, None, &settings).expect("an endpoint");
        let tasks = Tasks::new();
        tasks.spawn("prober", overlay.run_prober(tasks.token()));
        drop(entered);
        let config = ControlConfig { metrics, ..ControlConfig::default() };
        let client = ControlClient::start(joined, endpoint, &overlay, config, &tasks);
        let subscriptions =
            workload.uses.iter().map(|name| (name.clone(), client.subscribe(name))).collect();
        let watch = client.watch_instance(client.cluster().id, client.workload());
        Self { client, subscriptions, tasks, watch: Mutex::new(Some(watch)) }
    }

    pub(super) async fn stop(&self) {
        *self.watch.lock().unwrap() = None;
        self.client.deregister().await;
        self.tasks.cancel();
    }

    /// Waits until it is registered and has sessions with two gateways other than `dead`, or stops.
    pub(super) async fn wait_attached(&self, dead: Option<NodeId>) {
        let mut status = self.client.status();
        let attached = status.wait_for(|status| {
            let sessions = status.connected.iter().filter(|node| Some(**node) != dead);
            status.registered && sessions.count() >= 2
        });
        self.tasks.token().run_until_cancelled(async { attached.await.is_ok() }).await;
    }

    /// Waits until it sees `instance` of `service` with `health`, or stops. `None` means absent.
    pub(super) async fn wait_seen(
        &self,
        service: &ServiceName,
        instance: WorkloadId,
        health: Option<Health>,
    ) {
        let subscription = self.subscriptions.iter().find(|(name, _)| name == service);
        let mut views = subscription.expect("it uses the service").1.receiver();
        let is_current = |view: &Arc<ServiceView>| {
            let mut endpoints = view.offers.iter().flat_map(|offer| &offer.endpoints);
            endpoints.find(|it| it.instance == instance).map(|it| it.health) == health
        };
        let seen = views.wait_for(|view| view.as_ref().is_some_and(is_current));
        self.tasks.token().run_until_cancelled(async { seen.await.is_ok() }).await;
    }
}
