//! What the forwarding tables are built from.

use crate::admission::SourceTable;
use crate::sharded_map::ShardedMap;
use crate::source::{ProbeArrival, SourceClass, SourceLimits};
use causeway_model::{ClusterId, Epoch, IpNetwork, NodeId, ServiceHandle, WorkloadId};
use causeway_transport::tunnel::is_tunnel_addr;
use causeway_wire::CidKeys;
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// Maximum tunnels to one gateway: one opened by each side, and those of its previous process.
const MAX_GATEWAY_TUNNELS: usize = 4;

/// A service addressable by SERVICE connection IDs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceTargets {
    /// Its healthy endpoints.
    pub endpoints: Vec<WorkloadId>,
    /// The clusters it is exported to.
    pub exported_to: FxHashSet<ClusterId>,
}

/// Forwarding information for a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkRoute {
    /// The link's key.
    pub key: [u8; 32],
    /// Addresses of the linked cluster's gateways, in order of preference for each gateway.
    pub gateways: Vec<(NodeId, SocketAddr)>,
    /// All of its gateways.
    pub nodes: FxHashSet<NodeId>,
}

/// Linked clusters.
pub type LinkRouteMap = FxHashMap<ClusterId, LinkRoute>;
/// The other gateways of this cluster, with their addresses in order of preference.
pub type SiblingAddrs = FxHashMap<NodeId, Vec<SocketAddr>>;
/// Services by handle.
pub type ServiceTargetMap = FxHashMap<ServiceHandle, Arc<ServiceTargets>>;

/// Next hops and permitted origins for transit traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransitRoutes {
    /// By destination: the next-hop neighbor and those of its gateways that relay the packets.
    pub next: FxHashMap<ClusterId, (ClusterId, FxHashSet<NodeId>)>,
    /// By destination: the same for each path through other clusters.
    pub detours: FxHashMap<ClusterId, Vec<(ClusterId, FxHashSet<NodeId>)>>,
    /// By neighbor with transit enabled: the origins whose packets it may relay here.
    pub origins: FxHashMap<ClusterId, FxHashSet<ClusterId>>,
}

/// By linked cluster: the siblings that report they can reach it.
pub type SiblingReachability = FxHashMap<ClusterId, Vec<NodeId>>;

/// The inputs of the forwarding tables. Changed through [`crate::Forwarder::update`].
#[derive(Clone, Debug)]
pub struct ForwarderInputs {
    /// Whether to forward packets. Probes are answered either way.
    pub ready: bool,
    /// Whether the inputs come from an initialized registry.
    pub populated: bool,
    /// Whether this gateway is about to stop. It keeps forwarding, but its probe replies steer
    /// traffic away.
    pub draining: bool,
    /// This cluster's probe keys.
    pub probe_keys: Vec<(Epoch, [u8; 32])>,
    /// This cluster's keys for WORKLOAD connection IDs.
    pub(crate) cid_keys: CidKeys,
    pub(crate) services: Arc<ServiceTargetMap>,
    /// The cluster's endpoint tags, under every key in use.
    pub(crate) endpoints: ShardedMap<u64, WorkloadId>,
    /// Workloads attached to another gateway, with that gateway.
    pub(crate) remote_workloads: ShardedMap<WorkloadId, NodeId>,
    pub(super) links: LinkRouteMap,
    pub(super) siblings: SiblingAddrs,
    /// Transit routes through other clusters or through this one.
    pub transit: Arc<TransitRoutes>,
    /// Siblings to use when this gateway has no path to a cluster.
    pub(crate) via_siblings: Arc<SiblingReachability>,
    /// Siblings to use when it has only transit.
    pub(crate) direct_siblings: SiblingReachability,
    /// The networks in which the addresses of linked gateways are used first.
    pub preferred: Vec<IpNetwork>,
    /// The indexes of the listen addresses for IPv4, and for IPv6.
    pub(crate) listeners: [Vec<usize>; 2],
    pub(crate) sources: SourceTable,
    /// The tunnels to other gateways, oldest first.
    tunnels: Vec<(SourceClass, SocketAddr)>,
    /// The source ports of linked gateways that respond at none of their addresses.
    pub(crate) return_paths: Vec<(SourceClass, SocketAddr, ProbeArrival)>,
}

