//! Reasons why this gateway is not ready.

use super::GatewayState;
use crate::disk::DiskStatus;

impl GatewayState {
    /// Every reason why this gateway is not ready, as `what: why`. Empty if it is ready.
    pub fn readiness_blockers(&self) -> Vec<String> {
        let inputs = ReadinessInputs {
            tables: !self.forwarder.is_ready(),
            stopping: self.drain.is_draining(),
        };
        inputs.blockers(&self.disk.status(), self.registry.status().failure.as_deref())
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
        let (fine, works) =
            (ReadinessInputs { tables: false, stopping: false }, DiskStatus::default());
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
