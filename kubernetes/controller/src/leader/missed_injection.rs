//! Replaces pods that have no sidecar because the webhook did not answer when they were created.

mod detection;
mod pacing;
#[cfg(test)]
mod tests;

use super::eviction::{evict, is_available};
use crate::api_client::watch_config;
use crate::list_tracker::{ListTracker, WatchResult};
use crate::object_key::ObjectKey;
use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use causeway_inject::{INJECT, INJECTS_SINCE, SIDECAR};
use causeway_model::Defaults;
use detection::{InjectionMetadata, gets_sidecar, is_missed, owner_of};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, PartialObjectMeta, Patch, PatchParams};
use kube::runtime::watcher;
use kube::{Api, Client, Resource, ResourceExt};
use pacing::{RepairProgress, is_only_available, live_count, next_evictions};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How long the API server may take to start calling the webhook once it has the CA bundle.
const WEBHOOK_STARTUP_DELAY: Duration = Duration::from_secs(15);
/// How long each round follows the watches before it acts.
const WATCH_TIME: Duration = Duration::from_secs(3);

/// The metadata of all objects of one kind.
struct MetadataCache<K> {
    events: BoxStream<'static, WatchResult<PartialObjectMeta<K>>>,
    list: ListTracker,
    objects: BTreeMap<ObjectKey, InjectionMetadata>,
}

impl<K: kube::Resource> MetadataCache<K> {
    fn new(events: BoxStream<'static, WatchResult<PartialObjectMeta<K>>>) -> Self {
        Self { events, list: ListTracker::default(), objects: BTreeMap::new() }
    }

    /// Applies events until the watch fails. Cancel safe.
    async fn follow(&mut self) -> Result<(), watcher::Error> {
        while let Some(event) = self.events.next().await {
            self.list.update(&mut self.objects, event?, |object| object.metadata.into());
        }
        Ok(())
    }
}

pub(crate) struct MissedInjectionReconciler {
    /// The pods without a sidecar.
    pods: MetadataCache<Pod>,
    namespaces: MetadataCache<Namespace>,
    /// By the namespace and UID of the pods' owner.
    repairs: BTreeMap<(String, String), RepairProgress>,
    /// When this controller first saw the CA bundle in the webhook configuration.
    trusted: Option<Instant>,
}

impl Reconcile for MissedInjectionReconciler {
    async fn reconcile(&mut self, leader: &LeaderContext) -> Result<(), ReconcileError> {
        tokio::select! {
            ended = self.pods.follow() => ended?,
            ended = self.namespaces.follow() => ended?,
            () = sleep_until(Instant::now() + WATCH_TIME) => {}
        }
        let Some(webhooks) = self.trusted_webhooks(leader).await? else { return Ok(()) };
        let mut due = self.missed_pods(&webhooks);
        let now = Instant::now();
        due.retain(|owner, pods| self.repairs.entry(owner.clone()).or_default().is_due(pods, now));
        self.repairs.retain(|_, progress| !progress.is_finished(now));
        // Without a ready gateway, the replacements would get no sidecar either.
        if due.is_empty()
            || !leader.install.gateway_pods(&leader.client).await?.iter().any(is_available)
        {
            return Ok(());
        }
        for (owner, missed) in due {
            self.repair(leader, owner, missed).await?;
        }
        Ok(())
    }
}

impl MissedInjectionReconciler {
    pub(crate) fn new(client: &Client) -> Self {
        let without_sidecar = watch_config().labels(&format!("!{SIDECAR},{INJECT}!=disabled"));
        Self {
            pods: MetadataCache::new(watcher(Api::all(client.clone()), without_sidecar).boxed()),
            namespaces: MetadataCache::new(
                watcher(Api::all(client.clone()), watch_config()).boxed(),
            ),
            repairs: BTreeMap::new(),
            trusted: None,
        }
    }

