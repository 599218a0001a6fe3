//! Service and export commands.

use causeway_model::{
    ClusterLabels, ClusterName, ClusterSelector, PortSet, ServiceHandle, ServiceName, Since,
};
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
    /// Whether its local name may lead to other clusters, with defaults 0.3.
    #[serde(default, with = "Since::<5>")]
    pub failover: bool,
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
    /// The federation members with matching labels, and these clusters.
    Selected {
        /// The labels.
        selector: ClusterSelector,
        /// Further clusters, if any.
        clusters: BTreeSet<ClusterName>,
    },
}

impl ExportTo {
    /// The named `clusters` and those that `selector` matches; all clusters if neither is given.
    pub fn new(clusters: BTreeSet<ClusterName>, selector: Option<ClusterSelector>) -> Self {
        match selector {
            Some(selector) => Self::Selected { selector, clusters },
            None if clusters.is_empty() => Self::All,
            None => Self::Clusters(clusters),
        }
    }

    /// The clusters that are targets by name.
    pub fn named(&self) -> &BTreeSet<ClusterName> {
        static NONE: BTreeSet<ClusterName> = BTreeSet::new();
        match self {
            Self::All => &NONE,
            Self::Clusters(clusters) | Self::Selected { clusters, .. } => clusters,
        }
    }

    /// The labels of further targets.
    pub fn selector(&self) -> Option<&ClusterSelector> {
        if let Self::Selected { selector, .. } = self { Some(selector) } else { None }
    }

    /// Whether `cluster` is a target. It has `labels` if it is a federation member. Access also
    /// needs consent: see [`Catalog::is_exported_to`](crate::Catalog::is_exported_to).
    pub fn selects(&self, cluster: &ClusterName, labels: Option<&ClusterLabels>) -> bool {
        *self == Self::All
            || self.named().contains(cluster)
            || self.selector().zip(labels).is_some_and(|(one, labels)| one.matches(labels))
    }
}

impl fmt::Display for ExportTo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::All {
            return f.write_str("all clusters");
        }
        let mut targets: Vec<String> = self.named().iter().map(ToString::to_string).collect();
        targets.extend(self.selector().map(|selector| format!("clusters with {selector}")));
        f.write_str(&targets.join(", "))
    }
}

/// Lets exports that are older than this cluster's membership reach the federation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareExports {
    /// The services; `None` means all. Those that are not held are ignored.
    pub services: Option<BTreeSet<ServiceName>>,
}

impl fmt::Display for ShareExports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(services) = &self.services else { return f.write_str("all exports") };
        f.write_str(&Vec::from_iter(services.iter().map(ToString::to_string)).join(", "))
    }
}

/// Exports an existing service. An existing export keeps its handle. Named clusters are added to
/// those already named; with all clusters or a selector on either side, it replaces the targets.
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
