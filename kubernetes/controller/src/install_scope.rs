//! The namespace, object names and owner references of an installation.

use k8s_openapi::Resource as _;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, ServiceAccount};
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, Resource, ResourceExt};
use std::fmt::Debug;

/// The field manager name for server-side apply.
pub(crate) const FIELD_MANAGER: &str = "causeway-controller";

/// Registry names of the attestors for pods and for proxies.
pub(crate) const POD_ATTESTOR: &str = "kubernetes";
pub(crate) const PROXY_ATTESTOR: &str = "kubernetes-proxy";

/// The namespace and the names of one installation.
#[derive(Clone, Debug)]
pub(crate) struct InstallScope {
    pub(crate) namespace: String,
    /// The prefix of all object names: `causeway` unless the chart overrides it.
    pub(crate) prefix: String,
    /// The name of this pod.
    pub(crate) pod: String,
}

impl InstallScope {
    /// `PREFIX-WHAT`
    pub(crate) fn object_name(&self, what: &str) -> String {
        format!("{}-{what}", self.prefix)
    }

    /// The service account of gateways and controllers.
    pub(crate) fn service_account(&self) -> String {
        self.object_name("gateway")
    }

    /// An API handle for the installation's namespace.
    pub(crate) fn api<K>(&self, client: &Client) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        Api::namespaced(client.clone(), &self.namespace)
    }

    /// The pods of all gateways.
    pub(crate) async fn gateway_pods(&self, client: &Client) -> kube::Result<Vec<Pod>> {
        let selector = format!("app.kubernetes.io/name={}", self.object_name("gateway"));
        Ok(self.api::<Pod>(client).list(&ListParams::default().labels(&selector)).await?.items)
    }

    /// The owner for objects in other namespaces. It is the installation's ClusterRole, so they are
    /// deleted on uninstall.
    pub(crate) async fn cluster_owner(&self, client: &Client) -> kube::Result<OwnerReference> {
        let name = format!("{}-{}", self.prefix, self.namespace);
        let role = Api::<ClusterRole>::all(client.clone()).get_metadata(&name).await?;
        Ok(OwnerReference {
            api_version: ClusterRole::API_VERSION.to_owned(),
            kind: ClusterRole::KIND.to_owned(),
            name,
            uid: role.uid().unwrap_or_default(),
            ..OwnerReference::default()
        })
    }

    /// Metadata for an object in this namespace that is deleted on uninstall.
    pub(crate) async fn owned_metadata(
        &self,
        client: &Client,
        name: String,
    ) -> kube::Result<ObjectMeta> {
        let service_account =
            self.api::<ServiceAccount>(client).get(&self.service_account()).await?;
        let owner = OwnerReference {
            api_version: "v1".to_owned(),
            kind: "ServiceAccount".to_owned(),
            name: service_account.name_any(),
            uid: service_account.uid().unwrap_or_default(),
            ..OwnerReference::default()
        };
        let labels = [
            ("app.kubernetes.io/part-of", "causeway"),
            ("app.kubernetes.io/managed-by", FIELD_MANAGER),
        ];
        Ok(ObjectMeta {
            name: Some(name),
            namespace: Some(self.namespace.clone()),
            owner_references: Some(vec![owner]),
            labels: Some(
                labels
                    .into_iter()
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .collect(),
            ),
            ..ObjectMeta::default()
        })
    }

    /// The value of `key` in this installation's ConfigMap `what`; empty if there is none.
    pub(crate) async fn read_config_map(
        &self,
        client: &Client,
        what: &str,
        key: &str,
    ) -> kube::Result<String> {
        let map = self.api::<ConfigMap>(client).get_opt(&self.object_name(what)).await?;
        Ok(map.and_then(|map| map.data?.remove(key)).unwrap_or_default())
    }

    /// Sets `key` in this installation's ConfigMap `what`, which it creates if necessary.
    pub(crate) async fn apply_config_map(
        &self,
        client: &Client,
        what: &str,
        key: &str,
        value: String,
    ) -> kube::Result<()> {
        let name = self.object_name(what);
        let metadata = self.owned_metadata(client, name.clone()).await?;
        let map = ConfigMap {
            metadata,
            data: Some([(key.to_owned(), value)].into()),
            ..ConfigMap::default()
        };
        // With a shared manager, this would remove the other keys.
        let params = PatchParams::apply(&format!("{FIELD_MANAGER}-{key}")).force();
        self.api::<ConfigMap>(client).patch(&name, &params, &Patch::Apply(map)).await.map(drop)
    }
}
