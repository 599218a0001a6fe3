//! The kinds of object that assignments and the inventory come from.

use crate::api_client::{watch_backoff, watch_config};
use crate::clusterset::ExportMetadata;
use crate::inventory::{ClusterInventory, NodeObject, PodObject};
use crate::kinds::{EXPORT, SERVICE_EXPORT, SourceKind};
use crate::labels::INGRESS;
use crate::list_tracker::{CacheChange, ListTracker, WatchResult};
use crate::object_key::ObjectKey;
use crate::pods::PodServices;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{NetworkPolicy, ServiceCIDR};
use kube::core::{DynamicObject, PartialObjectMeta};
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

/// Everything that the watches have delivered.
#[derive(Default)]
pub(super) struct ClusterCache {
    pub(super) pods: PodServices,
    /// By UID.
    pub(super) pod_names: HashMap<Arc<str>, Box<str>>,
    pub(super) inventory: ClusterInventory,
}

/// The watch on one kind.
pub(super) struct KindWatch<T: WatchedObject> {
    pub(super) events: BoxStream<'static, WatchResult<T>>,
    pub(super) list: ListTracker<T::Key>,
}

impl<T: WatchedObject> KindWatch<T> {
    pub(super) fn new(events: impl Stream<Item = WatchResult<T>> + Send + 'static) -> Self {
        Self { events: events.boxed(), list: ListTracker::default() }
    }

    /// Watches the objects of all namespaces, or only those with `label`.
    pub(super) fn all(client: &Client, label: Option<&str>) -> Self
    where
        T: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let mut config = watch_config();
        config.label_selector = label.map(str::to_owned);
        Self::new(watcher(Api::all(client.clone()), config).backoff(watch_backoff()))
    }

    /// Applies one of its events to `cache`.
    pub(super) fn apply(&mut self, event: Option<WatchResult<T>>, cache: &mut ClusterCache) {
        let change = match event {
            Some(Ok(event)) => self.list.change(event, T::key),
            Some(Err(error)) => {
                tracing::warn!(%error, "watching the API server failed, retrying");
                None
            }
            None => None,
        };
        match change {
            Some(CacheChange::Set(_, object)) => object.set(cache),
            Some(CacheChange::Remove(key)) => T::remove(&key, cache),
            Some(CacheChange::Retain(keys)) => {
                let gone = T::keys(cache).into_iter().filter(|key| !keys.contains(key));
                gone.for_each(|key| T::remove(&key, cache));
            }
            None => {}
        }
    }
}

/// A watched kind of object.
pub(super) trait WatchedObject {
    type Key: Clone + Eq + Hash;
    fn key(&self) -> Self::Key;
    fn set(&self, cache: &mut ClusterCache);
    fn remove(key: &Self::Key, cache: &mut ClusterCache);
    fn keys(cache: &ClusterCache) -> Vec<Self::Key>;
}

impl WatchedObject for Service {
    type Key = ObjectKey;

    fn key(&self) -> ObjectKey {
        ObjectKey::of(&self.metadata)
    }

    fn set(&self, cache: &mut ClusterCache) {
        cache.pods.set_service(self);
    }

    fn remove(key: &ObjectKey, cache: &mut ClusterCache) {
        cache.pods.remove_service(key);
    }

    fn keys(cache: &ClusterCache) -> Vec<ObjectKey> {
        cache.pods.service_keys()
    }
}

impl WatchedObject for EndpointSlice {
    type Key = ObjectKey;

    fn key(&self) -> ObjectKey {
        ObjectKey::of(&self.metadata)
    }

    fn set(&self, cache: &mut ClusterCache) {
        cache.pods.set_slice(self);
    }

    fn remove(key: &ObjectKey, cache: &mut ClusterCache) {
        cache.pods.remove_slice(key);
    }

    fn keys(cache: &ClusterCache) -> Vec<ObjectKey> {
        cache.pods.slice_keys()
    }
}

impl WatchedObject for PodObject {
    type Key = Arc<str>;

    fn key(&self) -> Arc<str> {
        self.metadata.uid.as_deref().unwrap_or_default().into()
    }

    fn set(&self, cache: &mut ClusterCache) {
        cache.pod_names.insert(self.key(), self.name_any().into());
        // An ingress is a caller in the mesh, but its own Service is outside.
        if self.labels().get(causeway_inject::SIDECAR).is_some_and(|label| label == INGRESS) {
            cache.pods.observe_revision(&self.metadata);
            return cache.inventory.instances.set(self.key().to_string(), self.instance());
        }
        cache.pods.set_sidecar(&self.metadata);
        let uid = self.key();
        let instance = self.instance();
        cache.pods.set_instance(&uid, instance.as_ref());
        cache.pods.set_ready_by_kubelet(&uid, self.is_ready_by_kubelet());
        cache.inventory.instances.set(uid.to_string(), instance);
    }

