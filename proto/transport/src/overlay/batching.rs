//! Joins quinn's transmits into larger GSO batches.
//!
//! quinn puts at most ten datagrams in a transmit, but the kernel takes 64 KiB per call, and most
//! of a call's cost is fixed. A full transmit is therefore held until the next one. Nothing stays
//! held after its connection's task has run.

use super::Inner;
use super::backlog::BacklogReporter;
use super::socket::datagrams_per_call;
use super::socket_readiness::WritableWaiter;
use super::timer::LazyTimer;
use crate::congestion::PacedTask;
use crate::redundancy::PendingTransmitMark;
use causeway_runtime::workers::{current_worker, spawn_in_place};
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use quinn_udp::{EcnCodepoint, Transmit};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Context;
use std::time::Instant;
use tokio::task::coop::has_budget_remaining;

/// The most datagrams that quinn puts in a transmit.
const QUINN_SEGMENTS: usize = 10;
/// quinn's task yields after twenty datagrams. It is polled again to fill the batch.
const EXTRA_POLLS: usize = 2;

/// The destination, ECN mark and datagram size of a batch.
type BatchKey = (SocketAddr, Option<EcnCodepoint>, usize);

/// The datagrams that one worker has not sent yet.
#[derive(Default)]
pub(super) struct WorkerBatch {
    held: Mutex<HeldBatch>,
    /// Whether `held` has datagrams, readable without the lock.
    is_holding: AtomicBool,
}

#[derive(Default)]
struct HeldBatch {
    /// Earlier batches that found the socket full, from at most one transmit.
    blocked: VecDeque<(BatchKey, Vec<u8>)>,
    bytes: Vec<u8>,
    /// Set unless `bytes` is empty.
    key: Option<BatchKey>,
}

/// The calling worker's batch, locked.
pub(super) struct OpenBatch<'a> {
    socket: &'a Inner,
    held: MutexGuard<'a, HeldBatch>,
}

impl OpenBatch<'_> {
    /// Adds the `count` datagrams that `write` appends. Sends the batch unless as many fit again.
    pub(super) fn push(&mut self, key: BatchKey, count: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let size = key.2;
        let limit = self.socket.batch_limit(key.2);
        let has_room =
            |bytes: &[u8]| bytes.len().is_multiple_of(size) && bytes.len() + count * size <= limit;
        if self.held.key != Some(key) || !has_room(&self.held.bytes) {
            self.flush();
        }
        self.held.key = Some(key);
        write(&mut self.held.bytes);
        if !has_room(&self.held.bytes) {
            self.flush();
        }
    }

    /// Sends the batch, and keeps what the socket does not take.
    fn flush(&mut self) {
        let HeldBatch { blocked, bytes, key } = &mut *self.held;
        let Some(key) = key.take() else { return };
        for part in bytes.chunks(self.socket.batch_limit(key.2)) {
            if !blocked.is_empty() || self.socket.send_held(key, part).is_err() {
                blocked.push_back((key, part.to_vec()));
            }
        }
        bytes.clear();
    }
}

impl Drop for OpenBatch<'_> {
    fn drop(&mut self) {
        let is_holding = self.held.key.is_some() || !self.held.blocked.is_empty();
        self.socket.batches[current_worker()].is_holding.store(is_holding, Relaxed);
    }
}

impl Inner {
    /// Sends or holds a transmit with datagrams of `size` bytes. Returns `false` if it was dropped,
    /// and `WouldBlock` if nothing of it was taken.
    pub(super) fn send_batched(
        &self,
        transmit: &Transmit<'_>,
        to: SocketAddr,
        size: usize,
    ) -> io::Result<bool> {
        let contents = transmit.contents;
        // fewer than ten if this host has jumbo frames, whatever the MTU of the path
        let segments = QUINN_SEGMENTS.min(self.max_transmit_segments());
        let is_full =
            contents.len() == segments * size && 2 * contents.len() <= self.batch_limit(size);
        if !is_full && !self.is_holding() {
            return self.send_batch(transmit, to, size);
        }
        let mut batch = self.open_batch()?;
        let count = contents.len().div_ceil(size);
        batch.push((to, transmit.ecn, size), count, |bytes| bytes.extend_from_slice(contents));
        if !is_full {
            batch.flush();
        }
        Ok(true)
    }

    /// Returns the calling worker's batch, or `WouldBlock` while earlier ones cannot be sent.
    pub(super) fn open_batch(&self) -> io::Result<OpenBatch<'_>> {
        let held = &self.batches[current_worker()].held;
        let mut held = held.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some((key, bytes)) = held.blocked.front() {
            self.send_held(*key, bytes)?;
            held.blocked.pop_front();
        }
        Ok(OpenBatch { socket: self, held })
    }

    fn send_held(&self, (destination, ecn, size): BatchKey, contents: &[u8]) -> io::Result<bool> {
        let transmit = Transmit { destination, ecn, contents, segment_size: None, src_ip: None };
        self.send_batch(&transmit, destination, size)
    }

    /// The most bytes per call, in whole datagrams of `size` bytes.
    fn batch_limit(&self, size: usize) -> usize {
        datagrams_per_call(size).min(self.state.max_gso_segments()) * size
    }

    fn is_holding(&self) -> bool {
        self.batches[current_worker()].is_holding.load(Relaxed)
    }
}

/// Runs quinn's tasks on the worker of their creator, and sends the held batch after each has run.
#[derive(Debug)]
pub(super) struct BatchingRuntime(pub(super) Arc<Inner>);

impl Runtime for BatchingRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(LazyTimer::new(at))
    }

    fn spawn(&self, mut task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let socket = Arc::clone(&self.0);
        let mut waiter = WritableWaiter::default();
        let mut backlog = BacklogReporter::new(&socket.backlog);
        let mut paced = PacedTask::default();
        let mut mark = PendingTransmitMark::new();
        let mut poll_task =
            move |cx: &mut Context<'_>| mark.scope(|| paced.poll(cx, |cx| task.as_mut().poll(cx)));
        spawn_in_place(poll_fn(move |cx| {
            let mut polled = poll_task(cx);
            for _ in 0..EXTRA_POLLS {
                if polled.is_pending() && socket.is_holding() {
                    polled = poll_task(cx);
                }
            }
            let is_finished = current_worker() == 0 || has_budget_remaining();
            backlog.record_poll(is_finished);
            if !is_finished {
                // it may have used up its budget with the last packet
                cx.waker().wake_by_ref();
            }
            while socket.is_holding() && socket.io.poll_writable(cx, &mut waiter).is_ready() {
                // after `WouldBlock`, the next poll waits for space
                let _ = socket.open_batch().map(|mut batch| batch.flush());
            }
            polled
        }));
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
