mod loops;

use super::super::gateway_paths::ForwardTarget;
use super::super::source::SourceLimits;
use super::super::tables::{
    ForwarderInputs, ForwarderParams, LinkRoute, ServiceTargets, TransitRoutes,
};
use super::*;
use causeway_model::{Epoch, ServiceHandle, WorkloadId};
use causeway_wire::CidKeys;
use causeway_wire::envelope::MAX_HOPS;
use proptest::prelude::*;
use rustc_hash::FxHashSet;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;

const HERE: NodeId = NodeId(1);
const SIBLING: NodeId = NodeId(2);
const ATTACHED: WorkloadId = WorkloadId(0xa);
const ELSEWHERE: WorkloadId = WorkloadId(0xe);
const FOR_ALL: ServiceHandle = ServiceHandle(0x51);
const FOR_NEIGHBOR: ServiceHandle = ServiceHandle(0x52);
/// This cluster.
const OWN: u32 = 1;
/// Linked, with transit.
const NEIGHBOR: u32 = 2;
/// Linked, reached through the neighbor only.
const BEHIND: u32 = 3;
/// Not linked, reached through the neighbor.
const UNLINKED: u32 = 4;
/// Linked, without transit.
const PLAIN: u32 = 5;
/// Linked, with transit; the next hop toward [`FAR`].
const OTHER: u32 = 6;
const FAR: u32 = 7;

fn cluster(id: u32) -> ClusterId {
    ClusterId::new(id).unwrap()
}

fn keys(id: u32) -> CidKeys {
    CidKeys::new(cluster(id), [(Epoch(1), [u8::try_from(id).unwrap(); 16])])
}

fn workload(id: u32, workload: WorkloadId) -> Cid {
    keys(id).encode(workload, 1).unwrap()
}

fn addr(last: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, last], 7443))
}

/// A linked cluster with two gateways, whose node ids are 10 and 11 times `id`.
fn link(id: u32) -> (ClusterId, LinkRoute) {
    let gateway = |times: u8| {
        (NodeId(u64::from(id) * u64::from(times)), addr(times * u8::try_from(id).unwrap()))
    };
    let gateways = vec![gateway(10), gateway(11)];
    let nodes = gateways.iter().map(|(node, _)| *node).collect();
    (cluster(id), LinkRoute { key: [7; 32], gateways, nodes })
}

/// A transit route: packets for cluster `to` go to the gateways `nodes` of cluster `via`.
struct Hop<'a> {
    to: u32,
    via: u32,
    nodes: &'a [u64],
}

