//! Credentials that carry their own permissions, signed with a key from the shared credential.
//!
//! A platform's controller hands them to its users. They are not stored, so any number of them
//! needs no room in the registry and no quorum.

use causeway_catalog::OperatorRole;
use causeway_model::Label;
use causeway_wire::{derive_key, verify_tag};
use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum lifetime. One cannot be revoked on its own.
pub(crate) const MAX_TTL_SECS: u64 = 3600;
const PREFIX: &str = "cwt1_";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TemporaryCredential {
    pub(crate) name: String,
    pub(crate) role: OperatorRole,
    pub(crate) namespaces: BTreeSet<Label>,
    /// In Unix seconds.
    pub(crate) expires_at: u64,
}

impl TemporaryCredential {
    pub(crate) fn sign(&self, shared: &str) -> String {
        // strings and numbers always serialize
        let claims = serde_json::to_vec(self).unwrap_or_default();
        let tag = causeway_wire::mac_tag(&signing_key(shared), &[&claims]);
        format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&[&tag[..], &claims].concat()))
    }

    /// `None` unless `text` is signed with `shared` and valid at `now`.
    pub(super) fn verify(text: &str, shared: &str, now: u64) -> Option<Self> {
        let bytes = BASE64URL_NOPAD.decode(text.strip_prefix(PREFIX)?.as_bytes()).ok()?;
        let (tag, claims) = bytes.split_first_chunk::<32>()?;
        // it is empty while the gateway has no seal key
        if shared.is_empty() || !verify_tag(&signing_key(shared), &[claims], tag) {
            return None;
        }
        let credential: Self = serde_json::from_slice(claims).ok()?;
        (now < credential.expires_at).then_some(credential)
    }
}

fn signing_key(shared: &str) -> [u8; 32] {
    derive_key(&causeway_identity::fingerprint(shared.as_bytes()), "temporary credential", &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_valid_only_unchanged_with_its_key_and_until_it_expires() {
        let credential = TemporaryCredential {
            name: "default.shop".to_owned(),
            role: OperatorRole::Viewer,
            namespaces: ["shop".parse().unwrap()].into(),
            expires_at: 100,
        };
        let text = credential.sign("shared");
        let verify = TemporaryCredential::verify;
        assert_eq!(verify(&text, "shared", 100), None);
        assert_eq!(verify(&text, "replaced", 99), None);
        assert_eq!(verify(&credential.sign(""), "", 99), None);
        for at in 0..text.len() {
            let other = if text.as_bytes()[at] == b'A' { "B" } else { "A" };
            let changed = [&text[..at], other, &text[at + 1..]].concat();
            assert_eq!(verify(&changed, "shared", 99), None, "{at}");
            assert_eq!(verify(&text[..at], "shared", 99), None, "{at}");
        }
        assert_eq!(verify(&text, "shared", 99), Some(credential));
    }
}
