//! The parts of a sidecar's status that its data path knows.

use causeway_model::ReasonCode;
use causeway_wire::telemetry::{
    MAX_PEER_PATHS, MAX_PROBLEMS, SidecarProblem, SidecarStatus, bounded_text,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use tokio::sync::Notify;

type StatusSource = Box<dyn Fn(&mut SidecarStatus) + Send + Sync>;

#[derive(Default)]
pub(crate) struct DataPathStatus {
    pub(crate) source: OnceLock<StatusSource>,
    problems: Mutex<BTreeMap<ReasonCode, Vec<SidecarProblem>>>,
    /// Notified when a problem starts or ends.
    pub(crate) changed: Notify,
}

impl DataPathStatus {
    pub(crate) fn set_problems(&self, reason: ReasonCode, mut problems: Vec<SidecarProblem>) {
        problems.sort_by(|a, b| a.service.cmp(&b.service));
        problems.truncate(MAX_PROBLEMS);
        problems.iter_mut().for_each(|problem| problem.text = bounded_text(&problem.text));
        let mut all = self.problems.lock();
        let known = all.entry(reason).or_default();
        // texts contain measured values, so a new text waits for the next status
        if !known.iter().map(|old| &old.service).eq(problems.iter().map(|new| &new.service)) {
            self.changed.notify_one();
        }
        *known = problems;
    }

    /// The current status, within the limits of the wire format.
    pub(crate) fn current(&self) -> SidecarStatus {
        let mut status = SidecarStatus::default();
        if let Some(source) = self.source.get() {
            source(&mut status);
        }
        let problems = self.problems.lock();
        status.problems.extend(problems.values().flatten().cloned());
        status.problems.truncate(MAX_PROBLEMS);
        status.paths.truncate(MAX_PEER_PATHS);
        status
    }
}
