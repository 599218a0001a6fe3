//! Pools connections to applications. HTTP/1.1 connections serve one request at a time;
//! HTTP/2 connections are shared up to their stream limit.

use crate::http1::{HalfCloseHandle, Http1Connection, Http1Socket, Http1Tunnel};
use crate::http2::{Http2ConnectError, Http2Connection, Http2StreamPermit};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::error::Error;
use std::hash::Hash;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::sleep;

/// Maximum number of idle HTTP/1.1 connections per application.
const MAX_IDLE: usize = 256;
/// Idle timeout of all but the first HTTP/2 connection.
const HTTP2_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to remember that an application does not support HTTP/2.
const HTTP1_ONLY_TTL: Duration = Duration::from_secs(60);
/// Interval between checks for idle connections that the application closed.
const REAP_INTERVAL: Duration = Duration::from_secs(5);

/// Checks without a request after which a key's idle connections are closed: two minutes. Keys can
/// name clients, which come and go.
const MAX_UNUSED_CHECKS: u32 = 24;

/// The HTTP version used toward an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppHttpVersion {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2, by prior knowledge.
    Http2,
}

/// Why a new connection is unusable.
#[derive(Debug, thiserror::Error)]
pub enum AppPoolError {
    /// The application does not support HTTP/2, at least on this connection.
    #[error("{0}")]
    OtherProtocol(String),
    /// The application closed the connection.
    #[error("the application closed the connection: {0}")]
    Closed(Box<dyn Error + Send + Sync>),
}

/// An HTTP/1.1 connection to an application, or a permit for one request on an HTTP/2 connection.
#[derive(Debug)]
pub enum AppSender {
    /// A connection for one request at a time.
    Http1(Box<Http1Connection>),
    /// A stream of a shared connection.
    Http2(Arc<Http2StreamPermit>),
}

impl AppSender {
    /// The HTTP version of the connection.
    pub fn version(&self) -> AppHttpVersion {
        match self {
            Self::Http1(_) => AppHttpVersion::Http1,
            Self::Http2(_) => AppHttpVersion::Http2,
        }
    }

    /// Returns a handle that half-closes the connection after the request; `None` for shared
    /// connections.
    pub fn half_close(&self) -> Option<HalfCloseHandle> {
        match self {
            Self::Http1(connection) => Some(connection.half_close()),
            Self::Http2(_) => None,
        }
    }

    /// The task that still sends the request's body.
    pub fn take_upload(&mut self) -> Option<tokio::task::JoinHandle<()>> {
        match self {
            Self::Http1(connection) => connection.upload.take(),
            Self::Http2(permit) => permit.take_upload(),
        }
    }

    /// Converts the connection into a tunnel after the application accepted an upgrade.
    pub async fn into_tunnel(self) -> Option<Http1Tunnel> {
        match self {
            Self::Http1(connection) => connection.into_tunnel().await,
            Self::Http2(_) => None,
        }
    }
}

#[derive(Debug, Default)]
struct PoolEntry {
    http1: Vec<Http1Connection>,
    /// Whether the application was last seen to keep HTTP/1.1 connections open after a response.
    keeps_alive: bool,
    /// Checks since a connection was last requested or returned.
    unused_checks: u32,
    http2: Vec<Http2Connection>,
    /// When the application was found not to support HTTP/2.
    http1_only_since: Option<Instant>,
    /// Held while opening an HTTP/2 connection, so that other requests wait for it.
    connect_lock: Arc<tokio::sync::Mutex<()>>,
}

impl PoolEntry {
    /// Drops the connections that the application closed. Returns whether the entry is in use.
    fn reap(&mut self) -> bool {
        self.http1.retain(Http1Connection::is_idle);
        self.http2.retain(|connection| !connection.is_closed());
        self.unused_checks = self.unused_checks.saturating_add(1);
        self.unused_checks < MAX_UNUSED_CHECKS
            || self.http2.iter().any(|connection| connection.idle_time() < HTTP2_IDLE_TIMEOUT)
    }

    /// Reserves an HTTP/2 stream. Prefers the oldest connections, so that surplus ones become idle
    /// and close.
    fn reserve_http2(&mut self) -> Option<Http2StreamPermit> {
        self.http2.retain(|connection| !connection.is_closed());
        let permit = self.http2.iter().find_map(Http2Connection::try_reserve);
        let mut first = true;
        self.http2.retain(|connection| {
            std::mem::take(&mut first) || connection.idle_time() < HTTP2_IDLE_TIMEOUT
        });
        permit
    }
}

/// Connections to applications, keyed by `K`. Clones share the pool.
#[derive(Debug)]
pub struct AppConnectionPool<K>(Arc<Mutex<HashMap<K, PoolEntry>>>);

