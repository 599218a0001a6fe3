//! A limit on concurrent connections, shared fairly between clients.
//!
//! At the limit, a new connection evicts an idle one, so idle connections cannot lock out health
//! probes or operators.

use axum_server::accept::Accept;
use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use std::collections::BTreeMap;
use std::future::{Ready, poll_fn, ready};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Instant;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// An acceptor that limits concurrent connections.
///
/// At the limit, a new connection evicts another: preferably an unused one, then an idle one, from
/// the client with the most connections. If all connections are busy, the new one is closed, unless
/// its client has at least two fewer connections than another.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionLimiter {
    max: usize,
    table: Arc<Mutex<LimiterTable>>,
}

#[derive(Debug, Default)]
struct LimiterTable {
    last_id: u64,
    /// Oldest first.
    open: BTreeMap<u64, LimiterEntry>,
}

#[derive(Debug)]
struct LimiterEntry {
    client: IpAddr,
    activity: Arc<ConnectionActivity>,
}

/// The state of a connection, in eviction order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ConnectionUsage {
    /// Nothing has been received yet.
    Unused,
    /// The last activity was a response.
    Idle,
    /// A request is waiting for a response.
    Busy,
}

#[derive(Debug)]
struct ConnectionActivity {
    began: Instant,
    /// Time of the last read and write, in microseconds starting at 1. Zero means never.
    read: AtomicU64,
    written: AtomicU64,
    /// The connection was evicted.
    closed: AtomicBool,
    reader: AtomicWaker,
}

impl ConnectionActivity {
    fn new() -> Self {
        Self {
            began: Instant::now(),
            read: AtomicU64::new(0),
            written: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            reader: AtomicWaker::new(),
        }
    }

    fn clock(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX - 1) + 1
    }

    fn state(&self) -> ConnectionUsage {
        match (self.read.load(Relaxed), self.written.load(Relaxed)) {
            (0, _) => ConnectionUsage::Unused,
            (read, written) if written >= read => ConnectionUsage::Idle,
            _ => ConnectionUsage::Busy,
        }
    }

    fn close(&self) {
        self.closed.store(true, Relaxed);
        self.reader.wake();
    }
}

impl ConnectionLimiter {
    pub(crate) fn new(connections: usize) -> Self {
        Self { max: connections, table: Arc::default() }
    }

    fn table(&self) -> MutexGuard<'_, LimiterTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Acquires a slot for a connection from `client`, evicting another if needed.
    fn acquire(&self, client: IpAddr) -> Option<LimiterSlot> {
        let mut table = self.table();
        if table.open.len() >= self.max {
            let evicted = table.eviction_candidate(client)?;
            if let Some(entry) = table.open.remove(&evicted) {
                entry.activity.close();
            }
        }
        table.last_id += 1;
        let id = table.last_id;
        let activity = Arc::new(ConnectionActivity::new());
        table.open.insert(id, LimiterEntry { client, activity: activity.clone() });
        Some(LimiterSlot { limit: self.clone(), id, activity })
    }
}

impl LimiterTable {
    /// The connection to evict in favor of `client`, if any.
    fn eviction_candidate(&self, client: IpAddr) -> Option<u64> {
        let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
        self.open.values().for_each(|entry| *counts.entry(entry.client).or_default() += 1);
        let count = |client: &IpAddr| counts.get(client).copied().unwrap_or(0);
        let rank = |(id, entry): (&u64, &LimiterEntry)| {
            let state = entry.activity.state();
            (state, usize::MAX - count(&entry.client), entry.activity.written.load(Relaxed), *id)
        };
        let (state, _, _, id) = self.open.iter().map(rank).min()?;
        let holder = self.open.get(&id)?.client;
        (state < ConnectionUsage::Busy || count(&holder) > count(&client) + 1).then_some(id)
    }
}

/// A slot of a [`ConnectionLimiter`], released on drop.
#[derive(Debug)]
struct LimiterSlot {
    limit: ConnectionLimiter,
    id: u64,
    activity: Arc<ConnectionActivity>,
}

impl Drop for LimiterSlot {
    fn drop(&mut self) {
        self.limit.table().open.remove(&self.id);
    }
}

