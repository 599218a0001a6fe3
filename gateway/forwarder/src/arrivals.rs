//! Counts the packets on each path from a linked cluster, for the reports in probe replies.
//!
//! The kernel gives all packets of a path to one thread, so each thread has its own counts.

use causeway_model::ClusterId;
use causeway_wire::probe::ArrivalReport;
use rustc_hash::FxHashMap;
use std::net::{IpAddr, SocketAddr};

const MAX_FLOWS: usize = 16_384;
/// A count is dropped after one to two of these periods without a probe.
const EXPIRY_MS: u64 = 10_000;

/// The socket on which a datagram arrived.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum IngressSocket {
    Listener(usize),
    Link(usize),
    /// No socket: it came through a tunnel.
    Tunnel,
}

/// A path as its receiver sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ArrivalFlow {
    Direct { socket: IngressSocket, from: SocketAddr, to: Option<IpAddr> },
    Transit { origin: ClusterId, flow: u64 },
}

#[derive(Default)]
struct FlowCount {
    packets: u32,
    is_probed: bool,
}

#[derive(Default)]
pub(super) struct ArrivalCounts {
    flows: FxHashMap<ArrivalFlow, FlowCount>,
    next_sweep_ms: u64,
}

impl ArrivalCounts {
    /// Counts packets, if the flow has been probed.
    pub(super) fn add(&mut self, flow: ArrivalFlow, packets: i32) {
        if let Some(count) = self.flows.get_mut(&flow) {
            count.packets = count.packets.wrapping_add_signed(packets);
        }
    }

    /// The report for a verified probe.
    pub(super) fn report(&mut self, flow: ArrivalFlow, now_ms: u64) -> Option<ArrivalReport> {
        if now_ms >= self.next_sweep_ms {
            self.next_sweep_ms = now_ms + EXPIRY_MS;
            self.flows.retain(|_, count| std::mem::take(&mut count.is_probed));
        }
        let count = match self.flows.len() {
            ..MAX_FLOWS => self.flows.entry(flow).or_default(),
            _ => self.flows.get_mut(&flow)?,
        };
        count.is_probed = true;
        Some(ArrivalReport::new(count.packets, now_ms))
    }
}
