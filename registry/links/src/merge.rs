//! Merges all clusters' offers for one service name.

use causeway_model::{
    ClusterFacts, ClusterId, Locality, PortKey, PortSet, Protocol, Revision, ServiceName,
};
use causeway_wire::view::{Offer, OfferScope, ServiceView};
use std::collections::{BTreeMap, BTreeSet};

/// A linked cluster's offer of a service.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerOffer {
    /// The offer, which may be stale.
    pub offer: Offer,
    /// Whether the link allows its namespace to merge with a local service of the same name.
    pub may_merge: bool,
    /// The local registry revision at which the link was established.
    pub linked_at: Revision,
}

/// Why an offer is excluded from a service.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConflictReason {
    /// The service exists locally and the link does not merge its namespace.
    #[error(
        "the service exists here and the link does not merge its namespace: allow it on the link, \
         or rename one of the two"
    )]
    NotMerged,
    /// A port has a different protocol.
    #[error(
        "its port {port} uses {found}, but cluster {defined_by} defines it as {expected}: make \
         them the same"
    )]
    OtherProtocol {
        /// The port.
        port: u16,
        /// The protocol in the winning definition.
        expected: Protocol,
        /// The protocol in the offer.
        found: Protocol,
        /// The cluster whose definition wins.
        defined_by: ClusterId,
    },
    /// The offer names the local cluster, or one that already offered the service.
    #[error("another offer is from the same cluster: every cluster in a mesh needs a unique id")]
    SameCluster,
}

impl ConflictReason {
    /// The stable code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NotMerged => "not-merged",
            Self::OtherProtocol { .. } => "other-protocol",
            Self::SameCluster => "same-cluster",
        }
    }
}

/// An offer that was excluded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferConflict {
    /// The service.
    pub service: ServiceName,
    /// The cluster whose offer is excluded.
    pub cluster: ClusterId,
    /// The cluster whose offer or definition won.
    pub against: ClusterId,
    /// Why the offer is excluded.
    pub reason: ConflictReason,
}

/// A service merged from all clusters' offers.
#[derive(Clone, Debug, PartialEq)]
pub struct MergedOffers {
    /// The view sent to sidecars. Offers may have different ports, but agree on each port's
    /// protocol.
    pub view: ServiceView,
    /// Excluded offers.
    pub conflicts: Vec<OfferConflict>,
}

/// Merges the offers for `name`: the `local` offer of the `own` cluster, if any, and those of
/// linked clusters.
///
/// As in the Multi-Cluster Services API (KEP-1645), a service has the union of its offers' ports,
/// and clients of a port are sent to the offers that have it. The local offer defines each port's
/// protocol, or else the cluster that was linked first. Offers that disagree are excluded and
/// reported as conflicts. A local offer without endpoints, such as one created by a token, defines
/// nothing.
///
/// The KEP lets the oldest export win, but a peer can claim any age, and it could win a majority
/// vote by inventing clusters. Link order cannot be forged and is the same on all local gateways.
/// It also applies to stale peers, so a link outage does not redefine a service.
///
/// The result does not depend on input order. The local offer comes first, then fresh offers, then
/// stale ones. Each group is sorted by distance from `here` (zone, region, other), then by cluster
/// name.
pub fn merge_by_link_order(
    name: &ServiceName,
    own: &ClusterFacts,
    local: Option<Offer>,
    peers: impl IntoIterator<Item = PeerOffer>,
    here: &Locality,
) -> MergedOffers {
    let mut peers: Vec<PeerOffer> = peers.into_iter().collect();
    peers.sort_by_key(|peer| (peer.linked_at, peer.offer.cluster.id));
    let is_defined = local.as_ref().is_some_and(|offer| !offer.ports.is_empty());
    let served = local.as_ref().filter(|offer| offer.total > 0);
    // the protocol of each port, and the cluster that defines it
    let mut definition: BTreeMap<PortKey, (Protocol, ClusterId)> = BTreeMap::new();
    define(&mut definition, own.id, served.map(|offer| &offer.ports));
    let mut seen = BTreeSet::from([own.id]);
    let mut kept = Vec::new();
    let mut conflicts = Vec::new();
    for peer in peers {
        let cluster = peer.offer.cluster.id;
        let checked = if !seen.insert(cluster) {
            Err(ConflictReason::SameCluster)
        } else if is_defined && !peer.may_merge {
            Err(ConflictReason::NotMerged)
        } else {
            check_ports(&definition, &peer.offer.ports)
        };
        match checked {
            Ok(()) => {
                define(&mut definition, cluster, Some(&peer.offer.ports));
                kept.push(peer.offer);
            }
            Err(reason) => {
                // the cluster whose offer or definition won
                let against = match reason {
                    ConflictReason::SameCluster => cluster,
                    ConflictReason::NotMerged => own.id,
                    ConflictReason::OtherProtocol { defined_by, .. } => defined_by,
                };
                conflicts.push(OfferConflict { service: name.clone(), cluster, against, reason });
            }
        }
    }
    kept.sort_by_cached_key(|offer| {
        let distance = here.distance(&offer.cluster.locality);
        (offer.stale_for.is_some(), distance, offer.cluster.name.clone(), offer.cluster.id)
    });
    let local = local.map(|offer| match kept.first() {
        // a local offer without endpoints serves none of its own ports
        Some(defined) if offer.total == 0 && defined.scope == OfferScope::AllNames => {
            Offer { ports: defined.ports.clone(), ..offer }
        }
        _ => offer,
    });
    let offers = local.into_iter().chain(kept).collect();
    MergedOffers { view: ServiceView { name: name.clone(), offers }, conflicts }
}

/// Adds the `ports` that are not defined yet.
fn define(
    definition: &mut BTreeMap<PortKey, (Protocol, ClusterId)>,
    by: ClusterId,
    ports: Option<&PortSet>,
) {
    for port in ports.into_iter().flat_map(PortSet::iter) {
        definition.entry(port.key()).or_insert((port.protocol, by));
    }
}

fn check_ports(
    definition: &BTreeMap<PortKey, (Protocol, ClusterId)>,
    offered: &PortSet,
) -> Result<(), ConflictReason> {
    offered.iter().try_for_each(|port| match definition.get(&port.key()) {
        Some((expected, defined_by)) if *expected != port.protocol => {
            Err(ConflictReason::OtherProtocol {
                port: port.port,
                expected: *expected,
                found: port.protocol,
                defined_by: *defined_by,
            })
        }
        _ => Ok(()),
    })
}

#[cfg(test)]
mod tests;
