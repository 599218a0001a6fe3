//! Outbound UDP listeners. Each has one socket and a table of flows.

mod flow;
mod routes;

pub(crate) use routes::{FlowRoute, FlowRouteLookup, FlowRoutes};

use super::open_stream::StreamConnector;
use super::{ACCEPT_BACKOFF, OutboundAdmission};
use crate::access_log::AccessLogEntry;
use crate::metrics::{FlowCounters, TrafficDirection, UdpDropReason};
use crate::routing::OutboundRoute;
use crate::socket_ownership::SocketOwnership;
use crate::udp::{FlowHandover, FlowKey, FlowLimits, FlowSocket, FlowSource};
use causeway_model::Protocol;
use causeway_runtime::{InSpan, RetainedFlow};
use flow::{OutboundFlow, run_flow};
use rustc_hash::FxHashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{MissedTickBehavior, interval, sleep};

/// How often ended flows are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between warnings about refused flows.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// A UDP listener and its flows.
pub(crate) struct UdpListener {
    outbound: Arc<FlowProxy>,
    source: FlowSource,
    routes: FlowRoutes,
    table: FxHashMap<FlowKey, Arc<OutboundFlow>>,
    /// Payloads in the current batch that have no flow yet.
    fresh: Vec<(FlowKey, Vec<u8>)>,
    /// Flows refused since the last warning.
    refused: u64,
    last_warning: Option<Instant>,
}

/// Proxies the application's UDP flows, within limits that all listeners share.
pub(crate) struct FlowProxy {
    admission: OutboundAdmission,
    streams: Arc<StreamConnector>,
    flows: FlowLimits,
    pub(crate) handover: FlowHandover,
}

impl FlowProxy {
    pub(super) fn new(admission: OutboundAdmission, streams: Arc<StreamConnector>) -> Self {
        Self {
            flows: FlowLimits::new(&admission.limits, admission.descriptors.clone()),
            handover: FlowHandover::default(),
            admission,
            streams,
        }
    }

    /// Forwards the datagrams of `flows` to the earlier processes that serve them.
    pub(crate) fn inherit(&self, flows: Vec<RetainedFlow>) {
        self.handover.inherit(flows, &self.admission.descriptors);
    }

    /// Proxies the datagrams that arrive on `socket` to `route`, until the drain ends or another
    /// process takes over.
    ///
    /// # Errors
    /// The socket cannot be used on this runtime.
    pub(crate) async fn listen(
        self: Arc<Self>,
        socket: std::net::UdpSocket,
        route: OutboundRoute,
        ownership: SocketOwnership,
    ) -> std::io::Result<()> {
        let listener = UdpListener::new(&self, FlowSource::port(socket)?, FlowRoutes::One(route));
        listener.run(ownership.released()).await;
        Ok(())
    }
}

impl UdpListener {
    pub(crate) fn new(outbound: &Arc<FlowProxy>, source: FlowSource, routes: FlowRoutes) -> Self {
        Self {
            outbound: Arc::clone(outbound),
            source,
            routes,
            table: FxHashMap::default(),
            fresh: Vec::new(),
            refused: 0,
            last_warning: None,
        }
    }

    /// Receives datagrams until the last flow has ended in a drain, or until the socket is
    /// `released` to another process. Open flows then continue until idle.
    pub(crate) async fn run(mut self, released: impl Future<Output = ()>) {
        let mut released = pin!(released);
        let outbound = Arc::clone(&self.outbound);
        let _reading = outbound.handover.listener_guard();
        let mut handover = pin!(outbound.handover.requested());
        let drain = self.outbound.admission.drain.clone();
        let force_close = self.outbound.admission.force_close.clone();
        let mut draining = pin!(drain.started());
        let mut force_close = pin!(force_close.cancelled());
        let mut sweep = interval(SWEEP_INTERVAL);
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !(drain.is_draining() && self.table.is_empty()) {
            tokio::select! {
                ready = self.source.ready() => {
                    let more = ready.and_then(|()| self.receive_batch());
                    match more {
                        Ok(true) => tokio::task::yield_now().await,
                        Ok(false) => {}
                        Err(error) => {
                            tracing::warn!(%error, "cannot receive datagrams from the application");
                            sleep(ACCEPT_BACKOFF).await;
                        }
                    }
                }
                _ = sweep.tick(), if !self.table.is_empty() => {
                    self.table.retain(|_, flow| !flow.is_ended());
                    self.source.sweep();
                }
                () = &mut draining, if !drain.is_draining() => {}
                () = &mut force_close => return,
                () = &mut released => return,
                () = &mut handover => return self.retain_flows(),
            }
        }
    }

