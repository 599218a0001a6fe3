//! Tests of packet routing and path selection.

use super::super::source::SourceLimits;
use super::super::tables::{ForwarderInputs, ForwarderParams, LinkRoute};
use super::*;
use causeway_model::{Epoch, ServiceHandle};
use causeway_wire::CidKeys;
use rustc_hash::FxHashSet;
use std::net::SocketAddr;

const HERE: NodeId = NodeId(1);
const SIBLING: NodeId = NodeId(2);
const ATTACHED: WorkloadId = WorkloadId(0xa);
const ELSEWHERE: WorkloadId = WorkloadId(0xe);
const CLIENT: WorkloadId = WorkloadId(0xc);
const EXPORTED: ServiceHandle = ServiceHandle(0x51);
const EMPTY: ServiceHandle = ServiceHandle(0x52);

fn cluster(id: u32) -> ClusterId {
    ClusterId::new(id).unwrap()
}

fn keys(id: u32) -> CidKeys {
    CidKeys::new(cluster(id), [(Epoch(1), [u8::try_from(id).unwrap(); 16])])
}

fn addr(last: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, last], 7443))
}

fn tables(ready: bool) -> ForwardingTables {
    let fixed = ForwarderParams {
        cluster: cluster(1),
        node: HERE,
        ports: 2,
        limits: SourceLimits::default(),
    };
    let mut inputs = ForwarderInputs::new(&fixed);
    inputs.ready = ready;
    assert!(inputs.set_keys(keys(1)));
    inputs.probe_keys = vec![(Epoch(1), [9; 32])];
    inputs.admit(addr(10), SourceClass::Workload(ATTACHED), Default::default(), 0);
    inputs.admit(addr(11), SourceClass::Workload(CLIENT), Default::default(), 0);
    inputs.remote_workloads.insert(ELSEWHERE, SIBLING);
    inputs.endpoints.insert(0x7a6, ATTACHED);
    let exported_to: FxHashSet<ClusterId> = [cluster(2)].into_iter().collect();
    for (handle, endpoints) in [(EXPORTED, vec![ATTACHED]), (EMPTY, Vec::new())] {
        inputs.set_service(handle, ServiceTargets { endpoints, exported_to: exported_to.clone() });
    }
    let link = |id: u32| {
        let gateways = vec![(NodeId(u64::from(id)), addr(100 + u8::try_from(id).unwrap()))];
        let nodes = gateways.iter().map(|(node, _)| *node).collect();
        (cluster(id), LinkRoute { key: [7; 32], gateways, nodes })
    };
    let siblings = [(SIBLING, vec![addr(2)])].into_iter().collect();
    inputs.set_gateways([2, 3].map(link).into_iter().collect(), siblings);
    let tables = ForwardingTables::build(&fixed, &inputs, None);
    for target in tables.targets.iter().filter(|target| target.cluster() != Some(cluster(3))) {
        target.ports.iter().for_each(|port| port.alive.store(true, Relaxed));
    }
    tables
}

fn short(dcid: Cid) -> PacketHeader {
    PacketHeader { packet_type: PacketType::Short, dcid, scid: None }
}

fn initial(dcid: Cid, scid: Cid) -> PacketHeader {
    PacketHeader { packet_type: PacketType::Initial, dcid, scid: Some(scid) }
}

fn workload(id: u32, workload: WorkloadId) -> Cid {
    keys(id).encode(workload, 1).unwrap()
}

fn outcome(tables: &ForwardingTables, class: Option<SourceClass>, header: &PacketHeader) -> String {
    match route(tables, class, header) {
        PacketAction::Deliver(source) => format!("deliver {}", source.addr),
        PacketAction::Send(path) => format!("send {}", path.target.addr),
        PacketAction::Wrap(path) => format!("wrap {}", path.target.addr),
        PacketAction::Own => "own".into(),
        PacketAction::Padding => "padding".into(),
        PacketAction::Drop(reason) => reason.reason().into(),
    }
}

