//! Path state of other gateways, and selection of a path for each packet.

use super::source::SourceClass;
use causeway_model::{ClusterId, NodeId};
use causeway_transport::forward::ForwardSocket;
use causeway_transport::path_liveness::PathState;
use causeway_wire::cid::rendezvous;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};

/// A gateway is probed at the fast interval if packets were sent to it within this time.
pub(super) const IN_USE_MS: u64 = 100;

/// The path from one source port of this gateway to another gateway.
#[derive(Debug, Default)]
pub(super) struct PortPath {
    /// Whether the gateway answers probes and accepts packets.
    pub alive: AtomicBool,
    /// Whether the gateway answers probes but requests no traffic, because it is starting or
    /// stopping.
    pub draining: AtomicBool,
    /// Smoothed round-trip time in microseconds; 0 before the first reply.
    pub srtt_us: AtomicU32,
    /// When a packet was last sent on the path, in milliseconds since the forwarder started.
    pub last_sent_ms: AtomicU64,
    /// The number of probes that timed out.
    pub missed: AtomicU64,
}

impl PortPath {
    /// Copies the liveness from the probe state.
    pub(super) fn update(&self, state: &PathState) {
        self.alive.store(state.is_alive(), Relaxed);
        self.draining.store(state.is_draining(), Relaxed);
    }
}

/// One address of a sibling or of a linked cluster's gateway.
#[derive(Debug)]
pub(super) struct ForwardTarget {
    /// The gateway: [`SourceClass::Sibling`] or [`SourceClass::Link`].
    pub class: SourceClass,
    /// Its address.
    pub addr: SocketAddr,
    /// The key for probes to it.
    pub(super) key: [u8; 32],
    /// The low bits of that key's epoch.
    pub(super) epoch_bits: u8,
    /// One path per source port, and thus per thread.
    pub ports: Box<[PortPath]>,
}

impl ForwardTarget {
    pub(super) fn new(
        class: SourceClass,
        addr: SocketAddr,
        key: [u8; 32],
        epoch_bits: u8,
        ports: usize,
    ) -> Self {
        Self {
            class,
            addr,
            key,
            epoch_bits,
            ports: (0..ports).map(|_| PortPath::default()).collect(),
        }
    }

    /// The gateway's node id.
    pub(super) fn node(&self) -> NodeId {
        match self.class {
            SourceClass::Sibling(node) | SourceClass::Link(_, node) => node,
            SourceClass::Workload(_) | SourceClass::Control => NodeId::ANY,
        }
    }

    /// The cluster, for a gateway of a linked one.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        match self.class {
            SourceClass::Link(cluster, _) => Some(cluster),
            _ => None,
        }
    }

    /// Whether any path to it is alive.
    pub(super) fn is_alive(&self) -> bool {
        self.ports.iter().any(|port| port.alive.load(Relaxed))
    }

    /// Whether it reports draining on any path.
    pub(super) fn is_draining(&self) -> bool {
        self.ports.iter().any(|port| port.draining.load(Relaxed))
    }
}

/// A target and the source port to send from.
#[derive(Clone, Copy, Debug)]
pub(super) struct GatewayPath<'a> {
    pub(super) target: &'a Arc<ForwardTarget>,
    pub(super) port: usize,
}

impl PartialEq for GatewayPath<'_> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(self.target, other.target) && self.port == other.port
    }
}

/// Selects a path by `key`. The key determines the source port; rendezvous hashing then picks a
/// live gateway, at its first responding address. If no gateway is alive on that port, the other
/// ports are tried.
pub(super) fn select_path(
    targets: &[Arc<ForwardTarget>],
    key: u64,
    ports: usize,
) -> Option<GatewayPath<'_>> {
    select_path_where(targets, key, ports, |path| path.alive.load(Relaxed))
}

/// Like [`select_path`], among draining gateways. Used as a last resort.
pub(super) fn select_draining_path(
    targets: &[Arc<ForwardTarget>],
    key: u64,
    ports: usize,
) -> Option<GatewayPath<'_>> {
    select_path_where(targets, key, ports, |path| path.draining.load(Relaxed))
}

