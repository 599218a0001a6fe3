//! The cluster's facts, CA and keys.

use crate::{ProbeKey, StoredCidKey};
use causeway_model::{ClusterFacts, Epoch, Revision, Since};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The cluster's certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaState {
    /// The root certificates in DER: what members and linked clusters trust.
    pub roots: Vec<Vec<u8>>,
    /// Index of the active root.
    pub active_root: usize,
    /// Intermediate certificates in DER, signer first. Empty if the root signs directly.
    pub chain: Vec<Vec<u8>>,
    /// The signer's private key, sealed under a key that only signing gateways hold.
    pub sealed_key: Vec<u8>,
    /// The staged root, which is trusted but does not sign yet.
    pub staged: Option<StagedCa>,
    /// The revision at which the list of roots last changed.
    pub roots_changed: Revision,
    /// The revision at which the signer last changed.
    pub activated: Revision,
    /// When the signer last changed, in seconds since the Unix epoch.
    pub activated_at: u64,
    /// How long an old root stays trusted, in seconds, after no connected member has a certificate
    /// from it.
    pub keep_secs: u64,
    /// The latest rotation of the seal key.
    #[serde(with = "Since::<4>")]
    pub seal_rotation: Option<SealRotation>,
    /// The longest lifetime that a gateway has announced for SVIDs, in seconds, or 0.
    #[serde(with = "Since::<4>")]
    pub longest_lifetime_secs: u64,
}

/// A rotation of the seal key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealRotation {
    /// All earlier seal keys, sealed under the current one. Older tokens still depend on them.
    pub earlier_keys: Vec<u8>,
    /// When it happened, in seconds since the Unix epoch.
    pub at: u64,
}

/// A staged root and its signer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedCa {
    /// The root certificate, in DER.
    pub root_der: Vec<u8>,
    /// See [`CaState::chain`].
    pub chain: Vec<Vec<u8>>,
    /// See [`CaState::sealed_key`].
    pub sealed_key: Vec<u8>,
    /// When it was staged, in seconds since the Unix epoch.
    pub at: u64,
}

impl CaState {
    /// The active root certificate, in DER.
    pub fn active_root_der(&self) -> Option<&[u8]> {
        self.roots.get(self.active_root).map(Vec::as_slice)
    }
}

/// The facts, CA and keys of an initialised cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// The cluster's facts.
    pub facts: ClusterFacts,
    /// Its CA.
    pub ca: CaState,
    /// The live connection ID keys. New IDs use the newest.
    pub cid_keys: BTreeMap<Epoch, StoredCidKey>,
    /// The live keys for probes.
    pub probe_keys: BTreeMap<Epoch, ProbeKey>,
    /// When it was initialised, in seconds since the Unix epoch.
    pub created_at: u64,
}

impl ClusterState {
    /// The newest key for connection IDs.
    pub fn newest_cid_key(&self) -> Option<(Epoch, StoredCidKey)> {
        self.cid_keys.last_key_value().map(|(&epoch, &key)| (epoch, key))
    }

    /// The newest key for probes.
    pub fn newest_probe_key(&self) -> Option<(Epoch, ProbeKey)> {
        self.probe_keys.last_key_value().map(|(&epoch, &key)| (epoch, key))
    }
}
