//! Servers outside the mesh: the backends of an ingress, and the addresses of an exit's host.

use super::socket::connect_to;
use causeway_policy::route::weighted_rendezvous;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::BuildHasher;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// After this long, another address is tried too (RFC 8305 section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const MAX_ATTEMPTS: usize = 8;
/// How long a server is avoided after it has not accepted a connection.
const EJECTION_TIME: Duration = Duration::from_secs(5);

/// Interchangeable servers.
#[derive(Debug)]
pub(super) struct OutsideServers {
    addrs: Vec<SocketAddr>,
    ejected_until: Mutex<FxHashMap<SocketAddr, Instant>>,
}

impl OutsideServers {
    pub(super) fn new(addrs: Vec<SocketAddr>) -> Self {
        Self { addrs, ejected_until: Mutex::default() }
    }

    /// The server for `session`, or a random one.
    pub(super) fn pick(&self, session: Option<u64>) -> Option<SocketAddr> {
        let mut ejected = self.ejected_until.lock();
        ejected.retain(|_, until| *until > Instant::now());
        let count = self.addrs.len().saturating_sub(ejected.len());
        let mut usable = self.addrs.iter().filter(|addr| !ejected.contains_key(addr));
        let picked = match session {
            Some(session) => {
                weighted_rendezvous(session, usable, |addr| (FxBuildHasher.hash_one(addr), 1))
            }
            None => usable.nth(rand::random_range(0..count.max(1))),
        };
        picked.or(self.addrs.first()).copied()
    }

    /// Connects to `first`, or else to one of the servers after it.
    pub(super) async fn connect(&self, first: SocketAddr) -> io::Result<TcpStream> {
        let at = self.addrs.iter().position(|addr| *addr == first);
        let (before, after) = self.addrs.split_at(at.unwrap_or_default());
        let connected = connect_any([after, before].concat()).await;
        if at.is_some()
            && connected.as_ref().ok().and_then(|tcp| tcp.peer_addr().ok()) != Some(first)
        {
            tracing::debug!(addr = %first, "avoiding a server outside the mesh");
            self.ejected_until.lock().insert(first, Instant::now() + EJECTION_TIME);
        }
        connected
    }
}

/// Connects to the first of `addrs` that accepts.
pub(super) async fn connect_any(addrs: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut untried = addrs.into_iter().take(MAX_ATTEMPTS);
    let mut attempts = FuturesUnordered::new();
    let mut last_error = ErrorKind::AddrNotAvailable.into();
    loop {
        attempts.extend(untried.next().map(|addr| connect_to(addr, None)));
        match timeout(ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some(Ok(tcp))) => return Ok(tcp),
            Ok(Some(Err(error))) => {
                tracing::debug!(%error, "cannot connect to a server outside the mesh");
                last_error = error;
            }
            Ok(None) => return Err(last_error),
            Err(_) => tracing::trace!("no server has accepted the connection yet"),
        }
    }
}
