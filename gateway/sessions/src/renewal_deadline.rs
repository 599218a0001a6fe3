//! Keeps an open connection from renewing a certificate that has expired.

use causeway_gateway_state::RequestError;
use causeway_identity::{CertificateDer, MAX_CLOCK_SKEW, not_after};
use causeway_model::ReasonCode;
use causeway_runtime::clock::{unix_now, unix_secs};
use causeway_transport::{Connection, close, peer_chain};
use causeway_wire::CloseCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Until when the peer of a connection may renew. A connection outlives the certificate of its
/// handshake, so certificates issued over it count too. Clones share the deadline.
#[derive(Clone)]
pub struct RenewalDeadline {
    connection: Connection,
    /// The latest expiry of these certificates, in Unix seconds.
    expires_at: Arc<AtomicU64>,
}

impl RenewalDeadline {
    /// Starts with the certificate that the peer presented.
    pub fn new(connection: &Connection) -> Self {
        let expires_at = expiry(&peer_chain(connection).unwrap_or_default());
        Self { connection: connection.clone(), expires_at: Arc::new(expires_at.into()) }
    }

    /// Records that `chain` (leaf first) was issued to the peer.
    pub fn extend(&self, chain: &[Vec<u8>]) {
        let leaf = chain.first().map(|der| CertificateDer::from(der.as_slice()));
        self.expires_at.fetch_max(expiry(leaf.as_slice()), Relaxed);
    }

    /// Closes the connection if the deadline has passed. A peer that has a newer certificate from
    /// another gateway then reconnects with it, and any other must join again.
    ///
    /// # Errors
    /// The deadline has passed.
    pub fn enforce(&self) -> Result<(), RequestError> {
        let ago = unix_now().saturating_sub(self.expires_at.load(Relaxed));
        if ago <= MAX_CLOCK_SKEW.as_secs() {
            return Ok(());
        }
        let remote = self.connection.remote_address();
        let reason = ReasonCode::CertificateExpired;
        let message = format!(
            "the certificate of this connection expired {ago} s ago: reconnect with a valid one, \
             or join again"
        );
        tracing::warn!(%remote, reason = reason.as_str(), "renewal refused: {message}");
        close(&self.connection, CloseCode::GoingAway, &message);
        Err(RequestError::new(reason, message))
    }
}

/// When the leaf of `chain` expires, in Unix seconds. Zero if there is none.
fn expiry(chain: &[CertificateDer<'_>]) -> u64 {
    not_after(chain).map_or(0, unix_secs)
}
