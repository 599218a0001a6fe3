//! This gateway's own status: why it is not ready, and which trust bundles are in use.

use super::{ClusterReplica, LiveWorkloads, RootId, SiblingGateways, root_id};
use crate::disk::{DiskMonitor, DiskStatus};
use causeway_forwarder::Forwarder;
use causeway_model::{HostPort, Revision};
use causeway_runtime::Drain;
use causeway_wire::peer::GatewayStatus;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// What this gateway reports about itself.
pub struct OwnStatus {
    replica: Arc<ClusterReplica>,
    forwarder: Forwarder,
    drain: Arc<Drain>,
    workloads: Arc<LiveWorkloads>,
    siblings: Arc<SiblingGateways>,
    /// Whether the data directory is writable.
    pub disk: Arc<DiskMonitor>,
    /// External address of the admin API, once it is served.
    pub admin: OnceLock<HostPort>,
    wait_file: Mutex<Option<PathBuf>>,
}

impl OwnStatus {
    pub(super) fn new(
        replica: Arc<ClusterReplica>,
        forwarder: Forwarder,
        drain: Arc<Drain>,
        workloads: Arc<LiveWorkloads>,
        siblings: Arc<SiblingGateways>,
    ) -> Self {
        Self {
            disk: Arc::new(DiskMonitor::new(replica.node.dirs())),
            admin: OnceLock::new(),
            wait_file: Mutex::default(),
            replica,
            forwarder,
            drain,
            workloads,
            siblings,
        }
    }

    /// The file whose deletion this gateway waits for before it accepts connections.
    pub fn wait_file(&self) -> Option<PathBuf> {
        self.wait_file.lock().clone()
    }

    /// Sets the result of [`Self::wait_file`].
    pub fn set_wait_file(&self, file: Option<PathBuf>) {
        *self.wait_file.lock() = file;
    }

    /// Every reason why this gateway is not ready, as `what: why`. Empty if it is ready.
    pub fn readiness_blockers(&self) -> Vec<String> {
        if let Some(file) = self.wait_file() {
            return vec![format!("wait-file: waiting until {} is deleted", file.display())];
        }
        let inputs = ReadinessInputs {
            tables: !self.forwarder.is_ready(),
            stopping: self.drain.is_draining(),
        };
        inputs.blockers(&self.disk.status(), self.replica.registry.status().failure.as_deref())
    }

    /// This gateway's status, as sent to its siblings.
    pub fn report(&self) -> GatewayStatus {
        let catalog = self.replica.catalog();
        let root = root_id(&self.replica.node.own_root());
        let packets = self.forwarder.totals().packets_out;
        let workloads = self.workloads.read();
        GatewayStatus {
            release: causeway_runtime::release::current().to_owned(),
            revision: catalog.revision(),
            root,
            ready: self.readiness_blockers().is_empty(),
            draining: catalog.is_draining(self.replica.node.id()),
            attached: u32::try_from(workloads.attached.len()).unwrap_or(u32::MAX),
            packets,
            up_secs: self.replica.uptime().as_secs(),
            least_bundle: workloads.trust_reports.min_revision(),
            roots: workloads.trust_reports.roots().into_iter().collect(),
            admin: self.admin.get().cloned(),
            unix_time: causeway_runtime::clock::unix_now(),
        }
    }

    /// Whether every live gateway of this cluster and its sidecars have applied the trust bundles
    /// of `revision`.
    pub fn is_trust_applied(&self, now: Instant, revision: Revision) -> bool {
        // A gateway that is cut off from its cluster cannot confirm on its behalf.
        let applied_here = self.replica.registry.status().leader.is_some()
            && self.replica.registry.revision() >= revision;
        let workloads = self.workloads.read();
        let sidecars = workloads
            .trust_reports
            .min_revision()
            .is_none_or(|min_revision| min_revision >= revision);
        applied_here && sidecars && self.siblings.is_trust_applied(now, revision)
    }

    /// The roots that the certificates of this cluster's live gateways and sidecars chain to.
    pub fn roots_in_use(&self, now: Instant) -> BTreeSet<RootId> {
        let own = root_id(&self.replica.node.own_root());
        let workloads = self.workloads.read();
        let siblings = self.siblings.read();
        siblings
            .roots(now)
            .into_iter()
            .chain(workloads.trust_reports.roots())
            .chain([own])
            .collect()
    }
}

/// Startup and shutdown conditions that block readiness.
struct ReadinessInputs {
    /// Still waiting for the tables or the first probe replies.
    tables: bool,
    stopping: bool,
}

impl ReadinessInputs {
    fn blockers(&self, disk: &DiskStatus, registry: Option<&str>) -> Vec<String> {
        let tables = self.tables.then(|| {
            "start: waiting for the forwarding tables and the first probe replies".to_owned()
        });
        let stopping = self.stopping.then(|| "stopping: shutdown was requested".to_owned());
        let disk = disk.failure.as_ref().map(|(cause, _)| format!("disk: {cause}"));
        let registry = registry.map(|cause| format!("registry: {cause}"));
        [tables, stopping, disk, registry].into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn an_unwritable_disk_blocks_readiness_with_its_cause() {
        let fine = ReadinessInputs { tables: false, stopping: false };
        let works = DiskStatus::default();
        assert!(fine.blockers(&works, None).is_empty());
        let cause = "cannot write into /data: No space left on device";
        let full =
            DiskStatus { failure: Some((cause.into(), Instant::now())), ..DiskStatus::default() };
        assert_eq!(fine.blockers(&full, None), [format!("disk: {cause}")]);
        let starting = ReadinessInputs { tables: true, stopping: true };
        let all = starting.blockers(&full, Some("it is damaged"));
        let what: Vec<_> =
            all.iter().filter_map(|why| why.split_once(": ")).map(|(what, _)| what).collect();
        assert_eq!(what, ["start", "stopping", "disk", "registry"]);
    }
}
