//! Catalog size limits. Peers and token holders can trigger commands, so everything is bounded.

use causeway_model::{AccessPolicy, Revocation, Route};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum length of a command's actor, in bytes.
pub const MAX_ACTOR_LEN: usize = 256;
/// Maximum number of audit entries. The oldest are dropped first.
pub const MAX_AUDIT_ENTRIES: usize = 1_000;
/// Number of token uses kept, so that a retry after a lost response does not consume another use.
pub(crate) const MAX_LAST_USES: usize = 1_000;
/// Number of removed gateways kept.
pub(crate) const MAX_REMOVED: usize = 4_096;
/// How long an expired token or invite is kept, in seconds, so that using it reports the expiry.
pub const TOMBSTONE_SECS: u64 = 3_600;

/// Revocation slots reserved for gateways, so that a full list cannot prevent the removal of a
/// compromised one.
pub const GATEWAY_REVOCATIONS: usize = 16;

/// Maximum number of names with a virtual address. At this load factor (1/17) a lookup checks about
/// one slot.
pub const MAX_VIPS: usize = 1_000_000;
/// Maximum number of virtual addresses allocated by one command.
pub const MAX_VIP_BATCH: usize = 256;

/// Maximum number of resources changed by one command.
pub const MAX_CHANGES: usize = 1_000;

/// A kind of item whose count is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CatalogLimit {
    /// Join tokens.
    Tokens,
    /// Link invites.
    Invites,
    /// Services.
    Services,
    /// Links to other clusters.
    Links,
    /// Gateways of one cluster, local or linked.
    Gateways,
    /// Identities that may serve one service.
    Identities,
    /// Services declared by one token or attested workload.
    TokenServices,
    /// Clusters named by one export.
    ExportClusters,
    /// Namespaces merged over one link.
    MergeNamespaces,
    /// Root certificates of one trust domain.
    Roots,
    /// Cluster or link addresses of one gateway.
    Addresses,
    /// Live epochs of one kind of key.
    Epochs,
    /// Revocations of one trust domain.
    Revocations,
    /// Access policies.
    AccessPolicies,
    /// Access policies of one service, including its namespace's.
    ServicePolicies,
    /// Routes.
    Routes,
    /// Routes of one service for all clients, or for the clients of one namespace.
    ServiceRoutes,
    /// Attestors.
    Attestors,
    /// Services that one attested identity may serve.
    IdentityServices,
}

impl CatalogLimit {
    /// The maximum count.
    pub const fn limit(self) -> usize {
        match self {
            Self::Services => 100_000,
            Self::Tokens | Self::AccessPolicies | Self::Routes => 10_000,
            Self::Invites | Self::Links | Self::ExportClusters | Self::MergeNamespaces => 1_000,
            Self::Gateways | Self::IdentityServices => 256,
            Self::Identities | Self::TokenServices => 64,
            // the capacity of a trust bundle; more would make it unusable
            Self::Roots => 8,
            Self::Addresses => 16,
            Self::Epochs => 4,
            Self::Attestors => 32,
            Self::Revocations => Revocation::MAX_PER_DOMAIN,
            Self::ServicePolicies => AccessPolicy::MAX_PER_SERVICE,
            Self::ServiceRoutes => Route::MAX_PER_SERVICE,
        }
    }
}

impl fmt::Display for CatalogLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tokens => "tokens",
            Self::Invites => "link invites",
            Self::Services => "services",
            Self::Links => "links",
            Self::Gateways => "gateways per cluster",
            Self::Identities => "identities per service",
            Self::TokenServices => "services per token or joining workload",
            Self::ExportClusters => "clusters per export",
            Self::MergeNamespaces => "merged namespaces per link",
            Self::Roots => "root certificates per trust domain",
            Self::Addresses => "addresses per gateway",
            Self::Epochs => "live epochs per key",
            Self::Revocations => "revocations (some reserved for removed gateways)",
            Self::AccessPolicies => "access policies",
            Self::ServicePolicies => "access policies per service (including its namespace's)",
            Self::Routes => "routes",
            Self::ServiceRoutes => "routes per service for the same callers",
            Self::Attestors => "attestors",
            Self::IdentityServices => "services per attested identity",
        })
    }
}

/// Truncates `text` to at most `max` bytes, at a character boundary.
pub(crate) fn truncate(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}
