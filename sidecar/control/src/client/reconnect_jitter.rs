//! Jitter for opening and closing sessions when many sidecars react to the same event. Pure.
//!
//! Without it, a gateway that dies or drains would move tens of thousands of sidecars to the other
//! gateways at once. Packet paths do not depend on sessions: probes switch them within
//! milliseconds.

use causeway_model::{NodeId, WorkloadId};
use causeway_wire::cid::rendezvous;
use std::time::{Duration, Instant};

/// Window for replacing a lost session while another one still works.
const SPARE_JITTER: Duration = Duration::from_secs(3);
/// Window when no session works. A dead gateway's presence entries last 5 s, and another gateway
/// must report the workload by then.
const URGENT_JITTER: Duration = Duration::from_millis(250);
/// Window for leaving a draining gateway.
const DRAIN_JITTER: Duration = Duration::from_secs(5);
/// How long a gateway must be responsive before it replaces a working one, in case it is flapping.
const MIN_STABLE_TIME: Duration = Duration::from_secs(30);
/// Window for returning to a recovered gateway, in milliseconds.
const FAILBACK_JITTER_MS: u64 = 30_000;

/// When to leave a gateway that announced its drain at `now`. `random` is uniform in `0.0..1.0`.
pub(super) fn leave_at(now: Instant, random: f64) -> Instant {
    now + DRAIN_JITTER.mul_f64(random)
}

/// How long `node` must be responsive before `workload` returns to it. Deterministic, but different
/// for each workload.
pub(super) fn failback_delay(workload: WorkloadId, node: NodeId) -> Duration {
    MIN_STABLE_TIME + Duration::from_millis(rendezvous(workload.0, node.0) % FAILBACK_JITTER_MS)
}

/// The situation of a sidecar that needs another session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SessionDemand {
    /// Number of registered sessions with responsive gateways that are not draining.
    pub(super) working: usize,
    /// The sidecar is leaving a draining gateway, so jitter has already been applied.
    pub(super) leaving: bool,
}

/// Decides when the next session may start.
#[derive(Debug, Default)]
pub(super) struct ReconnectJitter {
    /// When the first session became usable.
    first: Option<Instant>,
    /// When the next session may start, and the window that this time was drawn from.
    due: Option<(Instant, Duration)>,
}

impl ReconnectJitter {
    /// Whether needed sessions may start at `now`. `random` is uniform in `0.0..1.0`.
    pub(super) fn may_start(&mut self, now: Instant, demand: SessionDemand, random: f64) -> bool {
        let window = self.window(now, demand);
        let drawn = now + window.mul_f64(random);
        let due = match self.due {
            Some((due, before)) if before == window => due,
            // the last working session was just lost
            Some((due, before)) if window < before => due.min(drawn),
            _ => drawn,
        };
        self.due = Some((due, window));
        now >= due
    }

    /// Called when no further session is needed. While no session works, the deadline is kept and
    /// per-gateway backoff limits retries.
    pub(super) fn on_satisfied(&mut self, working: usize) {
        if working > 0 {
            self.due = None;
        }
    }

