//! Watches which services each pod serves and sends the assignments to the gateway in this pod.

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::clusterset::{ExportMetadata, ExportedSnapshot};
use crate::kinds::{EXPORT, SERVICE_EXPORT, SourceKind};
use crate::labels::SERVICE_NAME;
use crate::list_tracker::{CacheChange, ListTracker, WatchResult};
use crate::object_key::ObjectKey;
use crate::pods::{DeclaredSnapshot, PodServices};
use causeway_api::{AssignmentsRequest, DescriptionsRequest, WorkloadInfo};
use causeway_runtime::ReadyGuard;
use futures_util::{Stream, StreamExt};
use http::Method;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::core::{DynamicObject, PartialObjectMeta};
use kube::runtime::watcher::{Config, Event};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};
use std::hash::Hash;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

const LOG_TARGET: &str = "causeway_controller::assign";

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

/// A watched kind of object.
trait WatchedObject {
    type Key: Clone + Eq + Hash;
    fn key(&self) -> Self::Key;
    fn set(&self, pods: &mut PodServices);
    fn remove(key: &Self::Key, pods: &mut PodServices);
    fn keys(pods: &PodServices) -> Vec<Self::Key>;
}

impl WatchedObject for Service {
    type Key = ObjectKey;

    fn key(&self) -> ObjectKey {
        ObjectKey::of(&self.metadata)
    }

    fn set(&self, pods: &mut PodServices) {
        pods.set_service(self);
    }

    fn remove(key: &ObjectKey, pods: &mut PodServices) {
        pods.remove_service(key);
    }

    fn keys(pods: &PodServices) -> Vec<ObjectKey> {
        pods.service_keys()
    }
}

impl WatchedObject for EndpointSlice {
    type Key = ObjectKey;

    fn key(&self) -> ObjectKey {
        ObjectKey::of(&self.metadata)
    }

    fn set(&self, pods: &mut PodServices) {
        pods.set_slice(self);
    }

    fn remove(key: &ObjectKey, pods: &mut PodServices) {
        pods.remove_slice(key);
    }

    fn keys(pods: &PodServices) -> Vec<ObjectKey> {
        pods.slice_keys()
    }
}

impl WatchedObject for PartialObjectMeta<Pod> {
    type Key = Arc<str>;

    fn key(&self) -> Arc<str> {
        self.metadata.uid.as_deref().unwrap_or_default().into()
    }

    fn set(&self, pods: &mut PodServices) {
        pods.set_sidecar(&self.metadata);
    }

    fn remove(key: &Arc<str>, pods: &mut PodServices) {
        pods.remove_sidecar(key);
    }

    fn keys(pods: &PodServices) -> Vec<Arc<str>> {
        pods.sidecar_uids()
    }
}

/// An object that exports the Service of the same name: an `Export`, or a `ServiceExport`.
struct ExportObject<const STANDARD: bool>(ObjectKey, ExportMetadata);

impl<const STANDARD: bool> ExportObject<STANDARD> {
    const SOURCE: SourceKind = if STANDARD { SERVICE_EXPORT } else { EXPORT };

    fn of(object: &DynamicObject) -> Self {
        Self(ObjectKey::of(&object.metadata), ExportMetadata::of(&object.metadata, &object.data))
    }

    /// Watches these objects. A missing CRD is not an error.
    fn watch(client: Client) -> impl Stream<Item = WatchResult<Self>> {
        let objects = Api::all_with(client, &Self::SOURCE.resource());
        let objects = watcher(objects, Config::default()).default_backoff();
        objects.filter_map(|event| {
            let event = event.ok().map(|event: Event<DynamicObject>| match event {
                Event::Init => Event::Init,
                Event::InitDone => Event::InitDone,
                Event::InitApply(object) => Event::InitApply(Self::of(&object)),
                Event::Apply(object) => Event::Apply(Self::of(&object)),
                Event::Delete(object) => Event::Delete(Self::of(&object)),
            });
            std::future::ready(event.map(Ok))
        })
    }
}

impl<const STANDARD: bool> WatchedObject for ExportObject<STANDARD> {
    type Key = ObjectKey;

    fn key(&self) -> ObjectKey {
        self.0.clone()
    }

    fn set(&self, pods: &mut PodServices) {
        pods.set_exported(self.key(), Self::SOURCE.kind, self.1.clone());
    }

    fn remove(key: &ObjectKey, pods: &mut PodServices) {
        pods.remove_exported(key, Self::SOURCE.kind);
    }

    fn keys(pods: &PodServices) -> Vec<ObjectKey> {
        pods.exported_by(Self::SOURCE.kind)
    }
}

/// Applies an event of the watch on one kind to `pods`.
fn handle_event<T: WatchedObject>(
    list: &mut ListTracker<T::Key>,
    event: Option<WatchResult<T>>,
    pods: &mut PodServices,
) {
    let change = match event {
        Some(Ok(event)) => list.change(event, T::key),
        Some(Err(error)) => {
            tracing::warn!(target: LOG_TARGET, %error, "watching the API server failed, retrying");
            None
        }
        None => None,
    };
    match change {
        Some(CacheChange::Set(_, object)) => object.set(pods),
        Some(CacheChange::Remove(key)) => T::remove(&key, pods),
        Some(CacheChange::Retain(keys)) => {
            let gone = T::keys(pods).into_iter().filter(|key| !keys.contains(key));
            gone.for_each(|key| T::remove(&key, pods));
        }
        None => {}
    }
}

