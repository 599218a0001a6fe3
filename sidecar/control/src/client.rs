//! The control connections of a running sidecar, and what they brought.
//!
//! [`ControlClient`] is the face: it answers from memory and never waits for a gateway, except
//! where a virtual address is asked for the first time. Behind it a supervisor keeps sessions with
//! two gateways, whose messages are merged into one picture, and small tasks renew the SVID,
//! resolve the gateways' names, save what was learned, and attach again when every gateway is lost.
//! A sidecar whose SVID is revoked joins anew if it has a token; otherwise the task
//! "control-reattach" fails, and with it the process.

mod access_policies;
mod advice;
mod assignment;
mod endpoint_lookup;
mod exports;
mod gateway_resolver;
mod hedged_query;
mod instance_watches;
mod outage_recovery;
mod reattach;
mod reconnect_jitter;
mod registration;
mod restart_detection;
mod revision_gate;
mod routes;
mod session;
mod session_selection;
mod shared_state;
mod state_saver;
mod subscriptions;
mod supervisor;
mod svid_renewal;
mod svid_status;
mod vips;

pub use access_policies::ServedPolicies;
pub use endpoint_lookup::EndpointLookupError;
pub use exports::ExportedDomains;
pub use instance_watches::InstanceWatchGuard;
pub use registration::RegistrationError;
pub use routes::{CachedRoute, RouteCache};
pub use shared_state::ControlStatus;
pub use subscriptions::ServiceSubscription;
pub use vips::VipQueryError;

use crate::bootstrap::JoinedSidecar;
use crate::config::ControlConfig;
use causeway_identity::{BundleStore, SvidSource};
use causeway_model::{
    ClusterFacts, ClusterId, GatewayFacts, Health, Locality, ServiceName, Vip, VipName, WorkloadId,
};
use causeway_runtime::Tasks;
use causeway_transport::{Overlay, OverlayEndpoint};
use causeway_wire::control::{Assigned, Exposed, ServedService};
use causeway_wire::view::EndpointView;
use endpoint_lookup::EndpointQuery;
use session::SessionRequest;
use shared_state::ClientState;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use vips::VipQuery;

const LOG_TARGET: &str = "causeway_client::control";

/// How long a goodbye may take.
const DEREGISTER_TIMEOUT: Duration = Duration::from_millis(500);

/// A running sidecar's face to its cluster. Clones are handles to the same.
#[derive(Clone)]
pub struct ControlClient {
    shared: Arc<ClientState>,
}

impl ControlClient {
    /// Gives `overlay` its keys and gateways and keeps control connections over `endpoint` until `tasks` are cancelled. Call it
    /// on a tokio runtime; it is the one that control runs on.
    pub fn start(
        joined: JoinedSidecar,
        endpoint: OverlayEndpoint,
        overlay: &Overlay,
        config: ControlConfig,
        tasks: &Tasks,
    ) -> Self {
        let gateways = config.gateways.clamp(1, 3);
        let (shared, enroller) = ClientState::new(joined, overlay.clone(), config);
        let shared = Arc::new(shared);
        let token = tasks.token();
        tasks.spawn_critical(
            "control-outages",
            outage_recovery::run(endpoint.clone(), overlay.any_alive(), token.clone()),
        );
        tasks.spawn_critical("control-directory", gateway_resolver::run(shared.clone(), token.clone()));
        let supervisor =
            supervisor::SessionSupervisor::new(shared.clone(), endpoint, gateways, tasks.clone());
        tasks.spawn_critical("control-sessions", supervisor.run());
        tasks.spawn_critical("control-renewal", svid_renewal::run(shared.clone(), token.clone()));
        tasks.spawn_critical("control-keeper", state_saver::run(shared.clone(), token.clone()));
        tasks.spawn_critical("control-reattach", reattach::run(shared.clone(), enroller, token));
        Self { shared }
    }

    /// The sidecar's identity, renewed in time.
    pub fn svid(&self) -> SvidSource {
        self.shared.svid.clone()
    }

    /// Whom the sidecar believes: its own cluster and the linked ones.
    pub fn bundles(&self) -> BundleStore {
        self.shared.bundles.clone()
    }

    /// The sidecar's cluster.
    pub fn cluster(&self) -> ClusterFacts {
        self.shared.cluster.clone()
    }

    /// Where the sidecar runs: as configured, or where the gateway does that it joined through.
    pub fn locality(&self) -> Locality {
        self.shared.locality()
    }

    /// The sidecar's instance id, which is that of this start.
    pub fn workload(&self) -> WorkloadId {
        self.shared.workload
    }

    /// The cluster's gateways, as last learned.
    pub fn gateways(&self) -> watch::Receiver<Arc<Vec<GatewayFacts>>> {
        self.shared.gateways.subscribe()
    }

    /// Uses `service` until the last of its subscriptions is dropped. Known at once if it was in
    /// use before, else within a round trip. Beyond [`causeway_wire::control::MAX_SUBSCRIPTIONS`]
    /// services in use it learns nothing, which is logged and counted.
    pub fn subscribe(&self, service: &ServiceName) -> ServiceSubscription {
        self.shared.services.subscribe(service)
    }

