//! Watches which services each pod serves and which addresses exist, and sends both to the gateway
//! in this pod.

mod inventory_quota;
mod watched;

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::clusterset::ExportedSnapshot;
use crate::install_scope::InstallScope;
use crate::inventory::{ClusterInventory, NodeObject, PodObject};
use crate::labels::SERVICE_NAME;
use crate::meshed_services;
use crate::pods::DeclaredSnapshot;
use crate::quota::QuotaRules;
use crate::rejections::{RejectedObject, RejectionLog, RejectionSource};
use causeway_api::{AssignmentsRequest, DescriptionsRequest, RejectedObjects, WorkloadInfo};
use causeway_model::ReasonCode;
use causeway_runtime::ReadyGuard;
use futures_util::StreamExt;
use http::Method;
use inventory_quota::InventoryQuota;
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::Client;
use kube::core::PartialObjectMeta;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use watched::{ClusterCache, ExportObject, KindWatch};

/// How long changes are batched before they are sent.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// How long proxies keep serving a Service after its pods have joined the mesh.
const HANDOVER_PERIOD: Duration = Duration::from_secs(10);
/// Maximum time between updates. The gateway discards assignments after 30 s without one.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before retrying a failed update.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const ASSIGNMENTS_PATH: &str = "/v1/assignments";
const DESCRIPTIONS_PATH: &str = "/v1/descriptions";

/// What this task shares with the others.
pub(crate) struct AssignmentOutputs {
    /// Read by the leader, which updates the registry.
    pub(crate) declared: watch::Sender<DeclaredSnapshot>,
    pub(crate) exported: watch::Sender<ExportedSnapshot>,
    pub(crate) rejections: RejectionLog,
}

/// Watches Services and pods and publishes the Services on `outputs`. Drops `ready` once the
/// gateway has all assignments.
pub(crate) async fn run(
    client: Client,
    install: InstallScope,
    admin: GatewayAdminApi,
    inventory: ClusterInventory,
    quotas: QuotaRules,
    outputs: AssignmentOutputs,
    ready: ReadyGuard,
) {
    let meshed_before = meshed_services::read(&client, &install).await;
    let mut services = KindWatch::<Service>::all(&client, None);
    let mut slices = KindWatch::<EndpointSlice>::all(&client, Some(SERVICE_NAME));
    let mut sidecars = KindWatch::<PodObject>::all(&client, Some(causeway_inject::SIDECAR));
    let mut nodes = KindWatch::<NodeObject>::all(&client, None);
    let mut namespaces = KindWatch::<PartialObjectMeta<Namespace>>::all(&client, None);
    let mut policies = KindWatch::<NetworkPolicy>::all(&client, None);
    // Nothing waits for these lists, because their kinds may be missing.
    let mut networks = watched::service_networks(&client);
    let mut exports = KindWatch::new(ExportObject::<false>::watch(client.clone()));
    let mut service_exports = KindWatch::new(ExportObject::<true>::watch(client));
    let mut rejections = outputs.rejections.changes();
    let mut gateway = GatewaySync {
        admin,
        is_synced: false,
        ready: Some(ready),
        outputs,
        meshed_before,
        quota: InventoryQuota::new(quotas),
        sent_all_at: Instant::now(),
        undescribed: Vec::new(),
        reported: BTreeMap::new(),
    };
    let mut cache = ClusterCache { inventory, ..ClusterCache::default() };
    let mut next = Instant::now();
    let mut handed_over: Option<Instant> = None;
    loop {
        let is_complete = services.list.is_complete
            && slices.list.is_complete
            && sidecars.list.is_complete
            && nodes.list.is_complete
            && namespaces.list.is_complete
            && policies.list.is_complete;
        tokio::select! {
            event = services.events.next() => services.apply(event, &mut cache),
            event = slices.events.next() => slices.apply(event, &mut cache),
            event = sidecars.events.next() => sidecars.apply(event, &mut cache),
            event = nodes.events.next() => nodes.apply(event, &mut cache),
            event = namespaces.events.next() => namespaces.apply(event, &mut cache),
            event = policies.events.next() => policies.apply(event, &mut cache),
            event = networks.events.next() => networks.apply(event, &mut cache),
            event = exports.events.next() => exports.apply(event, &mut cache),
            event = service_exports.events.next() => service_exports.apply(event, &mut cache),
            Ok(()) = rejections.changed() => {}
            () = sleep_until(next), if is_complete => {
                next = Instant::now() + gateway.sync(&mut cache).await;
                if cache.pods.is_handing_over() {
                    handed_over.get_or_insert_with(|| Instant::now() + HANDOVER_PERIOD);
                }
                continue;
            }
            () = sleep_until(handed_over.unwrap_or(next)), if handed_over.is_some() => {
                handed_over = None;
                cache.pods.end_handover();
            }
        }
        if gateway.is_synced {
            next = next.min(Instant::now() + DEBOUNCE);
        }
    }
}

