//! Tracks whether a process is ready for work, and what it is waiting for.
//!
//! Each precondition holds a guard until it is met. Reporting readiness over HTTP or to systemd
//! happens elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The preconditions for a process's readiness. Clones share the same state.
///
/// The process is ready while nothing blocks, so take the guards before starting the telemetry
/// server.
#[derive(Clone, Debug)]
pub struct Readiness {
    state: Arc<watch::Sender<ReadinessState>>,
}

#[derive(Debug, Default)]
struct ReadinessState {
    next: u64,
    blocked: BTreeMap<u64, String>,
    failed: BTreeMap<String, String>,
}

impl ReadinessState {
    fn is_ready(&self) -> bool {
        self.blocked.is_empty() && self.failed.is_empty()
    }
}

/// A readiness precondition. Dropping it marks it as met, or as failed during a panic.
#[derive(Debug)]
#[must_use = "dropping the guard marks it ready"]
pub struct ReadyGuard {
    state: Arc<watch::Sender<ReadinessState>>,
    id: u64,
}

impl Default for Readiness {
    fn default() -> Self {
        Self::new()
    }
}

impl Readiness {
    /// Creates a state with no preconditions.
    pub fn new() -> Self {
        Self { state: Arc::new(watch::Sender::new(ReadinessState::default())) }
    }

    /// Blocks readiness until the guard is dropped.
    pub fn block(&self, name: impl Into<String>) -> ReadyGuard {
        let mut id = 0;
        self.state.send_modify(|state| {
            id = state.next;
            state.next += 1;
            state.blocked.insert(id, name.into());
        });
        ReadyGuard { state: self.state.clone(), id }
    }

    /// Marks `name` as failed until [`Readiness::recover`] is called for it. A later reason
    /// replaces an earlier one.
    pub fn fail(&self, name: impl Into<String>, why: impl Into<String>) {
        self.state.send_modify(|state| drop(state.failed.insert(name.into(), why.into())));
    }

    /// Clears a failure set by [`Readiness::fail`].
    pub fn recover(&self, name: &str) {
        self.state.send_if_modified(|state| state.failed.remove(name).is_some());
    }

    /// Whether nothing is blocking or has failed.
    pub fn is_ready(&self) -> bool {
        self.state.borrow().is_ready()
    }

    /// The unmet preconditions, oldest first, followed by failures as `name: why`.
    pub fn pending(&self) -> Vec<String> {
        let state = self.state.borrow();
        let failed = state.failed.iter().map(|(name, why)| format!("{name}: {why}"));
        state.blocked.values().cloned().chain(failed).collect()
    }

    /// Resolves when the process is ready.
    pub fn wait(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut changes = self.state.subscribe();
        let state = self.state.clone();
        async move {
            // cannot fail: `state` keeps the sender alive
            let _ = changes.wait_for(ReadinessState::is_ready).await;
            drop(state);
        }
    }
}

impl Drop for ReadyGuard {
    fn drop(&mut self) {
        self.state.send_modify(|state| {
            if let Some(name) = state.blocked.remove(&self.id)
                && std::thread::panicking()
            {
                state.failed.insert(name, "panicked".to_owned());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn it_is_ready_once_every_guard_is_dropped() {
        let readiness = Readiness::new();
        assert!(readiness.is_ready());
        let tables = readiness.block("tables");
        let probes = readiness.block("first round of probes");
        assert_eq!(readiness.pending(), ["tables", "first round of probes"]);
        let waiting = tokio::spawn(readiness.wait());
        drop(tables);
        assert!(!readiness.is_ready());
        drop(probes);
        tokio::time::timeout(Duration::from_secs(10), waiting).await.unwrap().unwrap();
        assert!(readiness.is_ready());
    }

    #[test]
    fn a_failure_reports_why_and_may_recover() {
        let readiness = Readiness::new();
        readiness.fail("registry", "the disk is full");
        assert_eq!(readiness.pending(), ["registry: the disk is full"]);
        assert!(!readiness.is_ready());
        readiness.recover("registry");
        assert!(readiness.is_ready());
    }

    #[test]
    fn a_guard_dropped_by_a_panic_does_not_mark_ready() {
        let readiness = Readiness::new();
        let guard = readiness.block("tables");
        std::thread::spawn(move || {
            let _guard = guard;
            panic!("boom");
        })
        .join()
        .unwrap_err();
        assert_eq!(readiness.pending(), ["tables: panicked"]);
    }
}