    /// The virtual address of `name`: from memory, or from a gateway, within 2 s. It is the same on
    /// every sidecar of the cluster, and for ever; it says nothing of whether anybody offers the
    /// service now, which [`ControlClient::subscribe`] tells. Call it on a tokio runtime.
    ///
    /// # Errors
    /// A [`VipQueryError`] when the name is of no service, or no gateway could answer.
    pub async fn vip(&self, name: VipName) -> Result<Vip, VipQueryError> {
        vips::resolve(&self.shared, VipQuery::Name(name)).await.map(|(_, vip)| vip)
    }

    /// The virtual address of `name`, if it is remembered. Neither waits nor asks.
    pub fn cached_vip(&self, name: &VipName) -> Option<Vip> {
        self.shared.vips.vip(name)
    }

    /// The names whose virtual addresses are remembered, from this start or an earlier one; what was learned last last. Neither waits
    /// nor asks.
    pub fn cached_vips(&self) -> Vec<(VipName, Vip)> {
        self.shared.vips.entries()
    }

    /// The name that `vip` was given to: from memory, or from a gateway, within 2 s. Call it on a
    /// tokio runtime.
    ///
    /// # Errors
    /// A [`VipQueryError`] when it was given to none, or no gateway could answer.
    pub async fn vip_name(&self, vip: Vip) -> Result<VipName, VipQueryError> {
        vips::resolve(&self.shared, VipQuery::Address(vip)).await.map(|(name, _)| name)
    }

    /// The workload of this cluster that serves `service` and has the address `ip`, from a gateway, within 2 s. Nothing if there is none.
    /// Call it on a tokio runtime.
    ///
    /// # Errors
    /// No gateway could say.
    pub async fn endpoint_at(
        &self,
        service: ServiceName,
        ip: IpAddr,
    ) -> Result<Option<EndpointView>, EndpointLookupError> {
        endpoint_lookup::find(&self.shared, EndpointQuery { service, ip }).await
    }

    /// To which trust domains the cluster's services that this workload serves are exported.
    pub fn exported(&self) -> watch::Receiver<ExportedDomains> {
        self.shared.exported.subscribe()
    }

    /// Who may do what on the services that this workload serves.
    pub fn access(&self) -> watch::Receiver<Arc<ServedPolicies>> {
        self.shared.access.subscribe()
    }

    /// What becomes of the requests for the services in use, and for those that this workload serves.
    pub fn routes(&self) -> watch::Receiver<Arc<RouteCache>> {
        self.shared.routes.subscribe()
    }

    /// Watches an instance of any cluster until the guard is dropped. Beyond
    /// [`causeway_wire::control::MAX_WATCHED`] instances it learns nothing, which is counted; the
    /// idle timeout of the connection is the backstop.
    pub fn watch_instance(&self, cluster: ClusterId, workload: WorkloadId) -> InstanceWatchGuard {
        self.shared.watches.watch(cluster, workload)
    }

    /// How the control connections are.
    pub fn status(&self) -> watch::Receiver<ControlStatus> {
        self.shared.status.subscribe()
    }

    /// What a controller of the platform has this workload serve, beside what is configured; `None` if none has said anything.
    pub fn assigned(&self) -> watch::Receiver<Option<Arc<Assigned>>> {
        self.shared.assignment.subscribe()
    }

    /// Serves `services` from now on, at most [`causeway_wire::control::MAX_SERVED`] of them, and
    /// no others.
    pub fn serve(&self, services: Vec<ServedService>) {
        self.shared.registration.send_if_modified(|registration| registration.serve(services));
    }

    /// Says whether a service that this workload serves takes new requests. Other services are ignored.
    pub fn report_health(&self, service: &ServiceName, health: Health) {
        self.shared.registration.send_if_modified(|registration| registration.set_health(service, health));
    }

    /// Says which served services can be reached around the sidecar, where access policies do not count.
    pub fn report_exposed(&self, services: Vec<ServiceName>) {
        let now = Exposed { services };
        self.shared.exposed.send_if_modified(|current| std::mem::replace(current, now.clone()) != now);
    }

    /// Registers every service as draining: no new requests come, those under way go on.
    pub fn drain(&self) {
        self.shared.registration.send_if_modified(registration::LocalRegistration::drain);
    }

    /// Saves nothing from now on: another process has taken over the state folder.
    pub fn release_state_dir(&self) {
        self.shared.state_dir.iter().for_each(|state| state.release());
    }

    /// Tells every gateway that this workload is gone now, and makes no control connection any more. Takes at most 500 ms.
    pub async fn deregister(&self) {
        self.shared.leaving.cancel();
        let mut pending = JoinSet::new();
        for requests in self.shared.sessions() {
            let (done, confirmed) = oneshot::channel();
            pending.spawn(async move {
                // a session that ends meanwhile is as good as told: its gateway sees it go
                if requests.send(SessionRequest::Deregister(done)).await.is_ok() {
                    let _ = confirmed.await;
                }
            });
        }
        if tokio::time::timeout(DEREGISTER_TIMEOUT, pending.join_all()).await.is_err() {
            tracing::warn!(target: LOG_TARGET, "a gateway did not confirm the goodbye within {DEREGISTER_TIMEOUT:?}");
        }
    }
}

impl std::fmt::Debug for ControlClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Control")
            .field("workload", &self.shared.workload)
            .field("state", &*self.shared.status.borrow())
            .finish_non_exhaustive()
    }
}
