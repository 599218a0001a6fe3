//! The receive path: handles probes and replies, drops packets from unknown sources, and passes the
//! rest to quinn.

use super::addr::normalize_source;
use super::batch::take_probes;
use super::gateway_selection::NextHopTable;
use super::next_hop::{NextHop, NextHopKind};
use super::{Inner, virtual_addr};
use causeway_wire::probe::{PROBE_LEN, Probe, ProbeReply, ProbeScope, ResponderState, verify};
use quinn_udp::{RecvMeta, Transmit};
use std::net::IpAddr;
use std::time::Instant;

impl Inner {
    /// Reduces `batch` to the packets for quinn. Setting `meta.len` to 0 makes quinn skip it.
    #[inline]
    pub(super) fn filter_batch(&self, table: &NextHopTable, meta: &mut RecvMeta, batch: &mut [u8]) {
        let Some(hop) = table.source(&normalize_source(meta.addr)) else {
            self.metrics.foreign_source.inc_by(meta.len.div_ceil(meta.stride.max(1)) as u64);
            meta.len = 0;
            return;
        };
        let len = meta.len.min(batch.len());
        meta.len = take_probes(&mut batch[..len], meta.stride, |bytes| {
            if !self.on_probe(table, hop, bytes, meta.dst_ip) {
                self.metrics.probes_refused.inc();
            }
        });
        if meta.len > 0 {
            self.metrics.received_datagrams.inc_by(meta.len.div_ceil(meta.stride.max(1)) as u64);
            self.metrics.received_bytes.inc_by(meta.len as u64);
        }
        meta.addr = virtual_addr();
        meta.dst_ip = None;
    }

    /// Handles a probe or reply from `hop`. Returns `false` if it is malformed or forged.
    fn on_probe(
        &self,
        table: &NextHopTable,
        hop: &NextHop,
        bytes: &[u8; PROBE_LEN],
        to: Option<IpAddr>,
    ) -> bool {
        if let Some(answer) = ProbeReply::decode(bytes) {
            return self.on_answer(table, hop, bytes, &answer);
        }
        match (Probe::decode(bytes), hop.peer) {
            (Some(probe), NextHopKind::Direct { workload, key })
                if probe.scope == ProbeScope::Direct
                    && probe.sender == workload.0
                    && verify(bytes, &key) =>
            {
                self.answer_direct(table, hop, &probe, &key, to);
                true
            }
            _ => false,
        }
    }

    fn on_answer(
        &self,
        table: &NextHopTable,
        hop: &NextHop,
        bytes: &[u8; PROBE_LEN],
        answer: &ProbeReply,
    ) -> bool {
        // do not check a gateway's node id: it may differ behind a load balancer or after a
        // replacement, and the key proves that it belongs to the cluster
        let authentic = match (hop.peer, table.attached.as_deref()) {
            (NextHopKind::Gateway, Some(attached)) => {
                answer.scope == ProbeScope::Workload && verify(bytes, &attached.key)
            }
            (NextHopKind::Direct { workload, key }, Some(_)) => {
                answer.scope == ProbeScope::Direct
                    && answer.responder == workload.0
                    && verify(bytes, &key)
            }
            (_, None) => false,
        };
        if authentic {
            let clock = self.clock();
            self.metrics.probes_answered.inc();
            let (change, due) = hop.answer(Instant::now(), clock, answer);
            self.on_change(hop, change, clock);
            if due {
                self.wake.notify_one();
            }
        }
        authentic
    }

    /// Replies to a direct peer's probe from the address that it was sent to. The peer evidently
    /// knows this side now, so our own probe, which it may have dropped earlier, is expedited.
    fn answer_direct(
        &self,
        table: &NextHopTable,
        hop: &NextHop,
        probe: &Probe,
        key: &[u8; 32],
        to: Option<IpAddr>,
    ) {
        let Some(attached) = table.attached.as_deref() else { return };
        let answer = ProbeReply {
            scope: ProbeScope::Direct,
            state: ResponderState::Ready,
            interval_ms: 0,
            responder: attached.attachment.workload.0,
            seq: probe.seq,
            cookie: [0; 16],
        };
        let bytes = answer.encode(key);
        let transmit = Transmit {
            destination: hop.addr,
            ecn: None,
            contents: &bytes,
            segment_size: None,
            src_ip: to,
        };
        // if the buffer is full, drop the reply: the peer will probe again
        let sent = self.io.send(|socket| self.state.send(socket.into(), &transmit));
        if let Err(error) = sent {
            tracing::trace!(%error, "dropped a reply to a direct probe");
        }
        if !hop.is_alive() {
            hop.update(|path| path.expedite());
            self.wake.notify_one();
        }
    }
}
