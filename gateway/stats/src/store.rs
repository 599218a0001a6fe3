//! The traffic of a cluster, by edge, by endpoint, by route or path, and between zones.

use crate::limits::SeriesLimits;
use crate::packed::CountSum;
use crate::series::{CountSeries, Resolution, Span};
use crate::transfer_key::TransferKey;
use causeway_model::{ClusterId, ServiceName, SpiffeId, WorkloadId};
use causeway_wire::telemetry::details::{
    GroupRow, GroupedBy, OTHER_GROUP, TrafficDetails, TransferReport,
};
use causeway_wire::telemetry::{
    MAX_FAILURES, ObservedBy, TrafficCounts, TrafficRow, WaitingRequests, bounded_text,
    is_response_timeout,
};
use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;

/// Maximum number of named routes, and of named paths, of one service.
const MAX_GROUPS_PER_SERVICE: usize = 100;
/// Requests no longer count as waiting once their last report is older than this, in seconds.
const WAITING_TTL: u64 = 2;
/// Maximum length of a failure reason, in bytes.
const MAX_REASON: usize = 40;

/// The sidecar that sent a report.
#[derive(Clone, Copy, Debug)]
pub struct Reporter<'a> {
    /// Its workload.
    pub workload: WorkloadId,
    /// The identity in its certificate.
    pub identity: &'a SpiffeId,
}

/// The calls of one identity to one service in one cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EdgeKey {
    /// The service.
    pub service: ServiceName,
    /// Its cluster, unless the caller found no endpoint.
    pub cluster: Option<ClusterId>,
    /// The caller.
    pub caller: SpiffeId,
    /// Its cluster.
    pub caller_cluster: ClusterId,
}

/// An edge, the side that measured it, and its traffic.
type SummedEdge = (EdgeKey, ObservedBy, TrafficCounts);

/// One endpoint of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointKey {
    /// The service.
    pub service: ServiceName,
    /// The endpoint's cluster.
    pub cluster: ClusterId,
    /// The endpoint.
    pub workload: WorkloadId,
}

/// The requests to a service that have one route rule or path.
type GroupKey = (ServiceName, GroupedBy, String);

/// Boxed, because half of the slots in the nodes of a map can be unused.
type SeriesMap<K> = BTreeMap<K, Box<Tracked>>;

/// The series of one edge, endpoint, route or path.
#[derive(Debug)]
struct Tracked {
    /// The identity whose limit it counts against.
    owner: SpiffeId,
    side: ObservedBy,
    fine: CountSeries,
    /// Stays empty for endpoints.
    coarse: CountSeries,
    /// The latest example of each failure reason, most recent last.
    examples: Vec<(String, String)>,
    /// The waiting requests of each reporter, and when it reported them.
    waiting: BTreeMap<WorkloadId, (u64, WaitingRequests)>,
    /// When a response last timed out.
    timed_out_at: Option<u64>,
    /// The host of an endpoint in another cluster.
    host: Option<String>,
}

impl Tracked {
    fn add(&mut self, now: u64, counts: &TrafficCounts) {
        self.fine.add(Resolution::Fine.floor(now), counts);
        self.coarse.add(Resolution::Coarse.floor(now), counts);
    }

    fn series(&self, resolution: Resolution) -> &CountSeries {
        if resolution == Resolution::Fine { &self.fine } else { &self.coarse }
    }

    /// Keeps what is not added up over time: the waiting requests and the examples.
    fn keep_latest(&mut self, now: u64, by: WorkloadId, reported: &TrafficCounts) {
        if reported.waiting.count > 0 {
            self.waiting.insert(by, (now, reported.waiting));
        }
        if reported.failures.iter().any(|failure| is_response_timeout(&failure.reason)) {
            self.timed_out_at = Some(now);
        }
        for failure in reported.failures.iter().filter(|failure| !failure.example.is_empty()) {
            let reason = short_reason(&failure.reason);
            self.examples.retain(|(known, _)| *known != reason);
            self.examples.push((reason, bounded_text(&failure.example)));
        }
        self.examples.drain(..self.examples.len().saturating_sub(MAX_FAILURES));
    }

    fn sum(&self, span: &Span) -> Option<TrafficCounts> {
        let mut sum = self.series(span.resolution).sum(span)?;
        for failure in &mut sum.failures {
            let example = self.examples.iter().find(|(reason, _)| *reason == failure.reason);
            failure.example = example.map(|(_, text)| text.clone()).unwrap_or_default();
        }
        let current = self.waiting.values().filter(|(at, _)| at + WAITING_TTL >= span.times.end);
        current.for_each(|(_, waiting)| sum.waiting.add(*waiting));
        Some(sum)
    }
}

