//! What a sidecar learns about the platform's addresses.

use super::access::{close, grant_port, propose};
use super::*;
use causeway_catalog::CommandBody;
use causeway_model::Defaults;
use causeway_model::inventory::InventoryUpdate;
use causeway_wire::addresses::{AddressAnswer, AddressQuery, WatchAddresses};
use causeway_wire::control::{
    Assigned, AssignedPort, AssignedService, RunsAs, Subscribe, own_version,
};
use serde_json::{Value, json};

fn inventory(pod: &Value) -> InventoryUpdate {
    let all = json!({ "instances": { "server": pod }, "nodes": { "n": { "zone": "z2" } } });
    serde_json::from_value(all).unwrap()
}

fn pod(account: &str) -> Value {
    json!({
        "namespace": "shop", "account": account, "node": "n", "addresses": ["10.1.0.7"],
        "accepts_any_port": true,
    })
}

impl Sidecar {
    async fn in_pod(gateway: &Fixture, instance: &str, overlay: &str) -> (Self, WorkloadId) {
        let workload = workload(gateway);
        let hello = Hello { version: own_version(), workload: Some(workload) };
        let mut sidecar = Self::start_with(gateway, hello).await;
        sidecar.send(RunsAs { instance: instance.to_owned() }).await;
        sidecar.send(Register { overlay: vec![overlay.parse().unwrap()], ..register(1) }).await;
        sidecar.registered().await;
        (sidecar, workload)
    }

    /// The next answer: the path of the expected identity and its sidecar, or `None` for outside.
    async fn instance(&mut self) -> Option<(String, Option<WorkloadId>)> {
        let pick = |message| match message {
            ToSidecar::AddressIs(is) => Some(is.answer),
            _ => None,
        };
        let AddressAnswer::Instance { target, endpoint, .. } = self.receive(pick).await else {
            return None;
        };
        Some((target.identity.path().to_owned(), endpoint.map(|endpoint| endpoint.instance)))
    }
}

#[tokio::test]
async fn an_address_follows_its_pod_and_then_its_next_owner() {
    let gateway = start_gateway().await;
    let (mut client, _) = Sidecar::in_pod(&gateway, "client", "10.1.0.1:7000").await;
    let query = AddressQuery::Destination("10.1.0.7:9090".parse().unwrap());
    client.send(WatchAddresses { remove: Vec::new(), add: vec![(1, query)] }).await;
    client.send(register(2)).await;
    client.registered().await;

    gateway.state.platform.replace(0, Vec::new(), Some(inventory(&pod("payments"))));
    let payments = |sidecar| Some(("/ns/shop/sa/payments".to_owned(), sidecar));
    assert_eq!(client.instance().await, payments(None));
    let (_first, first) = Sidecar::in_pod(&gateway, "server", "10.1.0.7:7000").await;
    assert_eq!(client.instance().await, payments(Some(first)));
    let (_second, second) = Sidecar::in_pod(&gateway, "server", "10.1.0.7:7000").await;
    assert_eq!(client.instance().await, payments(Some(second)));

    gateway.state.platform.update(inventory(&pod("other")), &[]);
    assert_eq!(client.instance().await, Some(("/ns/shop/sa/other".to_owned(), None)));
    gateway.state.platform.update(inventory(&Value::Null), &[]);
    assert_eq!(client.instance().await, None);
}

#[tokio::test]
async fn a_pod_learns_the_zone_of_its_node_even_if_it_registered_first() {
    let gateway = start_gateway().await;
    let (mut sidecar, _) = Sidecar::in_pod(&gateway, "server", "10.1.0.7:7000").await;
    gateway.state.platform.replace(0, Vec::new(), Some(inventory(&pod("payments"))));
    let locality = |message| match message {
        ToSidecar::Placement(placement) => placement.locality,
        _ => None,
    };
    assert_eq!(sidecar.receive(locality).await.zone, "z2");
}

