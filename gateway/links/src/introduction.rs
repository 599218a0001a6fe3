//! Builds this cluster's introduction and validates those of other clusters.

use crate::LinkError;
use causeway_gateway_state::ClusterReplica;
use causeway_gateway_state::node::SealKeyRing;
use causeway_identity::TrustBundle;
use causeway_model::{GatewayFacts, GatewayRole, Locality, NodeId, TrustDomain};
use causeway_wire::link::Introduction;
use causeway_wire::view::BundleView;
use std::collections::BTreeSet;

/// Maximum number of gateways advertised to a peer.
pub(crate) const MAX_GATEWAYS: usize = 64;
/// Maximum number of addresses per gateway.
const MAX_ADDRESSES: usize = 16;

/// This cluster's introduction.
pub(crate) fn own(replica: &ClusterReplica) -> Result<Introduction, LinkError> {
    let catalog = replica.catalog();
    if catalog.cluster().is_none() {
        return Err(LinkError::NotReady);
    }
    let gateways = advertised_gateways(replica.gateways());
    if !gateways.iter().any(is_reachable) {
        return Err(LinkError::NoAddress);
    }
    Ok(Introduction { cluster: replica.cluster(), bundle: replica.own_bundle(&catalog), gateways })
}

/// The gateway list for linked clusters: forwarders last, and without cluster-internal addresses.
pub(crate) fn advertised_gateways(mut gateways: Vec<GatewayFacts>) -> Vec<GatewayFacts> {
    gateways.sort_by_key(|gateway| (gateway.role, gateway.node));
    gateways.truncate(MAX_GATEWAYS);
    for gateway in &mut gateways {
        gateway.cluster_addrs.clear();
        gateway.link_addrs.truncate(MAX_ADDRESSES);
    }
    gateways
}

/// Whether a gateway holds links and has a link address.
pub(crate) fn is_reachable(gateway: &GatewayFacts) -> bool {
    gateway.role == GatewayRole::Gateway && !gateway.link_addrs.is_empty()
}

/// Validates an introduction, regardless of who sent it.
pub(crate) fn check(introduction: &Introduction) -> Result<(), LinkError> {
    check_locality(&introduction.cluster.locality)
        .and_then(|()| check_bundle(&introduction.cluster.trust_domain, &introduction.bundle))
        .and_then(|()| check_gateways(&introduction.gateways))
        .map_err(|what| LinkError::Introduction {
            cluster: introduction.cluster.name.clone(),
            what,
        })
}

