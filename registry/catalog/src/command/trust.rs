//! Commands for CA roots and revocations.

use causeway_model::{ClusterName, Revision, RevokedSubject, Since};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// First step of a rotation: adds a root to the trust bundle without signing with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageRoot {
    /// The root certificate, in DER.
    pub root_der: Vec<u8>,
    /// Intermediate certificates in DER, signer first. Empty if the root signs directly.
    pub chain: Vec<Vec<u8>>,
    /// The signer's private key, sealed under the key that only signing gateways hold.
    pub sealed_key: Vec<u8>,
    /// How long the previous root stays trusted, in seconds, after no connected member has a
    /// certificate from it.
    pub keep_secs: u64,
    /// Keeps the command from releases that cannot sign with an RSA key.
    #[serde(with = "Since::<4>")]
    pub has_rsa_key: bool,
    /// Keeps it from releases that cannot sign for a subject such as `DC=a, DC=b`.
    #[serde(with = "Since::<5>")]
    pub has_complex_subject: bool,
}

/// Replaces the seal key. The log never contains the new key, sealed or not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotateSealKey {
    /// The sealed CA key that is replaced. The command is refused if that has changed.
    pub was: Vec<u8>,
    /// The same CA key, sealed under the new key.
    pub sealed_key: Vec<u8>,
    /// See [`SealRotation::earlier_keys`](crate::SealRotation::earlier_keys).
    pub earlier_keys: Vec<u8>,
}

/// Announces certificates with a longer lifetime, so that revocations are kept long enough.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowLifetime {
    /// The lifetime in seconds.
    pub secs: u64,
}

/// Second step of a rotation: starts signing with the staged root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivateRoot {
    /// The staged root, in DER.
    pub root_der: Vec<u8>,
}

/// Last step of a rotation: removes a root from the trust bundle. For a staged root, cancels the
/// rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropRoot {
    /// The root, in DER. Must not be the active one.
    pub root_der: Vec<u8>,
}

/// Records that all members of a linked cluster have installed this cluster's trust bundle as of a
/// revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmRoots {
    /// The linked cluster.
    pub cluster: ClusterName,
    /// This cluster's revision.
    pub revision: Revision,
}

/// Revokes all certificates issued to the subjects so far. For an identity, also revokes its
/// tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revoke {
    /// At least one subject. A workload has one key per unexpired SVID.
    pub subjects: BTreeSet<RevokedSubject>,
    /// When the last certificate expires and the revocation can be dropped, in seconds since the
    /// Unix epoch.
    pub ends_at: u64,
}

/// Removes a revocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reinstate {
    /// The subject whose certificates become valid again.
    pub subject: RevokedSubject,
}
