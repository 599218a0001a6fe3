//! Outlier detection: ejects failing endpoints.

use crate::{BalancerSettings, CallOutcome};
use causeway_model::Backoff;
use std::time::{Duration, Instant};

/// Each trial of a hung endpoint fails a call, so its ejections double this many times at once.
const HUNG_DOUBLINGS: u32 = 3;

/// A failure caused by an endpoint, as opposed to a gateway, a link or the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EndpointFault {
    /// The application or its sidecar refused the connection, and would refuse the next one too.
    Refused,
    /// The endpoint did not respond in time, while others in its cluster did.
    Unresponsive,
    /// The application accepted a call and did not respond. That ejects it at once, unless it has
    /// answered others in the meantime, and only a response readmits it.
    Hung,
    /// A call ended without a complete response. Only consecutive failures cause an ejection.
    Broken,
}

impl EndpointFault {
    /// The outcome of the attempt. One that was never accepted is repeated, so no call fails.
    pub fn outcome(self) -> CallOutcome {
        match self {
            Self::Refused | Self::Unresponsive => CallOutcome::Unknown,
            Self::Hung | Self::Broken => CallOutcome::Failed,
        }
    }

    /// The metric label value.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Unresponsive | Self::Hung => "silent",
            Self::Broken => "broken",
        }
    }
}

/// The ejection of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ejection {
    /// The failure that triggered it.
    pub fault: EndpointFault,
    /// How long it lasts.
    pub duration: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum OutlierState {
    #[default]
    Active,
    Ejected {
        until: Instant,
    },
    Trial,
}

/// The failure history of one endpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OutlierDetector {
    state: OutlierState,
    /// Consecutive failures.
    failures: u32,
    /// Recent ejections, which determine the next duration.
    ejections: u32,
    /// Attempts that started before this time are ignored.
    counts_from: Option<Instant>,
    ejected_at: Option<Instant>,
    answered_at: Option<Instant>,
    /// Whether the latest ejection was for [`EndpointFault::Hung`].
    is_hung: bool,
}

impl OutlierDetector {
    /// Whether the endpoint is neither ejected nor under trial.
    pub(crate) fn is_active(&self) -> bool {
        self.state == OutlierState::Active
    }

    /// When the ejection ends, or `None` if the endpoint is not ejected.
    pub(crate) fn ejected_until(&self) -> Option<Instant> {
        match self.state {
            OutlierState::Ejected { until: ejected_until } => Some(ejected_until),
            OutlierState::Active | OutlierState::Trial => None,
        }
    }

