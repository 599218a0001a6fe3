//! Routing of transit envelopes: a pure function of the envelope, its source and the tables.
//!
//! A transit cluster checks only origin, destination and hop count. The destination cluster handles
//! the inner packet as if the origin's gateway had sent it directly. Links, exports and source ID
//! checks therefore apply end to end, regardless of the clusters in between.

use super::counters::DropReason;
use super::gateway_paths::GatewayPath;
use super::route::{
    PacketAction, next_hop, route, select_path, sibling_towards, through_neighbor, to_neighbor,
};
use super::source::{AdmittedSource, SourceClass, UnknownSourceLimiter};
use super::tables::ForwardingTables;
use causeway_model::{ClusterId, NodeId};
use causeway_transport::gateway::transit_addr;
use causeway_wire::envelope::EnvelopeScope;
use causeway_wire::packet::{PacketHeader, PacketType};
use causeway_wire::{Cid, CidKind, Envelope};
use std::sync::Arc;

/// What to do with an envelope.
#[derive(Clone, Copy, Debug)]
pub(super) enum EnvelopeAction<'a> {
    /// The envelope is for this cluster: unwrap it and apply this action to the packet.
    Open(PacketAction<'a>),
    /// Relay it to a gateway of another cluster, with this many hops left.
    Relay(GatewayPath<'a>, u8),
    /// Forward it unchanged to another gateway of this cluster.
    ToSibling(GatewayPath<'a>),
}

impl EnvelopeAction<'_> {
    const fn drop(reason: DropReason) -> Self {
        Self::Open(PacketAction::Drop(reason))
    }
}

/// Routes an envelope from `source` and applies rate limits. `header` is the inner packet's.
pub(super) fn decide_envelope<'a>(
    tables: &'a ForwardingTables,
    source: Option<&Arc<AdmittedSource>>,
    unknown_sources: &UnknownSourceLimiter,
    now_ns: u64,
    envelope: &Envelope,
    header: &PacketHeader,
) -> EnvelopeAction<'a> {
    let action = route_envelope(tables, source.map(|source| source.class), envelope, header);
    match (source, &action) {
        (None, _) | (_, EnvelopeAction::Open(PacketAction::Drop(_))) => action,
        (Some(source), _) => {
            match check_envelope_rates(tables, source, unknown_sources, now_ns, envelope, header) {
                Ok(()) => action,
                Err(reason) => EnvelopeAction::drop(reason),
            }
        }
    }
}

/// Transit traffic counts against the neighbor's rate limits, whatever its destination. Unlinked
/// origins also get the limits for unknown sources, shared per neighbor because a neighbor can
/// claim any origin.
fn check_envelope_rates(
    tables: &ForwardingTables,
    source: &AdmittedSource,
    unknown_sources: &UnknownSourceLimiter,
    now_ns: u64,
    envelope: &Envelope,
    header: &PacketHeader,
) -> Result<(), DropReason> {
    let initial = header.packet_type == PacketType::Initial;
    if initial && !source.handshakes.try_acquire(now_ns, 1) {
        return Err(DropReason::HandshakeLimit);
    }
    let own = header.dcid.cluster() == Some(tables.cluster);
    if !own || tables.links.contains_key(&envelope.origin) {
        return Ok(());
    }
    let through = match source.class {
        SourceClass::Link(neighbor, _) => transit_addr(neighbor),
        SourceClass::Sibling(_) | SourceClass::Workload(_) | SourceClass::Control => source.addr,
    };
    let (packets, handshakes) = unknown_sources.limiters(through);
    if !packets.try_acquire(now_ns, 1) {
        return Err(DropReason::RateLimit);
    }
    if initial && !handshakes.try_acquire(now_ns, 1) {
        return Err(DropReason::HandshakeLimit);
    }
    Ok(())
}

