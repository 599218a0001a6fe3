//! Validation of command arguments against the catalog's limits.

use crate::{CatalogLimit, CommandRefusal, MAX_ACTOR_LEN};
use causeway_model::{GatewayFacts, Locality, NodeId, Revocation, TrustDomain, trust_bundle_len};
use std::collections::BTreeSet;

/// Bytes of [`Revocation::MAX_TRUST_BYTES`] reserved for gateway revocations.
const GATEWAY_TRUST_BYTES: usize = 4 * 1024;
/// Maximum DER size of a root certificate, in bytes.
const MAX_ROOT_LEN: usize = 16 * 1024;
/// Maximum size of a sealed CA key, in bytes.
const MAX_SEALED_LEN: usize = 64 * 1024;

impl CatalogLimit {
    /// Refuses a `count` above the limit.
    pub(crate) fn check(self, count: usize) -> Result<(), CommandRefusal> {
        if count > self.limit() {
            Err(CommandRefusal::LimitReached { bound: self })
        } else {
            Ok(())
        }
    }
}

/// Refuses an actor that is empty or too long for the audit log.
pub(crate) fn check_actor(by: &str) -> Result<(), CommandRefusal> {
    if by.is_empty() || by.len() > MAX_ACTOR_LEN {
        return Err(CommandRefusal::invalid("actor", by, "use 1 to 256 bytes"));
    }
    Ok(())
}

/// Refuses a region or zone name that is too long.
pub(crate) fn check_locality(locality: &Locality) -> Result<(), CommandRefusal> {
    for (what, value) in [("region", &locality.region), ("zone", &locality.zone)] {
        if value.len() > Locality::MAX_LEN {
            return Err(CommandRefusal::invalid(what, value, "use at most 128 bytes"));
        }
    }
    Ok(())
}

/// Refuses a gateway with node ID 0, an invalid locality or invalid addresses.
pub(crate) fn check_gateway(gateway: &GatewayFacts) -> Result<(), CommandRefusal> {
    if gateway.node == NodeId::ANY {
        return Err(CommandRefusal::invalid(
            "gateway node id",
            &gateway.node.to_string(),
            "0 is reserved and means any gateway",
        ));
    }
    check_locality(&gateway.locality)?;
    for addrs in [&gateway.cluster_addrs, &gateway.link_addrs] {
        CatalogLimit::Addresses.check(addrs.len())?;
        if let Some(addr) = addrs.iter().find(|addr| addr.port() == 0) {
            return Err(CommandRefusal::invalid(
                "gateway address",
                &addr.to_string(),
                "specify the listen port",
            ));
        }
    }
    Ok(())
}

/// Refuses a peer's gateway list if it is empty or has duplicates.
pub(crate) fn check_gateways(gateways: &[GatewayFacts]) -> Result<(), CommandRefusal> {
    if gateways.is_empty() {
        return Err(CommandRefusal::invalid(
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
            return Err(CommandRefusal::invalid(
                "gateway list",
                &gateway.node.to_string(),
                "name each gateway once",
            ));
        }
    }
    Ok(())
}

/// Refuses a set of root certificates that is empty or too large.
pub(crate) fn check_roots(roots: &[Vec<u8>]) -> Result<(), CommandRefusal> {
    if roots.is_empty() {
        return Err(CommandRefusal::invalid(
            "root certificates",
            "none",
            "at least one is required to authenticate that cluster",
        ));
    }
    CatalogLimit::Roots.check(roots.len())?;
    roots.iter().try_for_each(|root| check_size("root certificate", root.len(), MAX_ROOT_LEN))
}

/// Refuses an intermediate chain that is too large.
pub(crate) fn check_chain(chain: &[Vec<u8>]) -> Result<(), CommandRefusal> {
    CatalogLimit::Roots.check(chain.len())?;
    chain.iter().try_for_each(|signer| check_size("signer certificate", signer.len(), MAX_ROOT_LEN))
}

/// Refuses too many revocations.
pub(crate) fn check_revoked(revoked: &[Revocation]) -> Result<(), CommandRefusal> {
    CatalogLimit::Revocations.check(revoked.len())
}

/// Refuses a trust domain's roots and revocations if together they do not fit in a message to
/// sidecars.
pub(crate) fn check_trust_size<'a>(
    trust_domain: &TrustDomain,
    roots: &[Vec<u8>],
    revoked: impl IntoIterator<Item = &'a Revocation>,
) -> Result<(), CommandRefusal> {
    check_trust_within(trust_domain, roots, revoked, Revocation::MAX_TRUST_BYTES)
}

fn check_trust_within<'a>(
    trust_domain: &TrustDomain,
    roots: &[Vec<u8>],
    revoked: impl IntoIterator<Item = &'a Revocation>,
    max: usize,
) -> Result<(), CommandRefusal> {
    let bytes = trust_bundle_len(roots, revoked);
    if bytes <= max {
        return Ok(());
    }
    Err(CommandRefusal::TrustTooLarge {
        trust_domain: trust_domain.clone(),
        bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
    })
}

/// How much of the local trust bundle a command may fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrustSpace {
    /// All but the space reserved for gateway revocations.
    Regular,
    /// All of it.
    WithGatewayReserve,
}

/// Like [`check_trust_size`], for the local cluster.
pub(crate) fn check_own_trust_size<'a>(
    trust_domain: &TrustDomain,
    roots: &[Vec<u8>],
    revoked: impl IntoIterator<Item = &'a Revocation>,
    space: TrustSpace,
) -> Result<(), CommandRefusal> {
    let kept = match space {
        TrustSpace::Regular => GATEWAY_TRUST_BYTES,
        TrustSpace::WithGatewayReserve => 0,
    };
    check_trust_within(trust_domain, roots, revoked, Revocation::MAX_TRUST_BYTES - kept)
}

/// Refuses a sealed CA key that is empty or too large.
pub(crate) fn check_sealed(sealed: &[u8]) -> Result<(), CommandRefusal> {
    check_size("sealed CA key", sealed.len(), MAX_SEALED_LEN)
}

fn check_size(what: &str, len: usize, max: usize) -> Result<(), CommandRefusal> {
    if (1..=max).contains(&len) {
        return Ok(());
    }
    Err(CommandRefusal::invalid(
        what,
        &format!("{len} bytes"),
        &format!("provide 1 to {max} bytes of DER or sealed DER"),
    ))
}
