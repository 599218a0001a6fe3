//! Caches what injection needs besides the pod, so that admission does not wait for the API server.

use crate::api_client::{watch_backoff, watch_config};
use crate::error_chain::with_causes;
use crate::kinds::EGRESS_POLICY;
use crate::list_tracker::ListTracker;
use crate::object_key::ObjectKey;
use crate::resources::translate::is_cluster_wide;
use causeway_inject::{NamespaceSettings, ServiceManifest};
use causeway_runtime::Readiness;
use futures_util::StreamExt;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ServiceReference, ValidatingWebhookConfiguration,
};
use k8s_openapi::api::core::v1::{Namespace, Service};
use kube::api::PartialObjectMeta;
use kube::core::DynamicObject;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;
use tokio::sync::watch;

/// How long admission waits for a namespace that the watch has not delivered yet.
const NAMESPACE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The Service port of a webhook that names none.
const DEFAULT_WEBHOOK_PORT: i32 = 443;

type CachedKind<V> = watch::Sender<BTreeMap<ObjectKey, V>>;

/// The last known namespaces, Services and admission webhooks. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct AdmissionCache {
    namespaces: CachedKind<NamespaceSettings>,
    services: CachedKind<Option<ServiceManifest>>,
    mutating: CachedKind<Vec<ServiceReference>>,
    validating: CachedKind<Vec<ServiceReference>>,
    egress: CachedKind<CachedEgressPolicy>,
}

struct CachedEgressPolicy {
    is_enforced: bool,
    is_cluster_wide: bool,
}

impl AdmissionCache {
    /// The task that fills the cache. The controller is not ready until all kinds are listed.
    pub(crate) fn run(
        &self,
        client: &Client,
        ready: &Readiness,
    ) -> impl Future<Output = ()> + use<> {
        let namespace =
            |one: PartialObjectMeta<Namespace>| NamespaceSettings::read(&json!(one.metadata));
        let service = |one: Service| ServiceManifest::read(&json!(one), "");
        let mutating = |one: MutatingWebhookConfiguration| {
            one.webhooks
                .into_iter()
                .flatten()
                .filter_map(|hook| hook.client_config.service)
                .collect()
        };
        let validating = |one: ValidatingWebhookConfiguration| {
            one.webhooks
                .into_iter()
                .flatten()
                .filter_map(|hook| hook.client_config.service)
                .collect()
        };
        let all = futures_util::future::join5(
            follow_egress(client.clone(), self.egress.clone()),
            follow(client, ready, self.namespaces.clone(), namespace),
            follow(client, ready, self.services.clone(), service),
            follow(client, ready, self.mutating.clone(), mutating),
            follow(client, ready, self.validating.clone(), validating),
        );
        async move {
            all.await;
        }
    }

    /// Whether an enforced egress policy applies to `namespace`. Causeway is installed in `own`.
    pub(crate) fn restricts_egress(&self, namespace: &str, own: &str) -> bool {
        let all = self.egress.borrow();
        ObjectKey::in_namespace(&all, namespace).any(|(_, policy)| policy.is_enforced)
            || ObjectKey::in_namespace(&all, own)
                .any(|(_, policy)| policy.is_enforced && policy.is_cluster_wide)
    }

    /// The settings of a namespace. `None` if it is new and the API server is too slow to tell.
    pub(crate) async fn namespace(&self, client: &Client, name: &str) -> Option<NamespaceSettings> {
        let key = ObjectKey::new("", name);
        let mut cached = self.namespaces.subscribe();
        let api = Api::<Namespace>::all(client.clone());
        let watched =
            async { cached.wait_for(|all| all.contains_key(&key)).await.ok()?.get(&key).cloned() };
        tokio::select! {
            biased;
            settings = watched => settings,
            Ok(one) = api.get_metadata(name) => Some(NamespaceSettings::read(&json!(one.metadata))),
            () = tokio::time::sleep(NAMESPACE_TIMEOUT) => None,
        }
    }

    /// The ports of `pod` that serve an admission webhook. The API server has no sidecar, so they
    /// are not captured.
    pub(crate) fn webhook_ports(&self, pod: &Value, namespace: &str) -> Vec<u16> {
        let mutating = self.mutating.borrow();
        let validating = self.validating.borrow();
        let services = self.services.borrow();
        let target = |webhook: &ServiceReference| {
            let key = ObjectKey::new(&webhook.namespace, &webhook.name);
            let port = u16::try_from(webhook.port.unwrap_or(DEFAULT_WEBHOOK_PORT)).ok()?;
            services.get(&key)?.as_ref()?.tcp_targets(pod, namespace).remove(&port)
        };
        mutating.values().chain(validating.values()).flatten().filter_map(target).collect()
    }
}

