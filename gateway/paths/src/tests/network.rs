//! A packet-level simulation of one gateway's paths, with a sender that has a fixed window.

use crate::*;
use causeway_model::{ClusterId, NodeId};
use causeway_wire::cid::mix;
use causeway_wire::probe::ArrivalReport;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const PACKET: u64 = 1250;
pub(super) const MBIT: u64 = 125_000;

/// A bottleneck. Times are in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SimulatedHop {
    pub rate: u64,
    /// The length of the queue, or of the token bucket.
    pub buffer: u64,
    pub is_policer: bool,
    pub loss_percent: u64,
    pub delay: u64,
    pub return_delay: u64,
    pub free_at: u64,
}

pub(super) fn hop(mbit: u64, rtt_ms: u64) -> SimulatedHop {
    let delay = rtt_ms * 500;
    let return_delay = rtt_ms * 500;
    SimulatedHop { rate: mbit * MBIT, buffer: 60_000, delay, return_delay, ..Default::default() }
}

struct SimulatedPath {
    candidate: LinkPathCandidate,
    hops: Vec<usize>,
    counts: SentCounts,
    arrived: u32,
    seq: u64,
}

pub(super) struct SimulatedLink {
    pub hops: Vec<SimulatedHop>,
    /// In packets.
    pub window: u64,
    /// The index of the default path that the connection takes.
    pub usual: usize,
    pub selector: PathSelector,
    paths: Vec<SimulatedPath>,
    plan: PathPlan,
    start: Instant,
    millis: u64,
    random: u64,
    in_flight: u64,
    padding_due: u64,
    /// Acknowledgements and probe replies, by the time of their arrival.
    acks: BTreeMap<u64, u64>,
    replies: BTreeMap<(u64, usize, u64), ArrivalReport>,
}

pub(super) fn udp(port: usize) -> LinkPathRoute {
    LinkPathRoute::Udp { addr: ([192, 0, 2, 1], 7443).into(), listener: 0, port }
}

pub(super) fn transit() -> LinkPathRoute {
    LinkPathRoute::Transit(ClusterId::new(3).unwrap())
}

impl SimulatedLink {
    /// The traffic starts on the first path.
    pub(super) fn new(
        seed: u64,
        hops: &[SimulatedHop],
        paths: &[(LinkPathRoute, &[usize])],
    ) -> Self {
        let path = |&(route, hops): &(LinkPathRoute, &[usize])| SimulatedPath {
            candidate: LinkPathCandidate {
                id: LinkPathId { node: NodeId(1), route },
                is_preferred: false,
                is_usable: true,
            },
            hops: hops.to_vec(),
            counts: SentCounts::default(),
            // about to wrap
            arrived: 0xff_ff00,
            seq: 0,
        };
        let start = Instant::now();
        let mut link = Self {
            hops: hops.to_vec(),
            window: 0,
            usual: 0,
            selector: PathSelector::new(start),
            paths: paths.iter().map(path).collect(),
            plan: PathPlan::default(),
            start,
            millis: 0,
            random: mix(seed),
            in_flight: 0,
            padding_due: 0,
            acks: BTreeMap::new(),
            replies: BTreeMap::new(),
        };
        link.run(1);
        link
    }

    pub(super) fn prefer_first(&mut self) {
        self.paths[0].candidate.is_preferred = true;
    }

    /// Sends a packet that is too large to arrive.
    pub(super) fn send_mtu_probe(&mut self) {
        let path = self.current();
        self.paths[path].counts.packets += 1;
        self.paths[path].counts.mtu_probes += 1;
        self.paths[path].counts.traffic += 2 * PACKET;
    }

    /// The index of the path that has the traffic.
    pub(super) fn current(&self) -> usize {
        let is_kept = self.plan.kept.contains(&self.paths[self.usual].candidate.id);
        match self.plan.chosen {
            Some(id) if !is_kept => self.index(id),
            _ => self.usual,
        }
    }

