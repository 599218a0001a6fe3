//! Counts what access policies in dry-run mode would have refused. A sidecar reports each refusal
//! to one gateway. No I/O.
//!
//! The counts are lost on restart and only cover the current policies: a service's counts reset
//! when its policies change.

use causeway_catalog::Catalog;
use causeway_model::{
    AccessMode, AccessPolicy, AccessTarget, DryRunRefusal, PolicyName, Revision, ServiceName,
    SpiffeRole,
};
use causeway_policy::DryRunCounter;
use causeway_wire::control::DryRunReport;
use causeway_wire::peer::{DryRunCounts, MAX_DRY_RUN_REFUSALS};
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum number of distinct callers tracked per service.
const MAX_CALLERS_PER_SERVICE: usize = 256;

/// Dry-run counts and the policies they refer to.
#[derive(Debug)]
pub struct DryRunStats {
    tally: DryRunCounter,
    /// Since when the counts are complete.
    since: Instant,
    revision: Revision,
    /// Every access policy and when it last changed.
    policies: BTreeMap<PolicyName, (Arc<AccessPolicy>, Instant)>,
}

impl DryRunStats {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            tally: DryRunCounter::new(MAX_DRY_RUN_REFUSALS, MAX_CALLERS_PER_SERVICE),
            since: now,
            revision: Revision::default(),
            policies: BTreeMap::new(),
        }
    }

    /// Syncs with the catalog and resets the counts of services whose policies changed.
    pub(crate) fn handle_catalog(&mut self, now: Instant, catalog: &Catalog) {
        if catalog.access_revision() <= self.revision {
            return;
        }
        self.revision = catalog.access_revision();
        let mut before = mem::take(&mut self.policies);
        let mut changed: Vec<AccessTarget> = Vec::new();
        for (name, policy) in catalog.access_policies_after(None) {
            let known = before.remove(name);
            let same = known.as_ref().filter(|(known, _)| known == policy);
            let since = same.map_or(now, |(_, since)| *since);
            if same.is_none() {
                changed.push(policy.service().clone());
                changed.extend(known.map(|(known, _)| known.service().clone()));
            }
            self.policies.insert(name.clone(), (policy.clone(), since));
        }
        changed.extend(before.into_values().map(|(policy, _)| policy.service().clone()));
        self.tally.retain(|service| !changed.iter().any(|target| target.covers(service)));
    }

    /// Records that a gateway was removed, and its counts with it.
    pub(crate) fn handle_gateway_removed(&mut self, now: Instant) {
        self.since = now;
    }

    /// Adds a sidecar's report, limited to the services it `serves`.
    pub fn handle_report(
        &mut self,
        now: Instant,
        catalog: &Catalog,
        serves: impl Fn(&ServiceName) -> bool,
        report: DryRunReport,
    ) {
        self.handle_catalog(now, catalog);
        let mut accepted = false;
        for refusal in report.refusals {
            if serves(&refusal.service) && self.matches_current_policies(now, catalog, &refusal) {
                self.tally.add(now, refusal);
                accepted = true;
            }
        }
        // The overflow count cannot be validated, so it is only accepted along with a valid
        // refusal.
        if accepted {
            self.tally.add_others(report.others);
        }
    }

    /// Whether the current policies could have caused `refusal`. Reports are a few seconds old.
    fn matches_current_policies(
        &self,
        now: Instant,
        catalog: &Catalog,
        refusal: &DryRunRefusal,
    ) -> bool {
        if refusal.is_by_network_policy() {
            return true;
        }
        let at = now.checked_sub(Duration::from_millis(refusal.ago_ms));
        let mut dry_run = false;
        for (name, policy) in catalog.access_policies_of(&refusal.service) {
            if self.policies.get(name).is_none_or(|(_, since)| at.is_none_or(|at| at < *since)) {
                return false;
            }
            let denies = |(rule, index): &(PolicyName, u16)| {
                rule == name && usize::from(*index) < policy.rules().len()
            };
            dry_run |= (policy.mode() == AccessMode::DryRun || refusal.is_bypass())
                && refusal.rule.as_ref().is_none_or(denies);
        }
        let is_workload = matches!(refusal.caller.role(), SpiffeRole::Workload { .. });
        dry_run && (is_workload || refusal.caller.unauthenticated_ip().is_some())
    }

    /// The current counts.
    pub fn counts(&self, now: Instant) -> DryRunCounts {
        let counting = now.saturating_duration_since(self.since);
        DryRunCounts {
            for_ms: u64::try_from(counting.as_millis()).unwrap_or(u64::MAX),
            refusals: self.tally.refusals(now).collect(),
            others: self.tally.others(),
        }
    }

    /// The policies in dry-run mode and the time since each last changed.
    pub fn policies(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = (&PolicyName, &AccessTarget, Duration)> {
        let dry_run =
            self.policies.iter().filter(|(_, (policy, _))| policy.mode() == AccessMode::DryRun);
        dry_run.map(move |(name, (policy, since))| {
            (name, policy.service(), now.saturating_duration_since(*since))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_catalog::{
        Command, CommandBody, InitCluster, RemoveAccessPolicy, SetAccessPolicy,
    };
    use causeway_model::{
        ClusterFacts, ClusterId, Epoch, GatewayFacts, GatewayRole, Locality, NodeId,
    };

    struct World {
        catalog: Catalog,
        dry_runs: DryRunStats,
        start: Instant,
    }

    impl World {
        fn new() -> Self {
            let locality = Locality { region: "r".into(), zone: "z".into() };
            let gateway = GatewayFacts {
                node: NodeId(1),
                role: GatewayRole::Gateway,
                locality: locality.clone(),
                cluster_addrs: Vec::new(),
                link_addrs: Vec::new(),
            };
            let init = InitCluster {
                facts: ClusterFacts {
                    name: "iad".parse().unwrap(),
                    id: ClusterId::new(1).unwrap(),
                    trust_domain: "iad.mesh".parse().unwrap(),
                    locality,
                },
                root_der: vec![1],
                sealed_ca: vec![1],
                chain: Vec::new(),
                gateway,
                cid_key: (Epoch(1), [1; 16].into()),
                probe_key: (Epoch(1), [1; 32].into()),
            };
            let start = Instant::now();
            let mut world =
                Self { catalog: Catalog::new(), dry_runs: DryRunStats::new(start), start };
            world.change(0, init);
            world
        }

        fn at(&self, secs: u64) -> Instant {
            self.start + Duration::from_secs(secs)
        }

        fn change(&mut self, secs: u64, body: impl Into<CommandBody>) {
            let command = Command { at: 10, by: "test".into(), body: body.into() };
            let revision = Revision(self.catalog.revision().0 + 1);
            self.catalog.apply(revision, &command).outcome.unwrap();
            self.dry_runs.handle_catalog(self.at(secs), &self.catalog);
        }

        /// Sets the policy `NAME.shop`, with a single deny rule.
        fn policy(&mut self, secs: u64, name: &str, service: &str, mode: &str) {
            let text = format!(
                r#"{{"service":"{service}","mode":"{mode}","rules":[{{"action":"deny"}}]}}"#
            );
            let policy = serde_json::from_str(&text).unwrap();
            self.change(
                secs,
                SetAccessPolicy { name: format!("{name}.shop").parse().unwrap(), policy },
            );
        }

        fn report(&mut self, secs: u64, refusals: &[DryRunRefusal]) {
            let serves = |service: &ServiceName| {
                ["pay.shop", "db.shop"].contains(&service.to_string().as_str())
            };
            let report = DryRunReport { refusals: refusals.to_vec(), others: 0 };
            self.dry_runs.handle_report(self.at(secs), &self.catalog, serves, report);
        }

        fn counted(&self) -> Vec<(String, u64)> {
            let all = self.dry_runs.counts(self.at(100)).refusals;
            all.into_iter().map(|refusal| (refusal.service.to_string(), refusal.count)).collect()
        }
    }

    /// A refusal by `rule` that occurred one second before the report.
    fn refusal(service: &str, rule: Option<(&str, u16)>) -> DryRunRefusal {
        DryRunRefusal {
            service: service.parse().unwrap(),
            rule: rule.map(|(name, index)| (format!("{name}.shop").parse().unwrap(), index)),
            caller: "spiffe://iad.mesh/ns/shop/sa/job".parse().unwrap(),
            count: 1,
            ago_ms: 1_000,
            last: "GET /".to_owned(),
        }
    }

    #[test]
    fn the_counts_of_a_service_reset_when_its_policies_change() {
        let mut world = World::new();
        world.policy(1, "a", "pay.shop", "dry-run");
        world.policy(1, "b", "db.shop", "dry-run");
        let both = [refusal("pay.shop", Some(("a", 0))), refusal("db.shop", Some(("b", 0)))];
        world.report(5, &both);
        world.report(10, &both);
        let pay = ("pay.shop".to_owned(), 2);
        let db = ("db.shop".to_owned(), 2);
        assert_eq!(world.counted(), [db.clone(), pay]);
        // A namespace-wide policy resets both services. Refusals from before it was set do not
        // count.
        world.policy(20, "c", "*.shop", "dry-run");
        assert!(world.counted().is_empty());
        world.report(20, &both);
        assert!(world.counted().is_empty());
        world.report(21, &both);
        world.report(22, &both);
        world.policy(23, "a", "pay.shop", "enforce");
        assert_eq!(world.counted(), [db]);
        let since: Vec<(String, u64)> = world
            .dry_runs
            .policies(world.at(30))
            .map(|(name, _, since)| (name.to_string(), since.as_secs()))
            .collect();
        assert_eq!(since, [("b.shop".to_owned(), 29), ("c.shop".to_owned(), 10)]);
        world.change(40, RemoveAccessPolicy { name: "b.shop".parse().unwrap() });
        assert!(world.counted().is_empty());
    }

    #[test]
    fn only_refusals_that_the_sidecars_policies_could_cause_are_counted() {
        let mut world = World::new();
        world.policy(1, "a", "pay.shop", "dry-run");
        world.policy(1, "b", "db.shop", "enforce");
        world.policy(1, "c", "web.shop", "dry-run");
        let gateway = "spiffe://iad.mesh/causeway/gateway/0000000000000001".parse().unwrap();
        world.report(
            5,
            &[
                refusal("pay.shop", Some(("a", 1))),
                refusal("pay.shop", Some(("c", 0))),
                refusal("pay.shop", Some(("none", 0))),
                refusal("db.shop", Some(("b", 0))),
                refusal("db.shop", None),
                refusal("web.shop", Some(("c", 0))),
                DryRunRefusal { caller: gateway, ..refusal("pay.shop", None) },
                DryRunRefusal { ago_ms: u64::MAX, ..refusal("pay.shop", None) },
            ],
        );
        assert!(world.counted().is_empty(), "{:?}", world.counted());
        world.report(5, &[refusal("pay.shop", None)]);
        assert_eq!(world.counted(), [("pay.shop".to_owned(), 1)]);
    }

    #[test]
    fn the_coverage_period_restarts_when_a_gateway_is_removed() {
        let mut world = World::new();
        let counting = |world: &World| world.dry_runs.counts(world.at(60)).for_ms;
        assert_eq!(counting(&world), 60_000);
        world.dry_runs.handle_gateway_removed(world.at(50));
        assert_eq!(counting(&world), 10_000);
    }

    #[test]
    fn calls_that_get_around_an_enforced_policy_are_counted() {
        let mut world = World::new();
        world.policy(1, "b", "db.shop", "enforce");
        let caller = causeway_model::SpiffeId::unauthenticated([10, 0, 0, 1].into());
        let with = |start, service| DryRunRefusal {
            last: format!("{start}port 80"),
            ..refusal(service, None)
        };
        let all = [
            DryRunRefusal { caller, ..refusal("db.shop", None) },
            with(DryRunRefusal::VIA, "db.shop"),
            with(DryRunRefusal::NETWORK_POLICY, "db.shop"),
            with(DryRunRefusal::VIA, "pay.shop"),
        ];
        world.report(5, &all);
        assert_eq!(world.counted(), vec![("db.shop".to_owned(), 1); 3]);
    }
}
