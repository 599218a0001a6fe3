//! Handles the probes and probe replies in a batch.

use super::{BatchProcessor, IngressSocket};
use crate::counters::DropReason;
use crate::failover_notices::SentProbeReply;
use crate::probing::{ResponderStatus, VerifiedProbe, verify_probe};
use crate::shared::SourceAdmission;
use crate::source::SourceClass;
use causeway_transport::forward::ReceivedMessage;
use causeway_transport::tunnel::is_tunnel_addr;
use causeway_wire::probe::{PROBE_LEN, Probe};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;

#[cfg(test)]
mod tests;

impl BatchProcessor<'_, '_, '_> {
    pub(super) fn handle_probe(&mut self, datagram: &[u8], message: &ReceivedMessage<'_>) {
        let Ok(bytes) = <&[u8; PROBE_LEN]>::try_from(datagram) else {
            return self.counts.record_drop(DropReason::BadProbe, 1);
        };
        let outcome = match self.ingress {
            IngressSocket::Listener(listener) => self.reply_to_probe(bytes, message, listener),
            IngressSocket::Tunnel if Probe::decode(bytes).is_some() => {
                self.reply_to_probe(bytes, message, 0)
            }
            IngressSocket::Link(_) | IngressSocket::Tunnel => {
                self.prober.on_reply(self.now, message.from, bytes)
            }
        };
        if let Err(reason) = outcome {
            self.counts.record_drop(reason, 1);
        }
    }

    fn reply_to_probe(
        &mut self,
        bytes: &[u8; PROBE_LEN],
        message: &ReceivedMessage<'_>,
        listener: usize,
    ) -> Result<(), DropReason> {
        let shared = &self.worker.shared;
        let now_ms = self.now_ns / 1_000_000;
        let known = self.tables.sources.get(&message.from);
        if known.is_some_and(|source| !source.probes.try_acquire(self.now_ns, 1)) {
            return Err(DropReason::RateLimit);
        }
        let status = ResponderStatus {
            interval_ms: self.throttle.interval(),
            failovers: shared.failovers.load(Relaxed),
        };
        let verified =
            verify_probe(self.tables, &shared.cookie_secret, bytes, message.from, status)
                .ok_or(DropReason::BadProbe)?;
        if verified.cookie_echoed {
            self.throttle.record_reply(now_ms);
            let known = known.filter(|source| source.class == verified.class);
            if let Some(source) = known {
                source.last_seen_ms.store(now_ms, Relaxed);
                source.suspect.store(verified.misses_replies, Relaxed);
            }
            if known.is_none() || self.has_moved(verified.class, message.from) {
                // if the queue is full, the next probe retries
                let _ = shared.admissions.try_send(SourceAdmission {
                    addr: message.from,
                    class: verified.class,
                    listener,
                });
            }
        }
        let VerifiedProbe { reply, key, class, cookie_echoed, in_use, .. } = verified;
        let is_active_sidecar = in_use && matches!(class, SourceClass::Workload(_));
        if is_active_sidecar && cookie_echoed && self.ingress != IngressSocket::Tunnel {
            self.notices
                .record(message.from, SentProbeReply { reply, key, listener, at_ms: now_ms });
        }
        let reply = reply.encode(&key);
        // the sender treats an unsent reply as a missed probe
        let is_sent = match self.ingress {
            IngressSocket::Tunnel => shared.tunnels.send(message.from, &reply, PROBE_LEN),
            _ => self.worker.listeners[listener].send_to(&reply, message.from).is_ok(),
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
