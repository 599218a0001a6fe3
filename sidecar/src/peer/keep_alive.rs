//! The keep-alives of a peer connection, which notice silence and its end.

use super::PeerConnection;
use super::outage_probe_schedule::OutageProbeSchedule;
use causeway_runtime::clock::next_tick;
use causeway_transport::{Overlay, expedite_next_packet, last_acked};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The keep-alive interval of a connection that is not active.
const IDLE_KEEP_ALIVE: Duration = Duration::from_secs(10);
/// How often the receive counter of an active connection is checked.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);
/// The same while the connection is suspect, since streams are waiting for it to recover.
const SUSPECT_LIVENESS_INTERVAL: Duration = Duration::from_millis(100);
/// The keep-alive interval while the peer is silent. QUIC's own probes back off to minutes.
const OUTAGE_KEEP_ALIVE: Duration = Duration::from_secs(1);
/// How long a peer without a lease may take to respond, beyond two round trips.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);
/// How often that is checked while a call waits for it, and how long a response counts.
const RESPONSE_POLL_INTERVAL: Duration = Duration::from_millis(5);
const RESPONSE_TTL: Duration = Duration::from_secs(1);
/// How long a peer may need after a silence to reach its gateways and be listed again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

impl PeerConnection {
    /// Sends keep-alives and keeps the suspect state up to date. `keep_alive` is their interval
    /// while the connection is active.
    pub(crate) async fn monitor_liveness(&self, keep_alive: Duration, overlay: &Overlay) -> ! {
        let mut active = self.active.subscribe();
        let mut gateways = overlay.any_alive();
        let mut recovery = OutageProbeSchedule::default();
        let mut is_recovering = self.poll_recovery(&mut recovery);
        loop {
            let suspect = self.is_suspect();
            let is_urgent = suspect || is_recovering;
            if !is_urgent && !*active.borrow_and_update() && !self.liveness.lock().is_awaiting_ack()
            {
                let received = self.received();
                // neither wait can fail: `self` and the overlay own the senders
                tokio::select! {
                    _ = active.changed() => continue,
                    // an older release sends its own keep-alives
                    () = sleep(IDLE_KEEP_ALIVE.max(keep_alive)) => if self.received() != received {
                        continue;
                    },
                    // the peer may have dropped the connection during an outage
                    _ = gateways.changed() => {}
                }
                self.send_keep_alive();
            }
            sleep(if is_urgent { SUSPECT_LIVENESS_INTERVAL } else { LIVENESS_INTERVAL }).await;
            let stats = self.connection.stats();
            let now = Instant::now();
            is_recovering = !suspect && self.poll_recovery(&mut recovery);
            let (now_suspect, is_due) = {
                let mut liveness = self.liveness.lock();
                liveness.update(stats.udp_rx.datagrams, now);
                (
                    liveness.is_suspect(now, recovery.usual_rtt(), keep_alive)
                        || self.lacks_hello_reply.load(Relaxed),
                    liveness
                        .poll_keep_alive(now, if suspect { OUTAGE_KEEP_ALIVE } else { keep_alive }),
                )
            };
            if suspect && !now_suspect {
                recovery.on_silence_ended(now);
                is_recovering = true;
            }
            if is_recovering || suspect && is_due {
                self.send_outage_probe();
            } else if is_due {
                self.send_keep_alive();
            }
            if now_suspect != suspect {
                self.set_suspect(now_suspect);
            }
        }
    }

    /// Sends an empty datagram, because quinn cannot change its keep-alive interval.
    fn send_keep_alive(&self) {
        self.expect_ack();
        // fails if the connection has closed, which its owner notices
        let _ = self.connection.send_datagram(bytes::Bytes::new());
    }

    /// Only the acknowledgment of a new packet makes QUIC repeat what an outage has lost.
    fn send_outage_probe(&self) {
        expedite_next_packet(&self.connection);
        self.send_keep_alive();
    }

    fn poll_recovery(&self, recovery: &mut OutageProbeSchedule) -> bool {
        recovery.poll_probe(self.connection.rtt(), || last_acked(&self.connection))
    }

    /// The server's part: sends keep-alives while those of a client with streams are missing, and
    /// until the connection has recovered from that.
    pub(crate) async fn probe_silent_client(&self, keep_alive: Duration) -> ! {
        let mut active = self.active.subscribe();
        let mut silence = Duration::ZERO;
        let mut recovery = OutageProbeSchedule::default();
        loop {
            while self.poll_recovery(&mut recovery) {
                self.send_outage_probe();
                sleep(SUSPECT_LIVENESS_INTERVAL).await;
            }
            // cannot fail: `self` owns the sender
            let _ = active.wait_for(|active| *active).await;
            let received = self.received();
            if silence <= keep_alive {
                next_tick(OUTAGE_KEEP_ALIVE).await;
            } else if self.responds_to_outage_probe().await {
                recovery.on_silence_ended(Instant::now());
            }
            let is_silent = self.received() == received;
            silence = if is_silent { silence + OUTAGE_KEEP_ALIVE } else { Duration::ZERO };
        }
    }

    /// Sends a probe, and returns whether anything arrives before the next one is due.
    async fn responds_to_outage_probe(&self) -> bool {
        let received = self.received();
        let next_probe = Instant::now() + OUTAGE_KEEP_ALIVE;
        self.send_outage_probe();
        while self.received() == received && Instant::now() < next_probe {
            sleep(SUSPECT_LIVENESS_INTERVAL).await;
        }
        self.received() != received
    }

    /// The server's part: waits until the client responds, and has had time to recover if it was
    /// silent.
    pub(crate) async fn wait_client_response(&self) {
        let received = self.received();
        let mut probes = 0;
        while self.received() == received {
            self.send_outage_probe();
            probes += 1;
            sleep(LIVENESS_INTERVAL).await;
        }
        if probes > 1 {
            sleep(RECOVERY_TIMEOUT).await;
        }
    }

    /// Whether the peer is silent, or may still be recovering from that.
    pub(crate) fn was_silent(&self) -> bool {
        self.is_suspect()
            || self.recovered_at.lock().is_some_and(|at| at.elapsed() < RECOVERY_TIMEOUT)
    }

    /// Waits until the peer responds and has had time to recover, or the connection ends.
    pub(crate) async fn wait_response(self: &Arc<Self>) {
        let _active = self.lease();
        let received = self.received();
        if !self.is_suspect() {
            self.send_keep_alive();
        }
        while self.is_open() && (self.was_silent() || self.received() == received) {
            sleep(LIVENESS_INTERVAL).await;
        }
    }

    /// Whether anything arrives soon after a keep-alive.
    pub(crate) async fn responds(&self) -> bool {
        let received = self.received();
        self.send_keep_alive();
        sleep(RESPONSE_TIMEOUT + self.connection.rtt() * 2).await;
        self.received() != received
    }

    /// The same for a call that waits: it ends with the response, and a recent one counts.
    pub(crate) async fn has_just_responded(self: &Arc<Self>) -> bool {
        if self.responded_at.lock().is_some_and(|at| at.elapsed() < RESPONSE_TTL) {
            return true;
        }
        // only an active connection becomes suspect soon
        let _active = self.lease();
        let received = self.received();
        let deadline = Instant::now() + RESPONSE_TIMEOUT + self.connection.rtt() * 2;
        self.send_keep_alive();
        while self.received() == received {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(RESPONSE_POLL_INTERVAL).await;
        }
        *self.responded_at.lock() = Some(Instant::now());
        true
    }
}
