//! The pair table's totals by caller and service.
//!
//! They cannot be summed from the detailed pairs: they never expire, have a limit of their own, and
//! include every accepted attempt, also of hedges and mirrors.

use crate::histogram::{BucketCounts, CONNECT_SECONDS, DURATION_SECONDS};
use crate::open::CallerTraffic;
use crate::pair_slots::{LabeledPair, LabeledPairRef, PairEntry, PairPosition};
use crate::record::{TrafficKind, TrafficParties, micros};
use causeway_model::ReasonCode;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of entries with their own labels, for requests and for connections each. Further
/// ones count as `other`.
pub(crate) const MAX_LABELED_CALLERS: usize = 512;

/// The counters of one caller and service.
#[derive(Clone, Debug)]
pub(crate) struct CallerCounts {
    pub(crate) key: LabeledPair,
    pub(crate) traffic: Arc<CallerTraffic>,
    pub(crate) begun: u64,
    pub(crate) connect_time: BucketCounts,
    pub(crate) duration: BucketCounts,
    /// By the reason for the end, which is one of a small, fixed set.
    pub(crate) outcomes: BTreeMap<ReasonCode, u64>,
}

impl PairEntry for CallerCounts {
    const LIMIT: usize = MAX_LABELED_CALLERS;

    fn new(key: LabeledPair, position: PairPosition) -> Self {
        let (to_mesh, from_mesh, connect_time, duration, outcomes) = Default::default();
        let has_requests = key.has_requests();
        let traffic = Arc::new(CallerTraffic { to_mesh, from_mesh, has_requests, position });
        Self { key, traffic, begun: 0, connect_time, duration, outcomes }
    }

    fn key(&self) -> &LabeledPair {
        &self.key
    }
}

impl CallerCounts {
    pub(crate) fn begin(&mut self, connect_time: Option<Duration>) -> Arc<CallerTraffic> {
        self.begun += 1;
        if let Some(time) = connect_time {
            self.connect_time.record(&CONNECT_SECONDS, micros(time));
        }
        Arc::clone(&self.traffic)
    }

    pub(crate) fn end(&mut self, reason: ReasonCode, duration: Duration) {
        self.duration.record(&DURATION_SECONDS, micros(duration));
        *self.outcomes.entry(reason).or_default() += 1;
    }
}

/// The key of the totals for `parties`. Its peer is the caller on both sides, and its protocol only
/// tells requests from connections.
pub(crate) fn caller_key<'a>(parties: &TrafficParties<'a>) -> LabeledPairRef<'a> {
    let protocol = if parties.kind == TrafficKind::Connection { "tcp" } else { "http" };
    let service = parties.known_service();
    let peer = parties.caller;
    LabeledPairRef { service, peer, ..LabeledPairRef::unnamed(parties.side, protocol) }
}
