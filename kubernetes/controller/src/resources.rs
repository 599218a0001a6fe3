//! Syncs Kubernetes objects to the registry: policies, routes, exports, links and attestors, from
//! Causeway's own kinds, the Gateway API and the Multi-Cluster Services API.
//!
//! Services in the mesh are synced too, with their Kubernetes ports.
//!
//! `translate.rs` and `gateway_api.rs` convert objects to documents,
//! `apply.rs` applies them, `conditions.rs` builds the status, and `ownership.rs` records which
//! documents to delete with their object.

mod apply;
pub(crate) mod conditions;
pub(crate) mod gateway_api;
pub(crate) mod grants;
mod invitations;
pub(crate) mod object_status;
mod ownership;
mod proxy_admission;
pub(crate) mod references;
pub(crate) mod route_spec;
mod routes;
mod services;
mod status_update;
pub(crate) mod translate;

pub(crate) use apply::rejected;
pub(crate) use translate::{document, document_id, spec};

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::api_client::{watch_backoff, watch_config};
use crate::clusterset::ExportConflicts;
use crate::error_chain::with_causes;
use crate::events::EventRecorder;
use crate::install_scope::InstallScope;
use crate::kinds::{EXPORT, SERVICE, SERVICE_EXPORT, SOURCES, SourceForm, SourceKind};
use crate::list_tracker::{CacheChange, ListTracker};
use crate::object_key::ObjectKey;
use crate::pending_restore;
use crate::pods::DeclaredSnapshot;
use crate::reconcile::{LeaderContext, ReconcileError};
use causeway_model::{Backoff, ReasonCode};
use causeway_runtime::{InSpan, log_span};
use conditions::{ObjectOutcome, concerns_mesh};
use futures_util::StreamExt;
use futures_util::stream::select_all;
use grants::ReferenceGrants;
use http::Method;
use k8s_openapi::api::core::v1::Secret;
use kube::core::DynamicObject;
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use ownership::OwnershipRecord;
use proxy_admission::ProxyAdmission;
use references::ResolvedRoute;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use translate::{DocumentId, ObjectRejection};

/// How long changes are batched.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Interval between checks for due objects.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The delays before an object that failed is applied again.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
/// Interval at which objects are reapplied, to undo outside changes. Resyncs are staggered in
/// shards, because new changes have to wait for them.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
const RESYNC_SHARDS: u32 = 12;
/// How long to wait for the initial list of exports.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);

/// The index of an object's kind in [`SOURCES`], and its name.
type KubeObjectId = (usize, ObjectKey);

/// An object and its sync state.
struct TrackedObject {
    object: DynamicObject,
    /// The resolved route, once the objects that it refers to are listed.
    route: Option<ResolvedRoute>,
    /// When to apply it next, and the number of failed attempts.
    due: Instant,
    attempts: u32,
    is_rejected: bool,
}

impl TrackedObject {
    fn new(object: DynamicObject) -> Self {
        Self { object, route: None, due: Instant::now(), attempts: 0, is_rejected: false }
    }

    fn reschedule(&mut self, is_settled: bool) {
        if is_settled {
            let later = RESYNC_INTERVAL / RESYNC_SHARDS * self.shard();
            self.due = Instant::now() + RESYNC_INTERVAL + later;
            self.attempts = 0;
        } else {
            self.due = Instant::now() + RETRY_BACKOFF.delay_after(self.attempts);
            self.attempts = self.attempts.saturating_add(1);
        }
    }

    /// The object to translate; `None` for a route whose references are not resolved yet.
    fn resolved(&self, source: &SourceKind) -> Option<Cow<'_, DynamicObject>> {
        if !source.is_route() {
            return Some(Cow::Borrowed(&self.object));
        }
        let data = json!({ "spec": self.route.as_ref()?.spec });
        Some(Cow::Owned(DynamicObject {
            types: None,
            metadata: self.object.metadata.clone(),
            data,
        }))
    }

    /// The object's resync shard.
    fn shard(&self) -> u32 {
        let mut hasher = DefaultHasher::new();
        (self.object.namespace(), self.object.name_any()).hash(&mut hasher);
        u32::try_from(hasher.finish() % u64::from(RESYNC_SHARDS)).unwrap_or_default()
    }
}

