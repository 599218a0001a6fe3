//! Watches the objects that ingresses depend on.

use super::ca_bundle::bundle;
use super::objects::{
    BACKEND_TLS_POLICY, GATEWAY, GATEWAY_CLASS, GatewayObject, NamedPort, ROUTE_KINDS, RouteObject,
    ServiceObject, SliceObject, certificate, field, node_addresses,
};
use super::tls_policy::BackendTlsPolicy;
use crate::api_client::{watch_backoff, watch_config};
use crate::config::GrantPolicy;
use crate::labels::INGRESS;
use crate::list_tracker::{ListTracker, WatchResult};
use crate::object_key::ObjectKey;
use crate::pods::DeclaredSnapshot;
use crate::quota::QuotaRules;
use crate::resources::grants::ReferenceGrants;
use causeway_model::network_policy::LabelSet;
use futures_util::stream::{BoxStream, SelectAll, StreamExt, select_all};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Node, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::core::{ApiResource, DynamicObject};
use kube::runtime::watcher::{Error, Event};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type ByKey<T> = BTreeMap<ObjectKey, T>;
/// The index of a route's kind in [`ROUTE_KINDS`], and its name.
pub(super) type RouteId = (usize, ObjectKey);
type CacheUpdate = Box<dyn FnOnce(&mut IngressObjects) + Send>;

/// Everything that the watches have delivered.
#[derive(Default)]
pub(super) struct IngressObjects {
    pub(super) quotas: QuotaRules,
    pub(super) classes: ByKey<DynamicObject>,
    pub(super) gateways: ByKey<GatewayObject>,
    /// In the order of [`ROUTE_KINDS`].
    pub(super) routes: [ByKey<RouteObject>; 4],
    /// The routes with events since the last plan.
    pub(super) changed_routes: BTreeSet<RouteId>,
    /// Changes with the grants, the namespaces and the lists, which can affect any route.
    pub(super) shared_version: u64,
    pub(super) certificates: ByKey<Result<Arc<str>, String>>,
    /// The CA certificates in each ConfigMap.
    pub(super) bundles: ByKey<Result<Arc<str>, String>>,
    pub(super) tls_policies: ByKey<BackendTlsPolicy>,
    /// Their addresses.
    pub(super) nodes: ByKey<Vec<String>>,
    pub(super) namespaces: ByKey<LabelSet>,
    pub(super) services: ByKey<ServiceObject>,
    pub(super) slices: ByKey<SliceObject>,
    pub(super) imports: ByKey<Vec<NamedPort>>,
    /// The available replicas of each ingress.
    pub(super) deployments: ByKey<u32>,
    pub(super) grants: ReferenceGrants,
    /// Changes with the grants.
    pub(super) grants_version: u64,
    pub(super) declared: DeclaredSnapshot,
    /// The highest resource version seen.
    pub(super) revision: u64,
    /// The kinds without a CRD.
    pub(super) undefined: BTreeSet<String>,
    lists: BTreeMap<String, ListTracker>,
}

impl IngressObjects {
    pub(super) fn new() -> Self {
        Self { grants: ReferenceGrants::new(GrantPolicy::Require), ..Self::default() }
    }

    pub(super) fn route(&self, (kind, key): &RouteId) -> Option<&RouteObject> {
        self.routes.get(*kind)?.get(key)
    }

    /// Whether all kinds are listed. A partial configuration would drop traffic.
    pub(super) fn is_complete(&self) -> bool {
        self.declared.is_some()
            && self.grants.is_listed()
            && self.lists.values().all(|list| list.is_complete)
    }

