//! Readiness of the UDP socket: always polled for reading, but for writing only while a sender is
//! blocked.
//!
//! The kernel signals writability after every sent packet. Polling for it permanently would cause
//! one useless wakeup per packet, because the buffer is rarely full.

use std::fmt;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Delay before retrying a send if no descriptor is available to poll for writability.
const FALLBACK_WAIT: Duration = Duration::from_millis(1);

/// A UDP socket registered with the runtime.
pub(super) struct PolledSocket {
    /// Registered for reading only.
    socket: AsyncFd<UdpSocket>,
    /// Whether `full` is set, readable without the lock.
    is_full: AtomicBool,
    full: Mutex<Option<Arc<WritableWatch>>>,
}

/// A writability watch, created when a send would block. All waiters share it, and it ends with the
/// last one.
#[derive(Debug, Default)]
struct WritableWatch {
    /// A duplicate of the socket, or `None` if no descriptor was available.
    watch: OnceLock<Option<AsyncFd<UdpSocket>>>,
}

/// The state of one task that waits for writability.
#[derive(Default)]
pub(super) struct WritableWaiter(Option<(Arc<WritableWatch>, WritableFuture)>);

type WritableFuture = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

impl PolledSocket {
    /// Registers the non-blocking `socket` with the current runtime.
    pub(super) fn new(socket: UdpSocket) -> io::Result<Self> {
        let socket = watch(socket, Interest::READABLE)?;
        Ok(Self { socket, is_full: AtomicBool::new(false), full: Mutex::default() })
    }

    /// Polls for readability. Only the most recent caller is woken.
    pub(super) fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_read_ready(cx).map_ok(drop)
    }

    /// Receives with `call`. `WouldBlock` means that the socket is empty; if that is already known,
    /// `call` is skipped.
    pub(super) fn receive<R>(
        &self,
        call: impl FnOnce(&UdpSocket) -> io::Result<R>,
    ) -> io::Result<R> {
        self.socket.try_io(Interest::READABLE, call)
    }

    /// Sends with `call`. After `WouldBlock`, `poll_writable` waits for buffer space.
    pub(super) fn send<R>(&self, call: impl FnOnce(&UdpSocket) -> io::Result<R>) -> io::Result<R> {
        let result = call(self.socket.get_ref());
        if matches!(&result, Err(error) if error.kind() == io::ErrorKind::WouldBlock) {
            self.full().get_or_insert_default();
            self.is_full.store(true, Ordering::Release);
        }
        result
    }

    /// Polls for writability. Ready immediately unless the last send would have blocked. Supports
    /// any number of waiters.
    pub(super) fn poll_writable(
        &self,
        cx: &mut Context<'_>,
        waiter: &mut WritableWaiter,
    ) -> Poll<()> {
        while self.is_full.load(Ordering::Acquire) {
            let Some(shared) = self.full().clone() else { break };
            let future = match &mut waiter.0 {
                Some((known, future)) if Arc::ptr_eq(known, &shared) => future,
                other => &mut other.insert((Arc::clone(&shared), self.writable_future(&shared))).1,
            };
            ready!(future.as_mut().poll(cx));
            self.mark_writable(&shared);
        }
        waiter.0 = None;
        Poll::Ready(())
    }

    /// Waits until the socket may be writable.
    pub(super) async fn writable(&self) {
        let mut waiter = WritableWaiter::default();
        std::future::poll_fn(|cx| self.poll_writable(cx, &mut waiter)).await;
    }

    /// Returns a future that resolves when the watch fires.
    fn writable_future(&self, shared: &Arc<WritableWatch>) -> WritableFuture {
        // a new registration fires immediately if the socket is already writable
        shared.watch.get_or_init(|| {
            let second = self.socket.get_ref().try_clone();
            let watch = second.and_then(|second| watch(second, Interest::WRITABLE));
            watch
                .inspect_err(
                    |error| tracing::debug!(%error, "cannot poll the socket for writability"),
                )
                .ok()
        });
        let shared = Arc::clone(shared);
        Box::pin(async move {
            match shared.watch.get() {
                // the next send will report any error
                Some(Some(watch)) => drop(watch.writable().await),
                _ => tokio::time::sleep(FALLBACK_WAIT).await,
            }
        })
    }

    /// Clears the watch that fired. Waiters on a newer watch keep waiting.
    fn mark_writable(&self, shared: &Arc<WritableWatch>) {
        let mut full = self.full();
        if full.as_ref().is_some_and(|current| Arc::ptr_eq(current, shared)) {
            *full = None;
            self.is_full.store(false, Ordering::Release);
        }
    }

    fn full(&self) -> MutexGuard<'_, Option<Arc<WritableWatch>>> {
        self.full.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[expect(
    deprecated,
    reason = "only unsound if the descriptor changes or closes early, and the socket owns its \
        descriptor"
)]
fn watch(socket: UdpSocket, interest: Interest) -> io::Result<AsyncFd<UdpSocket>> {
    AsyncFd::with_interest(socket, interest)
}

