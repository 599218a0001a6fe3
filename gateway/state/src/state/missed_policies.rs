//! Changes of access policies that sidecars have seen and this gateway has missed.
//!
//! Without a quorum, a gateway cannot fetch such a change, and a sidecar's copy is not trusted. It
//! can only keep the service's other sidecars from using the old policies.

use super::{ChangeFeed, ClusterReplica};
use causeway_model::{Revision, ServiceName};
use causeway_wire::control::OutdatedPolicies;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Minimum time between two reads from the leader, however many sidecars report.
const READ_INTERVAL: Duration = Duration::from_millis(250);

/// What sidecars have reported since this replica was last known to be current.
pub struct MissedPolicies {
    replica: Arc<ClusterReplica>,
    changes: Arc<ChangeFeed>,
    reported: Notify,
    state: Mutex<LagReports>,
}

#[derive(Default)]
struct LagReports {
    /// A revision at which each service has other policies.
    services: BTreeMap<ServiceName, Revision>,
    /// When the last successful read from the leader began.
    current_at: Option<Instant>,
    has_read_failed: bool,
}

impl MissedPolicies {
    pub(super) fn new(replica: Arc<ClusterReplica>, changes: Arc<ChangeFeed>) -> Self {
        Self { replica, changes, reported: Notify::new(), state: Mutex::default() }
    }

    /// Records that a sidecar is ahead of this replica, and asks the leader. The sidecar serves
    /// `services`, and has other policies for them at `revision`.
    pub fn report(&self, revision: Revision, services: Vec<ServiceName>) {
        let mut state = self.state.lock();
        let known = state.services.len();
        // otherwise the change arrives in a moment, at the latest after an election
        if state.has_read_failed || state.current_at.is_none() {
            for service in services {
                state.services.entry(service).or_insert_with_key(|service| {
                    tracing::warn!(
                        %service, %revision,
                        "this gateway has missed a change of access policies, so the service's \
                         sidecars without it refuse calls: restore the registry's quorum"
                    );
                    revision
                });
            }
        }
        let has_changed = state.services.len() > known;
        drop(state);
        self.reported.notify_one();
        if has_changed {
            self.changes.notify_policies();
        }
    }

    /// Those of `services` whose policies are known to have changed after `revision`, or all while
    /// the replica is unconfirmed.
    pub fn after(
        &self,
        revision: Revision,
        services: &BTreeSet<ServiceName>,
    ) -> Vec<(ServiceName, Revision)> {
        let unconfirmed = self.replica.is_unconfirmed().then_some(OutdatedPolicies::UNCONFIRMED);
        let state = self.state.lock();
        let outdated = services.iter().filter_map(|service| {
            let changed = state.services.get(service).copied().filter(|at| *at > revision);
            Some((service.clone(), changed.or(unconfirmed)?))
        });
        outdated.collect()
    }

    /// Whether the replica is known to have every change that was made before `time`.
    pub fn has_all_before(&self, time: Instant) -> bool {
        self.state.lock().current_at >= Some(time)
    }

    /// Reads from the leader until that succeeds, and again after each report. Never returns.
    pub(super) async fn catch_up(&self) {
        loop {
            let began = Instant::now();
            if let Err(error) = self.replica.registry.current().await {
                tracing::debug!(%error, "cannot tell whether this replica is current");
                self.state.lock().has_read_failed = true;
                self.reported.notify_one();
            } else {
                let current = LagReports { current_at: Some(began), ..LagReports::default() };
                let before = std::mem::replace(&mut *self.state.lock(), current);
                self.replica.mark_caught_up();
                if !before.services.is_empty() || before.current_at.is_none() {
                    self.changes.notify_policies();
                }
            }
            tokio::time::sleep(READ_INTERVAL).await;
            self.reported.notified().await;
        }
    }
}
