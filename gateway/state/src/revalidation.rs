//! Re-evaluates open connections whenever the trust bundles change.

use causeway_identity::{BundleStore, VerifyError};
use causeway_transport::{Connection, alpn, peer_chain};
use causeway_wire::CloseCode;

/// Waits until the peer of `connection` is no longer trusted and returns the close reason. Never
/// returns for a peer without a certificate.
///
/// Dropping a root after a rotation closes no connections, because they were established while it
/// was valid. A revocation or the removal of the link does. On a link only a revocation
/// counts, because a link session sends its own close message.
pub async fn wait_until_untrusted(
    bundles: &BundleStore,
    connection: &Connection,
) -> (CloseCode, String) {
    // Subscribe before the first check, so that no change is missed.
    let mut changes = bundles.changes();
    let is_link = alpn(connection).as_deref() == Some(causeway_wire::alpn::LINK);
    let Some(chain) = peer_chain(connection) else { return std::future::pending().await };
    let peer_trust = match bundles.peer_trust(&chain) {
        Ok(peer_trust) => peer_trust,
        Err(error) => {
            return close_reason_for(&error)
                .unwrap_or((CloseCode::WrongIdentity, error.to_string()));
        }
    };
    drop(chain);
    loop {
        if let Err(error) = bundles.check_trust(&peer_trust)
            && let Some(refused) =
                close_reason_for(&error).filter(|(code, _)| !is_link || *code == CloseCode::Revoked)
        {
            return refused;
        }
        if changes.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// The close code and message for `error`, or `None` if the connection stays open.
fn close_reason_for(error: &VerifyError) -> Option<(CloseCode, String)> {
    let code = match error {
        VerifyError::BadSignature { .. } => return None,
        VerifyError::UnknownTrustDomain { .. } => CloseCode::NotLinked,
        _ => CloseCode::Revoked,
    };
    // The peer sees this message, so it must not list other trusted domains.
    let message = match error {
        VerifyError::UnknownTrustDomain { id, .. } => {
            format!("the link to the cluster of {id} was removed")
        }
        error => error.to_string(),
    };
    Some((code, message))
}