/// Routes an envelope from `class`, which is `None` for a source that is not admitted.
pub(super) fn route_envelope<'a>(
    tables: &'a ForwardingTables,
    class: Option<SourceClass>,
    envelope: &Envelope,
    header: &PacketHeader,
) -> EnvelopeAction<'a> {
    if header.dcid.kind().is_none() {
        return EnvelopeAction::drop(DropReason::Malformed);
    }
    let Some(cluster) = header.dcid.cluster() else {
        return EnvelopeAction::drop(DropReason::Malformed);
    };
    let own = cluster == tables.cluster;
    let from = match class {
        None => return EnvelopeAction::drop(DropReason::UnknownSource),
        Some(SourceClass::Link(neighbor, _)) => neighbor,
        // a sibling received the envelope and forwarded it to this gateway
        Some(SourceClass::Sibling(_)) if own => {
            return EnvelopeAction::Open(route_from_sibling(tables, &header.dcid));
        }
        Some(SourceClass::Sibling(_)) => {
            return for_sibling(tables, cluster, envelope, &header.dcid);
        }
        Some(SourceClass::Workload(_) | SourceClass::Control) => {
            return EnvelopeAction::drop(DropReason::NoTransit);
        }
    };
    if envelope.scope == EnvelopeScope::Neighbor {
        return match (envelope.origin == from, own && header.dcid.node().is_some()) {
            (true, true) => unwrap_envelope(tables, envelope, header),
            (true, false) => EnvelopeAction::drop(DropReason::NoTransit),
            (false, _) => EnvelopeAction::drop(DropReason::ForeignOrigin),
        };
    }
    let Some(origins) = tables.routes.origins.get(&from) else {
        return EnvelopeAction::drop(DropReason::NoTransit);
    };
    if envelope.origin == tables.cluster || envelope.origin == cluster {
        return EnvelopeAction::drop(DropReason::Loop);
    }
    if !origins.contains(&envelope.origin) {
        return EnvelopeAction::drop(DropReason::ForeignOrigin);
    }
    if own {
        unwrap_envelope(tables, envelope, header)
    } else {
        relay(tables, from, cluster, envelope, &header.dcid)
    }
}

/// Sends the envelope of a sibling without a path out of the cluster, or drops it.
fn for_sibling<'a>(
    tables: &'a ForwardingTables,
    cluster: ClusterId,
    envelope: &Envelope,
    dcid: &Cid,
) -> EnvelopeAction<'a> {
    let path = match (envelope.scope, tables.transit.get(&cluster)) {
        (EnvelopeScope::Neighbor, _) => to_neighbor(tables, cluster, dcid),
        (EnvelopeScope::Transit, hop) => hop.and_then(|hop| through_neighbor(tables, hop, dcid)),
    };
    let relay = |path| EnvelopeAction::Relay(path, envelope.hops);
    path.map_or(EnvelopeAction::drop(DropReason::NoPath), relay)
}

fn relay<'a>(
    tables: &'a ForwardingTables,
    from: ClusterId,
    cluster: ClusterId,
    envelope: &Envelope,
    dcid: &Cid,
) -> EnvelopeAction<'a> {
    if !tables.ready {
        return EnvelopeAction::drop(DropReason::NotReady);
    }
    let Some(hops) = envelope.hops.checked_sub(1) else {
        return EnvelopeAction::drop(DropReason::Loop);
    };
    match tables.transit.get(&cluster) {
        Some(hop) if hop.next == from => EnvelopeAction::drop(DropReason::Loop),
        _ => match next_hop(tables, cluster, dcid)
            .or_else(|| sibling_towards(tables, cluster, dcid))
        {
            Some(path) => EnvelopeAction::Relay(path, hops),
            None => EnvelopeAction::drop(DropReason::NoPath),
        },
    }
}

fn unwrap_envelope<'a>(
    tables: &'a ForwardingTables,
    envelope: &Envelope,
    header: &PacketHeader,
) -> EnvelopeAction<'a> {
    let origin = envelope.origin;
    let foreign = header.packet_type != PacketType::Short
        && header.scid.and_then(|scid| scid.cluster()) != Some(origin);
    if foreign {
        return EnvelopeAction::drop(DropReason::ForeignSourceId);
    }
    if header.dcid.kind() == Some(CidKind::Gateway) {
        return to_gateway(tables, &header.dcid);
    }
    // an unlinked cluster may reach gateways, to present a link token
    let class =
        tables.links.contains_key(&origin).then_some(SourceClass::Link(origin, NodeId::ANY));
    EnvelopeAction::Open(route(tables, class, header))
}

/// The envelope is forwarded intact, because the receiving gateway needs its origin to reply.
fn to_gateway<'a>(tables: &'a ForwardingTables, dcid: &Cid) -> EnvelopeAction<'a> {
    let node = dcid.node().unwrap_or(NodeId::ANY);
    if node == NodeId::ANY || node == tables.node {
        return EnvelopeAction::Open(PacketAction::Own);
    }
    let Some(sibling) = tables.siblings.get(&node) else {
        return EnvelopeAction::drop(DropReason::UnknownGateway);
    };
    match select_path(sibling, dcid.flow_hash(), tables.ports) {
        Some(path) => EnvelopeAction::ToSibling(path),
        None => EnvelopeAction::drop(DropReason::NoPath),
    }
}

fn route_from_sibling<'a>(tables: &ForwardingTables, dcid: &Cid) -> PacketAction<'a> {
    match dcid.node() {
        Some(node) if node == tables.node || node == NodeId::ANY => PacketAction::Own,
        Some(_) => PacketAction::Drop(DropReason::UnknownGateway),
        None => PacketAction::Drop(DropReason::NoTransit),
    }
}

#[cfg(test)]
mod tests;
