//! Virtual addresses: queried once, cached, and restored after a restart.

use super::*;
use causeway_control::{EndpointLookupError, VipQueryError};
use causeway_model::{Vip, VipName};
use causeway_wire::view::EndpointView;

/// After this long, a query also goes to a second gateway.
const HEDGE_DELAY: Duration = Duration::from_millis(300);

fn vip_name(text: &str) -> VipName {
    text.parse().unwrap()
}

fn vip(number: u32) -> Vip {
    Vip::new(number).unwrap()
}

/// The number of VIP queries that the gateways received.
fn asked(world: &World) -> usize {
    let question = |(_, message): &&(NodeId, ToGateway)| {
        matches!(message, ToGateway::AskVip(_) | ToGateway::FindVip(_))
    };
    world.heard.lock().unwrap().iter().filter(question).count()
}

/// Whether no gateway received a question twice.
fn is_each_asked_once(world: &World) -> bool {
    let mut seen = std::collections::HashSet::new();
    world.heard.lock().unwrap().iter().all(|(node, message)| match message {
        ToGateway::AskVip(ask) => seen.insert((*node, Some(ask.name.clone()), None)),
        ToGateway::FindVip(find) => seen.insert((*node, None, Some(find.vip))),
        _ => true,
    })
}

/// Starts three gateways with one VIP, and a sidecar with two sessions.
async fn start(world: &Arc<World>, state_dir: Option<&Path>) -> (Vec<FakeGateway>, Sidecar) {
    let gateways = three(world);
    world.vips.lock().unwrap().insert(vip_name("pay.shop"), vip(7));
    let token = world.token(&[gateways[0].addr], &["web.shop"]);
    let sidecar = Sidecar::start(join(config(Some(token), state_dir)).await.unwrap());
    sidecar.connected(2).await;
    (gateways, sidecar)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_is_queried_once_and_cached_across_a_restart() {
    let world = World::new("iad.mesh");
    let dir = tempfile::tempdir().unwrap();
    let (gateways, sidecar) = start(&world, Some(dir.path())).await;
    let control = &sidecar.control;
    assert_eq!(control.cached_vip(&vip_name("pay.shop")), None);
    let began = std::time::Instant::now();
    let at_once: Vec<_> = (0..50)
        .map(|_| {
            let control = control.clone();
            tokio::spawn(async move { control.vip(vip_name("pay.shop")).await })
        })
        .collect();
    for asking in at_once {
        assert_eq!(asking.await.unwrap(), Ok(vip(7)));
    }
    assert!(is_each_asked_once(&world));
    assert!(asked(&world) == 1 || began.elapsed() >= HEDGE_DELAY);
    assert_eq!(control.cached_vip(&vip_name("pay.shop")), Some(vip(7)));
    assert_eq!(control.vip_name(vip(7)).await, Ok(vip_name("pay.shop")));
    let is_reverse = |(_, message): &(NodeId, ToGateway)| matches!(message, ToGateway::FindVip(_));
    assert!(!world.heard.lock().unwrap().iter().any(is_reverse), "it is known in both directions");
    world.vips.lock().unwrap().insert(vip_name("pay.shop@phx"), vip(8));
    assert_eq!(control.vip_name(vip(8)).await, Ok(vip_name("pay.shop@phx")));
    assert_eq!(control.cached_vip(&vip_name("pay.shop@phx")), Some(vip(8)));
    assert_eq!(sidecar.metrics.vips.get(), 2);
    sidecar.stop().await;

    // The gateways no longer have the VIPs.
    world.vips.lock().unwrap().clear();
    let sidecar = Sidecar::start(join(config(None, Some(dir.path()))).await.unwrap());
    assert_eq!(sidecar.control.cached_vip(&vip_name("pay.shop")), Some(vip(7)));
    assert_eq!(sidecar.control.vip(vip_name("pay.shop@phx")).await, Ok(vip(8)));
    assert!(is_each_asked_once(&world));
    sidecar.stop().await;
    drop(gateways);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_lookup_reports_its_reason() {
    let world = World::new("iad.mesh");
    let (gateways, sidecar) = start(&world, None).await;
    let control = &sidecar.control;
    let unknown = control.vip(vip_name("nobody.shop")).await.unwrap_err();
    assert!(
        matches!(unknown, VipQueryError::Unknown { .. }) && unknown.reason() == "service-unknown",
        "{unknown}"
    );
    assert_eq!(asked(&world), 2, "one gateway may lag behind the other");
    assert_eq!(control.vip_name(vip(99)).await.unwrap_err().reason(), "vip-unknown");
    *world.vip_refusal.lock().unwrap() = Some("no-quorum".to_owned());
    let refused = control.vip(vip_name("nobody.shop")).await.unwrap_err();
    assert!(
        matches!(refused, VipQueryError::Refused { .. }) && refused.reason() == "no-quorum",
        "{refused}"
    );
    assert_eq!(sidecar.metrics.vip_failures.get(), 3);
    // No gateway replies.
    world.silent.lock().unwrap().extend(gateways.iter().map(|gateway| gateway.node));
    let began = Instant::now();
    assert_eq!(control.vip(vip_name("pay.shop")).await, Err(VipQueryError::Timeout));
    assert!((Duration::from_secs(2)..Duration::from_secs(4)).contains(&began.elapsed()));
    // All gateways are down.
    gateways.iter().for_each(FakeGateway::crash);
    until("the sidecar is alone", || sidecar.state().isolated_since.is_some()).await;
    let began = Instant::now();
    assert_eq!(control.vip(vip_name("pay.shop")).await, Err(VipQueryError::NoGateway));
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_gateway_answers_when_one_is_unresponsive_or_lost() {
    let world = World::new("iad.mesh");
    let (gateways, sidecar) = start(&world, None).await;
    let first = sidecar.state().connected[0];
    world.silent.lock().unwrap().push(first);
    for n in 10..20 {
        let name = vip_name(&format!("s{n}.shop"));
        world.vips.lock().unwrap().insert(name.clone(), vip(n));
        assert_eq!(sidecar.control.vip(name).await, Ok(vip(n)));
    }
    // A query is in flight when its gateway stops.
    world.silent.lock().unwrap().extend(gateways.iter().map(|gateway| gateway.node));
    let before = asked(&world);
    let control = sidecar.control.clone();
    let asking = tokio::spawn(async move { control.vip(vip_name("pay.shop")).await });
    until("both gateways were asked", || asked(&world) >= before + 2).await;
    world.silent.lock().unwrap().clear();
    let connected = sidecar.state().connected;
    let (gone, left): (Vec<_>, Vec<_>) =
        gateways.into_iter().partition(|gateway| connected.contains(&gateway.node));
    drop(gone);
    assert_eq!(asking.await.unwrap(), Ok(vip(7)));
    sidecar.stop().await;
    drop(left);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mismatched_reply_is_rejected() {
    let world = World::new("iad.mesh");
    let (gateways, sidecar) = start(&world, None).await;
    *world.vip_lie.lock().unwrap() = Some((vip_name("evil.shop"), vip(66)));
    let refused = sidecar.metrics.refused_messages.get();
    assert_eq!(sidecar.control.vip(vip_name("pay.shop")).await, Err(VipQueryError::Timeout));
    assert!(sidecar.metrics.refused_messages.get() > refused);
    assert_eq!(sidecar.control.cached_vip(&vip_name("evil.shop")), None);
    sidecar.stop().await;
    drop(gateways);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endpoint_is_found_by_its_address() {
    let world = World::new("iad.mesh");
    *world.version.lock().unwrap() = causeway_wire::control::own_version();
    let (gateways, sidecar) = start(&world, None).await;
    let endpoint = EndpointView {
        instance: WorkloadId(7),
        cid: causeway_wire::Cid::endpoint(
            ClusterId::new(8).unwrap(),
            causeway_model::Epoch(1),
            7,
            0,
        ),
        locality: Locality { region: "us-phoenix-1".to_owned(), zone: "AD-1".to_owned() },
        weight: 1,
        health: Health::Healthy,
    };
    let mut served = view("db.shop");
    served.offers[0].endpoints.push(endpoint.clone());
    world.services.lock().unwrap().insert(name("db.shop"), served);
    let at = |service: &str| sidecar.control.endpoint_at(name(service), [10, 1, 0, 7].into());
    assert_eq!(at("db.shop").await, Ok(Some(endpoint)));
    assert_eq!(at("pay.shop").await, Ok(None));
    gateways.iter().for_each(FakeGateway::crash);
    until("the sidecar is alone", || sidecar.state().isolated_since.is_some()).await;
    assert_eq!(at("db.shop").await, Err(EndpointLookupError));
    sidecar.stop().await;
}