/// A document to apply, and the object that it comes from.
struct PendingDocument {
    object: KubeObjectId,
    id: DocumentId,
    spec: Map<String, Value>,
}

struct ResourceReconciler {
    client: Client,
    install: InstallScope,
    admin: GatewayAdminApi,
    events: EventRecorder,
    objects: BTreeMap<KubeObjectId, TrackedObject>,
    /// The state of the watch on each kind.
    lists: BTreeMap<usize, ListTracker>,
    /// The kinds whose initial list is complete.
    complete: BTreeSet<usize>,
    /// The kinds that the API server does not have.
    missing: BTreeSet<usize>,
    /// Whether a gateway that waited for the objects was told that they are applied.
    has_finished_restore: bool,
    /// Whether objects were added, changed or deleted.
    is_changed: bool,
    /// The services that objects export.
    exported: BTreeSet<String>,
    record: OwnershipRecord,
    proxies: ProxyAdmission,
    services: DeclaredSnapshot,
    grants: ReferenceGrants,
    defaults: causeway_model::Defaults,
    conflicts: ExportConflicts,
    started: Instant,
}

/// Watches and syncs the objects until the future is dropped.
pub(crate) async fn run(
    leader: &LeaderContext,
    mut conflicting: watch::Receiver<ExportConflicts>,
    backed_up: watch::Receiver<Option<Instant>>,
) {
    let followed =
        SOURCES.iter().enumerate().filter(|(_, source)| source.form != SourceForm::Service);
    let watched = followed.map(|(index, source)| {
        let api = Api::<DynamicObject>::all_with(leader.client.clone(), &source.resource());
        let events = watcher(api, watch_config()).backoff(watch_backoff());
        events.map(move |event| (index, event)).boxed()
    });
    let mut events = select_all(watched);
    let mut resources = ResourceReconciler::new(leader, backed_up);
    let mut grants = resources.grants.watch(leader.client.clone());
    let mut services = leader.services.clone();
    services.mark_changed();
    let mut next = Instant::now() + CHECK_INTERVAL;
    let mut failed = false;
    loop {
        tokio::select! {
            Some((index, event)) = events.next() => match event {
                Ok(event) => {
                    resources.handle_event(index, event);
                    if resources.is_changed {
                        next = next.min(Instant::now() + DEBOUNCE);
                    }
                }
                Err(error) => resources.handle_watch_error(index, &error),
            },
            Ok(()) = services.changed() => {
                resources.set_services(services.borrow_and_update().clone());
                if resources.is_changed {
                    next = next.min(Instant::now() + DEBOUNCE);
                }
            }
            Some(event) = grants.next() => {
                resources.grants.update(event);
                resources.is_changed = true;
                next = next.min(Instant::now() + DEBOUNCE);
            }
            Ok(()) = conflicting.changed() => {
                resources.set_conflicts(conflicting.borrow_and_update().clone());
                next = next.min(Instant::now() + DEBOUNCE);
            }
            () = sleep_until(next) => {
                match resources.reconcile().await {
                    Ok(()) => {
                        if std::mem::take(&mut failed) {
                            tracing::info!(
                                "applying Kubernetes objects to the registry succeeded after \
                                 earlier failures"
                            );
                        }
                    }
                    Err(error) if !std::mem::replace(&mut failed, true) => {
                        tracing::warn!(
                            "cannot apply Kubernetes objects to the registry, retrying: {}",
                            with_causes(&error)
                        );
                    }
                    Err(error) => tracing::debug!(cause = with_causes(&error), "still failing"),
                }
                next = Instant::now() + CHECK_INTERVAL;
            }
        }
    }
}

