//! Packet routing: a pure function of the header, the source and the tables.

use super::counters::DropReason;
use super::path_selection::{GatewayPath, select_draining_path, select_path};
use super::source::{AdmittedSource, SourceClass};
use super::tables::{ForwardingTables, ServiceTargets};
use super::transit::next_hop;
use causeway_model::{ClusterId, WorkloadId};
use causeway_wire::cid::rendezvous;
use causeway_wire::packet::{PacketHeader, PacketType};
use causeway_wire::{Cid, CidKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// What to do with a packet.
#[derive(Clone, Copy, Debug)]
pub(super) enum PacketAction<'a> {
    /// Deliver it to a sidecar admitted here.
    Deliver(&'a Arc<AdmittedSource>),
    /// Forward it to another gateway.
    Send(GatewayPath<'a>),
    /// Wrap it in an envelope and send it through a transit cluster.
    Wrap(GatewayPath<'a>),
    /// Deliver it to this gateway's own endpoint.
    Own,
    /// Drop it.
    Drop(DropReason),
}

impl PartialEq for PacketAction<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Deliver(a), Self::Deliver(b)) => Arc::ptr_eq(a, b),
            (Self::Send(a), Self::Send(b)) | (Self::Wrap(a), Self::Wrap(b)) => a == b,
            (Self::Own, Self::Own) => true,
            (Self::Drop(a), Self::Drop(b)) => a == b,
            _ => false,
        }
    }
}

/// Routes a packet from `class`, which is `None` for a source that is not admitted.
pub(super) fn route<'a>(
    tables: &'a ForwardingTables,
    class: Option<SourceClass>,
    header: &PacketHeader,
) -> PacketAction<'a> {
    if let Some(reason) = check_source_id(tables, class, header) {
        return PacketAction::Drop(reason);
    }
    let Some(cluster) = header.dcid.cluster() else {
        return PacketAction::Drop(DropReason::Malformed);
    };
    let own = cluster == tables.cluster;
    match (class, header.dcid.kind()) {
        (_, None) => PacketAction::Drop(DropReason::Malformed),
        (_, Some(CidKind::Gateway)) if own => to_gateway(tables, class, &header.dcid),
        // a client with another cluster's token: a failed handshake gives it a clear error, unlike
        // a drop
        (None, Some(CidKind::Gateway)) => PacketAction::Own,
        (None | Some(SourceClass::Control), _) => PacketAction::Drop(DropReason::UnknownSource),
        _ if !tables.ready => PacketAction::Drop(DropReason::NotReady),
        (Some(SourceClass::Workload(_)), _) if !own => {
            match to_cluster(tables, cluster, &header.dcid) {
                PacketAction::Drop(DropReason::NoPath) => {
                    match via_sibling(tables, cluster, &header.dcid) {
                        PacketAction::Drop(DropReason::NoPath) => {
                            to_draining(tables, cluster, &header.dcid)
                        }
                        action => action,
                    }
                }
                action => action,
            }
        }
        // a sibling without a path forwards its sidecars' packets here: send them out of the
        // cluster or drop them
        (Some(SourceClass::Sibling(_)), _) if !own => {
            match to_cluster(tables, cluster, &header.dcid) {
                PacketAction::Drop(DropReason::NoPath) => {
                    to_draining(tables, cluster, &header.dcid)
                }
                action => action,
            }
        }
        // packets from another cluster are delivered here or dropped, which prevents loops
        (Some(_), _) if !own => PacketAction::Drop(DropReason::Loop),
        (Some(class), Some(CidKind::Workload)) => match tables.cid_keys.decode(&header.dcid) {
            Some(workload) => to_workload(tables, class, workload),
            None => PacketAction::Drop(DropReason::UnknownWorkload),
        },
        (Some(class), Some(CidKind::Endpoint)) => {
            match header.dcid.tag().and_then(|tag| tables.endpoints.get(&tag)) {
                Some(&workload) => to_workload(tables, class, workload),
                None => PacketAction::Drop(DropReason::UnknownWorkload),
            }
        }
        (Some(class), Some(CidKind::Service | CidKind::Gateway)) => {
            to_service(tables, class, &header.dcid)
        }
    }
}

