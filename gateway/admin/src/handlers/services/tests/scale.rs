//! Tests pagination with 20,000 imported services plus local ones. `tests/bench/scale` measures it
//! with 100,000.

use super::super::filter::ServiceFilter;
use super::super::page::{PageRequest, page};
use crate::fixture::Fixture;
use crate::handlers::tests::unresponsive_address;
use causeway_api::{ServiceOrder, ServicePage, ServiceQuery};
use causeway_catalog::{
    Catalog, Command, CreateToken, EstablishLink, MergeRule, RemoveService, ServiceDeclaration,
    TokenId, TokenKind,
};
use causeway_gateway_state::{GatewayState, names_from};
use causeway_identity::ClusterCa;
use causeway_model::{
    ClusterFacts, ClusterId, Epoch, GatewayFacts, GatewayRole, Locality, NodeId, PortSet, Revision,
    ServiceHandle, ServiceName,
};
use causeway_wire::link::{Exports, MAX_EXPORTS_PER_FRAME, SnapshotPart};
use causeway_wire::view::ExportSummary;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::{Duration, Instant, SystemTime};

const CLUSTERS: u32 = 10;
const IMPORTS: usize = 2_000;
/// The most services that one token can declare.
const LOCAL: usize = 32;
/// Time limit for a page of 100 in a test build. The target is 10 ms; release builds usually take 1
/// ms.
const PAGE: Duration = Duration::from_millis(100);

/// The median ignores outliers caused by a busy machine.
fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}

fn name(namespace: &str, index: usize) -> ServiceName {
    format!("s{index:06}.{namespace}").parse().unwrap()
}

fn facts(number: u32) -> ClusterFacts {
    ClusterFacts {
        name: format!("c{number}").parse().unwrap(),
        id: ClusterId::new(1000 + number).unwrap(),
        trust_domain: format!("c{number}.mesh").parse().unwrap(),
        locality: Locality { region: format!("region-{}", number % 2), zone: "AD-1".into() },
    }
}

