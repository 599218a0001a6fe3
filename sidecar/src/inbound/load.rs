//! Measures the load on the application, for the reports that go out with its responses.

use causeway_balance::{CallOutcome, LoadEstimator, LoadReport, WaitingCall};
use parking_lot::Mutex;
use std::net::SocketAddr;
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
        })
    }
}

/// A request to the application. Dropping it before its response counts it as abandoned.
pub(super) struct MeasuredRequest<'a> {
    load: &'a ApplicationLoad,
    index: usize,
    caller: u64,
    began: Instant,
    waiting: Option<WaitingCall>,
}

impl MeasuredRequest<'_> {
    /// Ends the wait, and returns the report for the response. Only the first call counts.
    /// `upload` is the part of the wait that the caller has caused.
    pub(super) fn finish(&mut self, outcome: CallOutcome, upload: Duration) -> Option<LoadReport> {
        let waiting = self.waiting.take()?;
        let now = Instant::now();
        let mut estimators = self.load.estimators.lock();
        let (_, estimator) = estimators.get_mut(self.index)?;
        let elapsed = (now - self.began).saturating_sub(upload);
        Some(estimator.finish(waiting, self.caller, outcome, elapsed, now))
    }

    /// The report for a successful head, if the wait lasts until the body begins.
    pub(super) fn early_report(&self) -> Option<LoadReport> {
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
        self.finish(CallOutcome::Abandoned, Duration::ZERO);
    }
}