    /// When the session that is waiting may start.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due.map(|(due, _)| due)
    }

    /// The jitter window for the next session.
    fn window(&mut self, now: Instant, demand: SessionDemand) -> Duration {
        if demand.working > 0 {
            self.first.get_or_insert(now);
        }
        // no jitter at startup
        let starting =
            self.first.is_none_or(|first| now.saturating_duration_since(first) < SPARE_JITTER);
        match demand {
            _ if starting || demand.leaving => Duration::ZERO,
            SessionDemand { working: 0, .. } => URGENT_JITTER,
            SessionDemand { .. } => SPARE_JITTER,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LOOK: Duration = Duration::from_millis(50);
    const NONE: SessionDemand = SessionDemand { working: 0, leaving: false };
    const ONE: SessionDemand = SessionDemand { working: 1, leaving: false };

    /// A sidecar that has had a session for a while.
    fn running(start: Instant) -> (ReconnectJitter, Instant) {
        let mut pace = ReconnectJitter::default();
        assert!(pace.may_start(start, NONE, 0.99), "the first session begins at once");
        assert!(pace.may_start(start + LOOK, ONE, 0.99), "and so does the second one");
        pace.on_satisfied(2);
        (pace, start + Duration::from_secs(60))
    }

    /// The delay from `now` until a session starts, in steps of [`LOOK`].
    fn wait(
        pace: &mut ReconnectJitter,
        now: Instant,
        demand: SessionDemand,
        random: f64,
    ) -> Duration {
        let steps = (0u32..).find(|step| pace.may_start(now + LOOK * *step, demand, random));
        LOOK * steps.unwrap()
    }

    #[test]
    fn a_spare_session_is_replaced_within_three_seconds_and_the_last_one_at_once() {
        let start = Instant::now();
        for random in [0.0, 0.5, 0.999] {
            let (mut pace, now) = running(start);
            let spare = wait(&mut pace, now, ONE, random);
            assert!(
                spare >= SPARE_JITTER.mul_f64(random)
                    && spare <= SPARE_JITTER.mul_f64(random) + LOOK,
                "{spare:?}"
            );
            let (mut pace, now) = running(start);
            let last = wait(&mut pace, now, NONE, random);
            assert!(last <= URGENT_JITTER + LOOK, "{last:?}");
        }
    }

    #[test]
    fn losing_the_last_session_ends_the_delay() {
        let (mut pace, now) = running(Instant::now());
        assert!(!pace.may_start(now, ONE, 0.9));
        let lost = now + Duration::from_secs(1);
        assert!(!pace.may_start(lost, NONE, 0.9));
        assert!(pace.may_start(lost + URGENT_JITTER, NONE, 0.9));
    }

    #[test]
    fn jitter_applies_to_each_new_session_but_not_to_retries() {
        let (mut pace, now) = running(Instant::now());
        let tried = now + wait(&mut pace, now, NONE, 0.9);
        pace.on_satisfied(0);
        assert!(pace.may_start(tried + LOOK, NONE, 0.9), "it failed, and is tried again");
        assert!(
            !pace.may_start(tried + 2 * LOOK, ONE, 0.9),
            "one works now, and there is no hurry with the other"
        );
        pace.on_satisfied(1);
        assert!(
            !pace.may_start(tried + Duration::from_secs(60), NONE, 0.9),
            "another loss is another wait"
        );
    }

    #[test]
    fn leaving_a_draining_gateway_adds_no_second_jitter() {
        let (mut pace, now) = running(Instant::now());
        assert!(pace.may_start(now, SessionDemand { working: 1, leaving: true }, 0.9));
        assert_eq!(leave_at(now, 0.0), now);
        assert!(leave_at(now, 0.999) < now + DRAIN_JITTER);
    }

    /// Bounds the reconnects per 50 ms after 50,000 sidecars lose the gateway of their second
    /// session.
    #[test]
    fn a_gateway_with_fifty_thousand_sidecars_dies_without_a_storm() {
        let start = Instant::now();
        let sidecars = 50_000u64;
        let mut begun = vec![0usize; 64];
        for sidecar in 0..sidecars {
            // Evenly distributed, like random draws.
            let random = f64::from(u32::try_from(sidecar).unwrap()) / 50_000.0;
            let (mut pace, now) = running(start);
            begun[usize::try_from(wait(&mut pace, now, ONE, random).as_millis() / 50).unwrap()] +=
                1;
        }
        assert_eq!(begun.iter().sum::<usize>(), 50_000);
        assert!(begun.iter().all(|count| *count <= 1_000), "{begun:?}");
    }

    /// Bounds the failbacks per second after a gateway recovers.
    #[test]
    fn failback_is_spread_over_thirty_seconds() {
        let mut returned = [0usize; 30];
        for workload in 0..30_000u64 {
            let after =
                failback_delay(WorkloadId(workload.wrapping_mul(0x9e37_79b9_7f4a_7c15)), NodeId(7));
            assert!(after >= MIN_STABLE_TIME && after < 2 * MIN_STABLE_TIME);
            returned[usize::try_from((after - MIN_STABLE_TIME).as_secs()).unwrap()] += 1;
        }
        assert!(returned.iter().all(|count| (800..1_200).contains(count)), "{returned:?}");
    }

    proptest! {
        #[test]
        fn a_sidecar_without_a_session_never_waits_long(
            steps in proptest::collection::vec((0usize..3, any::<bool>(), 0.0f64..1.0), 1..200),
        ) {
            let (mut pace, mut now) = running(Instant::now());
            let mut alone: Option<Instant> = None;
            for (working, leaving, random) in steps {
                now += LOOK;
                alone = if working == 0 { alone.or(Some(now)) } else { None };
                let start = pace.may_start(
                    now, SessionDemand { working, leaving: leaving && working > 0 }, random
                );
                let late = alone.is_some_and(|alone| now >= alone + URGENT_JITTER);
                prop_assert!(start || !late, "alone since {:?}", alone.map(|alone| now - alone));
            }
        }
    }
}
