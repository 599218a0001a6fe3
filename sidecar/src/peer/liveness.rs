//! Whether a connection is in doubt: something was sent on it that should have been answered, and nothing at all came.
//!
//! Pure: the counter of what was received, the time and the round-trip time are arguments. QUIC itself waits for the idle
//! timeout, because a connection without a path may get one again. One whose peer forgot it never does: the peer's close, and
//! the reset that would replace it, find no way to this side.

use std::time::{Duration, Instant};

/// The least time without any answer that makes a connection doubtful: longer than it takes to move to another gateway.
const MIN_SUSPECT_AFTER: Duration = Duration::from_secs(1);
/// How many round-trip times it takes at least: a loss is repaired within three.
const ROUND_TRIPS: u32 = 4;
/// Whoever looks later than so after the last look was held up, and what came meanwhile may not have been read yet.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

/// What was heard of a connection, and when.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionLiveness {
    /// Datagrams that had been received at the last look.
    received: u64,
    /// Not earlier than when the last of them was.
    last_received: Instant,
    /// Since when the peer owes an acknowledgement, if something was sent after the last of them.
    awaiting_ack_since: Option<Instant>,
    last_checked: Instant,
}

impl ConnectionLiveness {
    pub(super) fn new(received: u64, now: Instant) -> Self {
        Self { received, last_received: now, awaiting_ack_since: None, last_checked: now }
    }

    /// Takes note of how many datagrams have been received until `now`.
    pub(super) fn update(&mut self, received: u64, now: Instant) {
        if received != self.received {
            (self.received, self.last_received, self.awaiting_ack_since) = (received, now, None);
        } else if now.saturating_duration_since(self.last_checked) > STALL_THRESHOLD {
            self.last_received = now;
            self.awaiting_ack_since = self.awaiting_ack_since.map(|_| now);
        }
        self.last_checked = now;
    }

    /// Whether something was sent that is not known to be answered.
    pub(super) fn is_awaiting_ack(&self) -> bool {
        self.awaiting_ack_since.is_some()
    }

    /// Something is sent that the peer acknowledges at once. [`update`](Self::look) first.
    pub(super) fn expect_ack(&mut self, now: Instant) {
        self.awaiting_ack_since.get_or_insert(now);
    }

    /// Whether more should have been heard by `now`, when a round trip takes `rtt` and something is sent after each `keep_alive`
    /// without anything received.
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

    /// Looks each 250 ms, as long as `received` says, and tells when the doubt began.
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
    fn an_unanswered_opening_is_doubted_after_a_second_or_four_round_trips() {
        let now = Instant::now();
        let mut hearing = ConnectionLiveness::new(7, now);
        hearing.expect_ack(now);
        assert_eq!(doubt(hearing, now, RTT, |_| 7), Some(1000));
        assert_eq!(doubt(hearing, now, ms(500), |_| 7), Some(2000));
        // what is sent later starts no new clock
        hearing.expect_ack(now + ms(900));
        assert_eq!(doubt(hearing, now, RTT, |_| 7), Some(1000));
    }

    #[test]
    fn a_connection_that_owes_nothing_is_doubted_when_keep_alives_stay_unanswered() {
        let now = Instant::now();
        let mut hearing = ConnectionLiveness::new(7, now);
        assert_eq!(doubt(hearing, now, RTT, |_| 7), Some(3000));
        // as one whose opening was acknowledged, and whose server takes its time
        hearing.expect_ack(now);
        assert_eq!(doubt(hearing, now, RTT, |at| 7 + u64::from(at >= 250)), Some(3250));
        assert_eq!(doubt(hearing, now, RTT, |at| at / 2000), None);
    }

    #[test]
    fn anything_that_is_received_ends_the_doubt() {
        let now = Instant::now();
        let mut hearing = ConnectionLiveness::new(7, now);
        hearing.expect_ack(now);
        hearing.update(7, now + ms(1000));
        assert!(hearing.is_suspect(now + ms(1000), RTT, KEEP_ALIVE));
        hearing.update(8, now + ms(1100));
        assert!(!hearing.is_suspect(now + ms(1100), RTT, KEEP_ALIVE) && !hearing.is_awaiting_ack());
    }

    #[test]
    fn time_in_which_nobody_looked_says_nothing() {
        let now = Instant::now();
        let mut hearing = ConnectionLiveness::new(7, now);
        hearing.expect_ack(now);
        // this process was stopped, and what came is still in the socket
        hearing.update(7, now + ms(9000));
        assert!(!hearing.is_suspect(now + ms(9000), RTT, KEEP_ALIVE));
        hearing.update(7, now + ms(9999));
        assert!(!hearing.is_suspect(now + ms(9999), RTT, KEEP_ALIVE));
        hearing.update(7, now + ms(10_000));
        assert!(hearing.is_suspect(now + ms(10_000), RTT, KEEP_ALIVE));
    }

    #[test]
    fn losses_and_a_move_to_another_gateway_leave_no_doubt() {
        let now = Instant::now();
        let mut hearing = ConnectionLiveness::new(7, now);
        hearing.expect_ack(now);
        // its first answers are lost: the probes at 0.2 and 0.5 s are answered
        assert_eq!(doubt(hearing, now, RTT, |at| if at < 750 { 7 } else { at }), None);
    }
}
