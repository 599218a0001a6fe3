//! Tracks which trust bundles and roots this gateway's sidecars use. Root rotation waits on this.

use super::GatewayState;
use crate::sibling_status::SiblingStatuses;
use causeway_model::{Revision, WorkloadId};
use causeway_wire::control::TrustReport;
use causeway_wire::peer::GatewayStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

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

    fn report(&mut self, workload: WorkloadId, report: TrustReport) {
        if let Some(last) = self.0.get_mut(&workload) {
            *last = Some(report);
        }
    }

    /// The oldest bundle revision of any sidecar, counting 0 for one that has not reported. `None`
    /// if there are no sidecars.
    fn min_revision(&self) -> Option<Revision> {
        self.0
            .values()
            .map(|report| report.as_ref().map_or(Revision(0), |report| report.bundles))
            .min()
    }

    /// The roots that their certificates chain to.
    fn roots(&self) -> BTreeSet<RootId> {
        self.0.values().flatten().map(|report| report.root).collect()
    }
}

impl GatewayState {
    /// Records a sidecar's trust report.
    pub fn record_trust_report(&self, workload: WorkloadId, report: TrustReport) {
        self.soft().trust_reports.report(workload, report);
    }

    /// This gateway's status, as sent to its siblings.
    pub fn own_status(&self) -> GatewayStatus {
        let catalog = self.catalog();
        let root = root_id(&self.node.own_root());
        let packets = self.forwarder.totals().packets_out;
        let soft = self.soft();
        GatewayStatus {
            release: env!("CARGO_PKG_VERSION").to_owned(),
            revision: catalog.revision(),
            root,
            ready: self.readiness_blockers().is_empty(),
            draining: catalog.is_draining(self.node.id()),
            attached: u32::try_from(soft.attached.len()).unwrap_or(u32::MAX),
            packets,
            up_secs: self.uptime().as_secs(),
            least_bundle: soft.trust_reports.min_revision(),
            roots: soft.trust_reports.roots().into_iter().collect(),
            admin: self.admin.get().cloned(),
            unix_time: causeway_runtime::clock::unix_now(),
        }
    }

    /// Whether every live gateway of this cluster and its sidecars have applied the trust bundles
    /// of `revision`.
    pub fn is_trust_applied(&self, now: Instant, revision: Revision) -> bool {
        // A gateway that is cut off from its cluster cannot confirm on its behalf.
        let applied_here =
            self.registry.status().leader.is_some() && self.registry.revision() >= revision;
        let own = self.node.id();
        let soft = self.soft();
        let others = soft.members.iter().copied().filter(|node| *node != own).collect();
        let sidecars =
            soft.trust_reports.min_revision().is_none_or(|min_revision| min_revision >= revision);
        applied_here && sidecars && soft.siblings.is_trust_applied(now, revision, &others)
    }

    /// The roots that the certificates of this cluster's live gateways and sidecars chain to.
    pub fn roots_in_use(&self, now: Instant) -> BTreeSet<RootId> {
        let own = root_id(&self.node.own_root());
        let soft = self.soft();
        let siblings: &SiblingStatuses = &soft.siblings;
        siblings.roots(now).into_iter().chain(soft.trust_reports.roots()).chain([own]).collect()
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
