//! Descriptions of clusters and gateways that are shared with other processes.

use crate::{ClusterId, ClusterName, GatewayRole, HostPort, Locality, NodeId, TrustDomain};
use serde::{Deserialize, Serialize};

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

impl GatewayFacts {
    /// Whether another of `gateways` has the same first link address, as behind a load balancer.
    pub fn shares_link_addr<'a>(&self, gateways: impl IntoIterator<Item = &'a Self>) -> bool {
        let mut others = gateways.into_iter().filter(|other| other.node != self.node);
        let addr = self.link_addrs.first();
        addr.is_some() && others.any(|other| other.link_addrs.first() == addr)
    }
}
