//! The link messages with which clusters join a federation and exchange its statements.

use crate::codec::{self, CodecError, at_most};
use causeway_model::federation::{MAX_MEMBERS, SignedStatement, Statement, StatementId};
use causeway_model::{ClusterId, ClusterLabels, format};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// Maximum number of statements or IDs in one message.
pub const MAX_STATEMENTS: usize = 256;
/// Maximum encoded size of the statements in one message. They also fit into a registry command.
pub const MAX_STATEMENT_BYTES: usize = 232 << 10;

/// The ID of `statement`, which is what its signer signs.
pub fn statement_id(statement: &Statement) -> Result<StatementId, CodecError> {
    let bytes = format::encode(|| codec::to_vec(statement)).1?;
    let hash = Sha256::new().chain_update(b"causeway statement").chain_update(bytes);
    Ok(StatementId(hash.finalize().into()))
}

/// The encoded size of `statement`, in bytes.
pub fn statement_len(statement: &SignedStatement) -> usize {
    codec::to_vec(statement).map_or(codec::MAX_FRAME, |bytes| bytes.len())
}

/// How many of the first `statements` go into one message or command: at least one, if any.
pub fn batch_len<'a>(statements: impl IntoIterator<Item = &'a Arc<SignedStatement>>) -> usize {
    let mut bytes = 0;
    let first = statements.into_iter().take(MAX_STATEMENTS).enumerate();
    let fitting = first.take_while(|(index, statement)| {
        bytes += statement_len(statement);
        *index == 0 || bytes <= MAX_STATEMENT_BYTES
    });
    fitting.count()
}

/// Asks an admitter for membership, on a connection without a client certificate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JoinFederation {
    /// The token's ID.
    pub token: [u8; 8],
    /// [`crate::join_token::join_proof`] over the TLS session's exporter and the profile's ID.
    pub proof: [u8; 32],
    /// The joining cluster's profile.
    pub profile: Arc<SignedStatement>,
    /// The labels that it asks for.
    pub labels: ClusterLabels,
    /// Whether to only check the request and list the members, without using the token.
    pub preview: bool,
}

/// Statements, each after those that it depends on. An empty list ends the reply to a
/// [`JoinFederation`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatementBatch {
    /// At most [`MAX_STATEMENTS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_STATEMENTS>")]
    pub statements: Vec<Arc<SignedStatement>>,
}

/// A summary of the sender's statements, sent once per connection and membership.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatementDigest {
    /// The federation.
    pub federation: StatementId,
    /// The exclusive or of all statement IDs.
    pub digest: [u8; 32],
}

/// Statements that the sender has, in the order in which it accepted them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HaveStatements {
    /// At most [`MAX_STATEMENTS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_STATEMENTS>")]
    pub ids: Vec<StatementId>,
}

/// Requests statements that the receiver has announced.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WantStatements {
    /// At most [`MAX_STATEMENTS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_STATEMENTS>")]
    pub ids: Vec<StatementId>,
}

/// Transit on demand between members. Replaces the previous message, and expires with the
/// connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRoutes {
    /// The members that the sender wants to reach through the receiver.
    #[serde(deserialize_with = "at_most::<_, _, MAX_MEMBERS>")]
    pub wanted: Vec<ClusterId>,
    /// The members that the receiver can reach through the sender.
    #[serde(deserialize_with = "at_most::<_, _, MAX_MEMBERS>")]
    pub offered: Vec<ClusterId>,
}