    pub(super) fn padding_share(&self) -> u64 {
        let sum = |of: fn(&SentCounts) -> u64| {
            self.paths.iter().map(|path| of(&path.counts)).sum::<u64>()
        };
        sum(|counts| counts.padding) * 100 / sum(|counts| counts.traffic)
    }

    /// The number of probes on all paths so far.
    pub(super) fn probes(&self) -> u64 {
        self.paths.iter().map(|path| path.seq).sum()
    }

    fn index(&self, id: LinkPathId) -> usize {
        self.paths.iter().position(|path| path.candidate.id == id).unwrap()
    }

    pub(super) fn run(&mut self, seconds: u64) {
        self.run_millis(seconds * 1000);
    }

    pub(super) fn run_millis(&mut self, millis: u64) {
        for _ in 0..millis {
            self.millis += 1;
            let now = self.start + Duration::from_millis(self.millis);
            self.probe(now);
            if self.millis.is_multiple_of(100) {
                let candidates = self.paths.iter().map(|path| path.candidate).collect();
                self.plan = self.selector.poll(now, candidates);
            }
            self.send_data();
        }
    }

    fn probe(&mut self, now: Instant) {
        while let Some(due) =
            self.replies.first_entry().filter(|reply| reply.key().0 <= self.millis)
        {
            let ((_, path, seq), report) = due.remove_entry();
            self.selector.meter(self.paths[path].candidate.id).on_reply(now, seq, report);
        }
        for index in (0..self.paths.len()).take(if self.millis.is_multiple_of(10) { 99 } else { 0 })
        {
            let id = self.paths[index].candidate.id;
            let in_use = self.window > 0 && self.current() == index;
            let is_due = !self.plan.congested.contains(&id)
                || u128::from(self.millis).is_multiple_of(CONGESTED_PROBE_INTERVAL.as_millis());
            let is_fast = in_use || self.plan.watched.contains(&id);
            if is_fast && is_due || self.millis.is_multiple_of(500) {
                self.paths[index].seq += 1;
                let SimulatedPath { seq, counts, .. } = self.paths[index];
                self.selector.meter(id).on_probe(now, seq, counts);
                if let Some((there, back)) = self.transmit(index, 92) {
                    let report = ArrivalReport::new(self.paths[index].arrived, there + 0xff_f000);
                    self.replies.insert((back, index, seq), report);
                }
            }
        }
    }

    fn send_data(&mut self) {
        if let Some((id, rate)) = self.plan.padding {
            let path = self.index(id);
            self.padding_due += rate / 1000;
            while self.padding_due >= PACKET {
                self.padding_due -= PACKET;
                self.paths[path].counts.packets += 1;
                self.paths[path].counts.padding += PACKET;
                self.transmit(path, PACKET);
            }
        }
        self.in_flight -= self.acks.remove(&self.millis).unwrap_or(0);
        let path = self.current();
        for _ in 0..self.window.saturating_sub(self.in_flight).min(4) {
            self.paths[path].counts.packets += 1;
            self.paths[path].counts.traffic += PACKET;
            self.in_flight += 1;
            let acked = self.transmit(path, PACKET).map_or(self.millis + 500, |(_, back)| back);
            *self.acks.entry(acked).or_default() += 1;
        }
    }

    /// When the packet arrives, and when a reply to it would.
    fn transmit(&mut self, path: usize, bytes: u64) -> Option<(u64, u64)> {
        let mut at = self.millis * 1000;
        let mut back = 0;
        for &index in &self.paths[path].hops {
            let hop = &mut self.hops[index];
            let done = hop.free_at.max(at) + bytes * 1_000_000 / hop.rate;
            self.random = self.random.wrapping_add(1);
            if done > at + hop.buffer || mix(self.random) % 100 < hop.loss_percent {
                return None;
            }
            hop.free_at = done;
            at = hop.delay + if hop.is_policer { at } else { done };
            back += hop.return_delay;
        }
        self.paths[path].arrived += 1;
        Some((at / 1000, (at + back) / 1000 + 1))
    }
}
