//! Commands for the cluster's membership in a federation.

use super::link::{CreateInvite, MergeRule};
use crate::{InviteId, LinkKey};
use causeway_model::federation::{MemberId, SignedStatement};
use causeway_model::{ClusterLabels, ClusterName, Since};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Starts a roster. The cluster is a member once the roster has its admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnterFederation {
    /// This cluster's ID in the federation.
    pub own: MemberId,
    /// The founding statement, which the proposer has verified.
    pub founding: Arc<SignedStatement>,
    /// Members to refuse from the start.
    pub refused: BTreeSet<ClusterName>,
}

/// Adds statements to the roster, and updates the links to match.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordStatements {
    /// The statements, each after those that it depends on.
    pub statements: Vec<VerifiedStatement>,
    /// Why they are recorded.
    pub cause: StatementCause,
    /// The members whose takeover is confirmed: that in `statements`, or without any, their next.
    #[serde(with = "Since::<5>")]
    pub takeovers: BTreeSet<MemberId>,
}

impl RecordStatements {
    /// Records `statements`, and confirms the takeovers among them.
    pub fn new(statements: Vec<VerifiedStatement>, cause: StatementCause) -> Self {
        let contents = statements.iter().map(|verified| &verified.statement.content);
        let takeovers = contents.filter(|content| content.is_takeover());
        let takeovers = takeovers.map(|content| content.signer).collect();
        Self { statements, cause, takeovers }
    }
}

/// A statement whose ID and signature the proposer has verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedStatement {
    /// The statement.
    pub statement: Arc<SignedStatement>,
    /// For a profile, the key of the link with its signer.
    pub link_key: Option<LinkKey>,
}

/// Why statements are recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatementCause {
    /// Other members sent them. Those that the roster does not accept are skipped.
    Received,
    /// This cluster made them. The roster must accept all.
    Local,
    /// Like `Local`, for an admission that uses this invitation.
    Invite(InviteId),
}

/// Refuses a current or future member, or accepts it, even if its key has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefuseMember {
    /// The member.
    pub cluster: ClusterName,
    /// Whether to refuse it.
    pub refused: bool,
}

/// Creates an invitation to the federation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InviteMembers {
    /// What it has in common with a link invite.
    pub invite: CreateInvite,
    /// What it grants.
    pub terms: AdmissionTerms,
}

/// What an invitation to a federation grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmissionTerms {
    /// How many more clusters may use it.
    pub uses: u32,
    /// Whether they become admitters.
    pub admitter: bool,
    /// Their labels.
    pub labels: ClusterLabels,
    /// The keys of further labels whose values they may choose.
    pub own_labels: BTreeSet<String>,
}

/// Sets the merge rule of all current and future links that the federation makes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetFederationMerge {
    /// The namespaces in which members' services merge with local ones.
    pub merge_namespaces: MergeRule,
}
