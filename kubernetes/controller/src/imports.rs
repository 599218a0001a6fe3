//! `ServiceImport` of the Multi-Cluster Services API: one for each service that a cluster exports, this one included, in namespaces that exist
//! here.
//!
//! Pods without sidecars call it by a Service of its own, whose endpoints are the proxies of the installation. Each port of it leads to
//! one that the proxies have for nothing else; the EndpointSlice says which, and all controllers tell the proxies.

mod objects;

pub(crate) use objects::listeners;

use crate::admin::GatewayAdminApi;
use crate::assignments::ExportedSnapshot;
use crate::clusterset::{ExportedService, SERVICE_NAME, merge};
use crate::events::EventRecorder;
use crate::install_scope::{FIELD_MANAGER, InstallScope};
use crate::leader::{LeaderContext, Reconcile};
use anyhow::Result;
use causeway_gateway::admin::api::{PeerDescriptions, ServicePage, StatusResponse};
use k8s_openapi::api::core::v1::{Namespace, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, Resource, ResourceExt};
use objects::{ClusterSetImport, IMPORTED_LABEL, NAME_ANNOTATION, ProxyPorts};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::IpAddr;
use tokio::sync::watch;

/// How many services a request asks for.
const PAGE_SIZE: usize = 1000;
/// How long a proxy has been ready, in seconds, before callers are sent to it: it has to open its ports.
const MIN_READY_SECONDS: i64 = 2;

/// Exported services of this cluster that others export differently, each with what differs.
pub(crate) type ExportConflicts = BTreeMap<String, Vec<&'static str>>;

pub(crate) struct ImportReconciler {
    exported: watch::Receiver<ExportedSnapshot>,
    conflicts: watch::Sender<ExportConflicts>,
    client: Client,
    install: InstallScope,
    admin: GatewayAdminApi,
    events: EventRecorder,
    ports: Option<ProxyPorts>,
    /// With it goes everything that is made here.
    owner: Option<OwnerReference>,
    /// What was applied last, for each import.
    applied: BTreeMap<String, Value>,
    /// The namespaces and names of Services that somebody else has made.
    taken: BTreeSet<(String, String)>,
}

pub(crate) fn resource() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("multicluster.x-k8s.io", "v1alpha1", "ServiceImport"))
}

impl ImportReconciler {
    pub(crate) fn new(leader: &LeaderContext, conflicts: watch::Sender<ExportConflicts>) -> Self {
        Self {
            exported: leader.exported.clone(),
            conflicts,
            client: leader.client.clone(),
            install: leader.install.clone(),
            admin: leader.admin.clone(),
            events: leader.events.clone(),
            ports: None,
            owner: None,
            applied: BTreeMap::new(),
            taken: BTreeSet::new(),
        }
    }

    /// The services of the cluster set.
    async fn services(&self) -> Result<BTreeMap<String, ClusterSetImport>> {
        let status: StatusResponse = self.admin.get("/v1/status").await?;
        let mut exports: BTreeMap<String, BTreeMap<String, ExportedService>> = BTreeMap::new();
        let mut add = |service: &str, cluster: &str, exported| {
            exports.entry(service.to_owned()).or_default().entry(cluster.to_owned()).or_insert(exported);
        };
        for (service, exported) in self.exported.borrow().iter() {
            add(service, &status.cluster, exported.clone());
        }
        let peers: PeerDescriptions = self.admin.get("/v1/descriptions").await?;
        for (cluster, services) in peers {
            for (service, described) in services {
                // a release that says something else is as good as one that says nothing
                if let Ok(exported) = serde_json::from_value(described) {
                    add(&service, &cluster, exported);
                }
            }
        }
        // a cluster that is not on Kubernetes describes nothing
        let mut after = String::new();
        loop {
            let path = format!("/v1/services?origin=imported&idle=true&limit={PAGE_SIZE}{after}");
            let page: ServicePage = self.admin.get(&path).await?;
            for service in &page.services {
                for offer in &service.offers {
                    add(&service.name, &offer.cluster, objects::from_offer(offer));
                }
            }
            match page.next {
                Some(next) => after = format!("&after={next}"),
                None => break,
            }
        }
        let import = |(service, clusters)| {
            Some((String::clone(&service), ClusterSetImport::new(service, merge(clusters)?)?))
        };
        Ok(exports.into_iter().filter_map(import).collect())
    }

