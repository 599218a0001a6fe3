//! Decides how many calls of one service follow an evacuation. No I/O.
//!
//! An evacuated place gets no calls, so nothing is known about it. Calls therefore return in a
//! trial first. A limit for overload follows additive increase and multiplicative decrease.

use crate::verdict::{Alternative, Expectation, Regression, RegressionKind, losses};
use causeway_model::{Backoff, ClusterId};
use causeway_wire::evacuation::CallSample;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The window that shows the effect of a step, in seconds.
pub(crate) const SHORT_WINDOW: u32 = 4;
/// The window in which a regression must show before anything is done.
pub(crate) const LONG_WINDOW: u32 = 20;
/// How far a window lags behind the calls, in seconds.
const REPORT_DELAY: u32 = 3;
/// The smallest trial, and the step by which a limit rises, in percent.
const STEP: u8 = 10;
/// How long a limit stays before it rises.
const PROBE_DELAY: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(300));
/// How long a failed trial is not repeated.
const TRIAL_DELAY: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(600));

/// A regression of moved calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Harm {
    pub(crate) regression: Regression,
    pub(crate) seen_in: ClusterId,
    /// Set if callers already use the evacuated endpoints instead.
    pub(crate) fallback: Option<FallbackCause>,
}

/// Why callers cannot use the other endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FallbackCause {
    Lost,
    Ejected,
}

/// The calls of one service in one window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WindowEvidence {
    /// What is wrong with the moved calls.
    pub(crate) harm: Option<Harm>,
    /// The calls in the evacuated place.
    pub(crate) inside: CallSample,
}

/// What one check knows about a service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServiceEvidence {
    /// In Unix seconds.
    pub(crate) now: u64,
    /// The progress of the ramp.
    pub(crate) percent: u8,
    /// The duration of a whole ramp.
    pub(crate) ramp_seconds: u32,
    /// Whether rollbacks are allowed, and the evacuated place has a healthy endpoint.
    pub(crate) can_return: bool,
    pub(crate) expected: Expectation,
    pub(crate) short: WindowEvidence,
    pub(crate) long: WindowEvidence,
}

impl ServiceEvidence {
    /// The latest state of a regression that shows in the long window.
    fn lasting_harm(&self) -> Option<Harm> {
        self.long.harm.map(|lasting| self.short.harm.unwrap_or(lasting))
    }

    /// How the evacuated place compares, and the calls that show it. Older calls can only speak
    /// against it, because its maintenance may have begun since.
    fn alternative(&self, harm: &Harm) -> (Alternative, CallSample) {
        let recent = self.expected.compare(&harm.regression, self.short.inside);
        let older = self.expected.compare(&harm.regression, self.long.inside);
        if recent == Alternative::Unknown && older != Alternative::Better {
            return (older, self.long.inside);
        }
        (recent, self.short.inside)
    }
}

/// What is being done about a [`Harm`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RestrictionStage {
    /// Calls return, to show whether the evacuated place is better.
    Trial,
    /// All calls have returned.
    RolledBack,
    /// The evacuation was repeated, and the limit rises at the pace of its ramp.
    Retrying,
    /// Only as many calls move as the destinations can carry.
    Held,
    /// The limit has just risen.
    Probing,
    /// The calls keep moving, because these calls in the evacuated place were no better.
    NoBetter(CallSample),
    /// The calls keep moving, because they cannot or must not return.
    NoReturn,
}

/// The state of a service whose moved calls have become worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServiceRestriction {
    pub(crate) stage: RestrictionStage,
    /// The highest percentage of its calls that may move.
    pub(crate) limit: u8,
    /// While it is limited, the worst that was seen.
    pub(crate) harm: Harm,
    /// When it began, in Unix seconds.
    pub(crate) since: u64,
    /// When the limit was last set.
    pub(crate) changed_at: u64,
    /// The number of failed trials or probes.
    setbacks: u32,
}