/// Checks the source connection ID of a long header: a sidecar may use only its own, and a linked
/// cluster only those of its own workloads and gateways.
fn check_source_id(
    tables: &ForwardingTables,
    class: Option<SourceClass>,
    header: &PacketHeader,
) -> Option<DropReason> {
    if header.packet_type == PacketType::Short {
        return None;
    }
    let valid = match class {
        Some(SourceClass::Workload(workload)) => {
            header.scid.and_then(|scid| tables.cid_keys.decode(&scid)) == Some(workload)
        }
        Some(SourceClass::Link(cluster, _)) => {
            let from = header
                .scid
                .filter(|scid| matches!(scid.kind(), Some(CidKind::Workload | CidKind::Gateway)));
            from.and_then(|scid| scid.cluster()) == Some(cluster)
        }
        // siblings have already checked it; unknown sources can reach only the gateway itself
        Some(SourceClass::Sibling(_) | SourceClass::Control) | None => true,
    };
    (!valid).then_some(DropReason::ForeignSourceId)
}

fn to_gateway<'a>(
    tables: &'a ForwardingTables,
    class: Option<SourceClass>,
    dcid: &Cid,
) -> PacketAction<'a> {
    let node = dcid.node().unwrap_or(causeway_model::NodeId::ANY);
    if node == tables.node || node == causeway_model::NodeId::ANY {
        return PacketAction::Own;
    }
    match class {
        Some(SourceClass::Workload(_) | SourceClass::Link(..)) => {
            to_sibling(tables, node, dcid, DropReason::UnknownGateway)
        }
        _ => PacketAction::Drop(DropReason::UnknownGateway),
    }
}

fn to_sibling<'a>(
    tables: &'a ForwardingTables,
    node: causeway_model::NodeId,
    dcid: &Cid,
    unknown: DropReason,
) -> PacketAction<'a> {
    let Some(targets) = tables.siblings.get(&node) else { return PacketAction::Drop(unknown) };
    let path = select_path(targets, dcid.flow_hash(), tables.ports)
        .or_else(|| select_draining_path(targets, dcid.flow_hash(), tables.ports));
    path.map_or(PacketAction::Drop(DropReason::NoPath), PacketAction::Send)
}

fn to_cluster<'a>(
    tables: &'a ForwardingTables,
    cluster: ClusterId,
    dcid: &Cid,
) -> PacketAction<'a> {
    let Some(targets) = tables.links.get(&cluster) else {
        return PacketAction::Drop(DropReason::UnknownCluster);
    };
    match select_path(targets, dcid.flow_hash(), tables.ports) {
        Some(path) => PacketAction::Send(path),
        None => next_hop(tables, cluster, dcid)
            .map_or(PacketAction::Drop(DropReason::NoPath), PacketAction::Wrap),
    }
}

/// Last resort: a draining gateway of `cluster`, which forwards until it stops.
fn to_draining<'a>(
    tables: &'a ForwardingTables,
    cluster: ClusterId,
    dcid: &Cid,
) -> PacketAction<'a> {
    let targets = tables.links.get(&cluster).map(Vec::as_slice).unwrap_or_default();
    select_draining_path(targets, dcid.flow_hash(), tables.ports)
        .map_or(PacketAction::Drop(DropReason::NoPath), PacketAction::Send)
}

/// Routes through a sibling that reaches `cluster`. A gateway that just started, or holds no links,
/// knows fewer paths.
fn via_sibling<'a>(
    tables: &'a ForwardingTables,
    cluster: ClusterId,
    dcid: &Cid,
) -> PacketAction<'a> {
    let siblings = tables.via_siblings.get(&cluster).map(Vec::as_slice).unwrap_or_default();
    select_path(siblings, dcid.flow_hash(), tables.ports)
        .map_or(PacketAction::Drop(DropReason::NoPath), PacketAction::Send)
}

/// Delivers to a locally attached workload directly, unless its path is suspect and another gateway
/// also reaches it.
fn to_workload(
    tables: &ForwardingTables,
    class: SourceClass,
    workload: WorkloadId,
) -> PacketAction<'_> {
    let here = tables.workloads.get(&workload);
    if let Some(source) = here.filter(|source| !source.suspect.load(Relaxed)) {
        return PacketAction::Deliver(source);
    }
    let there = match tables.remote_workloads.get(&workload) {
        Some(&node) if !matches!(class, SourceClass::Sibling(_)) => to_sibling(
            tables,
            node,
            &Cid::gateway(tables.cluster, node, workload.0),
            DropReason::UnknownWorkload,
        ),
        _ => PacketAction::Drop(DropReason::UnknownWorkload),
    };
    match (here, there) {
        (Some(source), PacketAction::Drop(_)) => PacketAction::Deliver(source),
        (_, there) => there,
    }
}

