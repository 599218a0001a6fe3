//! Whether the peers of live connections are still believed, and this side by them.
//!
//! A handshake judges a peer once, and a connection may live for days. So what each peer is believed on is kept, and judged
//! again whenever the trust bundles change, by one task for all connections. An SVID that expires, and a root that is dropped
//! at the end of a rotation, end no connection; a revocation and a removed link do. A revocation of this side's own SVID does,
//! too: the peers leave, and their goodbye may not arrive, because a workload that is revoked is delivered nothing.

use causeway_identity::{BundleStore, PeerTrust, SvidSource, VerifyError};
use causeway_transport::{Connection, close, peer_chain};
use causeway_wire::CloseCode;
use rustc_hash::FxHashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tokio_util::sync::CancellationToken;

/// Why this side ended a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalClose {
    /// What the peer is told.
    pub(crate) code: CloseCode,
    /// What its operator, and this side's, are told.
    pub(crate) text: String,
}

impl LocalClose {
    /// How the connection of a peer ends that is refused for `error`; `None` if it goes on.
    fn from_verify_error(error: &VerifyError) -> Option<Self> {
        match error {
            VerifyError::BadSignature { .. } => None,
            // the peer shall not read whom this side knows
            VerifyError::UnknownTrustDomain { id, .. } => Some(Self {
                code: CloseCode::NotLinked,
                text: format!("the link to the cluster of {id} was removed"),
            }),
            _ => Some(Self { code: CloseCode::Revoked, text: error.to_string() }),
        }
    }
}

/// A connection, what its peer is believed on, and why this side ended it, once it has.
struct MonitoredConnection {
    connection: Connection,
    peer_trust: PeerTrust,
    /// What the peer believes this side on.
    own_trust: Option<PeerTrust>,
    local_close: OnceLock<LocalClose>,
}

impl MonitoredConnection {
    /// How the connection is to end by what `bundles` say now; `None` if it goes on.
    fn evaluate(&self, bundles: &BundleStore) -> Option<LocalClose> {
        let peer = bundles
            .check_trust(&self.peer_trust)
            .err()
            .and_then(|error| LocalClose::from_verify_error(&error));
        let own = || {
            bundles
                .check_trust(self.own_trust.as_ref()?)
                .err()
                .and_then(|error| LocalClose::from_verify_error(&error))
        };
        // whether this side's own cluster is known at the moment is nobody else's matter
        peer.or_else(|| own().filter(|local_close| local_close.code == CloseCode::Revoked))
    }

    fn end(&self, local_close: LocalClose) {
        // the first cause is what the peer hears
        if self.local_close.set(local_close).is_ok()
            && let Some(LocalClose { code, text }) = self.local_close.get()
        {
            close(&self.connection, *code, text);
        }
    }
}

#[derive(Default)]
struct MonitoredConnections {
    monitored: Mutex<FxHashMap<u64, Arc<MonitoredConnection>>>,
    next: AtomicU64,
}

impl MonitoredConnections {
    fn lock(&self) -> MutexGuard<'_, FxHashMap<u64, Arc<MonitoredConnection>>> {
        self.monitored.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The connections whose peers are watched. Clones share them.
#[derive(Clone)]
pub(crate) struct TrustMonitor {
    bundles: BundleStore,
    svid: SvidSource,
    table: Arc<MonitoredConnections>,
}

impl TrustMonitor {
    /// `svid` is what this side shows its peers.
    pub(crate) fn new(bundles: BundleStore, svid: SvidSource) -> Self {
        Self { bundles, svid, table: Arc::default() }
    }

