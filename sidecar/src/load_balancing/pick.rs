//! One endpoint pick, from selection until its connection ends.

use super::fault::relay_end_fault;
use super::port_balancer::PortBalancer;
use crate::peer::PeerTarget;
use crate::quic_stream::RelayEnd;
use causeway_balance::{
    BalancerChoice, CallAttributes, CallOutcome, EndpointCandidate, EndpointFault, LoadReport,
};
use causeway_model::ReasonCode;
use causeway_telemetry::FailureReason;
use causeway_wire::telemetry::ResponsibleParty;
use parking_lot::Mutex;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// A connection's volume is reported at this many bytes in one direction, and at each doubling.
const REPORT_THRESHOLD: u64 = 1 << 20;

/// How many of `bytes` in one direction were reported while the connection was open.
fn reported_bytes(bytes: u64) -> u64 {
    if bytes < REPORT_THRESHOLD { 0 } else { 1 << bytes.ilog2() }
}

/// When the bytes of a connection or flow are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ByteCounting {
    /// As they are transferred, so they can measure response latency.
    Live,
    /// Every few seconds, as for UDP flows.
    Batched,
}

/// The endpoint picked for one attempt. Reports results to the balancer; dropping it releases the
/// endpoint.
pub(crate) struct EndpointPick {
    balancer: Arc<PortBalancer>,
    choice: BalancerChoice<PeerTarget>,
    began: Instant,
    /// Whether bytes are counted as they are transferred.
    timed: bool,
    /// When the application sent its first byte, if it sent first.
    first_byte_sent: OnceLock<Instant>,
    /// The first response byte has arrived.
    responded: AtomicBool,
    /// The endpoint closed after the application had sent data and before it finished.
    closed_early: AtomicBool,
    /// A failure has been recorded.
    failed: AtomicBool,
    /// The load report has said that this caller exceeds a quota of its own.
    is_over_quota: AtomicBool,
    /// The outcome so far; `None` while the call waits for a response.
    outcome: Mutex<Option<CallOutcome>>,
}

impl EndpointPick {
    /// Picks among `candidates` for `call`.
    pub(crate) fn new(
        balancer: &Arc<PortBalancer>,
        candidates: &[EndpointCandidate<PeerTarget>],
        call: CallAttributes,
        counting: ByteCounting,
    ) -> Option<Self> {
        let choice = balancer.choose(candidates, call)?;
        let timed = counting == ByteCounting::Live;
        let (responded, closed_early, failed) = Default::default();
        let balancer = Arc::clone(balancer);
        let began = Instant::now();
        let first_byte_sent = OnceLock::new();
        Some(Self {
            balancer,
            choice,
            began,
            timed,
            first_byte_sent,
            responded,
            closed_early,
            failed,
            is_over_quota: AtomicBool::new(false),
            outcome: Mutex::new(None),
        })
    }

    /// The balancer's choice.
    pub(crate) fn choice(&self) -> &BalancerChoice<PeerTarget> {
        &self.choice
    }

    /// Records that the endpoint accepted a stream opened at `opened`. `has_sent` is whether the
    /// application had sent data by then.
    pub(crate) fn record_accepted(&self, opened: Instant, has_sent: bool) {
        if has_sent {
            // it may have sent data in an earlier attempt
            self.first_byte_sent.get_or_init(|| opened);
        }
        self.balancer.record_accepted(self.choice.key, opened.elapsed());
    }

    /// Records the application's first byte.
    pub(crate) fn first_byte_sent(&self) {
        self.first_byte_sent.get_or_init(Instant::now);
    }

    /// Records response data. Only the first call counts.
    pub(crate) fn record_response(&self) {
        if self.responded.swap(true, Relaxed) {
            return;
        }
        self.balancer.record_response(self.choice.key);
        self.end_wait(CallOutcome::Succeeded, None);
    }

    /// Ends the wait for a response. Only the first call counts.
    fn end_wait(&self, outcome: CallOutcome, load: Option<LoadReport>) {
        self.outcome.lock().get_or_insert_with(|| match self.first_byte_sent.get() {
            Some(sent) if self.timed => self.balancer.end_wait(&self.choice, outcome, *sent, load),
            // there is no response time to learn from
            _ => {
                self.balancer.end_wait(&self.choice, CallOutcome::Unknown, self.began, None);
                outcome
            }
        });
    }

