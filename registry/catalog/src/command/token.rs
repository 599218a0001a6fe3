//! Join token commands.

use crate::{TokenId, TokenVerifier};
use causeway_model::{
    GatewayRole, Label, NodeId, PortSet, ServiceName, Since, SpiffeId, WorkloadId,
};
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::str::FromStr;

/// A service that the holder of a token may serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceDeclaration {
    /// Its name.
    pub name: ServiceName,
    /// Its ports; empty if they are declared elsewhere.
    pub ports: PortSet,
}

/// An operator's permissions. Each role includes the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
pub enum OperatorRole {
    /// Read-only access.
    #[display("viewer")]
    Viewer,
    /// May change service configuration.
    #[display("operator")]
    Operator,
    /// May change trust configuration.
    #[display("admin")]
    Admin,
}

/// A text that names no [`OperatorRole`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid role {0:?}: use viewer, operator or admin")]
pub struct OperatorRoleError(String);

impl FromStr for OperatorRole {
    type Err = OperatorRoleError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let role = [Self::Viewer, Self::Operator, Self::Admin]
            .into_iter()
            .find(|role| role.to_string() == text);
        role.ok_or_else(|| OperatorRoleError(text.to_owned()))
    }
}

/// What a token grants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
pub enum TokenKind {
    /// A workload with this identity.
    #[display("workload {identity}")]
    Workload {
        /// The identity, in the cluster's own trust domain.
        identity: SpiffeId,
        /// The services that it may serve.
        services: Vec<ServiceDeclaration>,
    },
    /// A gateway of the cluster.
    #[display("gateway with role {role}")]
    Gateway {
        /// Its role.
        role: GatewayRole,
    },
    /// Access to the admin API. Cannot be used to join.
    #[display("operator {name} with role {role}")]
    Operator {
        /// The credential's owner.
        name: Label,
        /// The credential's permissions.
        role: OperatorRole,
        /// The namespaces that it is limited to, if it is.
        #[serde(with = "Since::<5>")]
        namespaces: Option<BTreeSet<Label>>,
    },
}

/// Creates a join token. A workload token also creates missing services and allows the identity to
/// serve them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateToken {
    /// A random ID chosen by the proposer.
    pub id: TokenId,
    /// The verifier for its secret.
    pub verifier: TokenVerifier,
    /// What it grants.
    pub kind: TokenKind,
    /// How many times it may be used, at least 1.
    pub uses: u32,
    /// Expiry in seconds since the Unix epoch. Must be in the future.
    pub expires_at: u64,
}

/// The user of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
pub enum TokenUser {
    /// A workload, identified by 64 bits of its key's hash.
    #[display("workload {_0}")]
    Workload(WorkloadId),
    /// A gateway, identified by its node ID, which is also derived from its key.
    #[display("gateway {_0}")]
    Gateway(NodeId),
}

/// Consumes one use of a token whose secret the proposer has verified, and returns the token's
/// kind. A retry by the same user consumes nothing, as long as the use is among the last 1,000 of
/// all tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UseToken {
    /// The token.
    pub id: TokenId,
    /// The joining workload or gateway.
    pub user: TokenUser,
}

/// Revokes a token. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeToken {
    /// The token.
    pub id: TokenId,
}