impl ServiceRestriction {
    /// The state after a check; `None` if the service simply follows the ramp.
    pub(crate) fn next(before: Option<Self>, seen: &ServiceEvidence) -> Option<Self> {
        let Some(before) = before else { return Self::begin(seen) };
        match before.stage {
            RestrictionStage::NoBetter(_) | RestrictionStage::NoReturn => before.reconsider(seen),
            RestrictionStage::Retrying => before.continue_retry(seen),
            _ if !seen.can_return => Some(before.enter(RestrictionStage::NoReturn, 100, seen)),
            RestrictionStage::Trial => Some(before.with_worst_harm(seen).try_return(seen)),
            stage => match seen.alternative(&before.harm) {
                (Alternative::Worse, inside) => {
                    Some(before.enter(RestrictionStage::NoBetter(inside), 100, seen))
                }
                _ if stage == RestrictionStage::RolledBack => Some(before),
                _ => before.with_worst_harm(seen).adjust_limit(seen),
            },
        }
    }

    /// The state after the evacuation is repeated with a ramp of `ramp_seconds`.
    pub(crate) fn retry(self, ramp_seconds: u32) -> Option<Self> {
        let needs_ramp = ramp_seconds > 0 && self.limit < 100;
        needs_ramp.then_some(Self { stage: RestrictionStage::Retrying, setbacks: 0, ..self })
    }

    /// Whether only as many calls move as the destinations can carry.
    pub(crate) fn is_held(&self) -> bool {
        matches!(self.stage, RestrictionStage::Held | RestrictionStage::Probing)
    }

    /// Whether calls return, or have returned, because of errors.
    pub(crate) fn is_rolling_back(&self) -> bool {
        matches!(self.stage, RestrictionStage::Trial | RestrictionStage::RolledBack)
            && !self.harm.regression.is_overload()
    }

    fn begin(seen: &ServiceEvidence) -> Option<Self> {
        let first = Self {
            stage: RestrictionStage::NoReturn,
            limit: 100,
            harm: seen.lasting_harm()?,
            since: seen.now,
            changed_at: seen.now,
            setbacks: 0,
        };
        first.reconsider(seen)
    }

    /// For a service that has no limit.
    fn reconsider(mut self, seen: &ServiceEvidence) -> Option<Self> {
        let Some(harm) = seen.lasting_harm() else {
            // A trial may have hidden the regression.
            return (!self.has_lasted(LONG_WINDOW, seen)).then_some(self);
        };
        self.harm = harm;
        if !seen.can_return {
            return Some(Self { stage: RestrictionStage::NoReturn, ..self });
        }
        if let RestrictionStage::NoBetter(inside) = self.stage {
            let steady = seen.long.harm.unwrap_or(harm).regression;
            let has_worsened = seen.expected.compare(&steady, inside) == Alternative::Better;
            if !has_worsened && !self.has_waited(&TRIAL_DELAY, seen) {
                return Some(self);
            }
            self.setbacks = self.setbacks.saturating_add(1);
        }
        Some(self.try_return(seen))
    }

    /// Raises the limit until it reaches the ramp, or the moved calls become worse again.
    fn continue_retry(self, seen: &ServiceEvidence) -> Option<Self> {
        if seen.can_return && seen.lasting_harm().is_some() {
            let percent = self.limit.min(seen.percent);
            return Self::begin(&ServiceEvidence { percent, ..*seen });
        }
        let elapsed = seen.now.saturating_sub(self.changed_at);
        let rise = elapsed.saturating_mul(100) / u64::from(seen.ramp_seconds.max(1));
        if rise < u64::from(STEP) {
            return Some(self);
        }
        let limit = self.limit.saturating_add(u8::try_from(rise).unwrap_or(100));
        if limit >= seen.percent {
            return Self::begin(seen);
        }
        Some(self.enter(RestrictionStage::Retrying, limit, seen))
    }

