//! Commands for the cluster's facts, gateways and keys.

use crate::{ProbeKey, StoredCidKey};
use causeway_model::{ClusterFacts, Epoch, GatewayFacts, GatewayName, NodeId, Since};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Sets the cluster's facts, CA, keys and first gateway. Refused if the cluster is already
/// initialized.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitCluster {
    /// The cluster's permanent facts.
    pub facts: ClusterFacts,
    /// The root certificate of its CA, in DER.
    pub root_der: Vec<u8>,
    /// The private key of its CA, sealed under a key that only signing gateways hold.
    pub sealed_ca: Vec<u8>,
    /// Intermediate certificates in DER, signer first. Empty if the root signs directly.
    #[serde(with = "Since::<4>")]
    pub chain: Vec<Vec<u8>>,
    /// The first key for connection IDs.
    pub cid_key: (Epoch, StoredCidKey),
    /// The first key for probes.
    pub probe_key: (Epoch, ProbeKey),
    /// The gateway that starts the cluster; its role is `gateway`.
    pub gateway: GatewayFacts,
}

/// Admits a gateway. Repeating it with equal facts changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddGateway {
    /// The gateway.
    pub facts: GatewayFacts,
}

/// Updates a gateway's locality and addresses. The role cannot change: a forwarder must not promote
/// itself to a signer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateGateway {
    /// The gateway's new facts.
    pub facts: GatewayFacts,
}

/// Sets a gateway's human-readable name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameGateway {
    /// The gateway.
    pub node: NodeId,
    /// The name. It need not be unique.
    pub name: GatewayName,
}

/// Removes a gateway permanently. Its node ID is never reused, and its certificates are revoked,
/// also for linked clusters. Refused for the last signing gateway and for the last one that is not
/// draining.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveGateway {
    /// The gateway.
    pub node: NodeId,
    /// When its last certificate expires, in seconds since the Unix epoch. Must be in the future.
    pub revoked_until: u64,
}

/// Drains a gateway so that it can stop without disruption, or undrains it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainGateway {
    /// The gateway.
    pub node: NodeId,
    /// True to drain, false to undrain.
    pub draining: bool,
    /// The gateways that the proposer considers ready. Another one of them, not a forwarder, must
    /// stay in use. Ignored when undraining.
    pub ready: BTreeSet<NodeId>,
}

/// Adds a key epoch, which must be newer than all others of its kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotateKeys {
    /// A new key for connection IDs.
    pub cid: Option<(Epoch, StoredCidKey)>,
    /// A new key for probes.
    pub probe: Option<(Epoch, ProbeKey)>,
}

impl fmt::Display for RotateKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cid = self.cid.map(|(epoch, _)| format!("cid epoch {epoch}"));
        let probe = self.probe.map(|(epoch, _)| format!("probe epoch {epoch}"));
        f.write_str(&[cid, probe].into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

/// Drops key epochs, except the newest. Connection ID keys and probe keys have separate epochs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropKeys {
    /// Epochs of keys for connection IDs.
    pub cid: BTreeSet<Epoch>,
    /// Epochs of keys for probes.
    pub probe: BTreeSet<Epoch>,
}

impl fmt::Display for DropKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cid = self.cid.iter().map(|epoch| format!("cid epoch {epoch}"));
        let probe = self.probe.iter().map(|epoch| format!("probe epoch {epoch}"));
        f.write_str(&cid.chain(probe).take(8).collect::<Vec<_>>().join(", "))
    }
}
