//! Decides whether a connection is suspect: a reply is overdue and nothing at all has arrived. No
//! I/O.
//!
//! QUIC itself waits for the idle timeout, because a lost path may return. A connection that the
//! peer has dropped never recovers, and neither its close nor a stateless reset can be routed back
//! here.

use std::time::{Duration, Instant};

/// Minimum time without a reply before a connection is suspect; longer than a gateway failover.
const MIN_SUSPECT_AFTER: Duration = Duration::from_secs(1);
/// Minimum number of round trips. Loss recovery takes up to three.
const ROUND_TRIPS: u32 = 4;
/// A longer gap between checks means that the connection was idle, or that this process stalled
/// and received packets may still be unread.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

/// When a connection last received anything.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionLiveness {
    /// The receive counter at the last check.
    received: u64,
    /// Upper bound on the arrival time of the last datagram.
    last_received: Instant,
    /// When the first still unacknowledged header was sent.
    awaiting_ack_since: Option<Instant>,
    last_checked: Instant,
    last_keep_alive: Instant,
}

impl ConnectionLiveness {
    pub(super) fn new(received: u64, now: Instant) -> Self {
        Self {
            received,
            last_received: now,
            awaiting_ack_since: None,
            last_checked: now,
            last_keep_alive: now,
        }
    }

    /// Records the receive counter at `now`.
    pub(super) fn update(&mut self, received: u64, now: Instant) {
        if received != self.received {
            self.received = received;
            self.last_received = now;
            self.awaiting_ack_since = None;
        } else if now.saturating_duration_since(self.last_checked) > STALL_THRESHOLD {
            self.last_received = now;
            self.awaiting_ack_since = self.awaiting_ack_since.map(|_| now);
        }
        self.last_checked = now;
    }

    /// Whether an acknowledgment is outstanding.
    pub(super) fn is_awaiting_ack(&self) -> bool {
        self.awaiting_ack_since.is_some()
    }

    /// Records a send that the peer acknowledges immediately. Call [`update`](Self::update) first.
    pub(super) fn expect_ack(&mut self, now: Instant) {
        self.awaiting_ack_since.get_or_insert(now);
    }

    /// Whether a keep-alive is due after `interval` of silence. If so, records it as sent.
    pub(super) fn poll_keep_alive(&mut self, now: Instant, interval: Duration) -> bool {
        let is_due = self.last_received.max(self.last_keep_alive) + interval <= now;
        if is_due {
            self.last_keep_alive = now;
        }
        is_due
    }

    /// Whether a reply to data or to a keepalive is overdue at `now`.
    pub(super) fn is_suspect(&self, now: Instant, rtt: Duration, keep_alive: Duration) -> bool {
        let limit = MIN_SUSPECT_AFTER.max(rtt.saturating_mul(ROUND_TRIPS));
        let quiet_for = now.saturating_duration_since(self.last_received);
        self.awaiting_ack_since.is_some_and(|at| now.saturating_duration_since(at) >= limit)
            || quiet_for >= keep_alive.saturating_add(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEEP_ALIVE: Duration = Duration::from_secs(2);
    const RTT: Duration = Duration::from_millis(80);

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Polls every 250 ms with the counts from `received`. Returns when the connection became
    /// suspect, in milliseconds.
    fn doubt(
        mut hearing: ConnectionLiveness,
        start: Instant,
        rtt: Duration,
        received: impl Fn(u64) -> u64,
    ) -> Option<u64> {
        (1..=120).map(|step| step * 250).find(|at| {
            hearing.update(received(*at), start + ms(*at));
            hearing.is_suspect(start + ms(*at), rtt, KEEP_ALIVE)
        })
    }

    #[test]
    fn an_unacknowledged_header_is_suspect_after_a_second_or_four_round_trips() {
        let now = Instant::now();
        let mut hearing = ConnectionLiveness::new(7, now);
        hearing.expect_ack(now);
        assert_eq!(doubt(hearing, now, RTT, |_| 7), Some(1000));
        assert_eq!(doubt(hearing, now, ms(500), |_| 7), Some(2000));
        // Later sends do not restart the timer.
        hearing.expect_ack(now + ms(900));
        assert_eq!(doubt(hearing, now, RTT, |_| 7), Some(1000));
    }

    #[test]
    fn an_idle_connection_is_suspect_when_keepalives_go_unanswered() {
        let now = Instant::now();
        let mut hearing = ConnectionLiveness::new(7, now);
        assert_eq!(doubt(hearing, now, RTT, |_| 7), Some(3000));
        // The header was acknowledged, but the server is slow to respond.
        hearing.expect_ack(now);
        assert_eq!(doubt(hearing, now, RTT, |at| 7 + u64::from(at >= 250)), Some(3250));
        assert_eq!(doubt(hearing, now, RTT, |at| at / 2000), None);
    }

    #[test]
    fn any_received_datagram_clears_the_suspicion() {
        let now = Instant::now();
        let mut hearing = ConnectionLiveness::new(7, now);
        hearing.expect_ack(now);
        hearing.update(7, now + ms(1000));
        assert!(hearing.is_suspect(now + ms(1000), RTT, KEEP_ALIVE));
        hearing.update(8, now + ms(1100));
        assert!(!hearing.is_suspect(now + ms(1100), RTT, KEEP_ALIVE) && !hearing.is_awaiting_ack());
    }

    #[test]
    fn a_stalled_process_does_not_suspect_its_peers() {
        let now = Instant::now();
        let mut hearing = ConnectionLiveness::new(7, now);
        hearing.expect_ack(now);
        // This process was paused, so received packets are still in the socket.
        hearing.update(7, now + ms(9000));
        assert!(!hearing.is_suspect(now + ms(9000), RTT, KEEP_ALIVE));
        hearing.update(7, now + ms(9999));
        assert!(!hearing.is_suspect(now + ms(9999), RTT, KEEP_ALIVE));
        hearing.update(7, now + ms(10_000));
        assert!(hearing.is_suspect(now + ms(10_000), RTT, KEEP_ALIVE));
    }

    #[test]
    fn loss_and_gateway_failover_cause_no_suspicion() {
        let now = Instant::now();
        let mut hearing = ConnectionLiveness::new(7, now);
        hearing.expect_ack(now);
        // The first replies are lost, but the probes at 0.2 and 0.5 s get replies.
        assert_eq!(doubt(hearing, now, RTT, |at| if at < 750 { 7 } else { at }), None);
    }
}
