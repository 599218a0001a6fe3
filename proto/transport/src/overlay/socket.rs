//! Implements quinn's socket trait for the overlay.

use super::socket_readiness::WritableWaiter;
use super::{Inner, virtual_addr};
use quinn::{AsyncUdpSocket, UdpPoller};
use quinn_udp::{BATCH_SIZE, RecvMeta, Transmit};
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

/// Minimum number of buffers per receive call. Each has a cost, and usually only one is filled.
const MIN_RECEIVE_SLOTS: usize = 4;
/// Number of failed receive calls in one poll before the task yields.
const MAX_FAILURES: u32 = 16;

impl AsyncUdpSocket for Inner {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(WritablePoller { socket: self, waiting: WritableWaiter::default() })
    }

    #[inline]
    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut failures = 0;
        let count = loop {
            ready!(self.io.poll_readable(cx))?;
            match self.receive(bufs, meta) {
                Ok(count) => break count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => {
                    // UDP errors are transient and affect one packet, but quinn would close every
                    // connection
                    self.metrics.receive_errors.inc();
                    tracing::debug!(%error, "receive failed");
                    failures += 1;
                    if failures == MAX_FAILURES {
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                }
            }
        };
        let table = self.table.load();
        for (meta, buf) in meta.iter_mut().zip(bufs).take(count) {
            self.filter_batch(&table, meta, buf);
        }
        Poll::Ready(Ok(count))
    }

    /// Returns a placeholder in the family of [`virtual_addr`], because quinn maps peer addresses
    /// to the local family.
    fn local_addr(&self) -> io::Result<SocketAddr> {
        let mut addr = virtual_addr();
        addr.set_port(addr.port() + 1);
        Ok(addr)
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments().min(self.max_segments)
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

impl Inner {
    /// Receives into a number of buffers that adapts to the previous call.
    ///
    /// A short batch means that the socket is drained, so tokio's readiness is cleared. This saves
    /// an empty system call before connections see their packets. No wakeup is lost, because tokio
    /// keeps the readiness if another event arrived during the call.
    fn receive(&self, bufs: &mut [IoSliceMut<'_>], meta: &mut [RecvMeta]) -> io::Result<usize> {
        let most = bufs.len().min(meta.len()).min(BATCH_SIZE);
        let offered = self.slots.load(Ordering::Relaxed).min(most);
        let mut short = None;
        let result = self.io.receive(|socket| {
            let count =
                self.state.recv(socket.into(), &mut bufs[..offered], &mut meta[..offered])?;
            self.slots.store((count * 2).max(MIN_RECEIVE_SLOTS), Ordering::Relaxed);
            if count < offered {
                short = Some(count);
                return Err(io::ErrorKind::WouldBlock.into());
            }
            Ok(count)
        });
        short.map_or(result, Ok)
    }
}

/// Waits for send buffer space on behalf of one connection.
struct WritablePoller {
    socket: Arc<Inner>,
    waiting: WritableWaiter,
}

impl UdpPoller for WritablePoller {
    fn poll_writable(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.socket.io.poll_writable(cx, &mut this.waiting).map(Ok)
    }
}

impl fmt::Debug for WritablePoller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Poller")
    }
}
