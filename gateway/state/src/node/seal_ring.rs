//! A cluster's current and earlier seal keys, and the secrets that are derived from them.

use causeway_catalog::{CaState, FederationRecord};
use causeway_identity::{IdentityError, MemberKey, SealKey, Sealed};
use causeway_model::TrustDomain;
use causeway_wire::codec::{from_slice, to_vec};
use causeway_wire::derive_key;
use std::ops::Deref;

/// What is sealed, which is part of the associated data.
const CA_KEY: &str = "ca";
const EARLIER_KEYS: &str = "earlier seal keys";
/// The random bytes of a token's ID. The rest identifies the key that masks its verifier.
const RANDOM_ID_BYTES: usize = 5;

/// The seal keys of a cluster.
#[derive(Clone, Debug)]
pub struct SealKeyRing {
    trust_domain: TrustDomain,
    /// The newest first. Never empty.
    keys: Vec<SealKey>,
}

impl SealKeyRing {
    pub(crate) fn new(trust_domain: &TrustDomain, key: SealKey) -> Self {
        Self { trust_domain: trust_domain.clone(), keys: vec![key] }
    }

    /// The keys of `ca`, if the current one is among the `known` ones.
    pub(crate) fn open(
        trust_domain: &TrustDomain,
        ca: &CaState,
        known: &[SealKey],
    ) -> Option<Self> {
        known.iter().find_map(|key| {
            let mut ring = Self::new(trust_domain, key.clone());
            let Some(rotation) = &ca.seal_rotation else {
                return ring.unseal_ca_key(ca).map(|_| ring);
            };
            let earlier = ring.unseal(&rotation.earlier_keys, EARLIER_KEYS)?;
            ring.keys.extend(SealKey::from_lines(str::from_utf8(&earlier).ok()?).ok()?);
            Some(ring)
        })
    }

    /// The ring with a new random key.
    pub(crate) fn rotated(mut self) -> Result<Self, IdentityError> {
        self.keys.insert(0, SealKey::generate()?);
        Ok(self)
    }

    /// The ring before the last rotation.
    pub fn previous(mut self) -> Option<Self> {
        self.keys.remove(0);
        (!self.keys.is_empty()).then_some(self)
    }

    /// The key that seals new secrets.
    pub fn current(&self) -> &SealKey {
        &self.keys[0]
    }

    /// All keys, the newest first.
    pub fn keys(&self) -> &[SealKey] {
        &self.keys
    }

    /// Seals a CA private key (PKCS#8, RFC 5208) for the registry.
    pub(crate) fn seal_ca_key(&self, key: &[u8]) -> Result<Vec<u8>, IdentityError> {
        self.seal(key, CA_KEY)
    }

    pub(crate) fn unseal_ca_key(
        &self,
        ca: &CaState,
    ) -> Option<impl Deref<Target = Vec<u8>> + use<>> {
        self.unseal(&ca.sealed_key, CA_KEY)
    }

    pub(crate) fn seal_earlier_keys(&self) -> Result<Vec<u8>, IdentityError> {
        self.seal(SealKey::to_lines(&self.keys[1..]).as_bytes(), EARLIER_KEYS)
    }

    fn seal(&self, secret: &[u8], what: &str) -> Result<Vec<u8>, IdentityError> {
        let sealed = self.current().seal(secret, &self.associated_data(what))?;
        to_vec(&sealed).or(Err(IdentityError::Crypto { what: "encode a sealed secret" }))
    }

    /// Tries all keys, because another gateway may have sealed it during a rotation.
    fn unseal(&self, sealed: &[u8], what: &str) -> Option<impl Deref<Target = Vec<u8>> + use<>> {
        let sealed: Sealed = from_slice(sealed).ok()?;
        self.keys.iter().find_map(|key| key.open(&sealed, &self.associated_data(what)).ok())
    }

    fn associated_data(&self, what: &str) -> Vec<u8> {
        format!("causeway {what} {}", self.trust_domain).into_bytes()
    }

    /// The shared operator credential after the replacement with this ID, which may be empty.
    pub fn credential(&self, replacement: &[u8]) -> String {
        let key = derive_key(self.current().expose(), "causeway operator credential", replacement);
        data_encoding::BASE64URL_NOPAD.encode(&key)
    }

    /// The ID for a new token or invitation.
    pub fn new_token_id(&self) -> [u8; 8] {
        tagged(self.current(), rand::random())
    }

    /// Masks or unmasks a token verifier with a pad derived from a seal key and the token's ID. A
    /// verifier is enough to prove its token, and the log also reaches forwarders, which have no
    /// seal key. An ID that identifies no key belongs to the first.
    pub fn mask_verifier(&self, id: &[u8; 8], verifier: [u8; 32]) -> [u8; 32] {
        let key = self.keys.iter().rev().find(|key| tagged(key, *id) == *id).or(self.keys.last());
        let pad = derive_key(key.unwrap_or(self.current()).expose(), "causeway token verifier", id);
        std::array::from_fn(|i| verifier[i] ^ pad[i])
    }

    /// The cluster's keys in a federation. Members pin them, so they stay the same until it leaves.
    pub fn member_key(&self, federation: Option<&FederationRecord>) -> Option<MemberKey> {
        let domain = self.trust_domain.as_str().as_bytes();
        let derive = |key: &SealKey| {
            let [signing, exchange] = ["causeway member signing", "causeway member exchange"]
                .map(|purpose| derive_key(key.expose(), purpose, domain));
            MemberKey::from_seeds(&signing, &exchange).ok()
        };
        let joined = federation
            .filter(|federation| federation.is_member() || federation.own_member().is_none());
        let mut keys = self.keys.iter().filter_map(derive);
        keys.find(|key| joined.is_none_or(|joined| joined.own.key == key.public))
    }
}

/// Replaces the end of `id` with a MAC of its start.
fn tagged(key: &SealKey, mut id: [u8; 8]) -> [u8; 8] {
    let (random, tag) = id.split_at_mut(RANDOM_ID_BYTES);
    tag.copy_from_slice(&derive_key(key.expose(), "causeway token id", random)[..tag.len()]);
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_tokens_keep_their_masks_and_an_older_key_unmasks_no_newer_token() {
        let first = SealKeyRing::new(&"iad.mesh".parse().unwrap(), SealKey::generate().unwrap());
        let second = first.clone().rotated().unwrap();
        let third = second.clone().rotated().unwrap();
        let unmasked_by = |creator: &SealKeyRing, id: [u8; 8]| {
            let masked = creator.mask_verifier(&id, [7; 32]);
            [&first, &second, &third].map(|ring| ring.mask_verifier(&id, masked) == [7; 32])
        };
        assert_eq!(unmasked_by(&first, [1; 8]), [true; 3], "the ID of an older release");
        assert_eq!(unmasked_by(&first, first.new_token_id()), [true; 3]);
        assert_eq!(unmasked_by(&second, second.new_token_id()), [false, true, true]);
        assert_eq!(unmasked_by(&third, third.new_token_id()), [false, false, true]);
    }
}