/// Watches Services and pods and publishes the Services on `declared`. Drops `ready` once the
/// gateway has all assignments.
pub(crate) async fn run(
    client: Client,
    admin: GatewayAdminApi,
    declared: watch::Sender<DeclaredSnapshot>,
    exported: watch::Sender<ExportedSnapshot>,
    ready: ReadyGuard,
) {
    let of_services = Config::default().labels(SERVICE_NAME);
    let with_sidecars = Config::default().labels(causeway_inject::SIDECAR);
    let services = watcher(Api::<Service>::all(client.clone()), Config::default());
    let slices = watcher(Api::<EndpointSlice>::all(client.clone()), of_services);
    let sidecars = watcher(Api::<PartialObjectMeta<Pod>>::all(client.clone()), with_sidecars);
    let mut services = pin!(services.default_backoff());
    let mut slices = pin!(slices.default_backoff());
    let mut sidecars = pin!(sidecars.default_backoff());
    let mut exports = pin!(ExportObject::<false>::watch(client.clone()));
    let mut service_exports = pin!(ExportObject::<true>::watch(client));
    let mut gateway =
        GatewaySync { admin, is_synced: false, ready: Some(ready), declared, exported };
    let mut pods = PodServices::default();
    let (mut all_services, mut all_slices, mut all_sidecars) =
        (ListTracker::default(), ListTracker::default(), ListTracker::default());
    // Nothing waits for these lists, because their CRDs may be missing.
    let (mut all_exports, mut all_mcs_exports) = (ListTracker::default(), ListTracker::default());
    let mut next = Instant::now();
    let mut handed_over: Option<Instant> = None;
    loop {
        let is_complete =
            all_services.is_complete && all_slices.is_complete && all_sidecars.is_complete;
        tokio::select! {
            event = services.next() => handle_event(&mut all_services, event, &mut pods),
            event = slices.next() => handle_event(&mut all_slices, event, &mut pods),
            event = sidecars.next() => handle_event(&mut all_sidecars, event, &mut pods),
            event = exports.next() => handle_event(&mut all_exports, event, &mut pods),
            event = service_exports.next() => handle_event(&mut all_mcs_exports, event, &mut pods),
            () = sleep_until(next), if is_complete => {
                next = Instant::now() + gateway.sync(&mut pods).await;
                if pods.is_handing_over() {
                    handed_over.get_or_insert_with(|| Instant::now() + HANDOVER_PERIOD);
                }
                continue;
            }
            () = sleep_until(handed_over.unwrap_or(next)), if handed_over.is_some() => {
                handed_over = None;
                pods.end_handover();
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
    /// Read by the leader, which updates the registry.
    declared: watch::Sender<DeclaredSnapshot>,
    exported: watch::Sender<ExportedSnapshot>,
}

impl GatewaySync {
    /// Sends pending changes and returns the delay until the next heartbeat or retry.
    async fn sync(&mut self, pods: &mut PodServices) -> Duration {
        match self.try_sync(pods).await {
            Ok(()) => {
                self.is_synced = true;
                drop(self.ready.take());
                if let Some(services) = pods.declared() {
                    self.declared.send_replace(Some(Arc::new(services)));
                }
                HEARTBEAT_INTERVAL
            }
            Err(error) => {
                // Expected while the gateway starts (no context yet) or after a restart (no state).
                if std::mem::take(&mut self.is_synced) && error.reason() != "assignments-unknown" {
                    tracing::warn!(
                        target: LOG_TARGET, %error,
                        "cannot send service assignments to the gateway, retrying"
                    );
                }
                RETRY_DELAY
            }
        }
    }

    async fn try_sync(&mut self, pods: &mut PodServices) -> Result<(), GatewayAdminError> {
        let changed_exports = pods.exports();
        if let Some(exports) = &changed_exports {
            self.exported.send_replace(Arc::new(exports.clone()));
        }
        if changed_exports.is_some() || !self.is_synced {
            self.send_descriptions(pods.revision()).await?;
        }
        if self.is_synced {
            let changes = pods.take_changes();
            let nothing = || AssignmentsRequest {
                revision: pods.revision(),
                ..AssignmentsRequest::default()
            };
            return self.send(Method::PATCH, &changes.unwrap_or_else(nothing)).await;
        }
        let workloads: Vec<WorkloadInfo> = self.admin.get("/v1/workloads").await?;
        pods.mark_meshed(
            workloads.iter().flat_map(|workload| &workload.services).map(String::as_str),
        );
        let all = pods.all_assignments();
        self.send(Method::PUT, &all).await?;
        tracing::info!(
            target: LOG_TARGET, pods = all.instances.len(),
            "sent all service assignments to the gateway"
        );
        Ok(())
    }

    /// Sends the descriptions of exported Services to the gateway.
    async fn send_descriptions(&self, revision: u64) -> Result<(), GatewayAdminError> {
        let exported = self.exported.borrow().clone();
        let service =
            |(name, service): (&String, _)| Ok((name.clone(), serde_json::to_value(service)?));
        let services = exported.iter().map(service).collect::<Result<_, serde_json::Error>>()?;
        let described = DescriptionsRequest { revision, services };
        self.admin
            .call::<serde_json::Value>(Method::PUT, DESCRIPTIONS_PATH, &described)
            .await
            .map(drop)
    }

    async fn send(
        &self,
        method: Method,
        assignments: &AssignmentsRequest,
    ) -> Result<(), GatewayAdminError> {
        self.admin.call::<serde_json::Value>(method, ASSIGNMENTS_PATH, assignments).await.map(drop)
    }
}
