//! What a controller of the platform has this workload serve, as gateways tell it.

use causeway_model::NodeId;
use causeway_wire::control::Assigned;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

/// The newest word on it.
#[derive(Debug)]
pub(super) struct AssignmentCache {
    current: watch::Sender<Option<Arc<Assigned>>>,
    /// The gateway that said it, while there is a session with it.
    source: Mutex<Option<NodeId>>,
}

impl AssignmentCache {
    /// As it was last known, which anything that a gateway says replaces.
    pub(super) fn new(current: Option<Arc<Assigned>>) -> Self {
        Self { current: watch::Sender::new(current), source: Mutex::default() }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Option<Arc<Assigned>>> {
        self.current.subscribe()
    }

    pub(super) fn current(&self) -> Option<Arc<Assigned>> {
        self.current.borrow().clone()
    }

    /// Takes what gateway `node` says; whether it is news. The controller of one gateway may lag behind that of another: an older
    /// revision counts only once the gateway that told the newer one is gone.
    pub(super) fn update(&self, node: NodeId, received: Assigned) -> bool {
        let mut source = self.source.lock().unwrap_or_else(PoisonError::into_inner);
        let stale =
            self.current.borrow().as_ref().is_some_and(|current| received.revision < current.revision);
        if stale && source.is_some_and(|source| source != node) {
            return false;
        }
        *source = Some(node);
        self.current.send_if_modified(|current| {
            let changed = current.as_ref().is_none_or(|current| !current.has_same_content(&received));
            *current = Some(Arc::new(received));
            changed
        })
    }

    /// The session with `node` has ended.
    pub(super) fn on_session_closed(&self, node: NodeId) {
        self.source.lock().unwrap_or_else(PoisonError::into_inner).take_if(|source| *source == node);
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
        Assigned { revision, services: services.iter().map(service).collect(), ..Assigned::default() }
    }

    #[test]
    fn an_older_revision_counts_once_the_gateway_that_told_the_newer_one_is_gone() {
        let (a, b) = (NodeId(1), NodeId(2));
        let assignment = AssignmentCache::new(Some(Arc::new(assigned(90, &["old.shop"]))));
        let services = || assignment.current().unwrap().services.len();
        // what was saved may be of a platform that was restored from a backup since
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
