//! Maintains a `ServiceImport` (Multi-Cluster Services API) for each service exported by any
//! cluster, including this one, if its namespace exists here.
//!
//! Pods without sidecars reach it through a derived Service whose endpoints are the proxies. Each
//! service port maps to a dedicated proxy port. The EndpointSlice records that mapping, and every
//! controller passes it on to the proxies.

mod objects;

use crate::admin::GatewayAdminApi;
use crate::clusterset::{
    ExportConflicts, ExportedService, ExportedSnapshot, merge_by_export_age, proxy_listeners,
};
use crate::events::EventRecorder;
use crate::install_scope::{FIELD_MANAGER, InstallScope};
use crate::labels::{IMPORT_NAME, IMPORTED_LABEL};
use crate::object_key::ObjectKey;
use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use causeway_api::{PeerDescriptions, ServicePage, StatusResponse};
use k8s_openapi::api::core::v1::{Namespace, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, Resource, ResourceExt};
use objects::{ClusterSetImport, NAME_ANNOTATION, ProxyPorts};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::IpAddr;
use tokio::sync::watch;

/// Number of services per request.
const PAGE_SIZE: usize = 1000;
/// How long a proxy must be ready before it gets traffic, so that it can open its ports.
const MIN_READY_SECONDS: i64 = 2;

pub(crate) struct ImportReconciler {
    exported: watch::Receiver<ExportedSnapshot>,
    conflicts: watch::Sender<ExportConflicts>,
    client: Client,
    install: InstallScope,
    admin: GatewayAdminApi,
    events: EventRecorder,
    ports: Option<ProxyPorts>,
    /// Owner of all objects created here, for garbage collection.
    owner: Option<OwnerReference>,
    /// The last applied state of each import.
    applied: BTreeMap<String, Value>,
    /// Namespace and name of existing Services that this controller did not create.
    taken: BTreeSet<ObjectKey>,
}