    /// The webhook configuration, once it has the CA bundle. Notes in it when injection began.
    async fn trusted_webhooks(
        &mut self,
        leader: &LeaderContext,
    ) -> kube::Result<Option<MutatingWebhookConfiguration>> {
        let name = format!("{}-{}", leader.install.prefix, leader.install.namespace);
        let api = Api::<MutatingWebhookConfiguration>::all(leader.client.clone());
        let Some(configuration) = api.get_opt(&name).await? else { return Ok(None) };
        let mut webhooks = configuration.webhooks.iter().flatten();
        if webhooks.any(|webhook| webhook.client_config.ca_bundle.is_none()) {
            return Ok(None);
        }
        if self.trusted.get_or_insert_with(Instant::now).elapsed() > WEBHOOK_STARTUP_DELAY
            && !configuration.annotations().contains_key(INJECTS_SINCE)
        {
            let since = json!({
                "metadata": { "annotations": { INJECTS_SINCE: Timestamp::now().to_string() } }
            });
            api.patch(&name, &PatchParams::default(), &Patch::Merge(since)).await?;
        }
        Ok(Some(configuration))
    }

    /// The UIDs of the pods that the webhook missed, by the namespace and UID of their owner.
    fn missed_pods(
        &self,
        webhooks: &MutatingWebhookConfiguration,
    ) -> BTreeMap<(String, String), BTreeSet<String>> {
        let namespaces: BTreeMap<_, _> =
            self.namespaces.objects.iter().map(|(key, one)| (&key.name, one)).collect();
        let mut missed = BTreeMap::<_, BTreeSet<_>>::new();
        for (key, pod) in &self.pods.objects {
            if let (Some(owner), Some(namespace)) = (&pod.owner, namespaces.get(&key.namespace))
                && is_missed(pod, namespace, webhooks)
            {
                let owner = (key.namespace.to_string(), owner.clone());
                missed.entry(owner).or_default().insert(pod.uid.clone());
            }
        }
        missed
    }

    /// Evicts those of the `missed` pods of `owner` that it can spare now.
    async fn repair(
        &mut self,
        leader: &LeaderContext,
        owner: (String, String),
        missed: BTreeSet<String>,
    ) -> kube::Result<()> {
        const MESSAGE: &str = "evicted a pod that has no sidecar, because the API server did not \
            reach the injection webhook; if this repeats, run `causeway check`";
        const KEPT: &str = "this pod has no sidecar, and is not evicted because it is the only \
            ready replica: run `kubectl rollout restart`";
        let (namespace, uid) = &owner;
        let api = Api::<Pod>::namespaced(leader.client.clone(), namespace);
        let mut replicas = api.list(&ListParams::default()).await?.items;
        replicas.retain(|pod| owner_of(&pod.metadata) == Some(uid));
        let (wanted, unsuitable): (Vec<&Pod>, Vec<&Pod>) = replicas
            .iter()
            .filter(|pod| pod.uid().is_some_and(|uid| missed.contains(&uid)))
            .partition(|pod| gets_sidecar(pod, &leader.sidecar));
        for pod in unsuitable {
            self.pods.objects.remove(&ObjectKey::of(&pod.metadata));
        }
        let progress = self.repairs.entry(owner.clone()).or_default();
        if !progress.is_replaced(&replicas) {
            return Ok(());
        }
        for pod in next_evictions(wanted, &replicas, Timestamp::now()) {
            let name = pod.name_any();
            if leader.quotas.defaults >= Defaults::V0_3 && is_only_available(pod, &replicas) {
                if progress.kept.replace(name.clone()) != Some(name) {
                    leader.events.warn(pod.object_ref(&()), "MissedInjection", KEPT);
                }
                break;
            }
            if let Err(error) = evict(leader, pod, "MissedInjection", MESSAGE).await {
                tracing::debug!(
                    namespace, pod = name, %error,
                    "cannot evict a pod without a sidecar yet"
                );
                break;
            }
            tracing::info!(namespace, pod = name, "{MESSAGE}");
            progress.record_eviction(&missed);
            progress.replicas = live_count(&replicas);
        }
        Ok(())
    }
}
