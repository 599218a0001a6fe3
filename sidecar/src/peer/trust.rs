//! Re-evaluates the trust status of open peer connections.
//!
//! A handshake verifies a peer once, but a connection can last for days. One task therefore
//! re-evaluates all connections when the trust bundles change. A revocation or a removed link
//! closes a connection; an expired SVID or a root dropped after rotation does not. Revocation of
//! the local SVID also closes it, because the peer's close is not delivered to a revoked workload.

use causeway_control::RevokedSvid;
use causeway_identity::{BundleStore, PeerTrust, SvidSource, VerifyError};
use causeway_transport::{Connection, close, peer_chain};
use causeway_wire::CloseCode;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use rustls_pki_types::CertificateDer;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;

/// Why this side closed a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalClose {
    /// The code sent to the peer.
    pub(crate) code: CloseCode,
    /// The text for the operators of both sides.
    pub(crate) text: String,
}

impl LocalClose {
    /// The close for a verification `error`; `None` if the connection may continue.
    fn from_verify_error(error: &VerifyError) -> Option<Self> {
        match error {
            VerifyError::BadSignature { .. } => None,
            // do not reveal which trust domains this side knows
            VerifyError::UnknownTrustDomain { id, .. } => Some(Self {
                code: CloseCode::NotLinked,
                text: format!("the link to the cluster of {id} was removed"),
            }),
            _ => Some(Self { code: CloseCode::Revoked, text: error.to_string() }),
        }
    }
}

/// A connection with its trust status and, once closed locally, the cause.
struct MonitoredConnection {
    connection: Connection,
    peer_trust: PeerTrust,
    /// The trust status of the local certificate.
    own_trust: Option<PeerTrust>,
    local_close: OnceLock<LocalClose>,
}

impl MonitoredConnection {
    /// Evaluates the connection against `bundles`; `None` if it may continue.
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
        // for the local certificate, only revocation matters
        peer.or_else(|| own().filter(|local_close| local_close.code == CloseCode::Revoked))
    }

    fn end(&self, local_close: LocalClose) {
        // the first cause wins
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

/// Monitors the trust status of peer connections. Clones share state.
#[derive(Clone)]
pub(crate) struct TrustMonitor {
    bundles: BundleStore,
    svid: SvidSource,
    table: Arc<MonitoredConnections>,
}

impl TrustMonitor {
    /// `svid` is the certificate presented to peers.
    pub(crate) fn new(bundles: BundleStore, svid: SvidSource) -> Self {
        Self { bundles, svid, table: Arc::default() }
    }

    /// Monitors an established connection until the guard is dropped.
    ///
    /// # Errors
    /// Trust was lost since the handshake. The error says how to close the connection.
    pub(crate) fn watch(&self, connection: &Connection) -> Result<TrustGuard, LocalClose> {
        self.watch_chain(connection, &peer_chain(connection).unwrap_or_default())
    }

    /// Like [`watch`](Self::watch), for a resumed connection whose peer presented `chain` earlier.
    pub(crate) fn watch_chain(
        &self,
        connection: &Connection,
        chain: &[CertificateDer<'_>],
    ) -> Result<TrustGuard, LocalClose> {
        let refused = |error: VerifyError| {
            let other = || LocalClose { code: CloseCode::WrongIdentity, text: error.to_string() };
            LocalClose::from_verify_error(&error).unwrap_or_else(other)
        };
        let peer_trust = self.bundles.peer_trust(chain).map_err(refused)?;
        let own_trust = self.bundles.peer_trust(self.svid.current().chain()).ok();
        let monitored = Arc::new(MonitoredConnection {
            connection: connection.clone(),
            peer_trust,
            own_trust,
            local_close: OnceLock::new(),
        });
        let key = self.table.next.fetch_add(1, Relaxed);
        self.table.monitored.lock().insert(key, Arc::clone(&monitored));
        let guard = TrustGuard { table: Arc::clone(&self.table), key, monitored };
        // catches changes from before the insert; the task catches later ones
        match guard.monitored.evaluate(&self.bundles) {
            None => Ok(guard),
            Some(local_close) => Err(local_close),
        }
    }

    /// Re-evaluates all connections on every bundle change, until `end` is cancelled.
    pub(crate) async fn run(self, end: CancellationToken) {
        let mut changes = self.bundles.changes();
        loop {
            changes.mark_unchanged();
            self.evaluate_all();
            tokio::select! {
                () = end.cancelled() => return,
                // cannot fail: the store owns the sender
                _ = changes.changed() => {}
            }
        }
    }

    /// Closes the connections on which this side has presented `svid`.
    pub(crate) fn close_revoked(&self, svid: &RevokedSvid) {
        for monitored in self.connections() {
            if monitored.own_trust.as_ref().is_some_and(|own| *own.key() == svid.key) {
                monitored.end(LocalClose { code: CloseCode::Revoked, text: svid.cause.clone() });
            }
        }
    }

    /// Closes all connections, because this sidecar stops.
    pub(crate) fn close_all(&self, text: &str) {
        for monitored in self.connections() {
            if monitored.connection.close_reason().is_none() {
                close(&monitored.connection, CloseCode::GoingAway, text);
            }
        }
    }

    /// A copy, to avoid holding the lock.
    fn connections(&self) -> Vec<Arc<MonitoredConnection>> {
        self.table.monitored.lock().values().cloned().collect()
    }

    /// Evaluates all connections against the current bundles.
    pub(crate) fn evaluate_all(&self) {
        for monitored in self.connections() {
            if let Some(local_close) = monitored.evaluate(&self.bundles) {
                let identity = monitored.peer_trust.id();
                let reason = local_close.code.reason().as_str();
                tracing::info!(
                    peer = %identity, reason, cause = local_close.text,
                    "closing a connection: certificate no longer trusted"
                );
                monitored.end(local_close);
            }
        }
    }
}

impl std::fmt::Debug for TrustMonitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TrustMonitor").finish_non_exhaustive()
    }
}

