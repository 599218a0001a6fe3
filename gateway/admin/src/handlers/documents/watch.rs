//! Watches the calls after a change, and undoes it if they get worse. This runs in a task of its
//! own, so it does not depend on the client.

use super::execute::{self, PartialApply};
use super::planning::{PlannedApply, current_context};
use super::request::ApplyError;
use super::reversal::{has_changed_again, reverse_request};
use crate::authorize::AdminPrincipal;
use crate::change_verdict::{CallBaseline, ChangeVerdict};
use crate::error::ApiError;
use crate::extract::{AuditActor, PathParam};
use crate::traffic::compute;
use axum::http::StatusCode;
use axum::{Extension, Json};
use causeway_api::text::{join_limited, pluralize};
use causeway_api::{
    ApplyAction, ChangeWatchInfo, ChangeWatchState, DocumentChange, WATCH_AUTHOR_PREFIX,
};
use causeway_documents::{DocumentPlan, simulate, status_to_keep, stored_kind};
use causeway_gateway_state::GatewayState;
use causeway_model::ReasonCode;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Statistics lag by up to this time, which is added to each watch.
const REPORT_DELAY: Duration = Duration::from_secs(4);
/// Maximum number of running watches of one credential.
const MAX_PER_CREDENTIAL: usize = 8;
/// The same for all credentials that are limited to namespaces, and again for all others.
const MAX_RUNNING: usize = 32;
/// The number of watches whose state is kept.
const MAX_KEPT: usize = 256;

struct WatchRecord {
    id: String,
    owner: AdminPrincipal,
    info: ChangeWatchInfo,
}

impl WatchRecord {
    fn is_running(&self) -> bool {
        self.info.state == ChangeWatchState::Watching
    }
}

/// The running and the latest finished watches of this gateway. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct ChangeWatches(Arc<Mutex<VecDeque<WatchRecord>>>);

impl ChangeWatches {
    fn lock(&self) -> MutexGuard<'_, VecDeque<WatchRecord>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the ID of the new watch.
    fn add(&self, owner: &AdminPrincipal) -> Result<String, ApiError> {
        let mut records = self.lock();
        let running = records.iter().filter(|record| {
            record.is_running() && record.owner.scope.is_limited() == owner.scope.is_limited()
        });
        let own = running.clone().filter(|record| record.owner == *owner).count();
        if own >= MAX_PER_CREDENTIAL || running.count() >= MAX_RUNNING {
            let message = format!(
                "this gateway watches {MAX_PER_CREDENTIAL} changes per credential and \
                 {MAX_RUNNING} in all: nothing was changed; try again when one has ended"
            );
            return Err(ApiError::new(StatusCode::CONFLICT, ReasonCode::LimitReached, message));
        }
        if records.len() >= MAX_KEPT
            && let Some(oldest) = records.iter().position(|record| !record.is_running())
        {
            records.remove(oldest);
        }
        let id = format!("{:016x}", rand::random::<u64>());
        let info = ChangeWatchInfo { state: ChangeWatchState::Watching, message: String::new() };
        records.push_back(WatchRecord { id: id.clone(), owner: owner.clone(), info });
        Ok(id)
    }
}

pub(in crate::handlers) async fn show(
    Extension(operator): Extension<AdminPrincipal>,
    Extension(watches): Extension<ChangeWatches>,
    PathParam(id): PathParam,
) -> Result<Json<ChangeWatchInfo>, ApiError> {
    let records = watches.lock();
    let own = records.iter().find(|record| record.id == id && record.owner == operator);
    own.map(|record| Json(record.info.clone())).ok_or_else(|| {
        let message = "this gateway has no such watch of your credential: a watch stays on the \
            gateway that applied the change, and ends if that stops";
        ApiError::from_reason(ReasonCode::WatchUnknown, message)
    })
}

/// One watched change.
pub(super) struct ChangeWatch {
    state: GatewayState,
    actor: AuditActor,
    operator: AdminPrincipal,
    watches: ChangeWatches,
    id: String,
    duration: Duration,
    changes: Arc<[DocumentChange]>,
    baseline: Arc<CallBaseline>,
}

impl ChangeWatch {
    /// Records the calls so far. `None` if `planned` asks for no watch, or changes nothing.
    pub(super) async fn prepare(
        state: &GatewayState,
        actor: &AuditActor,
        operator: &AdminPrincipal,
        watches: &ChangeWatches,
        planned: &PlannedApply,
    ) -> Result<Option<Self>, ApiError> {
        let Some(seconds) = planned.request.watch_seconds else { return Ok(None) };
        if let Some(excess) = planned.excess() {
            return Err(ApiError::invalid("watch_seconds", excess));
        }
        let changes = reversible_changes(planned);
        if changes.is_empty() {
            return Ok(None);
        }
        let scope = operator.scope.clone();
        let watched = changes.clone();
        let baseline = compute(state, move |state| CallBaseline::new(state, scope, &watched)).await;
        Ok(Some(Self {
            id: watches.add(operator)?,
            state: state.clone(),
            actor: actor.clone(),
            operator: operator.clone(),
            watches: watches.clone(),
            duration: Duration::from_secs(seconds.into()),
            changes,
            baseline: Arc::new(baseline),
        }))
    }

