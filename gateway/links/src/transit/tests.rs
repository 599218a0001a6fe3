use super::*;
use crate::fixture::{Fixture, SOON};
use causeway_catalog::{EstablishLink, MergeRule, PauseLink, SetLinkPolicy};
use causeway_gateway_state::transit_router::SIBLING_REPORT_TTL;
use causeway_links::transit::BestPath;
use causeway_model::StalePolicy;
use causeway_transport::gateway::transit_addr;
use causeway_wire::link::TransitPath;
use std::collections::BTreeMap;

fn cluster(id: u32) -> ClusterId {
    ClusterId::new(id).unwrap()
}

#[tokio::test]
async fn a_direct_connection_supersedes_a_relayed_one() {
    let fixture = Fixture::start().await;
    let state = &fixture.state;
    let peer = cluster(2);
    let direct: SocketAddr = "127.9.0.2:7443".parse().unwrap();
    assert!(RelayedSession::new(&state.transit, peer, NodeId(7), direct).is_none());
    let round = RelayedSession::new(&state.transit, peer, NodeId(7), transit_addr(peer)).unwrap();
    let again = RelayedSession::new(&state.transit, peer, NodeId(7), transit_addr(peer)).unwrap();
    drop(again);
    let other = DirectSession::new(&state.transit, peer, NodeId(8), direct).unwrap();
    assert!(!round.is_superseded(), "another gateway of the cluster is reached directly");
    assert_eq!(state.transit.relayed_only_gateways(peer), [NodeId(7)]);
    assert!(state.transit.relayed_only_gateways(cluster(3)).is_empty());
    let straight = DirectSession::new(&state.transit, peer, NodeId(7), direct).unwrap();
    assert!(round.is_superseded() && state.transit.relayed_only_gateways(peer).is_empty());
    drop(straight);
    assert_eq!(state.transit.relayed_only_gateways(peer), [NodeId(7)]);
    drop((round, other));
    assert!(state.transit.relayed_only_gateways(peer).is_empty());
    fixture.stop().await;
}

#[test]
fn a_log_line_names_only_a_few_changed_paths() {
    let plan = |through: u32, to: std::ops::Range<u32>| {
        let route = |to: u32| {
            let path = vec![cluster(through), cluster(to)];
            (cluster(to), BestPath { path, nodes: BTreeSet::new() })
        };
        let mut plan = TransitPlan { routes: to.map(route).collect(), ..TransitPlan::default() };
        let direct = BestPath { path: vec![cluster(through)], nodes: BTreeSet::new() };
        plan.routes.insert(cluster(through), direct);
        plan
    };
    let (new, gone) = changes(&plan(2, 100..300), &plan(2, 200..400));
    assert_eq!((new.len(), gone.len()), (100, 100));
    assert_eq!(changes(&plan(2, 5..7), &plan(3, 5..7)), (vec![cluster(5), cluster(6)], vec![]));
    assert_eq!(changes(&plan(2, 5..7), &plan(2, 5..7)), (vec![], vec![]));
    let said = summarize(&new, ToString::to_string);
    assert!(said.len() < 200 && said.ends_with("and 92 more"), "{said}");
    assert_eq!(summarize(&new[..1], |_| "fra".to_owned()), "fra");
}

#[tokio::test]
async fn sibling_reachability_expires_without_reports() {
    let fixture = Fixture::start().await;
    let state = &fixture.state;
    let told = |ids: &[u32]| Reaches { clusters: ids.iter().map(|&id| cluster(id)).collect() };
    assert_eq!(reachable_clusters(state), told(&[]));
    handle_sibling_reach(&state.transit, NodeId(8), SiblingReachKind::Any, told(&[2, 3]));
    handle_sibling_reach(&state.transit, NodeId(9), SiblingReachKind::Any, told(&[2]));
    handle_sibling_reach(&state.transit, NodeId(8), SiblingReachKind::Any, told(&[2, 4]));
    let now = Instant::now();
    let beside = |now| {
        state
            .transit
            .reach_via_siblings(now, SiblingReachKind::Any)
            .into_iter()
            .collect::<BTreeMap<_, _>>()
    };
    let both = vec![NodeId(8), NodeId(9)];
    assert_eq!(beside(now), BTreeMap::from([(cluster(2), both), (cluster(4), vec![NodeId(8)])]));
    assert!(beside(now + SIBLING_REPORT_TTL).is_empty());
    fixture.stop().await;
}

async fn policy(fixture: &Fixture, transit: bool) {
    let command = SetLinkPolicy {
        cluster: "phx".parse().unwrap(),
        merge_namespaces: MergeRule::All,
        stale: StalePolicy::ServeLast,
        transit,
    };
    fixture.state.replica.propose("test", command).await.unwrap();
}

/// Waits until the plan starts or stops advertising routes to `phx`, according to `transit`.
async fn told(fixture: &Fixture, phx: ClusterId, transit: bool) {
    let mut plan = fixture.state.transit.watch();
    let so = |plan: &Arc<TransitPlan>| plan.advertised.contains_key(&phx) == transit;
    tokio::time::timeout(SOON, plan.wait_for(so)).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_plan_includes_only_transit_links_even_if_paused() {
    let fixture = Fixture::start().await;
    let state = &fixture.state;
    let peer = crate::fixture::cluster_facts("phx", 2);
    let link = EstablishLink {
        invite: None,
        peer: peer.clone(),
        roots: vec![vec![2]],
        gateways: vec![crate::fixture::gateway_facts(7)],
        key: [3; 32].into(),
        merge_namespaces: MergeRule::All,
    };
    state.replica.propose("test", link).await.unwrap();
    start(state);
    let routes = Routes {
        transit: true,
        paths: vec![
            TransitPath { clusters: vec![peer.id, cluster(9)] },
            TransitPath { clusters: vec![cluster(9)] },
        ],
    };
    let direct =
        DirectSession::new(&state.transit, peer.id, NodeId(7), "127.9.0.2:7443".parse().unwrap())
            .unwrap();
    assert!(
        DirectSession::new(&state.transit, peer.id, NodeId(7), transit_addr(peer.id)).is_none()
    );
    direct.handle_routes(&routes);
    assert_eq!(state.transit.counts(), (0, 1), "transit is off, and one path made no sense");
    policy(&fixture, true).await;
    told(&fixture, peer.id, true).await;
    let origins = state.transit.watch().borrow().origins.clone();
    assert_eq!(origins[&peer.id], BTreeSet::from([peer.id, cluster(9)]));
    // The peer's gateway does not respond to probes.
    assert!(state.transit.path_to(cluster(9)).is_none() && via(state, peer.id).is_empty());
    state
        .replica
        .propose("test", PauseLink { cluster: peer.name.clone(), paused: true })
        .await
        .unwrap();
    drop(direct);
    let mut plan = state.transit.watch();
    let alone = |plan: &Arc<TransitPlan>| plan.origins[&peer.id].len() == 1;
    tokio::time::timeout(SOON, plan.wait_for(alone)).await.unwrap().unwrap();
    assert!(state.replica.catalog().link_by_id(peer.id).unwrap().paused);
    policy(&fixture, false).await;
    told(&fixture, peer.id, false).await;
    fixture.stop().await;
}