/// Readiness does not wait for this kind, because its CRD may be missing.
async fn follow_egress(client: Client, cache: CachedKind<CachedEgressPolicy>) {
    let api = Api::<DynamicObject>::all_with(client, &EGRESS_POLICY.resource());
    let mut events = watcher(api, watch_config()).backoff(watch_backoff()).boxed();
    let mut list = ListTracker::default();
    while let Some(event) = events.next().await {
        let event = event.inspect_err(|error| {
            tracing::debug!(%error, "cannot watch egress policies");
        });
        let Ok(event) = event else { continue };
        let policy = |object: DynamicObject| CachedEgressPolicy {
            is_enforced: object.data["spec"]["mode"] != "dry-run",
            is_cluster_wide: is_cluster_wide(&object),
        };
        cache.send_modify(|all| list.update(all, event, policy));
    }
}

/// The task that keeps the `value` of each object of one kind in `cache`.
fn follow<K, V>(
    client: &Client,
    ready: &Readiness,
    cache: CachedKind<V>,
    value: fn(K) -> V,
) -> impl Future<Output = ()> + use<K, V>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let mut unlisted = Some(ready.block("the objects that injection needs"));
    let mut events =
        watcher(Api::<K>::all(client.clone()), watch_config()).backoff(watch_backoff()).boxed();
    let mut list = ListTracker::default();
    async move {
        while let Some(event) = events.next().await {
            match event {
                Ok(event) => cache.send_modify(|cache| list.update(cache, event, value)),
                Err(error) => tracing::warn!(
                    "cannot watch {}, retrying: {}",
                    K::plural(&()),
                    with_causes(&error)
                ),
            }
            unlisted.take_if(|_| list.is_complete);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api_client::tests::client_of;
    use axum::http::Uri;
    use axum::{Json, Router};

    fn namespace(name: &str) -> Value {
        let annotations = json!({ causeway_inject::CONFIG: "weight = 2" });
        json!({ "metadata": { "name": name, "annotations": annotations } })
    }

    /// An API server that answers lists and a request for the namespace `new`, and nothing else.
    async fn answer(uri: Uri) -> Json<Value> {
        let is_watch = uri.query().is_some_and(|query| query.contains("watch=true"));
        if is_watch {
            return std::future::pending().await;
        }
        let name = json!({ "name": "hook", "namespace": "shop" });
        let item = match uri.path().rsplit('/').next() {
            Some("new") => return Json(namespace("new")),
            Some("namespaces") => namespace("shop"),
            Some("services") => json!({ "metadata": name, "spec": {
                "selector": { "app": "hook" },
                "ports": [{ "port": 443, "targetPort": 9443 }, { "port": 80 }],
            } }),
            Some("validatingwebhookconfigurations") => json!({
                "metadata": { "name": "a" }, "webhooks": [{ "clientConfig": { "service": name } }],
            }),
            _ => std::future::pending().await,
        };
        Json(json!({ "metadata": { "resourceVersion": "1" }, "items": [item] }))
    }

    #[tokio::test]
    async fn admission_does_not_depend_on_a_responsive_api_server() {
        let client = client_of(Router::new().fallback(answer)).await;
        let cache = AdmissionCache::default();
        tokio::spawn(cache.run(&client, &Readiness::new()));
        let listed = async {
            cache.services.subscribe().wait_for(|all| !all.is_empty()).await.unwrap();
            cache.validating.subscribe().wait_for(|all| !all.is_empty()).await.unwrap();
        };
        tokio::time::timeout(Duration::from_secs(30), listed).await.unwrap();
        let pod = json!({ "metadata": { "labels": { "app": "hook" } } });
        assert_eq!(cache.webhook_ports(&pod, "shop"), [9443]);
        assert!(cache.webhook_ports(&pod, "other").is_empty());
        for name in ["shop", "new"] {
            let expected = NamespaceSettings::read(&namespace(name)["metadata"]);
            assert_eq!(cache.namespace(&client, name).await, Some(expected));
        }
        tokio::time::pause();
        assert_eq!(cache.namespace(&client, "unanswered").await, None);
    }
}