    pub(super) fn id(&self) -> String {
        self.id.clone()
    }

    /// Executes `plans`, and leaves the watch running, also over a part of them.
    pub(super) async fn execute(
        self,
        plans: Vec<DocumentPlan>,
    ) -> Result<Result<(), Box<PartialApply>>, ApiError> {
        let (result_tx, result_rx) = oneshot::channel();
        let tasks = self.state.tasks.clone();
        let stop = tasks.token();
        let work = async move {
            let _ = result_tx.send(execute::execute(&self.state, &self.actor, plans).await);
            let info = self.decide().await;
            let by = &self.actor.name;
            tracing::info!(by, state = ?info.state, "a watched change: {}", info.message);
            let mut records = self.watches.lock();
            if let Some(record) = records.iter_mut().find(|record| record.id == self.id) {
                record.info = info;
            }
        };
        tasks.spawn("watched change", async move {
            stop.run_until_cancelled(Box::pin(work)).await;
        });
        result_rx.await.map_err(|_| {
            let message = "the gateway is stopping: compare with `causeway diff`, and apply again";
            ApiError::from_reason(ReasonCode::NotReady, message)
        })
    }

    async fn decide(&self) -> ChangeWatchInfo {
        let applied_at = self.state.telemetry.now();
        // Time for which this gateway is paused does not count.
        let mut left = self.duration + REPORT_DELAY;
        let (state, message) = loop {
            sleep(CHECK_INTERVAL).await;
            left = left.saturating_sub(CHECK_INTERVAL);
            let baseline = self.baseline.clone();
            match compute(&self.state, move |state| baseline.judge(state, applied_at)).await {
                ChangeVerdict::Worse(harm) => match self.undo().await {
                    Ok(()) => break (ChangeWatchState::Undone, harm),
                    Err(cause) => break (ChangeWatchState::UndoFailed, format!("{harm}; {cause}")),
                },
                _ if !left.is_zero() => {}
                ChangeVerdict::Stopped(expected) => {
                    let message = format!(
                        "about {expected} affected calls were due, and hardly any were seen"
                    );
                    break (ChangeWatchState::CallsStopped, message);
                }
                ChangeVerdict::Unharmed(calls) => {
                    let message = format!("{} fared as before", pluralize(calls, "affected call"));
                    break (ChangeWatchState::Kept, message);
                }
                ChangeVerdict::Unknown => {
                    let message = "there were too few affected calls to judge it".to_owned();
                    break (ChangeWatchState::Unverified, message);
                }
            }
        };
        ChangeWatchInfo { state, message }
    }

    /// Restores the earlier versions, except over somebody's later change. Returns what remains.
    async fn undo(&self) -> Result<(), String> {
        let actor = AuditActor::named(&format!("{WATCH_AUTHOR_PREFIX}{}", self.actor.name));
        let failed = |error: ApplyError| {
            let rules = error.problem.mistakes.iter().map(|mistake| &mistake.rule);
            let causes = std::iter::once(&error.problem.message).chain(rules);
            format!("the undo failed: {}", join_limited(causes, 4, ": "))
        };
        let context = current_context(&self.state, &actor, Arc::default()).await;
        let context = context.map_err(|error| failed(error.into()))?;
        let (later, own): (Vec<_>, Vec<_>) = (self.changes.iter().cloned())
            .partition(|change| has_changed_again(&context.catalog, change));
        let operator = self.operator.clone();
        let planned = compute(&self.state, move |state| {
            PlannedApply::new(state, &operator, context, reverse_request(&own, false)?)
        });
        let plans = planned.await.map_err(failed)?.plans;
        let executed = execute::execute(&self.state, &actor, plans).await;
        executed.map_err(|partial| failed(partial.error.into()))?;
        let names = later.iter().map(|change| format!("{} {}", change.kind, change.name));
        match join_limited(names, 5, ", ") {
            none if none.is_empty() => Ok(()),
            names => Err(format!("these have changed again, and were left alone: {names}")),
        }
    }
}

/// The versions before and after `planned`. New links and memberships are left out: they have used
/// up their tokens.
fn reversible_changes(planned: &PlannedApply) -> Arc<[DocumentChange]> {
    let after = simulate(&planned.context, &planned.plans);
    let changes = planned.changed().filter_map(|plan| {
        let kind = stored_kind(plan.kind)?;
        let is_deleted = plan.action == ApplyAction::Deleted;
        let catalog = &planned.context.catalog;
        Some(DocumentChange {
            status: if is_deleted { status_to_keep(catalog, plan.kind, &plan.name) } else { None },
            before: kind.spec(catalog, &plan.name),
            after: kind.spec(&after, &plan.name),
            kind: plan.kind.to_owned(),
            name: plan.name.clone(),
            ..DocumentChange::default()
        })
    });
    changes.filter(|change| change.before != change.after).collect()
}