impl LimitedStream {
    /// Lets `read` use the socket, until the connection is evicted.
    pub(super) async fn unless_evicted(
        &mut self,
        read: impl FnOnce(&mut TcpStream) -> BoxFuture<'_, io::Result<()>>,
    ) -> io::Result<()> {
        let activity = &self.slot.activity;
        let evicted = poll_fn(|cx| {
            activity.reader.register(cx.waker());
            if activity.closed.load(Relaxed) { Poll::Ready(()) } else { Poll::Pending }
        });
        tokio::select! {
            read = read(&mut self.stream) => read,
            () = evicted => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }
}

impl<S> Accept<TcpStream, S> for ConnectionLimiter {
    type Stream = LimitedStream;
    type Service = S;
    type Future = Ready<io::Result<(LimitedStream, S)>>;

    fn accept(&self, stream: TcpStream, service: S) -> Self::Future {
        let limited = || {
            let client = stream.peer_addr()?.ip().to_canonical();
            let slot = self.acquire(client).ok_or_else(|| {
                io::Error::new(io::ErrorKind::QuotaExceeded, "too many concurrent connections")
            })?;
            stream.set_nodelay(true)?;
            Ok(slot)
        };
        ready(limited().map(|slot| (LimitedStream { stream, slot }, service)))
    }
}

/// A connection that counts toward a [`ConnectionLimiter`].
#[derive(Debug)]
pub(crate) struct LimitedStream {
    stream: TcpStream,
    slot: LimiterSlot,
}

impl LimitedStream {
    fn record_write<T>(&self, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if matches!(written, Poll::Ready(Ok(_))) {
            let activity = &self.slot.activity;
            activity.written.store(activity.clock(), Relaxed);
        }
        written
    }
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let activity = self.slot.activity.clone();
        activity.reader.register(cx.waker());
        if activity.closed.load(Relaxed) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if buf.filled().len() > before {
            activity.read.store(activity.clock(), Relaxed);
        }
        read
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.record_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.record_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(last_id: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last_id])
    }

    /// Sets the activity counters of `slot` to match `state`.
    fn note(slot: &LimiterSlot, state: ConnectionUsage) {
        let (read, written) = match state {
            ConnectionUsage::Unused => (0, 0),
            ConnectionUsage::Idle => (1, 2),
            ConnectionUsage::Busy => (2, 1),
        };
        slot.activity.read.store(read, Relaxed);
        slot.activity.written.store(written, Relaxed);
    }

    fn is_closed(slot: &LimiterSlot) -> bool {
        slot.activity.closed.load(Relaxed)
    }

    #[test]
    fn an_idle_connection_is_evicted_for_a_new_one() {
        let limit = ConnectionLimiter::new(3);
        let places: Vec<LimiterSlot> = (0..3).map(|_| limit.acquire(client(1)).unwrap()).collect();
        [ConnectionUsage::Busy, ConnectionUsage::Idle, ConnectionUsage::Unused]
            .into_iter()
            .zip(&places)
            .for_each(|(state, slot)| note(slot, state));
        let closed = || places.iter().map(is_closed).collect::<Vec<_>>();
        let first = limit.acquire(client(1)).unwrap();
        assert_eq!(closed(), [false, false, true], "the one that was never used goes first");
        note(&first, ConnectionUsage::Busy);
        let second = limit.acquire(client(1)).unwrap();
        assert_eq!(closed(), [false, true, true]);
        note(&second, ConnectionUsage::Busy);
        assert!(limit.acquire(client(1)).is_none(), "all have a request in progress");
        drop(first);
        assert!(limit.acquire(client(1)).is_some());
    }

    #[test]
    fn a_client_with_many_requests_makes_room_for_another_client() {
        let limit = ConnectionLimiter::new(4);
        let mut places: Vec<LimiterSlot> =
            (0..4).map(|_| limit.acquire(client(1)).unwrap()).collect();
        places.iter().for_each(|slot| note(slot, ConnectionUsage::Busy));
        for taken in 1..=2 {
            let slot = limit.acquire(client(2)).unwrap();
            note(&slot, ConnectionUsage::Busy);
            places.push(slot);
            assert_eq!(places.iter().filter(|slot| is_closed(slot)).count(), taken);
        }
        assert!(limit.acquire(client(2)).is_none(), "both have the same number now");
    }
}