fn to_service<'a>(
    tables: &'a ForwardingTables,
    class: SourceClass,
    dcid: &Cid,
) -> PacketAction<'a> {
    let Some(service) = dcid.handle().and_then(|handle| tables.services.get(&handle)) else {
        return PacketAction::Drop(DropReason::UnknownService);
    };
    if let SourceClass::Link(cluster, _) = class
        && !service.exported_to.contains(&cluster)
    {
        return PacketAction::Drop(DropReason::NotExported);
    }
    match pick_endpoint(service, dcid.random()) {
        Some(workload) => to_workload(tables, class, workload),
        None => PacketAction::Drop(DropReason::NoEndpoint),
    }
}

/// All gateways pick the same endpoint for the same random half, so a retransmitted first flight
/// reaches the same server.
fn pick_endpoint(service: &ServiceTargets, random: u64) -> Option<WorkloadId> {
    service.endpoints.iter().copied().max_by_key(|workload| rendezvous(random, workload.0))
}

#[cfg(test)]
mod tests {
    use super::super::source::SourceLimits;
    use super::super::tables::{ForwarderInputs, ForwarderParams, LinkRoute};
    use super::*;
    use causeway_model::{Epoch, NodeId, ServiceHandle};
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
        inputs.admit(addr(10), SourceClass::Workload(ATTACHED), 0, 0);
        inputs.admit(addr(11), SourceClass::Workload(CLIENT), 0, 0);
        inputs.remote_workloads.insert(ELSEWHERE, SIBLING);
        inputs.endpoints.insert(0x7a6, ATTACHED);
        let exported_to: FxHashSet<ClusterId> = [cluster(2)].into_iter().collect();
        for (handle, endpoints) in [(EXPORTED, vec![ATTACHED]), (EMPTY, Vec::new())] {
            inputs.set_service(
                handle,
                ServiceTargets { endpoints, exported_to: exported_to.clone() },
            );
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

    fn outcome(
        tables: &ForwardingTables,
        class: Option<SourceClass>,
        header: &PacketHeader,
    ) -> String {
        match route(tables, class, header) {
            PacketAction::Deliver(source) => format!("deliver {}", source.addr),
            PacketAction::Send(path) => format!("send {}", path.target.addr),
            PacketAction::Wrap(path) => format!("wrap {}", path.target.addr),
            PacketAction::Own => "own".into(),
            PacketAction::Drop(reason) => reason.reason().into(),
        }
    }

    #[test]
    fn a_workload_whose_way_is_in_doubt_is_reached_through_another_gateway_that_has_it() {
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
        let (own, peer, silent) = (cluster(1), cluster(2), cluster(3));
        let mine = workload(1, CLIENT);
        let theirs = workload(2, WorkloadId(0xd));
        let service = |handle| Cid::service(own, handle, 77);
        let endpoint = |tag| Cid::endpoint(own, Epoch(1), tag, 5);
        let gateway = |cluster, node| Cid::gateway(cluster, node, 3);
        let cases: Vec<(&str, Option<SourceClass>, PacketHeader, &str)> = vec![
            ("a workload here", sidecar, short(workload(1, ATTACHED)), "deliver 127.0.0.10:7443"),
            (
                "a workload of a sibling",
                sidecar,
                short(workload(1, ELSEWHERE)),
                "send 127.0.0.2:7443",
            ),
            (
                "a workload that does not exist",
                sidecar,
                short(workload(1, WorkloadId(1))),
                "unknown-workload",
            ),
            ("another cluster", sidecar, short(theirs), "send 127.0.0.102:7443"),
            ("a cluster that does not answer", sidecar, short(workload(3, ATTACHED)), "no-path"),
            (
                "a cluster that is not linked",
                sidecar,
                short(workload(4, ATTACHED)),
                "unknown-cluster",
            ),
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
            ("from a stranger to a workload", None, short(workload(1, ATTACHED)), "unknown-source"),
            ("from a stranger to another cluster", None, short(theirs), "unknown-source"),
            ("from a stranger to this gateway", None, initial(gateway(own, HERE), mine), "own"),
            (
                "from a stranger to any gateway",
                None,
                initial(gateway(own, NodeId::ANY), mine),
                "own",
            ),
            (
                "from a stranger to a gateway of another cluster",
                None,
                initial(gateway(peer, NodeId(7)), mine),
                "own",
            ),
            (
                "from a stranger to a sibling",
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
            (
                "a linked cluster in our name",
                link,
                initial(endpoint(0x7a6), mine),
                "foreign-source-id",
            ),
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
    fn a_gateway_without_tables_takes_only_what_is_for_itself() {
        let tables = tables(false);
        let sidecar = Some(SourceClass::Workload(CLIENT));
        assert_eq!(outcome(&tables, sidecar, &short(workload(1, ATTACHED))), "not-ready");
        assert_eq!(outcome(&tables, sidecar, &short(Cid::gateway(cluster(1), HERE, 0))), "own");
    }
}
