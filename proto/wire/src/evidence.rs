//! Platform evidence that workloads present for attestation.

use data_encoding::{BASE64URL_NOPAD, DecodeError};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fmt;
use std::str::FromStr;

/// A platform's proof of a workload's identity. Anyone who has it can join as that workload, so
/// `Debug` omits it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Evidence(pub String);

impl Evidence {
    /// Maximum length in bytes.
    pub const MAX_LEN: usize = 16 * 1024;
}

impl fmt::Debug for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Evidence(***)")
    }
}

/// Evidence that consists of a text and a signature, each in base64url (RFC 4648 section 5),
/// separated by a dot.
#[derive(Clone, PartialEq, Eq)]
pub struct SignedEvidence {
    /// The text, exactly as the platform provided it.
    pub text: String,
    /// The signature.
    pub signature: Vec<u8>,
}

/// Why evidence cannot be parsed as [`SignedEvidence`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignedEvidenceError {
    /// The dot separator is missing.
    #[error("the signature is missing")]
    Unsigned,
    /// A part is not valid base64url.
    #[error("it is not valid base64url: {0}")]
    Encoding(#[from] DecodeError),
    /// The text is not UTF-8.
    #[error("its text is not valid UTF-8")]
    Text,
}

impl fmt::Debug for SignedEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SignedEvidence(***)")
    }
}

impl From<&SignedEvidence> for Evidence {
    fn from(SignedEvidence { text, signature }: &SignedEvidence) -> Self {
        let part = |bytes: &[u8]| BASE64URL_NOPAD.encode(bytes);
        Self(format!("{}.{}", part(text.as_bytes()), part(signature)))
    }
}

impl FromStr for SignedEvidence {
    type Err = SignedEvidenceError;

    fn from_str(evidence: &str) -> Result<Self, SignedEvidenceError> {
        let (text, signature) = evidence.split_once('.').ok_or(SignedEvidenceError::Unsigned)?;
        let text = BASE64URL_NOPAD.decode(text.as_bytes())?;
        let signature = BASE64URL_NOPAD.decode(signature.as_bytes())?;
        Ok(Self {
            text: String::from_utf8(text).map_err(|_| SignedEvidenceError::Text)?,
            signature,
        })
    }
}

/// The message that an instance signs with its cloud-provided key. It covers the TLS exporter value
/// (label [`EXPORTER_LABEL`](crate::token::EXPORTER_LABEL)) and the CSR, so the signature cannot be
/// replayed.
pub fn instance_challenge(exporter: &[u8; 32], csr: &[u8]) -> Vec<u8> {
    [b"causeway join as instance\n", &exporter[..], &Sha256::digest(csr)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn evidence_is_redacted_in_debug_output() {
        let signed = SignedEvidence { text: "secret".into(), signature: b"secret".to_vec() };
        assert!(!format!("{signed:?}{:?}", Evidence::from(&signed)).contains("secret"));
    }

    proptest! {
        #[test]
        fn evidence_round_trips(text: String, signature: Vec<u8>) {
            let signed = SignedEvidence { text, signature };
            prop_assert_eq!(Evidence::from(&signed).0.parse::<SignedEvidence>(), Ok(signed));
        }

        #[test]
        fn arbitrary_text_does_not_panic(noise: String) {
            let _ = noise.parse::<SignedEvidence>();
        }
    }
}
