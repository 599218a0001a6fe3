//! The handle through which the data path adds records and the control client takes reports.

use crate::exposition::{CallerCollector, IstioCollector, TrafficCollector};
use crate::groups::GroupTable;
use crate::naming::MetricsNaming;
use crate::open::{CallerTraffic, OpenTraffic, ReportSignal};
use crate::record::{TrafficKind, TrafficParties, TrafficRecord};
use crate::status::DataPathStatus;
use crate::tables::{ObservingWorkload, SharedTables, TrafficTables};
use crate::waiting::WaitingGuard;
use crate::wire_transfers::WireTransfer;
use causeway_model::ReasonCode;
use causeway_runtime::Metrics;
use causeway_wire::data::WorkloadDescription;
use causeway_wire::telemetry::details::TrafficDetails;
use causeway_wire::telemetry::outside::{OutsideCounts, OutsideHost, OutsideReport};
use causeway_wire::telemetry::{
    FailureReason, MAX_ROWS, ObservedBy, SidecarProblem, SidecarStatus, Taps, TrafficReport,
};
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Turns records into metrics, reports and tap events. Clones share their state.
#[derive(Clone, Default)]
pub struct TrafficSink(Arc<SinkState>);

#[derive(Default)]
struct SinkState {
    tables: SharedTables,
    signal: Arc<ReportSignal>,
    status: DataPathStatus,
    hides_paths: AtomicBool,
    description: OnceLock<WorkloadDescription>,
}

