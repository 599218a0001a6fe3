//! Handles the padding, probes and replies that arrive through transit clusters.

use super::BatchProcessor;
use crate::arrivals::ArrivalFlow;
use crate::path_measurement::{
    PathEvent, PathEventKind, detour_id, probe_in, probe_packet, via_of,
};
use crate::probing::{ResponderStatus, verify_probe};
use crate::route::through_neighbor;
use crate::source::SourceClass;
use causeway_model::ClusterId;
use causeway_transport::gateway::transit_addr;
use causeway_wire::envelope::EnvelopeScope;
use causeway_wire::probe::{PROBE_LEN, ProbeReply, verify};
use causeway_wire::{Cid, Envelope};

impl BatchProcessor<'_, '_, '_> {
    pub(super) fn handle_measurement(&mut self, origin: ClusterId, flow: u64, packet: &[u8]) {
        self.arrivals.add(ArrivalFlow::Transit { origin, flow }, 1);
        let Some(bytes) = probe_in(packet) else { return };
        match ProbeReply::decode(bytes) {
            Some(reply) => self.record_transit_reply(origin, flow, bytes, &reply),
            None => self.reply_through_transit(origin, flow, bytes),
        };
    }

    fn record_transit_reply(
        &self,
        cluster: ClusterId,
        flow: u64,
        bytes: &[u8; PROBE_LEN],
        reply: &ProbeReply,
    ) -> Option<()> {
        self.tables.own_link_key(cluster).filter(|key| verify(bytes, key))?;
        let path = detour_id(via_of(flow)?);
        let kind = PathEventKind::Reply(reply.arrivals?);
        let event = PathEvent { cluster, path, at: self.now, seq: reply.seq, kind };
        self.worker.shared.path_events.try_send(event).ok()
    }

    fn reply_through_transit(
        &mut self,
        origin: ClusterId,
        flow: u64,
        bytes: &[u8; PROBE_LEN],
    ) -> Option<()> {
        let shared = &self.worker.shared;
        let tables = self.tables;
        let from = transit_addr(origin);
        let status = ResponderStatus::default();
        let mut probe = verify_probe(tables, &shared.cookie_secret, bytes, from, status)?;
        let to = match probe.class {
            SourceClass::Link(of, node) if of == origin => Cid::measurement(origin, node, flow),
            _ => return None,
        };
        probe.reply.arrivals =
            self.arrivals.report(ArrivalFlow::Transit { origin, flow }, self.now_ns / 1_000_000);
        let detours = tables.detours_to(origin);
        let same_way = detours.iter().find(|detour| Some(detour.hop.next) == via_of(flow));
        let path = through_neighbor(tables, &same_way.or(detours.first())?.hop, &to)?;
        let envelope = Envelope::new(EnvelopeScope::Transit, tables.cluster).encode();
        let wrapped = [&envelope[..], &probe_packet(&to, &probe.reply.encode(&probe.key))].concat();
        self.worker.links.send_packet(&shared.tunnels, path, &wrapped).ok()
    }
}
