//! Catalog size limits. Peers and token holders can trigger commands, so everything is bounded.

use causeway_model::{AccessPolicy, EgressPolicy, PolicyTier, Revocation, Route};
use derive_more::Display;
use serde::{Deserialize, Serialize};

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
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
pub enum CatalogLimit {
    /// Join tokens.
    #[display("tokens")]
    Tokens,
    /// Link invites.
    #[display("link invites")]
    Invites,
    /// Services.
    #[display("services")]
    Services,
    /// Links to other clusters.
    #[display("links")]
    Links,
    /// Gateways of one cluster, local or linked.
    #[display("gateways per cluster")]
    Gateways,
    /// Identities that may serve one service.
    #[display("identities per service")]
    Identities,
    /// Services declared by one token or attested workload.
    #[display("services per token or joining workload")]
    TokenServices,
    /// Clusters named by one export.
    #[display("clusters per export")]
    ExportClusters,
    /// Namespaces merged over one link.
    #[display("merged namespaces per link")]
    MergeNamespaces,
    /// Root certificates of one trust domain.
    #[display("root certificates per trust domain")]
    Roots,
    /// Cluster or link addresses of one gateway.
    #[display("addresses per gateway")]
    Addresses,
    /// Live epochs of one kind of key.
    #[display("live epochs per key")]
    Epochs,
    /// Revocations of one trust domain.
    #[display("revocations (some reserved for removed gateways)")]
    Revocations,
    /// Access policies.
    #[display("access policies")]
    AccessPolicies,
    /// Access policies of one service, including its namespace's.
    #[display("access policies per service (including its namespace's)")]
    ServicePolicies,
    /// Routes.
    #[display("routes")]
    Routes,
    /// Routes of one service for all clients, or for the clients of one namespace.
    #[display("routes per service for the same callers")]
    ServiceRoutes,
    /// Attestors.
    #[display("attestors")]
    Attestors,
    /// Services that one attested identity may serve.
    #[display("services per attested identity")]
    IdentityServices,
    /// Egress policies.
    #[display("egress policies")]
    EgressPolicies,
    /// Egress policies of one namespace.
    #[display("egress policies per namespace")]
    NamespaceEgressPolicies,
    /// Access policies of one service, or egress policies, in the platform tier.
    #[display("platform policies for one service or for egress")]
    PlatformPolicies,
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
            Self::EgressPolicies => 4_096,
            Self::NamespaceEgressPolicies => EgressPolicy::MAX_PER_NAMESPACE,
            Self::PlatformPolicies => PolicyTier::MAX_PLATFORM_POLICIES,
            Self::Epochs => 4,
            Self::Attestors => 32,
            Self::Revocations => Revocation::MAX_PER_DOMAIN,
            Self::ServicePolicies => AccessPolicy::MAX_PER_SERVICE,
            Self::ServiceRoutes => Route::MAX_PER_SERVICE,
        }
    }
}

/// Truncates `text` to at most `max` bytes, at a character boundary.
pub(crate) fn truncate(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}
