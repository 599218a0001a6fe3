//! Decides where a packet goes: to a sidecar, to which gateway and from which port, or nowhere.
//!
//! A pure function of the header, the source and the tables.

use super::counters::DropReason;
use super::gateway_paths::{ForwardTarget, GatewayPath, PortPath};
use super::source::{AdmittedSource, SourceClass};
use super::tables::{ForwardingTables, ServiceTargets, TransitHop};
use causeway_model::{ClusterId, NodeId, WorkloadId};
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
    /// Discard it, because it is padding.
    Padding,
    /// Drop it.
    Drop(DropReason),
}

impl PacketAction<'_> {
    /// Tries `fallback` if no path was found.
    fn or_if_no_path(self, fallback: impl FnOnce() -> Self) -> Self {
        if matches!(self, Self::Drop(DropReason::NoPath)) { fallback() } else { self }
    }
}

impl PartialEq for PacketAction<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Deliver(a), Self::Deliver(b)) => Arc::ptr_eq(a, b),
            (Self::Send(a), Self::Send(b)) | (Self::Wrap(a), Self::Wrap(b)) => a == b,
            (Self::Own, Self::Own) | (Self::Padding, Self::Padding) => true,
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
        (Some(SourceClass::Workload(_)), _) if !own => from_sidecar(tables, cluster, &header.dcid)
            .or_if_no_path(|| via_sibling(tables, cluster, &header.dcid))
            .or_if_no_path(|| to_draining(tables, cluster, &header.dcid)),
        // a sibling without a path forwards its sidecars' packets here: send them out of the
        // cluster or drop them
        (Some(SourceClass::Sibling(_)), _) if !own => to_cluster(tables, cluster, &header.dcid)
            .or_if_no_path(|| to_draining(tables, cluster, &header.dcid)),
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
    if dcid.is_measurement() && matches!(class, Some(SourceClass::Link(..))) {
        return PacketAction::Padding;
    }
    let node = dcid.node().unwrap_or(NodeId::ANY);
    if node == tables.node || node == NodeId::ANY {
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
    node: NodeId,
    dcid: &Cid,
    unknown: DropReason,
) -> PacketAction<'a> {
    let Some(targets) = tables.siblings.get(&node) else { return PacketAction::Drop(unknown) };
    let path = select_path(targets, dcid.flow_hash(), tables.ports)
        .or_else(|| select_draining_path(targets, dcid.flow_hash(), tables.ports));
    path.map_or(PacketAction::Drop(DropReason::NoPath), PacketAction::Send)
}

/// A sibling's direct path is shorter than transit, unless this gateway has left its own.
fn from_sidecar<'a>(
    tables: &'a ForwardingTables,
    cluster: ClusterId,
    dcid: &Cid,
) -> PacketAction<'a> {
    let action = to_cluster(tables, cluster, dcid);
    if matches!(action, PacketAction::Wrap(_))
        && let Some(siblings) = tables.direct_siblings.get(&cluster)
        && !tables.detours_to(cluster).iter().any(|detour| detour.path.chosen.load(Relaxed))
        && let Some(path) = select_path(siblings, dcid.flow_hash(), tables.ports)
    {
        return PacketAction::Send(path);
    }
    action
}

fn to_cluster<'a>(
    tables: &'a ForwardingTables,
    cluster: ClusterId,
    dcid: &Cid,
) -> PacketAction<'a> {
    let Some(targets) = tables.links.get(&cluster) else {
        return PacketAction::Drop(DropReason::UnknownCluster);
    };
    let direct = select_path(targets, dcid.flow_hash(), tables.ports);
    if direct.is_none_or(|path| path.state().avoided.load(Relaxed))
        && let Some(detour) =
            tables.detours_to(cluster).iter().find(|detour| detour.path.chosen.load(Relaxed))
        && let Some(path) = through_neighbor(tables, &detour.hop, dcid)
            .or_else(|| overdue_neighbor(tables, &detour.hop, dcid))
    {
        return PacketAction::Wrap(path);
    }
    match direct {
        Some(path) => PacketAction::Send(path),
        None => next_hop(tables, cluster, dcid)
            .map_or(PacketAction::Drop(DropReason::NoPath), PacketAction::Wrap),
    }
}

/// Last resort: a draining gateway of `cluster`, which forwards until it stops, or an overdue one.
fn to_draining<'a>(
    tables: &'a ForwardingTables,
    cluster: ClusterId,
    dcid: &Cid,
) -> PacketAction<'a> {
    tables.record_use(cluster);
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
    sibling_towards(tables, cluster, dcid)
        .map_or(PacketAction::Drop(DropReason::NoPath), PacketAction::Send)
}

/// The path to a sibling that reaches `cluster`.
pub(super) fn sibling_towards<'a>(
    tables: &'a ForwardingTables,
    cluster: ClusterId,
    dcid: &Cid,
) -> Option<GatewayPath<'a>> {
    select_path(tables.via_siblings.get(&cluster)?, dcid.flow_hash(), tables.ports)
}

/// Delivers to a locally attached workload directly, unless its path is suspect and another gateway
/// also reaches it.
fn to_workload(
    tables: &ForwardingTables,
    class: SourceClass,
    workload: WorkloadId,
) -> PacketAction<'_> {
    let sources = || {
        [&tables.workloads, &tables.tunneled]
            .into_iter()
            .filter_map(|sources| sources.get(&workload))
    };
    if let Some(source) = sources().find(|source| !source.suspect.load(Relaxed)) {
        return PacketAction::Deliver(source);
    }
    let here = sources().next();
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

