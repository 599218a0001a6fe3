//! What a sidecar learns about the platform's addresses.

use super::*;
use causeway_model::inventory::InventoryUpdate;
use causeway_wire::addresses::{AddressAnswer, AddressQuery, WatchAddresses};
use causeway_wire::control::{RunsAs, Subscribe, own_version};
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
        let AddressAnswer::Instance { target, endpoint } = self.receive(pick).await else {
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
