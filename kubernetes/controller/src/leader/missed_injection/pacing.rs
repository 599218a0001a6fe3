//! Limits evictions, so that a workload stays available and a broken webhook causes no loop.

use super::detection::{has_ended, phase};
use crate::leader::eviction::is_available;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The delay in seconds each time that replacements have no sidecar either. Then evictions stop.
const RETRY_SECS: [u64; 3] = [15, 120, 900];
/// A repair is over when the owner has had no missed pod for this long.
const FINISHED_AFTER: Duration = Duration::from_secs(60);
/// A pod that still exists this long after its grace period is on a dead node.
const TERMINATION_MARGIN: SignedDuration = SignedDuration::from_secs(60);

/// The evictions among the pods of one owner.
#[derive(Default)]
pub(super) struct RepairProgress {
    /// The UIDs of the missed pods at the last eviction. Any other one is a failed replacement.
    before: Option<BTreeSet<String>>,
    /// The number of pods that the owner had then.
    pub(super) replicas: usize,
    /// The pod that was last reported as the only ready one.
    pub(super) kept: Option<String>,
    failures: usize,
    /// When the last eviction turned out to have failed.
    failed_at: Option<Instant>,
    last_missed: Option<Instant>,
}

impl RepairProgress {
    /// Records which pods are `missed`, and returns whether any may be evicted.
    pub(super) fn is_due(&mut self, missed: &BTreeSet<String>, now: Instant) -> bool {
        self.last_missed = Some(now);
        if self.before.take_if(|before| !missed.is_subset(before)).is_some() {
            self.failed_at = Some(now);
        }
        self.failed_at.is_none_or(|at| {
            RETRY_SECS.get(self.failures).is_some_and(|delay| (now - at).as_secs() >= *delay)
        })
    }

    pub(super) fn record_eviction(&mut self, missed: &BTreeSet<String>) {
        self.failures += usize::from(self.failed_at.take().is_some());
        self.before = Some(missed.clone());
    }

    /// Whether every evicted pod has a replacement. A quota or the webhook may refuse those.
    pub(super) fn is_replaced(&self, replicas: &[Pod]) -> bool {
        live_count(replicas) >= self.replicas
    }

    pub(super) fn is_finished(&self, now: Instant) -> bool {
        self.last_missed.is_none_or(|at| now - at >= FINISHED_AFTER)
    }
}

/// The number of `replicas` that run or are about to.
pub(super) fn live_count(replicas: &[Pod]) -> usize {
    replicas
        .iter()
        .filter(|pod| pod.metadata.deletion_timestamp.is_none() && !has_ended(pod))
        .count()
}

/// Whether evicting `pod` would leave none of `replicas` to serve.
pub(super) fn is_only_available(pod: &Pod, replicas: &[Pod]) -> bool {
    is_available(pod) && replicas.iter().filter(|one| is_available(one)).count() == 1
}

/// The `missed` pods to evict now, given all `replicas` of their owner: those that have not
/// started, or else one, unless an earlier one is still being replaced.
pub(super) fn next_evictions<'a>(
    mut missed: Vec<&'a Pod>,
    replicas: &[Pod],
    now: Timestamp,
) -> Vec<&'a Pod> {
    missed.retain(|pod| pod.metadata.deletion_timestamp.is_none());
    let pending: Vec<_> = missed.extract_if(.., |pod| phase(pod) == Some("Pending")).collect();
    if !pending.is_empty() {
        return pending;
    }
    let next = missed.iter().copied().min_by_key(|pod| is_available(pod));
    let Some(next) = next else { return pending };
    let is_in_progress = |pod: &Pod| match &pod.metadata.deletion_timestamp {
        Some(deadline) => now.duration_since(deadline.0) < TERMINATION_MARGIN,
        None => {
            pod.creation_timestamp() > next.creation_timestamp()
                && !(is_available(pod) || has_ended(pod) || missed.contains(&pod))
        }
    };
    if replicas.iter().any(is_in_progress) { Vec::new() } else { vec![next] }
}
