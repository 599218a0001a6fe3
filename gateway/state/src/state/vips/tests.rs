use super::*;
use crate::fixture::{Fixture, SOON};
use causeway_catalog::{
    CreateToken, EstablishLink, LinkKey, MergeRule, ServiceDeclaration, TokenKind,
};
use causeway_model::{ClusterFacts, ClusterId, PortSet, Revision};
use tokio::time::timeout;

fn name(text: &str) -> VipName {
    text.parse().unwrap()
}

/// Declares `service` by creating a token for it.
async fn declare(gateway: &Fixture, id: u64, service: &str) {
    let identity =
        format!("spiffe://{}/ns/shop/sa/web", gateway.state.replica.node.cluster().trust_domain);
    let services =
        vec![ServiceDeclaration { name: service.parse().unwrap(), ports: PortSet::default() }];
    let kind = TokenKind::Workload { identity: identity.parse().unwrap(), services };
    let expires_at = causeway_runtime::clock::unix_now() + 600;
    let id = id.to_be_bytes().into();
    let token = CreateToken { id, verifier: [0; 32].into(), kind, uses: 1, expires_at };
    gateway.state.replica.propose("test", token).await.unwrap();
}

async fn link(gateway: &Fixture, cluster: &str, id: u32) {
    let peer = ClusterFacts {
        name: cluster.parse().unwrap(),
        id: ClusterId::new(id).unwrap(),
        trust_domain: format!("{cluster}.mesh").parse().unwrap(),
        locality: gateway.state.replica.node.locality().clone(),
    };
    let link = EstablishLink {
        invite: None,
        peer,
        roots: vec![vec![1]],
        gateways: gateway.state.replica.gateways(),
        key: LinkKey([3; 32]),
        merge_namespaces: MergeRule::All,
    };
    gateway.state.replica.propose("test", link).await.unwrap();
}

/// Requests a VIP for each name and returns the replies in request order.
async fn allocated(gateway: &Fixture, names: &[VipName]) -> Vec<Result<Vip, RequestError>> {
    let (answer, mut answers) = mpsc::channel(names.len());
    for (request, name) in (0..).zip(names) {
        let waiter = VipWaiter { request, reply: answer.clone() };
        gateway.state.vips.allocate_vip(name.clone(), waiter).unwrap();
    }
    let mut heard: Vec<VipOutcome> = Vec::new();
    for _ in names {
        heard.push(timeout(SOON, answers.recv()).await.unwrap().unwrap());
    }
    heard.sort_by_key(|answer| answer.request);
    heard.into_iter().map(|answer| answer.vip).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_for_a_name_allocate_one_vip() {
    let gateway = Fixture::start().await;
    declare(&gateway, 1, "web.shop").await;
    let state = &gateway.state;
    assert_eq!(state.vips.vip(&name("web.shop")), Ok(None));
    let before = state.replica.registry.revision();
    let answers = allocated(&gateway, &vec![name("web.shop"); 200]).await;
    let vip = answers[0].clone().unwrap();
    assert!(answers.iter().all(|answer| *answer == Ok(vip)));
    assert_eq!(state.vips.vip(&name("web.shop")), Ok(Some(vip)));
    assert_eq!(state.vips.vip_name(vip), Ok(name("web.shop")));
    // Requests that arrive during the first proposal are served from the replica.
    assert!(
        state.replica.registry.revision() <= Revision(before.0 + 2),
        "{:?}",
        state.replica.registry.revision()
    );
    let revision = state.replica.registry.revision();
    assert_eq!(allocated(&gateway, &[name("web.shop")]).await, [Ok(vip)]);
    assert_eq!(
        state.replica.registry.revision(),
        revision,
        "nothing is proposed for a name that has one"
    );
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn allocations_are_batched_into_few_commands() {
    let gateway = Fixture::start().await;
    let names: Vec<VipName> = (0..1_000).map(|n| name(&format!("s{n}.shop"))).collect();
    let before = gateway.state.replica.registry.revision();
    let answers = allocated(&gateway, &names).await;
    let numbers: std::collections::BTreeSet<Vip> =
        answers.into_iter().map(Result::unwrap).collect();
    assert_eq!(numbers.len(), 1_000);
    let commands = gateway.state.replica.registry.revision().0 - before.0;
    assert!(commands < 20, "{commands} commands");
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unoffered_name_is_refused_without_a_proposal() {
    let gateway = Fixture::start().await;
    declare(&gateway, 1, "web.shop").await;
    link(&gateway, "phx", 2).await;
    let state = &gateway.state;
    let own = state.replica.node.cluster().name.clone();
    assert_eq!(state.vips.vip(&name(&format!("web.shop@{own}"))), Ok(None));
    // phx is linked but exports nothing.
    for unknown in ["pay.shop", "web.shop@phx", "web.shop@lhr", &format!("pay.shop@{own}")] {
        let refused = state.vips.vip(&name(unknown)).unwrap_err();
        assert_eq!(refused.reason.as_str(), "service-unknown", "{refused:?}");
    }
    assert_eq!(
        state.vips.vip_name(Vip::new(77).unwrap()).unwrap_err().reason.as_str(),
        "vip-unknown"
    );
    // Simulates a link removed after validation. The other names still get their VIPs.
    let answers = allocated(&gateway, &[name("web.shop@lhr"), name("web.shop")]).await;
    assert_eq!(answers[0].clone().unwrap_err().reason.as_str(), "link-unknown");
    assert!(answers[1].is_ok());
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_registry_only_allocated_names_resolve() {
    let gateway = Fixture::start().await;
    declare(&gateway, 1, "web.shop").await;
    let vip = allocated(&gateway, &[name("web.shop")]).await[0].clone().unwrap();
    declare(&gateway, 2, "pay.shop").await;
    gateway.state.replica.registry.shutdown().await.unwrap();
    assert_eq!(gateway.state.vips.vip(&name("web.shop")), Ok(Some(vip)));
    let refused = allocated(&gateway, &[name("pay.shop")]).await[0].clone().unwrap_err();
    assert!(
        ["no-quorum", "registry-failed", "timeout"].contains(&refused.reason.as_str()),
        "{refused:?}"
    );
    gateway.stop().await;
}

#[test]
fn the_queue_is_bounded_and_drops_closed_sessions() {
    let desk = VipQueue::default();
    let (answer, answers) = mpsc::channel(1);
    let (kept, _answers) = mpsc::channel(1);
    let waiter =
        |answer: &mpsc::Sender<VipOutcome>| VipWaiter { request: 1, reply: answer.clone() };
    desk.add(name("kept.shop"), waiter(&kept)).unwrap();
    for n in 1..MAX_WAITING {
        desk.add(name(&format!("s{}.shop", n % 3)), waiter(&answer)).unwrap();
    }
    assert_eq!(desk.add(name("a.b"), waiter(&answer)).unwrap_err().reason.as_str(), "overloaded");
    drop(answers);
    assert_eq!(desk.take().into_keys().collect::<Vec<_>>(), [name("kept.shop")]);
    assert!(desk.take().is_empty() && desk.add(name("a.b"), waiter(&kept)).is_ok());
}
