//! One round of changes to the registry, in which every namespace gets a turn.

use super::claims::DocumentClaims;
use super::conditions::ObjectOutcome;
use super::tracked_object::{KubeObjectId, ObjectValidity, RESYNC_INTERVAL};
use super::translate::{DocumentId, document, document_id, spec};
use super::{LIST_TIMEOUT, ResourceReconciler, apply, closed_targets, invitations};
use crate::admin::GatewayAdminError;
use crate::kinds::{SOURCES, SourceForm};
use crate::object_key::ObjectKey;
use crate::quota::namespace_of;
use crate::reconcile::ReconcileError;
use crate::rejections::{RejectedObject, RejectionSource};
use causeway_model::{ReasonCode, interleave};
use causeway_runtime::{InSpan, log_span};
use http::Method;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum number of objects that a round applies for one namespace, and of documents that it
/// deletes. Each can take a request, for which all other namespaces wait.
const MAX_PER_NAMESPACE: usize = 16;

/// A document to apply, and the object that it comes from.
struct PendingDocument {
    object: KubeObjectId,
    id: DocumentId,
    spec: Map<String, Value>,
}

type Outcomes = Vec<(KubeObjectId, ObjectOutcome)>;

impl ResourceReconciler {
    pub(super) async fn run_round(&mut self) -> Result<(), ReconcileError> {
        let recorded = self.record.read().await?;
        let mut claims = DocumentClaims::new(&self.objects, &recorded, &self.quotas);
        self.exclude(&mut claims);
        let (due, waiting) = self.due_objects();
        self.has_backlog = !waiting.is_empty();
        let (documents, mut outcomes) = self.translate(due);
        // Ownership is recorded first, because unrecorded documents are never deleted.
        let origin = |(id, object): (&DocumentId, &KubeObjectId)| {
            (id.clone(), SOURCES[object.0].plural.to_owned())
        };
        let origins = self.record.add(claims.owners.iter().map(origin).collect()).await?;
        self.exported = self.exported_services(&claims);
        // Neither this nor a failed status update may block other objects.
        let mut failed = self.admit_proxies().await.err();
        outcomes.extend(self.apply(documents).await?);
        for (id, outcome) in &outcomes {
            if let Some(stored) = self.objects.get_mut(id) {
                stored.rejection.clone_from(&outcome.rejection);
            }
        }
        let closed = self.close_rejected_targets().await;
        self.report_rejections();
        failed = self.write_statuses(outcomes).await.err().or(failed);
        let is_gone = |(id, origin): &(DocumentId, String)| {
            let source = SOURCES.iter().position(|source| source.plural == origin.as_str());
            !claims.owners.contains_key(id)
                && !self.closing.0.contains_key(id)
                && source.is_none_or(|source| self.complete.contains(&source))
                && !self.is_known_service(id)
                // its replacement may be among them
                && !waiting.contains(namespace_of(&id.name))
        };
        let gone = origins.into_iter().filter(is_gone).map(|(id, _)| id).collect();
        closed?;
        let refusal = self.remove(gone).await?;
        if refusal.is_none() || self.started.elapsed() > LIST_TIMEOUT {
            self.finish_restore().await?;
        }
        refusal.or(failed).map_or(Ok(()), Err)
    }

    /// Takes the rejections of `claims`. An object whose verdict changes is due.
    fn exclude(&mut self, claims: &mut DocumentClaims) {
        for (id, stored) in &mut self.objects {
            let excluded = claims.rejections.remove(id);
            if std::mem::replace(&mut stored.excluded, excluded) != stored.excluded {
                stored.due = Instant::now();
            }
        }
    }

    /// The objects of this round, and the namespaces that have more.
    fn due_objects(&self) -> (Vec<KubeObjectId>, BTreeSet<Arc<str>>) {
        let now = Instant::now();
        let mut due: Vec<_> = self.objects.iter().filter(|(_, one)| one.due <= now).collect();
        due.retain(|(id, stored)| {
            !matches!(stored.validity(&SOURCES[id.0], &self.quotas), ObjectValidity::Unresolved)
        });
        // a service must not be exported before its policies apply
        due.sort_by_key(|(id, stored)| (!SOURCES[id.0].kind.ends_with("Policy"), stored.due));
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        let mut taken = Vec::new();
        let mut waiting = BTreeSet::new();
        for (id, _) in due {
            let count = counts.entry(&id.1.namespace).or_default();
            *count += 1;
            if *count <= MAX_PER_NAMESPACE {
                taken.push(id.clone());
            } else {
                waiting.insert(Arc::clone(&id.1.namespace));
            }
        }
        (taken, waiting)
    }

    /// The documents of the objects in `due`, and the outcomes of those without one.
    fn translate(&self, due: Vec<KubeObjectId>) -> (Vec<PendingDocument>, Outcomes) {
        let mut documents = Vec::new();
        let mut outcomes = Vec::new();
        for id in due {
            let source = &SOURCES[id.0];
            let Some(stored) = self.objects.get(&id) else { continue };
            let Some(object) = stored.resolved(source) else { continue };
            let translated = match stored.excluded.clone() {
                Some(rejection) => Err(rejection),
                None => {
                    self.check_exportable(&id).and(spec(source, &object, &self.install.namespace))
                }
            };
            match translated {
                Ok(Some(spec)) => {
                    let document = document_id(source, &object);
                    documents.push(PendingDocument { object: id, id: document, spec });
                }
                // A route without usable parents still needs its status updated.
                Ok(None) => outcomes.push((id, ObjectOutcome::default())),
                Err(rejection) => outcomes.push((id, rejection.into())),
            }
        }
        (documents, outcomes)
    }