    /// The addresses of the proxies that take connections.
    async fn proxies(&self) -> Result<Vec<IpAddr>> {
        let label = format!("app.kubernetes.io/name={}", self.install.object_name("proxy"));
        let pods = self.install.api::<Pod>(&self.client).list(&ListParams::default().labels(&label)).await?;
        let now = Timestamp::now().as_second();
        let is_ready = |pod: &&Pod| {
            let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
            let mut ready =
                conditions.filter(|condition| condition.type_ == "Ready" && condition.status == "True");
            let since = ready.next().and_then(|ready| ready.last_transition_time.as_ref());
            pod.metadata.deletion_timestamp.is_none()
                && since.is_some_and(|since| now - since.0.as_second() >= MIN_READY_SECONDS)
        };
        let status = pods.items.iter().filter(is_ready).filter_map(|pod| pod.status.as_ref());
        let ips = status.flat_map(|status| status.pod_ips.iter().flatten());
        let mut proxies: Vec<IpAddr> = ips.filter_map(|ip| ip.ip.parse().ok()).collect();
        proxies.sort_unstable();
        Ok(proxies)
    }

    /// Makes the objects of an import what they should be.
    async fn apply(
        &mut self,
        import: &ClusterSetImport,
        proxies: &[IpAddr],
        wanted: Option<&str>,
    ) -> Result<()> {
        let (Some(ports), Some(owner)) = (&mut self.ports, &self.owner) else { return Ok(()) };
        let name = import.service_name(wanted);
        let state = json!([import.fingerprint(), proxies, name]);
        if self.applied.get(&import.service) == Some(&state) {
            return Ok(());
        }
        let services = Api::<Service>::namespaced(self.client.clone(), &import.namespace);
        let taken =
            services.get_opt(&name).await?.filter(|service| !service.labels().contains_key(IMPORTED_LABEL));
        let (mut ips, mut families) = (Vec::new(), Vec::new());
        if taken.is_some() {
            let message = format!(
                "there is a Service {name} already: pods without sidecars cannot call {} by it",
                import.service
            );
            self.events.warn(import.reference(), "NameTaken", &message);
            self.taken.insert((import.namespace.clone(), name.clone()));
        } else if import.has_service() {
            let service = apply_object(&services, &name, &import.derived_service(&name, owner)).await?;
            let spec = service.spec.unwrap_or_default();
            ips.extend(spec.cluster_ips.unwrap_or_default());
            families.extend(spec.ip_families.unwrap_or_default());
        }
        let api = Api::<EndpointSlice>::namespaced(self.client.clone(), &import.namespace);
        let slices = import.endpoint_slices(&name, owner, proxies, ports);
        // before others are deleted, which may name the same ports: proxies go on with these
        for slice in &slices {
            apply_object(&api, &slice.name_any(), slice).await?;
        }
        let ours = ListParams::default().labels(&format!("{IMPORTED_LABEL},{SERVICE_NAME}={}", import.name));
        for current in api.list_metadata(&ours).await? {
            let name = current.name_any();
            if !slices.iter().any(|slice| slice.name_any() == name) {
                api.delete(&name, &DeleteParams::default()).await?;
            }
        }
        let imports =
            Api::<DynamicObject>::namespaced_with(self.client.clone(), &import.namespace, &resource());
        let patch = PatchParams::apply(FIELD_MANAGER).force();
        imports
            .patch(&import.name, &patch, &Patch::Apply(import.service_import((&ips, &families), owner)))
            .await?;
        imports.patch_status(&import.name, &patch, &Patch::Apply(import.service_import_status())).await?;
        self.applied.insert(import.service.clone(), state);
        Ok(())
    }

    /// Whether somebody else still has a Service of that name.
    async fn is_taken(&mut self, service: &(String, String)) -> Result<bool> {
        if !self.taken.contains(service) {
            return Ok(false);
        }
        let services = Api::<Service>::namespaced(self.client.clone(), &service.0);
        let is_taken = services.get_opt(&service.1).await?.is_some();
        if !is_taken {
            self.taken.remove(service);
        }
        Ok(is_taken)
    }

