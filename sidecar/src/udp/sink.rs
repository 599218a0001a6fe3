//! Delivers a flow's payloads to the application, and tracks the flow's activity.

use super::ordering::ReorderBuffer;
use super::outbox::OutboxBudget;
use super::socket;
use super::source::FlowReplySocket;
use crate::metrics::{FlowCounters, UdpDropReason};
use causeway_wire::datagram::Capsule;
use parking_lot::Mutex;
use std::io::{ErrorKind, Result};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Consecutive refusals that end a flow whose application has replied before. It may be restarting.
const MAX_REFUSALS: u32 = 3;
/// How long a capsule waits for its marker, which may be lost.
const MARKER_TIMEOUT: Duration = Duration::from_millis(200);

/// The time of a flow's last traffic.
#[derive(Debug)]
pub(crate) struct FlowActivity {
    began: Instant,
    /// Milliseconds from `began` to the last traffic.
    last: AtomicU64,
}

impl FlowActivity {
    pub(crate) fn new(now: Instant) -> Self {
        Self { began: now, last: AtomicU64::new(0) }
    }

    pub(crate) fn touch(&self, now: Instant) {
        let since = now.saturating_duration_since(self.began).as_millis();
        self.last.store(u64::try_from(since).unwrap_or(u64::MAX), Relaxed);
    }

    /// Time since the last traffic.
    pub(crate) fn idle_for(&self) -> Duration {
        self.began.elapsed().saturating_sub(self.used_for())
    }

    /// Time from the start to the last traffic.
    pub(crate) fn used_for(&self) -> Duration {
        Duration::from_millis(self.last.load(Relaxed))
    }
}

/// The socket toward the application.
#[derive(Debug)]
pub(crate) enum FlowSocket {
    /// A dedicated socket connected to the server application.
    Connected(Arc<tokio::net::UdpSocket>),
    /// A shared socket, and the client application's address.
    Shared(Arc<FlowReplySocket>, SocketAddr),
}

impl FlowSocket {
    fn send(&self, payload: &[u8]) -> Result<()> {
        match self {
            Self::Connected(socket) => socket::send(socket, payload, None),
            Self::Shared(replies, to) => replies.send(payload, *to),
        }
    }
}

/// Delivers payloads to the application, in order.
#[derive(Debug)]
pub(crate) struct FlowSink {
    socket: FlowSocket,
    order: Mutex<ReorderBuffer>,
    /// Notified on each marker.
    marked: Notify,
    pub(crate) activity: FlowActivity,
    pub(crate) counts: FlowCounters,
    /// Refusals since the last reply.
    refusals: AtomicU32,
    /// Notified on each refusal.
    refused: Notify,
    /// Notified when the flow should make room for others.
    pub(crate) eviction: Notify,
}

impl FlowSink {
    pub(crate) fn new(socket: FlowSocket, counts: FlowCounters, budget: &OutboxBudget) -> Self {
        let activity = FlowActivity::new(Instant::now());
        Self {
            socket,
            order: Mutex::new(ReorderBuffer::new(budget)),
            marked: Notify::new(),
            activity,
            counts,
            refusals: AtomicU32::new(0),
            refused: Notify::new(),
            eviction: Notify::new(),
        }
    }

    /// Forgets the markers of an earlier attempt to open the flow.
    pub(crate) fn restart_order(&self) {
        self.order.lock().restart();
    }

    pub(super) fn receive_marker(&self, capsules: u64) {
        self.order.lock().handle_marker(capsules);
        self.marked.notify_one();
    }

    /// Takes a datagram received at about `now`. Never blocks.
    pub(super) fn receive_datagram(&self, payload: &[u8], now: Instant) {
        self.order.lock().handle_datagram(payload, |payload| self.deliver(payload, now));
    }

    /// Delivers a capsule after the datagrams that were sent before it.
    pub(crate) async fn receive_capsule(&self, capsule: Capsule) {
        let is_early = || !self.order.lock().is_capsule_due();
        if capsule.is_marked && is_early() {
            let marker = async {
                while is_early() {
                    self.marked.notified().await;
                }
            };
            // boxed, because few flows need it
            if Box::pin(tokio::time::timeout(MARKER_TIMEOUT, marker)).await.is_err() {
                tracing::trace!("delivering a large datagram without its marker");
            }
        }
        let now = Instant::now();
        self.order.lock().handle_capsule(&capsule.payload, |payload| self.deliver(payload, now));
    }

    fn deliver(&self, payload: &[u8], now: Instant) {
        self.activity.touch(now);
        let mut sent = self.socket.send(payload);
        // the error belongs to an earlier payload, and this one was not sent
        if let Err(error) = &sent
            && error.kind() == ErrorKind::ConnectionRefused
        {
            self.record_refusal();
            sent = self.socket.send(payload);
        }
        match sent {
            Ok(()) => self.counts.add_from_mesh(payload.len()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.counts.dropped(UdpDropReason::SocketFull)
            }
            Err(error) => {
                tracing::trace!(%error, "cannot deliver a datagram");
                self.counts.dropped(UdpDropReason::SocketRefused);
            }
        }
    }

    /// Records a reply from the application at about `now`.
    pub(crate) fn record_reply(&self, now: Instant) {
        self.activity.touch(now);
        self.refusals.store(0, Relaxed);
    }

    /// Records that an earlier payload was refused.
    pub(crate) fn record_refusal(&self) {
        self.refusals.fetch_add(1, Relaxed);
        self.refused.notify_one();
    }

    /// Resolves when the application is down: after one refusal if it never replied, otherwise
    /// after several in a row.
    pub(crate) async fn gone(&self, has_replied: impl Fn() -> bool) {
        loop {
            let least = if has_replied() { MAX_REFUSALS } else { 1 };
            if self.refusals.load(Relaxed) >= least {
                return;
            }
            self.refused.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_counts_from_the_last_payload() {
        let now = Instant::now().checked_sub(Duration::from_secs(10)).unwrap();
        let activity = FlowActivity::new(now);
        assert!(activity.idle_for() >= Duration::from_secs(10));
        activity.touch(now + Duration::from_secs(9));
        assert!(
            (Duration::from_millis(900)..Duration::from_secs(9)).contains(&activity.idle_for())
        );
    }
}
