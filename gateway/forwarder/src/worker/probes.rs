//! Handles the probes and probe replies in a batch.

use super::{BatchProcessor, IngressSocket};
use crate::counters::DropReason;
use crate::failover_notices::SentProbeReply;
use crate::probing::{ResponderStatus, VerifiedProbe, padded, verify_probe};
use crate::shared::SourceAdmission;
use crate::source::{AdmittedSource, ProbeArrival, ReturnPathRole, SourceClass};
use crate::table_updates::SOURCE_SUSPECT_MS;
use causeway_transport::forward::ReceivedMessage;
use causeway_transport::tunnel::is_tunnel_addr;
use causeway_wire::probe::{PADDED_PROBE_LEN, PROBE_LEN, Probe, ProbeScope};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;

#[cfg(test)]
mod tests;

/// The longest probe interval that a source may announce.
const MAX_IDLE_INTERVAL_S: u8 = 10;

impl BatchProcessor<'_, '_, '_> {
    pub(super) fn handle_probe(&mut self, datagram: &[u8], message: &ReceivedMessage<'_>) {
        let length = datagram.len();
        let bytes = match length {
            PROBE_LEN | PADDED_PROBE_LEN => datagram.first_chunk(),
            _ => None,
        };
        let outcome =
            bytes.ok_or(DropReason::BadProbe).and_then(|bytes| match Probe::decode(bytes) {
                Some(probe) => {
                    let arrival = self.arrival(&probe, message).ok_or(DropReason::BadProbe)?;
                    self.reply_to_probe(bytes, length, message, arrival)
                }
                None => {
                    // its sender does not count replies
                    self.arrivals.add(self.flow(message), -1);
                    let listener = match self.ingress {
                        IngressSocket::Listener(index) | IngressSocket::Link(index) => index,
                        IngressSocket::Tunnel => 0,
                    };
                    self.prober.on_reply(self.now, (message.from, listener), bytes, length)
                }
            });
        if let Err(reason) = outcome {
            self.counts.record_drop(reason, 1);
        }
    }

    /// `None` if its sender may not probe this socket.
    fn arrival(&self, probe: &Probe, message: &ReceivedMessage<'_>) -> Option<ProbeArrival> {
        let (listener, path) = match self.ingress {
            IngressSocket::Listener(index) if probe.offers_return_path => {
                (index, ReturnPathRole::WithReturn { thread: self.worker.index })
            }
            IngressSocket::Listener(index) => (index, ReturnPathRole::Plain),
            IngressSocket::Link(index) if probe.scope == ProbeScope::Link => {
                (index, ReturnPathRole::Return)
            }
            IngressSocket::Link(_) => return None,
            IngressSocket::Tunnel => (0, ReturnPathRole::Plain),
        };
        let local_ip = self.worker.listeners[listener].reply_source(message.to);
        Some(ProbeArrival { listener, local_ip, path })
    }

    fn reply_to_probe(
        &mut self,
        bytes: &[u8; PROBE_LEN],
        length: usize,
        message: &ReceivedMessage<'_>,
        arrival: ProbeArrival,
    ) -> Result<(), DropReason> {
        let shared = &self.worker.shared;
        let from = message.from;
        let now_ms = self.now_ns / 1_000_000;
        let known = self.tables.sources.get(&from);
        if known.is_some_and(|source| !source.probes.try_acquire(self.now_ns, 1)) {
            return Err(DropReason::RateLimit);
        }
        let status = ResponderStatus { failovers: shared.failovers.load(Relaxed) };
        let verified = verify_probe(self.tables, &shared.cookie_secret, bytes, from, status)
            .ok_or(DropReason::BadProbe)?;
        let VerifiedProbe { mut reply, key, class, cookie_echoed, in_use, .. } = verified;
        reply.interval_ms = self.throttle.interval(class);
        if cookie_echoed {
            self.throttle.record_reply(class, in_use, now_ms);
            if reply.scope == ProbeScope::Link {
                reply.arrivals = self.arrivals.report(self.flow(message), now_ms);
            }
            if let SourceClass::Link(cluster, _) = class
                && (verified.wants_tunnel || verified.misses_replies)
            {
                shared.record_path_change(Some(cluster));
            }
            let is_current =
                known.is_some_and(|source| refresh(source, &verified, arrival, now_ms));
            reply.accepts_idle_interval = is_current;
            if !is_current || self.has_moved(class, from) {
                // if the queue is full, the next probe retries
                let _ = shared.admissions.try_send(SourceAdmission { addr: from, class, arrival });
            }
        }
        let is_active_sidecar = in_use && matches!(class, SourceClass::Workload(_));
        if is_active_sidecar && cookie_echoed && self.ingress != IngressSocket::Tunnel {
            self.notices.record(from, SentProbeReply { reply, key, arrival, at_ms: now_ms });
        }
        let reply = &padded(&reply.encode(&key))[..length];
        // the sender treats an unsent reply as a missed probe
        let is_sent = match self.worker.socket(self.ingress) {
            Some(socket) => socket.send_to(reply, arrival.reply_to(from)).is_ok(),
            None => shared.tunnels.send(from, reply, length),
        };
        self.counts.probes_answered += u64::from(is_sent);
        Ok(())
    }

    /// Whether the tables have no address, or a different one, for this workload.
    fn has_moved(&self, class: SourceClass, from: SocketAddr) -> bool {
        match class {
            SourceClass::Workload(workload) => {
                let sources = if is_tunnel_addr(from) {
                    &self.tables.tunneled
                } else {
                    &self.tables.workloads
                };
                sources.get(&workload).is_none_or(|source| source.addr != from)
            }
            _ => false,
        }
    }
}

/// Records a probe from an admitted address. Returns false if it must be admitted again, because
/// it has a new owner or now only reaches another address of this gateway.
fn refresh(
    source: &AdmittedSource,
    probe: &VerifiedProbe,
    arrival: ProbeArrival,
    now_ms: u64,
) -> bool {
    let is_same_owner = match (source.class, probe.class, arrival.path) {
        // the gateways behind a load balancer share its address
        (SourceClass::Link(known, _), SourceClass::Link(new, _), ReturnPathRole::Return) => {
            known == new
        }
        (known, new, _) => known == new,
    };
    if !is_same_owner {
        return false;
    }
    source.last_seen_ms.store(now_ms, Relaxed);
    let interval_s = probe.idle_interval_s.min(MAX_IDLE_INTERVAL_S);
    source.idle_interval_ms.store(u64::from(interval_s) * 1000, Relaxed);
    if probe.wants_tunnel {
        source.tunnel_wanted_ms.store(now_ms, Relaxed);
    }
    source.has_udp.store(probe.has_udp, Relaxed);
    source.suspect.store(probe.misses_replies, Relaxed);
    if !probe.misses_replies && (source.class, source.arrival) == (probe.class, arrival) {
        source.confirmed_ms.store(now_ms, Relaxed);
    }
    let pause_ms = u64::from(interval_s.saturating_sub(1)) * 1000;
    probe.misses_replies
        || now_ms < source.confirmed_ms.load(Relaxed) + SOURCE_SUSPECT_MS + pause_ms
}