    /// The Services that were made for imports, by namespace and name.
    async fn derived_services(&self) -> Result<BTreeSet<(String, String)>> {
        let ours = ListParams::default().labels(IMPORTED_LABEL);
        let services = Api::<Service>::all(self.client.clone()).list_metadata(&ours).await?;
        Ok(services
            .iter()
            .map(|service| (service.namespace().unwrap_or_default(), service.name_any()))
            .collect())
    }
}

async fn apply_object<K>(api: &Api<K>, name: &str, object: &K) -> kube::Result<K>
where
    K: Resource + Clone + DeserializeOwned + Serialize + Debug,
{
    api.patch(name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(object)).await
}

impl Reconcile for ImportReconciler {
    async fn reconcile(&mut self) -> Result<()> {
        let imports = Api::<DynamicObject>::all_with(self.client.clone(), &resource());
        let existing = match imports.list(&ListParams::default()).await {
            Ok(existing) => existing,
            // there is no such kind
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        if self.owner.is_none() {
            self.owner = Some(self.install.cluster_owner(&self.client).await?);
        }
        if self.ports.is_none() {
            let ours = ListParams::default().labels(IMPORTED_LABEL);
            let slices = Api::<EndpointSlice>::all(self.client.clone()).list(&ours).await?;
            self.ports =
                Some(ProxyPorts::from_listeners(slices.items.iter().filter_map(listeners).flatten()));
        }
        let namespaces =
            Api::<Namespace>::all(self.client.clone()).list_metadata(&ListParams::default()).await?;
        let namespaces: BTreeSet<String> = namespaces.iter().map(ResourceExt::name_any).collect();
        let mut services = self.services().await?;
        let own = self.exported.borrow().clone();
        let conflicts = services.values().filter(|import| own.contains_key(&import.service));
        let conflicts = conflicts.filter(|import| !import.conflicts().is_empty());
        let conflicts: ExportConflicts =
            conflicts.map(|import| (import.service.clone(), import.conflicts().to_vec())).collect();
        self.conflicts.send_if_modified(|known| std::mem::replace(known, conflicts.clone()) != conflicts);
        services.retain(|_, import| namespaces.contains(&import.namespace));
        let proxies = self.proxies().await?;
        let mut derived = self.derived_services().await?;
        let mut failed = None;
        for import in services.values() {
            let is_same_import = |current: &&DynamicObject| {
                current.name_any() == import.name && current.namespace().as_ref() == Some(&import.namespace)
            };
            let current = existing.iter().find(is_same_import);
            let wanted =
                current.and_then(|current| current.annotations().get(NAME_ANNOTATION)).map(String::as_str);
            let service = (import.namespace.clone(), import.service_name(wanted));
            let has_service =
                derived.remove(&service) || !import.has_service() || self.is_taken(&service).await?;
            if !has_service || current.is_none() {
                // somebody has deleted it
                self.applied.remove(&import.service);
            }
            // one that cannot be made, in a namespace that is being deleted for example, is not in the way of others
            if let Err(error) = self.apply(import, &proxies, wanted).await {
                failed = Some(error.context(format!("the import of {}", import.service)));
            }
        }
        for gone in &existing {
            let (namespace, name) = (gone.namespace().unwrap_or_default(), gone.name_any());
            let service = format!("{name}.{namespace}");
            // people may have made one for a service that is to come
            if !services.contains_key(&service) && gone.labels().contains_key(IMPORTED_LABEL) {
                let imports =
                    Api::<DynamicObject>::namespaced_with(self.client.clone(), &namespace, &resource());
                imports.delete(&name, &DeleteParams::default()).await?;
                let slices = Api::<EndpointSlice>::namespaced(self.client.clone(), &namespace);
                let of_import =
                    ListParams::default().labels(&format!("{IMPORTED_LABEL},{SERVICE_NAME}={name}"));
                slices.delete_collection(&DeleteParams::default(), &of_import).await?;
                self.applied.remove(&service);
            }
        }
        // those of imports that are gone, or that have another name now
        for (namespace, name) in derived {
            let services = Api::<Service>::namespaced(self.client.clone(), &namespace);
            services.delete(&name, &DeleteParams::default()).await?;
            tracing::info!(namespace, name, "deleted the Service of an import that is gone");
        }
        failed.map_or(Ok(()), Err)
    }
}
