//! Revocations: certificates that are refused before they expire.

use crate::text::string_conversions;
use crate::{ParseError, SpiffeId};
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Revokes the certificates issued to a subject up to a cutoff time. Later certificates are
/// accepted, so an identity can rejoin with a new token while the revocation stays in place.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(deny_unknown_fields)]
#[display("{subject}, issued until Unix time {issued_before}")]
pub struct Revocation {
    /// Whose certificates are revoked.
    pub subject: RevokedSubject,
    /// The inclusive cutoff, in Unix seconds. It is compared with the issue time, not with
    /// notBefore, which is backdated for clock skew.
    pub issued_before: u64,
}

impl Revocation {
    /// Maximum number of revocations per trust domain.
    pub const MAX_PER_DOMAIN: usize = 1024;
    /// Maximum combined size of a trust domain's roots and revocations, as measured by
    /// [`trust_bundle_len`]. A bundle is sent in a single message to every gateway and sidecar of
    /// every linked cluster.
    pub const MAX_TRUST_BYTES: usize = 256 * 1024;

    /// An upper bound on the encoded size, in bytes.
    pub fn encoded_len(&self) -> usize {
        let subject = match &self.subject {
            RevokedSubject::Identity(id) => {
                SCHEME.len() + id.trust_domain().as_str().len() + id.path().len()
            }
            RevokedSubject::Key(hash) => KEY_PREFIX.len() + 2 * hash.len(),
        };
        MAX_INTEGER_LEN + subject + MAX_INTEGER_LEN
    }
}

/// An upper bound on the combined encoded size of root certificates (DER) and revocations, in
/// bytes.
pub fn trust_bundle_len<'a>(
    roots: &[Vec<u8>],
    revoked: impl IntoIterator<Item = &'a Revocation>,
) -> usize {
    let roots: usize = roots.iter().map(|root| MAX_INTEGER_LEN + root.len()).sum();
    roots + revoked.into_iter().map(Revocation::encoded_len).sum::<usize>()
}

/// Maximum encoded size of an integer or length, in bytes.
const MAX_INTEGER_LEN: usize = 9;
const SCHEME: &str = "spiffe://";

/// The subject of a [`Revocation`]. Written as a SPIFFE ID, or as `key:` and 64 hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum RevokedSubject {
    /// All certificates of an identity, whatever their key.
    Identity(SpiffeId),
    /// All certificates of a key, whatever their identity. Holds the SHA-256 of the
    /// SubjectPublicKeyInfo (DER, RFC 5280 section 4.1.2.7).
    Key([u8; 32]),
}

const KEY_PREFIX: &str = "key:";

impl FromStr for RevokedSubject {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        let Some(digits) = s.strip_prefix(KEY_PREFIX) else {
            return Ok(Self::Identity(s.parse()?));
        };
        hex32(digits).map(Self::Key).ok_or_else(|| {
            ParseError::new(
                "revoked key",
                s,
                "expected key: followed by the SHA-256 of the public key as 64 hexadecimal digits",
            )
        })
    }
}

impl fmt::Display for RevokedSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Identity(id) => write!(f, "{id}"),
            Self::Key(hash) => {
                f.write_str(KEY_PREFIX)?;
                hash.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }
    }
}

string_conversions!(RevokedSubject);

/// Decodes 64 hexadecimal digits.
fn hex32(digits: &str) -> Option<[u8; 32]> {
    let digits = digits.as_bytes();
    if digits.len() != 64 || !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    let mut bytes = [0; 32];
    for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
        *byte = u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn subjects_round_trip() {
        let id: SpiffeId = "spiffe://iad.mesh/ns/shop/sa/payments".parse().unwrap();
        let subject = RevokedSubject::Identity(id.clone());
        assert_eq!(subject.to_string(), id.to_string());
        assert_eq!(subject.to_string().parse::<RevokedSubject>().unwrap(), subject);
        let key = format!("key:{}", "aB".repeat(32));
        assert_eq!(key.parse::<RevokedSubject>().unwrap(), RevokedSubject::Key([0xab; 32]));
        for bad in
            ["", "key:", "shop/payments", &key[..67], &format!("{key}0"), &key.replace('a', "g")]
        {
            assert!(bad.parse::<RevokedSubject>().is_err(), "{bad}");
        }
        let revocation = Revocation { subject, issued_before: 1_800_000_000 };
        assert_eq!(revocation.to_string(), format!("{id}, issued until Unix time 1800000000"));
    }

    #[test]
    fn the_encoded_length_is_the_text_length_plus_overhead() {
        let id = Revocation {
            subject: "spiffe://iad.mesh/ns/shop/sa/payments".parse().unwrap(),
            issued_before: 9,
        };
        let key = Revocation { subject: RevokedSubject::Key([7; 32]), issued_before: u64::MAX };
        for revocation in [&id, &key] {
            assert_eq!(revocation.encoded_len(), revocation.subject.to_string().len() + 18);
        }
        assert_eq!(
            trust_bundle_len(&[vec![0; 100], vec![0; 5]], [&id, &key]),
            123 + id.encoded_len() + key.encoded_len()
        );
    }

    #[test]
    fn revocations_are_stored_as_text() {
        let revocation = Revocation { subject: RevokedSubject::Key([7; 32]), issued_before: 9 };
        let json = serde_json::to_string(&revocation).unwrap();
        assert_eq!(json, format!(r#"{{"subject":"key:{}","issued_before":9}}"#, "07".repeat(32)));
        assert_eq!(serde_json::from_str::<Revocation>(&json).unwrap(), revocation);
        assert!(serde_json::from_str::<Revocation>(&json.replace("07", "x")).is_err());
    }

    proptest! {
        #[test]
        fn a_key_round_trips(hash: [u8; 32]) {
            let subject = RevokedSubject::Key(hash);
            prop_assert_eq!(subject.to_string().parse::<RevokedSubject>().unwrap(), subject);
        }

        #[test]
        fn noise_is_refused_without_panic(s in "key:[0-9a-fäx]{0,70}") {
            if let Ok(subject) = s.parse::<RevokedSubject>() {
                prop_assert_eq!(subject.to_string(), s);
            }
        }
    }
}
