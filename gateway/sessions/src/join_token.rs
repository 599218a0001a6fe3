//! Verifies and redeems the join tokens that sidecars and new gateways present.

use causeway_catalog::{
    CommandOutcome, CommandRefusal, TokenKind, TokenRecord, TokenUser, UseToken,
};
use causeway_gateway_state::{ClusterReplica, RequestError};
use causeway_model::ReasonCode;
use causeway_transport::{Connection, exporter};
use causeway_wire::join_token::{EXPORTER_LABEL, token_id_text, verify_join_proof};

/// Maximum size of a certificate request.
const MAX_CSR_BYTES: usize = 8192;

/// Checks the size of a certificate request.
pub(crate) fn check_csr(csr: &[u8]) -> Result<(), RequestError> {
    if csr.len() <= MAX_CSR_BYTES {
        return Ok(());
    }
    let message = format!(
        "the certificate request is {} bytes long, at most {MAX_CSR_BYTES} are allowed",
        csr.len()
    );
    Err(RequestError::new(ReasonCode::CsrTooLarge, message))
}

/// The value that binds a proof to the TLS session of `connection`.
pub(crate) fn session_binding(connection: &Connection) -> Result<[u8; 32], RequestError> {
    exporter(connection, EXPORTER_LABEL, b"")
        .map_err(|error| RequestError::new(ReasonCode::Internal, error.to_string()))
}

/// A token proof from an unauthenticated client.
#[derive(Clone, Copy)]
pub struct PresentedToken<'a> {
    /// The token's id.
    pub id: [u8; 8],
    /// Proves knowledge of the token's secret in this TLS session.
    pub proof: &'a [u8; 32],
    /// The certificate request that the proof covers.
    pub csr: &'a [u8],
}

/// Verifies that the client knows a token's secret and returns the token. Nothing is parsed or
/// signed before this, so an unauthenticated client only costs two hashes.
pub async fn verify_token_proof(
    replica: &ClusterReplica,
    connection: &Connection,
    presented: PresentedToken<'_>,
) -> Result<TokenRecord, RequestError> {
    let PresentedToken { id, proof, csr } = presented;
    check_csr(csr)?;
    let binding = session_binding(connection)?;
    let catalog = replica.catalog();
    // This replica may lag, so unknown tokens are looked up at the leader.
    let token: TokenRecord = match catalog.token(id.into()) {
        Some(token) => token.clone(),
        None => {
            let current = replica.registry.current().await?;
            current.token(id.into()).cloned().ok_or_else(|| unknown_token(replica, &id))?
        }
    };
    let verifier = replica.seal_keys()?.mask_verifier(&id, token.verifier.0);
    if !verify_join_proof(&verifier, &binding, csr, proof) {
        return Err(unknown_token(replica, &id));
    }
    Ok(token)
}

/// Consumes one use of a verified token. Uses that would be refused or are repeats are not
/// proposed: every command is written to all disks and the audit log, and the holder of a spent
/// token could flood them.
pub async fn redeem_token(
    replica: &ClusterReplica,
    token: &TokenRecord,
    user: TokenUser,
) -> Result<TokenKind, RequestError> {
    let id = token.id;
    let now = causeway_runtime::clock::unix_now();
    let usable = token.check_for(user, now);
    if replica.catalog().used_by(id, user)
        || matches!(usable, Err(CommandRefusal::TokenUsedUp { .. }))
    {
        // This may be a retry by the same user. The leader knows, and also whether the token was
        // revoked since.
        let current = replica.registry.current().await?;
        let token = current.token(id).ok_or_else(|| unknown_token(replica, &id.0))?;
        if current.used_by(id, user) {
            token.check_retry(user, now)?;
            return Ok(token.kind.clone());
        }
        token.check_for(user, now)?;
    } else {
        usable?;
    }
    match replica.propose("token holder", UseToken { id, user }).await?.outcome {
        CommandOutcome::Token { kind } => Ok(kind),
        _ => Err(RequestError::new(ReasonCode::Internal, "unexpected response from the registry")),
    }
}

fn unknown_token(replica: &ClusterReplica, id: &[u8; 8]) -> RequestError {
    let text = token_id_text(id);
    let cluster = &replica.node.cluster().name;
    let message = format!(
        "token {text} is not known to cluster {cluster}, or its secret is wrong: create a new one \
         with `causeway token create`"
    );
    RequestError::new(ReasonCode::TokenUnknown, message)
}