    /// Keeps the open flows in this process. If descriptors run out, the active ones come first.
    fn retain_flows(&self) {
        let FlowProxy { handover, admission, .. } = &*self.outbound;
        let mut open: Vec<_> = self.table.iter().filter(|(_, flow)| !flow.is_ended()).collect();
        open.sort_by_cached_key(|(_, flow)| flow.sink.activity.idle_for());
        for (key, flow) in open {
            let addresses = self.source.addresses(*key);
            let Some(datagrams) = handover.retain(addresses, &admission.descriptors) else {
                return;
            };
            // a process hands over once
            let _ = flow.forwarded.set(datagrams);
        }
    }

    /// Returns whether the datagram belongs to a flow of an earlier process.
    fn forward(&self, key: FlowKey, framed: &[u8]) -> bool {
        let FlowProxy { handover, admission, .. } = &*self.outbound;
        handover.forward(self.source.addresses(key), framed).unwrap_or_else(|_full| {
            let counters = admission.metrics.udp.direction(TrafficDirection::Outbound);
            counters.dropped(UdpDropReason::QueueFull);
            true
        })
    }

    /// Handles one batch of datagrams, reading the clock once. Returns whether more may be pending.
    fn receive_batch(&mut self) -> std::io::Result<bool> {
        let now = Instant::now();
        let table = &self.table;
        let fresh = &mut self.fresh;
        let more = self.source.read_batch(|key, framed| {
            match table.get(&key).filter(|flow| !flow.is_ended()) {
                Some(flow) => flow.send(framed, now),
                None => fresh.push((key, framed.to_vec())),
            }
        });
        for (key, mut framed) in std::mem::take(&mut self.fresh) {
            if self.forward(key, &framed) {
                continue;
            }
            // an earlier datagram in this batch may have started the flow
            let known = self.table.get(&key).filter(|flow| !flow.is_ended());
            if let Some(flow) = known.cloned().or_else(|| self.begin(key)) {
                flow.send(&mut framed, now);
            }
        }
        more
    }

    fn begin(&mut self, key: FlowKey) -> Option<Arc<OutboundFlow>> {
        let outbound = Arc::clone(&self.outbound);
        let all = outbound.admission.metrics.udp.direction(TrafficDirection::Outbound);
        if outbound.admission.drain.is_draining() {
            all.dropped(UdpDropReason::Draining);
            return None;
        }
        let Some(permit) = outbound.flows.try_admit() else {
            all.dropped(UdpDropReason::MaxFlows);
            let limit = outbound.admission.limits.max_flows;
            self.warn_refused(&format!(
                "the limit of {limit} open flows is reached: raise limits.max-flows"
            ));
            return None;
        };
        let replies = match self.source.replies(key, &outbound.admission.descriptors) {
            Ok(replies) => replies,
            Err(error) => {
                all.dropped(UdpDropReason::SocketRefused);
                self.warn_refused(&format!(
                    "cannot open a reply socket on {}: {error}",
                    key.to.unwrap_or(key.from)
                ));
                return None;
            }
        };
        let counts = FlowCounters::new(all);
        let flow = OutboundFlow::new(
            FlowSocket::Shared(replies, key.from),
            counts,
            &outbound.flows.budget,
        );
        let flow = Arc::new(flow);
        self.table.insert(key, Arc::clone(&flow));
        let mut access = AccessLogEntry::for_connection(
            TrafficDirection::Outbound,
            &outbound.admission.metrics,
            outbound.admission.drain.guard(),
        );
        access.src = Some(outbound.streams.identity());
        access.src_addr = Some(key.from);
        access.dst_addr = self.routes.dialed(key);
        access.protocol = Protocol::Udp;
        let span = access.log_span();
        tokio::spawn(
            run_flow(outbound, Arc::clone(&flow), self.routes.clone(), key, access, permit)
                .in_span(span),
        );
        Some(flow)
    }

    /// Logs a rate-limited warning about refused flows.
    fn warn_refused(&mut self, why: &str) {
        self.refused += 1;
        if self.last_warning.is_none_or(|last_warning| last_warning.elapsed() >= WARN_INTERVAL) {
            tracing::warn!(refused = self.refused, why, "dropping datagrams of new UDP flows");
            self.refused = 0;
            self.last_warning = Some(Instant::now());
        }
    }
}