#[test]
fn a_suspect_workload_is_reached_through_a_sibling() {
    let mut tables = tables(true);
    let link = Some(SourceClass::Link(cluster(2), NodeId(2)));
    let packet = short(workload(1, ATTACHED));
    tables.workloads.get(&ATTACHED).unwrap().suspect.store(true, Relaxed);
    assert_eq!(outcome(&tables, link, &packet), "deliver 127.0.0.10:7443", "there is no other");
    tables.remote_workloads.insert(ATTACHED, SIBLING);
    assert_eq!(outcome(&tables, link, &packet), "send 127.0.0.2:7443");
    let sibling = Some(SourceClass::Sibling(SIBLING));
    assert_eq!(
        outcome(&tables, sibling, &packet),
        "deliver 127.0.0.10:7443",
        "it has not got a way either"
    );
    let paths = tables.siblings[&SIBLING].iter().flat_map(|target| &target.ports);
    paths.for_each(|path| path.alive.store(false, Relaxed));
    assert_eq!(
        outcome(&tables, link, &packet),
        "deliver 127.0.0.10:7443",
        "the other does not answer"
    );
    let source = tables.workloads.get(&ATTACHED).unwrap();
    source.suspect.store(false, Relaxed);
    assert_eq!(outcome(&tables, link, &packet), "deliver 127.0.0.10:7443");
}

