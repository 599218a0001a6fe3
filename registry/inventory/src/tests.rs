use super::*;
use causeway_model::inventory::InventoryUpdate;
use causeway_model::{Health, SpiffeId};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::net::SocketAddr;

fn update(value: Value) -> InventoryUpdate {
    serde_json::from_value(value).unwrap()
}

fn inventory(value: Value) -> Inventory {
    let mut inventory = Inventory::new("phx.mesh".parse().unwrap());
    inventory.apply(update(value), |_| MeshOffers::default());
    inventory
}

fn pod(account: &str, node: &str, ip: &str) -> Value {
    json!({
        "namespace": "shop", "account": account, "node": node, "addresses": [ip],
        "host_ports": [{ "port": 81, "target": 8081 }],
    })
}

fn owner(inventory: &Inventory, addr: &str) -> String {
    match inventory.owners(addr.parse().unwrap()) {
        AddressOwners::Service(name, port) => format!("{name}:{port}"),
        AddressOwners::Instances(all) => {
            all.iter().map(|(one, port)| format!("{}:{port}", one.name)).collect()
        }
    }
}

#[test]
fn every_address_of_a_service_leads_to_it_but_none_can_be_taken_over() {
    let inventory = inventory(json!({
        "services": {
            "a.shop": {
                "addresses": ["10.96.0.9"], "ports": { "80": null }, "meshed": true,
                "shared_addresses": ["192.0.2.1", "10.96.0.1", "10.96.0.2", "10.1.0.1"],
            },
            "db.shop": { "addresses": ["10.96.0.1"], "ports": { "80": 30080 }, "meshed": true },
            "plain.shop": { "addresses": ["10.96.0.2"], "ports": { "80": 30081 } },
        },
        "instances": { "pod": pod("db", "n1", "10.1.0.1") },
        "nodes": { "n1": { "addresses": ["10.0.0.1"] }, "n3": { "addresses": ["10.0.0.3"] } },
    }));
    for (addr, expected) in [
        ("10.96.0.1:80", "db.shop:80"),
        ("10.0.0.1:30080", "db.shop:80"),
        ("192.0.2.1:80", "a.shop:80"),
        ("10.1.0.1:80", "pod:80"),
        ("10.0.0.1:81", "pod:8081"),
        ("10.0.0.3:81", ""),
        ("10.96.0.1:81", ""),
        ("10.96.0.2:80", ""),
        ("10.0.0.1:30081", ""),
        ("10.0.0.2:30080", ""),
    ] {
        assert_eq!(owner(&inventory, addr), expected, "{addr}");
    }
    assert!(!inventory.summary().is_meshed("10.0.0.1:22".parse().unwrap()));
}

#[test]
fn an_address_that_a_new_service_could_have_is_not_outside() {
    use causeway_wire::addresses::AddressListing::{Closed, Outside, Unassigned};
    let inventory = inventory(json!({
        "service_networks": ["10.96.0.0/16"],
        "services": {
            "a.shop": {
                "addresses": ["10.96.0.1"], "ports": { "1": 30001 }, "has_endpoints": true,
            },
            "b.shop": { "addresses": ["10.96.0.2"], "ports": { "1": 30002 } },
        },
        "nodes": { "n1": { "addresses": ["10.0.0.1"] } },
    }));
    for (addresses, expected) in [
        (["10.96.0.1:1", "10.0.0.1:30001"], Outside),
        (["10.96.0.2:1", "10.0.0.1:30002"], Closed),
        (["10.96.0.3:1", "10.0.0.1:30003"], Unassigned),
        (["10.97.0.1:30003", "10.0.0.1:22"], Outside),
    ] {
        let listings = addresses.map(|addr| inventory.summary().listing(addr.parse().unwrap()));
        assert_eq!(listings, [expected; 2], "{addresses:?}");
    }
}

#[test]
fn a_service_is_closed_until_anything_can_serve_it() {
    let mut inventory =
        inventory(json!({ "services": { "db.shop": { "addresses": ["10.96.0.1"] } } }));
    let ip = "10.96.0.1".parse().unwrap();
    assert!(inventory.summary().flags(ip).closed);
    let elsewhere = |_: &_| MeshOffers { elsewhere: true, ..MeshOffers::default() };
    assert_eq!(inventory.refresh(&inventory.service_names(), elsewhere).blocks.len(), 1);
    let flags = inventory.summary().flags(ip);
    assert!(flags.meshed && !flags.closed);
}

