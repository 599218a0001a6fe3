//! The reports of this cluster's sidecars: traffic statistics, status and tapped requests.
//!
//! A gateway passes the reports of its own sidecars to its siblings (`relay`), so each has those
//! of the whole cluster, and none is lost with a gateway. `taps` sends requests
//! the other way. `link_queries` asks linked clusters, and `exported` answers them.

mod backlog;
mod exported;
pub mod link_queries;
mod own_load;
mod query_threads;
mod relay;
mod taps;

pub use super::sidecar_statuses::{LostSidecar, ReportedStatus, SidecarStatuses};
pub use exported::{export_stats, trace_call, trace_linked_call};
pub use own_load::OwnLoad;
pub(crate) use own_load::run as measure_load;
pub use query_threads::QueryThreads;
pub(crate) use relay::run as run_relay;
pub use taps::{TapOwner, TooManyTaps};

use super::{ChangeFeed, ClusterReplica, StateChange};
use crate::ClusterPeers;
use crate::dry_runs::DryRunStats;
use backlog::{QueuedStatistics, StatisticsBacklog};
use causeway_catalog::Catalog;
use causeway_model::{ServiceName, SpiffeId, WorkloadId};
use causeway_stats::{
    EdgeKey, FINE_STEP, LoggedEvent, OutsideLog, Reporter, Span, TapLog, TrafficStore,
};
use causeway_wire::telemetry::details::TrafficDetails;
use causeway_wire::telemetry::outside::{OutsideReport, RelayedOutside};
use causeway_wire::telemetry::siblings::{AttributedReport, RelayedDetails, RelayedReports};
use causeway_wire::telemetry::{
    ObservedBy, TapFilter, Taps, TrafficCounts, TrafficKey, TrafficReport,
};
use link_queries::LinkQueries;
use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Number of windows whose sums are cached.
const CACHED_WINDOWS: usize = 4;
/// Edges added up per hold of the lock for which reports wait.
const EDGES_PER_LOCK: usize = 512;

type WindowAndInterval = (u32, u64);

/// The sums of all edges over one window.
#[derive(Debug)]
pub struct EdgeSums {
    /// The time covered; at least 1.
    pub seconds: u32,
    /// The edges with traffic, in order.
    pub edges: Vec<(EdgeKey, ObservedBy, TrafficCounts)>,
}

/// What a gateway keeps for operators. It has its own locks, so queries delay no other work.
pub struct TelemetryState {
    replica: Arc<ClusterReplica>,
    changes: Arc<ChangeFeed>,
    dry_runs: Mutex<DryRunStats>,
    started: Instant,
    /// The Unix time at `started`.
    origin: Duration,
    store: Mutex<TrafficStore>,
    backlog: StatisticsBacklog,
    /// Sums by window and fine interval, since dashboards poll the same ones.
    sums: Mutex<Vec<(WindowAndInterval, Arc<EdgeSums>)>>,
    pub(super) statuses: Arc<Mutex<SidecarStatuses>>,
    events: Mutex<TapLog>,
    taps: Mutex<taps::ActiveTaps>,
    relay: relay::RelayQueue,
    details_relay: relay::RelayQueue,
    outside: Mutex<OutsideLog>,
    outside_relay: relay::RelayQueue,
    load: Mutex<OwnLoad>,
    /// Questions to linked clusters.
    pub links: LinkQueries,
    /// For the queries of this cluster.
    pub threads: QueryThreads,
    /// For those of linked clusters, which must not delay them.
    pub link_threads: QueryThreads,
}