impl ForwarderInputs {
    pub(crate) fn new(params: &ForwarderParams) -> Self {
        Self {
            ready: false,
            populated: false,
            draining: false,
            probe_keys: Vec::new(),
            cid_keys: CidKeys::new(params.cluster, []),
            services: Arc::default(),
            endpoints: ShardedMap::default(),
            remote_workloads: ShardedMap::default(),
            links: FxHashMap::default(),
            siblings: FxHashMap::default(),
            transit: Arc::default(),
            via_siblings: Arc::default(),
            direct_siblings: FxHashMap::default(),
            preferred: Vec::new(),
            listeners: Default::default(),
            sources: SourceTable::new(params.limits),
            tunnels: Vec::new(),
            return_paths: Vec::new(),
        }
    }

    /// Adds or updates a workload. `through` is another gateway that reaches it, if any.
    pub fn set_workload(&mut self, workload: WorkloadId, through: Option<NodeId>) {
        let Self { cid_keys, endpoints, remote_workloads, .. } = self;
        cid_keys.keys().for_each(|key| endpoints.set(key.endpoint_tag(workload), workload));
        match through {
            Some(node) => remote_workloads.set(workload, node),
            None => remote_workloads.remove(&workload),
        }
    }

    /// Removes a workload that left the cluster.
    pub fn remove_workload(&mut self, workload: WorkloadId) {
        let Self { cid_keys, endpoints, remote_workloads, .. } = self;
        cid_keys.keys().for_each(|key| endpoints.remove(&key.endpoint_tag(workload)));
        remote_workloads.remove(&workload);
    }

    /// Sets the keys for WORKLOAD connection IDs and returns whether they changed. If so, call
    /// [`Self::replace_workloads`] next, because all endpoint tags change too.
    #[must_use]
    pub fn set_keys(&mut self, keys: CidKeys) -> bool {
        // compare keys by the tags they produce
        let shown = |keys: &CidKeys| {
            keys.keys()
                .map(|key| (key.epoch(), key.endpoint_tag(WorkloadId(0))))
                .collect::<Vec<_>>()
        };
        let changed = shown(&self.cid_keys) != shown(&keys);
        self.cid_keys = keys;
        changed
    }

    /// Replaces all workloads. Each comes with another gateway that reaches it, if any.
    pub fn replace_workloads(
        &mut self,
        workloads: impl Iterator<Item = (WorkloadId, Option<NodeId>)>,
    ) {
        self.endpoints = ShardedMap::default();
        self.remote_workloads = ShardedMap::default();
        workloads.for_each(|(workload, through)| self.set_workload(workload, through));
    }

    /// Adds or updates a service.
    pub fn set_service(&mut self, handle: ServiceHandle, route: ServiceTargets) {
        if self.services.get(&handle).is_none_or(|current| **current != route) {
            Arc::make_mut(&mut self.services).insert(handle, Arc::new(route));
        }
    }

    /// Removes a service that is no longer exported.
    pub fn remove_service(&mut self, handle: ServiceHandle) {
        if self.services.contains_key(&handle) {
            Arc::make_mut(&mut self.services).remove(&handle);
        }
    }

    /// Replaces all services.
    pub fn replace_services(&mut self, services: ServiceTargetMap) {
        if *self.services != services {
            self.services = Arc::new(services);
        }
    }

    /// Sets the linked clusters' gateways and the siblings. Removed gateways lose their admission
    /// immediately.
    pub fn set_gateways(&mut self, links: LinkRouteMap, siblings: SiblingAddrs) {
        if (&self.links, &self.siblings) == (&links, &siblings) {
            return;
        }
        self.links = links;
        self.siblings = siblings;
        let listening = self.siblings.values().flatten().copied().collect();
        let Self { sources, links, siblings, .. } = self;
        sources.sync_gateways(listening, |class| is_admissible(links, siblings, class));
    }