    fn remove(key: &Arc<str>, cache: &mut ClusterCache) {
        cache.pod_names.remove(key);
        cache.pods.remove_sidecar(key);
        cache.pods.set_instance(key, None);
        cache.inventory.instances.set(key.to_string(), None);
    }

    fn keys(cache: &ClusterCache) -> Vec<Arc<str>> {
        let instances = cache.inventory.instances.keys().into_iter().map(Arc::from);
        instances.chain(cache.pods.sidecar_uids()).chain(cache.pod_names.keys().cloned()).collect()
    }
}

/// An object that exports the Service of the same name: an `Export`, or a `ServiceExport`.
pub(super) struct ExportObject<const STANDARD: bool>(ObjectKey, ExportMetadata);

impl<const STANDARD: bool> ExportObject<STANDARD> {
    const SOURCE: SourceKind = if STANDARD { SERVICE_EXPORT } else { EXPORT };

    fn of(object: &DynamicObject) -> Self {
        Self(ObjectKey::of(&object.metadata), ExportMetadata::of(&object.metadata, &object.data))
    }

    /// Watches these objects. A missing CRD is not an error.
    pub(super) fn watch(client: Client) -> impl Stream<Item = WatchResult<Self>> {
        let objects = Api::all_with(client, &Self::SOURCE.resource());
        let objects = watcher(objects, watch_config()).backoff(watch_backoff());
        objects.filter_map(|event| {
            let event = event.inspect_err(|error| {
                tracing::debug!(kind = Self::SOURCE.kind, %error, "cannot watch objects");
            });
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

    fn set(&self, cache: &mut ClusterCache) {
        cache.pods.set_exported(self.key(), Self::SOURCE.kind, self.1.clone());
    }

    fn remove(key: &ObjectKey, cache: &mut ClusterCache) {
        cache.pods.remove_exported(key, Self::SOURCE.kind);
    }

    fn keys(cache: &ClusterCache) -> Vec<ObjectKey> {
        cache.pods.exported_by(Self::SOURCE.kind)
    }
}

impl WatchedObject for NodeObject {
    type Key = String;

    fn key(&self) -> String {
        self.name_any()
    }

    fn set(&self, cache: &mut ClusterCache) {
        cache.pods.observe_revision(&self.metadata);
        cache.inventory.nodes.set(self.key(), Some(self.node()));
    }

    fn remove(key: &String, cache: &mut ClusterCache) {
        cache.inventory.nodes.set(key.clone(), None);
    }

    fn keys(cache: &ClusterCache) -> Vec<String> {
        cache.inventory.nodes.keys()
    }
}

impl WatchedObject for PartialObjectMeta<Namespace> {
    type Key = String;

    fn key(&self) -> String {
        self.name_any()
    }

    fn set(&self, cache: &mut ClusterCache) {
        cache.pods.observe_revision(&self.metadata);
        cache.inventory.set_namespace(self.key(), Some(self.labels().clone()));
    }

    fn remove(key: &String, cache: &mut ClusterCache) {
        cache.inventory.set_namespace(key.clone(), None);
    }

    fn keys(cache: &ClusterCache) -> Vec<String> {
        cache.inventory.namespace_names()
    }
}

impl WatchedObject for NetworkPolicy {
    type Key = ObjectKey;

    fn key(&self) -> ObjectKey {
        ObjectKey::of(&self.metadata)
    }

    fn set(&self, cache: &mut ClusterCache) {
        cache.pods.observe_revision(&self.metadata);
        cache.inventory.set_policy(self.key(), Some(self));
    }

    fn remove(key: &ObjectKey, cache: &mut ClusterCache) {
        cache.inventory.set_policy(key.clone(), None);
    }

    fn keys(cache: &ClusterCache) -> Vec<ObjectKey> {
        cache.inventory.policy_keys()
    }
}

/// Watches the networks of Services. Before Kubernetes 1.33 they are unknown, which is no error.
pub(super) fn service_networks(client: &Client) -> KindWatch<ServiceCIDR> {
    let events = watcher(Api::all(client.clone()), watch_config()).backoff(watch_backoff());
    KindWatch::new(events.filter(|event| {
        if let Err(error) = event {
            tracing::debug!(kind = "ServiceCIDR", %error, "cannot watch objects");
        }
        std::future::ready(event.is_ok())
    }))
}

impl WatchedObject for ServiceCIDR {
    type Key = String;

    fn key(&self) -> String {
        self.name_any()
    }

    fn set(&self, cache: &mut ClusterCache) {
        let all = self.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten());
        let networks = all.filter_map(|cidr| cidr.parse().ok()).collect();
        cache.inventory.service_networks.set(self.key(), Some(networks));
    }

    fn remove(key: &String, cache: &mut ClusterCache) {
        cache.inventory.service_networks.set(key.clone(), None);
    }

    fn keys(cache: &ClusterCache) -> Vec<String> {
        cache.inventory.service_networks.keys()
    }
}
