//! Counts the bytes of one connection or request.

use super::timeline::ConnectionTimeline;
use crate::load_balancing::EndpointPick;
use crate::metrics::{DirectionMetrics, FlowCounters, TrafficDirection};
use causeway_telemetry::{CallerTraffic, OpenTraffic};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// A response is treated as a stream from this piece of its body on. Shorter ones are only counted
/// at their end, which is cheaper.
const STREAMING_PIECE: u32 = 3;
/// Number of checks per idle timeout. A connection ends at most one check interval late.
const IDLE_CHECKS: u32 = 8;

/// Counts the bytes of one connection and adds them to the totals of its direction.
#[derive(Debug)]
pub(crate) struct ByteMeter {
    to_mesh: AtomicU64,
    from_mesh: AtomicU64,
    direction: TrafficDirection,
    /// The start and the events of a connection. Requests have none.
    pub(super) timed_from: Option<Instant>,
    pub(super) timeline: ConnectionTimeline,
    /// The pieces of an HTTP response body so far.
    pieces: AtomicU32,
    /// Set once its bytes count as traffic while it is open.
    open: OnceLock<OpenTraffic>,
    pub(super) totals: Arc<DirectionMetrics>,
    /// Metrics for the source and destination, set once the connection is proxied.
    pub(super) pair: Option<Arc<CallerTraffic>>,
    /// The most recently picked endpoint (outbound only).
    pub(super) pick: Option<EndpointPick>,
}

impl ByteMeter {
    pub(super) fn new(direction: TrafficDirection, totals: Arc<DirectionMetrics>) -> Self {
        Self {
            to_mesh: AtomicU64::new(0),
            from_mesh: AtomicU64::new(0),
            direction,
            timed_from: None,
            timeline: ConnectionTimeline::default(),
            pieces: AtomicU32::new(0),
            open: OnceLock::new(),
            totals,
            pair: None,
            pick: None,
        }
    }

    /// Bytes so far: to the mesh and from the mesh.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        (self.to_mesh.load(Relaxed), self.from_mesh.load(Relaxed))
    }

    /// Bytes so far: to the server and to the client.
    pub(super) fn bytes_to_server_and_client(&self) -> (u64, u64) {
        let (to_mesh, from_mesh) = self.bytes();
        match self.direction {
            TrafficDirection::Outbound => (to_mesh, from_mesh),
            TrafficDirection::Inbound => (from_mesh, to_mesh),
        }
    }

    /// Adds its bytes so far, and all later ones, to the result of `open`, unless it already does.
    pub(super) fn open_with(&self, open: impl FnOnce() -> OpenTraffic) {
        self.open.get_or_init(|| {
            let open = open();
            let (to_server, to_client) = self.bytes_to_server_and_client();
            open.add_to_server(to_server);
            open.add_to_client(to_client);
            open
        });
    }

    /// Whether [`open_with`](Self::open_with) was called.
    pub(super) fn is_open(&self) -> bool {
        self.open.get().is_some()
    }

    /// Counts a piece of a response body. Returns whether the response has just become a stream.
    pub(super) fn add_response_piece(&self, count: usize) -> bool {
        match self.direction {
            TrafficDirection::Outbound => self.add_from_mesh(count),
            TrafficDirection::Inbound => self.add_to_mesh(count),
        }
        count > 0 && !self.is_open() && self.pieces.fetch_add(1, Relaxed) + 1 == STREAMING_PIECE
    }

    /// Adds bytes to the open traffic. They go to the server if this sidecar's side is `sender`.
    fn add_open(&self, sender: TrafficDirection, count: usize) {
        if let Some(start) = self.timed_from
            && count > 0
        {
            let now = start.elapsed();
            if self.direction == sender {
                self.timeline.caller_sent.set(now);
            } else {
                self.timeline.record_server_data(now);
            }
        }
        match self.open.get() {
            Some(open) if self.direction == sender => open.add_to_server(count as u64),
            Some(open) => open.add_to_client(count as u64),
            None => {}
        }
    }

    /// Resolves after `limit` without traffic, up to an eighth of it late. Zero disables it.
    pub(crate) async fn idle(&self, limit: Duration) {
        wait_unchanged(limit, || self.bytes()).await;
    }

    /// Counts bytes sent from the application to the mesh.
    pub(crate) fn add_to_mesh(&self, count: usize) {
        let before = self.to_mesh.fetch_add(count as u64, Relaxed);
        if let Some(pick) = &self.pick {
            if before == 0 && count > 0 {
                pick.first_byte_sent();
            }
            pick.record_progress(before, before + count as u64);
        }
        self.add_open(TrafficDirection::Outbound, count);
        self.totals.bytes_to_mesh.inc_by(count as u64);
        if let Some(pair) = &self.pair {
            pair.to_mesh.inc_by(count as u64);
        }
    }

    /// Counts bytes delivered from the mesh to the application.
    pub(crate) fn add_from_mesh(&self, count: usize) {
        let before = self.from_mesh.fetch_add(count as u64, Relaxed);
        if let Some(pick) = &self.pick {
            if before == 0 && count > 0 && !self.timeline.is_caller_gone.load(Relaxed) {
                pick.record_response();
            }
            pick.record_progress(before, before + count as u64);
        }
        self.add_open(TrafficDirection::Inbound, count);
        self.totals.bytes_from_mesh.inc_by(count as u64);
        if let Some(pair) = &self.pair {
            pair.from_mesh.inc_by(count as u64);
        }
    }

    /// Adds the new bytes of a UDP flow. They are batched, because each addition updates several
    /// metrics.
    pub(crate) fn add_flow(&self, flow: &FlowCounters) {
        let [to_mesh, from_mesh] = flow.take_unreported();
        self.add_to_mesh(to_mesh);
        self.add_from_mesh(from_mesh);
    }

    /// Records that the application has finished sending.
    pub(crate) fn application_finished(&self) {
        self.record_finish(TrafficDirection::Outbound);
    }

    /// Records that the peer has.
    pub(crate) fn peer_finished(&self) {
        self.record_finish(TrafficDirection::Inbound);
    }

    /// It is the caller that has finished if this sidecar's side is `caller`.
    fn record_finish(&self, caller: TrafficDirection) {
        let timeline = &self.timeline;
        if self.direction == caller {
            self.timed_from.iter().for_each(|start| timeline.caller_closed.set(start.elapsed()));
        } else if timeline.caller_closed.get().is_none() {
            timeline.has_server_closed_first.store(true, Relaxed);
            self.pick.iter().for_each(EndpointPick::peer_finished_first);
        }
    }

    /// Whether the application is the caller.
    pub(crate) fn is_outbound(&self) -> bool {
        self.direction == TrafficDirection::Outbound
    }

    /// Records that the caller no longer reads.
    pub(crate) fn caller_gone(&self) {
        self.timeline.is_caller_gone.store(true, Relaxed);
    }
}

/// Resolves once `count` has not changed for `limit`, up to an eighth of it late. Zero disables it.
pub(crate) async fn wait_unchanged<T: PartialEq>(limit: Duration, count: impl Fn() -> T) {
    if limit.is_zero() {
        return std::future::pending().await;
    }
    let mut before = count();
    let mut checks = 0;
    while checks < IDLE_CHECKS {
        sleep(limit / IDLE_CHECKS).await;
        let now = count();
        checks = if now == before { checks + 1 } else { 0 };
        before = now;
    }
}