    pub(super) fn watch(&mut self, client: &Client) -> SelectAll<BoxStream<'static, CacheUpdate>> {
        let own = format!("{}={INGRESS}", causeway_inject::SIDECAR);
        let mut kinds = vec![
            (ApiResource::erase::<Secret>(&()), watch_config().fields("type=kubernetes.io/tls")),
            (ApiResource::erase::<Deployment>(&()), watch_config().labels(&own)),
            (ApiResource::erase::<ConfigMap>(&()), watch_config()),
            (ApiResource::erase::<Node>(&()), watch_config()),
            (ApiResource::erase::<Namespace>(&()), watch_config()),
            (ApiResource::erase::<Service>(&()), watch_config()),
            (ApiResource::erase::<EndpointSlice>(&()), watch_config()),
            (crate::imports::resource(), watch_config()),
        ];
        let standard = ROUTE_KINDS.iter().chain([&GATEWAY, &GATEWAY_CLASS, &BACKEND_TLS_POLICY]);
        kinds.extend(standard.map(|kind| (kind.resource(), watch_config())));
        let mut watches = vec![("ReferenceGrant".to_owned(), self.grants.watch(client.clone()))];
        for (resource, config) in kinds {
            self.lists.entry(resource.kind.clone()).or_default();
            let events = watcher(Api::all_with(client.clone(), &resource), config);
            watches.push((resource.kind, events.backoff(watch_backoff()).boxed()));
        }
        select_all(watches.into_iter().map(|(kind, events)| {
            let update = move |event| -> CacheUpdate {
                let kind = kind.clone();
                Box::new(move |all| all.apply(&kind, event))
            };
            events.map(update).boxed()
        }))
    }

    pub(super) fn apply(&mut self, kind: &str, event: WatchResult<DynamicObject>) {
        if let Ok(Event::Apply(object) | Event::InitApply(object) | Event::Delete(object)) = &event
        {
            let version = object.resource_version().and_then(|version| version.parse().ok());
            self.revision = self.revision.max(version.unwrap_or_default());
            let route = ROUTE_KINDS.iter().position(|known| known.kind == kind);
            self.changed_routes.extend(route.map(|kind| (kind, ObjectKey::of(&object.metadata))));
        }
        if matches!(kind, "ReferenceGrant" | "Namespace") || matches!(event, Ok(Event::InitDone)) {
            self.shared_version += 1;
        }
        match event {
            event if kind == "ReferenceGrant" => {
                self.grants_version += u64::from(event.is_ok());
                self.grants.update(event);
            }
            Ok(event) => self.store(kind, event),
            // Without the CRD there are no objects.
            Err(Error::InitialListFailed(kube::Error::Api(status))) if status.code == 404 => {
                self.lists.entry(kind.to_owned()).or_default().is_complete = true;
                self.shared_version += u64::from(self.undefined.insert(kind.to_owned()));
            }
            Err(error) => {
                tracing::warn!(%error, kind, "cannot watch objects for ingresses, retrying")
            }
        }
    }

    fn store(&mut self, kind: &str, event: Event<DynamicObject>) {
        if matches!(event, Event::InitDone) {
            self.undefined.remove(kind);
        }
        let list = self.lists.entry(kind.to_owned()).or_default();
        match kind {
            "GatewayClass" => list.update(&mut self.classes, event, |class| class),
            "Gateway" => list.update(&mut self.gateways, event, GatewayObject::of),
            "Secret" => list.update(&mut self.certificates, event, |secret| certificate(&secret)),
            "ConfigMap" => list.update(&mut self.bundles, event, |map| bundle(&map)),
            "BackendTLSPolicy" => list.update(&mut self.tls_policies, event, BackendTlsPolicy::of),
            "Node" => list.update(&mut self.nodes, event, |node| node_addresses(&node)),
            "Namespace" => list
                .update(&mut self.namespaces, event, |namespace| namespace.labels().clone().into()),
            "Service" => {
                list.update(&mut self.services, event, |service| ServiceObject::of(&service))
            }
            "EndpointSlice" => {
                list.update(&mut self.slices, event, |slice| SliceObject::of(&slice))
            }
            "ServiceImport" => {
                list.update(&mut self.imports, event, |import| field(&import, "/spec/ports"))
            }
            "Deployment" => list.update(&mut self.deployments, event, |deployment| {
                field(&deployment, "/status/availableReplicas")
            }),
            route => {
                if let Some(at) = ROUTE_KINDS.iter().position(|known| known.kind == route) {
                    list.update(&mut self.routes[at], event, RouteObject::of);
                }
            }
        }
    }
}