pub(crate) fn resource() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(
        "multicluster.x-k8s.io",
        "v1alpha1",
        "ServiceImport",
    ))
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
    async fn services(&self) -> Result<BTreeMap<String, ClusterSetImport>, ReconcileError> {
        let status: StatusResponse = self.admin.get("/v1/status").await?;
        let mut exports: BTreeMap<String, BTreeMap<String, ExportedService>> = BTreeMap::new();
        let mut add = |service: &str, cluster: &str, exported| {
            exports
                .entry(service.to_owned())
                .or_default()
                .entry(cluster.to_owned())
                .or_insert(exported);
        };
        for (service, exported) in self.exported.borrow().iter() {
            add(service, &status.cluster, exported.clone());
        }
        let peers: PeerDescriptions = self.admin.get("/v1/descriptions").await?;
        for (cluster, services) in peers {
            for (service, described) in services {
                // Treat an unreadable description from another release as missing.
                match serde_json::from_value(described) {
                    Ok(exported) => add(&service, &cluster, exported),
                    Err(error) => {
                        tracing::debug!(%service, %cluster, %error, "ignoring a description")
                    }
                }
            }
        }
        // Clusters outside Kubernetes send no descriptions.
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
            Some((
                String::clone(&service),
                ClusterSetImport::new(service, merge_by_export_age(clusters)?)?,
            ))
        };
        Ok(exports.into_iter().filter_map(import).collect())
    }

    /// The addresses of the ready proxies.
    async fn proxies(&self) -> Result<Vec<IpAddr>, ReconcileError> {
        let label = format!("app.kubernetes.io/name={}", self.install.object_name("proxy"));
        let pods = self
            .install
            .api::<Pod>(&self.client)
            .list(&ListParams::default().labels(&label))
            .await?;
        let now = Timestamp::now().as_second();
        let is_ready = |pod: &&Pod| {
            let conditions =
                pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
            let mut ready = conditions
                .filter(|condition| condition.type_ == "Ready" && condition.status == "True");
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

    /// Creates or updates the objects of an import.
    async fn apply(
        &mut self,
        import: &ClusterSetImport,
        proxies: &[IpAddr],
        wanted: Option<&str>,
    ) -> Result<(), ReconcileError> {
        let (Some(ports), Some(owner)) = (&mut self.ports, &self.owner) else { return Ok(()) };
        let name = import.service_name(wanted);
        let state = json!([import.fingerprint(), proxies, name]);
        if self.applied.get(&import.service) == Some(&state) {
            return Ok(());
        }
        let services = Api::<Service>::namespaced(self.client.clone(), &import.namespace);
        let taken = services
            .get_opt(&name)
            .await?
            .filter(|service| !service.labels().contains_key(IMPORTED_LABEL));
        let mut ips = Vec::new();
        let mut families = Vec::new();
        if taken.is_some() {
            let message = format!(
                "a Service named {name} already exists: pods without sidecars cannot reach {} by \
                 that name",
                import.service
            );
            self.events.warn(import.reference(), "NameTaken", &message);
            self.taken.insert(ObjectKey::new(&import.namespace, &name));
        } else if import.has_service() {
            let service =
                apply_object(&services, &name, &import.derived_service(&name, owner)).await?;
            let spec = service.spec.unwrap_or_default();
            ips.extend(spec.cluster_ips.unwrap_or_default());
            families.extend(spec.ip_families.unwrap_or_default());
        }
        let api = Api::<EndpointSlice>::namespaced(self.client.clone(), &import.namespace);
        let slices = import.endpoint_slices(&name, owner, proxies, ports);
        // Apply before deleting old slices with the same ports, so that proxies keep listening.
        for slice in &slices {
            apply_object(&api, &slice.name_any(), slice).await?;
        }
        let ours = ListParams::default()
            .labels(&format!("{IMPORTED_LABEL},{IMPORT_NAME}={}", import.name));
        for current in api.list_metadata(&ours).await? {
            let name = current.name_any();
            if !slices.iter().any(|slice| slice.name_any() == name) {
                api.delete(&name, &DeleteParams::default()).await?;
            }
        }
        let imports = Api::<DynamicObject>::namespaced_with(
            self.client.clone(),
            &import.namespace,
            &resource(),
        );
        let patch = PatchParams::apply(FIELD_MANAGER).force();
        imports
            .patch(
                &import.name,
                &patch,
                &Patch::Apply(import.service_import(&ips, &families, owner)),
            )
            .await?;
        imports
            .patch_status(&import.name, &patch, &Patch::Apply(import.service_import_status()))
            .await?;
        self.applied.insert(import.service.clone(), state);
        Ok(())
    }

    /// Whether a foreign Service still has this name.
    async fn is_taken(&mut self, service: &ObjectKey) -> Result<bool, ReconcileError> {
        if !self.taken.contains(service) {
            return Ok(false);
        }
        let services = Api::<Service>::namespaced(self.client.clone(), &service.namespace);
        let is_taken = services.get_opt(&service.name).await?.is_some();
        if !is_taken {
            self.taken.remove(service);
        }
        Ok(is_taken)
    }

    /// Deletes the slices that belong to none of `imports`. Their `ServiceImport` may be gone.
    async fn delete_other_slices(
        &self,
        imports: &BTreeMap<String, ClusterSetImport>,
    ) -> Result<(), ReconcileError> {
        let ours = ListParams::default().labels(IMPORTED_LABEL);
        for slice in Api::<EndpointSlice>::all(self.client.clone()).list_metadata(&ours).await? {
            let namespace = slice.namespace().unwrap_or_default();
            let import = slice.labels().get(IMPORT_NAME).map(|name| format!("{name}.{namespace}"));
            if import.is_some_and(|import| !imports.contains_key(&import)) {
                let slices = Api::<EndpointSlice>::namespaced(self.client.clone(), &namespace);
                slices.delete(&slice.name_any(), &DeleteParams::default()).await?;
            }
        }
        Ok(())
    }

    /// Namespace and name of the Services created for imports.
    async fn derived_services(&self) -> Result<BTreeSet<ObjectKey>, ReconcileError> {
        let ours = ListParams::default().labels(IMPORTED_LABEL);
        let services = Api::<Service>::all(self.client.clone()).list_metadata(&ours).await?;
        Ok(services.iter().map(|service| ObjectKey::of(&service.metadata)).collect())
    }
}

async fn apply_object<K>(api: &Api<K>, name: &str, object: &K) -> kube::Result<K>
where
    K: Resource + Clone + DeserializeOwned + Serialize + Debug,
{
    api.patch(name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(object)).await
}

impl Reconcile for ImportReconciler {
    async fn reconcile(&mut self, _: &LeaderContext) -> Result<(), ReconcileError> {
        let imports = Api::<DynamicObject>::all_with(self.client.clone(), &resource());
        let existing = match imports.list(&ListParams::default()).await {
            Ok(existing) => existing,
            // The CRD is not installed.
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        if self.owner.is_none() {
            self.owner = Some(self.install.cluster_owner(&self.client).await?);
        }
        if self.ports.is_none() {
            let ours = ListParams::default().labels(IMPORTED_LABEL);
            let slices = Api::<EndpointSlice>::all(self.client.clone()).list(&ours).await?;
            self.ports = Some(ProxyPorts::from_listeners(
                slices.items.iter().filter_map(proxy_listeners).flatten(),
            ));
        }
        let namespaces = Api::<Namespace>::all(self.client.clone())
            .list_metadata(&ListParams::default())
            .await?;
        let namespaces: BTreeSet<String> = namespaces.iter().map(ResourceExt::name_any).collect();
        let mut services = self.services().await?;
        let own = self.exported.borrow().clone();
        let conflicts = services.values().filter(|import| own.contains_key(&import.service));
        let conflicts = conflicts.filter(|import| !import.conflicts().is_empty());
        let conflicts: ExportConflicts =
            conflicts.map(|import| (import.service.clone(), import.conflicts().to_vec())).collect();
        self.conflicts
            .send_if_modified(|known| std::mem::replace(known, conflicts.clone()) != conflicts);
        services.retain(|_, import| namespaces.contains(&import.namespace));
        let proxies = self.proxies().await?;
        let mut derived = self.derived_services().await?;
        let mut failed = None;
        for import in services.values() {
            let is_same_import = |current: &&DynamicObject| {
                current.name_any() == import.name
                    && current.namespace().as_ref() == Some(&import.namespace)
            };
            let current = existing.iter().find(is_same_import);
            let wanted = current
                .and_then(|current| current.annotations().get(NAME_ANNOTATION))
                .map(String::as_str);
            let service = ObjectKey::new(&import.namespace, &import.service_name(wanted));
            let has_service = derived.remove(&service)
                || !import.has_service()
                || self.is_taken(&service).await?;
            if !has_service || current.is_none() {
                // It was deleted, so apply it again.
                self.applied.remove(&import.service);
            }
            // One failure (in a terminating namespace, for example) must not block other imports.
            if let Err(error) = self.apply(import, &proxies, wanted).await {
                failed = Some(ReconcileError::Import {
                    service: import.service.clone(),
                    source: Box::new(error),
                });
            }
        }
        for gone in &existing {
            let namespace = gone.namespace().unwrap_or_default();
            let name = gone.name_any();
            let service = format!("{name}.{namespace}");
            // Keep imports that users created in advance.
            if !services.contains_key(&service) && gone.labels().contains_key(IMPORTED_LABEL) {
                let imports = Api::<DynamicObject>::namespaced_with(
                    self.client.clone(),
                    &namespace,
                    &resource(),
                );
                imports.delete(&name, &DeleteParams::default()).await?;
            }
        }
        self.applied.retain(|service, _| services.contains_key(service));
        self.delete_other_slices(&services).await?;
        // The remaining Services belong to imports that were removed or renamed.
        for key in derived {
            let namespace = &*key.namespace;
            let name = &*key.name;
            let services = Api::<Service>::namespaced(self.client.clone(), namespace);
            services.delete(name, &DeleteParams::default()).await?;
            tracing::info!(namespace, name, "deleted the Service of a removed import");
        }
        if let Some(ports) = &mut self.ports {
            ports.retain(|service| services.contains_key(service));
        }
        failed.map_or(Ok(()), Err)
    }
}
