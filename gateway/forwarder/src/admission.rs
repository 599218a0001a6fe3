//! The table of admitted source addresses. Updated incrementally, so admitting a sidecar does not
//! scan the others.

use super::config::{MAX_LISTENERS, MAX_THREADS};
use super::sharded_map::ShardedMap;
use super::source::{AdmittedSource, ProbeArrival, SourceClass, SourceLimits};
use causeway_model::{ClusterId, NodeId, WorkloadId};
use causeway_transport::tunnel::is_tunnel_addr;
use rustc_hash::{FxHashMap, FxHashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Maximum number of admitted source addresses.
const MAX_ADMITTED: usize = 200_000;
/// Maximum number of admitted source ports per remote gateway.
const MAX_PORTS: usize = 2 * MAX_THREADS * MAX_LISTENERS;

/// Admitted source addresses. An address admitted by a probe has the class of the probe's sender.
/// Any other address of a control connection or a sibling's listener has [`SourceClass::Control`].
#[derive(Clone, Debug)]
pub(super) struct SourceTable {
    limits: SourceLimits,
    by_addr: ShardedMap<SocketAddr, Arc<AdmittedSource>>,
    workloads: ShardedMap<WorkloadId, Arc<AdmittedSource>>,
    /// The tunnel of each workload that has one, in addition to its UDP address.
    tunneled: ShardedMap<WorkloadId, Arc<AdmittedSource>>,
    /// The probed addresses of each other gateway.
    ports: FxHashMap<SourceClass, FxHashSet<SocketAddr>>,
    /// The number of addresses admitted by probes.
    probed: usize,
    /// The number of control connections per remote address.
    control: FxHashMap<SocketAddr, usize>,
    /// Siblings' listen addresses, from which their control connections originate. Forwarded
    /// packets come from other ports, which are admitted by probes.
    listening: FxHashSet<SocketAddr>,
}

impl SourceTable {
    pub(super) fn new(limits: SourceLimits) -> Self {
        Self {
            limits,
            by_addr: ShardedMap::default(),
            workloads: ShardedMap::default(),
            tunneled: ShardedMap::default(),
            ports: FxHashMap::default(),
            probed: 0,
            control: FxHashMap::default(),
            listening: FxHashSet::default(),
        }
    }

    /// All sources, by address.
    pub(super) fn by_addr(&self) -> &ShardedMap<SocketAddr, Arc<AdmittedSource>> {
        &self.by_addr
    }

    /// The source of each workload.
    pub(super) fn workloads(&self) -> &ShardedMap<WorkloadId, Arc<AdmittedSource>> {
        &self.workloads
    }

    /// The tunnel of each workload that has one.
    pub(super) fn tunneled(&self) -> &ShardedMap<WorkloadId, Arc<AdmittedSource>> {
        &self.tunneled
    }

    /// The workloads' sources of the same kind as `addr`.
    fn workloads_like(
        &mut self,
        addr: SocketAddr,
    ) -> &mut ShardedMap<WorkloadId, Arc<AdmittedSource>> {
        if is_tunnel_addr(addr) { &mut self.tunneled } else { &mut self.workloads }
    }

    /// The UDP addresses from which a gateway probes.
    pub(super) fn ports_of(
        &self,
        class: SourceClass,
    ) -> impl Iterator<Item = &Arc<AdmittedSource>> {
        let addrs = self.ports.get(&class).into_iter().flatten();
        addrs.filter(|addr| !is_tunnel_addr(**addr)).filter_map(|addr| self.by_addr.get(addr))
    }

    /// Whether a gateway has probed over UDP since `since_ms`, or an announced idle interval
    /// before, and receives the replies.
    pub(super) fn has_udp_probe(&self, class: SourceClass, since_ms: u64) -> bool {
        self.ports_of(class).any(|source| {
            source.last_seen_ms.load(Relaxed) + source.idle_interval_ms.load(Relaxed) >= since_ms
                && !source.suspect.load(Relaxed)
        })
    }

    /// The gateways of `cluster` that were seen since `since_ms`.
    pub(super) fn heard_from(&self, cluster: ClusterId, since_ms: u64) -> Vec<NodeId> {
        let heard = self.ports.iter().filter_map(|(class, addrs)| {
            let SourceClass::Link(of, node) = *class else { return None };
            let mut sources = addrs.iter().filter_map(|addr| self.by_addr.get(addr));
            (of == cluster && sources.any(|source| source.last_seen_ms.load(Relaxed) >= since_ms))
                .then_some(node)
        });
        heard.collect()
    }

    /// Whether a gateway has asked for a tunnel since `since_ms`.
    pub(super) fn wants_tunnel(&self, class: SourceClass, since_ms: u64) -> bool {
        let addrs = self.ports.get(&class).into_iter().flatten();
        let mut sources = addrs.filter_map(|addr| self.by_addr.get(addr));
        sources.any(|source| source.tunnel_wanted_ms.load(Relaxed) > since_ms)
    }

    /// Admits `addr` as `class` after a valid probe. A workload has one address and one tunnel, a
    /// gateway at most [`MAX_PORTS`].
    pub(super) fn admit(
        &mut self,
        addr: SocketAddr,
        class: SourceClass,
        arrival: ProbeArrival,
        now_ms: u64,
    ) {
        let known = self.probed_class(addr).is_some();
        if class == SourceClass::Control || (self.probed >= MAX_ADMITTED && !known) {
            return;
        }
        if let SourceClass::Workload(workload) = class
            && let Some(old) = self.workloads_like(addr).get(&workload).map(|source| source.addr)
        {
            self.remove(old);
        }
        self.remove(addr);
        if self.ports.get(&class).is_some_and(|ports| ports.len() >= MAX_PORTS) {
            self.remove_oldest(class);
        }
        let source = Arc::new(AdmittedSource::new(addr, class, arrival, now_ms, &self.limits));
        match class {
            SourceClass::Workload(workload) => {
                // a sidecar opens a tunnel because UDP has failed; its next UDP probe clears this
                if is_tunnel_addr(addr)
                    && let Some(udp) = self.workloads.get(&workload)
                {
                    udp.suspect.store(true, Relaxed);
                }
                self.workloads_like(addr).insert(workload, source.clone());
            }
            _ => _ = self.ports.entry(class).or_default().insert(addr),
        }
        self.by_addr.insert(addr, source);
        self.probed += 1;
    }

    /// A restarted gateway uses new ports, so the least recently seen ones belong to its old
    /// process.
    fn remove_oldest(&mut self, class: SourceClass) {
        let seen = |addr: &&SocketAddr| {
            self.by_addr.get(addr).map(|source| source.last_seen_ms.load(Relaxed))
        };
        let oldest =
            self.ports.get(&class).and_then(|ports| ports.iter().min_by_key(seen)).copied();
        if let Some(addr) = oldest {
            self.remove(addr);
        }
    }

    fn probed_class(&self, addr: SocketAddr) -> Option<SourceClass> {
        self.by_addr
            .get(&addr)
            .map(|source| source.class)
            .filter(|class| *class != SourceClass::Control)
    }

    /// Removes `addr` if it was admitted by a probe.
    pub(super) fn remove(&mut self, addr: SocketAddr) {
        let Some(class) = self.probed_class(addr) else { return };
        if let SourceClass::Workload(workload) = class {
            self.workloads_like(addr).remove(&workload);
        } else if let Some(ports) = self.ports.get_mut(&class) {
            ports.remove(&addr);
            if ports.is_empty() {
                self.ports.remove(&class);
            }
        }
        self.probed -= 1;
        self.by_addr.remove(&addr);
        self.sync_control_source(addr);
    }

    /// Admits an unprobed address as a control source while it is needed, and removes it otherwise.
    fn sync_control_source(&mut self, addr: SocketAddr) {
        let wanted = self.control.contains_key(&addr) || self.listening.contains(&addr);
        match self.by_addr.get(&addr).map(|source| source.class) {
            None if wanted => {
                let source = AdmittedSource::new(
                    addr,
                    SourceClass::Control,
                    Default::default(),
                    0,
                    &self.limits,
                );
                self.by_addr.insert(addr, Arc::new(source));
            }
            Some(SourceClass::Control) if !wanted => self.by_addr.remove(&addr),
            _ => {}
        }
    }

    /// Removes a workload immediately.
    pub(super) fn remove_workload(&mut self, workload: WorkloadId) {
        let addrs =
            [&self.workloads, &self.tunneled].map(|sources| Some(sources.get(&workload)?.addr));
        addrs.into_iter().flatten().for_each(|addr| self.remove(addr));
    }

    /// Marks sidecars not seen since `since_ms` as suspect. The next probe clears the mark.
    pub(super) fn mark_suspect(&self, since_ms: u64) {
        let workloads = self.workloads.iter().chain(self.tunneled.iter()).map(|(_, source)| source);
        for source in workloads.filter(|source| source.last_seen_ms.load(Relaxed) <= since_ms) {
            source.suspect.store(true, Relaxed);
        }
    }

    /// Removes probed addresses not seen since `since_ms`. Returns whether there were any. One
    /// that has announced an interval above a second gets three times the excess in addition.
    pub(super) fn expire(&mut self, since_ms: u64) -> bool {
        let is_idle = |source: &AdmittedSource| {
            let extra_ms = 3 * source.idle_interval_ms.load(Relaxed).saturating_sub(1000);
            source.class != SourceClass::Control
                && source.last_seen_ms.load(Relaxed) + extra_ms <= since_ms
        };
        let gone: Vec<SocketAddr> = self
            .by_addr
            .iter()
            .filter(|(_, source)| is_idle(source))
            .map(|(&addr, _)| addr)
            .collect();
        gone.iter().for_each(|&addr| self.remove(addr));
        !gone.is_empty()
    }

    /// Counts a control connection from `addr`.
    pub(super) fn add_control(&mut self, addr: SocketAddr) {
        *self.control.entry(addr).or_insert(0) += 1;
        self.sync_control_source(addr);
    }

    /// Reverts one [`Self::add_control`].
    pub(super) fn remove_control(&mut self, addr: SocketAddr) {
        let Some(count) = self.control.get_mut(&addr) else { return };
        *count -= 1;
        if *count == 0 {
            self.control.remove(&addr);
            self.sync_control_source(addr);
        }
    }

    /// Applies a change of gateways: replaces the siblings' listen addresses and removes sources
    /// whose class is not `kept`.
    pub(super) fn sync_gateways(
        &mut self,
        listening: FxHashSet<SocketAddr>,
        kept: impl Fn(SourceClass) -> bool,
    ) {
        let removed: Vec<SocketAddr> = self
            .ports
            .iter()
            .filter(|(class, _)| !kept(**class))
            .flat_map(|(_, ports)| ports.iter().copied())
            .collect();
        removed.into_iter().for_each(|addr| self.remove(addr));
        let before = std::mem::replace(&mut self.listening, listening);
        let now: Vec<SocketAddr> = self.listening.iter().copied().collect();
        before.into_iter().chain(now).for_each(|addr| self.sync_control_source(addr));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    fn addr(last: u8) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, last], 7443))
    }

    #[test]
    fn the_longest_idle_port_of_a_gateway_is_evicted() {
        let mut sources = SourceTable::new(SourceLimits::default());
        let class = SourceClass::Sibling(NodeId(2));
        let port = |port: usize| SocketAddr::from(([127, 0, 0, 1], u16::try_from(port).unwrap()));
        (1..=MAX_PORTS + 3)
            .for_each(|i| sources.admit(port(i), class, Default::default(), i as u64));
        assert_eq!((sources.by_addr().len(), sources.ports[&class].len()), (MAX_PORTS, MAX_PORTS));
        assert!(
            !sources.by_addr().contains_key(&port(3)) && sources.by_addr().contains_key(&port(4))
        );
        sources.sync_gateways(FxHashSet::default(), |_| false);
        assert_eq!((sources.by_addr().len(), sources.probed, sources.ports.len()), (0, 0, 0));
    }

    #[test]
    fn recently_seen_gateways_are_listed_once() {
        let mut sources = SourceTable::new(SourceLimits::default());
        let [peer, other] = [1, 2].map(|id| ClusterId::new(id).unwrap());
        let seen = [(1, peer, 7, 100), (2, peer, 7, 100), (3, peer, 8, 99), (4, other, 9, 100)];
        for (last, cluster, node, at_ms) in seen {
            let class = SourceClass::Link(cluster, NodeId(node));
            sources.admit(addr(last), class, Default::default(), at_ms);
        }
        assert_eq!(sources.heard_from(peer, 100), [NodeId(7)]);
    }

    #[test]
    fn an_idle_sidecar_is_suspect() {
        let mut sources = SourceTable::new(SourceLimits::default());
        let expired = WorkloadId(1);
        let heard = WorkloadId(2);
        sources.admit(addr(1), SourceClass::Workload(expired), Default::default(), 100);
        sources.admit(addr(2), SourceClass::Workload(heard), Default::default(), 101);
        sources.mark_suspect(100);
        let doubtful = |workload| {
            sources.workloads().get(&workload).map(|source| source.suspect.load(Relaxed))
        };
        assert_eq!((doubtful(expired), doubtful(heard)), (Some(true), Some(false)));
    }

    #[derive(Clone, Debug)]
    enum Step {
        Admit(u8, SourceClass),
        Forget(u64),
        Expire(u64),
        Hold(u8),
        Release(u8),
        Follow(BTreeSet<u8>, BTreeSet<u64>),
    }

    fn step() -> impl Strategy<Value = Step> {
        let place = || 0u8..12;
        let class = prop_oneof![
            3 => (0u64..6).prop_map(|id| SourceClass::Workload(WorkloadId(id))),
            1 => (0u64..3).prop_map(|id| SourceClass::Sibling(NodeId(id))),
        ];
        prop_oneof![
            6 => (place(), class).prop_map(|(addr, class)| Step::Admit(addr, class)),
            1 => (0u64..6).prop_map(Step::Forget),
            1 => (0u64..20).prop_map(Step::Expire),
            2 => place().prop_map(Step::Hold),
            2 => place().prop_map(Step::Release),
            1 => (
                prop::collection::btree_set(place(), 0..4),
                prop::collection::btree_set(0u64..3, 0..3)
            )
                .prop_map(|(listening, kept)| Step::Follow(listening, kept)),
        ]
    }

    /// A reference model that recomputes the source table from the steps.
    #[derive(Default)]
    struct Model {
        probed: BTreeMap<SocketAddr, (SourceClass, u64)>,
        control: BTreeMap<SocketAddr, usize>,
        listening: BTreeSet<SocketAddr>,
    }

    impl Model {
        fn take(&mut self, now: u64, step: &Step) {
            match step {
                Step::Admit(at, class) => {
                    self.probed.retain(|_, (old, _)| {
                        old != class || matches!(class, SourceClass::Sibling(_))
                    });
                    self.probed.insert(addr(*at), (*class, now));
                }
                Step::Forget(id) => self
                    .probed
                    .retain(|_, (class, _)| *class != SourceClass::Workload(WorkloadId(*id))),
                Step::Expire(ago) => {
                    self.probed.retain(|_, (_, at)| *at > now.saturating_sub(*ago))
                }
                Step::Hold(at) => *self.control.entry(addr(*at)).or_default() += 1,
                Step::Release(at) => {
                    self.control.entry(addr(*at)).and_modify(|count| *count -= 1);
                    self.control.retain(|_, count| *count > 0);
                }
                Step::Follow(listening, kept) => {
                    self.listening = listening.iter().copied().map(addr).collect();
                    let stands = |class: &SourceClass| {
                        !matches!(
                            class, SourceClass::Sibling(node) if !kept.contains(&node.0)
                        )
                    };
                    self.probed.retain(|_, (class, _)| stands(class));
                }
            }
        }

        fn by_addr(&self) -> BTreeMap<SocketAddr, SourceClass> {
            let control = self
                .control
                .keys()
                .chain(&self.listening)
                .map(|&addr| (addr, SourceClass::Control));
            control.chain(self.probed.iter().map(|(&addr, &(class, _))| (addr, class))).collect()
        }
    }

    proptest! {
        #[test]
        fn incremental_updates_equal_a_full_rebuild(
            steps in prop::collection::vec(step(), 0..80)
        ) {
            let mut sources = SourceTable::new(SourceLimits::default());
            let mut model = Model::default();
            for (now, step) in (1u64..).zip(steps) {
                model.take(now, &step);
                match step {
                    Step::Admit(at, class) => {
                        sources.admit(addr(at), class, Default::default(), now);
                    }
                    Step::Forget(id) => sources.remove_workload(WorkloadId(id)),
                    Step::Expire(ago) => _ = sources.expire(now.saturating_sub(ago)),
                    Step::Hold(at) => sources.add_control(addr(at)),
                    Step::Release(at) => sources.remove_control(addr(at)),
                    Step::Follow(listening, kept) => {
                        let kept = |class| !matches!(
                            class, SourceClass::Sibling(node) if !kept.contains(&node.0)
                        );
                        sources.sync_gateways(listening.into_iter().map(addr).collect(), kept);
                    }
                }
                let by_addr: BTreeMap<_, _> =
                    sources.by_addr().iter().map(|(&addr, source)| (addr, source.class)).collect();
                prop_assert_eq!(&by_addr, &model.by_addr());
                prop_assert_eq!(sources.probed, model.probed.len());
                let workloads = sources.workloads();
                for (&at, &(class, _)) in &model.probed {
                    if let SourceClass::Workload(workload) = class {
                        prop_assert_eq!(
                            workloads.get(&workload).map(|source| source.addr), Some(at)
                        );
                    }
                }
                let there = model.probed.values().filter(
                    |(class, _)| matches!(class, SourceClass::Workload(_))
                ).count();
                prop_assert_eq!(workloads.len(), there);
            }
        }
    }
}