/// How much of some series is kept.
#[derive(Debug)]
struct SeriesRetention {
    /// Nothing before this time.
    start: u64,
    bytes: usize,
}

impl SeriesRetention {
    /// Moves the start until `drop_before` leaves at most `max_bytes`.
    fn enforce(&mut self, now: u64, max_bytes: usize, mut drop_before: impl FnMut(u64) -> usize) {
        self.bytes = drop_before(self.start);
        while self.bytes > max_bytes && self.start < now {
            let kept = now - self.start.max(Resolution::Coarse.oldest(now));
            let resolution = if kept > 120 { Resolution::Coarse } else { Resolution::Fine };
            self.start = resolution.floor(now - kept + (kept / 8).max(resolution.step()));
            self.bytes = drop_before(self.start);
        }
    }
}

/// Drops the intervals that are too old or before `start`, and returns the bytes of the others.
fn drop_before<K: Ord>(
    all: &mut SeriesMap<K>,
    owners: &mut HashMap<SpiffeId, usize>,
    start: u64,
    now: u64,
) -> usize {
    let oldest = |at: Resolution| at.oldest(now).max(at.floor(start));
    let mut bytes = 0;
    all.retain(|_, series| {
        series.waiting.retain(|_, (at, _)| *at + WAITING_TTL >= now);
        series.fine.expire(oldest(Resolution::Fine));
        series.coarse.expire(oldest(Resolution::Coarse));
        bytes += series.fine.bytes() + series.coarse.bytes();
        let is_empty = series.fine.is_empty() && series.coarse.is_empty();
        if is_empty && let Some(count) = owners.get_mut(&series.owner) {
            *count -= 1;
        }
        !is_empty
    });
    owners.retain(|_, count| *count > 0);
    bytes
}

/// An hour of traffic. Each call counts once per edge: as the caller's sidecar saw it, or as the
/// service's did if the caller sends no reports to this cluster.
#[derive(Debug)]
pub struct TrafficStore {
    cluster: ClusterId,
    edges: SeriesMap<EdgeKey>,
    endpoints: SeriesMap<EndpointKey>,
    series_by_owner: HashMap<SpiffeId, usize>,
    groups: SeriesMap<GroupKey>,
    /// Counted apart, so that paths never displace edges.
    groups_by_owner: HashMap<SpiffeId, usize>,
    transfers: SeriesMap<TransferKey>,
    transfers_by_owner: HashMap<SpiffeId, usize>,
    expired_at: u64,
    retention: SeriesRetention,
    group_retention: SeriesRetention,
    limits: SeriesLimits,
    dropped_rows: u64,
    /// When the latest row of an edge or endpoint found no room.
    dropped_at: Option<u64>,
    /// The same for routes and paths.
    group_dropped_at: Option<u64>,
    /// The same for transfers.
    transfer_dropped_at: Option<u64>,
    /// When reports were last dropped on their way here.
    missed_at: Option<u64>,
}

impl TrafficStore {
    /// An empty store for `cluster`.
    pub fn new(cluster: ClusterId, now: u64) -> Self {
        Self {
            cluster,
            edges: BTreeMap::new(),
            endpoints: BTreeMap::new(),
            series_by_owner: HashMap::new(),
            groups: BTreeMap::new(),
            groups_by_owner: HashMap::new(),
            transfers: BTreeMap::new(),
            transfers_by_owner: HashMap::new(),
            expired_at: now,
            retention: SeriesRetention { start: now, bytes: 0 },
            group_retention: SeriesRetention { start: now, bytes: 0 },
            limits: SeriesLimits::for_size(0),
            dropped_rows: 0,
            dropped_at: None,
            group_dropped_at: None,
            transfer_dropped_at: None,
            missed_at: None,
        }
    }

    /// Sets the limits for a cluster with `size` services or sidecars.
    pub fn set_cluster_size(&mut self, size: usize) {
        self.limits = SeriesLimits::for_size(size);
    }

    /// Adds a row that arrived at `now`. The caller has checked that the reporter may serve the
    /// service of a server's row.
    pub fn add(&mut self, now: u64, reporter: Reporter<'_>, row: &TrafficRow) {
        self.expire(now);
        let (edge, endpoint) = self.keys(reporter, row);
        let counts = without_examples(&row.counts);
        let owners = &mut self.series_by_owner;
        let limits = self.limits;
        let side = row.key.side;
        let mut is_dropped = false;
        if let Some(key) = edge {
            match tracked(&mut self.edges, owners, limits, key, reporter.identity, side) {
                Some(edge) => add_to_edge(edge, now, reporter.workload, row, &counts),
                None => is_dropped = true,
            }
        }
        if let Some(key) = endpoint {
            match tracked(&mut self.endpoints, owners, limits, key, reporter.identity, side) {
                Some(endpoint) => {
                    endpoint.fine.add(Resolution::Fine.floor(now), &counts);
                    endpoint.keep_latest(now, reporter.workload, &row.counts);
                }
                None => is_dropped = true,
            }
        }
        if is_dropped {
            self.dropped_rows += 1;
            self.dropped_at = Some(now);
        }
    }

