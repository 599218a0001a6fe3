//! A workload is never declared gone while a gateway reports it as attached, or during the grace
//! period of its dead gateway, unless another gateway has lost it too.

use super::{Invariant, Verdict, Violation};
use crate::world::{Addr, Workload, World};
use causeway_model::WorkloadId;
use std::time::Duration;

/// How long two gateways must be undisturbed before their presence must be in sync.
pub(crate) const CALM: Duration = Duration::from_secs(2);
/// The grace period of a dead gateway, minus a margin for one tick.
pub(crate) const GRACE: Duration = Duration::from_millis(4900);

/// A grace period may end early if another gateway ends the lease during it, or so shortly before:
/// one lease, a heartbeat, and the delay of messages.
const WITHDRAWAL_WINDOW: Duration = Duration::from_millis(2200);

/// Checks that the gateway at `observer` may declare `id` gone.
pub(crate) fn check_gone(world: &World, observer: Addr, id: WorkloadId) -> Verdict {
    let Some(workload) = world.workloads.get(&id) else { return Ok(()) };
    if workload.was_silent(world.now) {
        return Ok(());
    }
    let node = world.gateways[observer].node;
    if let Some(home) = vouching(world, observer, workload) {
        let home = world.gateways[home].node;
        return Err(broken(format!(
            "{id} is gone at gateway {node}, and gateway {home} vouches for it"
        )));
    }
    let lost = workload.lost.as_ref().filter(|lost| lost.observers.contains(&observer));
    let is_withdrawn =
        |since| workload.lease_ended_at.is_some_and(|at| since < at + WITHDRAWAL_WINDOW);
    match lost {
        Some(lost) if world.now < lost.at + GRACE && !is_withdrawn(lost.at) => {
            let after = world.now - lost.at;
            Err(broken(format!("{id} is gone at gateway {node} {after:?} after its gateway died")))
        }
        _ => Ok(()),
    }
}

/// A gateway that has had `workload` attached, and been connected to `observer`, long enough that
/// `observer` must have its row.
fn vouching(world: &World, observer: Addr, workload: &Workload) -> Option<Addr> {
    let settled = |home: &Addr| {
        let Some(held) = workload.homes.get(home) else { return false };
        world.process_id(*home) == Some(held.process)
            && held.since + CALM <= world.now
            && world.calm_for(observer, *home) >= CALM
    };
    workload.homes.keys().copied().find(settled)
}

fn broken(what: String) -> Violation {
    Violation::new(Invariant::NobodyIsGoneTooEarly, what)
}
