//! `/v1/access/report`: what dry-run access policies would have refused, aggregated from the
//! sidecar reports of every gateway in the cluster.

use crate::scope::NamespaceScope;
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::{AccessReport, DryRunPolicyInfo, DryRunRefusalInfo};
use causeway_catalog::Catalog;
use causeway_gateway_state::{ClusterPeers, ClusterReplica, GatewayState};
use causeway_model::{AccessMode, GatewayFacts, GatewayRole, NodeId};
use causeway_policy::DryRunCounter;
use causeway_runtime::clock::unix_now;
use causeway_wire::peer::{AskDryRuns, DryRunCounts, PeerMessage};
use futures_util::future::join_all;
use std::time::{Duration, Instant};

/// How long to wait for another gateway's reply.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of distinct refusal entries in a report, across all gateways.
const MAX_REFUSALS: usize = 10_000;

pub(crate) async fn report(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    Extension(peers): Extension<ClusterPeers>,
) -> Json<AccessReport> {
    let mut counts = Vec::new();
    let mut unresponsive = Vec::new();
    for (node, reply) in query_siblings(&state.replica, &peers).await {
        match reply {
            Some(reply) => counts.push(reply),
            None => unresponsive.push(node.to_string()),
        }
    }
    let now = Instant::now();
    let catalog = state.replica.catalog();
    let dry_runs = state.telemetry.dry_runs();
    counts.push(dry_runs.counts(now));
    // Counts are complete only since the last gateway started counting.
    let counting =
        counts.iter().map(|counts| Duration::from_millis(counts.for_ms)).min().unwrap_or_default();
    let policies = dry_runs.policies(now).map(|(name, service, unchanged)| DryRunPolicyInfo {
        policy: name.to_string(),
        service: service.to_string(),
        since: unix_now().saturating_sub(unchanged.min(counting).as_secs()),
    });
    let policies = policies.filter(|policy| scope.contains_name(&policy.service)).collect();
    drop(dry_runs);
    let all = merge_counts(now, counts);
    let refusals = all.refusals(now).filter(|refusal| scope.contains_service(&refusal.service));
    let refusals = refusals.map(|refusal| refusal_to_api(&catalog, refusal)).collect();
    Json(AccessReport { policies, refusals, others: all.others(), silent: unresponsive })
}

/// Fetches the counts of every other gateway; `None` for one that does not reply.
async fn query_siblings(
    replica: &ClusterReplica,
    peers: &ClusterPeers,
) -> Vec<(NodeId, Option<DryRunCounts>)> {
    let mut others: Vec<GatewayFacts> = replica.gateways();
    // Sidecars never attach to forwarders.
    others.retain(|gateway| {
        gateway.role == GatewayRole::Gateway && gateway.node != replica.node.id()
    });
    join_all(others.into_iter().map(|gateway| async move {
        let reply = peers.request(gateway.node, AskDryRuns {}.into(), PEER_TIMEOUT).await;
        let counts = match reply {
            Ok(PeerMessage::DryRunCounts(counts)) => Some(counts),
            _ => None,
        };
        (gateway.node, counts)
    }))
    .await
}

fn merge_counts(now: Instant, counts: Vec<DryRunCounts>) -> DryRunCounter {
    let mut all = DryRunCounter::new(MAX_REFUSALS, MAX_REFUSALS);
    for counts in counts {
        counts.refusals.into_iter().for_each(|refusal| all.add(now, refusal));
        all.add_others(counts.others);
    }
    all
}