#[test]
fn every_admission_rule() {
    let tables = tables(true);
    let sidecar = Some(SourceClass::Workload(CLIENT));
    let link = Some(SourceClass::Link(cluster(2), NodeId(2)));
    let sibling = Some(SourceClass::Sibling(SIBLING));
    let own = cluster(1);
    let peer = cluster(2);
    let silent = cluster(3);
    let mine = workload(1, CLIENT);
    let theirs = workload(2, WorkloadId(0xd));
    let service = |handle| Cid::service(own, handle, 77);
    let endpoint = |tag| Cid::endpoint(own, Epoch(1), tag, 5);
    let gateway = |cluster, node| Cid::gateway(cluster, node, 3);
    let cases: Vec<(&str, Option<SourceClass>, PacketHeader, &str)> = vec![
        ("a workload here", sidecar, short(workload(1, ATTACHED)), "deliver 127.0.0.10:7443"),
        ("a workload of a sibling", sidecar, short(workload(1, ELSEWHERE)), "send 127.0.0.2:7443"),
        (
            "a workload that does not exist",
            sidecar,
            short(workload(1, WorkloadId(1))),
            "unknown-workload",
        ),
        ("another cluster", sidecar, short(theirs), "send 127.0.0.102:7443"),
        ("a cluster that does not answer", sidecar, short(workload(3, ATTACHED)), "no-path"),
        ("a cluster that is not linked", sidecar, short(workload(4, ATTACHED)), "unknown-cluster"),
        (
            "from a link to a workload here",
            link,
            short(workload(1, ATTACHED)),
            "deliver 127.0.0.10:7443",
        ),
        (
            "from a link to a workload of a sibling",
            link,
            short(workload(1, ELSEWHERE)),
            "send 127.0.0.2:7443",
        ),
        ("from a link to a third cluster", link, short(workload(3, ATTACHED)), "loop"),
        ("from a link back to itself", link, short(theirs), "loop"),
        (
            "from a sibling to a workload here",
            sibling,
            short(workload(1, ATTACHED)),
            "deliver 127.0.0.10:7443",
        ),
        (
            "from a sibling to a workload elsewhere",
            sibling,
            short(workload(1, ELSEWHERE)),
            "unknown-workload",
        ),
        ("from a sibling to another cluster", sibling, short(theirs), "send 127.0.0.102:7443"),
        (
            "from a sibling to a cluster that does not answer",
            sibling,
            short(workload(3, ATTACHED)),
            "no-path",
        ),
        (
            "from an unknown source to a workload",
            None,
            short(workload(1, ATTACHED)),
            "unknown-source",
        ),
        ("from an unknown source to another cluster", None, short(theirs), "unknown-source"),
        ("from an unknown source to this gateway", None, initial(gateway(own, HERE), mine), "own"),
        (
            "from an unknown source to any gateway",
            None,
            initial(gateway(own, NodeId::ANY), mine),
            "own",
        ),
        (
            "from an unknown source to a gateway of another cluster",
            None,
            initial(gateway(peer, NodeId(7)), mine),
            "own",
        ),
        (
            "from an unknown source to a sibling",
            None,
            initial(gateway(own, SIBLING), mine),
            "unknown-gateway",
        ),
        (
            "from a control connection to a workload",
            Some(SourceClass::Control),
            short(workload(1, ATTACHED)),
            "unknown-source",
        ),
        (
            "from a sidecar to a sibling",
            sidecar,
            short(gateway(own, SIBLING)),
            "send 127.0.0.2:7443",
        ),
        (
            "to a gateway that does not exist",
            sidecar,
            short(gateway(own, NodeId(9))),
            "unknown-gateway",
        ),
        (
            "a first flight in one's own name",
            sidecar,
            initial(endpoint(0x7a6), mine),
            "deliver 127.0.0.10:7443",
        ),
        (
            "a first flight in another's name",
            sidecar,
            initial(endpoint(0x7a6), workload(1, ATTACHED)),
            "foreign-source-id",
        ),
        (
            "a first flight in a foreign cluster's name",
            sidecar,
            initial(endpoint(0x7a6), theirs),
            "foreign-source-id",
        ),
        (
            "a first flight of a linked cluster",
            link,
            initial(endpoint(0x7a6), theirs),
            "deliver 127.0.0.10:7443",
        ),
        ("a linked cluster in our name", link, initial(endpoint(0x7a6), mine), "foreign-source-id"),
        (
            "a linked cluster in a third's name",
            link,
            initial(endpoint(0x7a6), workload(3, ATTACHED)),
            "foreign-source-id",
        ),
        (
            "an endpoint that nobody gave out",
            link,
            initial(endpoint(1), theirs),
            "unknown-workload",
        ),
        (
            "a service that is exported",
            link,
            initial(service(EXPORTED), theirs),
            "deliver 127.0.0.10:7443",
        ),
        ("a service without endpoints", link, initial(service(EMPTY), theirs), "no-endpoint"),
        (
            "a service that nobody has",
            link,
            initial(service(ServiceHandle(9)), theirs),
            "unknown-service",
        ),
        ("a kind that is not known", sidecar, short(Cid([0xf0; 20])), "malformed"),
        (
            "no cluster",
            sidecar,
            short(Cid([0x10, 0, 0, 0, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1])),
            "malformed",
        ),
    ];
    for (what, class, header, expected) in cases {
        assert_eq!(outcome(&tables, class, &header), expected, "{what}");
    }
    let other = Some(SourceClass::Link(silent, NodeId(3)));
    let from_third = initial(service(EXPORTED), workload(3, ATTACHED));
    assert_eq!(outcome(&tables, other, &from_third), "not-exported");
}

#[test]
fn an_unready_gateway_accepts_only_packets_addressed_to_itself() {
    let tables = tables(false);
    let sidecar = Some(SourceClass::Workload(CLIENT));
    assert_eq!(outcome(&tables, sidecar, &short(workload(1, ATTACHED))), "not-ready");
    assert_eq!(outcome(&tables, sidecar, &short(Cid::gateway(cluster(1), HERE, 0))), "own");
}

fn target(node: u64) -> Arc<ForwardTarget> {
    let cluster = ClusterId::new(1).unwrap();
    Arc::new(ForwardTarget::new(
        SourceClass::Link(cluster, NodeId(node)),
        "127.0.0.1:1".parse().unwrap(),
        [0; 32],
        0,
        2,
    ))
}

