//! The services that a platform controller assigned to this workload, as received from gateways.

use causeway_model::NodeId;
use causeway_wire::control::Assigned;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;

/// The latest assignment.
#[derive(Debug)]
pub(super) struct AssignmentCache {
    current: watch::Sender<Option<Arc<Assigned>>>,
    /// The gateway that sent it, while its session is open.
    source: Mutex<Option<NodeId>>,
}

impl AssignmentCache {
    /// Starts with the saved assignment, which any update replaces.
    pub(super) fn new(current: Option<Arc<Assigned>>) -> Self {
        Self { current: watch::Sender::new(current), source: Mutex::default() }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Option<Arc<Assigned>>> {
        self.current.subscribe()
    }

    pub(super) fn current(&self) -> Option<Arc<Assigned>> {
        self.current.borrow().clone()
    }

    /// Applies an update from `node` and returns whether it changed anything. One gateway's
    /// controller may lag behind another's, so an older revision is accepted only from the current
    /// source or after that source is gone.
    pub(super) fn update(&self, node: NodeId, received: Assigned) -> bool {
        let mut source = self.source.lock();
        let stale = self
            .current
            .borrow()
            .as_ref()
            .is_some_and(|current| received.revision < current.revision);
        if stale && source.is_some_and(|source| source != node) {
            return false;
        }
        *source = Some(node);
        self.current.send_if_modified(|current| {
            let changed =
                current.as_ref().is_none_or(|current| !current.has_same_content(&received));
            *current = Some(Arc::new(received));
            changed
        })
    }

    /// Handles the end of the session with `node`.
    pub(super) fn on_session_closed(&self, node: NodeId) {
        self.source.lock().take_if(|source| *source == node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::Health;
    use causeway_wire::control::AssignedService;

    fn assigned(revision: u64, services: &[&str]) -> Assigned {
        let service = |name: &&str| AssignedService {
            name: name.parse().unwrap(),
            ports: Vec::new(),
            health: Health::Healthy,
        };
        Assigned {
            revision,
            services: services.iter().map(service).collect(),
            ..Assigned::default()
        }
    }

    #[test]
    fn an_older_revision_applies_after_the_newer_gateway_is_lost() {
        let a = NodeId(1);
        let b = NodeId(2);
        let assignment = AssignmentCache::new(Some(Arc::new(assigned(90, &["old.shop"]))));
        let services = || assignment.current().unwrap().services.len();
        // The platform may have been restored from a backup since the assignment was saved.
        assert!(assignment.update(a, assigned(10, &["web.shop", "pay.shop"])));
        assert!(!assignment.update(b, assigned(9, &[])));
        assert_eq!(services(), 2);
        assert!(!assignment.update(b, assigned(11, &["web.shop", "pay.shop"])), "it says the same");
        assert!(!assignment.update(a, assigned(10, &[])), "the other one knows better");
        assignment.on_session_closed(b);
        assert!(assignment.update(a, assigned(10, &[])));
        assert_eq!(services(), 0);
    }
}
