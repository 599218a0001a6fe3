//! The probe interval of a next hop that carries no packets. Pure: no I/O or clock.

use crate::path_liveness::{PathState, ProbeTiming};
use std::time::{Duration, Instant};

/// [`IDLE_PROBE_INTERVAL`] as probes announce it.
pub(super) const IDLE_PROBE_SECONDS: u8 = 1;
/// How often a sidecar without streams probes each gateway. The probes renew its lease, which must
/// end within 2 s of its death.
pub const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(IDLE_PROBE_SECONDS as u64);
/// An idle sidecar repeats an unanswered probe at this interval, until its lease is over.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_UNTIL: Duration = Duration::from_millis(1700);
/// For a working direct path. Longer than the interval of keep-alives, which trigger a probe like
/// any packet, and shorter than the 30 s after which NAT and firewalls may forget it.
const DIRECT_INTERVAL: Duration = Duration::from_secs(20);
/// For a direct path that does not work.
const DEAD_DIRECT_INTERVAL: Duration = Duration::from_secs(2);

/// The interval for a direct peer.
pub(super) fn for_direct(path: &PathState) -> Duration {
    if path.is_alive() && !path.is_awaiting_answer() {
        DIRECT_INTERVAL
    } else {
        DEAD_DIRECT_INTERVAL
    }
}

/// The interval for a gateway. `is_idle` is whether both sides have agreed on the long one.
pub(super) fn for_gateway(path: &PathState, now: Instant, is_idle: bool) -> Duration {
    let usual = ProbeTiming::default().slow;
    if !is_idle || path.last_answer().is_none_or(|at| at + RETRY_UNTIL <= now) {
        usual
    } else if path.is_awaiting_answer() {
        RETRY_INTERVAL
    } else if path.is_alive() {
        IDLE_PROBE_INTERVAL
    } else {
        usual
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::probe::ResponderState;
    use std::ops::Range;

    /// The milliseconds at which probes reach a gateway, if all are lost during `outage`.
    fn arrivals(is_idle: bool, outage: Range<u64>) -> Vec<u64> {
        let start = Instant::now();
        let mut path = PathState::new(ProbeTiming::default());
        let arrives = |millis: &u64| {
            let now = start + Duration::from_millis(*millis);
            path.on_timeout(now);
            path.set_slow(for_gateway(&path, now, is_idle));
            let seq = path.poll_probe(now, false);
            if outage.contains(millis) {
                return false;
            }
            seq.map(|seq| path.on_answer(now, seq, ResponderState::Ready, 0, [0; 16])).is_some()
        };
        (0..4000).filter(arrives).collect()
    }

    #[test]
    fn probes_slow_down_only_by_agreement() {
        assert_eq!(arrivals(true, 0..0), [0, 1000, 2000, 3000]);
        assert_eq!(arrivals(false, 0..0).len(), 8);
    }

    #[test]
    fn half_a_second_of_loss_does_not_end_an_idle_lease() {
        for from in (10..2000).step_by(70) {
            for length in [1, 50, 100, 300, 500] {
                let times = arrivals(true, from..from + length);
                assert!(times.len() >= 3, "{times:?}");
                assert!(times.windows(2).all(|two| two[1] - two[0] < 1650), "{times:?}");
                assert!(times.windows(2).all(|two| two[1] - two[0] <= 1100 + length), "{times:?}");
            }
        }
    }
}
