//! The latest status of each sidecar, and the last one of those that were lost.

use causeway_model::{SpiffeId, WorkloadId};
use causeway_runtime::clock::unix_now;
use causeway_wire::telemetry::{STATUS_INTERVAL, SidecarStatus, bounded_text};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A status that is not renewed for this long is dropped.
const STATUS_TTL: Duration = Duration::from_secs(30);
/// Maximum number of sidecars whose status is kept.
const MAX_STATUSES: usize = 65_536;
/// How long a lost sidecar is reported, unless it returns or is replaced.
const LOST_TTL: Duration = Duration::from_secs(600);
/// Maximum number of lost sidecars.
const MAX_LOST: usize = 100;
/// A loss is noticed within this time, in which a replacement may already have started.
const DETECTION_TIME: Duration = Duration::from_millis(1500);

/// The latest status of a sidecar.
#[derive(Debug)]
pub struct ReportedStatus {
    /// Its identity.
    pub identity: SpiffeId,
    /// When it arrived.
    pub at: Instant,
    /// When the sidecar's first status arrived.
    first_at: Instant,
    /// Seconds by which the sidecar's clock was ahead.
    pub clock_offset: i64,
    /// The status.
    pub status: SidecarStatus,
}

/// A sidecar that went silent without deregistering, and has not been replaced.
#[derive(Clone, Debug)]
pub struct LostSidecar {
    /// Its workload.
    pub workload: WorkloadId,
    /// When that was noticed.
    pub since: Instant,
    /// Its last status.
    pub reported: Arc<ReportedStatus>,
}

/// The statuses of a cluster's sidecars.
#[derive(Debug, Default)]
pub struct SidecarStatuses {
    /// Includes the sidecars that have just stopped.
    pub latest: BTreeMap<WorkloadId, Arc<ReportedStatus>>,
    /// Those that were attached to this gateway, oldest first.
    pub lost: Vec<LostSidecar>,
    /// When the newest sidecar of each identity first reported, if that was recently.
    started: BTreeMap<SpiffeId, Instant>,
}

impl SidecarStatuses {
    pub(super) fn set(
        &mut self,
        at: Instant,
        workload: WorkloadId,
        identity: SpiffeId,
        mut status: SidecarStatus,
    ) {
        let problems = status.problems.iter_mut().flat_map(|problem| {
            problem.reason.unknown_mut().into_iter().chain([&mut problem.text])
        });
        for text in problems.chain([&mut status.host, &mut status.log_filter]) {
            *text = bounded_text(text);
        }
        let clock_offset = i64::try_from(status.unix_time)
            .map_or(i64::MAX, |theirs| theirs.saturating_sub_unsigned(unix_now()));
        let first_at = self.latest.get(&workload).map(|known| known.first_at);
        let replaces =
            |lost: &LostSidecar| first_at.is_none() && lost.reported.identity == identity;
        let returned = self.lost.iter().position(|lost| lost.workload == workload);
        if let Some(index) = returned.or_else(|| self.lost.iter().position(replaces)) {
            self.lost.remove(index);
        }
        if self.latest.len() < MAX_STATUSES || first_at.is_some() {
            if first_at.is_none() {
                self.started.insert(identity.clone(), at);
            }
            let first_at = first_at.unwrap_or(at);
            let reported = ReportedStatus { identity, at, first_at, clock_offset, status };
            self.latest.insert(workload, Arc::new(reported));
        }
    }

    /// Records that `workload` disappeared without deregistering.
    pub(crate) fn mark_lost(&mut self, since: Instant, workload: WorkloadId) {
        self.lost.retain(|lost| lost.workload != workload);
        let Some(reported) = self.latest.get(&workload).cloned() else { return };
        let is_replacement = |&first_at: &Instant| {
            // replicas that start together do not replace each other
            first_at > reported.at.max(reported.first_at + STATUS_INTERVAL)
                && first_at + DETECTION_TIME > since
        };
        let is_replaced = self.started.get(&reported.identity).is_some_and(is_replacement);
        if self.lost.len() < MAX_LOST && !is_replaced {
            self.lost.push(LostSidecar { workload, since, reported });
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.latest.retain(|_, reported| now < reported.at + STATUS_TTL);
        self.started.retain(|_, at| now < *at + DETECTION_TIME);
        self.lost.retain(|lost| now < lost.since + LOST_TTL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_is_lost_until_it_returns_or_is_replaced() {
        let mut all = SidecarStatuses::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let report = |all: &mut SidecarStatuses, seconds, id| {
            let identity = "spiffe://iad.mesh/ns/shop/sa/pay".parse().unwrap();
            all.set(at(seconds), WorkloadId(id), identity, SidecarStatus::default());
            all.lost.len()
        };
        (1..=3).for_each(|id| assert_eq!(report(&mut all, 0, id), 0));
        (1..=2).for_each(|id| all.mark_lost(at(4), WorkloadId(id)));
        assert_eq!([3, 2, 4].map(|id| report(&mut all, 5, id)), [2, 1, 0]);
        report(&mut all, 9, 5);
        all.mark_lost(at(10), WorkloadId(3));
        assert!(all.lost.is_empty(), "it was restarted before the loss was noticed");
    }
}
