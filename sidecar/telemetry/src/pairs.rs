//! The bounded table behind all metrics by source and destination.

use crate::callers::{CallerCounts, caller_key};
use crate::histogram::{BucketCounts, ISTIO_BYTES, ISTIO_MILLISECONDS, RESPONSE_SECONDS};
use crate::open::{CallerTraffic, LiveCounts};
use crate::pair_slots::{LabeledPair, LabeledPairRef, PairEntry, PairPosition, PairSlots};
use crate::record::{TrafficKind, TrafficParties, TrafficRecord, micros};
use causeway_model::{Locality, ReasonCode};
use causeway_wire::telemetry::{FailureReason, Spill, SpillCounts};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Maximum number of pairs with their own labels. Further ones count as `other`.
pub(crate) const MAX_LABELED_PAIRS: usize = 256;
/// Maximum number of outcomes with their own labels, over all pairs.
pub(crate) const MAX_OUTCOMES: usize = 768;
/// The same for one pair, so that one application cannot use them up.
pub(crate) const MAX_OUTCOMES_PER_PAIR: usize = 32;
/// How long a pair must be idle to be removed from a table that is more than half full.
pub(crate) const IDLE_PAIR_EXPIRY: Duration = Duration::from_secs(600);
/// The label value for everything beyond a limit.
pub(crate) const OTHER: &str = "other";
/// The label value for something that this sidecar does not know.
pub(crate) const UNKNOWN: &str = "unknown";

/// The key with all labels of `parties`.
fn detailed_key<'a>(parties: &TrafficParties<'a>) -> LabeledPairRef<'a> {
    LabeledPairRef {
        side: parties.side,
        protocol: parties.protocol_name(),
        service: parties.known_service(),
        peer: parties.peer_identity(),
        peer_locality: label_locality(parties),
        peer_owner_and_version: parties.peer_owner_and_version(),
    }
}

/// The peer's locality, unless it is too long or has the labels of a missing one.
pub(crate) fn label_locality<'a>(parties: &TrafficParties<'a>) -> Option<&'a Locality> {
    parties.peer_locality.filter(|Locality { region, zone }| {
        region.len().max(zone.len()) <= Locality::MAX_LEN && (region != UNKNOWN || zone != UNKNOWN)
    })
}

/// How a request ended, or whether a connection was accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TrafficOutcome {
    pub(crate) status: Option<u16>,
    pub(crate) grpc_status: Option<u8>,
    pub(crate) failure: Option<FailureReason>,
    /// Whether it stands for all failures, or all successes, beyond the limit.
    pub(crate) is_overflow: bool,
}

/// The histograms that only Istio's metrics need.
#[derive(Clone, Debug, Default)]
pub(crate) struct IstioHistograms {
    pub(crate) duration: BucketCounts,
    pub(crate) request_bytes: BucketCounts,
    pub(crate) response_bytes: BucketCounts,
}

/// How often a pair had one outcome.
#[derive(Clone, Debug)]
pub(crate) struct OutcomeCounts {
    pub(crate) outcome: TrafficOutcome,
    pub(crate) count: u64,
    pub(crate) istio: Option<Box<IstioHistograms>>,
}

/// The counters of one pair.
#[derive(Clone, Debug)]
pub(crate) struct PairCounts {
    pub(crate) key: LabeledPair,
    pub(crate) outcomes: Vec<OutcomeCounts>,
    /// Accepted connections that failed later. Their reasons are a small, fixed set.
    pub(crate) broken: BTreeMap<FailureReason, u64>,
    pub(crate) retries: u64,
    pub(crate) shed: u64,
    pub(crate) spills: SpillCounts,
    pub(crate) response_time: BucketCounts,
    pub(crate) live: Arc<LiveCounts>,
    /// The first expiry check since its last use.
    idle_since: Option<Instant>,
}

impl PairEntry for PairCounts {
    const LIMIT: usize = MAX_LABELED_PAIRS;

    fn new(key: LabeledPair, _: PairPosition) -> Self {
        let (outcomes, broken, spills, response_time, live) = Default::default();
        Self {
            key,
            outcomes,
            broken,
            retries: 0,
            shed: 0,
            spills,
            response_time,
            live,
            idle_since: None,
        }
    }

    fn key(&self) -> &LabeledPair {
        &self.key
    }
}

impl PairCounts {
    /// Counts `outcome`. `used` is the number of outcomes in the table.
    fn count(&mut self, mut outcome: TrafficOutcome, used: &mut usize) -> &mut OutcomeCounts {
        let position = |outcome| self.outcomes.iter().position(|known| known.outcome == outcome);
        let is_full = *used >= MAX_OUTCOMES || self.outcomes.len() >= MAX_OUTCOMES_PER_PAIR;
        let mut at = position(outcome);
        // an accepted connection has no labels to save
        if at.is_none() && is_full && outcome != TrafficOutcome::default() {
            let failure = outcome.failure.map(|_| FailureReason::Mesh(ReasonCode::Other));
            outcome = TrafficOutcome { failure, is_overflow: true, ..TrafficOutcome::default() };
            at = position(outcome);
        }
        let at = at.unwrap_or_else(|| {
            *used += 1;
            self.outcomes.push(OutcomeCounts { outcome, count: 0, istio: None });
            self.outcomes.len() - 1
        });
        self.outcomes[at].count += 1;
        &mut self.outcomes[at]
    }