#[test]
fn only_the_identity_of_an_instance_can_claim_its_address() {
    let inventory = inventory(json!({ "instances": { "pod": pod("db", "n1", "10.1.0.1") } }));
    let confirms = |identity: &str| {
        inventory.confirm(&identity.parse::<SpiffeId>().unwrap(), "10.1.0.1".parse()).is_some()
    };
    assert!(confirms("spiffe://phx.mesh/ns/shop/sa/db"));
    assert!(!confirms("spiffe://phx.mesh/ns/shop/sa/web"));
    assert!(!confirms("spiffe://iad.mesh/ns/shop/sa/db"));
}

#[test]
fn clients_get_the_endpoints_that_are_meant_for_their_node_or_zone() {
    let hints = |node: &str, zone: &str| json!({ "nodes": [node], "zones": [zone] });
    let inventory = inventory(json!({
        "services": {
            "any.shop": { "meshed": true },
            "local.shop": { "meshed": true, "node_local": true },
            "near.shop": { "meshed": true, "hints": {
                "a": hints("n1", "z1"), "b": hints("n2", "z1"), "c": hints("n3", "z2"),
            } },
        },
        "instances": {
            "a": pod("db", "n1", "10.1.0.1"),
            "b": pod("db", "n2", "10.1.0.2"),
            "c": pod("db", "n3", "10.1.0.3"),
        },
        "nodes": { "n1": { "zone": "z1" } },
    }));
    for (service, unready, expected) in [
        ("any.shop", "", "abc"),
        ("any.shop", "abc", ""),
        ("local.shop", "", "a"),
        ("local.shop", "a", ""),
        ("near.shop", "", "a"),
        ("near.shop", "a", "b"),
        ("near.shop", "ab", "c"),
    ] {
        let mut all = Vec::from(["a", "b", "c"].map(|name| LocalCandidate {
            instance: inventory.instance(name),
            health: if unready.contains(name) { Health::Unhealthy } else { Health::Healthy },
            endpoint: name,
        }));
        let platform = inventory.service(&service.parse().unwrap()).unwrap();
        select_endpoints(&inventory, platform, inventory.instance("a"), &mut all);
        all.retain(|one| one.health != Health::Draining);
        let usable: String = all.iter().map(|one| one.endpoint).collect();
        assert_eq!(usable, expected, "{service} without {unready}");
    }
}

/// Sets or removes one of a few objects that compete for a few addresses.
fn any_update() -> impl Strategy<Value = Value> {
    (0..3_u8, 0..3_u8, prop::option::of(0..4_u8), any::<bool>()).prop_map(|(kind, n, ip, meshed)| {
        let ip = ip.map(|ip| format!("10.0.0.{ip}"));
        let service = |ip| json!({ "addresses": [ip], "ports": { "80": 81 }, "meshed": meshed });
        match kind {
            0 => json!({ "services": { format!("s{n}.shop"): ip.map(service) } }),
            1 => json!({ "instances": { format!("p{n}"): ip.map(|ip| pod("a", "n1", &ip)) } }),
            _ => json!({ "nodes": { format!("n{n}"): ip.map(|ip| json!({ "addresses": [ip] })) } }),
        }
    })
}

proptest! {
    #[test]
    fn every_changed_answer_is_announced_and_covered_by_the_summary(
        updates in prop::collection::vec(any_update(), 0..40),
    ) {
        let mut inventory = inventory(json!({}));
        let mut copy = inventory.summary().clone();
        let all: Vec<SocketAddr> =
            (0..4).flat_map(|ip| [80, 81].map(|port| ([10, 0, 0, ip], port).into())).collect();
        for value in updates {
            let before: Vec<_> = all.iter().map(|at| owner(&inventory, &at.to_string())).collect();
            let change = inventory.apply(update(value), |_| MeshOffers::default());
            let blocks = change.blocks.iter().copied();
            for message in inventory.summary().changes(blocks, change.has_ports) {
                prop_assert!(copy.apply(message));
            }
            prop_assert_eq!(&copy, inventory.summary());
            for (addr, before) in all.iter().zip(before) {
                let now = owner(&inventory, &addr.to_string());
                let is_announced =
                    change.addresses.contains(&addr.ip()) || change.ports.contains(&addr.port());
                prop_assert!(now == before || is_announced);
                prop_assert!(now.is_empty() || copy.is_meshed(*addr));
            }
        }
    }
}
