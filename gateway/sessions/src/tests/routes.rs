//! The routes that sidecars receive for the services they use and serve.

use super::access::{grant, of_release, serving};
use super::*;
use causeway_catalog::{RemoveRoute, SetRoute};
use causeway_model::{Route, ServiceName};
use causeway_wire::control::{ASSIGNMENTS, Subscribe, own_version};
use causeway_wire::view::ServiceRoutes;

const SERVICE: &str = "payments.shop";

async fn propose(gateway: &Fixture, command: impl Into<causeway_catalog::CommandBody>) {
    let proposed = gateway.state.replica.propose("test", command).await.unwrap();
    gateway.state.replica.registry.wait_applied(proposed.revision, SOON).await.unwrap();
}

fn route(name: &str, service: &str) -> SetRoute {
    let text = format!(r#"{{ "parentRefs": [{{ "name": "{service}" }}], "rules": [{{}}] }}"#);
    SetRoute { name: name.parse().unwrap(), route: Route::from_json(&text).unwrap().into() }
}

/// The next routes received. Fails if another message about the service arrives first.
async fn told(sidecar: &mut Sidecar) -> Vec<String> {
    let next = sidecar.receive(|message| match message {
        ToSidecar::ServiceRoutes(told) => Some(Ok(told)),
        ToSidecar::Service(view) => Some(Err(view)),
        _ => None,
    });
    let ServiceRoutes { service, revision, routes } = next.await.expect("routes come first");
    assert!(service.to_string() == SERVICE && revision.0 > 0);
    let known = |route: &causeway_wire::view::RouteView| {
        Route::from_json(&route.spec).is_ok() && route.created <= revision
    };
    assert!(routes.iter().all(known), "{routes:?}");
    routes.iter().map(|route| route.name.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_are_sent_before_their_service_and_when_they_change() {
    let gateway = start_gateway().await;
    propose(&gateway, route("a.shop", SERVICE)).await;
    let mut sidecar = Sidecar::start(&gateway, Some(workload(&gateway))).await;
    let service: ServiceName = SERVICE.parse().unwrap();
    sidecar.send(Subscribe { services: vec![service.clone()] }).await;
    assert_eq!(told(&mut sidecar).await, ["a.shop"]);
    let view =
        |message| if let ToSidecar::Service(view) = message { Some(view.name) } else { None };
    assert_eq!(sidecar.receive(view).await, service);

    // A route for another service is not sent to this sidecar.
    propose(&gateway, route("other.shop", "orders.shop")).await;
    propose(&gateway, route("b.shop", SERVICE)).await;
    assert_eq!(told(&mut sidecar).await, ["a.shop", "b.shop"]);
    for name in ["a.shop", "b.shop"] {
        propose(&gateway, RemoveRoute { name: name.parse().unwrap() }).await;
    }
    let mut left = told(&mut sidecar).await;
    if !left.is_empty() {
        assert_eq!(left, ["b.shop"]);
        left = told(&mut sidecar).await;
    }
    assert!(left.is_empty());
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sidecars_of_earlier_releases_get_routes_that_they_can_read() {
    let gateway = start_gateway().await;
    let text = r#"{ "parentRefs": [{ "name": "payments.shop" }],
        "rules": [{ "filters": [{ "cors": { "allowOrigins": ["*"] } }] }] }"#;
    let route = Route::from_json(text).unwrap();
    propose(&gateway, SetRoute { name: "a.shop".parse().unwrap(), route: route.clone().into() })
        .await;
    let earlier = VersionInfo { protocol: ASSIGNMENTS - 1, ..own_version() };
    for (version, expected) in [(earlier, route.downgrade(2).unwrap()), (own_version(), route)] {
        let mut sidecar = of_release(&gateway, version, workload(&gateway)).await;
        sidecar.send(Subscribe { services: vec![SERVICE.parse().unwrap()] }).await;
        let spec = sidecar.receive(|message| match message {
            ToSidecar::ServiceRoutes(told) => Some(told.routes[0].spec.clone()),
            _ => None,
        });
        assert_eq!(spec.await, expected.to_json().unwrap());
    }
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serving_sidecar_gets_its_routes_before_the_registration_reply() {
    let gateway = start_gateway().await;
    grant(&gateway).await;
    propose(&gateway, route("a.shop", SERVICE)).await;
    let mut sidecar = Sidecar::start(&gateway, Some(workload(&gateway))).await;
    sidecar.send(serving(1)).await;
    let first = sidecar.receive(|message| match message {
        ToSidecar::ServiceRoutes(told) => Some(Some(told.routes.len())),
        ToSidecar::Registered(_) => Some(None),
        _ => None,
    });
    assert_eq!(first.await, Some(1), "routes come first");
    // The sidecar is not subscribed to the service it serves, but still receives its route changes.
    sidecar.send(Subscribe { services: Vec::new() }).await;
    propose(&gateway, route("b.shop", SERVICE)).await;
    assert_eq!(told(&mut sidecar).await, ["a.shop", "b.shop"]);
    gateway.stop().await;
}