    /// The number of open connections.
    pub(crate) fn open_connections(&self) -> u64 {
        let opened: u64 = self.outcomes.iter().map(|outcome| outcome.count).sum();
        opened.saturating_sub(self.live.closed.load(Relaxed))
    }
}

/// The counters of all pairs.
#[derive(Debug, Default)]
pub(crate) struct PairTable {
    pairs: PairSlots<PairCounts>,
    /// The totals by caller, of connections and of requests.
    callers: [PairSlots<CallerCounts>; 2],
    outcomes: usize,
    /// Whether requests are also counted in [`IstioHistograms`].
    pub(crate) has_istio_histograms: bool,
}

impl PairTable {
    /// Counts a call in its caller's totals, with its connect time if it was accepted.
    pub(crate) fn begin(
        &mut self,
        parties: &TrafficParties<'_>,
        connect_time: Option<Duration>,
    ) -> Arc<CallerTraffic> {
        let slots = &mut self.callers[usize::from(parties.kind != TrafficKind::Connection)];
        let key = caller_key(parties);
        let is_named = key.peer.is_some() && key.service.is_some();
        let totals = if is_named { slots.get(key) } else { slots.other(key) };
        totals.begin(connect_time)
    }

    /// Counts the end of a call in the totals in which it began.
    pub(crate) fn end(&mut self, record: &TrafficRecord<'_>) {
        let Some((begun, reason)) = record.begun else { return };
        if let Some(totals) = self.callers[usize::from(begun.has_requests)].at(begun.position) {
            totals.end(reason, record.duration);
        }
    }

    /// Counts an accepted connection, and returns the counters for its bytes.
    pub(crate) fn open(
        &mut self,
        parties: &TrafficParties<'_>,
        spill: Option<Spill>,
    ) -> Arc<LiveCounts> {
        let pair = self.pairs.get(detailed_key(parties));
        pair.idle_since = None;
        if parties.kind == TrafficKind::Connection {
            pair.count(TrafficOutcome::default(), &mut self.outcomes);
        }
        if let Some(spill) = spill {
            pair.spills.record(spill, 1);
        }
        Arc::clone(&pair.live)
    }

    /// Counts what [`Self::open`] has not.
    pub(crate) fn record(
        &mut self,
        record: &TrafficRecord<'_>,
        failure: Option<FailureReason>,
        spill: Option<Spill>,
    ) {
        self.end(record);
        let pair = self.pairs.get(detailed_key(&record.parties));
        pair.idle_since = None;
        pair.retries += record.retries();
        if let Some(spill) = spill {
            pair.spills.record(spill, 1);
        }
        pair.live.add_bytes(record.uncounted_bytes());
        let outcome = TrafficOutcome { failure, ..TrafficOutcome::default() };
        match record.parties.kind {
            TrafficKind::Request => {
                pair.response_time.record(&RESPONSE_SECONDS, micros(record.latency()));
                pair.shed += u64::from(record.is_shed());
                let status = record.status;
                let grpc_status = record.grpc_status;
                let outcome = TrafficOutcome { status, grpc_status, ..outcome };
                let counts = pair.count(outcome, &mut self.outcomes);
                if self.has_istio_histograms {
                    let istio = counts.istio.get_or_insert_default();
                    istio.duration.record(&ISTIO_MILLISECONDS, micros(record.duration));
                    istio.request_bytes.record(&ISTIO_BYTES, record.bytes_to_server);
                    istio.response_bytes.record(&ISTIO_BYTES, record.bytes_to_client);
                }
            }
            TrafficKind::Connection if !record.was_opened => {
                pair.count(outcome, &mut self.outcomes);
                pair.live.closed.fetch_add(1, Relaxed);
            }
            TrafficKind::Connection if pair.key.protocol == "tcp" => {
                if let Some(failure) = failure {
                    *pair.broken.entry(failure).or_default() += 1;
                }
            }
            TrafficKind::Connection | TrafficKind::UnusedAttempt => {}
        }
    }

    /// Removes idle pairs if room is getting short. Otherwise they stay, because Prometheus misses
    /// the first increase of a series that reappears.
    pub(crate) fn expire(&mut self, now: Instant) {
        let is_crowded =
            self.labeled_pairs() > MAX_LABELED_PAIRS / 2 || self.outcomes > MAX_OUTCOMES / 2;
        self.pairs.labeled.retain(|_, pair| {
            if Arc::strong_count(&pair.live) > 1 {
                pair.idle_since = None;
            }
            let idle = now.saturating_duration_since(*pair.idle_since.get_or_insert(now));
            let is_expired = is_crowded && idle >= IDLE_PAIR_EXPIRY;
            if is_expired {
                self.outcomes -= pair.outcomes.len();
            }
            !is_expired
        });
    }

    /// The number of pairs with their own labels.
    pub(crate) fn labeled_pairs(&self) -> usize {
        self.pairs.labeled.len()
    }

    /// How often something was counted as `other`.
    pub(crate) fn overflowed(&self) -> u64 {
        self.pairs.overflowed
    }

    /// A copy of all pairs, to encode without the lock.
    pub(crate) fn snapshot(&self) -> Vec<PairCounts> {
        self.pairs.snapshot()
    }

    /// The same for the totals by caller, of either requests or connections.
    pub(crate) fn caller_snapshot(&self, has_requests: bool) -> Vec<CallerCounts> {
        self.callers[usize::from(has_requests)].snapshot()
    }
}
