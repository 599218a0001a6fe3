//! Descriptions of clusters and gateways that are shared with other processes.

use crate::{ClusterId, ClusterName, HostPort, Locality, NodeId, ParseError, TrustDomain};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The properties of a cluster that never change after its first start.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterFacts {
    /// Its name.
    pub name: ClusterName,
    /// Its ID, as used in connection IDs.
    pub id: ClusterId,
    /// Its trust domain.
    pub trust_domain: TrustDomain,
    /// Where its first gateway runs.
    pub locality: Locality,
}

/// The role of a gateway in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GatewayRole {
    /// Forwards packets, keeps a replica of the registry, signs SVIDs, holds links.
    Gateway,
    /// Forwards packets only and never holds signing keys.
    Forwarder,
}

impl fmt::Display for GatewayRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Gateway => "gateway",
            Self::Forwarder => "forwarder",
        })
    }
}

impl FromStr for GatewayRole {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        match s {
            "gateway" => Ok(Self::Gateway),
            "forwarder" => Ok(Self::Forwarder),
            _ => Err(ParseError::new("gateway role", s, "expected gateway or forwarder")),
        }
    }
}

/// A gateway's identity and addresses.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct GatewayFacts {
    /// Its node ID, unique in the cluster.
    pub node: NodeId,
    /// Its role.
    pub role: GatewayRole,
    /// Where it runs.
    pub locality: Locality,
    /// Its addresses for sidecars and gateways of its own cluster, in order of preference.
    pub cluster_addrs: Vec<HostPort>,
    /// Its addresses for gateways of linked clusters, in order of preference.
    pub link_addrs: Vec<HostPort>,
}
