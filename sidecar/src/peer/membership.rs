//! This sidecar's identity in the mesh, and the control plane state that both directions need.

use super::direct_paths::DirectPaths;
use super::trust::TrustMonitor;
use causeway_identity::{BundleStore, ServerRule, SvidSource, client_config};
use causeway_model::{ClusterId, Locality, ServiceName, SpiffeId, TrustDomain, WorkloadId};
use causeway_transport::{LargePackets, OverlayEndpoint};
use causeway_wire::alpn;
use causeway_wire::data::{DataHello, WorkloadDescription, own_version};
use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;

/// Instance updates from the control plane.
pub(crate) trait InstanceDiscovery: Send + Sync + 'static {
    /// Watches an instance, and resolves when the control plane reports that it is gone.
    fn gone(&self, cluster: ClusterId, instance: WorkloadId) -> BoxFuture<'static, ()>;

    /// A service in which this instance has a name, preferably the `called` one.
    fn member_of(&self, _called: &ServiceName) -> Option<ServiceName> {
        None
    }
}

/// This sidecar's identity and trust state in the mesh.
pub(crate) struct MeshMembership {
    /// Its cluster.
    pub(crate) cluster: ClusterId,
    /// Its cluster's trust domain.
    pub(crate) trust_domain: TrustDomain,
    /// This instance.
    pub(crate) instance: WorkloadId,
    /// Where it runs.
    pub(crate) locality: Locality,
    /// What it tells authenticated peers about its workload.
    pub(crate) description: WorkloadDescription,
    /// Its services with compression.
    pub(crate) compressed: Vec<ServiceName>,
    /// Its services whose traffic yields to other traffic.
    pub(crate) background: Vec<ServiceName>,
    pub(crate) background_dscp: u8,
    /// Addresses at which sidecars of the same cluster can reach it directly.
    pub(crate) direct_addrs: Vec<SocketAddr>,
    /// Its certificate.
    pub(crate) svid: SvidSource,
    /// Its trust bundles.
    pub(crate) bundles: BundleStore,
    /// Re-evaluates the trust status of connected peers.
    pub(crate) trust: TrustMonitor,
    /// Direct paths to peers.
    pub(crate) direct_paths: DirectPaths,
    /// Instance updates from the control plane.
    pub(crate) discovery: Arc<dyn InstanceDiscovery>,
}

impl MeshMembership {
    /// Sets up large packets with a connected `peer`, unless they are disabled.
    pub(super) fn large_packets(
        &self,
        endpoint: &OverlayEndpoint,
        peer: &SpiffeId,
    ) -> Option<LargePackets> {
        let bundles = self.bundles.clone();
        let svid = self.svid.clone();
        let peer = peer.clone();
        LargePackets::new(endpoint, move || {
            let rule = ServerRule::OneOf([peer.clone()].into());
            client_config(rule, &bundles, Some(&svid), alpn::DATA)
        })
    }

    /// The hello for a peer in `cluster`. Only peers in the same cluster get the direct addresses.
    pub(crate) fn hello(&self, cluster: ClusterId) -> DataHello {
        let direct_addrs =
            if cluster == self.cluster { self.direct_addrs.clone() } else { Vec::new() };
        DataHello {
            version: own_version(),
            cluster: self.cluster,
            instance: self.instance,
            direct: direct_addrs,
        }
    }
}
