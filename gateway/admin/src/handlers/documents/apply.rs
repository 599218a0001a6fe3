//! `/v1/apply`: plans a request, and then previews or executes it.

use super::execute::{self, PartialApply};
use super::planning::{PlannedApply, current_context};
use super::request::{ApplyError, ParsedApply, parse_apply_request};
use super::watch::{ChangeWatch, ChangeWatches};
use crate::authorize::AdminPrincipal;
use crate::call_preview::CallPreview;
use crate::error::ApiError;
use crate::extract::AuditActor;
use crate::name_check::NameChecker;
use crate::request_limits::RequestWorker;
use crate::rollback_guard::RollbackGuard;
use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use causeway_api::{AppliedDocument, ApplyProgress, ApplyResponse};
use causeway_gateway_state::GatewayState;
use causeway_model::ReasonCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Who applies documents, and with which resources.
pub(super) struct ApplyClient {
    pub(super) state: GatewayState,
    pub(super) actor: AuditActor,
    pub(super) operator: AdminPrincipal,
    pub(super) worker: RequestWorker,
}

pub(in crate::handlers) async fn apply(
    State(state): State<GatewayState>,
    actor: AuditActor,
    Extension(operator): Extension<AdminPrincipal>,
    Extension(worker): Extension<RequestWorker>,
    Extension(watches): Extension<ChangeWatches>,
    body: Bytes,
) -> Result<Response, ApplyError> {
    let request = worker.run(|| parse_apply_request(body)).await??;
    ApplyClient { state, actor, operator, worker }.apply(request, &watches).await
}

impl ApplyClient {
    pub(super) async fn apply(
        self,
        request: ParsedApply,
        watches: &ChangeWatches,
    ) -> Result<Response, ApplyError> {
        let (mut planned, mut preview) = self.plan(request).await?;
        let Self { state, actor, operator, worker } = self;
        let dry_run = planned.request.dry_run;
        let deletions = planned.deletion_results(planned.context.catalog.clone());
        let mut response = ApplyResponse { preview: preview.info.take(), ..Default::default() };
        let mut executed = Ok(());
        if !dry_run {
            planned.authorize(&operator)?;
            if let Some((_, error)) = planned.ending_rollback(actor.rollback) {
                return Err(error.into());
            }
            let watch = ChangeWatch::prepare(&state, &actor, &operator, watches, &planned).await?;
            let plans = std::mem::take(&mut planned.plans);
            response.watch = watch.as_ref().map(ChangeWatch::id);
            executed = match watch {
                Some(watch) => watch.execute(plans).await?,
                None => execute::execute(&state, &actor, plans).await,
            };
        }
        let PlannedApply { request, context, .. } = planned;
        let names = NameChecker::with_pending(&state, context.batch).within(&operator.scope);
        let results = request.batch.into_results(context.catalog).chain(deletions);
        let results = results.map(move |mut result| {
            if let Some(spec) = &result.after {
                result.warnings = names.check_document(&result.kind, &result.name, spec);
            }
            result.warnings.extend(preview.take_warnings(&result.kind, &result.name));
            if dry_run {
                return result;
            }
            AppliedDocument { state: ApplyProgress::Done, before: None, after: None, ..result }
        });
        Ok(match executed {
            Ok(()) => worker.respond_with_list(response, "documents", results).await?,
            Err(partial) => report_failure(worker, *partial, results).await?,
        })
    }

    /// The preview is empty unless it is a dry run.
    async fn plan(&self, request: ParsedApply) -> Result<(PlannedApply, CallPreview), ApplyError> {
        let cancellation = CancelPlanningOnDrop(Arc::default());
        let context = current_context(&self.state, &self.actor, cancellation.0.clone()).await?;
        let state = self.state.clone();
        let operator = self.operator.clone();
        let planning = self.worker.run(move || {
            let planned = PlannedApply::new(&state, &operator, context, request)?;
            if !planned.request.dry_run {
                return Ok((planned, CallPreview::default()));
            }
            let mut preview = planned.preview(&state, &operator);
            if let Some((plan, error)) = planned.ending_rollback(RollbackGuard::of(&state)) {
                let reason = ReasonCode::EndsRollback.as_str();
                preview.warn((plan.kind, &plan.name), reason, "", error.problem.message);
            }
            Ok((planned, preview))
        });
        planning.await?
    }
}

/// Ends the planning for a client that has left.
struct CancelPlanningOnDrop(Arc<AtomicBool>);

impl Drop for CancelPlanningOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

async fn report_failure(
    worker: RequestWorker,
    PartialApply { error, states, done }: PartialApply,
    results: impl Iterator<Item = AppliedDocument> + Send + 'static,
) -> Result<Response, ApiError> {
    let results = results.zip(states).map(move |(result, state)| {
        let done = if state == ApplyProgress::Failed { done.clone() } else { Vec::new() };
        AppliedDocument { state, done, ..result }
    });
    let ApplyError { status, problem } = error.into();
    Ok((status, worker.respond_with_list(problem, "documents", results).await?).into_response())
}
