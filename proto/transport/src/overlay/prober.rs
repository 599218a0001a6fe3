//! The task that sends probes and handles their timeouts.

use super::Inner;
use super::gateway_selection::NextHopTable;
use super::next_hop::NextHop;
use crate::forward::canonical;
use crate::path_liveness::PathTransition;
use std::io;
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
        let (now, clock) = (Instant::now(), self.clock());
        let table = self.table.load();
        let mut wait = ProberWait { until: None, writable: false };
        for hop in table.hops() {
            self.expire(hop, now, clock);
            wait.writable |= !self.send_due(&table, hop, now, clock);
            let (due, timeout) =
                hop.update(|path| (path.next_due(hop.in_use(clock)), path.next_timeout()));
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
        let in_use = hop.in_use(clock);
        let Some(seq) = hop.update(|path| path.poll_probe(now, in_use)) else { return true };
        let (probe, key) = hop.probe(attached, seq, in_use);
        match self.io.send(|socket| socket.send_to(&probe.encode(&key), hop.addr)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                hop.update(|path| path.cancel(seq));
                return false;
            }
            // no route or no buffers: the probe timeout will detect it
            Err(error) => tracing::debug!(addr = %hop.addr, %error, "cannot send a probe"),
            Ok(_) => {}
        }
        self.metrics.probes_sent.inc();
        true
    }

    /// Publishes and logs a liveness change.
    pub(super) fn on_change(&self, hop: &NextHop, change: Option<PathTransition>, clock: u64) {
        let Some(change) = change else { return };
        if change == PathTransition::Dead && !hop.is_direct() && hop.in_use(clock) {
            self.switches.fetch_add(1, Ordering::Relaxed);
            self.metrics.gateway_switches.inc();
        }
        self.publish_liveness();
        let (peer, addr) = (hop.peer_name(), canonical(hop.addr));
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
