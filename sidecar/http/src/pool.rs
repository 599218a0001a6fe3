//! The plain connections to an application: one request at a time on those of HTTP/1.1, as many as it allows on those of HTTP/2.

use crate::app_body::{AppBody, SendRequestError};
use crate::http1::{self, HalfCloseHandle, Http1Tunnel};
use crate::http2::{Http2ConnectError, Http2Connection, Http2StreamPermit};
use crate::interim::InterimResponses;
use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Body;
use std::collections::HashMap;
use std::error::Error;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::sleep;

/// The most connections to one application that are kept while nobody uses them.
const MAX_IDLE: usize = 256;
/// How long a connection of HTTP/2 is kept that nobody uses, if there is another one.
const HTTP2_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// After so long an application is asked anew whether it speaks HTTP/2.
const HTTP1_ONLY_TTL: Duration = Duration::from_secs(60);
/// How often idle connections are looked at, which the application may have closed.
const REAP_INTERVAL: Duration = Duration::from_secs(5);

/// What an application is spoken to in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppHttpVersion {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2, by prior knowledge.
    Http2,
}

/// A connection that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AppPoolError {
    /// The application does not speak HTTP/2, or not on this connection.
    #[error("{0}")]
    OtherProtocol(String),
    /// The application hung up.
    #[error("the application hung up: {0}")]
    Closed(Box<dyn Error + Send + Sync>),
}

#[derive(Debug)]
enum PooledConnection {
    Http1(Box<http1::Http1Connection>),
    Http2(Arc<Http2StreamPermit>),
}

/// A connection to an application, or room for one request on a connection of HTTP/2.
#[derive(Debug)]
pub struct AppSender(PooledConnection);

impl AppSender {
    /// What is spoken on it.
    pub fn version(&self) -> AppHttpVersion {
        match self.0 {
            PooledConnection::Http1(_) => AppHttpVersion::Http1,
            PooledConnection::Http2(_) => AppHttpVersion::Http2,
        }
    }

    /// What ends this side's half of the connection after the request, if the connection is for that alone.
    pub fn half_close(&self) -> Option<HalfCloseHandle> {
        match &self.0 {
            PooledConnection::Http1(connection) => Some(connection.half_close()),
            PooledConnection::Http2(_) => None,
        }
    }

    /// The connection, whose application has answered that it changes to another protocol.
    pub async fn into_tunnel(self) -> Option<Http1Tunnel> {
        match self.0 {
            PooledConnection::Http1(connection) => connection.into_tunnel().await,
            PooledConnection::Http2(_) => None,
        }
    }

    /// Sends a request, and waits for the head of its answer. `early` hears those before it.
    ///
    /// # Errors
    /// The connection ended before, or the application refused the request.
    pub async fn send<B>(
        &mut self,
        request: Request<B>,
        interim: &InterimResponses,
    ) -> Result<Response<AppBody>, SendRequestError<B>>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Send,
    {
        match &mut self.0 {
            PooledConnection::Http1(connection) => {
                Ok(connection.send(request, interim).await?.map(AppBody::Http1))
            }
            PooledConnection::Http2(permit) => Ok(permit.send(request, interim).await?.map(AppBody::Http2)),
        }
    }
}

#[derive(Debug, Default)]
struct PoolEntry {
    http1: Vec<http1::Http1Connection>,
    /// Somebody looks after idle connections.
    has_reaper: bool,
    http2: Vec<Http2Connection>,
    /// When it was found out that the application does not speak HTTP/2.
    http1_only_since: Option<Instant>,
    /// Held by who makes a connection of HTTP/2, for which others wait.
    connect_lock: Arc<tokio::sync::Mutex<()>>,
}

impl PoolEntry {
    /// Room on a connection of HTTP/2: on the first ones, so that those which few requests needed are closed after a while.
    fn reserve_http2(&mut self) -> Option<Http2StreamPermit> {
        self.http2.retain(|connection| !connection.is_closed());
        let permit = self.http2.iter().find_map(Http2Connection::try_reserve);
        let mut first = true;
        self.http2
            .retain(|connection| std::mem::take(&mut first) || connection.idle_time() < HTTP2_IDLE_TIMEOUT);
        permit
    }
}

