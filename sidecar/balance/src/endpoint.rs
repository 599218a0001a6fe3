//! Per-endpoint load balancing statistics.

use crate::endpoint_load::EndpointLoad;
use crate::latency::LatencyEstimate;
use crate::outlier_detection::OutlierDetector;
use crate::{BalancerSettings, LocalityTier};
use std::time::{Duration, Instant};

/// The initial fraction of the weight during slow start.
const SLOW_START_MIN_SHARE: f64 = 0.1;
/// Maximum number of connections by which an endpoint may catch up on others. Enough to compensate
/// for a brief slowdown, but small enough to avoid a burst.
const MAX_CREDIT: f64 = 32.0;
/// A smaller difference between the shares of refused calls is ignored.
const TOLERATED_REFUSALS: f64 = 0.1;
/// The same for client errors, which are more common.
const TOLERATED_CLIENT_ERRORS: f64 = 0.25;

/// The statistics of one endpoint.
#[derive(Debug)]
pub(crate) struct EndpointStats {
    /// Time from the stream header to its acceptance, which may wait 2 ms for the application's
    /// first byte.
    pub(crate) accept: LatencyEstimate,
    /// Time from the client's first byte to the first response byte.
    pub(crate) response: LatencyEstimate,
    /// Connections that are open or opening.
    pub(crate) in_flight: u32,
    /// Connections assigned so far, divided by weight.
    pub(crate) served: f64,
    pub(crate) outlier: OutlierDetector,
    pub(crate) load: EndpointLoad,
    /// The share of recent successes that were client errors.
    pub(crate) client_errors: f64,
    /// The best accept and response latencies of all candidates when it was last selected, in
    /// seconds.
    pub(crate) best: BestLatencies,
    /// When slow start began, if it applies.
    joined: Option<Instant>,
    /// When it was last a candidate.
    pub(crate) seen: Instant,
    /// Whether there was no other candidate then.
    pub(crate) is_only_candidate: bool,
    /// Its tier then, unless it could take no overflow.
    pub(crate) overflow_tier: Option<LocalityTier>,
    pub(crate) policy_digest: Option<[u8; 8]>,
}

impl EndpointStats {
    /// Creates the statistics of a new endpoint. Slow start applies if `others` already exist.
    pub(crate) fn new(now: Instant, others: bool) -> Self {
        Self {
            accept: LatencyEstimate::default(),
            response: LatencyEstimate::default(),
            in_flight: 0,
            served: 0.0,
            client_errors: 0.0,
            outlier: OutlierDetector::default(),
            load: EndpointLoad::default(),
            best: BestLatencies::default(),
            joined: others.then_some(now),
            seen: now,
            is_only_candidate: false,
            overflow_tier: None,
            policy_digest: None,
        }
    }

    /// Restarts slow start and clears the latency estimates.
    pub(crate) fn rejoin(&mut self, now: Instant) {
        self.joined = Some(now);
        self.accept.clear();
        self.response.clear();
    }

    /// The effective weight at `now`, reduced during slow start.
    pub(crate) fn weight(&self, weight: f64, settings: &BalancerSettings, now: Instant) -> f64 {
        if settings.slow_start.is_zero() {
            return weight;
        }
        let Some(joined) = self.joined else {
            return weight;
        };
        let part =
            now.saturating_duration_since(joined).as_secs_f64() / settings.slow_start.as_secs_f64();
        weight * part.clamp(SLOW_START_MIN_SHARE, 1.0)
    }

    /// Limits how far `served` lags behind `max_served`, so that the endpoint does not get a burst.
    pub(crate) fn cap_credit(&mut self, weight: f64, max_served: f64) {
        self.served = self.served.max(max_served - MAX_CREDIT / weight);
    }

    /// The estimated total latency in seconds, given the best latencies of all candidates.
    pub(crate) fn latency(&self, best: BestLatencies, now: Instant) -> f64 {
        self.accept.estimate(best.accept, now) + self.response.estimate(best.response, now)
    }

    /// Whether it turns away no more calls than `other`, so that their speeds are comparable.
    pub(crate) fn answers_like(&self, other: &Self, now: Instant) -> bool {
        self.load.added_refusals(&other.load, now) < TOLERATED_REFUSALS
            && self.client_errors - other.client_errors < TOLERATED_CLIENT_ERRORS
    }

    /// Whether it has no connections and has not been a candidate for `after`.
    pub(crate) fn is_expired(&self, now: Instant, after: Duration) -> bool {
        self.in_flight == 0 && now.saturating_duration_since(self.seen) > after
    }
}

/// The lowest latencies among a set of candidates, in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BestLatencies {
    pub(crate) accept: f64,
    pub(crate) response: f64,
}
