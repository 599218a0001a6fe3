//! Joins quinn's transmits into larger GSO batches.
//!
//! quinn puts at most ten datagrams in a transmit, but the kernel takes 64 KiB per call, and most
//! of a call's cost is fixed. A full transmit is therefore held until the next one. Nothing stays
//! held after its connection's task has run.

use super::Inner;
use super::socket::MAX_BATCH;
use super::socket_readiness::WritableWaiter;
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use quinn_udp::{EcnCodepoint, Transmit};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Instant;

/// The most datagrams that quinn puts in a transmit.
const QUINN_SEGMENTS: usize = 10;
/// quinn's task yields after twenty datagrams. It is polled again to fill the batch.
const EXTRA_POLLS: usize = 2;

/// Datagrams of equal size for one next hop.
#[derive(Default)]
pub(super) struct HeldBatch {
    bytes: Vec<u8>,
    /// The destination, ECN mark and datagram size, unless empty.
    key: Option<(SocketAddr, Option<EcnCodepoint>, usize)>,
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
        let (contents, key) = (transmit.contents, Some((to, transmit.ecn, size)));
        let limit = MAX_BATCH.min(self.state.max_gso_segments() * size);
        // fewer than ten if this host has jumbo frames, whatever the MTU of the path
        let segments = QUINN_SEGMENTS.min(self.max_transmit_segments());
        let is_full = contents.len() == segments * size && 2 * contents.len() <= limit;
        if !is_full && !self.is_holding.load(Relaxed) {
            return self.send_batch(transmit, to, size);
        }
        let mut held = self.held();
        let fits =
            held.bytes.len().is_multiple_of(size) && held.bytes.len() + contents.len() <= limit;
        if held.key != key || !fits {
            self.flush(&mut held)?;
            if !is_full {
                return self.send_batch(transmit, to, size);
            }
        }
        held.key = key;
        held.bytes.extend_from_slice(contents);
        self.is_holding.store(true, Relaxed);
        if !is_full || held.bytes.len() + contents.len() > limit {
            // if the socket is full, the task sends it later
            let _ = self.flush(&mut held);
        }
        Ok(true)
    }

    fn flush(&self, held: &mut HeldBatch) -> io::Result<()> {
        if let Some((destination, ecn, size)) = held.key {
            let transmit = Transmit {
                destination,
                ecn,
                contents: &held.bytes,
                segment_size: None,
                src_ip: None,
            };
            self.send_batch(&transmit, destination, size)?;
            held.key = None;
            held.bytes.clear();
            self.is_holding.store(false, Relaxed);
        }
        Ok(())
    }

    fn held(&self) -> MutexGuard<'_, HeldBatch> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs quinn's tasks on tokio, and sends the held batch after each has run.
#[derive(Debug)]
pub(super) struct BatchingRuntime(pub(super) Arc<Inner>);

impl Runtime for BatchingRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, mut task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let (socket, mut waiter) = (Arc::clone(&self.0), WritableWaiter::default());
        tokio::spawn(poll_fn(move |cx| {
            let mut polled = task.as_mut().poll(cx);
            for _ in 0..EXTRA_POLLS {
                if polled.is_pending() && socket.is_holding.load(Relaxed) {
                    polled = task.as_mut().poll(cx);
                }
            }
            while socket.is_holding.load(Relaxed)
                && socket.io.poll_writable(cx, &mut waiter).is_ready()
            {
                // after `WouldBlock`, the next poll waits for space
                let _ = socket.flush(&mut socket.held());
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