    /// Adds the second part of a report, which the caller has checked likewise.
    pub fn add_details(&mut self, now: u64, reporter: Reporter<'_>, details: &TrafficDetails) {
        self.expire(now);
        for peer in &details.peers {
            let counts = TrafficCounts { waiting: peer.waiting, ..TrafficCounts::default() };
            let row = TrafficRow { key: peer.key.clone(), counts };
            self.add(now, reporter, &row);
            if let Some(key) = self.keys(reporter, &row).1
                && !peer.host.is_empty()
                && let Some(endpoint) = self.endpoints.get_mut(&key)
            {
                endpoint.host = Some(bounded_text(&peer.host));
            }
        }
        details.groups.iter().for_each(|row| self.add_group(now, reporter.identity, row));
        if let Some(transfers) = &details.transfers {
            self.add_transfers(now, reporter.identity, transfers);
        }
    }

    fn add_transfers(&mut self, now: u64, owner: &SpiffeId, report: &TransferReport) {
        for row in &report.rows {
            let Some((key, counts)) = TransferKey::of_row(owner, &report.locality, row) else {
                continue;
            };
            let owners = &mut self.transfers_by_owner;
            match tracked(&mut self.transfers, owners, self.limits, key, owner, row.side) {
                Some(transfer) => transfer.add(now, &counts),
                None => {
                    self.dropped_rows += 1;
                    self.transfer_dropped_at = Some(now);
                }
            }
        }
    }

    fn add_group(&mut self, now: u64, owner: &SpiffeId, row: &GroupRow) {
        let mut key = (row.service.clone(), row.by, bounded_text(&row.name));
        if !self.groups.contains_key(&key)
            && self.groups_of(&row.service, row.by).count() >= MAX_GROUPS_PER_SERVICE
        {
            OTHER_GROUP.clone_into(&mut key.2);
        }
        let owners = &mut self.groups_by_owner;
        match tracked(&mut self.groups, owners, self.limits, key, owner, row.side) {
            Some(group) => group.add(now, &without_examples(&row.counts)),
            None => {
                self.dropped_rows += 1;
                self.group_dropped_at = Some(now);
            }
        }
    }

    fn groups_of(
        &self,
        service: &ServiceName,
        by: GroupedBy,
    ) -> impl Iterator<Item = (&GroupKey, &Tracked)> {
        let later = self.groups.range((service.clone(), by, String::new())..);
        let own = later.take_while(move |(key, _)| key.0 == *service && key.1 == by);
        own.map(|(key, group)| (key, &**group))
    }

    fn keys(&self, by: Reporter<'_>, row: &TrafficRow) -> (Option<EdgeKey>, Option<EndpointKey>) {
        let key = &row.key;
        let own = self.cluster;
        let edge = |cluster, caller: &SpiffeId, caller_cluster| EdgeKey {
            service: key.service.clone(),
            cluster,
            caller: caller.clone(),
            caller_cluster,
        };
        let endpoint =
            |(cluster, workload)| EndpointKey { service: key.service.clone(), cluster, workload };
        match key.side {
            ObservedBy::Client => {
                let remote = key.peer_cluster.filter(|cluster| *cluster != own).zip(key.endpoint);
                (Some(edge(key.peer_cluster, by.identity, own)), remote.map(endpoint))
            }
            ObservedBy::Server => {
                let caller = key.caller.as_ref().zip(key.peer_cluster);
                let edge = caller.map(|(caller, cluster)| edge(Some(own), caller, cluster));
                (edge, Some(endpoint((own, by.workload))))
            }
        }
    }

    /// Drops what is too old, or over the limit. Works at most once per fine interval.
    pub fn expire(&mut self, now: u64) {
        if Resolution::Fine.floor(now) <= self.expired_at {
            return;
        }
        self.expired_at = now;
        self.retention.enforce(now, self.limits.bytes, |start| {
            drop_before(&mut self.edges, &mut self.series_by_owner, start, now)
                + drop_before(&mut self.endpoints, &mut self.series_by_owner, start, now)
                + drop_before(&mut self.transfers, &mut self.transfers_by_owner, start, now)
        });
        self.group_retention.enforce(now, self.limits.bytes / 2, |start| {
            drop_before(&mut self.groups, &mut self.groups_by_owner, start, now)
        });
    }

