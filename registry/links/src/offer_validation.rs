//! Offer validation. Both sides apply the same rules, so an exporter skips what the peer would
//! refuse and reports it locally, where it can be fixed.

use causeway_model::{ClusterFacts, Locality, ServiceHandle, ServiceName, SpiffeRole, TrustDomain};
use causeway_wire::view::{ExportSummary, MAX_IDENTITIES, MAX_LOCALITIES};

/// Why an offer is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OfferError {
    /// An identity is outside the offering cluster's trust domain.
    #[error(
        "an identity is in trust domain {found}, but the offering cluster may only name servers in \
         {expected}"
    )]
    ForeignIdentity {
        /// The trust domain of the offering cluster.
        expected: TrustDomain,
        /// The trust domain of the identity.
        found: TrustDomain,
    },
    /// An identity is not a workload identity.
    #[error(
        "an identity is not a workload identity: use the form \
         spiffe://TRUST-DOMAIN/ns/NAMESPACE/sa/ACCOUNT"
    )]
    NotWorkload,
    /// No identity may serve it.
    #[error("no identity may serve it: grant one to the service in the offering cluster")]
    NoIdentity,
    /// More than [`MAX_IDENTITIES`] identities.
    #[error(
        "{0} identities may serve it, but the limit is 64: let its workloads share service accounts"
    )]
    TooManyIdentities(usize),
    /// No ports.
    #[error("it has no ports: declare them in the offering cluster")]
    NoPorts,
    /// More than [`MAX_LOCALITIES`] localities.
    #[error("it has {0} localities, but the limit is 64")]
    TooManyLocalities(usize),
    /// A region or zone that is longer than [`Locality::MAX_LEN`].
    #[error(
        "a region or zone name has {0} bytes, but the limit is 128: shorten it in the \
         configuration of its gateways"
    )]
    LongLocality(usize),
    /// More healthy endpoints than endpoints.
    #[error("invalid endpoint counts: {healthy} of {total} are healthy")]
    Counts {
        /// Healthy endpoints.
        healthy: u32,
        /// Total endpoints.
        total: u32,
    },
    /// The same handle appeared twice in one update.
    #[error("its handle was offered twice: only the first offer is used")]
    HandleClash,
    /// Another handle already offers this name.
    #[error("handle {0} offers the same name: only the first offer is used")]
    NameClash(ServiceHandle),
    /// It does not fit in a frame.
    #[error("it does not fit in a frame of 1048576 bytes")]
    TooLarge,
}

impl OfferError {
    /// The stable code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::ForeignIdentity { .. } => "foreign-identity",
            Self::NotWorkload => "not-a-workload",
            Self::NoIdentity => "no-identity",
            Self::TooManyIdentities(_) => "too-many-identities",
            Self::NoPorts => "no-ports",
            Self::TooManyLocalities(_) => "too-many-localities",
            Self::LongLocality(_) => "long-locality",
            Self::Counts { .. } => "impossible-counts",
            Self::HandleClash => "handle-clash",
            Self::NameClash(_) => "name-clash",
            Self::TooLarge => "too-large",
        }
    }
}

/// An offer that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedOffer {
    /// The service.
    pub name: ServiceName,
    /// Its handle.
    pub handle: ServiceHandle,
    /// Why it was refused.
    pub fault: OfferError,
}

/// Checks the length of the region and zone names.
pub(crate) fn check_locality(locality: &Locality) -> Result<(), OfferError> {
    let longest = locality.region.len().max(locality.zone.len());
    if longest > Locality::MAX_LEN { Err(OfferError::LongLocality(longest)) } else { Ok(()) }
}

/// Checks the rules that apply to any offer.
pub(crate) fn check_well_formed(offer: &ExportSummary) -> Result<(), OfferError> {
    if offer.ports.is_empty() {
        return Err(OfferError::NoPorts);
    }
    if offer.identities.is_empty() {
        return Err(OfferError::NoIdentity);
    }
    if offer.identities.len() > MAX_IDENTITIES {
        return Err(OfferError::TooManyIdentities(offer.identities.len()));
    }
    if offer.identities.iter().any(|id| !matches!(id.role(), SpiffeRole::Workload { .. })) {
        return Err(OfferError::NotWorkload);
    }
    if offer.localities.len() > MAX_LOCALITIES {
        return Err(OfferError::TooManyLocalities(offer.localities.len()));
    }
    offer.localities.iter().try_for_each(|(locality, _)| check_locality(locality))?;
    if offer.healthy > offer.total {
        return Err(OfferError::Counts { healthy: offer.healthy, total: offer.total });
    }
    Ok(())
}

/// Checks an offer received from `peer`.
pub(crate) fn check_offer(peer: &ClusterFacts, offer: &ExportSummary) -> Result<(), OfferError> {
    check_well_formed(offer)?;
    match offer.identities.iter().find(|id| *id.trust_domain() != peer.trust_domain) {
        Some(id) => Err(OfferError::ForeignIdentity {
            expected: peer.trust_domain.clone(),
            found: id.trust_domain().clone(),
        }),
        None => Ok(()),
    }
}
