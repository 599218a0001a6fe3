//! The immutable forwarding tables, which threads read without locks.

mod inputs;

pub(super) use inputs::ForwarderParams;
pub use inputs::{
    ForwarderInputs, LinkRoute, LinkRouteMap, ServiceTargetMap, ServiceTargets, SiblingAddrs,
    SiblingReachability, TransitRoutes,
};

use super::activity::LinkActivity;
use super::gateway_paths::{ForwardTarget, PortPath};
use super::sharded_map::ShardedMap;
use super::source::{AdmittedSource, SourceClass};
use causeway_model::{ClusterId, Epoch, NodeId, WorkloadId};
use causeway_transport::tunnel::is_tunnel_addr;
use causeway_wire::CidKeys;
use causeway_wire::probe;
use rustc_hash::{FxHashMap, FxHashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The next hop toward a cluster reached by transit.
#[derive(Debug)]
pub(super) struct TransitHop {
    /// The neighbor to send to; the destination itself if it is a neighbor.
    pub(super) next: ClusterId,
    /// The neighbor's gateways that relay the packets.
    pub(super) targets: Vec<Arc<ForwardTarget>>,
}

/// A path to a linked cluster through other clusters.
#[derive(Debug)]
pub(super) struct TransitDetour {
    pub(super) hop: TransitHop,
    pub(super) path: Arc<PortPath>,
}

/// The snapshot that forwarder threads read.
#[derive(Debug)]
pub(super) struct ForwardingTables {
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
    pub(super) ready: bool,
    pub(super) draining: bool,
    pub(super) populated: bool,
    pub(super) cid_keys: CidKeys,
    pub(super) probe_keys: Vec<(Epoch, [u8; 32])>,
    pub(super) sources: ShardedMap<SocketAddr, Arc<AdmittedSource>>,
    pub(super) workloads: ShardedMap<WorkloadId, Arc<AdmittedSource>>,
    pub(super) tunneled: ShardedMap<WorkloadId, Arc<AdmittedSource>>,
    pub(super) remote_workloads: ShardedMap<WorkloadId, NodeId>,
    pub(super) endpoints: ShardedMap<u64, WorkloadId>,
    pub(super) services: Arc<ServiceTargetMap>,
    pub(super) link_keys: FxHashMap<ClusterId, ([u8; 32], FxHashSet<NodeId>)>,
    pub(super) links: FxHashMap<ClusterId, Vec<Arc<ForwardTarget>>>,
    pub(super) activity: FxHashMap<ClusterId, Arc<LinkActivity>>,
    /// By gateway: one target per address.
    pub(super) siblings: FxHashMap<NodeId, Vec<Arc<ForwardTarget>>>,
    pub(super) targets: Vec<Arc<ForwardTarget>>,
    /// The input of `transit`, including the permitted origins per neighbor.
    pub(super) routes: Arc<TransitRoutes>,
    pub(super) transit: Arc<FxHashMap<ClusterId, TransitHop>>,
    detours: Arc<FxHashMap<ClusterId, Vec<TransitDetour>>>,
    /// By linked cluster: the siblings that report they can reach it.
    pub(super) via_siblings: FxHashMap<ClusterId, Vec<Arc<ForwardTarget>>>,
    /// The same for those that need no transit.
    pub(super) direct_siblings: FxHashMap<ClusterId, Vec<Arc<ForwardTarget>>>,
    pub(super) ports: usize,
}

impl ForwardingTables {
    pub(super) fn empty(params: &ForwarderParams) -> Self {
        Self::build(params, &ForwarderInputs::new(params), None)
    }

    /// Builds the tables in time proportional to the number of gateways, not workloads. Unchanged
    /// targets are reused from `old`, which preserves their path state.
    pub(super) fn build(
        params: &ForwarderParams,
        inputs: &ForwarderInputs,
        old: Option<&Self>,
    ) -> Self {
        let mut tables = Self {
            cluster: params.cluster,
            node: params.node,
            ready: inputs.ready,
            draining: inputs.draining,
            populated: inputs.populated,
            cid_keys: inputs.cid_keys.clone(),
            probe_keys: inputs.probe_keys.clone(),
            sources: inputs.sources.by_addr().clone(),
            workloads: inputs.sources.workloads().clone(),
            tunneled: inputs.sources.tunneled().clone(),
            remote_workloads: inputs.remote_workloads.clone(),
            endpoints: inputs.endpoints.clone(),
            services: inputs.services.clone(),
            link_keys: inputs
                .links
                .iter()
                .map(|(&cluster, link)| (cluster, (link.key, link.nodes.clone())))
                .collect(),
            links: FxHashMap::default(),
            activity: FxHashMap::default(),
            siblings: FxHashMap::default(),
            targets: Vec::new(),
            routes: inputs.transit.clone(),
            detours: Arc::default(),
            transit: Arc::default(),
            via_siblings: FxHashMap::default(),
            direct_siblings: FxHashMap::default(),
            ports: params.ports,
        };
        tables.add_targets(params, inputs, old);
        tables.add_transit(old);
        tables.via_siblings = tables.sibling_targets(&inputs.via_siblings);
        tables.direct_siblings = tables.sibling_targets(&inputs.direct_siblings);
        tables
    }

    /// There can be many transit routes, so those of `old` are reused if neither routes nor
    /// gateways changed.
    fn add_transit(&mut self, old: Option<&Self>) {
        if let Some(old) = old.filter(|old| self.has_same_paths(old)) {
            self.transit = old.transit.clone();
            self.detours = old.detours.clone();
            return;
        }
        // a link that was just removed has no targets
        let hop = |(next, nodes): &(ClusterId, FxHashSet<NodeId>)| {
            let targets =
                self.links.get(next)?.iter().filter(|target| nodes.contains(&target.node()));
            Some(TransitHop { next: *next, targets: targets.cloned().collect() })
        };
        let hops = self.routes.next.iter().filter_map(|(&to, next)| Some((to, hop(next)?)));
        let detours = self.links.keys().filter_map(|&to| {
            let detours = self.routes.detours.get(&to)?.iter().filter_map(hop).map(|hop| {
                let known = old.and_then(|old| old.detour(to, hop.next));
                TransitDetour {
                    hop,
                    path: known.map(|detour| detour.path.clone()).unwrap_or_default(),
                }
            });
            Some((to, detours.collect()))
        });
        self.transit = Arc::new(hops.collect());
        self.detours = Arc::new(detours.collect());
    }

    fn sibling_targets(
        &self,
        reach: &SiblingReachability,
    ) -> FxHashMap<ClusterId, Vec<Arc<ForwardTarget>>> {
        let targets = |nodes: &[NodeId]| {
            nodes.iter().filter_map(|node| self.siblings.get(node)).flatten().cloned().collect()
        };
        reach.iter().map(|(&cluster, nodes)| (cluster, targets(nodes))).collect()
    }

    /// The targets in the same linked cluster, or of the same sibling.
    fn targets_like(&self, class: SourceClass) -> Option<&Vec<Arc<ForwardTarget>>> {
        match class {
            SourceClass::Link(cluster, _) => self.links.get(&cluster),
            SourceClass::Sibling(node) => self.siblings.get(&node),
            SourceClass::Workload(_) | SourceClass::Control => None,
        }
    }

    /// Whether the link to `cluster` has had neither traffic nor changes for a few seconds.
    pub(super) fn is_idle(&self, cluster: ClusterId, now_ms: u64) -> bool {
        self.activity.get(&cluster).is_some_and(|link| !link.any.is_recent(now_ms))
    }

    pub(super) fn record_use(&self, cluster: ClusterId) {
        self.activity.get(&cluster).inspect(|link| link.was_used.store(true, Relaxed));
    }

    /// Whether there have ever been packets for the link to `cluster`, even without a path.
    pub(super) fn was_used(&self, cluster: ClusterId) -> bool {
        self.activity.get(&cluster).is_some_and(|link| link.was_used.load(Relaxed))
    }

    pub(super) fn detours_to(&self, cluster: ClusterId) -> &[TransitDetour] {
        self.detours.get(&cluster).map_or(&[], Vec::as_slice)
    }

    pub(super) fn detour(&self, to: ClusterId, via: ClusterId) -> Option<&TransitDetour> {
        self.detours_to(to).iter().find(|detour| detour.hop.next == via)
    }

    /// The key of this gateway's probes to `cluster`.
    pub(super) fn own_link_key(&self, cluster: ClusterId) -> Option<[u8; 32]> {
        Some(probe::link_key(&self.link_keys.get(&cluster)?.0, self.cluster, self.node))
    }

    /// The targets of all linked gateways that advertise the address of `target` first, if there
    /// are several. A load balancer then decides which of them respond.
    pub(super) fn balanced_with(&self, target: &ForwardTarget) -> Vec<&Arc<ForwardTarget>> {
        let all = target.cluster().and_then(|cluster| self.links.get(&cluster));
        let gateways = all.into_iter().flat_map(|all| all.chunk_by(|a, b| a.class == b.class));
        let sharing = gateways.filter(|targets| targets[0].addr == target.addr);
        if sharing.clone().count() > 1 { sharing.flatten().collect() } else { Vec::new() }
    }

    /// Whether the side that has opened `tunnel` reaches the same address over UDP. A load balancer
    /// may pass the two to different gateways.
    pub(super) fn is_optional_tunnel(&self, tunnel: &ForwardTarget) -> bool {
        let theirs = self.sources.get(&tunnel.addr);
        tunnel.has_udp.load(Relaxed) || theirs.is_some_and(|source| source.has_udp.load(Relaxed))
    }

    fn has_same_paths(&self, old: &Self) -> bool {
        Arc::ptr_eq(&self.routes, &old.routes)
            && self.has_same_targets(old)
            && self.links.keys().eq(old.links.keys())
    }

    pub(super) fn has_same_targets(&self, old: &Self) -> bool {
        let same = |(new, old): (&Arc<ForwardTarget>, &Arc<ForwardTarget>)| Arc::ptr_eq(new, old);
        self.targets.len() == old.targets.len() && self.targets.iter().zip(&old.targets).all(same)
    }

    fn add_targets(
        &mut self,
        params: &ForwarderParams,
        inputs: &ForwarderInputs,
        old: Option<&Self>,
    ) {
        let mut targets = |class: SourceClass, addr: SocketAddr, return_path, key, epoch_bits| {
            let is_preferred = matches!(class, SourceClass::Link(..))
                && inputs.preferred.iter().any(|network| network.contains(addr.ip()));
            let target = |listener| {
                let same = |t: &&Arc<ForwardTarget>| {
                    (t.class, t.addr, t.listener) == (class, addr, listener)
                        && (t.return_path, t.key, t.epoch_bits) == (return_path, key, epoch_bits)
                };
                old.and_then(|old| old.targets_like(class)?.iter().find(same))
                    .cloned()
                    .unwrap_or_else(|| {
                        let mut new =
                            ForwardTarget::new(class, addr, key, epoch_bits, params.ports);
                        (new.listener, new.return_path) = (listener, return_path);
                        new.is_preferred = is_preferred;
                        Arc::new(new)
                    })
            };
            let all: Vec<_> =
                inputs.listeners_for(addr, return_path).into_iter().map(target).collect();
            self.targets.extend_from_slice(&all);
            all
        };
        // another gateway must not be able to advertise one of this gateway's tunnels
        let is_udp = |addr: &SocketAddr| !is_tunnel_addr(*addr);
        for (&cluster, link) in &inputs.links {
            let key = probe::link_key(&link.key, params.cluster, params.node);
            let advertised = link.gateways.iter().filter(|(_, addr)| is_udp(addr));
            let mut addrs: Vec<_> = advertised.map(|&(node, addr)| (node, addr, None)).collect();
            for &node in &link.nodes {
                let class = SourceClass::Link(cluster, node);
                let returns = inputs.return_paths.iter().filter(|(to, ..)| *to == class);
                addrs.extend(returns.map(|&(_, addr, arrival)| (node, addr, Some(arrival))));
                addrs.extend(inputs.tunnels_to(class).map(|addr| (node, addr, None)));
            }
            // keeps each gateway's addresses together, with its tunnels last
            addrs.sort_by_key(|(node, ..)| *node);
            let targets = addrs
                .into_iter()
                .flat_map(|(node, addr, back)| {
                    targets(SourceClass::Link(cluster, node), addr, back, key, 0)
                })
                .collect();
            self.links.insert(cluster, targets);
            let activity = old.and_then(|old| old.activity.get(&cluster));
            self.activity.insert(cluster, activity.cloned().unwrap_or_default());
        }
        let Some((epoch, probe_key)) = inputs.probe_keys.iter().max_by_key(|(epoch, _)| *epoch)
        else {
            return;
        };
        let key = probe::gateway_key(probe_key, params.node);
        for (&node, addrs) in &inputs.siblings {
            let class = SourceClass::Sibling(node);
            let addrs = addrs.iter().copied().filter(is_udp).chain(inputs.tunnels_to(class));
            let targets = addrs.flat_map(|addr| targets(class, addr, None, key, epoch.low_bits()));
            self.siblings.insert(node, targets.collect());
        }
    }

    /// The probe key of the epoch with these low bits.
    pub(super) fn probe_key(&self, bits: u8) -> Option<&[u8; 32]> {
        self.probe_keys
            .iter()
            .filter(|(epoch, _)| epoch.low_bits() == bits)
            .max_by_key(|(epoch, _)| *epoch)
            .map(|(_, key)| key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::SourceLimits;

    fn cluster(id: u32) -> ClusterId {
        ClusterId::new(id).unwrap()
    }

    fn addr(last: u8) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, last], 7443))
    }

    fn params() -> ForwarderParams {
        ForwarderParams {
            cluster: cluster(1),
            node: NodeId(1),
            ports: 2,
            limits: SourceLimits::default(),
        }
    }

    fn links() -> LinkRouteMap {
        let gateways = vec![(NodeId(7), addr(7))];
        let nodes = [NodeId(7)].into_iter().collect();
        [(cluster(2), LinkRoute { key: [1; 32], gateways, nodes })].into_iter().collect()
    }

    fn siblings() -> SiblingAddrs {
        [(NodeId(2), vec![addr(2)])].into_iter().collect()
    }

    fn inputs(params: &ForwarderParams) -> ForwarderInputs {
        let mut inputs = ForwarderInputs::new(params);
        inputs.probe_keys = vec![(Epoch(1), [9; 32])];
        inputs.set_gateways(links(), siblings());
        inputs.admit(addr(20), SourceClass::Link(cluster(2), NodeId(7)), Default::default(), 0);
        inputs.admit(addr(21), SourceClass::Sibling(NodeId(2)), Default::default(), 0);
        inputs
    }

    #[test]
    fn removed_gateways_are_dropped_and_others_keep_their_paths() {
        let fixed = params();
        let mut inputs = inputs(&fixed);
        let before = ForwardingTables::build(&fixed, &inputs, None);
        assert!(before.sources.contains_key(&addr(20)) && before.sources.contains_key(&addr(21)));
        assert_eq!(before.targets.len(), 2);

        inputs.set_gateways(LinkRouteMap::default(), siblings());
        let after = ForwardingTables::build(&fixed, &inputs, Some(&before));
        assert!(
            !after.sources.contains_key(&addr(20)),
            "its packets are taken although the link is removed"
        );
        assert!(after.sources.contains_key(&addr(21)));
        assert!(Arc::ptr_eq(&before.siblings[&NodeId(2)][0], &after.siblings[&NodeId(2)][0]));

        inputs.set_gateways(LinkRouteMap::default(), SiblingAddrs::default());
        inputs.admit(addr(20), SourceClass::Link(cluster(2), NodeId(7)), Default::default(), 0);
        let last = ForwardingTables::build(&fixed, &inputs, Some(&after));
        assert!(last.sources.len() == 0 && last.targets.is_empty());
    }

    #[test]
    fn transit_hops_are_rebuilt_only_when_their_inputs_change() {
        let fixed = params();
        let mut inputs = inputs(&fixed);
        let nodes = [NodeId(7)].into_iter().collect();
        let next: FxHashMap<_, _> = [(cluster(9), (cluster(2), nodes))].into_iter().collect();
        inputs.transit = Arc::new(TransitRoutes { next, ..TransitRoutes::default() });
        let first = ForwardingTables::build(&fixed, &inputs, None);
        assert_eq!(first.transit[&cluster(9)].targets.len(), 1);
        inputs.set_workload(WorkloadId(1), None);
        let second = ForwardingTables::build(&fixed, &inputs, Some(&first));
        assert!(
            Arc::ptr_eq(&first.transit, &second.transit)
                && Arc::ptr_eq(&first.routes, &second.routes)
        );
        let mut moved = links();
        if let Some(link) = moved.get_mut(&cluster(2)) {
            link.gateways = vec![(NodeId(7), addr(8))];
        }
        inputs.set_gateways(moved, siblings());
        let third = ForwardingTables::build(&fixed, &inputs, Some(&second));
        assert_eq!(third.transit[&cluster(9)].targets[0].addr, addr(8));
        inputs.transit = Arc::default();
        assert!(ForwardingTables::build(&fixed, &inputs, Some(&third)).transit.is_empty());
    }

    #[test]
    fn the_listening_address_of_a_sibling_is_for_control_connections_only() {
        let fixed = params();
        let tables = ForwardingTables::build(&fixed, &inputs(&fixed), None);
        assert_eq!(tables.sources.get(&addr(2)).unwrap().class, SourceClass::Control);
    }

    #[test]
    fn endpoints_have_one_tag_per_key_until_they_are_removed() {
        let mut inputs = ForwarderInputs::new(&params());
        let keys = |epochs: &[u8]| {
            CidKeys::new(
                cluster(1),
                epochs.iter().map(|&epoch| (Epoch(u64::from(epoch)), [epoch; 16])),
            )
        };
        let here = WorkloadId(1);
        let there = WorkloadId(2);
        let all = [(here, None), (there, Some(NodeId(2)))];
        assert!(inputs.set_keys(keys(&[1, 2])));
        inputs.replace_workloads(all.into_iter());
        assert_eq!((inputs.endpoints.len(), inputs.remote_workloads.len()), (4, 1));
        assert!(!inputs.set_keys(keys(&[1, 2])) && inputs.set_keys(keys(&[2])));
        inputs.replace_workloads(all.into_iter());
        assert_eq!(
            (inputs.endpoints.len(), inputs.remote_workloads.get(&there)),
            (2, Some(&NodeId(2)))
        );
        inputs.set_workload(there, None);
        inputs.remove_workload(here);
        assert_eq!((inputs.endpoints.len(), inputs.remote_workloads.len()), (1, 0));
        inputs.remove_workload(there);
        assert_eq!(inputs.endpoints.len(), 0);
    }
}