impl TelemetryState {
    pub(crate) fn new(
        replica: Arc<ClusterReplica>,
        changes: Arc<ChangeFeed>,
        links: LinkQueries,
    ) -> Self {
        let origin = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            started: Instant::now(),
            origin,
            store: Mutex::new(TrafficStore::new(replica.node.cluster().id, origin.as_secs())),
            backlog: StatisticsBacklog::default(),
            sums: Mutex::default(),
            statuses: Arc::default(),
            events: Mutex::default(),
            taps: Mutex::default(),
            relay: relay::RelayQueue::default(),
            details_relay: relay::RelayQueue::default(),
            outside: Mutex::default(),
            outside_relay: relay::RelayQueue::default(),
            load: Mutex::default(),
            threads: QueryThreads::new(2),
            link_threads: QueryThreads::new(1),
            dry_runs: Mutex::new(DryRunStats::new(Instant::now())),
            replica,
            changes,
            links,
        }
    }

    /// Unix time in seconds, unaffected by changes of the clock since the start.
    pub fn now(&self) -> u64 {
        (self.origin + self.started.elapsed()).as_secs()
    }

    /// [`Self::now`] in microseconds.
    pub fn now_micros(&self) -> u64 {
        u64::try_from((self.origin + self.started.elapsed()).as_micros()).unwrap_or(u64::MAX)
    }

    /// This gateway's load in the last few seconds.
    pub fn own_load(&self) -> OwnLoad {
        *self.load.lock()
    }

    /// Locks the time series.
    pub fn store(&self) -> MutexGuard<'_, TrafficStore> {
        self.store.lock()
    }

    /// Locks the tapped events.
    pub fn events(&self) -> MutexGuard<'_, TapLog> {
        self.events.lock()
    }

    /// The traffic of each edge in the last `seconds`.
    pub fn edges(&self, seconds: u32) -> Arc<EdgeSums> {
        let mut cached = self.sums.lock();
        let now = self.now();
        let key = (seconds, now / FINE_STEP);
        if let Some((_, sums)) = cached.iter().find(|(known, _)| *known == key) {
            return Arc::clone(sums);
        }
        let span = self.store().span(seconds, now);
        let sums = Arc::new(self.edges_in(&span, |_| true));
        cached.retain(|((_, interval), _)| *interval == key.1);
        cached.truncate(CACHED_WINDOWS - 1);
        cached.push((key, Arc::clone(&sums)));
        sums
    }

    /// The traffic in `span` of the edges that `select` accepts. It is called with a lock held.
    pub fn edges_in(&self, span: &Span, mut select: impl FnMut(&EdgeKey) -> bool) -> EdgeSums {
        let mut store = self.store();
        let mut edges = Vec::new();
        let mut after = None;
        while let Some(last) =
            store.sum_edges(span, after.as_ref(), EDGES_PER_LOCK, &mut select, &mut edges)
        {
            after = Some(last);
            MutexGuard::bump(&mut store);
        }
        EdgeSums { seconds: span.seconds(), edges }
    }

    /// The latest status of `workload`.
    pub fn status(&self, workload: WorkloadId) -> Option<Arc<ReportedStatus>> {
        self.statuses().latest.get(&workload).cloned()
    }

    /// Locks the statuses of all sidecars.
    pub fn statuses(&self) -> MutexGuard<'_, SidecarStatuses> {
        self.statuses.lock()
    }

    /// Locks what access policies in dry-run mode would have refused.
    pub fn dry_runs(&self) -> MutexGuard<'_, DryRunStats> {
        self.dry_runs.lock()
    }

    /// The connections that have left the mesh.
    pub fn outside(&self) -> MutexGuard<'_, OutsideLog> {
        self.outside.lock()
    }

    /// Adds a sidecar's connections that leave the mesh, and passes them on to the siblings.
    pub fn handle_outside(&self, received: &AttributedReport<OutsideReport>) {
        self.outside_relay.push(received);
        self.outside().add(self.now(), &received.identity, &received.report);
    }

    /// Adds those that a sibling has passed on.
    pub fn handle_relayed_outside(&self, RelayedOutside(relayed): &RelayedOutside) {
        for AttributedReport { identity, report, .. } in relayed.decode().flatten() {
            self.outside().add(self.now(), &identity, &report);
        }
    }

    /// Records the report of an attached sidecar. Its status and events never wait for a backlog.
    pub fn handle_report(&self, mut received: AttributedReport) {
        let workload = received.workload;
        let rows = std::mem::take(&mut received.report.rows);
        if !rows.is_empty() {
            let report = TrafficReport { rows, ..TrafficReport::default() };
            let rows = AttributedReport { workload, identity: received.identity.clone(), report };
            if !self.queue(QueuedStatistics::Rows(Box::new(rows))) {
                self.relay.push_gap();
            }
        }
        if received.report.status.is_some() || !received.report.events.is_empty() {
            self.accept_report(received);
        }
    }

    /// Records the second part of a report.
    pub fn handle_details(&self, received: AttributedReport<TrafficDetails>) {
        if !self.queue(QueuedStatistics::Details(received)) {
            self.details_relay.push_gap();
        }
    }

    fn queue(&self, statistics: QueuedStatistics) -> bool {
        let is_queued = self.backlog.push(statistics);
        if !is_queued {
            self.store().record_missed_reports(self.now());
        }
        is_queued
    }

    /// Adds the queued statistics, until the future is dropped.
    pub(super) async fn add_backlog(&self) {
        let add = |statistics| match statistics {
            QueuedStatistics::Rows(received) => self.accept_report(*received),
            QueuedStatistics::Details(received) => self.accept_details(received),
            QueuedStatistics::RelayedRows(relayed) => {
                readable(&relayed).for_each(|report| self.add(report));
            }
            QueuedStatistics::RelayedDetails(relayed) => {
                readable(&relayed).for_each(|details| self.add_details(&details));
            }
        };
        self.backlog.run(add).await;
    }

    /// A sidecar may only speak as the server of services that it may serve, and as a client only
    /// for itself.
    fn accept_report(&self, mut received: AttributedReport) {
        let catalog = self.replica.catalog();
        let identity = &received.identity;
        let serves = |service: &ServiceName| catalog.may_serve(identity, service).is_ok();
        received.report.rows.retain(|row| self.may_report(&catalog, identity, &row.key));
        received.report.events.retain(|event| match event.side {
            ObservedBy::Client => event.caller.as_ref().is_none_or(|caller| caller == identity),
            ObservedBy::Server => event.service.as_ref().is_none_or(serves),
        });
        self.relay.push(&received);
        self.add(received);
    }

    fn accept_details(&self, mut received: AttributedReport<TrafficDetails>) {
        let catalog = self.replica.catalog();
        let identity = &received.identity;
        received.report.peers.retain(|row| self.may_report(&catalog, identity, &row.key));
        received.report.groups.retain(|row| {
            row.side == ObservedBy::Client || catalog.may_serve(identity, &row.service).is_ok()
        });
        self.details_relay.push(&received);
        self.add_details(&received);
    }

    fn may_report(&self, catalog: &Catalog, identity: &SpiffeId, key: &TrafficKey) -> bool {
        let is_cluster =
            |id| id == self.replica.node.cluster().id || catalog.link_by_id(id).is_some();
        (key.side == ObservedBy::Client || catalog.may_serve(identity, &key.service).is_ok())
            && key.peer_cluster.is_none_or(is_cluster)
    }

    /// Records the reports that a sibling received.
    pub fn handle_relayed_reports(&self, relayed: RelayedReports) {
        self.record_relay_overflow(&relayed);
        self.queue(QueuedStatistics::RelayedRows(relayed));
    }

    /// The same for their second parts.
    pub fn handle_relayed_details(&self, RelayedDetails(relayed): RelayedDetails) {
        self.record_relay_overflow(&relayed);
        self.queue(QueuedStatistics::RelayedDetails(relayed));
    }

    fn record_relay_overflow(&self, relayed: &RelayedReports) {
        if relayed.reports.iter().any(Vec::is_empty) {
            self.store().record_missed_reports(self.now());
        }
    }

    /// Starts a tap on all sidecars of the cluster, or keeps it active.
    pub async fn renew_tap(
        &self,
        peers: &ClusterPeers,
        filter: &TapFilter,
        owner: TapOwner,
    ) -> Result<(), TooManyTaps> {
        if self.taps.lock().renew(Instant::now(), filter, owner)? {
            let taps = Taps { filters: vec![filter.clone()] };
            self.changes.notify(StateChange::Taps(Arc::new(taps.clone())));
            self.replica.tell_gateways(peers, taps.into()).await;
        }
        Ok(())
    }

    /// Frees what is too old.
    fn expire(&self) {
        self.store().expire(self.now());
        self.events().expire(self.now_micros());
        self.statuses().expire(Instant::now());
        if let Some(mut sums) = self.sums.try_lock() {
            sums.clear();
        }
        self.links.expire();
        self.outside().expire(self.now());
    }

    fn add(&self, AttributedReport { workload, identity, report }: AttributedReport) {
        let reporter = Reporter { workload, identity: &identity };
        if !report.rows.is_empty() {
            let size = self.replica.catalog().services().len().max(self.statuses().latest.len());
            let mut store = self.store();
            store.set_cluster_size(size);
            let now = self.now();
            report.rows.iter().for_each(|row| store.add(now, reporter, row));
        }
        let mut skipped = report.events_skipped;
        for event in report.events {
            let position = self.now_micros();
            let skipped = std::mem::take(&mut skipped);
            let identity = identity.clone();
            self.events().push(LoggedEvent { position, workload, identity, event, skipped });
        }
        if let Some(status) = report.status {
            self.statuses().set(Instant::now(), workload, identity, status);
        }
    }

    fn add_details(&self, details: &AttributedReport<TrafficDetails>) {
        let reporter = Reporter { workload: details.workload, identity: &details.identity };
        self.store().add_details(self.now(), reporter, &details.report);
    }
}

