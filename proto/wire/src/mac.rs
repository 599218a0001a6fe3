//! HMAC-SHA-256 (RFC 2104) for probes and token proofs.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use subtle::ConstantTimeEq;

/// The tag of `parts`, concatenated, under `key`.
pub fn mac_tag(key: &[u8; 32], parts: &[&[u8]]) -> [u8; 32] {
    // HMAC pads its key with zeros to the block size. Passing a whole block selects the constructor
    // that cannot fail.
    let mut block = [0; 64];
    block[..key.len()].copy_from_slice(key);
    let mut mac = Hmac::<Sha256>::new(&block.into());
    for part in parts {
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

/// Derives a key for one purpose: HMAC-SHA-256(`key`, `label` || 0 || `context`).
pub fn derive_key(key: &[u8; 32], label: &str, context: &[u8]) -> [u8; 32] {
    mac_tag(key, &[label.as_bytes(), &[0], context])
}

/// Checks in constant time that `tag` (1 to 32 bytes) is a prefix of the tag of `parts` under
/// `key`.
pub fn verify_tag(key: &[u8; 32], parts: &[&[u8]], tag: &[u8]) -> bool {
    let full = mac_tag(key, parts);
    !tag.is_empty() && tag.len() <= full.len() && bool::from(full[..tag.len()].ct_eq(tag))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 4231 section 4.3. Trailing zeros do not change an HMAC key.
    #[test]
    fn tags_match_the_rfc_test_vector() {
        let mut key = [0; 32];
        key[..4].copy_from_slice(b"Jefe");
        let parts: [&[u8]; 2] = [b"what do ya want ", b"for nothing?"];
        assert_eq!(
            data_encoding::HEXLOWER.encode(&mac_tag(&key, &parts)),
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
        assert!(!verify_tag(&key, &parts, &[0; 32]));
    }
}