impl TrafficSink {
    /// Registers the metrics. Call it once, before the first record.
    pub fn register(&self, metrics: &Metrics, naming: MetricsNaming) {
        let tables = &self.0.tables;
        for (prefix, has_requests) in
            [("sidecar_service", false), ("sidecar_service_request", true)]
        {
            let collector = Box::new(CallerCollector { tables: tables.clone(), has_requests });
            metrics.sub(prefix, |registry| registry.register_collector(collector));
        }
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

    /// Counts a call by caller and service: when an endpoint accepts it after `connect_time`, or
    /// else at its end.
    pub fn begin(
        &self,
        parties: &TrafficParties<'_>,
        connect_time: Option<Duration>,
    ) -> Arc<CallerTraffic> {
        self.0.tables.lock().pairs.begin(parties, connect_time)
    }

    /// Counts an accepted connection, or starts counting the bytes of a long request. Its record
    /// must have [`TrafficRecord::was_opened`] set.
    pub fn open(&self, parties: &TrafficParties<'_>) -> OpenTraffic {
        let TrafficTables { local, pairs, transfers, rows, .. } = &mut *self.0.tables.lock();
        let here = local.as_ref().map(|local| &local.locality);
        let spill = match parties.kind {
            TrafficKind::Connection => here.and_then(|here| parties.spill(here)),
            TrafficKind::Request | TrafficKind::UnusedAttempt => None,
        };
        self.0.signal.raise();
        OpenTraffic {
            pair: pairs.open(parties, spill),
            transfer: here.and_then(|here| transfers.with(here, parties, Arc::clone)),
            row: rows.open(parties, spill),
            signal: Arc::clone(&self.0.signal),
        }
    }

    /// Counts an unfinished request that began at `start` as waiting. It can only become overdue
    /// if it `is_sent` completely.
    pub fn wait(&self, record: &TrafficRecord<'_>, start: Instant, is_sent: bool) -> WaitingGuard {
        let TrafficTables { pairs, rows, groups, waits, .. } = &mut *self.0.tables.lock();
        let usual = groups.usual_times(record);
        let overdue_after = if is_sent { usual.overdue_after() } else { None };
        let counted_in =
            [Some(pairs.open(&record.parties, None)), rows.open(&record.parties, None)];
        *waits += 1;
        self.0.signal.raise();
        WaitingGuard::new((start, *waits), overdue_after.map(|after| start + after), counted_in)
    }

    /// Counts a finished request or connection, and returns why it failed, if it did.
    pub fn record(&self, record: &TrafficRecord<'_>) -> Option<FailureReason> {
        let TrafficTables { local, pairs, transfers, rows, groups, taps, .. } =
            &mut *self.0.tables.lock();
        let failure = self.record_in_groups(groups, record);
        let without_paths;
        let record = if self.0.hides_paths.load(Relaxed) {
            without_paths = TrafficRecord { method: None, path: None, detail: "", ..*record };
            &without_paths
        } else {
            record
        };
        let spill = local.as_ref().and_then(|local| record.uncounted_spill(&local.locality));
        pairs.record(record, failure, spill);
        rows.record(record, failure, spill);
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

    /// Whether the caller of a recorded timeout may only have cancelled a long poll. Response times
    /// alone cannot tell that from a queue.
    pub fn may_be_long_poll(&self, record: &TrafficRecord<'_>) -> bool {
        let Some(waited) = record.missing.and_then(|missing| missing.gave_up_after) else {
            return false;
        };
        let mut tables = self.0.tables.lock();
        tables.groups.of_call(record).is_some_and(|group| group.times.may_be_long_poll(waited))
    }

    /// Like [`Self::record`], for a mirrored request. It only counts by caller and service.
    pub fn record_mirror(&self, record: &TrafficRecord<'_>) -> Option<FailureReason> {
        self.0.tables.lock().pairs.end(record);
        record.failure()
    }

    /// Counts the packets exchanged with a sidecar, if it runs in another zone.
    pub fn count_wire_bytes(&self, transfer: &WireTransfer<'_>) {
        let TrafficTables { local, wire, .. } = &mut *self.0.tables.lock();
        if let Some(local) = local
            && wire.add(&local.identity, &local.locality, transfer)
        {
            self.0.signal.raise();
        }
    }

    /// Counts connections that leave the mesh.
    pub fn count_outside(&self, to: OutsideHost, counts: OutsideCounts) {
        let (rows, omitted) = &mut self.0.tables.lock().outside;
        match rows.len() < MAX_ROWS || rows.contains_key(&to) {
            true => rows.entry(to).or_default().add(counts),
            false => *omitted += counts.connections,
        }
        self.0.signal.raise();
    }

    /// Judges `record` by the earlier calls of its group, and adds it to them.
    fn record_in_groups(
        &self,
        groups: &mut GroupTable,
        record: &TrafficRecord<'_>,
    ) -> Option<FailureReason> {
        let Some(group) = groups.of_call(record) else { return record.failure() };
        let failure = record.failure_given(group.times);
        let parties = &record.parties;
        match failure {
            None if record.response_time.is_some() && !record.is_shed() => {
                group.times.record(record.service_time());
            }
            Some(failure) if failure.is_response_timeout() => group.times.record_timeout(),
            _ => {}
        }
        let is_reporter = parties.side == ObservedBy::Client || !parties.is_within_cluster();
        if parties.kind == TrafficKind::Request && is_reporter {
            if !self.0.hides_paths.load(Relaxed) {
                group.count(record, failure);
            }
            groups.of_route(record).into_iter().for_each(|group| group.count(record, failure));
        }
        failure
    }

    /// Sets what the sidecar says about its workload. Only the first call counts.
    pub fn set_description(&self, description: WorkloadDescription) {
        let _ = self.0.description.set(description);
    }

    /// Sets the function that adds paths and CPU wait to each status. Only the first call counts.
    pub fn set_status_source(&self, source: impl Fn(&mut SidecarStatus) + Send + Sync + 'static) {
        let _ = self.0.status.source.set(Box::new(source));
    }

    /// Replaces the problems with `reason`. One that starts or ends is reported at once.
    pub fn set_problems(&self, reason: ReasonCode, problems: Vec<SidecarProblem>) {
        self.0.status.set_problems(reason, problems);
    }
}

/// The control client's side.
impl TrafficSink {
    /// Sets the workload that the sidecar belongs to.
    pub fn set_workload(&self, workload: ObservingWorkload) {
        self.0.tables.lock().local = Some(Arc::new(workload));
    }

    /// What the sidecar says about its workload.
    pub fn description(&self) -> WorkloadDescription {
        self.0.description.get().cloned().unwrap_or_default()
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

    /// Returns and resets the second part of a report. Call it after [`Self::take_report`].
    pub fn take_details(&self, now: Instant) -> TrafficDetails {
        let mut tables = self.0.tables.lock();
        let peers = tables.rows.take_peers(now);
        if peers.iter().any(|peer| peer.waiting.count > 0) {
            // they are reported for as long as they wait
            self.0.signal.raise();
        }
        let TrafficTables { local, groups, wire, .. } = &mut *tables;
        let transfers = local.as_ref().and_then(|local| wire.take(&local.locality));
        TrafficDetails { peers, groups: groups.take(now), transfers }
    }

    /// Whether there are unreported connections that leave the mesh. Another report is due then.
    pub fn has_outside(&self) -> bool {
        let has_rows = !self.0.tables.lock().outside.0.is_empty();
        if has_rows {
            self.0.signal.raise();
        }
        has_rows
    }

    /// Returns and resets their counts.
    pub fn take_outside(&self) -> OutsideReport {
        let (rows, omitted) = std::mem::take(&mut self.0.tables.lock().outside);
        OutsideReport { rows: rows.into_iter().collect(), omitted }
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
