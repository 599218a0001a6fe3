//! Unseals the CA that the registry stores, and signs gateway SVIDs with it.

use super::seal_ring::SealKeyRing;
use causeway_catalog::ClusterState;
use causeway_identity::{CaKey, ClusterCa, IdentityError, KeyPair, Svid};
use causeway_model::SpiffeId;
use std::time::{Duration, SystemTime};

/// Unseals the CA, whose certificates must be valid at `now`.
pub(crate) fn unseal(
    cluster: &ClusterState,
    ring: &SealKeyRing,
    now: SystemTime,
) -> Result<ClusterCa, IdentityError> {
    let ClusterState { facts, ca, .. } = cluster;
    let key = CaKey::from_der(&ring.unseal_ca_key(ca).ok_or(IdentityError::Unseal)?)?;
    let root = ca.active_root_der().unwrap_or_default().to_vec();
    ClusterCa::from_chain(&facts.trust_domain, ca.chain.clone(), key, root, now)
}

/// Issues a gateway an SVID with a new key.
pub(crate) fn issue_svid(
    ca: &ClusterCa,
    id: &SpiffeId,
    now: SystemTime,
    lifetime: Duration,
) -> Result<Svid, IdentityError> {
    let key = KeyPair::generate()?;
    Svid::new(ca.sign_svid(&key.csr()?, id, now, lifetime)?, key)
}
