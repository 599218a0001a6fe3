//! The open flows of one peer connection by id, and the task that reads its datagrams.

use super::sink::FlowSink;
use super::socket::DATAGRAMS_PER_YIELD;
use crate::metrics::{UdpDirectionMetrics, UdpDropReason};
use bytes::Bytes;
use causeway_transport::{Connection, ConnectionError};
use causeway_wire::datagram::{FlowId, OrderMarker};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;
use tokio_util::task::AbortOnDropHandle;

#[derive(Debug, Default)]
struct OpenFlows {
    flows: FxHashMap<u16, Arc<FlowSink>>,
    next: u16,
}

/// The open flows of one connection. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct FlowTable {
    open: Arc<Mutex<OpenFlows>>,
}

/// A flow's table entry, removed on drop.
#[derive(Debug)]
pub(crate) struct FlowSlot {
    table: FlowTable,
    pub(crate) id: FlowId,
}

/// Reads a connection's datagrams until dropped or until the connection closes.
pub(crate) type DatagramReader = AbortOnDropHandle<()>;

impl FlowTable {
    /// Allocates a flow id on the client side; `None` if all are in use. Ids rotate, so that late
    /// datagrams of an ended flow do not reach a new one.
    pub(crate) fn allocate(&self, sink: &Arc<FlowSink>) -> Option<FlowSlot> {
        let mut open = self.open.lock();
        if open.flows.len() >= usize::from(FlowId::MARKER.0) {
            return None;
        }
        while open.next == FlowId::MARKER.0 || open.flows.contains_key(&open.next) {
            open.next = open.next.wrapping_add(1);
        }
        let id = open.next;
        open.next = id.wrapping_add(1);
        open.flows.insert(id, Arc::clone(sink));
        Some(FlowSlot { table: self.clone(), id: FlowId(id) })
    }

    /// Claims the id that the client chose; `None` if it is in use.
    pub(crate) fn claim(&self, id: FlowId, sink: &Arc<FlowSink>) -> Option<FlowSlot> {
        let mut open = self.open.lock();
        if open.flows.contains_key(&id.0) {
            return None;
        }
        open.flows.insert(id.0, Arc::clone(sink));
        Some(FlowSlot { table: self.clone(), id })
    }

