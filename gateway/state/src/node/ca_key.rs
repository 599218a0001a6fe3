//! Seals the CA key for the registry, unseals it, and signs gateway SVIDs with it.

use causeway_catalog::CaState;
use causeway_identity::{
    CaKey, ClusterCa, GATEWAY_SVID_TTL, IdentityError, KeyPair, SealKey, Sealed, Svid,
};
use causeway_model::{ClusterFacts, SpiffeId};
use causeway_wire::codec::{from_slice, to_vec};
use std::fmt::Display;
use std::time::SystemTime;

/// Why the CA key cannot be sealed or unsealed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CaKeyError {
    /// The seal key is missing or wrong, or the sealed data is damaged.
    #[error("{0}")]
    Seal(String),
    /// The unsealed key and the certificates do not form a valid CA.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

fn failed(cause: impl Display) -> CaKeyError {
    CaKeyError::Seal(cause.to_string())
}

fn require(seal: Option<&SealKey>) -> Result<&SealKey, CaKeyError> {
    seal.ok_or_else(|| failed("this gateway has no seal key"))
}

/// The associated data for sealing the CA key.
fn context(cluster: &ClusterFacts) -> Vec<u8> {
    format!("causeway ca {}", cluster.trust_domain).into_bytes()
}

/// Seals a CA private key (PKCS#8, RFC 5208).
pub(super) fn seal(
    cluster: &ClusterFacts,
    key: &[u8],
    seal: Option<&SealKey>,
) -> Result<Vec<u8>, CaKeyError> {
    to_vec(&require(seal)?.seal(key, &context(cluster))?).map_err(failed)
}

/// Unseals the CA that the registry stores.
pub(crate) fn unseal(
    cluster: &ClusterFacts,
    ca: &CaState,
    seal: Option<&SealKey>,
) -> Result<ClusterCa, CaKeyError> {
    let seal = require(seal)?;
    let sealed: Sealed = from_slice(&ca.sealed_key).map_err(failed)?;
    let key = seal.open(&sealed, &context(cluster)).map_err(failed)?;
    let root =
        ca.active_root_der().ok_or_else(|| failed("the registry has no root certificate"))?;
    let (key, chain) = (CaKey::from_der(&key)?, ca.chain.clone());
    Ok(ClusterCa::from_chain(&cluster.trust_domain, chain, key, root.to_vec(), SystemTime::now())?)
}

/// Issues a gateway an SVID with a new key.
pub(crate) fn issue_svid(ca: &ClusterCa, id: &SpiffeId) -> Result<Svid, IdentityError> {
    let key = KeyPair::generate()?;
    let chain = ca.sign_svid(&key.csr()?, id, SystemTime::now(), GATEWAY_SVID_TTL)?;
    Svid::new(chain, key)
}
