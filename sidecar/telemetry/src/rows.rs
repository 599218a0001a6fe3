//! The counts since the last report to a gateway.

use crate::open::LiveCounts;
use crate::record::{TrafficKind, TrafficParties, TrafficRecord};
use crate::waiting;
use causeway_model::{ClusterId, Protocol, ServiceName, SpiffeId, WorkloadId};
use causeway_wire::telemetry::details::PeerRow;
use causeway_wire::telemetry::{
    FailureReason, MAX_ROWS, ObservedBy, Spill, TrafficCounts, TrafficKey, TrafficRow,
};
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::BuildHasher;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

/// The number of rows from which new ones no longer name an endpoint or a caller. The rest is left
/// for the totals of services.
pub(crate) const MAX_DETAILED_ROWS: usize = MAX_ROWS * 3 / 4;
/// Maximum number of rows for services that are not in the registry.
pub(crate) const MAX_UNKNOWN_ROWS: usize = 32;

/// A borrowed [`TrafficKey`].
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct BorrowedRowKey<'a> {
    side: ObservedBy,
    service: &'a ServiceName,
    caller: Option<&'a SpiffeId>,
    peer_cluster: Option<ClusterId>,
    endpoint: Option<WorkloadId>,
}

impl<'a> BorrowedRowKey<'a> {
    /// `None` if the traffic is not reported.
    fn of(parties: &TrafficParties<'a>) -> Option<Self> {
        let (peer_cluster, endpoint) = parties.peer.unzip();
        let side = parties.side;
        let service = parties.reported_service()?;
        let (caller, endpoint) = match side {
            ObservedBy::Client => (None, endpoint),
            ObservedBy::Server => (parties.caller, None),
        };
        Some(Self { side, service, caller, peer_cluster, endpoint })
    }

    fn borrow(key: &'a TrafficKey) -> Self {
        let &TrafficKey { side, ref service, ref caller, peer_cluster, endpoint } = key;
        Self { side, service, caller: caller.as_ref(), peer_cluster, endpoint }
    }

    fn into_owned(self) -> TrafficKey {
        let Self { side, service, caller, peer_cluster, endpoint } = self;
        let service = service.clone();
        let caller = caller.cloned();
        TrafficKey { side, service, caller, peer_cluster, endpoint }
    }
}

#[derive(Debug)]
struct PendingRow {
    key: TrafficKey,
    counts: TrafficCounts,
    /// Bytes of open connections since the last report.
    live: Arc<LiveCounts>,
    is_known_service: bool,
    /// The host of an endpoint in another cluster, until it is reported.
    host: String,
}

/// The rows of the next report.
#[derive(Debug, Default)]
pub(crate) struct RowTable {
    /// By the hash of their key, so that a lookup needs no owned key.
    rows: FxHashMap<u64, PendingRow>,
    unknown_rows: usize,
    /// Requests and connections that found no room.
    pub(crate) skipped: u64,
}

impl RowTable {
    fn get(&mut self, parties: &TrafficParties<'_>) -> Option<&mut PendingRow> {
        let is_known_service = parties.is_known_service;
        let mut key = BorrowedRowKey::of(parties)?;
        let mut hash = FxBuildHasher.hash_one(key);
        if self.rows.len() >= MAX_DETAILED_ROWS && !self.rows.contains_key(&hash) {
            key = BorrowedRowKey { caller: None, endpoint: None, ..key };
            hash = FxBuildHasher.hash_one(key);
        }
        let has_room = self.rows.len() < MAX_ROWS
            && (is_known_service || self.unknown_rows < MAX_UNKNOWN_ROWS);
        let row = if has_room {
            Some(self.rows.entry(hash).or_insert_with(|| {
                self.unknown_rows += usize::from(!is_known_service);
                let (counts, live, host) = Default::default();
                PendingRow { key: key.into_owned(), counts, live, is_known_service, host }
            }))
        } else {
            self.rows.get_mut(&hash)
        };
        let row = row.filter(|row| BorrowedRowKey::borrow(&row.key) == key);
        self.skipped += u64::from(row.is_none());
        let row = row?;
        if let Some(peer) = parties.peer_description
            && row.host.is_empty()
            && key.endpoint.is_some()
            && !parties.is_within_cluster()
        {
            row.host.clone_from(&peer.host);
        }
        Some(row)
    }