    /// Dispatches the datagrams of `connection` to their flows. Without this, a peer could fill the
    /// receive buffer. Each batch waits for `poll_ready`.
    pub(crate) fn read(
        &self,
        connection: &Connection,
        all: &Arc<UdpDirectionMetrics>,
        poll_ready: impl Fn(&Context<'_>) -> Poll<()> + Send + Sync + 'static,
    ) -> DatagramReader {
        let table = self.clone();
        let connection = connection.clone();
        let all = Arc::clone(all);
        let task = tokio::spawn(async move {
            // the connection's owner handles the close
            let _ = table.run(&connection, &all, poll_ready).await;
        });
        AbortOnDropHandle::new(task)
    }

    async fn run(
        &self,
        connection: &Connection,
        all: &UdpDirectionMetrics,
        poll_ready: impl Fn(&Context<'_>) -> Poll<()>,
    ) -> Result<(), ConnectionError> {
        loop {
            let first = connection.read_datagram().await?;
            poll_fn(|cx| poll_ready(cx)).await;
            if self.deliver_batch(first, connection, all) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Delivers `first` and any other pending datagrams with one clock read and one lock. Returns
    /// whether more may be pending.
    fn deliver_batch(
        &self,
        first: Bytes,
        connection: &Connection,
        all: &UdpDirectionMetrics,
    ) -> bool {
        let open = self.open.lock();
        let now = Instant::now();
        open.deliver(first, now, all);
        for _ in 1..DATAGRAMS_PER_YIELD {
            let mut cx = Context::from_waker(Waker::noop());
            match pin!(connection.read_datagram()).poll(&mut cx) {
                Poll::Ready(Ok(datagram)) => open.deliver(datagram, now, all),
                Poll::Ready(Err(_)) | Poll::Pending => return false,
            }
        }
        true
    }
}

impl OpenFlows {
    fn deliver(&self, datagram: Bytes, now: Instant, all: &UdpDirectionMetrics) {
        if datagram.is_empty() {
            // a keep-alive
            return;
        }
        let Some((id, payload)) = FlowId::split(datagram) else {
            return all.dropped(UdpDropReason::FlowUnknown);
        };
        match self.flows.get(&id.0) {
            Some(sink) => sink.receive_datagram(&payload, now),
            None if id == FlowId::MARKER => {
                if let Some(marker) = OrderMarker::decode(payload)
                    && let Some(sink) = self.flows.get(&marker.flow.0)
                {
                    sink.receive_marker(marker.capsules);
                }
            }
            // the flow has ended, since datagrams are sent only after acceptance
            None => all.dropped(UdpDropReason::FlowUnknown),
        }
    }
}

impl Drop for FlowSlot {
    fn drop(&mut self) {
        self.table.open.lock().flows.remove(&self.id.0);
    }
}

/// Discards datagrams on a connection that cannot have flows yet.
pub(crate) async fn discard_datagrams(connection: &Connection) -> ! {
    let read = async {
        loop {
            connection.read_datagram().await?;
        }
    };
    // the connection's owner handles the close
    let _: Result<!, ConnectionError> = read.await;
    pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{FlowCounters, TrafficDirection, UdpMetrics};
    use crate::udp::sink::FlowSocket;
    use crate::udp::socket::bind;
    use crate::udp::source::FlowReplySocket;

    fn sink(metrics: &UdpMetrics) -> Arc<FlowSink> {
        let socket = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let to = socket.local_addr().unwrap();
        let counts = FlowCounters::new(metrics.direction(TrafficDirection::Outbound));
        Arc::new(FlowSink::new(
            FlowSocket::Shared(Arc::new(FlowReplySocket::Port(socket)), to),
            counts,
            &Default::default(),
        ))
    }

    #[test]
    fn flow_ids_rotate_and_are_unique() {
        let table = FlowTable::default();
        let sink = sink(&UdpMetrics::default());
        let first = table.allocate(&sink).unwrap();
        let second = table.allocate(&sink).unwrap();
        assert_eq!((first.id, second.id), (FlowId(0), FlowId(1)));
        drop(first);
        assert_eq!(table.allocate(&sink).unwrap().id, FlowId(2));
        table.open.lock().next = u16::MAX - 1;
        let last = table.allocate(&sink).unwrap();
        let around = table.allocate(&sink).unwrap();
        assert_eq!((last.id, around.id), (FlowId(u16::MAX - 1), FlowId(0)));
        // ID 1 is still in use.
        assert_eq!(table.allocate(&sink).unwrap().id, FlowId(2));
        assert!(table.claim(FlowId(1), &sink).is_none());
        drop(second);
        assert!(table.claim(FlowId(1), &sink).is_some());
    }

    #[test]
    fn all_flow_ids_can_be_used() {
        let table = FlowTable::default();
        let sink = sink(&UdpMetrics::default());
        let all: Vec<FlowSlot> = std::iter::from_fn(|| table.allocate(&sink)).collect();
        assert_eq!(all.len(), (1 << 16) - 1);
        drop(all);
        assert!(table.open.lock().flows.is_empty());
    }

    #[test]
    fn datagrams_for_unknown_flows_are_counted() {
        let metrics = UdpMetrics::default();
        let table = FlowTable::default();
        let sink = sink(&metrics);
        let place = table.allocate(&sink).unwrap();
        let all = metrics.direction(TrafficDirection::Outbound);
        let payload = [&place.id.prefix()[..], b"known"].concat();
        table.open.lock().deliver(payload.into(), Instant::now(), all);
        table.open.lock().deliver(Bytes::from_static(&[9, 9, 1]), Instant::now(), all);
        table.open.lock().deliver(Bytes::from_static(&[9]), Instant::now(), all);
        assert_eq!(sink.counts.datagrams(), [0, 1, 0]);
        let registry = causeway_runtime::Metrics::new();
        registry.registry(|registry| metrics.register(registry));
        let text = registry.encode();
        let line = "udp_dropped_datagrams_total{direction=\"outbound\",reason=\"flow-unknown\"} 2";
        assert!(text.contains(line), "{text}");
    }
}
