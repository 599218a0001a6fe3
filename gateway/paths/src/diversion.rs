//! Traffic that has left a degraded path, and when it returns.

use crate::candidates::{CandidateSet, LinkPathId};
use crate::quality::{PathFault, PathQuality, SEVERE_LOSS};
use crate::search::Degradation;
use crate::trial::{MIN_TRIAL_RATE, PathTrial};
use causeway_wire::cid::mix;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// After this time without traffic, a path's queue is empty.
const DRAINED_AFTER: Duration = Duration::from_secs(2);
/// How long the path is measured without load: after that time, and before each trial.
const IDLE_CHECK: Duration = Duration::from_secs(1);
/// The same after moderate loss, which would often spare the probes of one second.
const IDLE_LOSS_CHECK: Duration = Duration::from_secs(3);
/// The longest and the shortest time between attempts to return.
const MAX_RETURN_INTERVAL: Duration = Duration::from_secs(15);
pub(crate) const MIN_RETURN_INTERVAL: Duration = Duration::from_secs(8);
const RETURN_TRIAL: Duration = Duration::from_secs(2);
/// A rate limit is forgotten once the traffic has stayed below it for this time.
const LIMIT_TTL: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(crate) struct PathDiversion {
    pub(crate) to: LinkPathId,
    /// The default paths that keep their traffic.
    pub(crate) kept: BTreeSet<LinkPathId>,
    pub(crate) cause: Degradation,
    pub(crate) since: Instant,
    /// When the path that was left is next measured without load, and whether it was clean then.
    next_check: Instant,
    is_clean_when_idle: bool,
    /// Whether the fault has lasted beyond the move.
    pub(crate) is_confirmed: bool,
    pub(crate) trial: Option<PathTrial>,
    next_trial: Instant,
    held_until: Instant,
    /// The lowest extra delay of that path since the last trial. What exceeds it is a queue.
    lowest_delay: Duration,
    /// Whether no path responded when the last trial was due.
    was_silent: bool,
    /// When the traffic last exceeded the rate of that path.
    needed_at: Instant,
}

impl PathDiversion {
    /// Traffic stays away for at least `hold`.
    pub(crate) fn new(now: Instant, cause: Degradation, to: LinkPathId, hold: Duration) -> Self {
        Self {
            to,
            kept: BTreeSet::new(),
            since: now,
            next_check: now + DRAINED_AFTER + idle_check(cause.fault),
            is_clean_when_idle: false,
            is_confirmed: false,
            trial: None,
            next_trial: now + interval(cause.cost.subsec_nanos()),
            held_until: now + hold,
            lowest_delay: Duration::MAX,
            was_silent: false,
            cause,
            needed_at: now,
        }
    }

    /// Returns whether the traffic should return. `traffic` is its current rate.
    pub(crate) fn poll(&mut self, paths: &CandidateSet, traffic: u64) -> bool {
        if paths.now >= self.next_check {
            if self.is_checking(paths.now) {
                self.classify(paths);
            }
            self.next_check = self.next_trial;
        }
        if traffic >= self.cause.rate || self.limit().is_none() {
            self.needed_at = paths.now;
        }
        if let Some(trial) = self.trial.take_if(|trial| trial.age(paths.now) >= RETURN_TRIAL) {
            let has_passed = self.finish_trial(paths, trial).unwrap_or(false);
            self.is_confirmed = !has_passed;
            self.lowest_delay = Duration::MAX;
            return has_passed && paths.now >= self.held_until;
        }
        if let Some(recent) = paths.measure(self.cause.path, paths.ago(IDLE_CHECK / 4)) {
            self.lowest_delay = self.lowest_delay.min(recent.extra_delay);
        }
        if paths.now >= self.next_trial {
            self.next_trial = paths.now + interval((paths.now - self.since).subsec_nanos());
            self.next_check = self.next_trial;
            let left = paths.default.iter().filter(|id| **id != self.to && !self.kept.contains(id));
            let path = left.max_by_key(|id| **id == self.cause.path);
            // a full line looks dead for moments
            let was_silent = std::mem::replace(&mut self.was_silent, path.is_none());
            let Some(&path) = path else { return was_silent };
            let rate = self.limit().map_or(MIN_TRIAL_RATE, |limit| limit * 3 / 2);
            self.trial = Some(PathTrial::start(paths, path, rate));
        }
        paths.now >= self.needed_at + LIMIT_TTL
    }

