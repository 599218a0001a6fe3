//! Joins what all clusters offer under one name.

use causeway_model::{ClusterFacts, ClusterId, Locality, PortKey, PortSet, Protocol, Revision, ServiceName};
use causeway_wire::view::{Offer, ServiceView};
use std::collections::{BTreeMap, BTreeSet};

/// A linked cluster's offer of a service.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerOffer {
    /// The offer; stale if it says so.
    pub offer: Offer,
    /// Whether the link allows its namespace to merge with a local service of the same name.
    pub may_merge: bool,
    /// The revision of the local registry at which the link was made.
    pub linked_at: Revision,
}

/// Why an offer is not part of a service.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConflictReason {
    /// The service exists here and the link does not merge its namespace.
    #[error(
        "the service exists here and the link does not merge its namespace: allow it on the link, or rename one of the two"
    )]
    NotMerged,
    /// A port speaks something else.
    #[error(
        "its port {port} speaks {found}, by the definition of cluster {defined_by} it is {expected}: make them the same"
    )]
    OtherProtocol {
        /// The port.
        port: u16,
        /// What it speaks by the definition that counts.
        expected: Protocol,
        /// What the offer says.
        found: Protocol,
        /// The cluster whose definition counts.
        defined_by: ClusterId,
    },
    /// The offer names our own cluster, or one that offered the service already.
    #[error("another offer is from the same cluster: every cluster of a mesh needs an id of its own")]
    SameCluster,
}

impl ConflictReason {
    /// The stable word for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NotMerged => "not-merged",
            Self::OtherProtocol { .. } => "other-protocol",
            Self::SameCluster => "same-cluster",
        }
    }
}

/// An offer that was left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferConflict {
    /// The service.
    pub service: ServiceName,
    /// The cluster whose offer is left out.
    pub cluster: ClusterId,
    /// The cluster whose offer or definition it lost to.
    pub against: ClusterId,
    /// Why its offer does not count.
    pub reason: ConflictReason,
}

/// A service as all clusters offer it.
#[derive(Clone, Debug, PartialEq)]
pub struct MergedOffers {
    /// What sidecars are told. Offers may have different ports; what a port speaks is the same in all.
    pub view: ServiceView,
    /// Offers that were left out.
    pub conflicts: Vec<OfferConflict>,
}

/// Merges the offers of `name`: the `local` one of the `own` cluster, if there is one, and those of linked clusters.
///
/// A service has the ports of all its offers, and callers of a port are led to those that have it, as the Multi-Cluster Services API
/// (KEP-1645) wants it. What is spoken on a port is defined by the local offer, or else by that of the cluster that was linked first; offers that
/// speak something else there are left out. A local one without endpoints, as a token that names the service makes it, defines nothing: nobody
/// could be called by it. The KEP lets the oldest export win, and a majority might be asked; but a peer can state any age it likes, and a peer
/// that makes up clusters of its own can be any majority. The order in which this cluster made its links is known here and cannot be forged, and
/// it is the same at all its gateways. It holds for a stale peer too, so that a cut link does not redefine a service. What lost is reported with
/// both sides, and traffic goes on by the definition that won.
///
/// The result is the same in whatever order the offers come.
///
/// The order of the offers: the local one, then those of peers that speak, those in `here`'s zone before those in its
/// region before all others, then stale ones in the same order; among equals by name.
pub fn merge_offers(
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
    // what is spoken on each port, and by whose definition
    let mut definition: BTreeMap<PortKey, (Protocol, ClusterId)> = BTreeMap::new();
    define(&mut definition, own.id, served.map(|offer| &offer.ports));
    let mut seen = BTreeSet::from([own.id]);
    let (mut kept, mut conflicts) = (Vec::new(), Vec::new());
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
                // that of the same cluster, of this one, or of the one that defines the ports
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
        // nobody is called by its own ports
        Some(defined) if offer.total == 0 => Offer { ports: defined.ports.clone(), ..offer },
        _ => offer,
    });
    let offers = local.into_iter().chain(kept).collect();
    MergedOffers { view: ServiceView { name: name.clone(), offers }, conflicts }
}

/// Adds the `ports` that nobody has defined yet.
fn define(definition: &mut BTreeMap<PortKey, (Protocol, ClusterId)>, by: ClusterId, ports: Option<&PortSet>) {
    for port in ports.into_iter().flat_map(PortSet::iter) {
        definition.entry(port.key()).or_insert((port.protocol, by));
    }
}

fn check_ports(
    definition: &BTreeMap<PortKey, (Protocol, ClusterId)>,
    offered: &PortSet,
) -> Result<(), ConflictReason> {
    offered.iter().try_for_each(|port| match definition.get(&port.key()) {
        Some((expected, defined_by)) if *expected != port.protocol => Err(ConflictReason::OtherProtocol {
            port: port.port,
            expected: *expected,
            found: port.protocol,
            defined_by: *defined_by,
        }),
        _ => Ok(()),
    })
}

#[cfg(test)]
mod tests;
