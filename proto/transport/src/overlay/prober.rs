//! Probing: the task that sends probes and handles their timeouts, and the handling of received
//! probes and replies.

use super::Inner;
use super::gateway_selection::NextHopTable;
use super::next_hop::{NextHop, NextHopKind};
use crate::path_liveness::PathTransition;
use crate::udp::canonical;
use causeway_wire::probe::{PROBE_LEN, Probe, ProbeReply, ProbeScope, ResponderState, verify};
use quinn_udp::Transmit;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Minimum sleep, so that timers close together are handled in one round.
const MIN_SLEEP: Duration = Duration::from_millis(1);

/// What to wait for before the next round.
struct ProberWait {
    until: Option<Instant>,
    /// A probe is waiting for space in the socket buffer.
    writable: bool,
}

pub(super) async fn run(inner: Arc<Inner>, token: CancellationToken) {
    while !token.is_cancelled() {
        let wait = inner.probe_round();
        let sleep = async {
            match wait.until {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => std::future::pending().await,
            }
        };
        let writable = async {
            match wait.writable {
                true => inner.io.writable().await,
                false => std::future::pending().await,
            }
        };
        tokio::select! {
            () = token.cancelled() => {}
            () = sleep => {}
            () = writable => {}
            () = inner.wake.notified() => {}
        }
    }
}

impl Inner {
    /// Handles all expired timers.
    fn probe_round(&self) -> ProberWait {
        let now = Instant::now();
        let clock = self.clock();
        self.kept().expire(now);
        let table = self.table.load();
        let mut wait = ProberWait { until: None, writable: false };
        let is_idle = self.is_idle();
        for hop in table.hops() {
            hop.reschedule(now, is_idle);
            self.expire(hop, now, clock);
            wait.writable |= !self.send_due(&table, hop, now, clock);
            hop.reschedule(now, is_idle);
            let (due, timeout) =
                hop.update(|path| (path.next_due(hop.is_busy(clock)), path.next_timeout()));
            // if a probe is still due now, it is waiting for buffer space or keys
            wait.until = [wait.until, due, timeout].into_iter().flatten().min();
        }
        wait.until = wait.until.map(|until| until.max(now + MIN_SLEEP));
        wait
    }

    fn expire(&self, hop: &NextHop, now: Instant, clock: u64) {
        let (change, missed) = hop.update(|path| {
            let before = path.missed();
            (path.on_timeout(now), path.missed() - before)
        });
        self.metrics.probes_missed.inc_by(missed);
        self.on_change(hop, change, clock);
    }

    /// Sends a probe if one is due. Returns `false` if the socket buffer is full.
    fn send_due(&self, table: &NextHopTable, hop: &NextHop, now: Instant, clock: u64) -> bool {
        let Some(attached) = table.attached.as_deref() else { return true };
        let is_busy = hop.is_busy(clock);
        let Some(seq) = hop.update(|path| path.poll_probe(now, is_busy)) else { return true };
        let (probe, key) = hop.probe(attached, seq, clock, self.is_idle());
        let bytes = probe.encode(&key);
        let sent = match &hop.tunnel {
            Some(tunnel) => {
                tunnel.send(&bytes, PROBE_LEN);
                Ok(())
            }
            None => self.io.send(|socket| socket.send_to(&bytes, hop.addr)).map(drop),
        };
        match sent {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                hop.update(|path| path.cancel(seq));
                return false;
            }
            // no route or no buffers: the probe timeout will detect it
            Err(error) => tracing::debug!(addr = %hop.addr, %error, "cannot send a probe"),
            Ok(()) => {}
        }
        self.metrics.probes_sent.inc();
        true
    }

    /// Handles a probe or reply from `hop`. Returns `false` if it is malformed or forged.
    pub(super) fn on_probe(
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
                if probe.scope == ProbeScope::Direct && probe.sender == workload.0 =>
            {
                let fits = |key: &[u8; 32]| verify(bytes, key);
                let other = || hop.accepted_keys().iter().copied().find(fits);
                let key = Some(key).filter(fits).or_else(other);
                key.inspect(|key| self.answer_direct(table, hop, &probe, key, to)).is_some()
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
            if hop.has_new_failovers(answer.failovers) && hop.was_used_recently(clock) {
                self.on_failover();
            }
            // without traffic, this replaces the timeout with a much later timer
            if due || !hop.is_busy(clock) {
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
            failovers: 0,
            accepts_padding: false,
            accepts_idle_interval: false,
            arrivals: None,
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

    /// Publishes and logs a liveness change.
    fn on_change(&self, hop: &NextHop, change: Option<PathTransition>, clock: u64) {
        let Some(change) = change else { return };
        if change == PathTransition::Dead && !hop.is_direct() && hop.in_use(clock) {
            self.switches.fetch_add(1, Ordering::Relaxed);
            self.metrics.gateway_switches.inc();
            self.on_failover();
        }
        self.publish_liveness();
        if !hop.is_direct() {
            self.gateway_changes.send_replace(());
        }
        let peer = hop.peer_name();
        let addr = canonical(hop.addr);
        match change {
            PathTransition::Alive => {
                tracing::info!(%peer, %addr, "path is up: the peer responds to probes")
            }
            PathTransition::Dead => {
                tracing::warn!(
                    %peer, %addr,
                    "path is down: the peer does not respond to probes, is not accepting packets, \
                     or has restarted"
                )
            }
        }
    }
}
