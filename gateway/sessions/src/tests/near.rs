//! Which endpoints a sidecar receives when a service has many.

use super::*;
use causeway_catalog::{Export, ExportTo};
use causeway_model::{Locality, PortSet, ServiceHandle};
use causeway_presence::{WorkloadRow, WorkloadService};
use causeway_wire::control::{FindEndpoint, Subscribe};
use causeway_wire::view::{EndpointView, MAX_ENDPOINTS};
use std::collections::BTreeSet;
use std::net::IpAddr;

const ENDPOINTS: usize = 40;

fn place(zone: &str) -> Locality {
    Locality { region: "us-ashburn-1".into(), zone: zone.into() }
}

/// The IP address of endpoint `n`.
fn ip(n: usize) -> IpAddr {
    [10, 1, 0, u8::try_from(n).unwrap()].into()
}

/// Attaches endpoints of `web.shop`, half in each zone, and keeps them alive until the gateway
/// stops.
fn serve(gateway: &Fixture) {
    let served = WorkloadService {
        name: "web.shop".parse().unwrap(),
        ports: PortSet::default(),
        health: Health::Healthy,
    };
    let row = |n: usize| WorkloadRow {
        workload: workload(gateway),
        identity: id(gateway),
        services: vec![served.clone()],
        locality: place(["AD-1", "AD-2"][n % 2]),
        weight: 100,
        overlay: vec![(ip(n), 7000).into()],
        release: String::new(),
        svid_key: [0; 32],
        older_keys: Box::default(),
        seq: 0,
        attached: true,
        member: None,
        closed_ports: Default::default(),
        instance: None,
    };
    let rows: Vec<WorkloadRow> = (0..ENDPOINTS).map(row).collect();
    let state = gateway.state.clone();
    let stop = gateway.state.tasks.token();
    rows.iter().for_each(|row| state.workloads.attach(row.clone()).unwrap());
    gateway.state.tasks.spawn("endpoints", async move {
        while !stop.is_cancelled() {
            rows.iter().for_each(|row| state.workloads.mark_seen(row.workload));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
}

impl Sidecar {
    /// Returns the endpoints of the first update sent after all of them have registered.
    async fn endpoints(&mut self) -> Vec<EndpointView> {
        let told = |message| match message {
            ToSidecar::Service(view) => {
                view.offers.into_iter().find(|offer| offer.total as usize == ENDPOINTS)
            }
            _ => None,
        };
        self.receive(told).await.endpoints
    }

    async fn register_at(&mut self, request: u32, zone: &str) {
        self.send(Register { locality: Some(place(zone)), ..register(request) }).await;
        assert_eq!(self.registered().await, request);
    }
}

fn instances(endpoints: &[EndpointView]) -> BTreeSet<WorkloadId> {
    endpoints.iter().map(|endpoint| endpoint.instance).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_sidecar_gets_a_different_subset_of_mostly_near_endpoints() {
    let gateway = start_gateway().await;
    declare(&gateway, 1, "web.shop").await;
    serve(&gateway);
    let near = |endpoints: &[EndpointView], zone: &str| {
        endpoints.iter().filter(|endpoint| endpoint.locality == place(zone)).count()
    };
    let mut told = Vec::new();
    let mut sidecars = Vec::new();
    for request in 1..=2 {
        let mut sidecar = Sidecar::start(&gateway, Some(workload(&gateway))).await;
        sidecar.register_at(request, "AD-2").await;
        sidecar.send(Subscribe { services: vec!["web.shop".parse().unwrap()] }).await;
        let endpoints = sidecar.endpoints().await;
        // the gateway itself is in the other zone
        assert_eq!((endpoints.len(), near(&endpoints, "AD-2")), (MAX_ENDPOINTS, 12));
        told.push(instances(&endpoints));
        sidecars.push(sidecar);
    }
    assert_ne!(told[0], told[1]);
    sidecars[0].register_at(3, "AD-1").await;
    assert_eq!(near(&sidecars[0].endpoints().await, "AD-1"), 12);
    // Sidecars share the candidates of a large service, which must follow its changes.
    let draining = *told[1].first().unwrap();
    let name = "web.shop".parse().unwrap();
    gateway.state.workloads.set_health(draining, &name, Health::Draining);
    assert!(!instances(&sidecars[1].endpoints().await).contains(&draining));
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_linked_cluster_gets_more_endpoints_than_a_sidecar() {
    let gateway = start_gateway().await;
    declare(&gateway, 1, "web.shop").await;
    let export = Export {
        service: "web.shop".parse().unwrap(),
        handle: ServiceHandle(7),
        to: ExportTo::All,
    };
    gateway.state.replica.propose("test", export).await.unwrap();
    serve(&gateway);
    let told = gateway.state.services.endpoints_for(&"phx".parse().unwrap(), ServiceHandle(7));
    assert_eq!(instances(&told).len(), ENDPOINTS);
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_endpoint_is_found_by_its_address() {
    let gateway = start_gateway().await;
    serve(&gateway);
    let mut sidecar = Sidecar::start(&gateway, Some(workload(&gateway))).await;
    let mut found = BTreeSet::new();
    for n in 0..=ENDPOINTS {
        let request = u32::try_from(n).unwrap() + 1;
        let service = "web.shop".parse().unwrap();
        sidecar.send(FindEndpoint { request, service, ip: ip(n) }).await;
        let told = sidecar.receive(|message| match message {
            ToSidecar::EndpointIs(is) => Some((is.request, Ok(is.endpoint.instance))),
            ToSidecar::Refused(refused) => Some((refused.request, Err(refused.reason.to_string()))),
            _ => None,
        });
        let (answered, told) = told.await;
        assert_eq!(
            (answered, told.clone().err()),
            (request, (n == ENDPOINTS).then(|| "endpoint-unknown".into()))
        );
        found.extend(told.ok());
    }
    assert_eq!(found.len(), ENDPOINTS, "each is another one");
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_evacuation_overrides_topology_hints_but_not_node_local_services() {
    use serde_json::{Map, json};
    let gateway = start_gateway().await;
    declare(&gateway, 1, "web.shop").await;
    serve(&gateway);
    let mut instances = Map::new();
    let mut hints = Map::new();
    for (n, zone) in ["AD-1", "AD-2"].into_iter().cycle().take(ENDPOINTS).enumerate() {
        let pod = json!({
            "namespace": "shop", "account": "payments", "node": zone, "addresses": [ip(n)],
        });
        instances.insert(n.to_string(), pod);
        hints.insert(n.to_string(), json!({ "zones": [zone] }));
    }
    // The endpoints in the other zone, and whether the sidecar learns of an evacuation.
    let view = |node_local: bool| {
        let service = json!({ "meshed": true, "node_local": node_local, "hints": hints });
        let inventory = json!({
            "instances": instances, "nodes": { "AD-1": { "zone": "AD-1" } },
            "services": { "web.shop": service },
        });
        let state = &gateway.state;
        state.platform.replace(0, Vec::new(), serde_json::from_value(inventory).unwrap());
        let mut pod = state.services.operator_requester();
        pod.instance = Some("0");
        let (merged, _) = state.services.service_for_sidecar(&"web.shop".parse().unwrap(), pod);
        let offer = &merged.view.offers[0];
        let far = offer.endpoints.iter().filter(|endpoint| endpoint.locality.zone == "AD-2");
        (far.count(), !offer.evacuated.is_empty())
    };
    assert_eq!(view(false), (0, false));
    let cluster = gateway.state.replica.cluster().name;
    let zone = Some("AD-1".to_owned());
    let evacuate = causeway_catalog::Evacuate {
        scope: causeway_model::EvacuationScope { cluster, zone },
        ramp_seconds: 0,
        expires_at: None,
        max_error_increase: None,
        baseline: Default::default(),
    };
    gateway.state.replica.propose("test", evacuate).await.unwrap();
    assert_eq!(view(false), (12, true));
    assert_eq!(view(true), (0, false));
    gateway.stop().await;
}
