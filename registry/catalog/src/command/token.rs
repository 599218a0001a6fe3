//! Join token commands.

use crate::{TokenId, TokenVerifier};
use causeway_model::{GatewayRole, Label, NodeId, PortSet, ServiceName, SpiffeId, WorkloadId};
use serde::{Deserialize, Serialize};
use std::fmt;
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OperatorRole {
    /// Read-only access.
    Viewer,
    /// May change service configuration.
    Operator,
    /// May change trust configuration.
    Admin,
}

impl OperatorRole {
    const ALL: [(Self, &'static str); 3] =
        [(Self::Viewer, "viewer"), (Self::Operator, "operator"), (Self::Admin, "admin")];
}

impl fmt::Display for OperatorRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::ALL.iter().find(|(role, _)| role == self).map(|(_, name)| *name);
        f.write_str(name.unwrap_or_default())
    }
}

impl FromStr for OperatorRole {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let role = Self::ALL.iter().find(|(_, name)| *name == text).map(|(role, _)| *role);
        role.ok_or_else(|| format!("invalid role {text:?}: use viewer, operator or admin"))
    }
}

/// What a token grants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenKind {
    /// A workload with this identity.
    Workload {
        /// The identity, in the cluster's own trust domain.
        identity: SpiffeId,
        /// The services that it may serve.
        services: Vec<ServiceDeclaration>,
    },
    /// A gateway of the cluster.
    Gateway {
        /// Its role.
        role: GatewayRole,
    },
    /// Access to the admin API. Cannot be used to join.
    Operator {
        /// The credential's owner.
        name: Label,
        /// The credential's permissions.
        role: OperatorRole,
    },
}

impl fmt::Display for TokenKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Workload { identity, .. } => write!(f, "workload {identity}"),
            Self::Gateway { role } => write!(f, "gateway with role {role}"),
            Self::Operator { name, role } => write!(f, "operator {name} with role {role}"),
        }
    }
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenUser {
    /// A workload, identified by 64 bits of its key's hash.
    Workload(WorkloadId),
    /// A gateway, identified by its node ID, which is also derived from its key.
    Gateway(NodeId),
}

impl fmt::Display for TokenUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Workload(id) => write!(f, "workload {id}"),
            Self::Gateway(node) => write!(f, "gateway {node}"),
        }
    }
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
