//! The messages of `causeway-ctl/1` about addresses.

use crate::messages::Examples;
use crate::values::*;
use causeway_model::AccessMode;
use causeway_model::network_policy::AllowedPorts;
use causeway_wire::addresses::*;
use causeway_wire::control::ToSidecar;

pub(crate) fn watch() -> WatchAddresses {
    let caller =
        AddressQuery::Caller { identity: identity(), ip: Some("fd00::7".parse().unwrap()) };
    let add = vec![(2, AddressQuery::Destination("10.96.0.7:80".parse().unwrap())), (300, caller)];
    WatchAddresses { remove: vec![1], add }
}

pub(crate) fn to_sidecar() -> Examples<ToSidecar> {
    let mut summary = AddressSummary::default();
    summary.set(
        "10.96.0.7".parse().unwrap(),
        AddressFlags { meshed: true, closed: true, node: false, service: true },
    );
    summary.set(
        "fd00::3f".parse().unwrap(),
        AddressFlags { meshed: true, closed: false, node: true, service: false },
    );
    summary.set_service_networks(vec!["10.96.0.0/12".parse().unwrap()]);
    let node_ports = Some([(30_080, AddressListing::Meshed)].into());
    let summary =
        SummaryUpdate { node_ports, restricted_udp: None, ..summary.snapshot().remove(0) };
    let is = |answer| AddressIs { query: 2, revision: 70_000, answer };
    let target = InstanceTarget {
        identity: identity(),
        service: parsed("a.b"),
        port: parsed("80/http"),
        has_routes: true,
    };
    let addresses = vec!["10.1.0.7".parse().unwrap()];
    let caller = CallerAccess { addresses, is_pending: false, ports: AllowedPorts::all() };
    let placement = Placement {
        revision: 70_000,
        locality: Some(facts("iad", 1).locality),
        network_policies: Some(AccessMode::DryRun),
        remote_callers: AllowedPorts::default(),
        restricts_egress: true,
        member_of: Vec::new(),
    };
    let rules = BalancingRules { ignores_zones: true, affinity_seconds: 600, is_restricted: false };
    let instance =
        |endpoint, silent| is(AddressAnswer::Instance { target: target.clone(), endpoint, silent });
    Examples::of("ctl.to-sidecar")
        .with("summary", summary)
        .with("address-outside", is(AddressAnswer::Outside))
        .with("address-service", is(AddressAnswer::Service { name: parsed("a.b"), port: 80 }))
        .with("address-instance", instance(endpoints().pop(), None))
        .with("address-silent-instance", instance(None, endpoints().pop()))
        .with("address-caller", is(AddressAnswer::Caller(caller)))
        .with("placement", placement)
        .with("balancing", ServiceBalancing { service: parsed("a.b"), rules })
}
