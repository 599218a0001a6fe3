//! Measures the load on the application, for the reports that go out with its responses.

use crate::access_log::RequestWait;
use causeway_balance::{CallOutcome, LoadEstimator, LoadReport, WaitingCall};
use causeway_http::BodyProgress;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Further addresses get no reports.
const MAX_ADDRESSES: usize = 256;

/// Who makes a request, as far as it matters for load.
#[derive(Clone, Copy)]
pub(super) enum LoadSource {
    /// A sidecar in this cluster, with a hash of its identity.
    Local(u64),
    /// The same in another cluster.
    Remote(u64),
    /// A caller without a sidecar.
    Unmeshed,
}

/// One estimator for each address of the application. Services on the same address share it.
#[derive(Default)]
pub(crate) struct ApplicationLoad {
    /// Entries are never removed, so their indices stay valid.
    estimators: Mutex<Vec<(SocketAddr, LoadEstimator)>>,
}

impl ApplicationLoad {
    /// Counts a request to `addr` as waiting. `None` if that address is not measured.
    pub(super) fn begin(
        &self,
        addr: SocketAddr,
        source: LoadSource,
    ) -> Option<MeasuredRequest<'_>> {
        let began = Instant::now();
        let mut estimators = self.estimators.lock();
        let (index, caller) = match source {
            // it may have dialed any address of the host
            LoadSource::Unmeshed => {
                (estimators.iter().position(|(known, _)| known.port() == addr.port())?, 0)
            }
            LoadSource::Local(caller) | LoadSource::Remote(caller) => {
                let known = estimators.iter().position(|(known, _)| *known == addr);
                (known.unwrap_or(estimators.len()), caller)
            }
        };
        if index == estimators.len() && index < MAX_ADDRESSES {
            estimators.push((addr, LoadEstimator::default()));
        }
        let (_, estimator) = estimators.get_mut(index)?;
        if matches!(source, LoadSource::Local(_)) {
            estimator.record_local_caller(began);
        }
        Some(MeasuredRequest {
            load: self,
            index,
            caller,
            began,
            waiting: Some(estimator.arrive(began)),
            on_drop: CallOutcome::Abandoned,
            upload: None,
        })
    }
}

/// A request to the application. Dropping it before its response ends the wait.
pub(super) struct MeasuredRequest<'a> {
    load: &'a ApplicationLoad,
    index: usize,
    caller: u64,
    began: Instant,
    waiting: Option<WaitingCall>,
    on_drop: CallOutcome,
    upload: Option<Arc<BodyProgress>>,
}

impl MeasuredRequest<'_> {
    /// Notes the caller's own reasons to leave: a hedge, or an upload that it does not finish.
    pub(super) fn watch_caller(&mut self, wait: &RequestWait) {
        if wait.is_hedged {
            self.on_drop = CallOutcome::Unknown;
        }
        self.upload.clone_from(&wait.request_body);
    }

    /// Ends the wait, and returns the report for the response. Only the first call counts.
    /// `upload` is the part of the wait that the caller has caused.
    pub(super) fn finish(
        &mut self,
        mut outcome: CallOutcome,
        upload: Duration,
    ) -> Option<LoadReport> {
        let waiting = self.waiting.take()?;
        if outcome.is_error()
            && self.upload.as_ref().is_some_and(|body| body.state().error.is_some())
        {
            outcome = CallOutcome::Unknown;
        }
        let now = Instant::now();
        let mut estimators = self.load.estimators.lock();
        let (_, estimator) = estimators.get_mut(self.index)?;
        let elapsed = (now - self.began).saturating_sub(upload);
        Some(estimator.finish(waiting, self.caller, outcome, elapsed, now))
    }

    /// The report for a successful head, if the wait lasts until the body begins.
    pub(super) fn early_report(&mut self) -> Option<LoadReport> {
        // leaving is how an event stream ends
        self.on_drop = CallOutcome::Succeeded;
        let estimators = self.load.estimators.lock();
        let (_, estimator) = estimators.get(self.index)?;
        Some(estimator.early_report(self.caller, Instant::now()))
    }

    /// Records an error in the trailers of a successful head.
    pub(super) fn record_late_failure(&self, outcome: CallOutcome) {
        if let Some((_, estimator)) = self.load.estimators.lock().get_mut(self.index) {
            estimator.record_late_failure(self.caller, outcome, Instant::now());
        }
    }
}

impl Drop for MeasuredRequest<'_> {
    fn drop(&mut self) {
        if self.waiting.is_none() {
            return;
        }
        let is_uploading = self.upload.as_ref().is_some_and(|body| !body.state().is_complete);
        let outcome = if is_uploading { CallOutcome::Unknown } else { self.on_drop };
        self.finish(outcome, Duration::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reported failures after a caller has left a request that a later one has overtaken.
    fn failures_after(prepare: impl FnOnce(&mut MeasuredRequest<'_>, &mut RequestWait)) -> u8 {
        let load = ApplicationLoad::default();
        let begin = || load.begin(([127, 0, 0, 1], 80).into(), LoadSource::Local(1)).unwrap();
        let succeed = || begin().finish(CallOutcome::Succeeded, Duration::MAX).unwrap();
        let mut left = begin();
        left.began -= Duration::from_secs(4);
        let mut wait = RequestWait::default();
        prepare(&mut left, &mut wait);
        left.watch_caller(&wait);
        succeed();
        drop(left);
        succeed().encode()[18]
    }

    #[test]
    fn hedges_uploads_and_event_streams_that_are_left_are_no_hangs() {
        assert_eq!(failures_after(|_, _| {}), 1);
        assert_eq!(failures_after(|_, wait| wait.is_hedged = true), 0);
        assert_eq!(failures_after(|_, wait| wait.request_body = Some(Arc::default())), 0);
        assert_eq!(failures_after(|left, _| assert!(left.early_report().is_some())), 0);
    }
}
