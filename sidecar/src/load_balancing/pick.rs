//! One choice of an endpoint, from when it is made until its connection ends.

use super::{PortBalancer, relay_end_fault};
use crate::candidates::PeerTarget;
use crate::relay::RelayEnd;
use causeway_balance::{BalancerChoice, EndpointCandidate, EndpointFault};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// A connection that carried so many bytes one way is told of then, and whenever they have doubled.
const REPORT_THRESHOLD: u64 = 1 << 20;

/// How much of `bytes` that went one way was told of before the end.
fn reported_bytes(bytes: u64) -> u64 {
    if bytes < REPORT_THRESHOLD { 0 } else { 1 << bytes.ilog2() }
}

/// What was chosen for one attempt. Tells the balancer how it went; dropping it is the end of the connection.
pub(crate) struct EndpointPick {
    balancer: Arc<PortBalancer>,
    choice: BalancerChoice<PeerTarget>,
    began: Instant,
    /// Whether its bytes are counted when they come and go.
    timed: bool,
    /// When the application said its first byte, if it spoke first.
    first_byte_sent: OnceLock<Instant>,
    /// The first byte of the answer was there.
    responded: AtomicBool,
    /// The endpoint hung up on an application that had said something and was not done.
    closed_early: AtomicBool,
}

impl EndpointPick {
    /// The choice among `candidates`, if there is any. `timed` is whether the bytes of the connection are counted when they come
    /// and go, so that they show how long an answer takes.
    pub(crate) fn new(
        balancer: &Arc<PortBalancer>,
        candidates: &[EndpointCandidate<PeerTarget>],
        timed: bool,
    ) -> Option<Self> {
        let choice = balancer.choose(candidates)?;
        let (responded, closed_early) = (AtomicBool::new(false), AtomicBool::new(false));
        let (balancer, began, first_byte_sent) = (Arc::clone(balancer), Instant::now(), OnceLock::new());
        Some(Self { balancer, choice, began, timed, first_byte_sent, responded, closed_early })
    }

    /// What was chosen.
    pub(crate) fn choice(&self) -> &BalancerChoice<PeerTarget> {
        &self.choice
    }

    /// The endpoint accepted a stream that was opened at `opened`. `spoken` is whether the application said something by then.
    pub(crate) fn record_accepted(&self, opened: Instant, has_sent: bool) {
        if has_sent {
            // it may have spoken on an earlier attempt
            self.first_byte_sent.get_or_init(|| opened);
        }
        self.balancer.record_accepted(self.choice.key, opened.elapsed());
    }

    /// The application says its first byte.
    pub(crate) fn first_byte_sent(&self) {
        self.first_byte_sent.get_or_init(Instant::now);
    }

    /// The first byte of the answer is here, or some later one.
    pub(crate) fn record_response(&self) {
        if self.responded.swap(true, Relaxed) {
            return;
        }
        let took = self.first_byte_sent.get().filter(|_| self.timed).map(Instant::elapsed);
        self.balancer.record_response(self.choice.key, took);
    }

    /// Another endpoint, which was asked later, answered sooner.
    pub(crate) fn record_hedge_loss(&self) {
        if let Some(first_byte_sent) = self.first_byte_sent.get() {
            self.balancer.record_hedge_loss(self.choice.key, first_byte_sent.elapsed());
        }
    }

    /// The connection has carried `now` bytes one way, `before` until now.
    pub(crate) fn record_progress(&self, before: u64, now: u64) {
        if now >= REPORT_THRESHOLD && self.timed {
            let more = reported_bytes(now) - reported_bytes(before);
            if more > 0 {
                self.balancer.record_progress(more);
            }
        }
    }

    /// The endpoint has said all that it has, and the application has not. One that nothing was said to may have waited for long
    /// enough.
    pub(crate) fn peer_finished_first(&self) {
        self.closed_early.store(self.first_byte_sent.get().is_some(), Relaxed);
    }

    /// The endpoint failed.
    pub(crate) fn record_failure(&self, fault: EndpointFault) {
        if matches!(self.choice.key, PeerTarget::Endpoint(..)) {
            self.balancer.record_failure(self.choice.key, fault, self.began);
        }
    }

    /// A connection that was carried ended with `end`, after so many bytes into the mesh and out of it.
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
            // that one is asked and hangs up without a word may be, but not several times in a row
            None if end == RelayEnd::Done && self.closed_early.load(Relaxed) => {
                self.record_failure(EndpointFault::Broken)
            }
            None if end == RelayEnd::Done => self.balancer.record_response(self.choice.key, None),
            None => {}
        }
    }
}

impl fmt::Debug for EndpointPick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pick").field("choice", &self.choice).finish_non_exhaustive()
    }
}

impl Drop for EndpointPick {
    fn drop(&mut self) {
        self.balancer.release(self.choice.key, self.choice.trial);
    }
}
