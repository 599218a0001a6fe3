//! The control connections of a running sidecar and the state received over them.
//!
//! [`ControlClient`] is the public handle. It reads from memory and only waits for a gateway to
//! look up an endpoint or an uncached virtual address. A supervisor keeps sessions with two
//! gateways and merges their updates into one shared state. Background tasks renew the SVID,
//! resolve gateway names, report traffic, save the state, and reattach when all gateways are lost.
//!
//! A sidecar whose SVID is revoked rejoins if it has a credential. Otherwise the "control-reattach"
//! task fails, which stops the process.

mod addresses;
mod advice;
mod configuration;
mod configuration_feed;
mod confirmation;
mod decision_log;
mod endpoint_lookup;
mod gateway_resolver;
mod hedged_query;
mod identity;
mod instance_watches;
mod outage_recovery;
mod reattach;
mod reconnect_jitter;
mod registration;
mod report_queues;
mod restart_detection;
mod session;
mod session_request;
mod session_selection;
mod session_table;
mod shared_state;
mod state_saver;
mod storage;
mod subscriptions;
mod supervisor;
mod svid_renewal;
mod svid_status;
mod traffic_reports;
mod vip_lookup;
mod vips;
mod workload;

pub use addresses::{AddressCache, AddressStatus, AddressWatch, BalancingWatch, PlacementStatus};
pub use configuration::{BackendPolicies, ExportedDomains};
pub use endpoint_lookup::EndpointLookupError;
pub use instance_watches::InstanceWatchGuard;
pub use registration::RegistrationError;
pub use session_table::ControlStatus;
pub use subscriptions::ServiceSubscription;
pub use svid_status::RevokedSvid;
pub use vips::VipQueryError;

use crate::access_policies::ServedPolicies;
use crate::bootstrap::JoinedSidecar;
use crate::config::ControlConfig;
use crate::routes::RouteCache;
use crate::store::AssignmentHistory;
use crate::sync::send_if_changed;
use causeway_identity::{BundleStore, SvidSource};
use causeway_model::ingress::IngressEntries;
use causeway_model::{
    ClusterFacts, ClusterId, Defaults, Health, Locality, ServiceName, Vip, VipName, WorkloadId,
};
use causeway_runtime::Tasks;
use causeway_transport::{Overlay, OverlayEndpoint};
use causeway_wire::control::{Assigned, Exposed, ServedService};
use causeway_wire::view::EndpointView;
use session_request::{EndpointQuery, SessionRequest};
use shared_state::ClientState;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use vips::VipQuery;

/// Timeout for deregistering from all gateways.
const DEREGISTER_TIMEOUT: Duration = Duration::from_millis(500);

/// A running sidecar's handle to its control plane. Clones share the same state.
#[derive(Clone)]
pub struct ControlClient {
    shared: Arc<ClientState>,
}

