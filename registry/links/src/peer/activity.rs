//! Tracks whether a peer is responsive, with flap damping.

use crate::IDLE_TIMEOUT;
use causeway_model::Backoff;
use std::time::{Duration, Instant};

/// The flap count drops by one for each such interval without a flap.
const FLAP_DECAY_INTERVAL: Duration = Duration::from_secs(60);
/// The longest time that a recovered peer still counts as stale.
const MAX_HOLD: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct PeerActivity {
    connections: usize,
    last_seen: Option<Instant>,
    /// Set when the last connection closes.
    disconnected: bool,
    /// The number of recent recoveries, and the time of the last one.
    flaps: u32,
    last_flap: Option<Instant>,
    hold: Option<FlapHold>,
}

/// The period after a recovery during which the peer still counts as stale.
#[derive(Clone, Copy, Debug)]
struct FlapHold {
    stale_since: Instant,
    until: Instant,
}

impl PeerActivity {
    pub(super) fn handle_open(&mut self) {
        self.connections += 1;
    }

    pub(super) fn handle_closed(&mut self) {
        self.connections = self.connections.saturating_sub(1);
        self.disconnected |= self.connections == 0;
    }

    pub(super) fn handle_activity(&mut self, now: Instant) {
        if self.connections == 0 {
            return;
        }
        if let Some(stale_since) = self.last_seen
            && self.is_unresponsive(now)
        {
            self.record_flap(now, stale_since);
        }
        self.last_seen = Some(now);
        self.disconnected = false;
    }

    fn record_flap(&mut self, now: Instant, stale_since: Instant) {
        let quiet = self.last_flap.map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        let decayed =
            u32::try_from(quiet.as_secs() / FLAP_DECAY_INTERVAL.as_secs()).unwrap_or(u32::MAX);
        let earlier = self.flaps.saturating_sub(decayed);
        // no hold after the first outage, then 1, 2, 4, ... seconds
        let hold = match earlier {
            0 => Duration::ZERO,
            _ => Backoff::new(Duration::from_secs(1), MAX_HOLD).delay_after(earlier - 1),
        };
        let stale_since =
            self.hold.filter(|hold| now < hold.until).map_or(stale_since, |h| h.stale_since);
        self.flaps = earlier.saturating_add(1);
        self.last_flap = Some(now);
        self.hold = Some(FlapHold { stale_since, until: now + hold });
    }

    pub(super) fn last_seen(&self) -> Option<Instant> {
        self.last_seen
    }

    pub(super) fn is_unresponsive(&self, now: Instant) -> bool {
        self.disconnected
            || self.last_seen.is_none_or(|at| now.saturating_duration_since(at) >= IDLE_TIMEOUT)
    }

    pub(super) fn stale_for(&self, now: Instant) -> Option<Duration> {
        let last_seen = self.last_seen?;
        let held = self.hold.filter(|hold| now < hold.until).map(|hold| hold.stale_since);
        let since = if self.is_unresponsive(now) { Some(held.unwrap_or(last_seen)) } else { held };
        since.map(|since| now.saturating_duration_since(since))
    }

    /// When staleness next changes by timeout. `stale` is the current value.
    pub(super) fn next_change(&self, stale: bool) -> Option<Instant> {
        let last_seen = self.last_seen?;
        if !stale {
            return Some(last_seen + IDLE_TIMEOUT);
        }
        // the hold ends, unless the peer is unresponsive again by then
        let active_until = if self.disconnected { last_seen } else { last_seen + IDLE_TIMEOUT };
        self.hold.map(|hold| hold.until).filter(|until| *until < active_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_outage_ends_at_once_and_repeated_ones_are_damped() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut silence = PeerActivity::default();
        assert_eq!(silence.stale_for(at(9)), None, "never heard");
        silence.handle_open();
        silence.handle_activity(at(10));
        assert_eq!(silence.next_change(false), Some(at(13)));
        assert_eq!(silence.stale_for(at(12)), None);
        assert_eq!(silence.stale_for(at(13)), Some(Duration::from_secs(3)));
        silence.handle_activity(at(14));
        assert_eq!(silence.stale_for(at(14)), None);
        silence.handle_activity(at(18));
        assert_eq!(
            silence.stale_for(at(18)),
            Some(Duration::from_secs(4)),
            "the second one costs 1 s"
        );
        assert_eq!(silence.next_change(true), Some(at(19)));
        assert_eq!(silence.stale_for(at(19)), None);
        for round in 0..20 {
            silence.handle_activity(at(30 + 10 * round));
        }
        assert!(silence.stale_for(at(220)).is_some());
        silence.handle_closed();
        assert!(silence.stale_for(at(221)).is_some());
        silence.handle_open();
        silence.handle_activity(at(3000));
        assert_eq!(silence.stale_for(at(3000)), None, "forgiven");
    }

    #[test]
    fn closing_the_last_connection_makes_the_peer_unresponsive() {
        let now = Instant::now();
        let mut silence = PeerActivity::default();
        silence.handle_open();
        silence.handle_open();
        silence.handle_activity(now);
        silence.handle_closed();
        assert_eq!(silence.stale_for(now), None);
        silence.handle_closed();
        assert_eq!(silence.stale_for(now), Some(Duration::ZERO));
        silence.handle_activity(now);
        assert_eq!(
            silence.stale_for(now),
            Some(Duration::ZERO),
            "a late frame of a closed connection"
        );
    }
}
