//! Service and export commands.

use causeway_model::{ClusterName, PortSet, ServiceHandle, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Declares the ports of an existing service. If it already has ports, they must match.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclarePorts {
    /// The service.
    pub service: ServiceName,
    /// Its ports, at least one.
    pub ports: PortSet,
}

/// Creates a service or replaces its ports. A service with no ports and no identities is a
/// placeholder for a name that is referenced before it exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefineService {
    /// The service.
    pub service: ServiceName,
    /// Its ports.
    pub ports: PortSet,
}

/// Removes a service that is not exported, including all grants to serve it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveService {
    /// The service.
    pub name: ServiceName,
}

/// The targets of an export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExportTo {
    /// All current and future linked clusters.
    All,
    /// These clusters, whether or not they are linked yet.
    Clusters(BTreeSet<ClusterName>),
}

impl ExportTo {
    /// Whether `cluster` is a target.
    pub fn includes(&self, cluster: &ClusterName) -> bool {
        match self {
            Self::All => true,
            Self::Clusters(clusters) => clusters.contains(cluster),
        }
    }
}

impl fmt::Display for ExportTo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all clusters"),
            Self::Clusters(clusters) => {
                let names: Vec<&str> = clusters.iter().map(ClusterName::as_str).collect();
                f.write_str(&names.join(", "))
            }
        }
    }
}

/// Exports an existing service. An existing export keeps its handle. Named clusters are added to
/// those already named; switching between named clusters and all replaces the targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// The service.
    pub service: ServiceName,
    /// A random handle chosen by the proposer, used if the service is not exported yet.
    pub handle: ServiceHandle,
    /// The targets.
    pub to: ExportTo,
}

/// Withdraws an export from some or all clusters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unexport {
    /// The service.
    pub service: ServiceName,
    /// The clusters to withdraw from; `None` means all. The handle is released when no target
    /// remains.
    pub from: Option<BTreeSet<ClusterName>>,
}