/// Validates the trust bundle that a cluster of `trust_domain` sent.
pub(crate) fn check_bundle(trust_domain: &TrustDomain, bundle: &BundleView) -> Result<(), String> {
    if bundle.trust_domain != *trust_domain {
        return Err(format!(
            "its trust domain is {trust_domain}, but its trust bundle is for {}",
            bundle.trust_domain
        ));
    }
    let parsed = TrustBundle::new(trust_domain.clone(), bundle.roots.clone());
    match parsed.and_then(|parsed| parsed.with_revoked(bundle.revoked.clone())) {
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

/// Validates the gateway list that a cluster sent.
pub(crate) fn check_gateways(gateways: &[GatewayFacts]) -> Result<(), String> {
    if gateways.is_empty() || gateways.len() > MAX_GATEWAYS {
        return Err(format!("it lists {} gateways, expected 1 to {MAX_GATEWAYS}", gateways.len()));
    }
    let mut seen = BTreeSet::new();
    for gateway in gateways {
        if gateway.node == NodeId::ANY || !seen.insert(gateway.node) {
            return Err(format!(
                "it lists gateway {} twice, or uses the reserved node id 0",
                gateway.node
            ));
        }
        let addresses = gateway.link_addrs.len().max(gateway.cluster_addrs.len());
        if addresses > MAX_ADDRESSES {
            return Err(format!(
                "gateway {} has {addresses} addresses, at most {MAX_ADDRESSES} are allowed",
                gateway.node
            ));
        }
        check_locality(&gateway.locality)?;
    }
    Ok(())
}

fn check_locality(locality: &Locality) -> Result<(), String> {
    let longest = locality.region.len().max(locality.zone.len());
    if longest > Locality::MAX_LEN {
        return Err(format!(
            "a region or zone is {longest} bytes long, at most {} are allowed",
            Locality::MAX_LEN
        ));
    }
    Ok(())
}

/// The seal keys. A signing gateway lacks them only while it catches up.
pub(crate) fn seal_keys(replica: &ClusterReplica) -> Result<SealKeyRing, LinkError> {
    replica
        .seal_keys()
        .inspect_err(|error| {
            tracing::debug!(%error, "no seal keys");
        })
        .map_err(|_| match replica.node.role() {
            GatewayRole::Forwarder => LinkError::Forwarder,
            GatewayRole::Gateway => LinkError::NotReady,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{cluster_facts as facts, gateway_facts as gateway};
    use causeway_identity::ClusterCa;
    use std::time::SystemTime;

    fn root(trust_domain: &TrustDomain) -> Vec<u8> {
        ClusterCa::create(trust_domain, SystemTime::now()).unwrap().root_der().to_vec()
    }

    fn introduction() -> Introduction {
        let cluster = facts("phx", 2);
        let trust_domain = cluster.trust_domain.clone();
        let bundle =
            BundleView { roots: vec![root(&trust_domain)], revoked: Vec::new(), trust_domain };
        Introduction { cluster, bundle, gateways: vec![gateway(1), gateway(2)] }
    }

    #[test]
    fn a_valid_introduction_is_accepted() {
        check(&introduction()).unwrap();
    }

    #[test]
    fn an_invalid_introduction_is_refused_with_the_cause() {
        let iad: TrustDomain = "iad.mesh".parse().unwrap();
        type Break = Box<dyn Fn(&mut Introduction)>;
        let cases: Vec<(&str, Break)> = vec![
            ("bundle is for iad.mesh", {
                let iad = iad.clone();
                Box::new(move |i| i.bundle.trust_domain = iad.clone())
            }),
            ("root 1", Box::new(move |i| i.bundle.roots = vec![root(&iad)])),
            ("0 roots", Box::new(|i| i.bundle.roots.clear())),
            ("root 2", Box::new(|i| i.bundle.roots.push(vec![1, 2, 3]))),
            ("lists 0 gateways", Box::new(|i| i.gateways.clear())),
            ("lists 65 gateways", Box::new(|i| i.gateways = (1..=65).map(gateway).collect())),
            ("twice", Box::new(|i| i.gateways.push(gateway(1)))),
            ("node id 0", Box::new(|i| i.gateways[0].node = NodeId::ANY)),
            ("17 addresses", {
                let addr = gateway(1).link_addrs[0].clone();
                Box::new(move |i| i.gateways[0].link_addrs = vec![addr.clone(); 17])
            }),
            ("129 bytes", Box::new(|i| i.gateways[1].locality.zone = "z".repeat(129))),
            ("129 bytes", Box::new(|i| i.cluster.locality.region = "r".repeat(129))),
        ];
        for (expected, spoil) in cases {
            let mut told = introduction();
            spoil(&mut told);
            let error = check(&told).unwrap_err();
            assert_eq!(error.reason().as_str(), "link-introduction");
            assert!(error.to_string().contains(expected), "{error} lacks {expected}");
        }
    }

    #[test]
    fn introductions_list_forwarders_last_and_omit_internal_addresses() {
        let forwarder = GatewayFacts { role: GatewayRole::Forwarder, ..gateway(1) };
        let introduction = advertised_gateways(vec![forwarder, gateway(3), gateway(2)]);
        let nodes: Vec<u64> = introduction.iter().map(|gateway| gateway.node.0).collect();
        assert_eq!(nodes, [2, 3, 1]);
        assert!(introduction.iter().all(|gateway| gateway.cluster_addrs.is_empty()));
        assert!(!is_reachable(&introduction[2]));
        assert_eq!(advertised_gateways((1..100).map(gateway).collect()).len(), MAX_GATEWAYS);
    }
}
