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
pub(crate) struct TrustReports(BTreeMap<WorkloadId, Option<TrustReport>>);

impl TrustReports {
    /// Adds a sidecar that has not reported yet.
    pub(super) fn open(&mut self, workload: WorkloadId) {
        self.0.entry(workload).or_default();
    }

    /// Removes a sidecar.
    pub(super) fn close(&mut self, workload: WorkloadId) {
        self.0.remove(&workload);
    }

    pub(super) fn report(&mut self, workload: WorkloadId, report: TrustReport) {
        if let Some(last) = self.0.get_mut(&workload) {
            *last = Some(report);
        }
    }

    /// The oldest bundle revision of any sidecar, counting 0 for one that has not reported. `None`
    /// if there are no sidecars.
    pub(super) fn min_revision(&self) -> Option<Revision> {
        self.0
            .values()
            .map(|report| report.as_ref().map_or(Revision(0), |report| report.bundles))
            .min()
    }

    /// The roots that their certificates chain to.
    pub(super) fn roots(&self) -> BTreeSet<RootId> {
        self.0.values().flatten().map(|report| report.root).collect()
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