/// Establishes a link with `peer`.
async fn link(state: &GatewayState, peer: &ClusterFacts) {
    let ca = ClusterCa::create(&peer.trust_domain, SystemTime::now()).unwrap();
    let gateway = GatewayFacts {
        node: NodeId(7),
        role: GatewayRole::Gateway,
        locality: peer.locality.clone(),
        cluster_addrs: Vec::new(),
        link_addrs: vec![unresponsive_address()],
    };
    let link = EstablishLink {
        invite: None,
        peer: peer.clone(),
        roots: vec![ca.root_der().to_vec()],
        gateways: vec![gateway],
        key: [3; 32].into(),
        merge_namespaces: MergeRule::All,
    };
    state.replica.propose("test", link).await.unwrap();
    let deadline = Instant::now() + crate::fixture::SOON;
    while state.links.with_peer(peer.id, |_| ()).is_none() {
        assert!(Instant::now() < deadline, "the link does not come up");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Simulates the exports of `peer`: services in its own namespace, plus one that every cluster has.
fn import(state: &GatewayState, peer: &ClusterFacts) {
    let summary = |index: usize| ExportSummary {
        name: if index == 0 { name("all", 0) } else { name(peer.name.as_str(), index) },
        handle: ServiceHandle(index as u64 + 1),
        ports: vec!["80/http".parse().unwrap()].try_into().unwrap(),
        identities: vec![format!("spiffe://{}/ns/a/sa/b", peer.trust_domain).parse().unwrap()],
        healthy: u32::try_from(index % 7).unwrap(),
        total: 7,
        localities: vec![(peer.locality.clone(), 7)],
    };
    let all: Vec<ExportSummary> = (0..IMPORTS).map(summary).collect();
    let frames: Vec<&[ExportSummary]> = all.chunks(MAX_EXPORTS_PER_FRAME).collect();
    state
        .links
        .update_imports(peer.id, |known| {
            let now = Instant::now();
            let node = NodeId(7);
            known.imports.handle_open(now, node).unwrap();
            let mut change = causeway_links::ImportChange::default();
            for (index, upserts) in frames.iter().enumerate() {
                let part = SnapshotPart {
                    index: u32::try_from(index).unwrap(),
                    last: index + 1 == frames.len(),
                };
                let frame = Exports {
                    epoch: Epoch(1),
                    from: Revision(0),
                    to: Revision(1),
                    snapshot: Some(part),
                    upserts: upserts.to_vec(),
                    removed: Vec::new(),
                };
                change = known.imports.handle_exports(now, node, frame).unwrap();
            }
            ((), change)
        })
        .unwrap();
}

fn token(state: &GatewayState, names: Vec<ServiceName>) -> CreateToken {
    let declared =
        names.into_iter().map(|name| ServiceDeclaration { name, ports: PortSet::default() });
    let identity = format!("spiffe://{}/ns/a/sa/b", state.replica.node.cluster().trust_domain)
        .parse()
        .unwrap();
    CreateToken {
        id: TokenId(rand::random()),
        verifier: [1; 32].into(),
        kind: TokenKind::Workload { identity, services: declared.collect() },
        uses: 1,
        expires_at: u64::MAX,
    }
}

async fn declare(state: &GatewayState, names: Vec<ServiceName>) {
    state.replica.propose("test", token(state, names)).await.unwrap();
}

/// Starts a gateway with all services. Local namespaces sort before, between and after the imported
/// ones.
async fn filled() -> (Fixture, Vec<ServiceName>) {
    let gateway = Fixture::start().await;
    let mut all = BTreeSet::from([name("all", 0)]);
    for number in 0..CLUSTERS {
        let peer = facts(number);
        link(&gateway.state, &peer).await;
        import(&gateway.state, &peer);
        all.extend((1..IMPORTS).map(|index| name(peer.name.as_str(), index)));
    }
    for namespace in ["a", "c5", "z"] {
        let own: Vec<ServiceName> =
            (0..LOCAL).map(|index| name(namespace, index * 3 + 20_000)).collect();
        all.extend(own.iter().cloned());
        declare(&gateway.state, own).await;
    }
    (gateway, all.into_iter().collect())
}

async fn send(state: &GatewayState, query: ServiceQuery) -> ServicePage {
    page(
        state,
        ServiceFilter::from_query(&query).unwrap(),
        PageRequest::from_query(&query).unwrap(),
    )
    .await
    .unwrap()
}

fn names(page: &ServicePage) -> Vec<ServiceName> {
    page.services.iter().map(|service| service.name.parse().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paging_through_many_services_scans_a_bounded_number() {
    let (gateway, all) = filled().await;
    a_page_anywhere_looks_at_no_more_than_it_has(&gateway, &all).await;
    a_filter_that_takes_few_gives_pages_that_end(&gateway, &all).await;
    names_begin_anywhere_among_own_services_and_imports(&gateway, &all);
    gateway.stop().await;
}

async fn a_page_anywhere_looks_at_no_more_than_it_has(gateway: &Fixture, all: &[ServiceName]) {
    for index in (0..all.len()).step_by(all.len() / 20) {
        let query = ServiceQuery { after: Some(all[index].to_string()), ..ServiceQuery::default() };
        let page = send(&gateway.state, query).await;
        let expected: Vec<ServiceName> = all[index + 1..].iter().take(100).cloned().collect();
        assert_eq!(names(&page), expected, "after {}", all[index]);
        assert!(page.looked_at <= 101, "{} for {}", page.looked_at, page.services.len());
    }

    let by_name = |name: &str| ServiceQuery { name: Some(name.into()), ..ServiceQuery::default() };
    let one = send(&gateway.state, by_name("s000000.all")).await;
    assert_eq!((one.services.len(), one.looked_at), (1, 1));
    assert_eq!(
        one.services[0].offers.len(),
        CLUSTERS as usize,
        "the services of all clusters are one"
    );
    let few = send(&gateway.state, by_name("s00001*.c7")).await;
    assert_eq!((few.services.len(), few.next), (10, None));
    assert!(few.looked_at <= 12, "{}", few.looked_at);
    let none = ServiceQuery { namespace: Some("c7".into()), ..by_name("*.c8") };
    assert_eq!(send(&gateway.state, none).await.looked_at, 0);
}

/// Interleaves equal numbers of local and imported services.
fn names_begin_anywhere_among_own_services_and_imports(gateway: &Fixture, all: &[ServiceName]) {
    let mut all = all.to_vec();
    let mut catalog = Catalog::clone(&gateway.state.replica.catalog());
    let start = catalog.revision().0;
    for (number, names) in all.clone().chunks(LOCAL).enumerate() {
        let own = |name: &ServiceName| {
            format!("{}0.{}", name.service(), name.namespace()).parse().unwrap()
        };
        let own: Vec<ServiceName> = names.iter().map(own).collect();
        all.extend(own.iter().cloned());
        let command = Command { at: 1, by: "test".into(), body: token(&gateway.state, own).into() };
        let applied = catalog.apply(Revision(start + number as u64 + 1), &command);
        assert!(applied.outcome.is_ok(), "{:?}", applied.outcome);
    }
    all.sort();
    assert!(
        catalog.services().len() >= 19_900 && all.len() >= 39_900,
        "{} {}",
        catalog.services().len(),
        all.len()
    );
    let linked = gateway.state.links.read();
    let peers: Vec<_> = linked.values().map(|peer| &peer.imports).collect();
    let mut took = Vec::new();
    for index in (0..all.len()).step_by(all.len() / 20) {
        let begun = Instant::now();
        let after = names_from(&catalog, &peers, Bound::Excluded(&all[index]), 100);
        took.push(begun.elapsed());
        assert!(after.iter().eq(all[index + 1..].iter().take(100)), "after {}", all[index]);
        let from = names_from(&catalog, &peers, Bound::Included(&all[index]), 2);
        assert!(from.iter().eq(all[index..].iter().take(2)), "from {}", all[index]);
    }
    drop(linked);
    let took = median(took);
    println!("100 names of {}: {took:?}", all.len());
    assert!(took < PAGE, "{took:?}");
}

async fn a_filter_that_takes_few_gives_pages_that_end(gateway: &Fixture, all: &[ServiceName]) {
    let query = |after| ServiceQuery {
        origin: Some(causeway_api::OfferOrigin::Local),
        after,
        ..ServiceQuery::default()
    };
    let mut found = Vec::new();
    let mut after = None;
    let mut pages = 0;
    let mut looked_at = 0;
    loop {
        let page = send(&gateway.state, query(after)).await;
        assert!(page.looked_at <= 10_100, "{}", page.looked_at);
        found.extend(names(&page));
        (pages, looked_at, after) = (pages + 1, looked_at + page.looked_at, page.next);
        if after.is_none() {
            break;
        }
    }
    let local: Vec<ServiceName> = all
        .iter()
        .filter(|name| gateway.state.replica.catalog().service(name).is_some())
        .cloned()
        .collect();
    assert_eq!((found.len(), &found), (3 * LOCAL, &local));
    assert!(pages >= 2 && looked_at == all.len() as u64, "{pages} {looked_at}");

    let worst = ServiceQuery {
        sort: ServiceOrder::Healthy,
        cluster: Some("c3".into()),
        limit: Some(10),
        ..ServiceQuery::default()
    };
    let worst = send(&gateway.state, worst).await;
    assert_eq!((worst.matched, worst.next), (Some(IMPORTS as u64), None));
    assert!(
        worst.services.iter().all(|service| service.offers.iter().all(|offer| offer.healthy == 0))
    );
    let everything = ServiceQuery { sort: ServiceOrder::Stale, ..ServiceQuery::default() };
    let refused = page(
        &gateway.state,
        ServiceFilter::from_query(&everything).unwrap(),
        PageRequest::from_query(&everything).unwrap(),
    )
    .await;
    let refused = refused.map(|page| page.matched).unwrap_err();
    assert_eq!(refused.problem.reason.as_str(), "too-many-services");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paging_has_no_gaps_or_duplicates_during_concurrent_changes() {
    let (gateway, all) = filled().await;
    let mut seen = Vec::new();
    let mut after = None;
    let mut round = 0;
    loop {
        let page = send(
            &gateway.state,
            ServiceQuery { limit: Some(1000), after, ..ServiceQuery::default() },
        )
        .await;
        seen.extend(names(&page));
        after = page.next;
        if after.is_none() {
            break;
        }
        // Add one service before and one after the cursor, and remove some of the latter again.
        declare(&gateway.state, vec![name("a0", round), name("zz", round)]).await;
        if round % 2 == 1 {
            gateway
                .state
                .replica
                .propose("test", RemoveService { name: name("zz", round) })
                .await
                .unwrap();
        }
        round += 1;
    }
    assert!(seen.is_sorted_by(|a, b| a < b), "in order, and each once");
    let stable: Vec<ServiceName> =
        seen.iter().filter(|name| all.binary_search(name).is_ok()).cloned().collect();
    assert!(stable == all, "{} of {}", stable.len(), all.len());
    let late = seen.iter().filter(|name| name.namespace().as_str() == "zz").count();
    assert_eq!(late, round.div_ceil(2), "what came ahead of the list is on it");
    gateway.stop().await;
}
