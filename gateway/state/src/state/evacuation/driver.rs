//! Ramps, expires and rolls back evacuations while this gateway leads the registry.
//!
//! Each step is a commit, so a new leader continues from there, and a ramp stops while the registry
//! could not undo it. Without an evacuation, no timer runs.

use super::observation::observe_fleet;
use super::rollback::{RollbackCheck, WINDOW};
use crate::state::GatewayState;
use crate::state::replica::ClusterReplica;
use causeway_catalog::{AdvanceEvacuation, EvacuationRecord, UndoCause, UndoEvacuation};
use causeway_runtime::clock::unix_now;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::{MissedTickBehavior, interval, sleep};

/// The number of steps of a ramp. Each one updates the sidecars of the affected services.
const STEPS: u8 = 10;
/// How often errors and the expiry are checked, which is the resolution of the statistics.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps one task running for each current evacuation, until shutdown.
pub(crate) async fn run(state: GatewayState) {
    let mut watch = state.replica.registry.watch();
    let stop = state.tasks.token();
    let mut running = BTreeMap::new();
    loop {
        let catalog = watch.borrow_and_update().clone();
        let mut before = std::mem::take(&mut running);
        for record in catalog.evacuations().filter(|record| !record.is_over()) {
            let guard = before.remove(&record.generation).unwrap_or_else(|| {
                let end = stop.child_token();
                let work = drive(state.clone(), record.clone());
                let guard = end.clone().drop_guard();
                state.tasks.spawn("evacuation", async move {
                    end.run_until_cancelled(Box::pin(work)).await;
                });
                guard
            });
            running.insert(record.generation, guard);
        }
        drop((before, catalog));
        if !matches!(stop.run_until_cancelled(watch.changed()).await, Some(Ok(()))) {
            return;
        }
    }
}

async fn drive(state: GatewayState, record: EvacuationRecord) {
    tokio::join!(ramp(&state.replica, &record), supervise(&state, &record));
}

fn current_percent(replica: &ClusterReplica, record: &EvacuationRecord) -> u8 {
    replica.catalog().evacuation(&record.settings.scope).map_or(0, |current| current.percent)
}

fn actor(replica: &ClusterReplica) -> String {
    format!("gateway {}", replica.node.id())
}

async fn ramp(replica: &ClusterReplica, record: &EvacuationRecord) {
    let settings = &record.settings;
    let generation = record.generation;
    let mut steps =
        interval(Duration::from_secs(settings.ramp_seconds.max(1).into()) / u32::from(STEPS));
    steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    steps.reset();
    while current_percent(replica, record) != record.final_percent() {
        steps.tick().await;
        if replica.is_leader() {
            let percent = match record.undone {
                None => current_percent(replica, record).saturating_add(100 / STEPS),
                Some(_) => current_percent(replica, record).saturating_sub(100 / STEPS),
            };
            let step = AdvanceEvacuation { scope: settings.scope.clone(), generation, percent };
            // A step that fails is repeated at the next tick.
            let _ = replica.propose(&actor(replica), step).await;
        }
    }
}

/// Undoes the evacuation when it expires or errors rise.
async fn supervise(state: &GatewayState, record: &EvacuationRecord) {
    let replica = &state.replica;
    let settings = &record.settings;
    let own = replica.node.cluster().id;
    let limit = settings.max_error_increase;
    let mut check = limit.map(|limit| RollbackCheck::new(own, &settings.baseline, limit));
    if record.undone.is_some() || check.is_none() && settings.expires_at.is_none() {
        return;
    }
    let began = Instant::now();
    loop {
        if replica.is_leader() {
            if settings.expires_at.is_some_and(|at| at <= unix_now()) {
                undo(replica, record, UndoCause::Expired).await;
            } else if let Some(check) = &mut check {
                let elapsed = u32::try_from(began.elapsed().as_secs()).unwrap_or(WINDOW);
                let observed =
                    observe_fleet(state, &settings.scope, elapsed.clamp(4, WINDOW)).await;
                let percent = current_percent(replica, record);
                if let Some((cluster, what)) = check.judge(Instant::now(), percent, &observed) {
                    let why = format!("{what}, as seen in {}", replica.cluster_name(cluster));
                    undo(replica, record, UndoCause::RolledBack(why)).await;
                }
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn undo(replica: &ClusterReplica, record: &EvacuationRecord, cause: UndoCause) {
    let undo = UndoEvacuation {
        scope: record.settings.scope.clone(),
        generation: Some(record.generation),
        ramp_seconds: (cause != UndoCause::Expired).then_some(0),
        cause,
    };
    tracing::warn!("undoing the evacuation of {undo}");
    if let Err(error) = replica.propose(&actor(replica), undo).await {
        tracing::warn!(
            reason = error.reason().as_str(),
            "the evacuation is not undone yet: {error}"
        );
    }
}