#[test]
fn connections_spread_evenly_and_move_only_off_a_dead_gateway() {
    let targets = [target(1), target(2), target(3)];
    assert!(select_path(&targets, 1, 2).is_none(), "nobody has answered yet");
    for path in targets.iter().flat_map(|t| &t.ports) {
        path.alive.store(true, Relaxed);
    }
    let pick = |key: u64| {
        let path = select_path(&targets, causeway_wire::cid::mix(key), 2).unwrap();
        (path.target.node().0, path.port)
    };
    let before: Vec<_> = (0..6000).map(pick).collect();
    for node in 1..=3 {
        for port in 0..2 {
            let share = before.iter().filter(|&&p| p == (node, port)).count();
            assert!((850..1150).contains(&share), "{node} {port}: {share}");
        }
    }
    for path in &targets[1].ports {
        path.alive.store(false, Relaxed);
    }
    let after: Vec<_> = (0..6000).map(pick).collect();
    for (before, after) in before.iter().zip(&after) {
        assert!(after.0 != 2 && (before.0 == 2 || before == after), "{before:?} -> {after:?}");
    }
}

#[test]
fn an_interruption_on_one_port_moves_all_ports_to_another_gateway() {
    let targets = [target(1), target(2)];
    targets.iter().flat_map(|t| &t.ports).for_each(|path| path.alive.store(true, Relaxed));
    let used = || -> FxHashSet<u64> {
        let pick = |key| select_path(&targets, causeway_wire::cid::mix(key), 2).unwrap();
        (0..64).map(|key| pick(key).target.node().0).collect()
    };
    let interrupt = |at: usize, is_on| targets[at].set_interrupted(&targets[at].ports[0], is_on);
    assert!(interrupt(0, true) && !interrupt(0, true));
    assert_eq!(used(), FxHashSet::from_iter([2]));
    interrupt(1, true);
    assert_eq!(used(), FxHashSet::from_iter([1, 2]));
    interrupt(0, false);
    assert_eq!(used(), FxHashSet::from_iter([1]));
}

#[test]
fn only_the_port_with_a_live_path_is_selected() {
    let targets = [target(1)];
    targets[0].ports[1].alive.store(true, Relaxed);
    for key in 0..64 {
        assert_eq!(select_path(&targets, causeway_wire::cid::mix(key), 2).unwrap().port, 1);
    }
}
#[test]
fn the_first_responsive_address_of_each_gateway_is_used() {
    let at = |node: u64, last: u8| {
        let class = SourceClass::Link(ClusterId::new(1).unwrap(), NodeId(node));
        Arc::new(ForwardTarget::new(class, SocketAddr::from(([127, 0, 0, last], 1)), [0; 32], 0, 1))
    };
    let targets = [at(1, 1), at(1, 2), at(1, 3), at(2, 4)];
    let answer = |target: usize, alive: bool| targets[target].ports[0].alive.store(alive, Relaxed);
    let used = || {
        let paths =
            (0..64).map(|key| select_path(&targets, causeway_wire::cid::mix(key), 1).unwrap());
        paths
            .map(|path| path.target.addr.ip().to_string())
            .collect::<std::collections::BTreeSet<_>>()
    };
    (1..4).for_each(|target| answer(target, true));
    assert_eq!(used(), ["127.0.0.2", "127.0.0.4"].map(str::to_owned).into());
    answer(0, true);
    assert_eq!(used(), ["127.0.0.1", "127.0.0.4"].map(str::to_owned).into());
    answer(0, false);
    answer(1, false);
    assert_eq!(used(), ["127.0.0.3", "127.0.0.4"].map(str::to_owned).into());
}

#[test]
fn a_draining_gateway_is_only_a_last_resort() {
    let targets = [target(1)];
    targets[0].ports[0].draining.store(true, Relaxed);
    assert!(select_path(&targets, 1, 2).is_none());
    assert_eq!(select_draining_path(&targets, 1, 2).unwrap().port, 0);
}
