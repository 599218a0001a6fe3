//! Detects a dead control session without frequent keep-alives. Pure: no I/O or clock.
//!
//! Probes show that the other process is reachable, and acknowledgments that it still has the
//! connection.

use quinn::ConnectionStats;
use std::time::{Duration, Instant};

/// Judges one end of a session between a sidecar and a gateway from periodic samples.
#[derive(Debug)]
pub struct SessionWatchdog {
    timeout: Duration,
    received: u64,
    /// The frames sent so far that the peer must acknowledge.
    sent: u64,
    heard_at: Instant,
    unacknowledged_since: Option<Instant>,
}

impl SessionWatchdog {
    /// A sidecar's timeout.
    pub const SIDECAR_TIMEOUT: Duration = Duration::from_secs(4);
    /// A gateway's timeout. It is longer, so a sidecar that misses the close has given up too.
    pub const GATEWAY_TIMEOUT: Duration = Duration::from_secs(6);

    /// Starts watching at `now`.
    pub fn new(timeout: Duration, now: Instant) -> Self {
        Self { timeout, received: 0, sent: 0, heard_at: now, unacknowledged_since: None }
    }

    /// Takes a sample. Returns whether the peer has been silent, or has left a packet without a
    /// response, for the timeout. `probed_at` is when its last probe or probe reply arrived.
    pub fn is_expired(
        &mut self,
        now: Instant,
        stats: &ConnectionStats,
        probed_at: Option<Instant>,
    ) -> bool {
        let received = stats.udp_rx.datagrams;
        let sent = stats.frame_tx.ping + stats.frame_tx.stream;
        if received != self.received {
            self.heard_at = now;
            self.unacknowledged_since = None;
        } else if sent != self.sent {
            self.unacknowledged_since.get_or_insert(now);
        }
        self.received = received;
        self.sent = sent;
        self.heard_at = probed_at.map_or(self.heard_at, |at| at.max(self.heard_at));
        let is_overdue = |since: Instant| since + self.timeout <= now;
        is_overdue(self.heard_at) || self.unacknowledged_since.is_some_and(is_overdue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second in which a session expires if probes and packets arrive until the given seconds,
    /// and it sends something every ten seconds.
    fn expiry(last_probe: u64, last_packet: u64) -> Option<u64> {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut watchdog = SessionWatchdog::new(Duration::from_secs(4), start);
        (0..60).find(|&second| {
            let mut stats = ConnectionStats::default();
            stats.frame_tx.ping = second / 10;
            stats.udp_rx.datagrams = second.min(last_packet) / 10;
            watchdog.is_expired(at(second), &stats, Some(at(second.min(last_probe))))
        })
    }

    #[test]
    fn a_quiet_session_needs_probes_and_acknowledgments() {
        assert_eq!(expiry(60, 60), None);
        assert_eq!(expiry(22, 22), Some(26), "the peer died");
        assert_eq!(expiry(60, 22), Some(34), "the peer dropped the connection");
        assert_eq!(expiry(18, 60), Some(24), "a packet counts like a probe");
    }
}