    /// Replaces the outcome of the response head, if there was one.
    fn set_outcome(&self, outcome: CallOutcome) {
        self.end_wait(outcome, None);
        *self.outcome.lock() = Some(outcome);
    }

    /// Records a response head. The endpoint is judged at the end of the body, except in a trial
    /// whose response `may_be_endless`.
    pub(crate) fn record_head(
        &self,
        outcome: CallOutcome,
        load: Option<LoadReport>,
        may_be_endless: bool,
    ) {
        if self.responded.swap(true, Relaxed) {
            return;
        }
        if self.choice.trial && may_be_endless {
            self.balancer.record_response(self.choice.key);
        }
        self.is_over_quota.store(load.is_some_and(|load| load.is_explained), Relaxed);
        self.end_wait(outcome, load);
    }

    /// Records an error in the response's trailers.
    pub(crate) fn record_late_error(&self, outcome: CallOutcome) {
        let is_quota = outcome == CallOutcome::Throttled && self.is_over_quota.load(Relaxed);
        self.set_outcome(if is_quota { CallOutcome::Refused } else { outcome });
    }

    /// Judges the endpoint by the outcome of the call. An error status does not eject it.
    pub(crate) fn record_outcome(&self, failure: Option<FailureReason>, is_complete: bool) {
        match failure {
            _ if self.failed.load(Relaxed) => {}
            Some(FailureReason::Mesh(
                ReasonCode::TcpReset | ReasonCode::UpstreamClosed | ReasonCode::UpstreamInvalid,
            )) => {
                self.record_failure(EndpointFault::Broken);
            }
            Some(failure) if failure.is_response_timeout() => {
                if self.balancer.blame_operation(&self.choice) {
                    return self.record_possible_long_poll();
                }
                self.record_wait();
                self.record_failure(EndpointFault::Hung);
            }
            Some(FailureReason::Mesh(ReasonCode::Cancelled)) => {
                self.end_wait(CallOutcome::Abandoned, None)
            }
            Some(failure) if failure.party() == ResponsibleParty::Policy => {
                self.set_outcome(CallOutcome::Refused);
            }
            Some(FailureReason::Mesh(_)) => {}
            _ if is_complete => self.balancer.record_response(self.choice.key),
            _ => {}
        }
    }

    /// Records a timeout that may be a cancelled long poll. It only counts in a reported queue,
    /// and causes no ejection, which would move sessions with affinity.
    pub(crate) fn record_possible_long_poll(&self) {
        self.end_wait(CallOutcome::Abandoned, None);
        let was_queued = self.balancer.record_timeout(self.choice.key, self.began);
        if was_queued {
            self.record_wait();
            self.set_outcome(CallOutcome::Failed);
        }
    }

    /// Records that the endpoint takes at least as long as the application has waited by now.
    pub(crate) fn record_wait(&self) {
        if let Some(first_byte_sent) = self.first_byte_sent.get() {
            self.balancer.record_wait(self.choice.key, first_byte_sent.elapsed());
        }
    }

    /// Records that the byte count of one direction rose from `before` to `now`.
    pub(crate) fn record_progress(&self, before: u64, now: u64) {
        if now >= REPORT_THRESHOLD && self.timed {
            let more = reported_bytes(now) - reported_bytes(before);
            if more > 0 {
                self.balancer.record_progress(more);
            }
        }
    }

    /// Records that the endpoint finished before the application. That is no fault if nothing was
    /// sent to it: it may have timed out.
    pub(crate) fn peer_finished_first(&self) {
        self.closed_early.store(self.first_byte_sent.get().is_some(), Relaxed);
    }

    /// Records an endpoint failure. Only the first call counts.
    pub(crate) fn record_failure(&self, fault: EndpointFault) {
        if self.mark_failed() {
            if fault == EndpointFault::Hung {
                self.end_wait(CallOutcome::Abandoned, None);
            }
            self.set_outcome(fault.outcome());
            self.balancer.record_failure(self.choice.key, fault, self.began);
        }
    }

    /// Counts an error status toward an ejection. The wait stays open for
    /// [`record_head`](Self::record_head), which has the load report.
    pub(crate) fn record_outlier_status(&self) {
        if self.mark_failed() {
            self.balancer.record_failure(self.choice.key, EndpointFault::Broken, self.began);
        }
    }

    /// Returns whether this is the first failure, and of a known endpoint.
    fn mark_failed(&self) -> bool {
        matches!(self.choice.key, PeerTarget::Endpoint(..)) && !self.failed.swap(true, Relaxed)
    }