/// Keeps the gateway's assignments up to date.
struct GatewaySync {
    admin: GatewayAdminApi,
    /// Whether the gateway has the full state, so that only changes need to be sent.
    is_synced: bool,
    ready: Option<ReadyGuard>,
    outputs: AssignmentOutputs,
    /// The Services that were in the mesh when this controller started, until they are marked.
    meshed_before: Vec<String>,
    quota: InventoryQuota,
    sent_all_at: Instant,
    /// The exported Services whose descriptions were left out.
    undescribed: Vec<RejectedObject>,
    /// The rejections that the gateway has.
    reported: BTreeMap<String, RejectedObjects>,
}

impl GatewaySync {
    /// Sends pending changes and returns the delay until the next heartbeat or retry.
    async fn sync(&mut self, cache: &mut ClusterCache) -> Duration {
        match self.try_sync(cache).await {
            Ok(()) => {
                self.is_synced = true;
                drop(self.ready.take());
                if let Some(services) = cache.pods.declared() {
                    self.outputs.declared.send_replace(Some(Arc::new(services)));
                }
                HEARTBEAT_INTERVAL
            }
            Err(error) => {
                // Expected while the gateway starts (no context yet) or after a restart (no state).
                if std::mem::take(&mut self.is_synced)
                    && error.reason() != ReasonCode::AssignmentsUnknown
                {
                    tracing::warn!(
                        %error,
                        "cannot send service assignments to the gateway, retrying"
                    );
                }
                RETRY_DELAY
            }
        }
    }

    async fn try_sync(&mut self, cache: &mut ClusterCache) -> Result<(), GatewayAdminError> {
        let ClusterCache { pods, inventory, .. } = cache;
        pods.mark_meshed(std::mem::take(&mut self.meshed_before).iter().map(String::as_str));
        let changed_exports = pods.exports();
        if let Some(exports) = &changed_exports {
            self.outputs.exported.send_replace(Arc::new(exports.clone()));
        }
        if changed_exports.is_some() || !self.is_synced {
            self.send_descriptions(pods.revision()).await?;
        }
        if !self.is_synced {
            let workloads: Vec<WorkloadInfo> = self.admin.get("/v1/workloads").await?;
            pods.mark_meshed(
                workloads.iter().flat_map(|workload| &workload.services).map(String::as_str),
            );
        }
        for (name, service) in pods.take_rerouted() {
            inventory.services.set(name, service);
        }
        let is_incomplete =
            self.quota.has_missing_entries && self.sent_all_at.elapsed() >= HEARTBEAT_INTERVAL;
        if self.is_synced && !is_incomplete {
            let changes = pods.take_changes();
            let nothing = || AssignmentsRequest {
                revision: pods.revision(),
                ..AssignmentsRequest::default()
            };
            let inventory = Some(inventory.take_changes());
            let changes = AssignmentsRequest { inventory, ..changes.unwrap_or_else(nothing) };
            return self.send(Method::PATCH, changes, cache).await;
        }
        let all = AssignmentsRequest { inventory: Some(inventory.all()), ..pods.all_assignments() };
        let pods = all.instances.len();
        self.quota.reset();
        self.send(Method::PUT, all, cache).await?;
        self.sent_all_at = Instant::now();
        tracing::info!(pods, "sent all service assignments to the gateway");
        Ok(())
    }

    /// Sends the descriptions of exported Services to the gateway.
    async fn send_descriptions(&mut self, revision: u64) -> Result<(), GatewayAdminError> {
        let exported = self.outputs.exported.borrow().clone();
        let (services, undescribed) = self.quota.descriptions(&exported)?;
        self.undescribed = undescribed;
        let described = DescriptionsRequest { revision, services };
        self.admin
            .call::<serde_json::Value>(Method::PUT, DESCRIPTIONS_PATH, &described)
            .await
            .map(drop)
    }

    /// Sends what fits of `request`, and the rejections if they have changed.
    async fn send(
        &mut self,
        method: Method,
        mut request: AssignmentsRequest,
        cache: &ClusterCache,
    ) -> Result<(), GatewayAdminError> {
        self.quota.apply(&mut request);
        let rejected = self.quota.rejected(|uid| cache.pod_names.get(uid).map_or(uid, |name| name));
        let rejections = &self.outputs.rejections;
        let rejected = rejected.chain(self.undescribed.iter().cloned());
        rejections.set(RejectionSource::Inventory, rejected.collect());
        let before = std::mem::replace(&mut self.reported, rejections.summary());
        if method == Method::PUT || before != self.reported {
            request.rejected = Some(self.reported.clone());
        }
        self.admin.call::<serde_json::Value>(method, ASSIGNMENTS_PATH, &request).await.map(drop)
    }
}