impl<K> Clone for AppConnectionPool<K> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K> Default for AppConnectionPool<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Clone + Eq + Hash + Send + 'static> AppConnectionPool<K> {
    /// Takes an open connection to `key` with spare capacity.
    pub fn take(&self, key: &K, version: AppHttpVersion) -> Option<AppSender> {
        let mut entries = self.0.lock();
        let entry = entries.get_mut(key)?;
        entry.unused_checks = 0;
        match version {
            AppHttpVersion::Http1 => {
                while let Some(connection) = entry.http1.pop() {
                    if connection.is_idle() {
                        return Some(AppSender::Http1(Box::new(connection)));
                    }
                    entry.keeps_alive &= !connection.is_newly_idle();
                }
                None
            }
            AppHttpVersion::Http2 => {
                entry.reserve_http2().map(|permit| AppSender::Http2(Arc::new(permit)))
            }
        }
    }

    /// Takes an HTTP/1.1 connection for a request that cannot be repeated. Some applications close
    /// after each response without saying so. Until one is known not to, it gets a moment to do so.
    pub async fn take_settled(&self, key: &K) -> Option<AppSender> {
        let sender = self.take(key, AppHttpVersion::Http1)?;
        if let AppSender::Http1(connection) = &sender
            && connection.is_newly_idle()
            && !self.keeps_alive(key)
            && !Box::pin(connection.stays_open()).await
        {
            return None;
        }
        Some(sender)
    }

    fn keeps_alive(&self, key: &K) -> bool {
        self.0.lock().get(key).is_some_and(|entry| entry.keeps_alive)
    }

    /// Whether the application was recently found not to support HTTP/2.
    pub fn is_http1_only(&self, key: &K) -> bool {
        let entries = self.0.lock();
        entries
            .get(key)
            .and_then(|entry| entry.http1_only_since)
            .is_some_and(|since| since.elapsed() < HTTP1_ONLY_TTL)
    }

    /// Waits until no other task is opening an HTTP/2 connection to `key`. Try [`take`](Self::take)
    /// again afterwards.
    pub async fn lock_connect(&self, key: &K) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = Arc::clone(&self.entry(&mut self.0.lock(), key).connect_lock);
        lock.lock_owned().await
    }

    /// Uses `socket` for HTTP/1.1. `guard` is dropped when the connection closes.
    pub fn add_http1(&self, socket: Http1Socket, guard: impl Send + Sync + 'static) -> AppSender {
        AppSender::Http1(Box::new(Http1Connection::new(socket, guard)))
    }

    /// Starts HTTP/2 on `io` and shares it under `key`. `unread_bytes` tells how much waits in the
    /// kernel. `guard` is dropped when the connection closes.
    ///
    /// # Errors
    /// The application closed the connection or does not support HTTP/2.
    pub async fn add_http2<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        &self,
        key: &K,
        io: S,
        unread_bytes: fn(&S) -> usize,
        guard: impl Send + 'static,
    ) -> Result<AppSender, AppPoolError> {
        let connection = Http2Connection::new(io, unread_bytes, guard).await;
        let mut entries = self.0.lock();
        let entry = self.entry(&mut entries, key);
        let connection = match connection {
            Ok(connection) => connection,
            Err(Http2ConnectError::Failed(error)) => {
                return Err(AppPoolError::Closed(error.into()));
            }
            Err(error) => {
                // An application that only closes the connection may still be starting.
                entry.http1_only_since =
                    matches!(error, Http2ConnectError::OtherProtocol).then(Instant::now);
                return Err(AppPoolError::OtherProtocol(error.to_string()));
            }
        };
        let permit = connection
            .try_reserve()
            .ok_or_else(|| AppPoolError::Closed("its stream limit is zero".into()))?;
        entry.http2.push(connection);
        Ok(AppSender::Http2(Arc::new(permit)))
    }

    /// Returns a connection after its response was read. It is pooled if it can be reused.
    pub async fn release(&self, key: &K, sender: AppSender) {
        let AppSender::Http1(mut connection) = sender else { return };
        if !connection.wait_until_reusable().await {
            return;
        }
        let mut all = self.0.lock();
        let entry = self.entry(&mut all, key);
        entry.keeps_alive |= connection.was_kept_alive();
        if entry.http1.len() >= MAX_IDLE {
            entry.http1.retain(Http1Connection::is_idle);
        }
        if entry.http1.len() < MAX_IDLE {
            entry.http1.push(*connection);
        }
    }

    /// Closes the idle HTTP/1.1 connections of `key`, and lets its entry expire at the next check.
    pub fn close(&self, key: &K) {
        if let Some(entry) = self.0.lock().get_mut(key) {
            entry.http1 = Vec::new();
            entry.unused_checks = MAX_UNUSED_CHECKS;
        }
    }

    /// The entry for `key`, marked as used. Each entry has a task that removes it.
    fn entry<'a>(&self, all: &'a mut HashMap<K, PoolEntry>, key: &K) -> &'a mut PoolEntry {
        let entry = all.entry(key.clone()).or_insert_with(|| {
            tokio::spawn(Self::reap(Arc::downgrade(&self.0), key.clone()));
            PoolEntry::default()
        });
        entry.unused_checks = 0;
        entry
    }

    /// Checks the entry for `key` periodically, until it is unused or the pool is dropped.
    async fn reap(pool: Weak<Mutex<HashMap<K, PoolEntry>>>, key: K) {
        loop {
            sleep(REAP_INTERVAL).await;
            let Some(pool) = pool.upgrade().map(Self) else { return };
            let mut all = pool.0.lock();
            if !all.get_mut(&key).is_some_and(PoolEntry::reap) {
                all.remove(&key);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpStream;

    #[tokio::test(start_paused = true)]
    async fn a_late_close_after_the_first_response_is_awaited() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut application, _) = listener.accept().unwrap();
        std::io::Write::write_all(&mut application, b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
        let mut connection = Box::new(Http1Connection::new(tcp, ()));
        let request = http::Request::new(crate::AppBody::default());
        connection.send(request, &Default::default()).await.unwrap();
        let pool = AppConnectionPool::default();
        pool.release(&(), AppSender::Http1(connection)).await;
        let (taken, ()) = tokio::join!(biased; pool.take_settled(&()), async { drop(application) });
        assert!(taken.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn only_keys_in_use_are_kept() {
        let pool = AppConnectionPool::default();
        drop((pool.lock_connect(&"gone").await, pool.lock_connect(&"active").await));
        for _ in 0..=MAX_UNUSED_CHECKS {
            sleep(REAP_INTERVAL).await;
            assert!(pool.take(&"active", AppHttpVersion::Http1).is_none());
        }
        assert_eq!(pool.0.lock().keys().collect::<Vec<_>>(), [&"active"]);
    }
}