    /// Records the end of a relay, with its bytes to and from the mesh.
    pub(crate) fn record_end(&self, end: RelayEnd, (to_mesh, from_mesh): (u64, u64)) {
        if !self.timed {
            return;
        }
        let rest = |bytes| bytes - reported_bytes(bytes);
        self.balancer.record_final_bytes(rest(to_mesh).saturating_add(rest(from_mesh)));
        if from_mesh > 0 {
            return;
        }
        match relay_end_fault(end) {
            Some(fault) => self.record_failure(fault),
            // closing without a response is acceptable, but not several times in a row
            None if end == RelayEnd::Done && self.closed_early.load(Relaxed) => {
                self.record_failure(EndpointFault::Broken)
            }
            None => {}
        }
    }
}

impl fmt::Debug for EndpointPick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EndpointPick").field("choice", &self.choice).finish_non_exhaustive()
    }
}

impl Drop for EndpointPick {
    fn drop(&mut self) {
        self.end_wait(CallOutcome::Unknown, None);
        let outcome = self.outcome.get_mut().unwrap_or(CallOutcome::Unknown);
        self.balancer.release(&self.choice, outcome);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::BalanceMetrics;
    use CallOutcome::{Abandoned, Failed, Refused, Succeeded, Throttled};
    use causeway_balance::{BalancerSettings, LocalityTier};
    use causeway_model::{ClusterId, Locality, PortKey, WorkloadId};

    fn balancer() -> Arc<PortBalancer> {
        let service = "pay.shop".parse().unwrap();
        let settings = BalancerSettings::default();
        let metrics = BalanceMetrics::default();
        Arc::new(PortBalancer::new(settings, 0.5, &service, PortKey::tcp(80), &metrics))
    }

    fn sent_call(balancer: &Arc<PortBalancer>) -> EndpointPick {
        let place = Locality { region: "a".into(), zone: "b".into() };
        let candidate = EndpointCandidate {
            key: PeerTarget::Endpoint(ClusterId::new(1).unwrap(), WorkloadId(1)),
            tier: LocalityTier::new(&place, &place, 0),
            weight: 1,
            healthy: true,
            reachable: true,
            connected: true,
            tried: false,
            takes_overflow: true,
            policy_digest: None,
        };
        let pick = EndpointPick::new(
            balancer,
            &[candidate],
            CallAttributes::default(),
            ByteCounting::Live,
        )
        .unwrap();
        pick.first_byte_sent();
        pick
    }

    fn longest_queue() -> LoadReport {
        LoadReport::decode(&[u8::MAX; LoadReport::LENGTH])
    }

    fn cancel_long_poll(balancer: &Arc<PortBalancer>) -> Option<CallOutcome> {
        let mut pick = sent_call(balancer);
        pick.record_possible_long_poll();
        *pick.outcome.get_mut()
    }

    #[test]
    fn a_possible_long_poll_is_a_failure_only_in_a_reported_queue() {
        let balancer = balancer();
        assert_eq!(cancel_long_poll(&balancer), Some(Abandoned));
        assert_eq!(balancer.ejected(), 0);
        sent_call(&balancer).record_head(Succeeded, Some(longest_queue()), false);
        for _ in 0..5 {
            assert_eq!(cancel_long_poll(&balancer), Some(Failed));
        }
        assert_eq!(balancer.ejected(), 0);
    }

    #[test]
    fn outlier_detection_keeps_the_load_report_of_an_error() {
        let balancer = balancer();
        let pick = sent_call(&balancer);
        pick.record_outlier_status();
        pick.record_head(Failed, Some(longest_queue()), false);
        assert_eq!(cancel_long_poll(&balancer), Some(Failed), "the queue is known");
    }

    #[test]
    fn the_callers_own_quota_in_trailers_is_no_failure() {
        let cases =
            [(true, Throttled, Refused), (false, Throttled, Throttled), (true, Failed, Failed)];
        for (is_explained, error, expected) in cases {
            let mut load = LoadReport::decode(&[0; LoadReport::LENGTH]);
            load.is_explained = is_explained;
            let mut pick = sent_call(&balancer());
            pick.record_head(Succeeded, Some(load), false);
            pick.record_late_error(error);
            assert_eq!(*pick.outcome.get_mut(), Some(expected));
        }
    }
}
