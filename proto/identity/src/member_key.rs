//! The keys with which a cluster takes part in a federation.

use crate::IdentityError;
use aws_lc_rs::{agreement, signature};
use signature::KeyPair as _;

const FAILED: IdentityError = IdentityError::Crypto { what: "use the cluster's member key" };

/// A signing key (Ed25519, RFC 8032) and a key agreement key (X25519, RFC 7748).
pub struct MemberKey {
    signing: signature::Ed25519KeyPair,
    exchange: agreement::PrivateKey,
    /// The public signing key.
    pub public: [u8; 32],
    /// The public key for [`MemberKey::agree`].
    pub exchange_public: [u8; 32],
}

impl MemberKey {
    /// The keys for two independent secrets.
    pub fn from_seeds(signing: &[u8; 32], exchange: &[u8; 32]) -> Result<Self, IdentityError> {
        let signing = signature::Ed25519KeyPair::from_seed_unchecked(signing).or(Err(FAILED))?;
        let exchange = agreement::PrivateKey::from_private_key(&agreement::X25519, exchange)
            .or(Err(FAILED))?;
        let bytes = |key: &[u8]| <[u8; 32]>::try_from(key).or(Err(FAILED));
        let public = bytes(signing.public_key().as_ref())?;
        let exchange_public = bytes(exchange.compute_public_key().or(Err(FAILED))?.as_ref())?;
        Ok(Self { signing, exchange, public, exchange_public })
    }

    /// Signs `message`. Returns the two halves of the signature.
    pub fn sign(&self, message: &[u8]) -> Result<[[u8; 32]; 2], IdentityError> {
        let signature = self.signing.try_sign(message).or(Err(FAILED))?;
        signature.as_ref().as_chunks::<32>().0.try_into().or(Err(FAILED))
    }

    /// Whether the owner of `public` signed `message`.
    pub fn verify(public: &[u8; 32], message: &[u8], signature: &[[u8; 32]; 2]) -> bool {
        let key = signature::UnparsedPublicKey::new(&signature::ED25519, public);
        key.verify(message, signature.as_flattened()).is_ok()
    }

    /// The secret shared with the owner of `peer`. `None` if that is not a usable key.
    pub fn agree(&self, peer: &[u8; 32]) -> Option<[u8; 32]> {
        let peer = agreement::UnparsedPublicKey::new(&agreement::X25519, peer);
        agreement::agree(&self.exchange, peer, (), |secret| secret.try_into().or(Err(()))).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_and_secrets_depend_on_the_keys() {
        let [a, b, c] = [1, 2, 3].map(|n| MemberKey::from_seeds(&[n; 32], &[n + 8; 32]).unwrap());
        let signature = a.sign(b"one").unwrap();
        assert!(MemberKey::verify(&a.public, b"one", &signature));
        assert!(!MemberKey::verify(&a.public, b"two", &signature));
        assert!(!MemberKey::verify(&b.public, b"one", &signature));
        assert_eq!(a.agree(&b.exchange_public), b.agree(&a.exchange_public));
        assert_ne!(a.agree(&b.exchange_public), a.agree(&c.exchange_public));
        assert_eq!(a.agree(&[0; 32]), None);
    }
}
