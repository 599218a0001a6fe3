//! One endpoint pick, from selection until its connection ends.

use super::fault::relay_end_fault;
use super::port_balancer::PortBalancer;
use crate::peer::PeerTarget;
use crate::quic_stream::RelayEnd;
use causeway_balance::{BalancerChoice, CallOutcome, EndpointCandidate, EndpointFault, LoadReport};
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
    /// The outcome so far; `None` while the call waits for a response.
    outcome: Mutex<Option<CallOutcome>>,
}

impl EndpointPick {
    /// Picks among `candidates`, which a number of `evacuations` have reduced.
    pub(crate) fn new(
        balancer: &Arc<PortBalancer>,
        candidates: &[EndpointCandidate<PeerTarget>],
        evacuations: u8,
        counting: ByteCounting,
    ) -> Option<Self> {
        let choice = balancer.choose(candidates, evacuations)?;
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
    pub(crate) fn set_outcome(&self, outcome: CallOutcome) {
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
        self.end_wait(outcome, load);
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
        if matches!(self.choice.key, PeerTarget::Endpoint(..)) && !self.failed.swap(true, Relaxed) {
            if fault == EndpointFault::Hung {
                self.end_wait(CallOutcome::Abandoned, None);
            }
            self.set_outcome(fault.outcome());
            self.balancer.record_failure(self.choice.key, fault, self.began);
        }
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