/// The connections to the applications `K`. Clones share them.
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
    /// A connection to `key` that stands and has room.
    pub fn take(&self, key: &K, version: AppHttpVersion) -> Option<AppSender> {
        let mut entry = self.lock();
        let entry = entry.get_mut(key)?;
        match version {
            AppHttpVersion::Http1 => {
                while let Some(connection) = entry.http1.pop() {
                    if connection.is_idle() {
                        return Some(AppSender(PooledConnection::Http1(Box::new(connection))));
                    }
                }
                None
            }
            AppHttpVersion::Http2 => {
                entry.reserve_http2().map(|permit| AppSender(PooledConnection::Http2(Arc::new(permit))))
            }
        }
    }

    /// Whether the application was found not to speak HTTP/2 lately.
    pub fn is_http1_only(&self, key: &K) -> bool {
        let entry = self.lock();
        entry
            .get(key)
            .and_then(|entry| entry.http1_only_since)
            .is_some_and(|since| since.elapsed() < HTTP1_ONLY_TTL)
    }

    /// Waits until nobody else makes a connection of HTTP/2 to `key`; then there may be [one](Self::take).
    pub async fn lock_connect(&self, key: &K) -> tokio::sync::OwnedMutexGuard<()> {
        let lock_connect = Arc::clone(&self.lock().entry(key.clone()).or_default().connect_lock);
        lock_connect.lock_owned().await
    }

    /// Speaks HTTP/1.1 on `tcp`; `held` is dropped when that ends.
    pub fn add_http1(&self, tcp: TcpStream, guard: impl Send + Sync + 'static) -> AppSender {
        AppSender(PooledConnection::Http1(Box::new(http1::Http1Connection::new(tcp, guard))))
    }

    /// Speaks HTTP/2 on `tcp`, a connection to `key` that others may share; `held` is dropped when that ends.
    ///
    /// # Errors
    /// The application hung up, or does not speak this version.
    pub async fn add_http2(
        &self,
        key: &K,
        tcp: TcpStream,
        guard: impl Send + 'static,
    ) -> Result<AppSender, AppPoolError> {
        let connection = Http2Connection::new(tcp, guard).await;
        let mut entry = self.lock();
        let entry = entry.entry(key.clone()).or_default();
        let connection = match connection {
            Ok(connection) => connection,
            Err(Http2ConnectError::Failed(error)) => return Err(AppPoolError::Closed(error.into())),
            Err(error) => {
                // one that only closes the connection may be about to start
                entry.http1_only_since = matches!(error, Http2ConnectError::OtherProtocol).then(Instant::now);
                return Err(AppPoolError::OtherProtocol(error.to_string()));
            }
        };
        let permit =
            connection.try_reserve().ok_or_else(|| AppPoolError::Closed("it allows no requests".into()))?;
        entry.http2.push(connection);
        Ok(AppSender(PooledConnection::Http2(Arc::new(permit))))
    }

    /// Gives a connection back whose last answer was read. It is kept if it can take another request.
    pub async fn release(&self, key: &K, AppSender(pooled): AppSender) {
        let PooledConnection::Http1(mut connection) = pooled else { return };
        if !connection.wait_until_reusable().await {
            return;
        }
        let mut all = self.lock();
        let entry = all.entry(key.clone()).or_default();
        if entry.http1.len() >= MAX_IDLE {
            entry.http1.retain(http1::Http1Connection::is_idle);
        }
        if entry.http1.len() < MAX_IDLE {
            entry.http1.push(*connection);
        }
        if !std::mem::replace(&mut entry.has_reaper, true) {
            tokio::spawn(self.clone().reap_closed(key.clone()));
        }
    }

    /// Closes idle connections that the application has closed, as long as there are any.
    async fn reap_closed(self, key: K) {
        loop {
            sleep(REAP_INTERVAL).await;
            let mut all = self.lock();
            let Some(entry) = all.get_mut(&key) else { return };
            entry.http1.retain(http1::Http1Connection::is_idle);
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
