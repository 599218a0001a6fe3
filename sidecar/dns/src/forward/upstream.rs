//! The health and loop state of an upstream.

use causeway_model::Backoff;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long a failed upstream is tried last. Doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(INITIAL_BACKOFF, Duration::from_secs(32));

/// An upstream resolver.
#[derive(Debug)]
pub(super) struct DnsUpstream {
    pub(super) address: SocketAddr,
    state: Mutex<DnsUpstreamHealth>,
}

#[derive(Debug, Default)]
struct DnsUpstreamHealth {
    failures: u32,
    down_until: Option<Instant>,
    looping: bool,
}

impl DnsUpstream {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self { address, state: Mutex::default() }
    }

    pub(super) fn record_success(&self) {
        let mut state = self.state.lock();
        state.failures = 0;
        state.down_until = None;
    }

    pub(super) fn record_failure(&self, now: Instant) {
        let mut state = self.state.lock();
        state.down_until = Some(now + BACKOFF.delay_after(state.failures));
        state.failures = state.failures.saturating_add(1);
    }

    /// Sets whether it is looping. Returns whether that changed.
    pub(super) fn set_looping(&self, looping: bool) -> bool {
        std::mem::replace(&mut self.state.lock().looping, looping) != looping
    }

    pub(super) fn is_looping(&self) -> bool {
        self.state.lock().looping
    }

    fn down_until(&self, now: Instant) -> Option<Instant> {
        self.state.lock().down_until.filter(|&until| now < until)
    }
}

/// The usable upstreams: healthy ones in configured order, then failed ones by the end of their
/// backoff.
pub(super) fn by_preference(upstreams: &[DnsUpstream], now: Instant) -> Vec<&DnsUpstream> {
    let mut list: Vec<_> = upstreams
        .iter()
        .filter(|upstream| !upstream.is_looping())
        .map(|upstream| (upstream.down_until(now), upstream))
        .collect();
    list.sort_by_key(|&(down, _)| down);
    list.into_iter().map(|(_, upstream)| upstream).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(upstreams: &[DnsUpstream], now: Instant) -> Vec<u16> {
        by_preference(upstreams, now).iter().map(|upstream| upstream.address.port()).collect()
    }

    #[test]
    fn failing_upstreams_are_tried_last_and_looping_ones_never() {
        let upstreams: Vec<_> = (1..=3)
            .map(|port| DnsUpstream::new(SocketAddr::from(([127, 0, 0, 1], port))))
            .collect();
        let now = Instant::now();
        assert_eq!(order(&upstreams, now), [1, 2, 3]);
        upstreams[0].record_failure(now);
        upstreams[0].record_failure(now);
        upstreams[1].record_failure(now);
        assert_eq!(order(&upstreams, now), [3, 2, 1]);
        assert_eq!(order(&upstreams, now + INITIAL_BACKOFF), [2, 3, 1]);
        upstreams[0].record_success();
        assert_eq!(order(&upstreams, now), [1, 3, 2]);
        assert!(upstreams[0].set_looping(true) && !upstreams[0].set_looping(true));
        assert_eq!(order(&upstreams, now), [3, 2]);
    }

    #[test]
    fn the_failure_penalty_is_bounded() {
        let upstream = DnsUpstream::new(SocketAddr::from(([127, 0, 0, 1], 53)));
        let now = Instant::now();
        (0..100).for_each(|_| upstream.record_failure(now));
        assert_eq!(upstream.down_until(now), Some(now + INITIAL_BACKOFF * 32));
    }
}
