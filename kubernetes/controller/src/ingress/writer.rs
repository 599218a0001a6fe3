//! The leader's task: writes the objects that run Gateways, and the status of Gateway API objects.

use super::objects::GATEWAY;
use super::plan::{PendingWrites, StatusPatch};
use super::workload::{IngressTemplate, IngressWorkload, kinds, workload_key};
use crate::error_chain::with_causes;
use crate::install_scope::FIELD_MANAGER;
use crate::object_key::ObjectKey;
use crate::reconcile::{LeaderContext, ReconcileError};
use causeway_runtime::{InSpan, log_span};
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject};
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::json;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// When objects are applied again: to undo outside changes, and after a failure.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// What was applied for each Gateway, and when that is due again.
type AppliedWorkloads = BTreeMap<ObjectKey, (Option<IngressWorkload>, Instant)>;

pub(crate) struct IngressWriter {
    pub(crate) template: IngressTemplate,
    pub(crate) writes: watch::Receiver<Arc<PendingWrites>>,
    pub(crate) pin: watch::Receiver<Option<String>>,
}

impl IngressWriter {
    /// Runs until the future is dropped.
    pub(crate) async fn run(&self, leader: &LeaderContext) {
        // Many new Gateways must not delay the status of others.
        tokio::join!(self.write_workloads(leader), self.write_statuses(leader));
    }

    async fn write_workloads(&self, leader: &LeaderContext) {
        let mut plans = self.writes.clone();
        let mut applied = BTreeMap::new();
        plans.mark_changed();
        while plans.changed().await.is_ok() {
            let writes = Arc::clone(&plans.borrow_and_update());
            self.apply_all(leader, &writes, &mut applied).await;
        }
    }

    async fn write_statuses(&self, leader: &LeaderContext) {
        let mut plans = self.writes.clone();
        let mut patched = HashSet::new();
        plans.mark_changed();
        while plans.changed().await.is_ok() {
            let writes = Arc::clone(&plans.borrow_and_update());
            // a plan can be older than the last writes
            let before = std::mem::take(&mut patched);
            for patch in &writes.statuses {
                let id = (patch.kind.kind, patch.key.clone(), patch.version.clone());
                if before.contains(&id) || write_status(&leader.client, patch).await {
                    patched.insert(id);
                }
            }
        }
    }

    async fn apply_all(
        &self,
        leader: &LeaderContext,
        writes: &PendingWrites,
        applied: &mut AppliedWorkloads,
    ) {
        applied.retain(|key, (old, due)| {
            writes.workloads.get(key) == Some(old) && Instant::now() < *due
        });
        for (key, workload) in &writes.workloads {
            if applied.contains_key(key) {
                continue;
            }
            let span = || log_span!("object", kind = GATEWAY.kind, object = key.service_name());
            let result = self.apply(&leader.client, key, workload.as_ref()).in_span(span).await;
            let delay = if result.is_ok() { RESYNC_INTERVAL } else { RETRY_DELAY };
            applied.insert(key.clone(), (workload.clone(), Instant::now() + delay));
            if let Err(error) = result {
                let mut gateway =
                    DynamicObject::new(&key.name, &GATEWAY.resource()).within(&key.namespace);
                gateway.metadata.uid = workload.as_ref().map(|workload| workload.uid.clone());
                let message =
                    format!("cannot deploy the Gateway, retrying: {}", with_causes(&error));
                tracing::warn!(name = key.service_name(), "{message}");
                leader.events.warn(
                    gateway.object_ref(&GATEWAY.resource()),
                    "NotDeployed",
                    &message,
                );
            }
        }
    }

    /// Creates, updates or deletes the objects of `gateway`.
    async fn apply(
        &self,
        client: &Client,
        gateway: &ObjectKey,
        workload: Option<&IngressWorkload>,
    ) -> Result<(), ReconcileError> {
        let key = workload_key(gateway);
        tracing::debug!(is_wanted = workload.is_some(), "applying the objects of the ingress");
        let pin = self.pin.borrow().clone().ok_or(ReconcileError::NoPin)?;
        let mut objects = workload
            .map(|workload| workload.objects(gateway, &self.template, &pin))
            .into_iter()
            .flatten();
        for kind in kinds() {
            let api = api(client, &kind, &key);
            let existing = api.get_opt(&key.name).await?;
            // Whoever may create a Gateway must not take over other objects with it.
            if existing.as_ref().is_some_and(|object| !belongs_to(object, gateway)) {
                return Err(ReconcileError::NameTaken {
                    kind: kind.kind,
                    name: key.name.to_string(),
                });
            }
            if let Some(mut object) = objects.next() {
                (object["apiVersion"], object["kind"]) =
                    (kind.api_version.into(), kind.kind.into());
                // They belong to the user or an autoscaler.
                if let Some(replicas) =
                    existing.as_ref().and_then(|object| object.data.pointer("/spec/replicas"))
                {
                    object["spec"]["replicas"] = replicas.clone();
                }
                api.patch(
                    &key.name,
                    &PatchParams::apply(FIELD_MANAGER).force(),
                    &Patch::Apply(object),
                )
                .await?;
            } else if existing.is_some() {
                api.delete(&key.name, &DeleteParams::default()).await?;
            }
        }
        Ok(())
    }
}

fn belongs_to(object: &DynamicObject, gateway: &ObjectKey) -> bool {
    object
        .owner_references()
        .iter()
        .any(|owner| owner.kind == GATEWAY.kind && owner.name == *gateway.name)
}

fn api(client: &Client, kind: &ApiResource, key: &ObjectKey) -> Api<DynamicObject> {
    match &*key.namespace {
        "" => Api::all_with(client.clone(), kind),
        namespace => Api::namespaced_with(client.clone(), namespace, kind),
    }
}

/// Returns whether that version of the object needs no further attempt.
async fn write_status(
    client: &Client,
    StatusPatch { kind, key, version, status }: &StatusPatch,
) -> bool {
    let patch =
        Patch::Merge(json!({ "metadata": { "resourceVersion": version }, "status": status }));
    match api(client, &kind.resource(), key)
        .patch_status(&key.name, &PatchParams::default(), &patch)
        .await
    {
        Ok(_) => true,
        Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => true,
        Err(error) => {
            tracing::warn!(%error, kind = kind.kind, name = &*key.name, "cannot update the status");
            false
        }
    }
}