fn readable<R: DeserializeOwned>(
    relayed: &RelayedReports,
) -> impl Iterator<Item = AttributedReport<R>> {
    relayed.decode().filter_map(|report| {
        report.inspect_err(|error| tracing::debug!(%error, "dropped a relayed report")).ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use causeway_model::ClusterId;
    use causeway_wire::telemetry::TrafficRow;

    #[tokio::test]
    async fn a_sidecar_cannot_report_for_other_workloads_or_unknown_clusters() {
        let fixture = Fixture::start().await;
        let state = &fixture.state;
        let own = fixture.state.replica.cluster();
        let identity = |name| format!("spiffe://{}/ns/shop/sa/{name}", own.trust_domain).parse();
        let row = |side, service: &str, cluster| TrafficRow {
            key: TrafficKey {
                side,
                service: service.parse().unwrap(),
                caller: identity("victim").ok(),
                peer_cluster: Some(cluster),
                endpoint: None,
            },
            counts: TrafficCounts { requests: 1, ..TrafficCounts::default() },
        };
        let rows = vec![
            row(ObservedBy::Server, "served-by-others.shop", own.id),
            row(ObservedBy::Client, "far.shop", ClusterId::new(own.id.get() % 100 + 1).unwrap()),
            row(ObservedBy::Client, "pay.shop", own.id),
        ];
        let identity = identity("web").unwrap();
        let report = TrafficReport { rows, ..TrafficReport::default() };
        state.telemetry.accept_report(AttributedReport {
            workload: WorkloadId(1),
            identity,
            report,
        });
        let sums = state.telemetry.edges(3600);
        let edges = sums.edges.iter().map(|(key, ..)| (key.caller.path(), key.service.to_string()));
        assert_eq!(edges.collect::<Vec<_>>(), [("/ns/shop/sa/web", "pay.shop".to_owned())]);
        fixture.stop().await;
    }
}