    /// Like [`Self::span`], for routes and paths.
    pub fn group_span(&self, seconds: u32, now: u64) -> Span {
        Span::last(seconds, self.group_retention.start, now)
    }

    /// The intervals of the last `seconds`, as far as they are kept.
    pub fn span(&self, seconds: u32, now: u64) -> Span {
        Span::last(seconds, self.retention.start, now)
    }

    /// The edges with traffic in `span`, in order, each with the side that measured it.
    pub fn edges(&self, span: &Span) -> Vec<SummedEdge> {
        let mut sums = Vec::new();
        self.sum_edges(span, None, usize::MAX, |_| true, &mut sums);
        sums
    }

    /// Like [`Self::edges`], for those of the `limit` edges after `after` that `select` accepts.
    /// Returns the last that it has looked at.
    pub fn sum_edges(
        &self,
        span: &Span,
        after: Option<&EdgeKey>,
        limit: usize,
        mut select: impl FnMut(&EdgeKey) -> bool,
        sums: &mut Vec<SummedEdge>,
    ) -> Option<EdgeKey> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut last = None;
        for (key, edge) in self.edges.range::<EdgeKey, _>((from, Bound::Unbounded)).take(limit) {
            if select(key) {
                sums.extend(edge.sum(span).map(|sum| (key.clone(), edge.side, sum)));
            }
            last = Some(key);
        }
        last.cloned()
    }

    /// The service of each edge with a response timeout in `span`, or with a request that is
    /// overdue or has waited `min_wait_ms`. This reads no series.
    pub fn stalled(&self, span: &Span, min_wait_ms: u64) -> Vec<ServiceName> {
        let is_late = |(_, waiting): &(u64, WaitingRequests)| {
            waiting.overdue > 0 || u64::from(waiting.oldest_ms) >= min_wait_ms
        };
        let stalled = self.edges.iter().filter(|(_, edge)| {
            edge.timed_out_at >= Some(span.times.start) || edge.waiting.values().any(is_late)
        });
        stalled.map(|(key, _)| key.service.clone()).collect()
    }

    /// The edges to `service`, in no particular order.
    fn edges_to(&self, service: &ServiceName) -> impl Iterator<Item = &Tracked> {
        // There is no lowest identity to start from, so this searches both ways from any.
        let any = self.edges.keys().take(1);
        any.flat_map(move |any| {
            let middle = EdgeKey { service: service.clone(), ..any.clone() };
            let before = self.edges.range(..middle.clone()).rev();
            let before = before.take_while(move |(key, _)| key.service == *service);
            let rest = self.edges.range(middle..);
            let rest = rest.take_while(move |(key, _)| key.service == *service);
            before.chain(rest).map(|(_, edge)| &**edge)
        })
    }

    /// The endpoints of `service` with traffic in `span`, which must be of fine resolution.
    pub fn endpoints(
        &self,
        service: &ServiceName,
        span: &Span,
    ) -> Vec<(EndpointKey, TrafficCounts)> {
        let Some(cluster) = ClusterId::new(1) else { return Vec::new() };
        let first = EndpointKey { service: service.clone(), cluster, workload: WorkloadId(0) };
        let all = self.endpoints.range(first..).take_while(|(key, _)| key.service == *service);
        all.filter_map(|(key, endpoint)| Some((key.clone(), endpoint.sum(span)?))).collect()
    }

    /// The host that an endpoint of another cluster has stated to its callers.
    pub fn host(&self, endpoint: &EndpointKey) -> Option<String> {
        self.endpoints.get(endpoint)?.host.clone()
    }

    /// The routes or paths of `service` with traffic in `span`.
    pub fn groups(
        &self,
        service: &ServiceName,
        by: GroupedBy,
        span: &Span,
    ) -> Vec<(String, TrafficCounts)> {
        let all = self.groups_of(service, by);
        all.filter_map(|(key, group)| Some((key.2.clone(), group.sum(span)?))).collect()
    }

    /// The bytes of the IP packets between zones in `span`. The other counts are zero.
    pub fn transfers(&self, span: &Span) -> Vec<(TransferKey, TrafficCounts)> {
        let all = self.transfers.iter();
        all.filter_map(|(key, transfer)| Some((key.clone(), transfer.sum(span)?))).collect()
    }

    /// The calls to `service` in each interval of `span`, by its start.
    pub fn history(&self, service: &ServiceName, span: &Span) -> BTreeMap<u64, TrafficCounts> {
        let mut sums = span.starts().map(|at| (at, CountSum::default())).collect();
        for edge in self.edges_to(service) {
            edge.series(span.resolution).add_to(span, &mut sums);
        }
        sums.into_iter().map(|(at, sum)| (at, sum.finish())).collect()
    }

    /// Whether `service` was called in the last hour.
    pub fn has_service(&self, service: &ServiceName) -> bool {
        self.edges_to(service).next().is_some()
            || self.groups_of(service, GroupedBy::Route).next().is_some()
    }

    /// The number of edges and endpoints.
    pub fn series(&self) -> usize {
        self.edges.len() + self.endpoints.len()
    }

    /// The memory of finished intervals, in bytes.
    pub fn bytes(&self) -> usize {
        self.retention.bytes + self.group_retention.bytes
    }

    /// Records that reports were dropped on their way here.
    pub fn record_missed_reports(&mut self, now: u64) {
        self.missed_at = Some(now);
    }

    /// Whether such reports are missing from `span`.
    pub fn lacks_reports(&self, span: &Span) -> bool {
        self.missed_at >= Some(span.times.start)
    }

    /// Whether edges or endpoints are missing from `span` because they found no room.
    pub fn lacks_series(&self, span: &Span) -> bool {
        self.dropped_at >= Some(span.times.start)
    }

    /// The same for routes and paths.
    pub fn lacks_groups(&self, span: &Span) -> bool {
        self.group_dropped_at >= Some(span.times.start)
    }

    /// The same for the bytes between zones.
    pub fn lacks_transfers(&self, span: &Span) -> bool {
        self.transfer_dropped_at >= Some(span.times.start)
    }

    /// The number of rows that found no room.
    pub fn dropped_rows(&self) -> u64 {
        self.dropped_rows
    }
}