    fn exported_services(&self, claims: &DocumentClaims) -> Vec<String> {
        let exports = claims.owners.keys().filter(|id| id.kind == "Export");
        let is_meshed = |name: &String| {
            let key = ObjectKey::from_service_name(name);
            let service = self.services.as_ref().zip(key).and_then(|(all, key)| all.get(&key));
            service.is_some_and(|service| service.is_meshed)
        };
        let (meshed, plain) = exports.map(|id| id.name.clone()).partition(is_meshed);
        [plain, meshed].map(|names: Vec<_>| interleave(names, |name| namespace_of(name))).concat()
    }

    async fn apply(&self, mut documents: Vec<PendingDocument>) -> Result<Outcomes, ReconcileError> {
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
        for (PendingDocument { object: (source, key), id, spec }, outcome) in
            documents.iter().zip(&mut outcomes)
        {
            if outcome.rejection.is_none() {
                outcome.pending = invitations::pending(&self.admin, id).await?;
            }
            if id.kind == "AccessPolicy" {
                outcome.unenforced = self.unenforced_reason(spec);
            }
            if SOURCES[*source].form == SourceForm::ServiceExport {
                outcome.pending = self.unavailable_reason(key);
                outcome.conflicts =
                    self.conflicts.get(&key.service_name()).cloned().unwrap_or_default();
            }
        }
        Ok(documents.into_iter().map(|pending| pending.object).zip(outcomes).collect())
    }

    /// Applies the documents that stand in for rejected policies, if they have changed.
    async fn close_rejected_targets(&mut self) -> Result<(), ReconcileError> {
        if !self.quotas.keeps_room() {
            return Ok(());
        }
        let rejected = self.objects.iter().filter(|(_, stored)| {
            let rejection = stored.excluded.as_ref().or(stored.rejection.as_ref());
            rejection.is_some_and(|rejection| !rejection.is_transient)
        });
        let documents =
            closed_targets::documents(rejected.map(|(id, one)| (SOURCES[id.0].kind, &one.object)));
        if documents == self.closing.0 && self.closing.1.elapsed() < RESYNC_INTERVAL {
            return Ok(());
        }
        let origin = |id: &DocumentId| {
            let source = SOURCES.iter().find(|source| source.kind == id.kind)?;
            Some((id.clone(), source.plural.to_owned()))
        };
        self.record.add(documents.keys().filter_map(origin).collect()).await?;
        let values: Vec<Value> = documents.iter().map(|(id, spec)| document(id, spec)).collect();
        let outcomes = apply::apply(&self.admin, &values).await?;
        let mut is_applied = true;
        for (id, outcome) in documents.keys().zip(outcomes) {
            let Some(rejection) = outcome.rejection else { continue };
            is_applied &= !rejection.is_transient;
            let DocumentId { kind, name } = id;
            tracing::warn!(
                kind,
                name,
                "cannot close the target of a rejected policy: {}",
                rejection.message
            );
        }
        let now = Instant::now();
        let outdated = now.checked_sub(RESYNC_INTERVAL).unwrap_or(now);
        self.closing = (documents, if is_applied { now } else { outdated });
        Ok(())
    }

    fn report_rejections(&self) {
        let rejected = self.objects.iter().filter_map(|((source, key), stored)| {
            let message = stored.excluded.as_ref().or(stored.rejection.as_ref())?.message.clone();
            Some(RejectedObject { kind: SOURCES[*source].kind, key: key.clone(), message })
        });
        self.rejections.set(RejectionSource::Documents, rejected.collect());
    }

    /// Writes all of them, and then returns an error if there was one.
    async fn write_statuses(&mut self, outcomes: Outcomes) -> Result<(), ReconcileError> {
        let mut failed = None;
        for (id, mut outcome) in outcomes {
            if let Some(route) = self.objects.get(&id).and_then(|stored| stored.route()) {
                outcome.unresolved = route.unresolved.clone();
            }
            let span =
                || log_span!("object", kind = SOURCES[id.0].kind, object = id.1.service_name());
            let updated = self.update_status(&id, &outcome).in_span(span).await;
            if let Some(stored) = self.objects.get_mut(&id) {
                let is_settled = outcome.is_settled() || stored.excluded.is_some();
                stored.reschedule(matches!(updated, Ok(true)) && is_settled);
            }
            failed = updated.err().or(failed);
        }
        failed.map_or(Ok(()), Err)
    }

    /// Deletes documents whose objects are gone. Returns why one must stay for now, if any.
    async fn remove(
        &mut self,
        mut gone: Vec<DocumentId>,
    ) -> Result<Option<ReconcileError>, ReconcileError> {
        // a service must not lose its policies before its export
        gone.sort_by_key(|id| id.kind != "Export");
        let gone = interleave(gone, |id| namespace_of(&id.name));
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        let mut refusal = None;
        for id @ DocumentId { kind, name } in &gone {
            let count = counts.entry(namespace_of(name)).or_default();
            if *count == MAX_PER_NAMESPACE {
                self.has_backlog = true;
                continue;
            }
            let path = format!("/v1/resources/{kind}/{name}");
            match self.admin.send(Method::DELETE, &path, Vec::new()).await {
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
            if kind == "Export" {
                self.remove_placeholder(name).await?;
            }
            *count += 1;
            self.record.mark_deleted(id.clone());
        }
        Ok(refusal)
    }
}
