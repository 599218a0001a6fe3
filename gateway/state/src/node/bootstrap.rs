//! First start of a cluster's first gateway: creates the CA, the gateway's identity and the command
//! that initializes the cluster.

use super::data_dir::encode_roots;
use super::{CaFiles, GatewayDataDir, NodeError, NodeFile, SealKeyRing, ca_key};
use crate::config::GatewayConfig;
use causeway_catalog::InitCluster;
use causeway_identity::{ClusterCa, SVID_TTL, SealKey, Svid};
use causeway_model::{ClusterFacts, ClusterId, Epoch, GatewayFacts, NodeId, SpiffeId, TrustDomain};
use sha2::{Digest, Sha256};
use std::time::SystemTime;

pub(super) struct BootstrappedNode {
    pub(super) file: NodeFile,
    pub(super) svid: Svid,
    pub(super) seal: SealKey,
    pub(super) init: InitCluster,
}

/// The default cluster id: the first 24 bits of the trust domain's SHA-256.
fn default_id(domain: &TrustDomain) -> ClusterId {
    let hash = Sha256::digest(domain.as_str().as_bytes());
    ClusterId::from_hash(u32::from_be_bytes([0, hash[0], hash[1], hash[2]]))
}

/// Creates a cluster. `node.json` is written later, once the registry exists.
pub(super) fn create_cluster(
    config: &GatewayConfig,
    facts: impl Fn(NodeId) -> GatewayFacts,
    files: &GatewayDataDir,
) -> Result<BootstrappedNode, NodeError> {
    let now = SystemTime::now();
    let ca = match (CaFiles::new(&config.ca), &config.trust_domain) {
        (Some(given), domain) => Ok(given.load(domain.as_ref()).map_err(Box::new)?),
        (None, Some(domain)) => ClusterCa::create(domain, now),
        (None, None) => {
            ClusterCa::create_with_default_domain(&config.cluster, now).map(|(ca, _)| ca)
        }
    }
    .map_err(NodeError::identity("creating the certificate authority"))?;
    let trust_domain = ca.trust_domain().clone();
    let seal = match &config.seal_key_file {
        Some(path) => {
            files.load_seal(Some(path), config.role)?.into_iter().next().ok_or_else(|| {
                NodeError::Seal {
                    cluster: config.cluster.to_string(),
                    cause: "a forwarder holds no keys".into(),
                }
            })?
        }
        None => SealKey::generate().map_err(NodeError::identity("generating the seal key"))?,
    };
    let cluster = ClusterFacts {
        name: config.cluster.clone(),
        id: config.cluster_id.unwrap_or_else(|| default_id(&trust_domain)),
        trust_domain: trust_domain.clone(),
        locality: config.locality.clone(),
    };
    let node = NodeId(rand::random::<u64>().max(1));
    let lifetime = config.ca.gateway_lifetime.min(SVID_TTL);
    let svid = ca_key::issue_svid(&ca, &SpiffeId::gateway(&trust_domain, node), now, lifetime)
        .map_err(NodeError::identity("signing this gateway's SVID"))?;
    let ring = SealKeyRing::new(&trust_domain, seal.clone());
    let sealed_ca =
        ring.seal_ca_key(&ca.export_key()).map_err(NodeError::identity("sealing the CA key"))?;
    if config.seal_key_file.is_none() {
        files.save_seal(ring.keys())?;
    }
    files.save_identity(&svid)?;
    let root_der = ca.root_der().to_vec();
    let init = InitCluster {
        facts: cluster.clone(),
        root_der: root_der.clone(),
        sealed_ca,
        chain: ca.intermediates().iter().map(|der| der.to_vec()).collect(),
        cid_key: (Epoch(1), rand::random::<[u8; 16]>().into()),
        probe_key: (Epoch(1), rand::random::<[u8; 32]>().into()),
        gateway: facts(node),
    };
    let file = NodeFile {
        cluster,
        node,
        role: config.role,
        roots: encode_roots(&[root_der]),
        seeds: vec![facts(node)],
    };
    Ok(BootstrappedNode { file, svid, seal, init })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_cluster_id_is_24_bits_of_the_trust_domains_hash() {
        let domain: TrustDomain = "iad.mesh".parse().unwrap();
        let hash = Sha256::digest(b"iad.mesh");
        let expected = u32::from(hash[0]) << 16 | u32::from(hash[1]) << 8 | u32::from(hash[2]);
        assert_eq!(default_id(&domain).get(), expected);
    }
}
