//! Local sidecars' subscriptions at peers: instance departures and service endpoints.

use crate::interest::InterestIndex;
use causeway_model::{ClusterId, ServiceHandle, WorkloadId};
use causeway_wire::link::{UseServices, WatchPeerInstances};

/// Maximum number of instances one sidecar watches. It is connected to each of them.
const INSTANCES_PER_SIDECAR: usize = 4096;
/// Maximum number of watches per gateway.
const MAX_WATCHES: usize = 1 << 20;
/// Maximum number of instances in one frame.
const INSTANCES_PER_PEER: usize = 65_536;
/// Maximum number of remote services one sidecar uses.
const SERVICES_PER_SIDECAR: usize = 4096;
/// Maximum number of service subscriptions per gateway.
const MAX_USES: usize = 1 << 18;
/// Maximum number of services in one frame.
const SERVICES_PER_PEER: usize = 4096;

/// The instances of linked clusters that local sidecars are connected to.
pub type PeerInstanceWatch = InterestIndex<WorkloadId>;

impl Default for PeerInstanceWatch {
    fn default() -> Self {
        Self::new(INSTANCES_PER_SIDECAR, MAX_WATCHES)
    }
}

impl PeerInstanceWatch {
    /// The message for `cluster`: the first 65536 of its watched instances.
    pub fn wanted(&self, cluster: ClusterId) -> WatchPeerInstances {
        WatchPeerInstances { instances: self.keys(cluster).take(INSTANCES_PER_PEER).collect() }
    }
}

/// The services of linked clusters that local sidecars use.
pub type UsedServices = InterestIndex<ServiceHandle>;

impl Default for UsedServices {
    fn default() -> Self {
        Self::new(SERVICES_PER_SIDECAR, MAX_USES)
    }
}

impl UsedServices {
    /// The message for `cluster`: the first 4096 of its services in use.
    pub fn wanted(&self, cluster: ClusterId) -> UseServices {
        UseServices { handles: self.keys(cluster).take(SERVICES_PER_PEER).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(id: u32) -> ClusterId {
        ClusterId::new(id).unwrap()
    }

    #[test]
    fn all_watchers_of_an_instance_are_notified_that_it_is_gone() {
        let mut watch = PeerInstanceWatch::default();
        let a = WorkloadId(1);
        let b = WorkloadId(2);
        let instance = WorkloadId(70);
        watch.set(a, [(id(2), instance), (id(3), instance)]);
        assert_eq!(watch.take_changed(), [id(2), id(3)].into());
        watch.set(b, [(id(2), instance)]);
        assert!(watch.take_changed().is_empty(), "nothing new for the peer");
        assert!(watch.handle_gone(id(4), instance).is_empty(), "another cluster has no say");
        assert_eq!(watch.handle_gone(id(2), instance), [a, b]);
        assert!(watch.handle_gone(id(2), instance).is_empty());
        assert_eq!(watch.wanted(id(3)).instances, [instance]);
        watch.remove(a);
        assert!(watch.wanted(id(3)).instances.is_empty());
        assert_eq!(watch.take_changed(), [id(2), id(3)].into());
    }

    #[test]
    fn a_frame_and_a_sidecars_list_are_bounded() {
        let mut watch = PeerInstanceWatch::default();
        for watcher in 0..20 {
            let list = (0..5000).map(|i| (id(2), WorkloadId(watcher * 10_000 + i)));
            assert_eq!(watch.set(WorkloadId(watcher), list).skipped, 5000 - INSTANCES_PER_SIDECAR);
        }
        assert_eq!(watch.wanted(id(2)).instances.len(), INSTANCES_PER_PEER);
        let mut uses = UsedServices::default();
        for subscriber in 0..2 {
            uses.set(
                WorkloadId(subscriber),
                (0..4000).map(|i| (id(2), ServiceHandle(subscriber * 4000 + i))),
            );
        }
        assert_eq!(uses.wanted(id(2)).handles.len(), SERVICES_PER_PEER);
        assert!(uses.keys(id(2)).any(|handle| handle == ServiceHandle(7999)));
        uses.remove(WorkloadId(1));
        assert!(!uses.keys(id(2)).any(|handle| handle == ServiceHandle(7999)));
    }
}