fn transit(next: &[Hop<'_>], origins: &[(u32, &[u32])]) -> TransitRoutes {
    let nodes = |nodes: &[u64]| nodes.iter().map(|&node| NodeId(node)).collect();
    let set = |ids: &[u32]| ids.iter().map(|&id| cluster(id)).collect::<FxHashSet<_>>();
    TransitRoutes {
        detours: Default::default(),
        next: next
            .iter()
            .map(|hop| (cluster(hop.to), (cluster(hop.via), nodes(hop.nodes))))
            .collect(),
        origins: origins.iter().map(|&(from, ids)| (cluster(from), set(ids))).collect(),
    }
}

fn build(
    own: u32,
    links: &[u32],
    transit: TransitRoutes,
    change: impl FnOnce(&mut ForwarderInputs),
) -> ForwardingTables {
    let fixed = ForwarderParams {
        cluster: cluster(own),
        node: HERE,
        ports: 2,
        limits: SourceLimits::default(),
    };
    let mut inputs = ForwarderInputs::new(&fixed);
    inputs.ready = true;
    inputs.probe_keys = vec![(Epoch(1), [9; 32])];
    inputs.set_gateways(
        links.iter().copied().map(link).collect(),
        [(SIBLING, vec![addr(2)])].into_iter().collect(),
    );
    inputs.transit = transit.into();
    change(&mut inputs);
    let tables = ForwardingTables::build(&fixed, &inputs, None);
    for target in &tables.targets {
        target.ports.iter().for_each(|port| port.alive.store(true, Relaxed));
    }
    tables
}

fn tables() -> ForwardingTables {
    let transit = transit(
        &[
            Hop { to: NEIGHBOR, via: NEIGHBOR, nodes: &[20, 22] },
            Hop { to: OTHER, via: OTHER, nodes: &[60, 66] },
            Hop { to: BEHIND, via: NEIGHBOR, nodes: &[20] },
            Hop { to: FAR, via: OTHER, nodes: &[66] },
        ],
        &[(NEIGHBOR, &[NEIGHBOR, BEHIND, UNLINKED]), (OTHER, &[OTHER, FAR])],
    );
    build(OWN, &[NEIGHBOR, BEHIND, PLAIN, OTHER], transit, |inputs| {
        assert!(inputs.set_keys(keys(OWN)));
        inputs.admit(addr(10), SourceClass::Workload(ATTACHED), Default::default(), 0);
        inputs.remote_workloads.insert(ELSEWHERE, SIBLING);
        inputs.endpoints.insert(0x7a6, ATTACHED);
        let both: FxHashSet<ClusterId> = [cluster(NEIGHBOR), cluster(BEHIND)].into_iter().collect();
        let one: FxHashSet<ClusterId> = [cluster(NEIGHBOR)].into_iter().collect();
        for (handle, exported_to) in [(FOR_ALL, both), (FOR_NEIGHBOR, one)] {
            inputs.set_service(handle, ServiceTargets { endpoints: vec![ATTACHED], exported_to });
        }
    })
}

fn short(dcid: Cid) -> PacketHeader {
    PacketHeader { packet_type: PacketType::Short, dcid, scid: None }
}

fn initial(dcid: Cid, scid: Cid) -> PacketHeader {
    PacketHeader { packet_type: PacketType::Initial, dcid, scid: Some(scid) }
}

fn outcome(
    tables: &ForwardingTables,
    class: Option<SourceClass>,
    (origin, hops): (u32, u8),
    header: &PacketHeader,
) -> String {
    let envelope = Envelope { scope: EnvelopeScope::Transit, hops, origin: cluster(origin) };
    describe(route_envelope(tables, class, &envelope, header))
}

fn describe(action: EnvelopeAction<'_>) -> String {
    match action {
        EnvelopeAction::Relay(path, hops) => format!("relay {} {hops}", path.target.addr),
        EnvelopeAction::ToSibling(path) => format!("hand on {}", path.target.addr),
        EnvelopeAction::Open(PacketAction::Deliver(source)) => format!("deliver {}", source.addr),
        EnvelopeAction::Open(PacketAction::Send(path)) => format!("send {}", path.target.addr),
        EnvelopeAction::Open(PacketAction::Wrap(path)) => format!("wrap {}", path.target.addr),
        EnvelopeAction::Open(PacketAction::Own) => "own".into(),
        EnvelopeAction::Open(PacketAction::Padding) => "padding".into(),
        EnvelopeAction::Open(PacketAction::Drop(reason)) => reason.reason().into(),
    }
}

#[test]
fn every_admission_rule_for_envelopes() {
    let tables = tables();
    let from = |id: u32| Some(SourceClass::Link(cluster(id), NodeId(u64::from(id) * 10)));
    let neighbor = from(NEIGHBOR);
    let sibling = Some(SourceClass::Sibling(SIBLING));
    let here = short(workload(OWN, ATTACHED));
    let far = short(workload(FAR, ATTACHED));
    let gateway = |id, node| Cid::gateway(cluster(id), node, 3);
    let service = |handle| Cid::service(cluster(OWN), handle, 77);
    let endpoint = |tag| Cid::endpoint(cluster(OWN), Epoch(1), tag, 5);
    let behind = workload(BEHIND, WorkloadId(5));
    let strange = gateway(UNLINKED, NodeId(5));
    type Case = (&'static str, Option<SourceClass>, (u32, u8), PacketHeader, &'static str);
    let cases: Vec<Case> = vec![
        // Which sources may send an envelope.
        ("a stranger", None, (BEHIND, 3), here, "unknown-source"),
        ("a sidecar", Some(SourceClass::Workload(ATTACHED)), (BEHIND, 3), far, "no-transit"),
        ("a control connection", Some(SourceClass::Control), (BEHIND, 3), here, "no-transit"),
        ("a link without transit", from(PLAIN), (PLAIN, 3), here, "no-transit"),
        ("a link without transit, onward", from(PLAIN), (PLAIN, 3), far, "no-transit"),
        ("a neighbor of its own", neighbor, (NEIGHBOR, 3), here, "deliver 127.0.0.10:7443"),
        ("a neighbor of one behind it", neighbor, (BEHIND, 0), here, "deliver 127.0.0.10:7443"),
        ("a neighbor of one that is not behind it", neighbor, (FAR, 3), here, "foreign-origin"),
        ("a neighbor of another neighbor", neighbor, (OTHER, 3), here, "foreign-origin"),
        ("the same, onward", neighbor, (PLAIN, 3), far, "foreign-origin"),
        ("what comes back", neighbor, (OWN, 3), here, "loop"),
        // The inner packet is routed as if it had arrived directly.
        (
            "a workload of a sibling",
            neighbor,
            (BEHIND, 3),
            short(workload(OWN, ELSEWHERE)),
            "send 127.0.0.2:7443",
        ),
        (
            "no such workload",
            neighbor,
            (BEHIND, 3),
            short(workload(OWN, WorkloadId(1))),
            "unknown-workload",
        ),
        (
            "a first flight",
            neighbor,
            (BEHIND, 3),
            initial(endpoint(0x7a6), behind),
            "deliver 127.0.0.10:7443",
        ),
        (
            "in the neighbor's name",
            neighbor,
            (BEHIND, 3),
            initial(endpoint(0x7a6), workload(NEIGHBOR, WorkloadId(5))),
            "foreign-source-id",
        ),
        (
            "in our name",
            neighbor,
            (BEHIND, 3),
            initial(endpoint(0x7a6), workload(OWN, ATTACHED)),
            "foreign-source-id",
        ),
        (
            "exported to it",
            neighbor,
            (BEHIND, 3),
            initial(service(FOR_ALL), behind),
            "deliver 127.0.0.10:7443",
        ),
        (
            "exported to the neighbor only",
            neighbor,
            (BEHIND, 3),
            initial(service(FOR_NEIGHBOR), behind),
            "not-exported",
        ),
        (
            "no such service",
            neighbor,
            (BEHIND, 3),
            initial(service(ServiceHandle(1)), behind),
            "unknown-service",
        ),
        ("a kind that is not known", neighbor, (BEHIND, 3), short(Cid([0xf0; 20])), "malformed"),
        // Control connections, including pairing with clusters that are not linked yet.
        ("this gateway", neighbor, (BEHIND, 3), short(gateway(OWN, HERE)), "own"),
        (
            "any gateway",
            neighbor,
            (UNLINKED, 3),
            initial(gateway(OWN, NodeId::ANY), strange),
            "own",
        ),
        (
            "not in its own name",
            neighbor,
            (UNLINKED, 3),
            initial(gateway(OWN, NodeId::ANY), gateway(BEHIND, HERE)),
            "foreign-source-id",
        ),
        (
            "another gateway",
            neighbor,
            (UNLINKED, 2),
            short(gateway(OWN, SIBLING)),
            "hand on 127.0.0.2:7443",
        ),
        (
            "no such gateway",
            neighbor,
            (UNLINKED, 3),
            short(gateway(OWN, NodeId(9))),
            "unknown-gateway",
        ),
        ("a stranger to a workload", neighbor, (UNLINKED, 3), here, "unknown-source"),
        (
            "a stranger to a service",
            neighbor,
            (UNLINKED, 3),
            initial(service(FOR_ALL), strange),
            "unknown-source",
        ),
        ("handed on to this gateway", sibling, (UNLINKED, 2), short(gateway(OWN, HERE)), "own"),
        (
            "handed on to a third gateway",
            sibling,
            (BEHIND, 2),
            short(gateway(OWN, NodeId(9))),
            "unknown-gateway",
        ),
        ("a sibling with a workload's", sibling, (BEHIND, 2), here, "no-transit"),
        ("a sibling, onward", sibling, (BEHIND, 2), far, "relay 127.0.0.66:7443 2"),
        // Relaying to other clusters.
        ("to a cluster behind another", neighbor, (BEHIND, 3), far, "relay 127.0.0.66:7443 2"),
        (
            "to a neighbor, whose gateway is named",
            neighbor,
            (BEHIND, 1),
            short(gateway(OTHER, NodeId(60))),
            "relay 127.0.0.60:7443 0",
        ),
        (
            "the other one is named",
            neighbor,
            (BEHIND, 1),
            short(gateway(OTHER, NodeId(66))),
            "relay 127.0.0.66:7443 0",
        ),
        ("through as many as it may", neighbor, (BEHIND, 0), far, "loop"),
        (
            "to where it came from",
            neighbor,
            (BEHIND, 3),
            short(workload(NEIGHBOR, ATTACHED)),
            "loop",
        ),
        (
            "back by the same way",
            neighbor,
            (UNLINKED, 3),
            short(workload(BEHIND, ATTACHED)),
            "loop",
        ),
        ("to its origin", neighbor, (BEHIND, 3), short(workload(BEHIND, ATTACHED)), "loop"),
        (
            "to a link without transit",
            neighbor,
            (BEHIND, 3),
            short(workload(PLAIN, ATTACHED)),
            "no-path",
        ),
        (
            "to nobody that is known",
            neighbor,
            (BEHIND, 3),
            short(workload(99, ATTACHED)),
            "no-path",
        ),
    ];
    for (what, class, envelope, header, expected) in cases {
        assert_eq!(outcome(&tables, class, envelope, &header), expected, "{what}");
    }
}

#[test]
fn a_neighbor_envelope_needs_no_transit_and_reaches_only_gateways() {
    let tables = tables();
    let link = SourceClass::Link(cluster(PLAIN), NodeId(50));
    let sibling = SourceClass::Sibling(SIBLING);
    let gateway = |id, node| Cid::gateway(cluster(id), node, 3);
    for (class, origin, dcid, expected) in [
        (link, PLAIN, gateway(OWN, HERE), "own"),
        (link, PLAIN, gateway(OWN, SIBLING), "hand on 127.0.0.2:7443"),
        (link, BEHIND, gateway(OWN, HERE), "foreign-origin"),
        (link, PLAIN, workload(OWN, ATTACHED), "no-transit"),
        (link, PLAIN, gateway(OTHER, NodeId(60)), "no-transit"),
        (sibling, OWN, gateway(PLAIN, NodeId(55)), "relay 127.0.0.55:7443 0"),
        (sibling, OWN, gateway(FAR, NodeId(70)), "no-path"),
        (SourceClass::Workload(ATTACHED), OWN, gateway(PLAIN, NodeId(55)), "no-transit"),
    ] {
        let envelope =
            Envelope { scope: EnvelopeScope::Neighbor, hops: 0, origin: cluster(origin) };
        let action = route_envelope(&tables, Some(class), &envelope, &short(dcid));
        assert_eq!(describe(action), expected, "{class:?} to {dcid:?}");
    }
}

#[test]
fn a_chosen_path_replaces_an_avoided_one_while_it_is_alive() {
    let mut routes = TransitRoutes::default();
    let detour = (cluster(NEIGHBOR), [NodeId(20)].into_iter().collect());
    routes.detours.insert(cluster(BEHIND), vec![detour]);
    let tables = build(OWN, &[NEIGHBOR, BEHIND], routes, |_| {});
    let used = || {
        let header = |id| short(workload(BEHIND, WorkloadId(id)));
        let action = |id| route(&tables, Some(SourceClass::Workload(ATTACHED)), &header(id));
        let all = (1..50).map(|id| describe(EnvelopeAction::Open(action(id))));
        Vec::from_iter(all.collect::<std::collections::BTreeSet<_>>())
    };
    let ports = |id| tables.links[&cluster(id)].iter().flat_map(|target| &target.ports);
    let both = ["send 127.0.0.30:7443", "send 127.0.0.33:7443"];
    tables.detours_to(cluster(BEHIND))[0].path.chosen.store(true, Relaxed);
    assert_eq!(used(), both);
    ports(BEHIND).take(2).for_each(|port| port.avoided.store(true, Relaxed));
    assert_eq!(used(), [both[1], "wrap 127.0.0.20:7443"]);
    ports(NEIGHBOR).for_each(|port| port.alive.store(false, Relaxed));
    assert_eq!(used(), both);
    ports(NEIGHBOR).for_each(|port| port.overdue.store(true, Relaxed));
    assert_eq!(used(), [both[1], "wrap 127.0.0.20:7443"], "a queue delays its replies");
    ports(BEHIND).last().unwrap().chosen.store(true, Relaxed);
    assert_eq!(used(), [both[1]]);
}

#[test]
fn a_siblings_direct_path_comes_before_transit() {
    let routes = transit(&[Hop { to: BEHIND, via: NEIGHBOR, nodes: &[20] }], &[]);
    let tables = build(OWN, &[NEIGHBOR, BEHIND], routes, |inputs| {
        inputs.direct_siblings.insert(cluster(BEHIND), vec![SIBLING]);
    });
    let kill = |targets: &[Arc<ForwardTarget>]| {
        targets
            .iter()
            .flat_map(|target| &target.ports)
            .for_each(|port| port.alive.store(false, Relaxed));
    };
    let header = short(workload(BEHIND, ATTACHED));
    let from = |class| describe(EnvelopeAction::Open(route(&tables, Some(class), &header)));
    kill(&tables.links[&cluster(BEHIND)]);
    assert_eq!(from(SourceClass::Workload(ATTACHED)), "send 127.0.0.2:7443");
    assert_eq!(from(SourceClass::Sibling(SIBLING)), "wrap 127.0.0.20:7443");
    kill(&tables.siblings[&SIBLING]);
    assert_eq!(from(SourceClass::Workload(ATTACHED)), "wrap 127.0.0.20:7443");
}

/// Counts how many of 100 simultaneous Initial packets from the neighbor's gateway 20 pass. The
/// burst limit is 10 handshakes for that gateway and 4 for unknown sources.
fn flights(tables: &ForwardingTables, origin: impl Fn(usize) -> u32, dcid: &Cid) -> usize {
    let limits = SourceLimits {
        gateway_handshakes: 10 * 4,
        unknown_handshakes: 4 * 4,
        unknown_packets: 4 * 4,
        ..SourceLimits::default()
    };
    let neighbor = SourceClass::Link(cluster(NEIGHBOR), NodeId(20));
    let source = Arc::new(AdmittedSource::new(addr(20), neighbor, Default::default(), 0, &limits));
    let unknown_sources = UnknownSourceLimiter::new(7, &limits);
    let passed = |at: &usize| {
        let origin = cluster(origin(*at));
        let header = initial(*dcid, Cid::gateway(origin, NodeId(5), 3));
        let envelope = Envelope { scope: EnvelopeScope::Transit, hops: 3, origin };
        let action =
            decide_envelope(tables, Some(&source), &unknown_sources, 1, &envelope, &header);
        !matches!(action, EnvelopeAction::Open(PacketAction::Drop(_)))
    };
    (0..100).filter(passed).count()
}

#[test]
fn initial_packets_count_against_the_neighbors_rate_limit() {
    let tables = tables();
    let gateway = |id, node| Cid::gateway(cluster(id), node, 3);
    for (what, dcid) in [
        ("to this gateway", gateway(OWN, HERE)),
        ("to another gateway of this cluster", gateway(OWN, SIBLING)),
        ("to another cluster", gateway(FAR, NodeId(9))),
    ] {
        let passed = flights(&tables, |_| BEHIND, &dcid);
        assert!((10..=12).contains(&passed), "{what}: {passed}");
    }
}

#[test]
fn forged_origins_share_one_unknown_source_limit() {
    let origins: Vec<u32> = (100..200).collect();
    let transit = transit(&[], &[(NEIGHBOR, &origins)]);
    let tables = build(OWN, &[NEIGHBOR], transit, |_| {});
    for node in [HERE, SIBLING] {
        let to = Cid::gateway(cluster(OWN), node, 3);
        let passed = flights(&tables, |at| 100 + u32::try_from(at).unwrap(), &to);
        assert!((4..=6).contains(&passed), "{passed}");
    }
}

#[test]
fn local_packets_prefer_the_direct_path() {
    let tables = tables();
    let sidecar = Some(SourceClass::Workload(ATTACHED));
    let to = |id: u32| match route(&tables, sidecar, &short(workload(id, WorkloadId(8)))) {
        PacketAction::Send(path) => ("send", path.target.cluster()),
        PacketAction::Wrap(path) => ("wrap", path.target.cluster()),
        PacketAction::Drop(reason) => (reason.reason(), None),
        PacketAction::Deliver(_) | PacketAction::Own | PacketAction::Padding => ("here", None),
    };
    let kill = |id: u32| {
        let of = tables.targets.iter().filter(|target| target.cluster() == Some(cluster(id)));
        of.flat_map(|target| &target.ports).for_each(|port| port.alive.store(false, Relaxed));
    };
    assert_eq!(to(BEHIND), ("send", Some(cluster(BEHIND))));
    kill(BEHIND);
    assert_eq!(to(BEHIND), ("wrap", Some(cluster(NEIGHBOR))));
    assert_eq!(to(FAR), ("unknown-cluster", None), "a sidecar speaks with linked clusters only");
    kill(PLAIN);
    assert_eq!(to(PLAIN), ("no-path", None));
    kill(NEIGHBOR);
    assert_eq!(to(BEHIND), ("no-path", None));
    assert!(
        next_hop(&tables, cluster(FAR), &workload(FAR, ATTACHED)).is_some(),
        "a link token may go there"
    );
}

#[test]
fn without_a_path_packets_go_to_one_sibling_that_has_one() {
    let beside = |inputs: &mut ForwarderInputs| {
        let of = |id| (cluster(id), vec![SIBLING, NodeId(99)]);
        inputs.via_siblings = Arc::new([BEHIND, PLAIN, FAR].map(of).into_iter().collect());
        inputs.admit(addr(10), SourceClass::Workload(ATTACHED), Default::default(), 0);
    };
    let ways = transit(
        &[Hop { to: BEHIND, via: NEIGHBOR, nodes: &[20] }],
        &[(NEIGHBOR, &[NEIGHBOR, BEHIND])],
    );
    let tables = build(OWN, &[NEIGHBOR, BEHIND, PLAIN, OTHER], ways, beside);
    let to = |class, id: u32| match route(&tables, Some(class), &short(workload(id, WorkloadId(8))))
    {
        PacketAction::Send(path) => format!("send {}", path.target.addr),
        PacketAction::Wrap(path) => format!("wrap {}", path.target.addr),
        PacketAction::Drop(reason) => reason.reason().to_owned(),
        PacketAction::Deliver(_) | PacketAction::Own | PacketAction::Padding => "here".to_owned(),
    };
    let kill = |of: &dyn Fn(&ForwardTarget) -> bool| {
        let targets = tables.targets.iter().filter(|target| of(target));
        targets.flat_map(|target| &target.ports).for_each(|port| port.alive.store(false, Relaxed));
    };
    kill(&|target| {
        [BEHIND, PLAIN, OTHER].map(cluster).iter().any(|&id| target.cluster() == Some(id))
    });
    let sidecar = SourceClass::Workload(ATTACHED);
    let sibling = SourceClass::Sibling(SIBLING);
    let link = SourceClass::Link(cluster(NEIGHBOR), NodeId(20));
    assert_eq!(to(sidecar, BEHIND), "wrap 127.0.0.20:7443", "its own way comes first");
    assert_eq!(to(sidecar, PLAIN), "send 127.0.0.2:7443");
    assert_eq!(to(sidecar, OTHER), "no-path", "nobody reaches it");
    assert_eq!(to(sidecar, FAR), "unknown-cluster");
    assert_eq!(to(sibling, NEIGHBOR).split(' ').next(), Some("send"));
    assert_eq!(to(sibling, BEHIND), "wrap 127.0.0.20:7443");
    assert_eq!(to(sibling, PLAIN), "no-path", "it is not handed on to a third");
    assert_eq!(to(sibling, FAR), "unknown-cluster");
    assert_eq!((to(link, PLAIN), to(link, BEHIND)), ("loop".to_owned(), "loop".to_owned()));
    kill(&|target| target.cluster().is_none());
    assert_eq!(to(sidecar, PLAIN), "no-path", "the sibling does not answer");
}

#[test]
fn nothing_is_relayed_without_transit_a_link_or_readiness() {
    let neighbor = Some(SourceClass::Link(cluster(NEIGHBOR), NodeId(20)));
    let here = short(Cid::gateway(cluster(OWN), HERE, 3));
    let off = build(OWN, &[NEIGHBOR], TransitRoutes::default(), |_| {});
    assert_eq!(outcome(&off, neighbor, (NEIGHBOR, 3), &here), "no-transit");
    assert!(next_hop(&off, cluster(BEHIND), &here.dcid).is_none());
    let removed =
        build(OWN, &[], transit(&[Hop { to: BEHIND, via: NEIGHBOR, nodes: &[20] }], &[]), |_| {});
    assert!(next_hop(&removed, cluster(BEHIND), &here.dcid).is_none());
    let unready = build(
        OWN,
        &[NEIGHBOR, OTHER],
        transit(&[Hop { to: FAR, via: OTHER, nodes: &[66] }], &[(NEIGHBOR, &[BEHIND])]),
        |inputs| {
            inputs.ready = false;
        },
    );
    assert_eq!(
        outcome(&unready, neighbor, (BEHIND, 3), &short(workload(FAR, ATTACHED))),
        "not-ready"
    );
    assert_eq!(outcome(&unready, neighbor, (BEHIND, 3), &here), "own");
}