fn refusal_to_api(catalog: &Catalog, refusal: causeway_model::DryRunRefusal) -> DryRunRefusalInfo {
    let (policies, rule) = match &refusal.rule {
        _ if refusal.is_by_network_policy() => (vec!["NetworkPolicy".to_owned()], None),
        Some((policy, index)) => (vec![policy.to_string()], Some(*index)),
        // No rule allowed the caller. Unless it bypassed them, enforced policies are not the cause.
        None => {
            let all = catalog.access_policies_of(&refusal.service);
            let dry_run = all
                .filter(|(_, policy)| refusal.is_bypass() || policy.mode() == AccessMode::DryRun);
            (dry_run.map(|(name, _)| name.to_string()).collect(), None)
        }
    };
    DryRunRefusalInfo {
        service: refusal.service.to_string(),
        policies,
        rule,
        caller: refusal.caller.caller_text(),
        count: refusal.count,
        last_at: unix_now().saturating_sub(refusal.ago_ms / 1000),
        last: refusal.last,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, SOON};
    use causeway_catalog::{AddGateway, CommandBody, SetAccessPolicy};
    use causeway_wire::control::DryRunReport;

    async fn propose(fixture: &Fixture, command: impl Into<CommandBody>) {
        let proposed = fixture.state.replica.propose("test", command).await.unwrap();
        fixture.state.replica.registry.wait_applied(proposed.revision, SOON).await.unwrap();
    }

    async fn query_siblings(fixture: &Fixture) -> AccessReport {
        report(
            State(fixture.state.clone()),
            Extension(Default::default()),
            Extension(fixture.peers.clone()),
        )
        .await
        .0
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_report_names_policies_callers_and_unresponsive_gateways() {
        let fixture = Fixture::start().await;
        let empty = AccessReport { policies: vec![], refusals: vec![], others: 0, silent: vec![] };
        assert_eq!(query_siblings(&fixture).await, empty);
        let policy =
            serde_json::from_str(r#"{ "service": "pay.shop", "mode": "dry-run" }"#).unwrap();
        propose(&fixture, SetAccessPolicy { name: "a.shop".parse().unwrap(), policy }).await;
        let refusal = causeway_model::DryRunRefusal {
            service: "pay.shop".parse().unwrap(),
            rule: None,
            caller: "spiffe://iad.mesh/ns/shop/sa/job".parse().unwrap(),
            count: 7,
            ago_ms: 0,
            last: "GET /".to_owned(),
        };
        let catalog = fixture.state.replica.catalog();
        let reported = DryRunReport { refusals: vec![refusal], others: 1 };
        fixture.state.telemetry.dry_runs().handle_report(
            Instant::now(),
            &catalog,
            |_| true,
            reported,
        );
        let facts = GatewayFacts { node: NodeId(2), ..fixture.state.replica.gateways().remove(0) };
        propose(&fixture, AddGateway { facts }).await;
        let found = query_siblings(&fixture).await;
        assert_eq!((found.others, found.silent), (1, vec!["0000000000000002".to_owned()]));
        assert_eq!((found.policies.len(), found.policies[0].service.as_str()), (1, "pay.shop"));
        assert!(unix_now() - found.policies[0].since < 60);
        let [refusal] = found.refusals.as_slice() else { panic!("{:?}", found.refusals) };
        assert_eq!((refusal.policies.as_slice(), refusal.rule), (&["a.shop".to_owned()][..], None));
        assert_eq!((refusal.count, refusal.last.as_str()), (7, "GET /"));
        fixture.stop().await;
    }

    #[test]
    fn counts_of_all_gateways_are_summed() {
        let refusal = |account: &str, count| causeway_model::DryRunRefusal {
            service: "pay.shop".parse().unwrap(),
            rule: None,
            caller: format!("spiffe://iad.mesh/ns/shop/sa/{account}").parse().unwrap(),
            count,
            ago_ms: 0,
            last: String::new(),
        };
        let counts = |refusals, others| DryRunCounts { for_ms: 1, refusals, others };
        let all = merge_counts(
            Instant::now(),
            vec![
                counts(vec![refusal("job", 2), refusal("web", 1)], 1),
                counts(vec![refusal("job", 3)], 4),
            ],
        );
        let found: Vec<u64> = all.refusals(Instant::now()).map(|refusal| refusal.count).collect();
        assert_eq!((found, all.others()), (vec![5, 1], 5));
    }
}
