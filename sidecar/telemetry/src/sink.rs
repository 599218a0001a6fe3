//! The handle through which the data path adds records and the control client takes reports.

use crate::exposition::{IstioCollector, TrafficCollector};
use crate::failure::FailureReason;
use crate::naming::MetricsNaming;
use crate::open::{OpenTraffic, ReportSignal};
use crate::record::{TrafficKind, TrafficParties, TrafficRecord};
use crate::status::DataPathStatus;
use crate::tables::{ObservingWorkload, SharedTables, TrafficTables};
use causeway_runtime::Metrics;
use causeway_wire::telemetry::{SidecarProblem, SidecarStatus, Taps, TrafficReport};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// Turns records into metrics, reports and tap events. Clones share their state.
#[derive(Clone, Default)]
pub struct TrafficSink(Arc<SinkState>);

#[derive(Default)]
struct SinkState {
    tables: SharedTables,
    signal: Arc<ReportSignal>,
    status: DataPathStatus,
    hides_paths: AtomicBool,
}

impl TrafficSink {
    /// Registers the metrics. Call it once, before the first record.
    pub fn register(&self, metrics: &Metrics, naming: MetricsNaming) {
        let tables = &self.0.tables;
        let collector = Box::new(TrafficCollector(tables.clone()));
        metrics.sub("traffic", |registry| registry.register_collector(collector));
        if naming == MetricsNaming::Istio {
            tables.lock().pairs.has_istio_histograms = true;
            let collector = Box::new(IstioCollector(tables.clone()));
            metrics.unprefixed(|registry| registry.register_collector(collector));
        }
    }

    /// Sets whether reports and tap events contain methods, paths and the details of failures,
    /// which they do by default. Without them, taps that select a method or path match nothing.
    pub fn set_report_paths(&self, is_enabled: bool) {
        self.0.hides_paths.store(!is_enabled, Relaxed);
    }

    /// Counts an accepted connection, or starts counting the bytes of a long request. Its record
    /// must have [`TrafficRecord::was_opened`] set.
    pub fn open(&self, parties: &TrafficParties<'_>) -> OpenTraffic {
        let TrafficTables { local, pairs, transfers, rows, .. } = &mut *self.0.tables.lock();
        let here = local.as_ref().map(|local| &local.locality);
        self.0.signal.raise();
        OpenTraffic {
            pair: pairs.open(parties),
            transfer: here.and_then(|here| transfers.with(here, parties, Arc::clone)),
            row: rows.open(parties),
            signal: Arc::clone(&self.0.signal),
        }
    }

    /// Counts a finished request or connection, and returns its [`TrafficRecord::failure`].
    pub fn record(&self, record: &TrafficRecord<'_>) -> Option<FailureReason> {
        let failure = record.failure();
        let without_paths;
        let record = if self.0.hides_paths.load(Relaxed) {
            without_paths = TrafficRecord { method: None, path: None, detail: "", ..*record };
            &without_paths
        } else {
            record
        };
        let TrafficTables { local, pairs, transfers, rows, taps, .. } = &mut *self.0.tables.lock();
        pairs.record(record, failure);
        rows.record(record, failure);
        if let Some(local) = local {
            let bytes = record.uncounted_bytes();
            transfers.with(&local.locality, &record.parties, |counts| counts.add_bytes(bytes));
        }
        if !taps.is_empty() && record.parties.kind != TrafficKind::UnusedAttempt {
            taps.record(record, failure, Instant::now());
        }
        self.0.signal.raise();
        failure
    }

    /// Sets the function that adds paths and CPU wait to each status. Only the first call counts.
    pub fn set_status_source(&self, source: impl Fn(&mut SidecarStatus) + Send + Sync + 'static) {
        let _ = self.0.status.source.set(Box::new(source));
    }

    /// Replaces the problems with `reason`. One that starts or ends is reported at once.
    pub fn set_problems(&self, reason: &'static str, problems: Vec<SidecarProblem>) {
        self.0.status.set_problems(reason, problems);
    }
}

/// The control client's side.
impl TrafficSink {
    /// Sets the workload that the sidecar belongs to.
    pub fn set_workload(&self, workload: ObservingWorkload) {
        self.0.tables.lock().local = Some(Arc::new(workload));
    }

    /// Starts or renews taps.
    pub fn lease_taps(&self, taps: Taps, now: Instant) {
        let mut tables = self.0.tables.lock();
        taps.filters.into_iter().for_each(|filter| tables.taps.lease(filter, now));
    }

    /// Resolves once there has been traffic since the last report. Only one task may wait.
    pub async fn has_traffic(&self) {
        self.0.signal.raised().await;
    }

    /// Resolves when a problem has started or ended. Only one task may wait.
    pub async fn problems_changed(&self) {
        self.0.status.changed.notified().await;
    }

    /// The parts of the status that the data path knows.
    pub fn status(&self) -> SidecarStatus {
        self.0.status.current()
    }

    /// Returns and resets the rows and tap events. Also removes the metrics of idle pairs.
    pub fn take_report(&self, now: Instant) -> TrafficReport {
        let mut tables = self.0.tables.lock();
        self.0.signal.clear();
        tables.pairs.expire(now);
        let (events, events_skipped) = tables.taps.take();
        TrafficReport { rows: tables.rows.take(), events, events_skipped, status: None }
    }

    /// Counts the traffic in a report that no gateway took.
    pub fn count_discarded(&self, report: &TrafficReport) {
        let counts = report.rows.iter().map(|row| row.counts.requests + row.counts.connections);
        self.0.tables.lock().discarded += counts.sum::<u64>();
    }
}

impl fmt::Debug for TrafficSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrafficSink").finish_non_exhaustive()
    }
}
