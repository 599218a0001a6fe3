//! Notices when the socket receives nothing, because the process is paused or cut off.

use super::Overlay;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};

/// Longer than the interval of an idle sidecar's probes.
const MIN_SILENCE_MS: u64 = 1500;

/// Whose packets end a silence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketSource {
    /// Any gateway, including what it forwards.
    Gateways,
    /// Gateways and direct peers.
    Anyone,
}

/// Times are those of the overlay's clock.
#[derive(Debug, Default)]
pub(super) struct SilenceDetector {
    received_at: AtomicU64,
    ended_at: AtomicU64,
}

impl SilenceDetector {
    /// Call before the packet is delivered.
    #[inline]
    pub(super) fn on_packet(&self, clock: u64) {
        if self.silent_since(clock).is_some() {
            self.ended_at.store(clock, Release);
        }
        self.received_at.store(clock, Release);
    }

    fn silent_since(&self, clock: u64) -> Option<u64> {
        let since = self.received_at.load(Acquire) + MIN_SILENCE_MS;
        (since < clock).then_some(since)
    }

    fn changed_at(&self, clock: u64) -> u64 {
        self.silent_since(clock).unwrap_or_else(|| self.ended_at.load(Acquire))
    }
}

impl Overlay {
    /// When the last silence of `source` ended, in milliseconds since the socket was bound.
    #[inline]
    pub fn silence_ended_at(&self, source: PacketSource) -> u64 {
        self.detector(source).ended_at.load(Acquire)
    }

    /// The same, or when the current one began.
    pub fn silence_changed_at(&self, source: PacketSource) -> u64 {
        self.detector(source).changed_at(self.inner.clock())
    }

    /// Whether `source` is silent now.
    pub fn is_silent(&self, source: PacketSource) -> bool {
        self.detector(source).silent_since(self.inner.clock()).is_some()
    }

    #[inline]
    fn detector(&self, source: PacketSource) -> &SilenceDetector {
        match source {
            PacketSource::Gateways => &self.inner.gateway_silence,
            PacketSource::Anyone => &self.inner.silence,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_advances_when_a_silence_begins_and_when_it_ends() {
        let detector = SilenceDetector::default();
        let around_packet = |clock| {
            let before = detector.changed_at(clock);
            detector.on_packet(clock);
            (before, detector.changed_at(clock))
        };
        let times = [1000, 2500, 4001, 5000].map(around_packet);
        assert_eq!(times, [(0, 0), (0, 0), (4000, 4001), (4001, 4001)]);
    }
}
