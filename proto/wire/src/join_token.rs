//! Join tokens, link tokens and cluster pins, and proofs of token possession.
//!
//! The text form is a prefix (`cwj1_` join, `cwl1_` link, `cwf1_` federation, `cwp1_` pin) followed
//! by the base64url (RFC 4648 section 5) of the encoded content and 4 bytes of its SHA-256. The
//! checksum tells a truncated copy from an invalid token. Gateways store only the SHA-256 of the
//! secret. That hash is the key for proofs, which are bound to the TLS session through its exporter
//! (RFC 8446 section 7.5).

use crate::codec::{self, CodecError};
use crate::mac::{mac_tag, verify_tag};
use causeway_model::federation::StatementId;
use causeway_model::{
    ClusterId, ClusterName, GatewayRole, HostPort, Label, ReasonCode, ServiceName, TrustDomain,
};
use data_encoding::BASE64URL_NOPAD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fmt;
use std::str::FromStr;

/// Maximum length of a token, in characters.
pub const MAX_TOKEN: usize = 8192;
/// The label of the TLS exporter that proofs are bound to.
pub const EXPORTER_LABEL: &[u8] = b"EXPORTER-causeway-token";

/// The fields common to join and link tokens.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenCore {
    /// Identifies the token in the registry and in logs.
    pub id: [u8; 8],
    /// The secret.
    pub secret: [u8; 32],
    /// The issuing cluster.
    pub cluster: ClusterName,
    /// That cluster's id.
    pub cluster_id: ClusterId,
    /// That cluster's trust domain.
    pub trust_domain: TrustDomain,
    /// SHA-256 of that cluster's root certificate (DER).
    pub root_fingerprint: [u8; 32],
    /// Its gateways' addresses, in order of preference.
    pub gateways: Vec<HostPort>,
    /// The expiry, in Unix seconds.
    pub expires_at: u64,
}

impl TokenCore {
    /// The SHA-256 of the secret. The registry stores it, and proofs use it as their key.
    pub fn verifier(&self) -> [u8; 32] {
        Sha256::digest(self.secret).into()
    }

    /// The id as text.
    pub fn id_text(&self) -> String {
        token_id_text(&self.id)
    }
}

impl fmt::Debug for TokenCore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "token {} of {}", self.id_text(), self.cluster)
    }
}

/// Formats a token ID as 16 hexadecimal digits.
pub fn token_id_text(id: &[u8; 8]) -> String {
    data_encoding::HEXLOWER.encode(id)
}

/// Parses a token ID.
pub fn parse_token_id(text: &str) -> Option<[u8; 8]> {
    data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?.try_into().ok()
}

/// Who may join with a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinScope {
    /// A sidecar whose workload may serve these services.
    Workload(Vec<ServiceName>),
    /// A gateway.
    Gateway(GatewayRole),
}

/// A token for joining a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The common fields.
    pub core: TokenCore,
    /// Who may join.
    pub join: JoinScope,
}

/// A token for linking to a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkToken {
    /// The common fields.
    pub core: TokenCore,
    /// Restricts the token to this cluster, if set.
    pub for_cluster: Option<ClusterName>,
}

/// A token for joining a federation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FederationToken {
    /// The common fields, which name the admitter.
    pub core: TokenCore,
    /// The federation's name.
    pub name: Label,
    /// Its founding statement.
    pub federation: StatementId,
}

/// A cluster's addresses and root fingerprints, as in a token but without a secret or expiry. Used
/// by workloads that authenticate by attestation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterPin {
    /// The cluster.
    pub cluster: ClusterName,
    /// Its id.
    pub cluster_id: ClusterId,
    /// Its trust domain.
    pub trust_domain: TrustDomain,
    /// SHA-256 of each root certificate (DER). There are several during a rotation.
    pub roots: Vec<[u8; 32]>,
    /// Its gateways' addresses, in order of preference.
    pub gateways: Vec<HostPort>,
}

impl From<&TokenCore> for ClusterPin {
    fn from(core: &TokenCore) -> Self {
        Self {
            cluster: core.cluster.clone(),
            cluster_id: core.cluster_id,
            trust_domain: core.trust_domain.clone(),
            roots: vec![core.root_fingerprint],
            gateways: core.gateways.clone(),
        }
    }
}

