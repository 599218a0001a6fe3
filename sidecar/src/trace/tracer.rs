//! Decides which spans are exported.

use super::RecordTrace;
use crate::quota::PerSecondQuota;
use causeway_model::{ClusterId, WorkloadId};
use causeway_otlp::{Sampler, SpanSender};
use causeway_transport::Overlay;
use prometheus_client::metrics::counter::Counter;
use std::fmt;
use std::time::{Duration, Instant};

/// Maximum spans per second of failed or slow requests that head sampling did not choose.
const MAX_EXTRA_SPANS: u32 = 100;

/// What a sidecar with an OTLP endpoint needs to export spans.
pub(crate) struct Tracer {
    pub(crate) sampler: Sampler,
    pub(crate) spans: SpanSender,
    /// The sidecar's cluster.
    pub(crate) cluster: ClusterId,
    pub(crate) overlay: Overlay,
    /// Limits the spans of failed and slow requests.
    pub(crate) extra: PerSecondQuota,
    /// Counts the spans over that limit.
    pub(crate) skipped: Counter,
}

impl Tracer {
    /// Why the span of a request that ended at `now` is exported, if it is.
    pub(crate) fn select(
        &self,
        trace: &RecordTrace,
        is_failed: bool,
        latency: Duration,
        now: Instant,
    ) -> Option<&'static str> {
        let cause = match (trace.is_sampled, is_failed) {
            (true, _) => return Some("sampled"),
            (false, true) => "failed",
            (false, false) if self.sampler.is_slow(latency) => "slow",
            (false, false) => return None,
        };
        if self.extra.admit(MAX_EXTRA_SPANS, now) {
            return Some(cause);
        }
        self.skipped.inc();
        None
    }

    /// `direct` or `gateway`: how packets to a peer travel now.
    pub(crate) fn path_to(&self, (cluster, peer): (ClusterId, WorkloadId)) -> &'static str {
        if cluster == self.cluster && self.overlay.is_direct(peer) { "direct" } else { "gateway" }
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracer").finish_non_exhaustive()
    }
}
