//! Encrypts secrets at rest, such as the CA key in the registry log, with a key that only signing
//! gateways hold.

use crate::{IdentityError, tls};
use aws_lc_rs::aead::{Aad, LessSafeKey, Nonce, UnboundKey};
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::{Deserialize, Serialize};
use std::fmt;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

/// A 256-bit key for sealing secrets. Zeroized on drop; `Debug` omits it.
#[derive(Clone, PartialEq, Eq, Zeroize, ZeroizeOnDrop)]
pub struct SealKey([u8; 32]);

/// A secret encrypted with a [`SealKey`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// A random nonce, unique to this value.
    pub nonce: [u8; 12],
    /// The encrypted secret and its authentication tag.
    pub ciphertext: Vec<u8>,
}

impl SealKey {
    /// Generates a random key.
    ///
    /// # Errors
    /// [`IdentityError::Crypto`] if random number generation fails.
    pub fn generate() -> Result<Self, IdentityError> {
        let mut key = Self([0; 32]);
        fill_random(&mut key.0)?;
        Ok(key)
    }

    /// Parses 64 hexadecimal digits. Surrounding whitespace, such as a trailing newline, is
    /// ignored.
    ///
    /// # Errors
    /// [`IdentityError::SealKey`] for any other input. The error does not include the input.
    pub fn from_hex(text: &str) -> Result<Self, IdentityError> {
        let text = text.trim();
        let error = || IdentityError::SealKey { length: text.chars().count() };
        let mut key = Self([0; 32]);
        if HEXLOWER_PERMISSIVE.decode_len(text.len()).ok() != Some(key.0.len()) {
            return Err(error());
        }
        HEXLOWER_PERMISSIVE.decode_mut(text.as_bytes(), &mut key.0).map_err(|_| error())?;
        Ok(key)
    }

    /// Parses one or more keys, one per line.
    ///
    /// # Errors
    /// Same as [`SealKey::from_hex`].
    pub fn from_lines(text: &str) -> Result<Vec<Self>, IdentityError> {
        match text.trim() {
            "" => Err(IdentityError::SealKey { length: 0 }),
            text => text.split_whitespace().map(Self::from_hex).collect(),
        }
    }

    /// The format of [`SealKey::from_lines`], zeroized on drop.
    pub fn to_lines(keys: &[Self]) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(keys.len() * 65));
        keys.iter().for_each(|key| text.extend([key.to_hex().as_str(), "\n"]));
        text
    }

    /// The key itself, to derive other secrets from.
    pub fn expose(&self) -> &[u8; 32] {
        &self.0
    }

    /// The key as 64 hexadecimal digits, zeroized on drop.
    pub fn to_hex(&self) -> Zeroizing<String> {
        Zeroizing::new(HEXLOWER.encode(&self.0))
    }

    /// Encrypts `plaintext`. `aad` names the secret's purpose and must match when opening, so that
    /// sealed secrets cannot be swapped.
    ///
    /// # Errors
    /// [`IdentityError::Crypto`] if random number generation fails.
    pub fn seal(&self, plaintext: &[u8], aad: &[u8]) -> Result<Sealed, IdentityError> {
        let mut nonce = [0; 12];
        fill_random(&mut nonce)?;
        // Reserve room for the tag, so that no reallocation leaves a copy of the secret behind.
        let mut buffer = Zeroizing::new(Vec::with_capacity(plaintext.len() + tls::SEAL.tag_len()));
        buffer.extend_from_slice(plaintext);
        self.cipher()?
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(aad),
                &mut *buffer,
            )
            .map_err(|_| IdentityError::Crypto { what: "seal a secret" })?;
        Ok(Sealed { nonce, ciphertext: std::mem::take(&mut *buffer) })
    }

    /// Decrypts the output of [`SealKey::seal`]. The result is zeroized on drop.
    ///
    /// # Errors
    /// [`IdentityError::Unseal`] if the key or `aad` differs, or the data was modified.
    pub fn open(&self, sealed: &Sealed, aad: &[u8]) -> Result<Zeroizing<Vec<u8>>, IdentityError> {
        let mut buffer = Zeroizing::new(sealed.ciphertext.clone());
        let nonce = Nonce::assume_unique_for_key(sealed.nonce);
        let length = self
            .cipher()?
            .open_in_place(nonce, Aad::from(aad), &mut buffer)
            .map_err(|_| IdentityError::Unseal)?
            .len();
        buffer.truncate(length);
        Ok(buffer)
    }

    fn cipher(&self) -> Result<LessSafeKey, IdentityError> {
        let key = UnboundKey::new(tls::SEAL, &self.0);
        Ok(LessSafeKey::new(key.map_err(|_| IdentityError::Crypto { what: "set up a seal key" })?))
    }
}

impl fmt::Debug for SealKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealKey(..)")
    }
}

fn fill_random(bytes: &mut [u8]) -> Result<(), IdentityError> {
    aws_lc_rs::rand::fill(bytes)
        .map_err(|_| IdentityError::Crypto { what: "generate random bytes" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn unsealing_needs_the_same_key_and_purpose() {
        let key = SealKey::generate().unwrap();
        let sealed = key.seal(b"secret", b"ca").unwrap();
        assert_eq!(key.open(&sealed, b"ca").unwrap().as_slice(), b"secret");
        assert_ne!(sealed, key.seal(b"secret", b"ca").unwrap(), "nonces must differ");
        let wrong = SealKey::generate().unwrap().open(&sealed, b"ca").unwrap_err();
        assert_eq!(wrong.reason().as_str(), "unseal-failed");
        assert!(wrong.to_string().contains("seal key"), "{wrong}");
        assert!(key.open(&sealed, b"other").is_err());
        let empty = Sealed { nonce: [0; 12], ciphertext: Vec::new() };
        assert!(key.open(&empty, b"ca").is_err());
    }

    #[test]
    fn a_changed_bit_is_noticed_anywhere() {
        let key = SealKey::generate().unwrap();
        let sealed = key.seal(b"secret", b"ca").unwrap();
        for at in 0..sealed.ciphertext.len() {
            let mut changed = sealed.clone();
            changed.ciphertext[at] ^= 1;
            assert!(key.open(&changed, b"ca").is_err(), "byte {at}");
        }
        let mut changed = sealed.clone();
        changed.nonce[0] ^= 1;
        assert!(key.open(&changed, b"ca").is_err());
    }

    #[test]
    fn keys_are_read_from_files_and_never_shown() {
        let key = SealKey::generate().unwrap();
        let hex = key.to_hex();
        let again = SealKey::from_hex(&format!("  {}\n", hex.to_uppercase())).unwrap();
        assert_eq!(again.0, key.0);
        assert_eq!(format!("{key:?}"), "SealKey(..)");
        for bad in ["", "00", &"g".repeat(64), &"0".repeat(65), &"ä".repeat(32)] {
            let error = SealKey::from_hex(bad).unwrap_err().to_string();
            assert!(error.contains("64 hexadecimal"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn sealing_round_trips(secret: Vec<u8>, aad: Vec<u8>) {
            let key = SealKey::generate().unwrap();
            let sealed = key.seal(&secret, &aad).unwrap();
            let opened = key.open(&sealed, &aad).unwrap();
            prop_assert_eq!(&*opened, &secret);
        }
    }
}