impl ResourceReconciler {
    fn new(leader: &LeaderContext, backed_up: watch::Receiver<Option<Instant>>) -> Self {
        let LeaderContext { client, install, admin, events, .. } = leader.clone();
        Self {
            events,
            objects: BTreeMap::new(),
            lists: BTreeMap::new(),
            complete: BTreeSet::new(),
            missing: BTreeSet::new(),
            has_finished_restore: false,
            is_changed: false,
            exported: BTreeSet::new(),
            record: OwnershipRecord::new(client.clone(), install.clone(), backed_up),
            proxies: ProxyAdmission::new(leader),
            services: None,
            grants: ReferenceGrants::new(leader.reference_grants),
            defaults: leader.defaults,
            conflicts: ExportConflicts::default(),
            started: Instant::now(),
            client,
            install,
            admin,
        }
    }

    fn handle_event(&mut self, source: usize, event: Event<DynamicObject>) {
        let list = self.lists.entry(source).or_default();
        match list.change(event, |object| ObjectKey::of(&object.metadata)) {
            Some(CacheChange::Set(key, object))
                if SOURCES[source].form == SourceForm::GatewayRoute
                    && !concerns_mesh(&object.data) =>
            {
                if self.objects.remove(&(source, key)).is_none() {
                    return;
                }
            }
            Some(CacheChange::Set(key, object)) => {
                let id = (source, key);
                let version = |object: &DynamicObject| (object.uid(), object.metadata.generation);
                if let Some(stored) = self.objects.get_mut(&id)
                    && version(&stored.object) == version(&object)
                    && translate::selector_annotations(&stored.object)
                        .eq(translate::selector_annotations(&object))
                {
                    // The generation is unchanged, so only status or metadata changed.
                    stored.object = object;
                    return;
                }
                tracing::debug!(
                    kind = SOURCES[source].kind,
                    object = id.1.service_name(),
                    generation = object.metadata.generation,
                    "an object changed"
                );
                self.objects.insert(id, TrackedObject::new(object));
            }
            Some(CacheChange::Remove(key)) => {
                tracing::debug!(
                    kind = SOURCES[source].kind,
                    object = key.service_name(),
                    "an object was deleted"
                );
                self.objects.remove(&(source, key));
            }
            Some(CacheChange::Retain(keys)) => {
                self.objects.retain(|(kind, key), _| *kind != source || keys.contains(key));
                self.complete.insert(source);
            }
            None => return,
        }
        self.is_changed = true;
    }

    fn handle_watch_error(&mut self, source: usize, error: &watcher::Error) {
        tracing::debug!(%error, kind = SOURCES[source].kind, "cannot watch objects");
        if let watcher::Error::InitialListFailed(kube::Error::Api(status)) = error
            && (status.code == 404
                || status.code == 403 && SOURCES[source].form != SourceForm::Document)
        {
            self.is_changed |= self.missing.insert(source);
        }
    }

    /// Lets a restored gateway start once all objects are applied. Rejected objects, and routes
    /// that cannot be listed, only delay that.
    async fn finish_restore(&mut self) -> kube::Result<()> {
        if self.has_finished_restore {
            return Ok(());
        }
        let is_late = self.started.elapsed() > LIST_TIMEOUT;
        let is_listed = |(index, source): (usize, &SourceKind)| {
            self.complete.contains(&index)
                || self.missing.contains(&index)
                || (source.is_route() && is_late)
        };
        let has_rejections = self.objects.values().any(|stored| stored.is_rejected);
        if SOURCES.iter().enumerate().all(is_listed) && (is_late || !has_rejections) {
            pending_restore::finish(&self.client, &self.install).await?;
            self.has_finished_restore = true;
        }
        Ok(())
    }

    /// Applies pending changes to the registry.
    async fn reconcile(&mut self) -> Result<(), ReconcileError> {
        if self.is_changed {
            self.resolve_routes();
        }
        self.record.prune().await?;
        let now = Instant::now();
        if self.is_changed || self.objects.values().any(|stored| stored.due <= now) {
            self.apply_objects().await?;
            self.is_changed = false;
        }
        self.finish_restore().await?;
        self.admit_proxies().await
    }

