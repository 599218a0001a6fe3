//! Decides which packets are sent twice. QUIC discards the second copy.
//!
//! The overlay socket cannot tell which connection a packet belongs to. But quinn reports each
//! transmit to the connection's congestion controller just before it sends it, on the same thread,
//! so the controller marks it here.

use arc_swap::ArcSwapOption;
use std::cell::Cell;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// With more bytes in flight, a connection's full-size packets belong to a bulk transfer.
pub(crate) const MAX_REDUNDANT_IN_FLIGHT: u64 = 256 << 10;
/// A connection to another cluster sends this much twice: its handshake and first request. Until it
/// has several RTT samples, QUIC needs three round trips or more to repair a loss.
pub(crate) const FIRST_FLIGHT_BYTES: u64 = 8 << 10;
/// On shorter paths, packets are not kept for a failover.
const MIN_RESEND_RTT: Duration = Duration::from_millis(10);
/// The time that probes need to detect a failed gateway, beyond the round trip.
const FAILURE_DETECTION: Duration = Duration::from_millis(100);
/// The budget may be used this far in advance.
const BURST: Duration = Duration::from_millis(250);

/// Why a transmit is sent twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DuplicationReason {
    /// It is among the connection's first bytes. Applies only between clusters.
    FirstFlight,
    /// A service has requested redundancy.
    Requested,
}

/// How a transmit is sent, and which copies of it are wanted.
#[derive(Debug)]
pub(crate) struct TransmitMark {
    /// Why it is sent twice immediately.
    pub(crate) duplication: Option<DuplicationReason>,
    /// What is sent again after a failover.
    pub(crate) resend: Option<ResendMark>,
    /// The kept transmits from these times follow it, because their ACK is overdue.
    pub(crate) overdue: Option<RangeInclusive<Instant>>,
    /// Its DSCP, or 0.
    pub(crate) dscp: u8,
    /// Where to keep it, if it closes its connection.
    pub(crate) close: Option<Arc<ClosePacket>>,
}

/// The latest packet of a connection that is closing.
pub(crate) type ClosePacket = ArcSwapOption<Vec<u8>>;

/// The part of a transmit that is kept for a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResendMark {
    /// The datagrams that hold its first so many bytes.
    pub(crate) bytes: u64,
    pub(crate) sent: Instant,
    pub(crate) expires: Instant,
}

const UNMARKED: TransmitMark =
    TransmitMark { duplication: None, resend: None, overdue: None, dscp: 0, close: None };

thread_local! {
    static NEXT: Cell<TransmitMark> = const { Cell::new(UNMARKED) };
}

/// Marks this thread's next transmit.
pub(crate) fn mark_next(mark: TransmitMark) {
    NEXT.set(mark);
}

/// The mark of one of quinn's tasks. If its transmit has to wait for the socket, the mark must not
/// go to that of another connection.
#[derive(Debug)]
pub(crate) struct PendingTransmitMark(TransmitMark);

impl PendingTransmitMark {
    pub(crate) fn new() -> Self {
        Self(UNMARKED)
    }

    /// Runs one `poll` of the task.
    pub(crate) fn scope<T>(&mut self, poll: impl FnOnce() -> T) -> T {
        mark_next(std::mem::replace(&mut self.0, UNMARKED));
        let polled = poll();
        self.0 = take_mark();
        polled
    }
}

/// Returns and clears the mark.
pub(crate) fn take_mark() -> TransmitMark {
    NEXT.replace(UNMARKED)
}

/// How long a packet on a path with this `rtt` is kept for a failover: until a sidecar would have
/// learned of the failure that lost it. `None` if QUIC repairs the loss quickly enough.
pub(crate) fn resend_period(rtt: Duration) -> Option<Duration> {
    (rtt >= MIN_RESEND_RTT).then(|| rtt + FAILURE_DETECTION)
}

/// Limits the rate of second copies.
#[derive(Debug)]
pub(crate) struct RedundancyBudget {
    bytes_per_second: u32,
    paid_until: Mutex<Instant>,
}

impl RedundancyBudget {
    pub(crate) fn new(bytes_per_second: u32, now: Instant) -> Self {
        Self { bytes_per_second, paid_until: Mutex::new(now) }
    }

    /// Takes `bytes` from the budget, if it has them.
    pub(crate) fn try_take(&self, bytes: usize, now: Instant) -> bool {
        let Some(cost) = Duration::from_secs(bytes as u64).checked_div(self.bytes_per_second)
        else {
            return false;
        };
        let mut paid_until = self.paid_until.lock().unwrap_or_else(PoisonError::into_inner);
        let start = now.max(*paid_until);
        let is_allowed = start - now < BURST;
        if is_allowed {
            *paid_until = start + cost;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_of_a_waiting_transmit_stays_with_its_task() {
        let mut waiting = PendingTransmitMark::new();
        let mut other = PendingTransmitMark::new();
        waiting.scope(|| mark_next(TransmitMark { dscp: 46, ..UNMARKED }));
        assert_eq!(other.scope(take_mark).dscp, 0);
        assert_eq!(waiting.scope(take_mark).dscp, 46);
        assert_eq!(waiting.scope(take_mark).dscp, 0);
    }

    #[test]
    fn the_budget_allows_a_burst_and_then_its_rate() {
        let start = Instant::now();
        let budget = RedundancyBudget::new(100_000, start);
        let taken = |millis| {
            let now = start + Duration::from_millis(millis);
            let mut count = 0;
            for _ in 0..100 {
                if budget.try_take(1000, now) {
                    count += 1;
                }
            }
            count
        };
        assert_eq!([taken(0), taken(100), taken(60_000)], [25, 10, 25]);
        assert!(!RedundancyBudget::new(0, start).try_take(1, start));
    }
}