/// The next gateway toward `cluster`, for both local and relayed packets.
pub(super) fn next_hop<'a>(
    tables: &'a ForwardingTables,
    cluster: ClusterId,
    dcid: &Cid,
) -> Option<GatewayPath<'a>> {
    let hop = tables.transit.get(&cluster)?;
    // a sidecar's packet for a neighbor gets to a sibling without an envelope
    let sibling = || {
        if hop.next == cluster { None } else { sibling_towards(tables, hop.next, dcid) }
    };
    through_neighbor(tables, hop, dcid)
        .or_else(sibling)
        .or_else(|| overdue_neighbor(tables, hop, dcid))
}

/// A gateway of the next cluster whose replies are late, as when a transfer starts to fill a queue.
fn overdue_neighbor<'a>(
    tables: &ForwardingTables,
    hop: &'a TransitHop,
    dcid: &Cid,
) -> Option<GatewayPath<'a>> {
    select_path_where(&hop.targets, dcid.flow_hash(), tables.ports, |_, path| {
        path.overdue.load(Relaxed)
    })
}

/// The path to a gateway of the next cluster. Behind a load balancer, those that respond may not be
/// the ones that have announced the route.
pub(super) fn through_neighbor<'a>(
    tables: &'a ForwardingTables,
    hop: &'a TransitHop,
    dcid: &Cid,
) -> Option<GatewayPath<'a>> {
    to_any_of(tables, &hop.targets, dcid).or_else(|| to_neighbor(tables, hop.next, dcid))
}

/// The path to a gateway of the linked `cluster`.
pub(super) fn to_neighbor<'a>(
    tables: &'a ForwardingTables,
    cluster: ClusterId,
    dcid: &Cid,
) -> Option<GatewayPath<'a>> {
    to_any_of(tables, tables.links.get(&cluster)?, dcid)
}

/// Prefers the addressed gateway, which saves a hop inside its cluster.
fn to_any_of<'a>(
    tables: &ForwardingTables,
    targets: &'a [Arc<ForwardTarget>],
    dcid: &Cid,
) -> Option<GatewayPath<'a>> {
    let named = dcid.cluster().zip(dcid.node()).and_then(|(cluster, node)| {
        let mut gateways = targets.chunk_by(|a, b| a.class == b.class);
        gateways.find(|targets| targets[0].class == SourceClass::Link(cluster, node))
    });
    let select = |targets| select_path(targets, dcid.flow_hash(), tables.ports);
    named.and_then(select).or_else(|| select(targets))
}

/// Selects a path by `key`. The key determines the source port; rendezvous hashing then picks a
/// live gateway, at its first responding address. Preferred addresses come first. If no gateway is
/// alive on that port, the other ports are tried, and then tunnels. The chosen path replaces an
/// avoided one.
pub(super) fn select_path(
    targets: &[Arc<ForwardTarget>],
    key: u64,
    ports: usize,
) -> Option<GatewayPath<'_>> {
    let is_alive = |_: &ForwardTarget, path: &PortPath| path.alive.load(Relaxed);
    let is_udp = |to: &ForwardTarget, path: &PortPath| is_alive(to, path) && !path.over_tcp;
    let is_steady = |to: &ForwardTarget, path: &PortPath| is_udp(to, path) && !to.is_interrupted();
    let is_preferred = |to: &ForwardTarget, path: &PortPath| to.is_preferred && is_udp(to, path);
    let has_preferred = targets.iter().any(|target| target.is_preferred);
    let among = |wanted: bool| if wanted { targets } else { &[] };
    let default = select_path_where(among(has_preferred), key, ports, is_preferred)
        .or_else(|| select_path_where(targets, key, ports, is_steady))
        .or_else(|| select_path_where(targets, key, ports, is_udp))
        .or_else(|| select_path_where(targets, key, ports, is_alive))?;
    let is_chosen =
        |to: &ForwardTarget, path: &PortPath| path.chosen.load(Relaxed) && is_alive(to, path);
    select_path_where(among(default.state().avoided.load(Relaxed)), key, ports, is_chosen)
        .or(Some(default))
}

/// Like [`select_path`], among draining gateways, then overdue ones, then paths that drop large
/// packets. Used as a last resort.
fn select_draining_path(
    targets: &[Arc<ForwardTarget>],
    key: u64,
    ports: usize,
) -> Option<GatewayPath<'_>> {
    select_path_where(targets, key, ports, |_, path| path.draining.load(Relaxed))
        .or_else(|| select_path_where(targets, key, ports, |_, path| path.overdue.load(Relaxed)))
        .or_else(|| select_path_where(targets, key, ports, |_, path| path.too_small.load(Relaxed)))
}

fn select_path_where(
    targets: &[Arc<ForwardTarget>],
    key: u64,
    ports: usize,
    usable: impl Fn(&ForwardTarget, &PortPath) -> bool,
) -> Option<GatewayPath<'_>> {
    targets.first()?;
    let ports = ports.max(1);
    let first = usize::try_from((key >> 32) % ports as u64).unwrap_or(0);
    (0..ports).map(|step| (first + step) % ports).find_map(|port| {
        let usable = targets
            .iter()
            .filter(|target| target.ports.get(port).is_some_and(|path| usable(target, path)));
        // max_by_key returns the last of equal elements, but a gateway's first address is preferred
        usable
            .rev()
            .max_by_key(|target| rendezvous(key, target.node().0))
            .map(|target| GatewayPath { target, port })
    })
}

#[cfg(test)]
mod tests;