/// The series for `key`, or `None` if it is new and over a limit.
fn tracked<'a, K: Ord>(
    all: &'a mut SeriesMap<K>,
    series_by_owner: &mut HashMap<SpiffeId, usize>,
    limits: SeriesLimits,
    key: K,
    owner: &SpiffeId,
    side: ObservedBy,
) -> Option<&'a mut Tracked> {
    let is_full = all.len() >= limits.series;
    let vacant = match all.entry(key) {
        Entry::Occupied(known) => return Some(known.into_mut()),
        Entry::Vacant(vacant) => vacant,
    };
    let owned = series_by_owner.get(owner).copied().unwrap_or(0);
    if is_full || owned >= limits.per_identity {
        return None;
    }
    series_by_owner.insert(owner.clone(), owned + 1);
    Some(vacant.insert(Box::new(Tracked {
        owner: owner.clone(),
        side,
        fine: CountSeries::default(),
        coarse: CountSeries::default(),
        examples: Vec::new(),
        waiting: BTreeMap::new(),
        timed_out_at: None,
        host: None,
    })))
}

fn add_to_edge(
    edge: &mut Tracked,
    now: u64,
    by: WorkloadId,
    row: &TrafficRow,
    counts: &TrafficCounts,
) {
    match (edge.side, row.key.side) {
        (ObservedBy::Client, ObservedBy::Server) => return,
        // the server's report of the first calls arrived before the client's
        (ObservedBy::Server, ObservedBy::Client) => {
            (edge.fine, edge.coarse, edge.waiting) = Default::default();
            edge.side = ObservedBy::Client;
        }
        _ => {}
    }
    edge.add(now, counts);
    edge.keep_latest(now, by, &row.counts);
}

/// The counts with consistent totals, short reasons, and no examples or waiting requests.
fn without_examples(counts: &TrafficCounts) -> Cow<'_, TrafficCounts> {
    if counts.failures.is_empty()
        && counts.failed_requests == 0
        && counts.shed_requests <= counts.requests
        && counts.waiting == WaitingRequests::default()
    {
        return Cow::Borrowed(counts);
    }
    let (failures, waiting) = Default::default();
    let mut copy = TrafficCounts { failures, waiting, ..counts.clone() };
    copy.failed_requests = copy.failed_requests.min(copy.requests);
    copy.shed_requests = copy.shed_requests.min(copy.requests - copy.failed_requests);
    for failure in &counts.failures {
        copy.add_failure(&short_reason(&failure.reason), failure.count, "");
    }
    Cow::Owned(copy)
}

fn short_reason(reason: &str) -> String {
    bounded_text(&reason[..reason.floor_char_boundary(MAX_REASON)])
}

#[cfg(test)]
mod tests;
