//! Draining: stop accepting work, let running work finish within a grace period, and report what
//! remains.
//!
//! Provides the drain signal and counts live work. The caller decides what to abort when the grace
//! period ends.

use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The worker side: observes the drain and issues guards for live work.
#[derive(Clone, Debug)]
pub struct Drain {
    begun: CancellationToken,
    closed: CancellationToken,
    grace_period: CancellationToken,
    live: TaskTracker,
    calls: TaskTracker,
}

/// Starts the drain. Dropping it has no effect.
#[derive(Debug)]
pub struct DrainTrigger {
    drain: Drain,
}

/// Held by a connection or other work for as long as a drain should wait for it.
#[derive(Debug)]
pub struct DrainGuard {
    _live: TaskTrackerToken,
    _call: Option<TaskTrackerToken>,
}

/// The result of a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DrainOutcome {
    /// Whether all work finished within the grace period.
    pub finished: bool,
    /// Number of guards still held when the grace period ended.
    pub remaining: usize,
}

impl Drain {
    /// Creates a trigger and a handle for workers to clone.
    pub fn new() -> (DrainTrigger, Self) {
        let drain = Self {
            begun: CancellationToken::new(),
            closed: CancellationToken::new(),
            grace_period: CancellationToken::new(),
            live: TaskTracker::new(),
            calls: TaskTracker::new(),
        };
        (DrainTrigger { drain: drain.clone() }, drain)
    }

    /// Resolves once the drain has begun.
    pub fn started(&self) -> impl Future<Output = ()> + Send + Sync + 'static {
        self.begun.clone().cancelled_owned()
    }

    /// Whether the drain has begun.
    pub fn is_draining(&self) -> bool {
        self.begun.is_cancelled()
    }

    /// Resolves once the drain has a deadline.
    pub async fn grace_period_started(&self) {
        self.grace_period.cancelled().await;
    }

    /// Whether new work must be refused, because clients have had time to learn of the drain. See
    /// [`DrainTrigger::begin`].
    pub fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// Returns a guard that the drain waits for. It may be taken during the drain, to cover work
    /// that was just being accepted.
    pub fn guard(&self) -> DrainGuard {
        DrainGuard { _live: self.live.token(), _call: None }
    }

    /// The same for a call, which a drain cannot shorten as it does an idle connection.
    pub fn call_guard(&self) -> DrainGuard {
        DrainGuard { _live: self.live.token(), _call: Some(self.calls.token()) }
    }

    /// Number of guards held.
    pub fn live(&self) -> usize {
        self.live.len()
    }
}

impl DrainTrigger {
    /// Resolves at a moment without [calls](Drain::call_guard), at which a drain would be short.
    pub async fn wait_between_calls(&self) {
        self.drain.calls.close();
        self.drain.calls.wait().await;
    }

    /// Begins the drain, but keeps accepting work from clients that are unaware of it until
    /// [`DrainTrigger::drain`] is called.
    pub fn begin(&self) {
        self.drain.begun.cancel();
    }

    /// Begins the drain, refuses new work, and waits for all guards to be dropped.
    pub async fn finish(&self) {
        self.drain.begun.cancel();
        self.drain.closed.cancel();
        self.drain.live.close();
        self.drain.live.wait().await;
    }

    /// The same for at most `grace`.
    pub async fn drain(&self, grace: Duration) -> DrainOutcome {
        self.drain.grace_period.cancel();
        let finished = tokio::time::timeout(grace, self.finish()).await.is_ok();
        DrainOutcome { finished, remaining: if finished { 0 } else { self.drain.live.len() } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_drain_waits_for_its_guards() {
        let (trigger, drain) = Drain::new();
        assert!(!drain.is_draining());
        trigger.begin();
        assert!(drain.is_draining() && !drain.is_closed());
        let guard = drain.guard();
        let worker = tokio::spawn({
            let started = drain.started();
            async move {
                started.await;
                tokio::time::sleep(Duration::from_secs(2)).await;
                drop(guard);
            }
        });
        let outcome = trigger.drain(Duration::from_secs(5)).await;
        assert_eq!(outcome, DrainOutcome { finished: true, remaining: 0 });
        assert!(drain.is_draining() && drain.is_closed());
        drain.started().await;
        worker.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_times_out_and_counts_the_remaining_guards() {
        let (trigger, drain) = Drain::new();
        let guards = [drain.guard(), drain.guard()];
        let began = tokio::time::Instant::now();
        let outcome = trigger.drain(Duration::from_secs(5)).await;
        assert_eq!(outcome, DrainOutcome { finished: false, remaining: 2 });
        assert_eq!(began.elapsed(), Duration::from_secs(5));
        drop(guards);
        assert!(trigger.drain(Duration::from_secs(5)).await.finished);
    }
}
