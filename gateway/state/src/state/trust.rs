//! Tracks which trust bundles and roots this gateway's sidecars use. Root rotation waits on this.

use causeway_model::{Revision, WorkloadId};
use causeway_wire::control::TrustReport;
use std::collections::{BTreeMap, BTreeSet};

/// The first bytes of a root's fingerprint.
pub type RootId = [u8; 8];

/// The first bytes of `fingerprint`.
pub fn root_id(fingerprint: &[u8; 32]) -> RootId {
    let [a, b, c, d, e, f, g, h, ..] = *fingerprint;
    [a, b, c, d, e, f, g, h]
}

/// The latest trust report of each attached sidecar.
#[derive(Debug, Default)]
pub(crate) struct TrustReports {
    reports: BTreeMap<WorkloadId, ReportedTrust>,
    /// How many sidecars have made each report.
    counts: BTreeMap<ReportedTrust, usize>,
}

/// The default stands for a sidecar that has not reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct ReportedTrust {
    bundles: Revision,
    root: Option<RootId>,
}

impl TrustReports {
    /// Adds a sidecar that has not reported yet.
    pub(super) fn open(&mut self, workload: WorkloadId) {
        if !self.reports.contains_key(&workload) {
            self.insert(workload, ReportedTrust::default());
        }
    }

    /// Removes a sidecar.
    pub(super) fn close(&mut self, workload: WorkloadId) {
        let Some(report) = self.reports.remove(&workload) else { return };
        match self.counts.get_mut(&report) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.counts.remove(&report),
        }
    }

    pub(super) fn report(
        &mut self,
        workload: WorkloadId,
        TrustReport { bundles, root }: TrustReport,
    ) {
        if self.reports.contains_key(&workload) {
            self.close(workload);
            self.insert(workload, ReportedTrust { bundles, root: Some(root) });
        }
    }

    fn insert(&mut self, workload: WorkloadId, report: ReportedTrust) {
        self.reports.insert(workload, report);
        *self.counts.entry(report).or_default() += 1;
    }

    /// The oldest bundle revision of any sidecar, counting 0 for one that has not reported. `None`
    /// if there are no sidecars.
    pub(super) fn min_revision(&self) -> Option<Revision> {
        self.counts.keys().next().map(|report| report.bundles)
    }

    /// The roots that their certificates chain to.
    pub(super) fn roots(&self) -> BTreeSet<RootId> {
        self.counts.keys().filter_map(|report| report.root).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_without_a_report_blocks_a_rotation() {
        let mut reports = TrustReports::default();
        assert_eq!(reports.min_revision(), None);
        let report = |bundles, root| TrustReport { bundles: Revision(bundles), root: [root; 8] };
        reports.open(WorkloadId(1));
        reports.open(WorkloadId(2));
        reports.report(WorkloadId(1), report(5, 1));
        reports.report(WorkloadId(9), report(1, 9));
        assert_eq!(reports.min_revision(), Some(Revision(0)));
        reports.report(WorkloadId(2), report(4, 2));
        assert_eq!(reports.min_revision(), Some(Revision(4)));
        assert_eq!(reports.roots(), [[1; 8], [2; 8]].into());
        reports.open(WorkloadId(2));
        reports.close(WorkloadId(1));
        assert_eq!((reports.min_revision(), reports.roots()), (Some(Revision(4)), [[2; 8]].into()));
    }
}