#[tokio::test]
async fn a_pod_gets_no_endpoints_before_its_egress_rules_are_known() {
    let gateway = start_gateway().await;
    let restricted = json!({
        "namespaces": { "shop": { "policies": [{ "instances": [], "egress": [] }] } },
        "network": { "mode": "enforce", "remote_namespace": "mesh", "remote_labels": {} },
    });
    gateway.state.platform.replace(
        0,
        Vec::new(),
        Some(serde_json::from_value(restricted).unwrap()),
    );
    let (mut sidecar, _) = Sidecar::in_pod(&gateway, "server", "10.1.0.7:7000").await;
    sidecar.send(Subscribe { services: vec!["web.shop".parse().unwrap()] }).await;
    let query = AddressQuery::Destination("192.0.2.1:80".parse().unwrap());
    sidecar.send(WatchAddresses { remove: Vec::new(), add: vec![(1, query)] }).await;
    let is_service = |message| match message {
        ToSidecar::Service(_) => Some(true),
        ToSidecar::AddressIs(_) => Some(false),
        _ => None,
    };
    assert!(!sidecar.receive(is_service).await);
    gateway.state.platform.update(inventory(&pod("payments")), &[]);
    assert!(sidecar.receive(is_service).await);
}

#[tokio::test]
async fn the_ports_of_a_stopped_sidecar_are_closed_although_the_gateway_never_saw_it() {
    let gateway = start_gateway().await;
    propose(&gateway, CommandBody::set_defaults(Defaults::V0_3)).await;
    let mut stopped = pod("payments");
    stopped["is_stopped"] = json!(true);
    let mut all = inventory(&stopped);
    all.services.insert("db.shop".parse().unwrap(), Some(Default::default()));
    let port =
        AssignedPort { port: "5432/tcp".parse().unwrap(), target: ([127, 0, 0, 1], 5432).into() };
    let db = AssignedService {
        name: "db.shop".parse().unwrap(),
        ports: vec![port],
        health: causeway_model::Health::Unhealthy,
    };
    let assigned = Assigned { services: vec![db], ..Assigned::default() };
    let (mut client, _) = Sidecar::in_pod(&gateway, "client", "10.1.0.1:7000").await;
    gateway.state.platform.replace(0, vec![("server".to_owned(), assigned)], Some(all));

    let changes = |message| match message {
        ToSidecar::Summary(update) => {
            let changes = (update.closed_sockets, update.opened_sockets);
            (changes != Default::default()).then_some(changes)
        }
        _ => None,
    };
    let socket: std::net::SocketAddr = "10.1.0.7:5432".parse().unwrap();
    assert_eq!(client.receive(changes).await, (vec![socket], vec![]));
    // The platform reports a restart later than the sidecar does.
    let _server = Sidecar::in_pod(&gateway, "server", "10.1.0.7:7000").await;
    assert_eq!(client.receive(changes).await, (vec![], vec![socket]));
}

#[tokio::test]
async fn udp_to_a_cluster_ip_is_captured_only_while_a_policy_restricts_it() {
    let gateway = start_gateway().await;
    grant_port(&gateway, "70/udp").await;
    let all = json!({ "services": {
        "payments.shop": { "addresses": ["10.96.0.7"], "meshed": true },
    } });
    propose(&gateway, CommandBody::set_defaults(Defaults::V0_3)).await;
    let (mut client, _) = Sidecar::in_pod(&gateway, "client", "10.1.0.1:7000").await;
    gateway.state.platform.replace(0, Vec::new(), Some(serde_json::from_value(all).unwrap()));
    let restricted = |message| match message {
        ToSidecar::Summary(update) => update.restricted_udp,
        _ => None,
    };
    assert!(client.receive(restricted).await.is_empty());
    close(&gateway).await;
    let port = ("10.96.0.7:70".parse().unwrap(), "payments.shop".parse().unwrap());
    assert_eq!(client.receive(restricted).await, [port].into());
    propose(&gateway, CommandBody::set_defaults(Defaults::V0_2)).await;
    assert!(client.receive(restricted).await.is_empty());
}
