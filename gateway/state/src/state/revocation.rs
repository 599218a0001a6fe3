//! Evicts revoked workloads that have no control connection here. No session would deregister them,
//! and their probes would keep them alive.

use super::LiveWorkloads;
use causeway_catalog::Catalog;
use causeway_model::RevokedSubject;
use causeway_presence::WorkloadRow;
use std::collections::{BTreeMap, BTreeSet};

/// Revocations already processed, with their cutoff times.
#[derive(Debug, Default)]
pub(super) struct SeenRevocations(BTreeMap<RevokedSubject, u64>);

impl SeenRevocations {
    /// Revocations added or renewed since the last call. Certificates issued after the older ones
    /// are valid.
    fn take_new(&mut self, catalog: &Catalog) -> BTreeSet<RevokedSubject> {
        let revocations = catalog.revoked().map(|revoked| &revoked.revocation);
        let now = revocations.map(|one| (one.subject.clone(), one.issued_before)).collect();
        let before = std::mem::replace(&mut self.0, now);
        let is_new = |(subject, at): &(&RevokedSubject, &u64)| {
            before.get(*subject).is_none_or(|old| old < *at)
        };
        self.0.iter().filter(is_new).map(|(subject, _)| subject.clone()).collect()
    }

    /// Deregisters newly revoked workloads without a control connection. The others are
    /// deregistered when their session ends.
    pub(super) fn evict(&mut self, catalog: &Catalog, workloads: &LiveWorkloads) {
        let new = self.take_new(catalog);
        if new.is_empty() {
            return;
        }
        // A workload with any valid key can reconnect.
        let by_keys = |row: &WorkloadRow| {
            let any = row.svid_keys().any(|key| new.contains(&RevokedSubject::Key(*key)));
            any && row.svid_keys().all(|key| self.has_key(key))
        };
        let refused = |row: &WorkloadRow| {
            by_keys(row) || new.contains(&RevokedSubject::Identity(row.identity.clone()))
        };
        workloads.deregister_detached(refused);
    }

    fn has_key(&self, key: &[u8; 32]) -> bool {
        self.0.contains_key(&RevokedSubject::Key(*key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use causeway_catalog::{Command, CommandBody, Revoke};
    use causeway_model::{Revision, WorkloadId};
    use std::time::Instant;

    /// Returns the catalog after applying `body` at time `at`.
    fn after(catalog: &Catalog, at: u64, body: impl Into<CommandBody>) -> Catalog {
        let mut catalog = catalog.clone();
        let command = Command { at, by: "test".into(), body: body.into() };
        let applied = catalog.apply(Revision(catalog.revision().0 + 1), &command);
        assert!(applied.outcome.is_ok(), "{:?}", applied.outcome);
        catalog
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_workload_certified_after_an_identity_revocation_is_not_evicted() {
        let fixture = Fixture::start().await;
        let state = &fixture.state;
        let identity: causeway_model::SpiffeId =
            format!("spiffe://{}/ns/shop/sa/a", state.replica.node.cluster().trust_domain)
                .parse()
                .unwrap();
        let revoke = |subjects: &[RevokedSubject]| Revoke {
            subjects: subjects.iter().cloned().collect(),
            ends_at: 9_000,
        };
        let by_name = RevokedSubject::Identity(identity.clone());
        let key = |n| RevokedSubject::Key([n; 32]);
        // The workload's control connection goes to another gateway, but it sends probes to this
        // one.
        let detached = |workload: u64, keys: [u8; 2]| {
            let workload = WorkloadId(workload);
            let row = WorkloadRow {
                workload,
                identity: identity.clone(),
                services: Vec::new(),
                locality: state.replica.node.locality().clone(),
                weight: 1,
                overlay: Vec::new(),
                release: "1.0.0".into(),
                svid_key: [keys[0]; 32],
                older_keys: Box::new([[keys[1]; 32]]),
                seq: 0,
                attached: true,
                member: None,
                closed_ports: Default::default(),
                instance: None,
            };
            state.workloads.attach(row).unwrap();
            state
                .workloads
                .update_presence(|presence| presence.handle_detach(Instant::now(), workload));
            workload
        };
        let mut seen = SeenRevocations::default();
        let mut dismiss = |catalog: &Catalog, asked: WorkloadId| {
            state.workloads.update_presence(|presence| presence.handle_seen(Instant::now(), asked));
            seen.evict(catalog, &state.workloads);
            state.workloads.is_alive(asked)
        };
        let catalog =
            after(&state.replica.catalog(), 1_000, revoke(std::slice::from_ref(&by_name)));
        assert!(!dismiss(&catalog, detached(1, [1, 2])));

        let again = detached(2, [3, 4]);
        let catalog = after(&catalog, 1_100, revoke(&[key(3)]));
        assert!(
            dismiss(&catalog, again),
            "its certificate is newer than the revocation, and it has a good key"
        );
        let catalog = after(&catalog, 1_300, revoke(&[key(4)]));
        assert!(!dismiss(&catalog, again), "it has no key that is good any more");

        let once_more = detached(3, [5, 6]);
        assert!(dismiss(&catalog, once_more));
        let catalog = after(&catalog, 1_400, revoke(&[by_name]));
        assert!(!dismiss(&catalog, once_more), "it is revoked once more");
        fixture.stop().await;
    }
}