#[cfg(test)]
impl TrustMonitor {
    /// The number of monitored connections.
    pub(crate) fn monitored(&self) -> usize {
        self.table.monitored.lock().len()
    }
}

/// Keeps a connection monitored until dropped.
pub(crate) struct TrustGuard {
    table: Arc<MonitoredConnections>,
    key: u64,
    monitored: Arc<MonitoredConnection>,
}

impl TrustGuard {
    /// Closes the connection, unless this side already has.
    pub(crate) fn end(&self, code: CloseCode, text: &str) {
        self.monitored.end(LocalClose { code, text: text.to_owned() });
    }

    /// Why this side closed the connection, if it did.
    pub(crate) fn local_close(&self) -> Option<&LocalClose> {
        self.monitored.local_close.get()
    }
}

impl Drop for TrustGuard {
    fn drop(&mut self) {
        self.table.monitored.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_root_closes_nothing_and_unknown_peers_get_no_details() {
        let id = || "spiffe://phx.mesh/ns/shop/sa/web".parse::<causeway_model::SpiffeId>().unwrap();
        assert_eq!(LocalClose::from_verify_error(&VerifyError::BadSignature { id: id() }), None);
        let known = vec!["lhr.mesh".parse().unwrap()];
        let trust_domain = id().trust_domain().clone();
        let unlinked = LocalClose::from_verify_error(&VerifyError::UnknownTrustDomain {
            id: id(),
            trust_domain,
            known,
        })
        .unwrap();
        assert_eq!(unlinked.code, CloseCode::NotLinked);
        assert!(unlinked.text.contains("phx.mesh") && !unlinked.text.contains("lhr.mesh"));
        for error in [
            VerifyError::Revoked { id: id(), issued_before: 7 },
            VerifyError::SignerRevoked { id: id() },
        ] {
            let revoked = LocalClose::from_verify_error(&error).unwrap();
            assert_eq!(revoked.code, CloseCode::Revoked);
            assert!(revoked.text.contains("spiffe://phx.mesh/ns/shop/sa/web"), "{}", revoked.text);
        }
    }
}
