//! Syncs Kubernetes objects to the registry: policies, routes, exports, links and attestors, from
//! Causeway's own kinds, the Gateway API and the Multi-Cluster Services API.
//!
//! Services in the mesh are synced too, with their Kubernetes ports.
//!
//! `translate.rs` and `gateway_api.rs` convert objects to documents, `claims.rs` decides which of
//! them count, and `round.rs` applies those. `conditions.rs` builds the status, and `ownership.rs`
//! records which documents to delete with their object.

mod apply;
mod claims;
mod closed_targets;
pub(crate) mod conditions;
pub(crate) mod gateway_api;
pub(crate) mod grants;
mod invitations;
pub(crate) mod object_status;
mod ownership;
mod placeholders;
mod proxy_admission;
pub(crate) mod references;
mod round;
pub(crate) mod route_spec;
mod routes;
mod services;
mod status_update;
mod tracked_object;
pub(crate) mod translate;
mod validation;

pub(crate) use apply::rejected;
pub(crate) use validation::valid_document;

use crate::admin::GatewayAdminApi;
use crate::api_client::{watch_backoff, watch_config};
use crate::clusterset::ExportConflicts;
use crate::error_chain::with_causes;
use crate::events::EventRecorder;
use crate::install_scope::InstallScope;
use crate::kinds::{EXPORT, SERVICE_EXPORT, SOURCES, SourceForm, SourceKind};
use crate::list_tracker::{CacheChange, ListTracker};
use crate::object_key::ObjectKey;
use crate::pending_restore;
use crate::pods::DeclaredSnapshot;
use crate::quota::QuotaRules;
use crate::reconcile::{LeaderContext, ReconcileError};
use crate::rejections::{RejectionLog, RejectionSource};
use closed_targets::ClosingDocuments;
use conditions::concerns_mesh;
use futures_util::StreamExt;
use futures_util::stream::select_all;
use grants::ReferenceGrants;
use kube::core::DynamicObject;
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use ownership::OwnershipRecord;
use proxy_admission::ProxyAdmission;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracked_object::{KubeObjectId, TrackedObject};

/// How long changes are batched.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Interval between checks for due objects.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for the initial list of exports.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);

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
    /// Whether the last round has left work for the next.
    has_backlog: bool,
    /// The services that objects export, first those that need proxies most.
    exported: Vec<String>,
    /// What closes the targets of rejected policies in the registry, and when it was applied.
    closing: (ClosingDocuments, Instant),
    rejections: RejectionLog,
    record: OwnershipRecord,
    proxies: ProxyAdmission,
    services: DeclaredSnapshot,
    grants: ReferenceGrants,
    quotas: QuotaRules,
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
                let is_busy = resources.has_backlog && !failed;
                next = Instant::now() + if is_busy { DEBOUNCE } else { CHECK_INTERVAL };
            }
        }
    }
}

impl Drop for ResourceReconciler {
    /// The next leader reports them.
    fn drop(&mut self) {
        self.rejections.set(RejectionSource::Documents, BTreeSet::new());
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
            has_backlog: false,
            exported: Vec::new(),
            closing: (ClosingDocuments::new(), Instant::now()),
            rejections: leader.rejections.clone(),
            record: OwnershipRecord::new(client.clone(), install.clone(), backed_up),
            proxies: ProxyAdmission::new(leader),
            services: None,
            grants: ReferenceGrants::new(leader.reference_grants),
            quotas: leader.quotas.clone(),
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
        if self.has_finished_restore || self.has_backlog {
            return Ok(());
        }
        let is_late = self.started.elapsed() > LIST_TIMEOUT;
        let is_listed = |(index, source): (usize, &SourceKind)| {
            self.complete.contains(&index)
                || self.missing.contains(&index)
                || (source.is_route() && is_late)
        };
        let has_rejections = self.objects.values().any(|stored| stored.rejection.is_some());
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
        let is_due = self.objects.values().any(|stored| stored.due <= now);
        if self.is_changed || self.has_backlog || is_due {
            self.run_round().await?;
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
}

#[cfg(test)]
mod tests;