fn select_path_where(
    targets: &[Arc<ForwardTarget>],
    key: u64,
    ports: usize,
    usable: impl Fn(&PortPath) -> bool,
) -> Option<GatewayPath<'_>> {
    let ports = ports.max(1);
    let first = usize::try_from((key >> 32) % ports as u64).unwrap_or(0);
    (0..ports).map(|step| (first + step) % ports).find_map(|port| {
        let usable = targets.iter().filter(|target| target.ports.get(port).is_some_and(&usable));
        // max_by_key returns the last of equal elements, but a gateway's first address is preferred
        usable
            .rev()
            .max_by_key(|target| rendezvous(key, target.node().0))
            .map(|target| GatewayPath { target, port })
    })
}

/// Sockets for sending to other gateways: one per thread and listen address.
#[derive(Debug)]
pub(super) struct LinkSockets {
    /// `[thread][listening address]`
    pub(super) sockets: Vec<Vec<Arc<ForwardSocket>>>,
}

impl LinkSockets {
    /// Index of the listen address whose sockets can reach `addr`.
    pub(super) fn family(&self, addr: SocketAddr) -> Option<usize> {
        self.sockets.first()?.iter().position(|socket| socket.can_reach(addr))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(node: u64) -> Arc<ForwardTarget> {
        let cluster = ClusterId::new(1).unwrap();
        Arc::new(ForwardTarget::new(
            SourceClass::Link(cluster, NodeId(node)),
            "127.0.0.1:1".parse().unwrap(),
            [0; 32],
            0,
            2,
        ))
    }

    #[test]
    fn connections_spread_over_live_gateways_and_ports_and_only_those_of_a_dead_one_move() {
        let targets = [target(1), target(2), target(3)];
        assert!(select_path(&targets, 1, 2).is_none(), "nobody has answered yet");
        for path in targets.iter().flat_map(|t| &t.ports) {
            path.alive.store(true, Relaxed);
        }
        let pick = |key: u64| {
            let path = select_path(&targets, causeway_wire::cid::mix(key), 2).unwrap();
            (path.target.node().0, path.port)
        };
        let before: Vec<_> = (0..6000).map(pick).collect();
        for node in 1..=3 {
            for port in 0..2 {
                let share = before.iter().filter(|&&p| p == (node, port)).count();
                assert!((850..1150).contains(&share), "{node} {port}: {share}");
            }
        }
        for path in &targets[1].ports {
            path.alive.store(false, Relaxed);
        }
        let after: Vec<_> = (0..6000).map(pick).collect();
        for (before, after) in before.iter().zip(&after) {
            assert!(after.0 != 2 && (before.0 == 2 || before == after), "{before:?} -> {after:?}");
        }
    }

    #[test]
    fn a_gateway_that_answers_on_one_port_only_is_used_from_there() {
        let targets = [target(1)];
        targets[0].ports[1].alive.store(true, Relaxed);
        for key in 0..64 {
            assert_eq!(select_path(&targets, causeway_wire::cid::mix(key), 2).unwrap().port, 1);
        }
    }
    #[test]
    fn of_a_gateway_the_first_address_that_answers_is_used() {
        let at = |node: u64, last: u8| {
            let class = SourceClass::Link(ClusterId::new(1).unwrap(), NodeId(node));
            Arc::new(ForwardTarget::new(
                class,
                SocketAddr::from(([127, 0, 0, last], 1)),
                [0; 32],
                0,
                1,
            ))
        };
        let targets = [at(1, 1), at(1, 2), at(1, 3), at(2, 4)];
        let answer =
            |target: usize, alive: bool| targets[target].ports[0].alive.store(alive, Relaxed);
        let used = || {
            let paths =
                (0..64).map(|key| select_path(&targets, causeway_wire::cid::mix(key), 1).unwrap());
            paths
                .map(|path| path.target.addr.ip().to_string())
                .collect::<std::collections::BTreeSet<_>>()
        };
        (1..4).for_each(|target| answer(target, true));
        assert_eq!(used(), ["127.0.0.2", "127.0.0.4"].map(str::to_owned).into());
        answer(0, true);
        assert_eq!(used(), ["127.0.0.1", "127.0.0.4"].map(str::to_owned).into());
        answer(0, false);
        answer(1, false);
        assert_eq!(used(), ["127.0.0.3", "127.0.0.4"].map(str::to_owned).into());
    }

    #[test]
    fn a_gateway_that_is_about_to_stop_is_used_when_asked_for_only() {
        let targets = [target(1)];
        targets[0].ports[0].draining.store(true, Relaxed);
        assert!(select_path(&targets, 1, 2).is_none());
        assert_eq!(select_draining_path(&targets, 1, 2).unwrap().port, 0);
    }
}