    /// Authorizes proxies for the exported services once these are listed. Until then the previous
    /// leader's authorization stays.
    async fn admit_proxies(&mut self) -> Result<(), ReconcileError> {
        let is_known = |source: &SourceKind| {
            let index = SOURCES.iter().position(|other| other.kind == source.kind);
            index.is_some_and(|index| self.complete.contains(&index))
        };
        // The lists never complete if the CRDs are missing.
        if (is_known(&EXPORT) && is_known(&SERVICE_EXPORT)) || self.started.elapsed() > LIST_TIMEOUT
        {
            self.proxies.admit(&self.exported).await?;
        }
        Ok(())
    }

    async fn apply_objects(&mut self) -> Result<(), ReconcileError> {
        let mut claims: BTreeMap<DocumentId, KubeObjectId> = BTreeMap::new();
        let mut documents = Vec::new();
        let mut outcomes = Vec::new();
        let now = Instant::now();
        for (id, stored) in &self.objects {
            let source = &SOURCES[id.0];
            let document = document_id(source, &stored.object);
            let is_due = stored.due <= now;
            let Some(object) = stored.resolved(source) else {
                // Keep what the previous leader applied until the route is resolved.
                claims.entry(document).or_insert_with(|| id.clone());
                continue;
            };
            let Some(spec) = spec(source, &object, &self.install.namespace).transpose() else {
                // A route without usable parents still needs its status updated.
                outcomes.extend(is_due.then(|| (id.clone(), ObjectOutcome::default())));
                continue;
            };
            let spec = match claims.get(&document) {
                None => self.check_exportable(id).and(spec),
                Some(first) => Err(conflict(&document, first)),
            };
            match spec {
                Ok(spec) if is_due => {
                    documents.push(PendingDocument {
                        object: id.clone(),
                        id: document.clone(),
                        spec,
                    });
                }
                Err(rejection) if is_due => {
                    outcomes.push((id.clone(), rejection.into()));
                }
                _ => {}
            }
            // The last accepted version stays until the object is fixed or deleted.
            claims.entry(document).or_insert_with(|| id.clone());
        }
        let gone = self.claim(&claims).await?;
        self.exported =
            claims.keys().filter(|id| id.kind == "Export").map(|id| id.name.clone()).collect();
        // Neither this nor a failed status update may block other objects.
        let mut failed = self.admit_proxies().await.err();
        outcomes.extend(self.apply(documents).await?);
        for (id, mut outcome) in outcomes {
            if let Some(TrackedObject { route: Some(route), .. }) = self.objects.get(&id) {
                outcome.unresolved = route.unresolved.clone();
            }
            let span =
                || log_span!("object", kind = SOURCES[id.0].kind, object = id.1.service_name());
            let updated = self.update_status(&id, &outcome).in_span(span).await;
            if let Some(stored) = self.objects.get_mut(&id) {
                stored.is_rejected = outcome.rejection.is_some();
                stored.reschedule(matches!(updated, Ok(true)) && outcome.is_settled());
            }
            failed = updated.err().or(failed);
        }
        let refusal = self.remove(gone).await?;
        if refusal.is_none() || self.started.elapsed() > LIST_TIMEOUT {
            self.finish_restore().await?;
        }
        refusal.or(failed).map_or(Ok(()), Err)
    }

    /// Records ownership before documents are applied, because unrecorded ones are never deleted.
    /// Returns the recorded documents that no object claims any more.
    async fn claim(
        &mut self,
        claims: &BTreeMap<DocumentId, KubeObjectId>,
    ) -> Result<Vec<DocumentId>, ReconcileError> {
        let claimed =
            claims.iter().map(|(id, object)| (id.clone(), SOURCES[object.0].plural.to_owned()));
        let origins = self.record.add(claimed.collect()).await?;
        let is_gone = |(id, origin): &(&DocumentId, &String)| {
            let source = SOURCES.iter().position(|source| source.plural == origin.as_str());
            !claims.contains_key(*id)
                && source.is_none_or(|source| self.complete.contains(&source))
                && !self.is_known_service(id)
        };
        Ok(origins.iter().filter(is_gone).map(|(id, _)| id.clone()).collect())
    }