    /// Watches a connection whose handshake succeeded, until the guard is dropped.
    ///
    /// # Errors
    /// How to close it, because what was believed in the handshake is not any more.
    pub(crate) fn watch(&self, connection: &Connection) -> Result<TrustGuard, LocalClose> {
        let refused = |error: VerifyError| {
            let other = || LocalClose { code: CloseCode::WrongIdentity, text: error.to_string() };
            LocalClose::from_verify_error(&error).unwrap_or_else(other)
        };
        let peer_trust =
            self.bundles.peer_trust(&peer_chain(connection).unwrap_or_default()).map_err(refused)?;
        let own_trust = self.bundles.peer_trust(self.svid.current().chain()).ok();
        let monitored = Arc::new(MonitoredConnection {
            connection: connection.clone(),
            peer_trust,
            own_trust,
            local_close: OnceLock::new(),
        });
        let key = self.table.next.fetch_add(1, Relaxed);
        self.table.lock().insert(key, Arc::clone(&monitored));
        let guard = TrustGuard { table: Arc::clone(&self.table), key, monitored };
        // what changed before it was in the table is seen here, what changes later by the task
        match guard.monitored.evaluate(&self.bundles) {
            None => Ok(guard),
            Some(local_close) => Err(local_close),
        }
    }

    /// Judges all connections at every change of the bundles, until `end` is cancelled.
    pub(crate) async fn run(self, end: CancellationToken) {
        let mut changes = self.bundles.changes();
        loop {
            changes.mark_unchanged();
            self.evaluate_all();
            tokio::select! {
                () = end.cancelled() => return,
                // the store has the sender, so this cannot fail
                _ = changes.changed() => {}
            }
        }
    }

    /// Judges all connections by the bundles as they are now.
    pub(crate) fn evaluate_all(&self) {
        // a copy, so that connections can come and go meanwhile
        let all: Vec<Arc<MonitoredConnection>> = self.table.lock().values().cloned().collect();
        for monitored in all {
            if let Some(local_close) = monitored.evaluate(&self.bundles) {
                let (identity, reason) = (monitored.peer_trust.id(), local_close.code.reason());
                tracing::info!(peer = %identity, reason, cause = local_close.text, "a connection ends: one side is not to be believed any more");
                monitored.end(local_close);
            }
        }
    }
}

#[cfg(test)]
impl TrustMonitor {
    /// How many connections are watched.
    pub(crate) fn guard(&self) -> usize {
        self.table.lock().len()
    }
}

/// Keeps a connection watched.
pub(crate) struct TrustGuard {
    table: Arc<MonitoredConnections>,
    key: u64,
    monitored: Arc<MonitoredConnection>,
}

impl TrustGuard {
    /// Closes the connection, unless this side has done so.
    pub(crate) fn end(&self, code: CloseCode, text: &str) {
        self.monitored.end(LocalClose { code, text: text.to_owned() });
    }

    /// Why this side ended the connection, if it did.
    pub(crate) fn local_close(&self) -> Option<&LocalClose> {
        self.monitored.local_close.get()
    }
}

impl Drop for TrustGuard {
    fn drop(&mut self) {
        self.table.lock().remove(&self.key);
    }
}

impl fmt::Debug for TrustGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Watched").field(self.monitored.peer_trust.id()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_that_is_dropped_ends_nothing_and_strangers_learn_nothing() {
        let id = || "spiffe://phx.mesh/ns/shop/sa/web".parse::<causeway_model::SpiffeId>().unwrap();
        assert_eq!(LocalClose::from_verify_error(&VerifyError::BadSignature { id: id() }), None);
        let known = vec!["lhr.mesh".parse().unwrap()];
        let trust_domain = id().trust_domain().clone();
        let unlinked =
            LocalClose::from_verify_error(&VerifyError::UnknownTrustDomain { id: id(), trust_domain, known })
                .unwrap();
        assert_eq!(unlinked.code, CloseCode::NotLinked);
        assert!(unlinked.text.contains("phx.mesh") && !unlinked.text.contains("lhr.mesh"));
        for error in
            [VerifyError::Revoked { id: id(), issued_before: 7 }, VerifyError::SignerRevoked { id: id() }]
        {
            let revoked = LocalClose::from_verify_error(&error).unwrap();
            assert_eq!(revoked.code, CloseCode::Revoked);
            assert!(revoked.text.contains("spiffe://phx.mesh/ns/shop/sa/web"), "{}", revoked.text);
        }
    }
}