    /// Whether the path that was left needs frequent probes.
    pub(crate) fn is_checking(&self, now: Instant) -> bool {
        let is_known = self.is_confirmed && self.limit().is_some();
        !is_known && now + idle_check(self.cause.fault) + IDLE_CHECK / 2 >= self.next_check
    }

    /// A fault that ends with the traffic is a rate limit. Other gateways may still load the path
    /// at first, so this is repeated.
    fn classify(&mut self, paths: &CandidateSet) {
        let since = paths.ago(idle_check(self.cause.fault));
        let Some(idle) = paths.measure(self.cause.path, since) else { return };
        // the traffic may fill an uplink that both paths share
        let is_shared = paths
            .measure(self.to, since)
            .is_some_and(|chosen| !chosen.is_clean() && !idle.is_more_impaired_than(&chosen));
        self.is_clean_when_idle = (idle.is_clean() || is_shared) && !paths.is_too_long(&idle);
        let has_just_left = paths.now < self.since + MIN_RETURN_INTERVAL;
        if let Some(fault) = paths.fault(&idle)
            && !self.is_clean_when_idle
            && (has_just_left || self.limit().is_none())
        {
            self.cause.fault = fault;
            self.is_confirmed = true;
        } else if has_just_left && self.is_clean_when_idle && self.cause.peak >= MIN_TRIAL_RATE / 8
        {
            self.cause.fault = PathFault::Throttled(self.cause.rate);
        }
    }

    /// If the path is throttled, the rate which shows that this has ended.
    fn limit(&self) -> Option<u64> {
        let PathFault::Throttled(rate) = self.cause.fault else { return None };
        let former = if self.cause.has_rate_fallen() { self.cause.peak * 4 / 5 } else { u64::MAX };
        Some((rate.max(MIN_TRIAL_RATE) * 3).min(former))
    }

    /// Returns whether the path has passed.
    fn finish_trial(&mut self, paths: &CandidateSet, trial: PathTrial) -> Option<bool> {
        let since = trial.midpoint(paths.now);
        let (tried, chosen) =
            paths.measure(trial.path, since).zip(paths.measure(self.to, since))?;
        if let PathFault::Throttled(rate) = &mut self.cause.fault {
            *rate = tried.delivered.max(*rate);
            // behind a shared uplink, loss proves nothing
            let needed = chosen.fault().map_or(trial.rate, |_| trial.rate.min(chosen.traffic));
            return Some(tried.delivered >= needed * 2 / 3);
        }
        let has_queued = tried.overflows_queue(self.lowest_delay.max(chosen.extra_delay));
        if has_queued || self.is_clean_when_idle && tried.fault().is_some() {
            self.cause.rate = tried.delivered;
            self.cause.fault = PathFault::Throttled(tried.delivered);
        }
        // half a trial has too few packets to rule out moderate loss
        if is_moderate_loss(self.cause.fault) && !self.is_clean_when_idle && tried.fault().is_none()
        {
            return Some(false);
        }
        let whole = paths.measure(trial.path, paths.ago(RETURN_TRIAL))?;
        let is_good = |quality: &PathQuality| {
            quality.is_clean() && !paths.is_too_long(quality) || quality.cost() <= chosen.cost()
        };
        Some(tried.delivered >= trial.rate / 2 && is_good(&tried) && is_good(&whole))
    }
}

fn is_moderate_loss(fault: PathFault) -> bool {
    matches!(fault, PathFault::Loss(loss) if loss < 2 * SEVERE_LOSS)
}

fn idle_check(fault: PathFault) -> Duration {
    if is_moderate_loss(fault) { IDLE_LOSS_CHECK } else { IDLE_CHECK }
}

/// The time until a trial. Gateways that have left a line together must not test it together.
fn interval(noise: u32) -> Duration {
    let share = u32::try_from(mix(noise.into()) % 1000).unwrap_or(0);
    MIN_RETURN_INTERVAL + (MAX_RETURN_INTERVAL - MIN_RETURN_INTERVAL) * share / 1000
}