    async fn apply(
        &self,
        mut documents: Vec<PendingDocument>,
    ) -> Result<Vec<(KubeObjectId, ObjectOutcome)>, ReconcileError> {
        let secrets = self.install.api::<Secret>(&self.client);
        for PendingDocument { object, id, spec } in &mut documents {
            if matches!(&*id.kind, "Link" | "Federation")
                && let Some(stored) = self.objects.get(object)
                && let Some(token) = invitations::token(&secrets, &stored.object).await?
            {
                spec.insert("token".to_owned(), token.into());
            }
        }
        let values: Vec<Value> =
            documents.iter().map(|pending| document(&pending.id, &pending.spec)).collect();
        let mut outcomes = apply::apply(&self.admin, &values).await?;
        for (PendingDocument { object: (source, key), id, .. }, outcome) in
            documents.iter().zip(&mut outcomes)
        {
            if outcome.rejection.is_none() {
                outcome.pending = invitations::pending(&self.admin, id).await?;
            }
            if SOURCES[*source].form == SourceForm::ServiceExport {
                outcome.pending = self.unavailable_reason(key);
                outcome.conflicts =
                    self.conflicts.get(&key.service_name()).cloned().unwrap_or_default();
            }
        }
        Ok(documents.into_iter().map(|pending| pending.object).zip(outcomes).collect())
    }

    /// Deletes documents whose objects are gone. Returns why one must stay for now, if any.
    async fn remove(
        &mut self,
        gone: Vec<DocumentId>,
    ) -> Result<Option<ReconcileError>, ReconcileError> {
        let mut refusal = None;
        for id @ DocumentId { kind, name } in &gone {
            match self
                .admin
                .send(Method::DELETE, &format!("/v1/resources/{kind}/{name}"), Vec::new())
                .await
            {
                Ok(_) => {
                    tracing::info!(
                        kind,
                        name,
                        "deleted from the registry: its Kubernetes object is gone"
                    )
                }
                Err(GatewayAdminError::Refused { reason, .. })
                    if reason == ReasonCode::ResourceUnknown
                        || reason == ReasonCode::InvalidRequest => {}
                // The service is deleted after its export.
                Err(GatewayAdminError::Refused { reason, .. })
                    if reason == ReasonCode::ServiceExported =>
                {
                    continue;
                }
                // A link that the federation made outlives an object that configured it.
                Err(error) if error.reason() == ReasonCode::LinkFederated => {}
                // This is retried, for example until there is another admitter, and must not block
                // the rest.
                Err(error @ GatewayAdminError::Refused { .. }) => {
                    refusal = Some(error.into());
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            self.record.mark_deleted(id.clone());
        }
        Ok(refusal)
    }
}

/// Rejects an object because `first` already claims the same document.
fn conflict(document: &DocumentId, first: &KubeObjectId) -> ObjectRejection {
    let kind = SOURCES[first.0].kind;
    let ObjectKey { namespace, name } = &first.1;
    let message = format!(
        "{kind} {namespace}/{name} already defines {} {}: delete one of them",
        document.kind, document.name
    );
    ObjectRejection::new("conflict", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resyncs_of_many_objects_are_spread_over_time() {
        let stored = |number: u32| {
            let object = json!({
                "apiVersion": "v1", "kind": "Service",
                "metadata": { "name": format!("service-{number}") }
            });
            let mut stored = TrackedObject::new(serde_json::from_value(object).unwrap());
            stored.reschedule(true);
            (stored.due.duration_since(Instant::now()) + Duration::from_millis(500)).as_secs()
        };
        let mut parts: BTreeMap<u64, usize> = BTreeMap::new();
        (0..1000).for_each(|number| *parts.entry(stored(number)).or_default() += 1);
        assert_eq!(parts.len(), RESYNC_SHARDS as usize, "{parts:?}");
        assert!(
            parts.iter().all(|(due, count)| (60..=120).contains(due) && *count < 150),
            "{parts:?}"
        );
    }
}