    /// Starts or continues a trial.
    fn try_return(self, seen: &ServiceEvidence) -> Self {
        let regression = self.harm.regression;
        let moved = self.limit.min(seen.percent);
        let target = if regression.is_overload() {
            reduced(seen.percent, &regression).min(moved)
        } else {
            0
        };
        let is_running = self.stage == RestrictionStage::Trial;
        let is_settled = self.has_lasted(SHORT_WINDOW, seen) || self.harm.fallback.is_some();
        let (alternative, inside) = seen.alternative(&self.harm);
        let is_better = alternative == Alternative::Better;
        if matches!(alternative, Alternative::Similar | Alternative::Worse) {
            return self.enter(RestrictionStage::NoBetter(inside), 100, seen);
        }
        if is_running && self.limit <= target {
            if !is_settled || (!is_better && losses(inside) > 0) {
                return self;
            }
            let stage = if regression.is_overload() {
                RestrictionStage::Held
            } else {
                RestrictionStage::RolledBack
            };
            return Self { stage, setbacks: 0, ..self };
        }
        if is_better {
            return self.enter(RestrictionStage::Trial, target, seen);
        }
        if is_running && !is_settled {
            return self;
        }
        // A trial risks as many calls as are lost anyway, and grows until it has enough of them.
        let returned = seen.percent - moved;
        let step = regression.loss_percent().max(STEP).max(returned.saturating_mul(2));
        self.enter(RestrictionStage::Trial, moved.saturating_sub(step).max(target), seen)
    }

    fn adjust_limit(mut self, seen: &ServiceEvidence) -> Option<Self> {
        if !self.has_lasted(SHORT_WINDOW, seen) {
            return Some(self);
        }
        let is_steady = self.has_lasted(LONG_WINDOW, seen);
        let is_probing = self.stage == RestrictionStage::Probing;
        let harm = if is_steady { seen.lasting_harm() } else { seen.short.harm };
        if let Some(harm) = harm {
            let limit = if is_probing {
                self.setbacks = self.setbacks.saturating_add(1);
                self.limit.saturating_sub(STEP)
            } else {
                // Earlier probes say nothing about this much lower limit.
                self.setbacks = 0;
                reduced(self.limit, &harm.regression)
            };
            return Some(self.enter(RestrictionStage::Held, limit, seen));
        }
        let may_rise = if is_probing { is_steady } else { self.has_waited(&PROBE_DELAY, seen) };
        if !may_rise {
            return Some(self);
        }
        let limit = self.limit.saturating_add(STEP).min(100);
        (self.limit < seen.percent).then(|| self.enter(RestrictionStage::Probing, limit, seen))
    }

    /// Overload also causes errors, so it replaces them as the explanation.
    fn with_worst_harm(mut self, seen: &ServiceEvidence) -> Self {
        let rank = |harm: &Harm| (harm.regression.is_overload(), harm.regression.severity());
        if let Some(harm) = seen.short.harm
            && rank(&harm) > rank(&self.harm)
        {
            self.harm = harm;
        }
        self
    }

    fn enter(self, stage: RestrictionStage, limit: u8, seen: &ServiceEvidence) -> Self {
        Self { stage, limit, changed_at: seen.now, ..self }
    }

    /// Whether `window` has only calls under the current limit.
    fn has_lasted(&self, window: u32, seen: &ServiceEvidence) -> bool {
        seen.now.saturating_sub(self.changed_at) >= u64::from(window + REPORT_DELAY)
    }

    fn has_waited(&self, delay: &Backoff, seen: &ServiceEvidence) -> bool {
        seen.now.saturating_sub(self.changed_at) >= delay.delay_after(self.setbacks).as_secs()
    }
}

/// What the destinations are likely to carry, if moving `percent` has caused `regression`.
fn reduced(percent: u8, regression: &Regression) -> u8 {
    if regression.kind != RegressionKind::Shedding {
        return percent / 2;
    }
    let served = u32::from(percent) * u32::from(100 - regression.loss_percent());
    // A tenth is left for variations of the load.
    u8::try_from(served * 9 / 1000).unwrap_or(0)
}

#[cfg(test)]
mod tests;