    /// Empty inputs for a gateway of `cluster`.
    pub fn for_cluster(cluster: ClusterId) -> Self {
        Self::new(&ForwarderParams {
            cluster,
            node: NodeId(1),
            ports: 1,
            limits: SourceLimits::default(),
        })
    }

    /// A copy of the endpoint tags, remote workloads and services.
    pub fn snapshot(
        &self,
    ) -> (BTreeMap<u64, WorkloadId>, BTreeMap<WorkloadId, NodeId>, ServiceTargetMap) {
        let endpoints = self.endpoints.iter().map(|(&tag, &workload)| (tag, workload)).collect();
        let remote_workloads =
            self.remote_workloads.iter().map(|(&workload, &node)| (workload, node)).collect();
        (endpoints, remote_workloads, ServiceTargetMap::clone(&self.services))
    }

    /// Admits `addr` as `class` after a valid probe.
    pub(crate) fn admit(
        &mut self,
        addr: SocketAddr,
        class: SourceClass,
        arrival: ProbeArrival,
        now_ms: u64,
    ) {
        if is_admissible(&self.links, &self.siblings, class) {
            self.sources.admit(addr, class, arrival, now_ms);
            if is_tunnel_addr(addr)
                && matches!(class, SourceClass::Link(..) | SourceClass::Sibling(_))
            {
                self.add_tunnel(addr, class);
            }
        }
    }

    /// Makes the tunnel at `addr` a path to a gateway.
    pub(crate) fn add_tunnel(&mut self, addr: SocketAddr, class: SourceClass) {
        match self.tunnels.iter_mut().find(|(_, known)| *known == addr) {
            // a load balancer may have passed it to another gateway than the one that was dialed
            Some((owner, _)) => *owner = class,
            None => self.tunnels.push((class, addr)),
        }
    }

    /// The listen addresses from which to probe `addr`. Only probes show which have a route.
    pub(super) fn listeners_for(
        &self,
        addr: SocketAddr,
        return_path: Option<ProbeArrival>,
    ) -> Vec<usize> {
        let of_family = &self.listeners[usize::from(addr.ip().to_canonical().is_ipv6())];
        match return_path {
            Some(arrival) => vec![arrival.listener],
            None if of_family.is_empty() || is_tunnel_addr(addr) => vec![0],
            None => of_family.clone(),
        }
    }

    /// The oldest tunnel to a gateway that has too many.
    pub(crate) fn excess_tunnel(&self, class: SourceClass) -> Option<SocketAddr> {
        if self.tunnels_to(class).count() > MAX_GATEWAY_TUNNELS {
            self.tunnels_to(class).next()
        } else {
            None
        }
    }

    /// Removes a tunnel's path and admission. Returns whether it had either.
    pub(crate) fn remove_tunnel(&mut self, addr: SocketAddr) -> bool {
        let was_admitted = self.sources.by_addr().contains_key(&addr);
        self.sources.remove(addr);
        self.tunnels.extract_if(.., |(_, known)| *known == addr).count() > 0 || was_admitted
    }

    pub(super) fn tunnels_to(&self, class: SourceClass) -> impl Iterator<Item = SocketAddr> {
        self.tunnels.iter().filter(move |(other, _)| *other == class).map(|(_, addr)| *addr)
    }
}

/// False for gateways that are not known; true for all other sources.
fn is_admissible(links: &LinkRouteMap, siblings: &SiblingAddrs, class: SourceClass) -> bool {
    match class {
        SourceClass::Link(cluster, node) => {
            links.get(&cluster).is_some_and(|link| link.nodes.contains(&node))
        }
        SourceClass::Sibling(node) => siblings.contains_key(&node),
        SourceClass::Workload(_) | SourceClass::Control => true,
    }
}

/// Parameters that are constant for the life of a forwarder.
#[derive(Clone, Debug)]
pub(crate) struct ForwarderParams {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) ports: usize,
    pub(crate) limits: SourceLimits,
}
