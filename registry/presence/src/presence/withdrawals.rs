//! Ends the grace period of a dead gateway's row early when a live gateway has withdrawn the same
//! workload. Otherwise a sidecar that stops together with one of its gateways would stay listed.

use super::PresenceTracker;
use causeway_model::{NodeId, WorkloadId};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How a gateway knows that a workload has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WithdrawalCause {
    /// The workload has said so.
    Deregistration,
    /// It was silent, or a sibling did not say why. The gateway may be the one that is cut off.
    Silence,
}

#[derive(Debug)]
struct Withdrawal {
    node: NodeId,
    cause: WithdrawalCause,
    at: Instant,
}

/// The workloads that a gateway has withdrawn recently, while others still reported them.
#[derive(Debug, Default)]
pub(super) struct RecentWithdrawals {
    by_workload: BTreeMap<WorkloadId, Withdrawal>,
    pub(super) next_check: Option<Instant>,
}

impl PresenceTracker {
    /// Records that `node` has withdrawn a workload that had a control connection to it.
    pub(super) fn record_withdrawal(
        &mut self,
        node: NodeId,
        workload: WorkloadId,
        cause: WithdrawalCause,
    ) {
        if self.view.contains(workload) {
            let withdrawal = Withdrawal { node, cause, at: self.now };
            self.withdrawals.by_workload.insert(workload, withdrawal);
            self.withdrawals.next_check.get_or_insert(self.now + CHECK_INTERVAL);
        }
    }

    pub(super) fn check_withdrawals(&mut self) {
        if self.withdrawals.next_check.is_none_or(|due| self.now < due) {
            return;
        }
        let mut recent = std::mem::take(&mut self.withdrawals.by_workload);
        recent.retain(|&workload, withdrawal| self.check_withdrawal(workload, withdrawal));
        let next_check = (!recent.is_empty()).then(|| self.now + CHECK_INTERVAL);
        self.withdrawals = RecentWithdrawals { by_workload: recent, next_check };
    }

    /// Hides `workload` if only dead gateways report it. Returns whether to check it again.
    fn check_withdrawal(&mut self, workload: WorkloadId, withdrawal: &Withdrawal) -> bool {
        let Some(present) = self.view.get(workload) else { return false };
        let has_returned = self.view.row_from(withdrawal.node, workload).is_some();
        if has_returned {
            return false;
        }
        let is_reliable = withdrawal.cause == WithdrawalCause::Deregistration
            || self.had_contact_since(withdrawal.at);
        if !present.alive && is_reliable {
            self.view.remove_dead_rows(workload);
            return false;
        }
        // a gateway that keeps it for another lease, and only then falls silent, has heard from it
        let lease_end = withdrawal.at + self.config.lease;
        let is_heard = self.peers.iter().any(|(&node, peer)| {
            peer.was_seen_since(lease_end) && self.view.row_from(node, workload).is_some()
        });
        !is_heard && self.now < lease_end + self.config.gateway_timeout
    }

    /// Whether this gateway is known not to have been cut off at `time`.
    fn had_contact_since(&self, time: Instant) -> bool {
        let members = || self.peers.values().filter(|peer| peer.is_member());
        let all = 1 + members().count();
        let in_contact = 1 + members().filter(|peer| peer.was_seen_since(time)).count();
        // two gateways have no majority, so the probes of other workloads count
        2 * in_contact > all || (all == 2 && self.leases.was_any_renewed_since(time))
    }
}
