//! The packets that measure a path, and the events by which threads report them.

use causeway_model::{ClusterId, NodeId};
use causeway_paths::{LinkPathId, LinkPathRoute, SentCounts};
use causeway_wire::Cid;
use causeway_wire::cid::{CID_LEN, mix};
use causeway_wire::probe::{ArrivalReport, PROBE_LEN};
use std::time::Instant;

/// The size of a padding packet, which every path carries.
pub(super) const PADDING_LEN: usize = 1200;
const SHORT_HEADER: u8 = 0x40;

/// A probe or a reply on a path to a linked cluster.
pub(super) struct PathEvent {
    pub(super) cluster: ClusterId,
    pub(super) path: LinkPathId,
    pub(super) at: Instant,
    pub(super) seq: u64,
    pub(super) kind: PathEventKind,
}

pub(super) enum PathEventKind {
    Probe(SentCounts),
    Reply(ArrivalReport),
}

/// The path through the neighbor `via`.
pub(super) fn detour_id(via: ClusterId) -> LinkPathId {
    LinkPathId { node: NodeId::ANY, route: LinkPathRoute::Transit(via) }
}

/// The flow of the measurement packets that `sender` sends through `via`, and of their replies.
pub(super) fn detour_flow(sender: NodeId, via: ClusterId) -> u64 {
    mix(sender.0) << 32 | u64::from(via.get())
}

/// The neighbor in a [`detour_flow`].
pub(super) fn via_of(flow: u64) -> Option<ClusterId> {
    ClusterId::new(u32::try_from(flow & u64::from(u32::MAX)).ok()?)
}

/// A packet that carries a probe or a reply through transit clusters.
pub(super) fn probe_packet(to: &Cid, probe: &[u8; PROBE_LEN]) -> Vec<u8> {
    [&[SHORT_HEADER][..], &to.0, probe].concat()
}

/// The content of a [`probe_packet`]. `None` for padding.
pub(super) fn probe_in(packet: &[u8]) -> Option<&[u8; PROBE_LEN]> {
    packet.get(1 + CID_LEN..)?.try_into().ok()
}

pub(super) fn padding_packet(to: &Cid) -> Vec<u8> {
    let mut packet = probe_packet(to, &[0; PROBE_LEN]);
    packet.resize(PADDING_LEN, 0);
    packet
}