impl ControlClient {
    /// Installs keys and gateways in `overlay` and keeps control connections over `endpoint` until
    /// `tasks` is cancelled. The tasks run on the calling tokio runtime.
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
        tasks.spawn("control-reports", traffic_reports::run(shared.clone(), token.clone()));
        tasks.spawn_critical(
            "control-outages",
            outage_recovery::run(endpoint.clone(), overlay.clone(), token.clone()),
        );
        tasks.spawn_critical(
            "control-directory",
            gateway_resolver::run(shared.clone(), token.clone()),
        );
        let supervisor =
            supervisor::SessionSupervisor::new(shared.clone(), endpoint, gateways, tasks.clone());
        tasks.spawn_critical("control-sessions", supervisor.run());
        tasks.spawn_critical("control-renewal", svid_renewal::run(shared.clone(), token.clone()));
        tasks.spawn_critical("control-keeper", state_saver::run(shared.clone(), token.clone()));
        tasks.spawn_critical("control-reattach", reattach::run(shared.clone(), enroller, token));
        Self { shared }
    }

    /// The sidecar's SVID, renewed automatically.
    pub fn svid(&self) -> SvidSource {
        self.shared.identity.svid.clone()
    }

    /// The trust bundles of the local and linked clusters.
    pub fn bundles(&self) -> BundleStore {
        self.shared.identity.bundles.clone()
    }

    /// The sidecar's cluster.
    pub fn cluster(&self) -> ClusterFacts {
        self.shared.cluster.clone()
    }

    /// The configured locality, else the platform's, else that of the gateway joined through.
    pub fn locality(&self) -> Locality {
        self.shared.workload.locality()
    }

    /// The workload id, which is new on every start.
    pub fn workload(&self) -> WorkloadId {
        self.shared.workload.id
    }

    /// Subscribes to `service` until its last subscription is dropped.
    ///
    /// Data is available immediately if the service is cached, otherwise after one round trip.
    /// Subscriptions beyond [`causeway_wire::control::MAX_SUBSCRIPTIONS`] receive no updates, and
    /// are logged and counted.
    pub fn subscribe(&self, service: &ServiceName) -> ServiceSubscription {
        self.shared.services.subscribe(service)
    }

    /// Returns the virtual address of `name` from the cache, or from a gateway within 2 s.
    ///
    /// The address is permanent and the same on every sidecar of the cluster. It does not imply
    /// that the service has endpoints; use [`ControlClient::subscribe`] for that. Must run on a
    /// tokio runtime.
    ///
    /// # Errors
    /// A [`VipQueryError`] if the service does not exist or no gateway could respond.
    pub async fn vip(&self, name: VipName) -> Result<Vip, VipQueryError> {
        vip_lookup::resolve(&self.shared, VipQuery::Name(name)).await.map(|(_, vip)| vip)
    }

    /// The cached virtual address of `name`. Never queries a gateway.
    pub fn cached_vip(&self, name: &VipName) -> Option<Vip> {
        self.shared.vips.vip(name)
    }

    /// All cached virtual addresses, including saved ones, roughly oldest first. Never queries a
    /// gateway.
    pub fn cached_vips(&self) -> Vec<(VipName, Vip)> {
        self.shared.vips.entries()
    }

    /// Returns the name that `vip` is allocated to, from the cache or from a gateway within 2 s.
    /// Must run on a tokio runtime.
    ///
    /// # Errors
    /// A [`VipQueryError`] if the address is not allocated or no gateway could respond.
    pub async fn vip_name(&self, vip: Vip) -> Result<VipName, VipQueryError> {
        vip_lookup::resolve(&self.shared, VipQuery::Address(vip)).await.map(|(name, _)| name)
    }

    /// Queries a gateway for the local workload that serves `service` at `ip`, within 2 s. Returns
    /// `None` if there is none. Must run on a tokio runtime.
    ///
    /// # Errors
    /// No gateway could respond.
    pub async fn endpoint_at(
        &self,
        service: ServiceName,
        ip: IpAddr,
    ) -> Result<Option<EndpointView>, EndpointLookupError> {
        endpoint_lookup::find(&self.shared, EndpointQuery { service, ip }).await
    }

    /// What gateways say about the platform's addresses.
    pub fn addresses(&self) -> &AddressCache {
        &self.shared.addresses
    }

    /// The trust domains that each served service is exported to.
    pub fn exported(&self) -> watch::Receiver<ExportedDomains> {
        self.shared.config.published.exports.subscribe()
    }

    /// The access policies of the served services.
    pub fn access(&self) -> watch::Receiver<Arc<ServedPolicies>> {
        self.shared.config.published.access.subscribe()
    }

    /// The routes of the subscribed and served services.
    pub fn routes(&self) -> watch::Receiver<Arc<RouteCache>> {
        self.shared.config.published.routes.subscribe()
    }

    /// Watches an instance in any cluster until the guard is dropped.
    ///
    /// Watches beyond [`causeway_wire::control::MAX_WATCHED`] never fire and are counted. The
    /// connection's idle timeout is the fallback.
    pub fn watch_instance(&self, cluster: ClusterId, workload: WorkloadId) -> InstanceWatchGuard {
        self.shared.watches.watch(cluster, workload)
    }

    /// The status of the control connections.
    pub fn status(&self) -> watch::Receiver<ControlStatus> {
        self.shared.sessions.status.subscribe()
    }

    /// Services that a platform controller assigned in addition to the configured ones. `None`
    /// until an assignment is received.
    pub fn assigned(&self) -> watch::Receiver<Option<Arc<Assigned>>> {
        self.shared.config.published.assigned.subscribe()
    }

    /// The egress policies of this workload. `None` until a gateway has sent them.
    pub fn egress(&self) -> watch::Receiver<Option<Arc<causeway_wire::control::EgressPolicies>>> {
        self.shared.config.published.egress.subscribe()
    }

    /// The ports that were assigned so far. It is never older than [`Self::assigned`].
    pub fn assignment_history(&self) -> watch::Receiver<Arc<AssignmentHistory>> {
        self.shared.config.published.history.subscribe()
    }

    /// The configuration that a platform controller assigned to this ingress.
    pub fn ingress(&self) -> watch::Receiver<Option<Arc<IngressEntries>>> {
        self.shared.config.published.ingress.subscribe()
    }

    /// The access policies of this ingress's backends.
    pub fn backend_policies(&self) -> watch::Receiver<BackendPolicies> {
        self.shared.config.published.backend_access.subscribe()
    }

    /// The cluster's `defaults` setting. It arrives before the access policies.
    pub fn defaults(&self) -> watch::Receiver<Defaults> {
        self.shared.config.published.defaults.subscribe()
    }

    /// Replaces the served services, at most [`causeway_wire::control::MAX_SERVED`].
    pub fn serve(&self, services: Vec<ServedService>) {
        self.shared
            .workload
            .registration
            .send_if_modified(|registration| registration.serve(services));
    }

    /// Replaces the served ports at which the application refuses connections.
    pub fn report_closed_ports(&self, ports: Vec<(ServiceName, u16)>) {
        self.shared.workload.registration.send_if_modified(|registration| {
            std::mem::replace(&mut registration.closed_ports, ports) != registration.closed_ports
        });
    }

    /// Reports the health of a served service. Other services are ignored.
    pub fn report_health(&self, service: &ServiceName, health: Health) {
        self.shared
            .workload
            .registration
            .send_if_modified(|registration| registration.set_health(service, health));
    }

    /// Reports which served services are reachable without the sidecar, bypassing access policies.
    pub fn report_exposed(&self, services: Vec<ServiceName>) {
        send_if_changed(&self.shared.workload.exposed, Exposed { services });
    }

    /// Marks every service as draining: new requests go elsewhere and requests in flight continue.
    pub fn drain(&self) {
        self.shared.workload.registration.send_if_modified(registration::LocalRegistration::drain);
    }

    /// Stops saving state, because another process has taken over the state directory.
    pub fn release_state_dir(&self) {
        self.shared.storage.dir.iter().for_each(|state| state.release());
    }

    /// Deregisters this workload from every gateway and stops opening control connections. Takes at
    /// most 500 ms.
    pub async fn deregister(&self) {
        traffic_reports::report_traffic(&self.shared);
        self.shared.sessions.leaving.cancel();
        let mut pending = JoinSet::new();
        for requests in self.shared.sessions.requests() {
            let (done, confirmed) = oneshot::channel();
            pending.spawn(async move {
                // if the session ends first, its gateway sees the close, which has the same effect
                if requests.send(SessionRequest::Deregister(done)).await.is_ok() {
                    let _ = confirmed.await;
                }
            });
        }
        if tokio::time::timeout(DEREGISTER_TIMEOUT, pending.join_all()).await.is_err() {
            tracing::warn!(
                "a gateway did not confirm deregistration within {DEREGISTER_TIMEOUT:?}"
            );
        }
    }
}

impl std::fmt::Debug for ControlClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ControlClient")
            .field("workload", &self.shared.workload.id)
            .field("state", &*self.shared.sessions.status.borrow())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