    /// Counts an accepted connection, and returns the counters for its bytes.
    pub(crate) fn open(
        &mut self,
        parties: &TrafficParties<'_>,
        spill: Option<Spill>,
    ) -> Option<Arc<LiveCounts>> {
        let row = self.get(parties)?;
        row.counts.connections += u64::from(parties.kind == TrafficKind::Connection);
        if let Some(spill) = spill {
            row.counts.spills.record(spill, 1);
        }
        Some(Arc::clone(&row.live))
    }

    /// Counts what [`Self::open`] has not.
    pub(crate) fn record(
        &mut self,
        record: &TrafficRecord<'_>,
        failure: Option<FailureReason>,
        spill: Option<Spill>,
    ) {
        let Some(PendingRow { counts, .. }) = self.get(&record.parties) else { return };
        let [to_server, to_client] = record.uncounted_bytes();
        counts.bytes_to_server += to_server;
        counts.bytes_to_client += to_client;
        counts.retries += record.retries();
        if let Some(spill) = spill {
            counts.spills.record(spill, 1);
        }
        match record.parties.kind {
            TrafficKind::Request => {
                counts.requests += 1;
                counts.failed_requests += u64::from(failure.is_some());
                counts.shed_requests += u64::from(record.is_shed());
                counts.latency.record(record.service_time());
            }
            TrafficKind::Connection
                if record.was_opened && record.parties.protocol == Protocol::Udp =>
            {
                return;
            }
            TrafficKind::Connection => {
                counts.connections += u64::from(!record.was_opened);
                counts.failed_connections += u64::from(failure.is_some());
            }
            TrafficKind::UnusedAttempt => return,
        }
        if let Some(failure) = failure {
            counts.add_failure(&failure.to_string(), 1, &example(record));
        }
    }

    /// The waiting requests, and the hosts of the endpoints that were used since the last call.
    pub(crate) fn take_peers(&mut self, now: Instant) -> Vec<PeerRow> {
        let peers = self.rows.values_mut().filter_map(|row| {
            let waiting = waiting::summarize(&row.live, now);
            let host = mem::take(&mut row.host);
            (waiting.count > 0 || !host.is_empty()).then(|| PeerRow {
                key: row.key.clone(),
                waiting,
                host,
            })
        });
        peers.collect()
    }

    /// Returns and resets the counts. Rows without traffic or open connections are removed.
    pub(crate) fn take(&mut self) -> Vec<TrafficRow> {
        let mut taken = Vec::new();
        self.rows.retain(|_, row| {
            // checked first, so that the last bytes of a connection that closes now are not lost
            let is_open = Arc::get_mut(&mut row.live).is_none();
            let mut counts = mem::take(&mut row.counts);
            counts.bytes_to_server += row.live.to_server.swap(0, SeqCst);
            counts.bytes_to_client += row.live.to_client.swap(0, SeqCst);
            let is_used = counts != TrafficCounts::default();
            if is_used {
                taken.push(TrafficRow { key: row.key.clone(), counts });
            }
            is_open || is_used && row.is_known_service
        });
        self.unknown_rows = self.rows.values().filter(|row| !row.is_known_service).count();
        taken
    }
}

/// The detail of a failure, or else the method and path.
fn example(record: &TrafficRecord<'_>) -> String {
    match (record.detail, record.method) {
        ("", Some(method)) => format!("{method} {}", record.path.unwrap_or_default()),
        (detail, _) => detail.to_owned(),
    }
}
