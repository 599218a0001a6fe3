//! The bounded table behind the metrics by caller and service.
//!
//! Its totals cannot be summed from the pairs: they never expire, have a limit of their own, and
//! include every accepted attempt, also of hedges and mirrors.

use crate::histogram::{BucketCounts, CONNECT_SECONDS, DURATION_SECONDS};
use crate::open::CallerTraffic;
use crate::record::{TrafficKind, TrafficParties, TrafficRecord, micros};
use causeway_model::{ServiceName, SpiffeId};
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of entries with their own labels, for requests and for connections each. Further
/// ones count as `other`.
pub(crate) const MAX_LABELED_CALLERS: usize = 512;

/// The counters of one caller and service.
#[derive(Clone, Debug)]
pub(crate) struct CallerCounts {
    pub(crate) traffic: Arc<CallerTraffic>,
    pub(crate) begun: u64,
    pub(crate) connect_time: BucketCounts,
    pub(crate) duration: BucketCounts,
    /// By the reason for the end, which is one of a small, fixed set.
    pub(crate) outcomes: BTreeMap<&'static str, u64>,
}

/// The counters of all callers.
#[derive(Debug, Default)]
pub(crate) struct CallerTable {
    pub(crate) entries: Vec<CallerCounts>,
    /// Positions by the hash of their names, so that a lookup needs no owned key.
    positions: FxHashMap<u64, Vec<usize>>,
    /// The number of labeled entries for connections and for requests.
    labeled: [usize; 2],
}

impl CallerTable {
    /// Counts a call, with its connect time if it was accepted.
    pub(crate) fn begin(
        &mut self,
        parties: &TrafficParties<'_>,
        connect_time: Option<Duration>,
    ) -> Arc<CallerTraffic> {
        let at = self.position(parties, parties.caller.zip(parties.known_service()));
        let entry = &mut self.entries[at];
        entry.begun += 1;
        if let Some(time) = connect_time {
            entry.connect_time.record(&CONNECT_SECONDS, micros(time));
        }
        Arc::clone(&entry.traffic)
    }

    /// Counts the end of a call.
    pub(crate) fn record(&mut self, record: &TrafficRecord<'_>) {
        if let Some((traffic, reason)) = record.begun
            && let Some(entry) = self.entries.get_mut(traffic.at)
        {
            entry.duration.record(&DURATION_SECONDS, micros(record.duration));
            *entry.outcomes.entry(reason).or_default() += 1;
        }
    }

    fn position(
        &mut self,
        parties: &TrafficParties<'_>,
        names: Option<(&SpiffeId, &ServiceName)>,
    ) -> usize {
        let (side, has_requests) = (parties.side, parties.kind != TrafficKind::Connection);
        let is_match = |at: &&usize| {
            let known = &self.entries[**at].traffic;
            (known.side, known.has_requests) == (side, has_requests)
                && known.names.as_ref().map(|(caller, service)| (caller, service)) == names
        };
        let hash = FxBuildHasher.hash_one(names);
        if let Some(at) = self.positions.get(&hash).into_iter().flatten().find(is_match) {
            return *at;
        }
        match (names, &mut self.labeled[usize::from(has_requests)]) {
            (Some(_), &mut MAX_LABELED_CALLERS) => return self.position(parties, None),
            (Some(_), labeled) => *labeled += 1,
            (None, _) => {}
        }
        let names = names.map(|(caller, service)| (caller.clone(), service.clone()));
        let (to_mesh, from_mesh, connect_time, duration, outcomes) = Default::default();
        let at = self.entries.len();
        let traffic = Arc::new(CallerTraffic { to_mesh, from_mesh, side, has_requests, names, at });
        self.entries.push(CallerCounts { traffic, begun: 0, connect_time, duration, outcomes });
        self.positions.entry(hash).or_default().push(at);
        at
    }
}
