//! The limits of attempts to open a stream, and what follows a failed one.

use super::error::{OpenAttemptError, OutboundError, endpoint_fault};
use crate::load_balancing::PortBalancer;
use crate::peer::PeerTarget;
use causeway_balance::EndpointFault;
use causeway_model::{Backoff, ClusterId, ReasonCode};
use causeway_wire::CloseCode;
use causeway_wire::view::EndpointView;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a connection waits for a service that is unknown or has no endpoint.
pub(super) const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay before retrying endpoints whose application was down. The connect deadline limits it.
pub(super) const ROUND_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::MAX);

/// The result of a round of failed attempts.
pub(super) struct FailedAttempts {
    /// The failure to report.
    pub(super) failure: OutboundError,
    /// Whether it is safe to try again.
    pub(super) retryable: bool,
    /// Every sidecar tried was reachable, but its application was down or draining.
    pub(super) all_absent: bool,
}

/// A round of attempts on different endpoints.
pub(super) struct AttemptRound {
    pub(super) balancer: Arc<PortBalancer>,
    /// When the connect timeout expires.
    pub(super) deadline: Instant,
    /// The number of attempts started.
    pub(super) started: u32,
    /// Targets that are not picked again.
    pub(super) tried: Vec<PeerTarget>,
    /// The endpoint to use while it is available.
    pub(super) pinned: Option<PeerTarget>,
    /// Endpoints without a lease that count as listed.
    pub(super) last_resort: Vec<EndpointView>,
    /// The most informative failure so far.
    pub(super) failure: Option<OutboundError>,
    pub(super) all_absent: bool,
    /// The cluster of each attempt that did not reach its sidecar.
    unreached: Vec<ClusterId>,
}

impl AttemptRound {
    /// Starts a round that picks the `avoided` endpoints only if there are no others.
    pub(super) fn new(
        balancer: Arc<PortBalancer>,
        avoided: &[PeerTarget],
        deadline: Instant,
    ) -> Self {
        Self {
            balancer,
            deadline,
            started: 0,
            tried: avoided.to_vec(),
            pinned: None,
            last_resort: Vec::new(),
            failure: None,
            all_absent: true,
            unreached: Vec::new(),
        }
    }

    /// The cluster that two attempts in a row have not reached. All its endpoints may be gone.
    pub(super) fn failing_cluster(&self) -> Option<ClusterId> {
        self.unreached.last_chunk().filter(|[one, other]| one == other).map(|[one, _]| *one)
    }

    /// Records a failed attempt. Fails if it is not safe to try another endpoint.
    pub(super) fn record_failure(
        &mut self,
        target: PeerTarget,
        OpenAttemptError { failure, retryable }: OpenAttemptError,
    ) -> Result<(), FailedAttempts> {
        if !retryable {
            tracing::debug!(
                reason = %failure.reason(), %failure,
                "the attempt failed, and must not be repeated on another endpoint"
            );
            return Err(FailedAttempts { failure, retryable, all_absent: false });
        }
        tracing::debug!(reason = %failure.reason(), %failure, "the attempt failed");
        let is_lost = matches!(failure, OutboundError::Connection { .. });
        self.unreached.extend((is_lost || is_unreachable(&failure)).then(|| target.cluster()));
        self.all_absent &= is_application_absent(&failure);
        self.failure = Some(most_informative(self.failure.take(), failure));
        Ok(())
    }
}

/// One attempt and its time limits.
pub(super) struct EndpointAttempt {
    pub(super) target: PeerTarget,
    /// The timeout for all attempts together.
    pub(super) limit: Duration,
    /// When that timeout expires.
    pub(super) deadline: Instant,
    /// Whether another attempt may follow.
    pub(super) may_abandon: bool,
    /// There is no alternative endpoint.
    pub(super) is_only_choice: bool,
    /// The timeout of one attempt while alternatives remain.
    pub(super) timeout: Duration,
}

impl EndpointAttempt {
    /// Whether another endpoint can be tried.
    pub(super) fn has_alternatives(&self) -> bool {
        self.may_abandon && !self.is_only_choice
    }

    /// The deadline for a step that starts at `now`.
    pub(super) fn until(&self, now: Instant) -> Instant {
        if self.has_alternatives() { self.deadline.min(now + self.timeout) } else { self.deadline }
    }

    /// The error for a dial that timed out at `now`. It names the time that the application has
    /// waited, including earlier attempts.
    pub(super) fn dial_timeout(&self, now: Instant) -> OutboundError {
        let waited = self.limit.saturating_sub(self.deadline.saturating_duration_since(now));
        OutboundError::Timeout { what: "could not connect to any endpoint", limit: waited }
    }

    /// The endpoint's fault in an attempt that started at `began`. `alive` is whether its
    /// connection is responsive.
    pub(super) fn fault(
        &self,
        failure: &OutboundError,
        began: Instant,
        alive: bool,
    ) -> Option<EndpointFault> {
        let late = match failure {
            OutboundError::Timeout { .. } => alive,
            OutboundError::Refused { code, .. } => {
                CloseCode::from_code(*code) == Some(CloseCode::DeadlineExceeded)
            }
            _ => false,
        };
        // earlier attempts may have left too little time
        let fair = began.elapsed() >= self.timeout.min(self.limit) / 2;
        if late { fair.then_some(EndpointFault::Unresponsive) } else { endpoint_fault(failure) }
    }
}

/// Whether the endpoint's sidecar has not responded.
pub(super) fn is_unreachable(failure: &OutboundError) -> bool {
    matches!(
        failure,
        OutboundError::Timeout { .. }
            | OutboundError::Unresponsive { .. }
            | OutboundError::Connection {
                reason: ReasonCode::TimedOut | ReasonCode::HelloTimeout,
                ..
            }
    )
}

/// Whether the sidecar is reachable but its application is down or draining. A replacement may be
/// starting.
fn is_application_absent(failure: &OutboundError) -> bool {
    let OutboundError::Refused { code, .. } = failure else { return false };
    matches!(CloseCode::from_code(*code), Some(CloseCode::UpstreamRefused | CloseCode::Draining))
}

/// Picks which of two failures to report. A refusal is more informative than an unreachable
/// endpoint.
fn most_informative(before: Option<OutboundError>, now: OutboundError) -> OutboundError {
    match before {
        // the call can wait for that endpoint
        Some(backlog @ OutboundError::Backlog { .. }) => backlog,
        Some(refused @ OutboundError::Refused { .. })
            if !matches!(now, OutboundError::Refused { .. } | OutboundError::Backlog { .. }) =>
        {
            refused
        }
        _ => now,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{ClusterId, WorkloadId};

    #[test]
    fn a_dial_timeout_names_the_time_of_all_attempts() {
        let began = Instant::now();
        let limit = Duration::from_secs(5);
        let attempt = EndpointAttempt {
            target: PeerTarget::Endpoint(ClusterId::new(1).unwrap(), WorkloadId(1)),
            limit,
            deadline: began + limit,
            may_abandon: true,
            is_only_choice: true,
            timeout: Duration::from_millis(500),
        };
        for (waited, shown) in [(1_500, "1.5s"), (5_000, "5s"), (5_200, "5s")] {
            let error = attempt.dial_timeout(began + Duration::from_millis(waited));
            assert_eq!(
                error.to_string(),
                format!("could not connect to any endpoint within {shown}")
            );
        }
    }
}
