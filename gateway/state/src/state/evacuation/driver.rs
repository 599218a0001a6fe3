//! Ramps, expires and rolls back evacuations while this gateway leads the registry.
//!
//! Each step is a commit, so a new leader continues from there, and a ramp stops while the registry
//! could not undo it. Without an evacuation, no timer runs.

use super::supervisor::EvacuationSupervisor;
use crate::ClusterPeers;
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
/// With more evacuations, checks are less frequent, because linked clusters limit their answers.
const CHECKS_PER_INTERVAL: usize = 4;

/// Keeps one task running for each current evacuation, until shutdown.
pub(crate) async fn run(state: GatewayState, peers: ClusterPeers) {
    let mut watch = state.replica.registry.watch();
    let stop = state.tasks.token();
    let mut running = BTreeMap::new();
    loop {
        let catalog = watch.borrow_and_update().clone();
        let mut before = std::mem::take(&mut running);
        for record in catalog.evacuations().filter(|record| !record.is_over()) {
            let guard = before.remove(&record.generation).unwrap_or_else(|| {
                let end = stop.child_token();
                let work = drive(state.clone(), peers.clone(), record.clone());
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

async fn drive(state: GatewayState, peers: ClusterPeers, record: EvacuationRecord) {
    tokio::join!(ramp(&state.replica, &record), supervise(&state, &peers, &record));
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

/// Checks the services, and undoes the evacuation when it expires or fails as a whole.
async fn supervise(state: &GatewayState, peers: &ClusterPeers, record: &EvacuationRecord) {
    let replica = &state.replica;
    if record.undone.is_some() {
        return;
    }
    let began = Instant::now();
    let mut leading = None;
    loop {
        if !replica.is_leader() {
            leading = None;
        } else if record.settings.expires_at.is_some_and(|at| at <= unix_now()) {
            undo(replica, record, UndoCause::Expired).await;
        } else {
            let mut supervisor = match leading.take() {
                Some(supervisor) => supervisor,
                None => Box::pin(EvacuationSupervisor::new(state, record)).await,
            };
            let current =
                EvacuationRecord { percent: current_percent(replica, record), ..record.clone() };
            if let Some(why) = Box::pin(supervisor.check(peers, &current, began.elapsed())).await {
                undo(replica, record, UndoCause::RolledBack(why)).await;
            }
            leading = Some(supervisor);
        }
        sleep(check_interval(replica)).await;
    }
}

fn check_interval(replica: &ClusterReplica) -> Duration {
    let checked = replica.catalog().evacuations().filter(|record| record.undone.is_none()).count();
    CHECK_INTERVAL * u32::try_from(checked.div_ceil(CHECKS_PER_INTERVAL).max(1)).unwrap_or(1)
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
