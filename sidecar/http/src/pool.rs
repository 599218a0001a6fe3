//! Pools plain connections to applications. HTTP/1.1 connections serve one request at a time;
//! HTTP/2 connections are shared up to their stream limit.

use crate::http1::{HalfCloseHandle, Http1Connection, Http1Tunnel};
use crate::http2::{Http2ConnectError, Http2Connection, Http2StreamPermit};
use std::collections::HashMap;
use std::error::Error;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::sleep;

/// Maximum number of idle HTTP/1.1 connections per application.
const MAX_IDLE: usize = 256;
/// Idle timeout of all but the first HTTP/2 connection.
const HTTP2_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to remember that an application does not support HTTP/2.
const HTTP1_ONLY_TTL: Duration = Duration::from_secs(60);
/// Interval between checks for idle connections that the application closed.
const REAP_INTERVAL: Duration = Duration::from_secs(5);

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
    /// Whether a task is removing closed idle connections.
    has_reaper: bool,
    http2: Vec<Http2Connection>,
    /// When the application was found not to support HTTP/2.
    http1_only_since: Option<Instant>,
    /// Held while opening an HTTP/2 connection, so that other requests wait for it.
    connect_lock: Arc<tokio::sync::Mutex<()>>,
}

impl PoolEntry {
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
        let mut entries = self.lock();
        let entry = entries.get_mut(key)?;
        match version {
            AppHttpVersion::Http1 => {
                while let Some(connection) = entry.http1.pop() {
                    if connection.is_idle() {
                        return Some(AppSender::Http1(Box::new(connection)));
                    }
                }
                None
            }
            AppHttpVersion::Http2 => {
                entry.reserve_http2().map(|permit| AppSender::Http2(Arc::new(permit)))
            }
        }
    }

    /// Whether the application was recently found not to support HTTP/2.
    pub fn is_http1_only(&self, key: &K) -> bool {
        let entries = self.lock();
        entries
            .get(key)
            .and_then(|entry| entry.http1_only_since)
            .is_some_and(|since| since.elapsed() < HTTP1_ONLY_TTL)
    }

    /// Waits until no other task is opening an HTTP/2 connection to `key`. Try [`take`](Self::take)
    /// again afterwards.
    pub async fn lock_connect(&self, key: &K) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = Arc::clone(&self.lock().entry(key.clone()).or_default().connect_lock);
        lock.lock_owned().await
    }

    /// Uses `tcp` for HTTP/1.1. `guard` is dropped when the connection closes.
    pub fn add_http1(&self, tcp: TcpStream, guard: impl Send + Sync + 'static) -> AppSender {
        AppSender::Http1(Box::new(Http1Connection::new(tcp, guard)))
    }

    /// Starts HTTP/2 on `tcp` and shares it under `key`. `guard` is dropped when the connection
    /// closes.
    ///
    /// # Errors
    /// The application closed the connection or does not support HTTP/2.
    pub async fn add_http2(
        &self,
        key: &K,
        tcp: TcpStream,
        guard: impl Send + 'static,
    ) -> Result<AppSender, AppPoolError> {
        let connection = Http2Connection::new(tcp, guard).await;
        let mut entries = self.lock();
        let entry = entries.entry(key.clone()).or_default();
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
        let mut all = self.lock();
        let entry = all.entry(key.clone()).or_default();
        if entry.http1.len() >= MAX_IDLE {
            entry.http1.retain(Http1Connection::is_idle);
        }
        if entry.http1.len() < MAX_IDLE {
            entry.http1.push(*connection);
        }
        if !std::mem::replace(&mut entry.has_reaper, true) {
            tokio::spawn(self.clone().reap_closed(key.clone()));
        }
    }

    /// Periodically drops idle connections that the application closed, until none are left.
    async fn reap_closed(self, key: K) {
        loop {
            sleep(REAP_INTERVAL).await;
            let mut all = self.lock();
            let Some(entry) = all.get_mut(&key) else { return };
            entry.http1.retain(Http1Connection::is_idle);
            if entry.http1.is_empty() {
                entry.has_reaper = false;
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<K, PoolEntry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
