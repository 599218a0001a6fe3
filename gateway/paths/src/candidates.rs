//! The paths to one cluster with their meters, and which of them are the default.

use crate::meter::PathMeter;
use crate::quality::{PathFault, PathQuality};
use causeway_model::{ClusterId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// A path is too long if its RTT exceeds 1.5 times that of another by this much.
const LONG_PATH_MARGIN: Duration = Duration::from_millis(30);

/// How packets get to a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkPathRoute {
    /// Directly.
    Udp {
        /// The destination.
        addr: SocketAddr,
        /// The index of the local address.
        listener: usize,
        /// The index of the source port.
        port: usize,
    },
    /// Through the tunnel with this address.
    Tcp(SocketAddr),
    /// Through this neighbor.
    Transit(ClusterId),
}

/// Identifies a path to a linked cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkPathId {
    /// The gateway at its end, or [`NodeId::ANY`] with transit.
    pub node: NodeId,
    /// How packets get there.
    pub route: LinkPathRoute,
}

impl LinkPathId {
    /// Whether it is a tunnel.
    pub fn is_tcp(self) -> bool {
        matches!(self.route, LinkPathRoute::Tcp(_))
    }
}

/// A path that may get traffic.
#[derive(Clone, Copy, Debug)]
pub struct LinkPathCandidate {
    /// The path.
    pub id: LinkPathId,
    /// Whether the operator prefers it.
    pub is_preferred: bool,
    /// False if its gateway is draining, or it drops large packets.
    pub is_usable: bool,
}

impl LinkPathCandidate {
    /// The forwarder uses the responsive paths of the lowest tier.
    fn tier(&self) -> u8 {
        match self.id.route {
            LinkPathRoute::Udp { .. } => u8::from(!self.is_preferred),
            LinkPathRoute::Tcp(_) => 2,
            LinkPathRoute::Transit(_) => 3,
        }
    }
}

#[derive(Debug)]
pub(crate) struct CandidateSet {
    pub(crate) now: Instant,
    pub(crate) all: Vec<LinkPathCandidate>,
    pub(crate) meters: BTreeMap<LinkPathId, PathMeter>,
    /// The usable paths that respond.
    pub(crate) working: BTreeSet<LinkPathId>,
    /// Those that get traffic without a diversion.
    pub(crate) default: BTreeSet<LinkPathId>,
    is_default_preferred: bool,
    /// The lowest base RTT of the working paths.
    lowest_rtt: Duration,
}

impl CandidateSet {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            now,
            all: Vec::new(),
            meters: BTreeMap::new(),
            working: BTreeSet::new(),
            default: BTreeSet::new(),
            is_default_preferred: false,
            lowest_rtt: Duration::ZERO,
        }
    }

    pub(crate) fn update(&mut self, now: Instant, all: Vec<LinkPathCandidate>) {
        let known: BTreeSet<_> = all.iter().map(|path| path.id).collect();
        self.meters.retain(|id, _| known.contains(id));
        let responds = |id| self.meters.get(id).is_some_and(|meter| meter.is_responsive(now));
        let working = || all.iter().filter(|path| path.is_usable && responds(&path.id));
        let tier = working().map(LinkPathCandidate::tier).min();
        let mut taken = BTreeSet::new();
        let is_first_address = |id: &LinkPathId| match id.route {
            LinkPathRoute::Udp { port, .. } => taken.insert((id.node, port)),
            _ => taken.insert((id.node, 0)),
        };
        let best = working().filter(|path| Some(path.tier()) == tier).map(|path| path.id);
        self.default = best.filter(is_first_address).collect();
        self.working = working().map(|path| path.id).collect();
        self.lowest_rtt =
            self.working.iter().map(|id| self.base_rtt(*id)).min().unwrap_or_default();
        self.now = now;
        self.all = all;
        self.is_default_preferred = tier == Some(0);
    }

    pub(crate) fn base_rtt(&self, id: LinkPathId) -> Duration {
        self.meters.get(&id).map_or(Duration::ZERO, PathMeter::base_rtt)
    }

    pub(crate) fn ago(&self, time: Duration) -> Instant {
        self.now.checked_sub(time).unwrap_or(self.now)
    }

    pub(crate) fn measure(&self, id: LinkPathId, since: Instant) -> Option<PathQuality> {
        let mut quality = self.meters.get(&id)?.measure(since, self.now)?;
        quality.over_tcp = id.is_tcp();
        // a tunnel is opened when there is a queue already, so its own base RTT is too high
        if id.is_tcp() {
            let direct = self.default.iter().map(|id| self.base_rtt(*id)).min();
            let queue = quality.base_rtt.saturating_sub(direct.unwrap_or(Duration::MAX));
            quality.base_rtt -= queue;
            quality.extra_delay += queue;
        }
        Some(quality)
    }

    pub(crate) fn recent(&self, id: LinkPathId) -> Option<PathQuality> {
        self.measure(id, self.meters.get(&id)?.recent_start(self.now))
    }

    /// The traffic that all paths have delivered.
    pub(crate) fn traffic(&self, since: Instant) -> u64 {
        let measured = self.meters.values().filter_map(|meter| meter.measure(since, self.now));
        measured.map(|quality| quality.traffic).sum()
    }

    /// Whether another path is much shorter, and the operator has no preference.
    pub(crate) fn is_too_long(&self, quality: &PathQuality) -> bool {
        !self.is_default_preferred && quality.base_rtt > self.lowest_rtt * 3 / 2 + LONG_PATH_MARGIN
    }

    /// The fault of a default path, which includes being too long.
    pub(crate) fn fault(&self, quality: &PathQuality) -> Option<PathFault> {
        let excess = || PathFault::Delay((quality.base_rtt - self.lowest_rtt) / 2);
        quality.fault().or_else(|| self.is_too_long(quality).then(excess))
    }
}
