//! Catalog size limits and validation of command arguments.
//!
//! Peers and token holders can trigger commands, so everything is bounded.

use crate::Refusal;
use causeway_model::{
    AccessPolicy, GatewayFacts, Locality, NodeId, Revocation, Route, TrustDomain, trust_bundle_len,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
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
/// Bytes of [`Revocation::MAX_TRUST_BYTES`] reserved for gateway revocations.
const GATEWAY_TRUST_BYTES: usize = 4 * 1024;

/// Maximum number of names with a virtual address. At this load factor (1/17) a lookup checks about
/// one slot.
pub const MAX_VIPS: usize = 1_000_000;
/// Maximum number of virtual addresses allocated by one command.
pub const MAX_VIP_BATCH: usize = 256;

/// Maximum number of resources changed by one command.
pub const MAX_CHANGES: usize = 1_000;

/// Maximum DER size of a root certificate, in bytes.
const MAX_ROOT_LEN: usize = 16 * 1024;
/// Maximum size of a sealed CA key, in bytes.
const MAX_SEALED_LEN: usize = 64 * 1024;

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

    /// Refuses a `count` above the limit.
    pub(crate) fn check(self, count: usize) -> Result<(), Refusal> {
        if count > self.limit() { Err(Refusal::LimitReached { bound: self }) } else { Ok(()) }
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

/// Refuses an actor that is empty or too long for the audit log.
pub(crate) fn check_actor(by: &str) -> Result<(), Refusal> {
    if by.is_empty() || by.len() > MAX_ACTOR_LEN {
        return Err(Refusal::invalid("actor", by, "use 1 to 256 bytes"));
    }
    Ok(())
}

/// Refuses a region or zone name that is too long.
pub(crate) fn check_locality(locality: &Locality) -> Result<(), Refusal> {
    for (what, value) in [("region", &locality.region), ("zone", &locality.zone)] {
        if value.len() > Locality::MAX_LEN {
            return Err(Refusal::invalid(what, value, "use at most 128 bytes"));
        }
    }
    Ok(())
}

/// Refuses a gateway with node ID 0, an invalid locality or invalid addresses.
pub(crate) fn check_gateway(gateway: &GatewayFacts) -> Result<(), Refusal> {
    if gateway.node == NodeId::ANY {
        return Err(Refusal::invalid(
            "gateway node id",
            &gateway.node.to_string(),
            "0 is reserved and means any gateway",
        ));
    }
    check_locality(&gateway.locality)?;
    for addrs in [&gateway.cluster_addrs, &gateway.link_addrs] {
        CatalogLimit::Addresses.check(addrs.len())?;
        if let Some(addr) = addrs.iter().find(|addr| addr.port() == 0) {
            return Err(Refusal::invalid(
                "gateway address",
                &addr.to_string(),
                "specify the listen port",
            ));
        }
    }
    Ok(())
}

/// Refuses a peer's gateway list if it is empty or has duplicates.
pub(crate) fn check_gateways(gateways: &[GatewayFacts]) -> Result<(), Refusal> {
    if gateways.is_empty() {
        return Err(Refusal::invalid(
            "gateway list",
            "empty",
            "a link needs at least one gateway of the peer",
        ));
    }
    CatalogLimit::Gateways.check(gateways.len())?;
    let mut seen = BTreeSet::new();
    for gateway in gateways {
        check_gateway(gateway)?;
        if !seen.insert(gateway.node) {
            return Err(Refusal::invalid(
                "gateway list",
                &gateway.node.to_string(),
                "name each gateway once",
            ));
        }
    }
    Ok(())
}

/// Refuses a set of root certificates that is empty or too large.
pub(crate) fn check_roots(roots: &[Vec<u8>]) -> Result<(), Refusal> {
    if roots.is_empty() {
        return Err(Refusal::invalid(
            "root certificates",
            "none",
            "at least one is required to authenticate that cluster",
        ));
    }
    CatalogLimit::Roots.check(roots.len())?;
    roots.iter().try_for_each(|root| check_size("root certificate", root.len(), MAX_ROOT_LEN))
}

/// Refuses an intermediate chain that is too large.
pub(crate) fn check_chain(chain: &[Vec<u8>]) -> Result<(), Refusal> {
    CatalogLimit::Roots.check(chain.len())?;
    chain.iter().try_for_each(|signer| check_size("signer certificate", signer.len(), MAX_ROOT_LEN))
}

/// Refuses too many revocations.
pub(crate) fn check_revoked(revoked: &[Revocation]) -> Result<(), Refusal> {
    CatalogLimit::Revocations.check(revoked.len())
}

/// Refuses a trust domain's roots and revocations if together they do not fit in a message to
/// sidecars.
pub(crate) fn check_trust_size<'a>(
    trust_domain: &TrustDomain,
    roots: &[Vec<u8>],
    revoked: impl IntoIterator<Item = &'a Revocation>,
) -> Result<(), Refusal> {
    check_trust_within(trust_domain, roots, revoked, Revocation::MAX_TRUST_BYTES)
}

fn check_trust_within<'a>(
    trust_domain: &TrustDomain,
    roots: &[Vec<u8>],
    revoked: impl IntoIterator<Item = &'a Revocation>,
    max: usize,
) -> Result<(), Refusal> {
    let bytes = trust_bundle_len(roots, revoked);
    if bytes <= max {
        return Ok(());
    }
    Err(Refusal::TrustTooLarge {
        trust_domain: trust_domain.clone(),
        bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
    })
}

/// Like [`check_trust_size`], for the local cluster. The space reserved for gateway revocations is
/// available only if `reserved` is set.
pub(crate) fn check_own_trust_size<'a>(
    trust_domain: &TrustDomain,
    roots: &[Vec<u8>],
    revoked: impl IntoIterator<Item = &'a Revocation>,
    reserved: bool,
) -> Result<(), Refusal> {
    let kept = if reserved { 0 } else { GATEWAY_TRUST_BYTES };
    check_trust_within(trust_domain, roots, revoked, Revocation::MAX_TRUST_BYTES - kept)
}

/// Refuses a sealed CA key that is empty or too large.
pub(crate) fn check_sealed(sealed: &[u8]) -> Result<(), Refusal> {
    check_size("sealed CA key", sealed.len(), MAX_SEALED_LEN)
}

fn check_size(what: &str, len: usize, max: usize) -> Result<(), Refusal> {
    if (1..=max).contains(&len) {
        return Ok(());
    }
    Err(Refusal::invalid(
        what,
        &format!("{len} bytes"),
        &format!("provide 1 to {max} bytes of DER or sealed DER"),
    ))
}