/// Why a token cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The prefix does not match the expected kind.
    #[error("this is not a {expected} token, which starts with {prefix}; {hint}")]
    Kind {
        /// The expected kind.
        expected: &'static str,
        /// The expected prefix.
        prefix: &'static str,
        /// What was given instead, and what to do.
        hint: &'static str,
    },
    /// The token was truncated or modified.
    #[error(
        "the {0} token is damaged: its checksum does not match; copy all of it, without line breaks"
    )]
    Damaged(&'static str),
    /// The content cannot be decoded.
    #[error("the {0} token is from an incompatible release: {1}")]
    Content(&'static str, CodecError),
}

impl TokenError {
    /// A stable reason code for logs and metrics.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Kind { .. } => ReasonCode::TokenKind,
            Self::Damaged(_) => ReasonCode::TokenDamaged,
            Self::Content(..) => ReasonCode::TokenContent,
        }
    }
}

/// The name of a kind of token, and the prefix of its text form.
#[derive(Clone, Copy)]
struct TokenFormat {
    kind: &'static str,
    prefix: &'static str,
}

const JOIN: TokenFormat = TokenFormat { kind: "join", prefix: "cwj1_" };
const LINK: TokenFormat = TokenFormat { kind: "link", prefix: "cwl1_" };
const FEDERATION: TokenFormat = TokenFormat { kind: "federation", prefix: "cwf1_" };
const PIN: TokenFormat = TokenFormat { kind: "pin", prefix: "cwp1_" };

fn print<T: Serialize>(prefix: &str, token: &T) -> String {
    // Encoding a few names and addresses cannot fail, and `read` would refuse an empty body.
    let mut body = codec::to_vec(token).unwrap_or_default();
    let sum = Sha256::digest(&body);
    body.extend_from_slice(&sum[..4]);
    format!("{prefix}{}", BASE64URL_NOPAD.encode(&body))
}

fn parse<T: DeserializeOwned>(format: TokenFormat, text: &str) -> Result<T, TokenError> {
    let TokenFormat { kind, prefix } = format;
    let text = text.trim();
    let body = text.strip_prefix(prefix).ok_or_else(|| TokenError::Kind {
        expected: kind,
        prefix,
        hint: if text.starts_with(LINK.prefix) {
            "this one is for `causeway link accept`"
        } else if text.starts_with(JOIN.prefix) {
            "this one is for `causeway sidecar --token` or `causeway gateway --join`"
        } else if text.starts_with(PIN.prefix) {
            "this one is for `causeway sidecar --pin`"
        } else if text.starts_with(FEDERATION.prefix) {
            "this one is for `causeway federation join`"
        } else if prefix == FEDERATION.prefix {
            "create one with `causeway federation invite` in a cluster that can admit members"
        } else if prefix == PIN.prefix {
            "`causeway ca pin` prints it"
        } else if prefix == LINK.prefix {
            "create one with `causeway link invite` in the other cluster"
        } else {
            "create one with `causeway token create`"
        },
    })?;
    if text.len() > MAX_TOKEN {
        return Err(TokenError::Damaged(kind));
    }
    let bytes = BASE64URL_NOPAD.decode(body.as_bytes()).map_err(|_| TokenError::Damaged(kind))?;
    let (content, sum) = bytes.split_last_chunk::<4>().ok_or(TokenError::Damaged(kind))?;
    if Sha256::digest(content)[..4] != *sum {
        return Err(TokenError::Damaged(kind));
    }
    codec::from_slice(content).map_err(|error| TokenError::Content(kind, error))
}

macro_rules! token_text {
    ($name:ident, $kind:ident) => {
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&print($kind.prefix, self))
            }
        }

        impl FromStr for $name {
            type Err = TokenError;

            fn from_str(text: &str) -> Result<Self, TokenError> {
                parse($kind, text)
            }
        }
    };
}

token_text!(JoinToken, JOIN);
token_text!(LinkToken, LINK);
token_text!(FederationToken, FEDERATION);
token_text!(ClusterPin, PIN);

/// Proves possession of a join token, with a MAC over the TLS exporter value and the CSR.
pub fn join_proof(verifier: &[u8; 32], exporter: &[u8; 32], csr: &[u8]) -> [u8; 32] {
    mac_tag(verifier, &[b"causeway join", exporter, csr])
}

/// Checks a [`join_proof`].
pub fn verify_join_proof(
    verifier: &[u8; 32],
    exporter: &[u8; 32],
    csr: &[u8],
    proof: &[u8; 32],
) -> bool {
    verify_tag(verifier, &[b"causeway join", exporter, csr], proof)
}