    /// Whether the ejection has expired and no trial has started.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.ejected_until().is_some_and(|until| until <= now)
    }

    /// Ends an ejection for timeouts after at most `duration`.
    pub(crate) fn shorten_if_hung(&mut self, duration: Duration) {
        let Some(latest) = self.ejected_at.map(|at| at + duration) else { return };
        if self.is_hung && self.ejected_until() > Some(latest) {
            self.state = OutlierState::Ejected { until: latest };
            self.counts_from = Some(latest);
        }
    }

    /// Starts a trial with one connection.
    pub(crate) fn start_trial(&mut self, now: Instant) {
        self.state = OutlierState::Trial;
        self.counts_from = Some(now);
    }

    /// Ends a trial that had no result.
    pub(crate) fn cancel_trial(&mut self, now: Instant) {
        if self.state == OutlierState::Trial {
            self.state = OutlierState::Ejected { until: now };
        }
    }

    /// Records an accepted connection and returns whether that readmits the endpoint. If so, one
    /// failure before a response ejects it again.
    pub(crate) fn accepted(&mut self, settings: &BalancerSettings) -> bool {
        if self.state != OutlierState::Trial || self.is_hung {
            return false;
        }
        // keep counting the trial: it may still fail after being accepted
        self.state = OutlierState::Active;
        self.failures = settings.consecutive_failures.saturating_sub(1);
        true
    }

    /// Records a response, which resets the failure count. Returns whether that readmits it.
    pub(crate) fn answered(&mut self, now: Instant) -> bool {
        self.failures = 0;
        self.answered_at = Some(now);
        let is_readmitted = self.is_hung && self.state == OutlierState::Trial;
        if is_readmitted {
            self.state = OutlierState::Active;
        }
        is_readmitted
    }

    /// Records a failed attempt that started at `began`. `random` is from 0 to 1.
    pub(crate) fn failed(
        &mut self,
        fault: EndpointFault,
        began: Instant,
        now: Instant,
        random: f64,
        settings: &BalancerSettings,
    ) -> Option<Ejection> {
        let known = self.counts_from.is_some_and(|from| began < from);
        if known || self.ejected_until().is_some_and(|until| now < until) {
            return None;
        }
        self.failures = self.failures.saturating_add(1);
        let is_conclusive = match fault {
            EndpointFault::Refused | EndpointFault::Unresponsive => true,
            EndpointFault::Hung => self.answered_at < Some(began),
            EndpointFault::Broken => false,
        };
        let enough = is_conclusive || self.failures >= settings.consecutive_failures;
        if !enough && self.state == OutlierState::Active {
            return None;
        }
        // reset the backoff if the endpoint has been healthy for the maximum ejection time
        let healthy_for = self.counts_from.map(|from| now.saturating_duration_since(from));
        if self.state == OutlierState::Active
            && healthy_for.is_none_or(|healthy_for| healthy_for >= settings.longest_ejection)
        {
            self.ejections = 0;
        }
        let first = settings.ejection.min(settings.longest_ejection);
        let backoff = Backoff::new(first, settings.longest_ejection);
        let duration = Backoff::jitter(backoff.delay_after(self.ejections), 0.8..=1.2, random);
        self.ejected_at = Some(now);
        let until = now + duration;
        self.is_hung = fault == EndpointFault::Hung;
        self.ejections =
            self.ejections.saturating_add(if self.is_hung { HUNG_DOUBLINGS } else { 1 });
        self.state = OutlierState::Ejected { until };
        self.counts_from = Some(until);
        self.failures = 0;
        Some(Ejection { fault, duration })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIDDLE: f64 = 0.5;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn fail(outlier: &mut OutlierDetector, fault: EndpointFault, now: Instant) -> Option<Duration> {
        outlier
            .failed(fault, now, now, MIDDLE, &BalancerSettings::default())
            .map(|ejection| ejection.duration)
    }

    #[test]
    fn one_refusal_or_three_broken_connections_in_a_row_eject() {
        let now = Instant::now();
        assert_eq!(
            fail(&mut OutlierDetector::default(), EndpointFault::Refused, now),
            Some(ms(500))
        );
        assert_eq!(
            fail(&mut OutlierDetector::default(), EndpointFault::Unresponsive, now),
            Some(ms(500))
        );
        let mut outlier = OutlierDetector::default();
        for _ in 0..5 {
            assert_eq!(fail(&mut outlier, EndpointFault::Broken, now), None);
            assert_eq!(fail(&mut outlier, EndpointFault::Broken, now), None);
            outlier.answered(Instant::now());
        }
        for _ in 0..2 {
            assert_eq!(fail(&mut outlier, EndpointFault::Broken, now), None);
        }
        assert_eq!(fail(&mut outlier, EndpointFault::Broken, now), Some(ms(500)));
    }

    #[test]
    fn ejections_double_up_to_the_maximum_and_reset_after_recovery() {
        let mut outlier = OutlierDetector::default();
        let mut now = Instant::now();
        let settings = BalancerSettings::default();
        let mut lasted = Vec::new();
        for _ in 0..8 {
            let duration = fail(&mut outlier, EndpointFault::Refused, now).unwrap();
            lasted.push(duration.as_millis());
            assert!(!outlier.is_due(now + duration - ms(1)));
            now += duration;
            assert!(outlier.is_due(now));
            outlier.start_trial(now);
        }
        assert_eq!(lasted, [500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]);
        assert!(outlier.accepted(&settings) && outlier.is_active());
        outlier.answered(Instant::now());
        assert_eq!(fail(&mut outlier, EndpointFault::Refused, now + ms(30_000)), Some(ms(500)));
    }

    #[test]
    fn failures_of_earlier_attempts_are_ignored() {
        let mut outlier = OutlierDetector::default();
        let now = Instant::now();
        let settings = BalancerSettings::default();
        let ejected_until = now + fail(&mut outlier, EndpointFault::Refused, now).unwrap();
        for _ in 0..100 {
            assert_eq!(fail(&mut outlier, EndpointFault::Refused, now), None);
        }
        assert_eq!(
            outlier.failed(EndpointFault::Refused, now, ejected_until + ms(1), MIDDLE, &settings),
            None
        );
        outlier.start_trial(ejected_until);
        assert_eq!(
            outlier.failed(EndpointFault::Refused, now, ejected_until + ms(2), MIDDLE, &settings),
            None
        );
        assert_eq!(
            fail(&mut outlier, EndpointFault::Refused, ejected_until + ms(3)),
            Some(ms(1000))
        );
    }

    #[test]
    fn a_returned_endpoint_is_ejected_on_its_next_failure_unless_it_responded() {
        let settings = BalancerSettings::default();
        for answers in [false, true] {
            let mut outlier = OutlierDetector::default();
            let now = Instant::now();
            let ejected_until = now + fail(&mut outlier, EndpointFault::Unresponsive, now).unwrap();
            outlier.start_trial(ejected_until);
            assert!(outlier.accepted(&settings));
            if answers {
                outlier.answered(Instant::now());
            }
            assert_eq!(
                fail(&mut outlier, EndpointFault::Broken, ejected_until + ms(1)).is_none(),
                answers
            );
        }
    }

    #[test]
    fn a_hung_endpoint_gets_few_trials_and_only_a_response_readmits_it() {
        let settings = BalancerSettings::default();
        let second = Duration::from_secs(1);
        let mut outlier = OutlierDetector::default();
        let mut now = Instant::now();
        let hang = |outlier: &mut OutlierDetector, began: Instant| {
            outlier.failed(EndpointFault::Hung, began, began + second, 0.5, &settings)
        };
        outlier.answered(now + second / 2);
        assert_eq!(hang(&mut outlier, now), None, "only this request is slow");
        for millis in [500, 4000, 30_000] {
            now += second;
            let duration = hang(&mut outlier, now).unwrap().duration;
            assert_eq!(duration.as_millis(), millis);
            now += second + duration;
            outlier.start_trial(now);
            assert!(!outlier.accepted(&settings) && !outlier.is_active());
        }
        assert!(outlier.answered(now) && outlier.is_active());
    }

    #[test]
    fn a_trial_that_breaks_after_it_was_accepted_has_failed() {
        let mut outlier = OutlierDetector::default();
        let now = Instant::now();
        let settings = BalancerSettings::default();
        let ejected_until = now + fail(&mut outlier, EndpointFault::Refused, now).unwrap();
        outlier.start_trial(ejected_until);
        assert!(outlier.accepted(&settings));
        let ejection = outlier.failed(
            EndpointFault::Broken,
            ejected_until,
            ejected_until + ms(5),
            MIDDLE,
            &settings,
        );
        assert_eq!(ejection.map(|ejection| ejection.duration), Some(ms(1000)));
    }

    #[test]
    fn a_cancelled_trial_is_repeated() {
        let mut outlier = OutlierDetector::default();
        let now = Instant::now();
        fail(&mut outlier, EndpointFault::Refused, now).unwrap();
        outlier.start_trial(now + ms(600));
        assert!(!outlier.is_due(now + ms(700)));
        outlier.cancel_trial(now + ms(800));
        assert!(outlier.is_due(now + ms(800)));
    }
}
