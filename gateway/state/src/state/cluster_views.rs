//! Reads this cluster's gateways, keys and trust bundles from the catalog.

use super::GatewayState;
use crate::workload_id;
use causeway_catalog::Catalog;
use causeway_model::{
    ClusterFacts, GatewayFacts, GatewayRole, NodeId, Revision, SpiffeId, TrustDomain, WorkloadId,
};
use causeway_wire::CidKeys;
use causeway_wire::view::{BundleView, CidSecret, ProbeSecret};
use std::collections::BTreeMap;

impl GatewayState {
    /// This cluster's facts, as stored in `node.json`.
    pub fn cluster(&self) -> ClusterFacts {
        self.node.cluster().clone()
    }

    /// The role of gateway `node` of this cluster. Uses the seed gateways while the replica is
    /// empty.
    pub fn role_of(&self, node: NodeId) -> Option<GatewayRole> {
        self.gateways().iter().find(|gateway| gateway.node == node).map(|gateway| gateway.role)
    }

    /// The keys for WORKLOAD connection IDs.
    pub(crate) fn cid_keys(&self, catalog: &Catalog) -> CidKeys {
        let keys = catalog
            .cluster()
            .map(|cluster| cluster.cid_keys.iter().map(|(&epoch, key)| (epoch, key.0)));
        CidKeys::new(self.node.cluster().id, keys.into_iter().flatten())
    }

    /// The keys for WORKLOAD connection IDs, in the form sent to sidecars.
    pub fn cid_secrets(&self) -> Vec<CidSecret> {
        let catalog = self.catalog();
        let keys = catalog.cluster().into_iter().flat_map(|cluster| &cluster.cid_keys);
        keys.map(|(&epoch, key)| CidSecret { epoch, key: key.0 }).collect()
    }

    /// The newest probe key for `workload`.
    pub fn probe_secret(&self, workload: WorkloadId) -> Option<ProbeSecret> {
        let catalog = self.catalog();
        let (epoch, key) = catalog.cluster()?.newest_probe_key()?;
        Some(ProbeSecret { epoch, key: causeway_wire::probe::workload_key(&key.0, workload) })
    }

    /// Mints a workload id for `identity`. `None` while the replica is empty.
    pub fn mint_workload(&self, identity: &SpiffeId) -> Option<WorkloadId> {
        let catalog = self.catalog();
        let (_, key) = catalog.cluster()?.newest_probe_key()?;
        Some(workload_id::mint(&key.0, identity, rand::random()))
    }

    /// Whether `workload` was issued to `identity`.
    pub fn owns_workload_id(&self, identity: &SpiffeId, workload: WorkloadId) -> bool {
        let catalog = self.catalog();
        let keys = catalog.cluster().into_iter().flat_map(|cluster| cluster.probe_keys.values());
        workload_id::was_minted_for(keys.map(|key| &key.0), identity, workload)
    }

    /// The cluster's gateways.
    pub fn gateways(&self) -> Vec<GatewayFacts> {
        let catalog = self.catalog();
        if catalog.gateways().len() > 0 {
            catalog.gateways().cloned().collect()
        } else {
            self.node.seeds()
        }
    }

    /// The trust domains of this and all linked clusters, with the revision of each bundle's last
    /// change.
    pub fn trusted_domains(&self, catalog: &Catalog) -> BTreeMap<TrustDomain, Revision> {
        let linked =
            catalog.links().map(|link| (link.peer.trust_domain.clone(), link.trust_changed));
        let own = (self.node.cluster().trust_domain.clone(), catalog.own_trust_revision());
        linked.chain([own]).collect()
    }

    /// The trust bundle of this or a linked cluster.
    pub fn bundle(&self, catalog: &Catalog, trust_domain: &TrustDomain) -> Option<BundleView> {
        if *trust_domain == self.node.cluster().trust_domain {
            return Some(self.own_bundle(catalog));
        }
        catalog.link_by_domain(trust_domain).map(|link| BundleView {
            trust_domain: trust_domain.clone(),
            roots: link.roots.clone(),
            revoked: link.revoked.clone(),
        })
    }

    /// The trust bundle of this cluster.
    pub fn own_bundle(&self, catalog: &Catalog) -> BundleView {
        let trust_domain = self.node.cluster().trust_domain.clone();
        let roots = catalog
            .cluster()
            .map_or_else(|| self.node.roots().to_vec(), |cluster| cluster.ca.roots.clone());
        let revoked = catalog.revoked().map(|revoked| revoked.revocation.clone()).collect();
        BundleView { trust_domain, roots, revoked }
    }
}