/// The side of a pairing that sends a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PairSide {
    /// The side that created the token.
    Inviting,
    /// The side that accepts it.
    Accepting,
}

impl PairSide {
    fn label(self) -> &'static [u8] {
        match self {
            Self::Inviting => b"causeway pair inviting",
            Self::Accepting => b"causeway pair accepting",
        }
    }
}

/// Proves possession of a link token, with a MAC over the TLS exporter value and the sender's
/// introduction.
pub fn pair_proof(
    side: PairSide,
    verifier: &[u8; 32],
    exporter: &[u8; 32],
    introduction: &crate::link::Introduction,
) -> Result<[u8; 32], CodecError> {
    Ok(mac_tag(verifier, &[side.label(), exporter, &codec::to_vec(introduction)?]))
}

/// Checks a [`pair_proof`].
pub fn verify_pair_proof(
    side: PairSide,
    verifier: &[u8; 32],
    exporter: &[u8; 32],
    introduction: &crate::link::Introduction,
    proof: &[u8; 32],
) -> bool {
    codec::to_vec(introduction)
        .is_ok_and(|encoded| verify_tag(verifier, &[side.label(), exporter, &encoded], proof))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn token() -> JoinToken {
        JoinToken {
            core: TokenCore {
                id: [1; 8],
                secret: [2; 32],
                cluster: "iad".parse().unwrap(),
                cluster_id: ClusterId::new(9).unwrap(),
                trust_domain: "iad.mesh".parse().unwrap(),
                root_fingerprint: [3; 32],
                gateways: vec!["127.0.0.1:7443".parse().unwrap()],
                expires_at: 1_800_000_000,
            },
            join: JoinScope::Workload(vec!["payments.shop".parse().unwrap()]),
        }
    }

    #[test]
    fn a_token_round_trips_and_hides_its_secret() {
        let text = token().to_string();
        assert_eq!(format!(" {text}\n").parse::<JoinToken>().unwrap(), token());
        assert!(!format!("{:?}", token()).contains("[2, 2"));
    }

    #[test]
    fn a_wrong_or_damaged_token_has_a_hint() {
        let text = token().to_string();
        assert!(matches!(
            text[..text.len() - 3].parse::<JoinToken>(),
            Err(TokenError::Damaged("join"))
        ));
        let error = text.parse::<LinkToken>().unwrap_err().to_string();
        assert!(error.contains("causeway sidecar --token"), "{error}");
        let [join, link] = [
            "hunter2".parse::<JoinToken>().unwrap_err().to_string(),
            "hunter2".parse::<LinkToken>().unwrap_err().to_string(),
        ];
        assert!(
            join.contains("causeway token create") && !join.contains("causeway link invite"),
            "{join}"
        );
        assert!(
            link.contains("causeway link invite") && !link.contains("causeway token create"),
            "{link}"
        );
    }

    #[test]
    fn a_pin_describes_the_cluster_like_a_token() {
        let pin = ClusterPin::from(&token().core);
        assert_eq!(pin.to_string().parse::<ClusterPin>().unwrap(), pin);
        let error = pin.to_string().parse::<JoinToken>().unwrap_err().to_string();
        assert!(error.contains("causeway sidecar --pin"), "{error}");
        assert!("iad".parse::<ClusterPin>().unwrap_err().to_string().contains("causeway ca pin"));
    }

    #[test]
    fn proofs_are_bound_to_session_and_content() {
        let verifier = token().core.verifier();
        let proof = join_proof(&verifier, &[5; 32], b"csr");
        assert!(verify_join_proof(&verifier, &[5; 32], b"csr", &proof));
        assert!(!verify_join_proof(&verifier, &[6; 32], b"csr", &proof));
        assert!(!verify_join_proof(&verifier, &[5; 32], b"other", &proof));
        assert!(!verify_join_proof(&[0; 32], &[5; 32], b"csr", &proof));
    }

    proptest! {
        #[test]
        fn any_text_is_read_without_panic(text in "(cwj1_|cwl1_|cwp1_)?[A-Za-z0-9_-]{0,200}") {
            let _ = (
                text.parse::<JoinToken>(), text.parse::<LinkToken>(), text.parse::<ClusterPin>()
            );
        }
    }
}