impl fmt::Debug for WritableWaiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WritableWaiter").field(&self.0.is_some()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::runtime::Handle;
    use tokio::time::timeout;

    fn sockets() -> (PolledSocket, UdpSocket) {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_nonblocking(true).unwrap();
        let far = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(far.local_addr().unwrap()).unwrap();
        (PolledSocket::new(socket).unwrap(), far)
    }

    fn blocked(io: &PolledSocket) {
        let error = io.send(|_| Err::<(), _>(io::ErrorKind::WouldBlock.into())).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    }

    #[tokio::test]
    async fn sending_causes_no_wakeup() {
        let (io, far) = sockets();
        let echo = std::thread::spawn(move || {
            for _ in 0..20 {
                let (_, from) = far.recv_from(&mut [0; 8]).unwrap();
                // Wait until the sent datagram has left the buffer, so that a wakeup for
                // writability would be counted separately.
                std::thread::sleep(Duration::from_millis(2));
                far.send_to(b"x", from).unwrap();
            }
        });
        let metrics = Handle::current().metrics();
        let before = metrics.worker_park_count(0);
        for _ in 0..20 {
            io.send(|socket| socket.send(b"x")).unwrap();
            std::future::poll_fn(|cx| io.poll_readable(cx)).await.unwrap();
            io.receive(|socket| socket.recv(&mut [0; 8])).unwrap();
            let nothing = io.receive(|socket| socket.recv(&mut [0; 8]));
            assert_eq!(nothing.unwrap_err().kind(), io::ErrorKind::WouldBlock);
        }
        let parks = metrics.worker_park_count(0) - before;
        echo.join().unwrap();
        // Expect one park per received datagram and one for the registration.
        assert!(parks < 30, "parked {parks} times for 20 datagrams");
    }

    #[tokio::test]
    async fn writability_is_awaited_only_after_a_blocked_send() {
        let (io, _far) = sockets();
        let mut first = WritableWaiter::default();
        let poll = |waiter: &mut WritableWaiter| {
            let mut cx = Context::from_waker(std::task::Waker::noop());
            io.poll_writable(&mut cx, waiter)
        };
        assert!(poll(&mut first).is_ready());
        blocked(&io);
        let mut second = WritableWaiter::default();
        assert!(poll(&mut first).is_pending() && poll(&mut second).is_pending());
        timeout(Duration::from_secs(10), io.writable()).await.unwrap();
        // Earlier waiters also see the socket as writable. A waiter that finds it blocked again
        // waits again, however many sends blocked.
        assert!(poll(&mut first).is_ready() && first.0.is_none());
        blocked(&io);
        blocked(&io);
        assert!(poll(&mut second).is_pending());
        timeout(Duration::from_secs(10), io.writable()).await.unwrap();
        assert!(poll(&mut second).is_ready());
    }

    #[tokio::test]
    async fn all_writability_waiters_are_woken() {
        let (io, _far) = sockets();
        let io = Arc::new(io);
        blocked(&io);
        let waiter: Vec<_> = (0..10)
            .map(|_| {
                let io = Arc::clone(&io);
                tokio::spawn(async move { io.writable().await })
            })
            .collect();
        for waiter in waiter {
            timeout(Duration::from_secs(10), waiter).await.unwrap().unwrap();
        }
    }
}
