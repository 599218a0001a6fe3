//! Exchanges the evacuations of the two clusters.

use super::LinkedGateway;
use super::close_reason::{LinkCloseReason, check_limit};
use causeway_gateway_state::assessments::EvacuationAssessments;
use causeway_gateway_state::{ClusterReplica, LinkTable};
use causeway_model::{ClusterName, EvacuatedShares, EvacuationScope, Locality, Revision};
use causeway_wire::evacuation::{LINK_EVACUATIONS, PeerEvacuations, PeerLimits, ServiceLimits};
use causeway_wire::telemetry::links::LINK_FORMAT_5;

/// What one connection has sent about this cluster's evacuations.
#[derive(Default)]
pub(super) struct EvacuationUpdates {
    /// The peer's link protocol version.
    pub(super) protocol: u16,
    current: Option<(EvacuatedShares, Option<Revision>, Vec<ServiceLimits>)>,
    pending: Option<PeerEvacuations>,
}

impl EvacuationUpdates {
    /// Reads the registry. Returns whether the evacuations have changed.
    pub(super) fn refresh(
        &mut self,
        replica: &ClusterReplica,
        assessments: &EvacuationAssessments,
        peer: &ClusterName,
    ) -> bool {
        let catalog = replica.catalog();
        let shares: EvacuatedShares = catalog.evacuated(&replica.node.cluster().name).collect();
        // An evacuation that began and ended in between may have come from another gateway.
        let generation = catalog.evacuations().map(|record| record.generation).max();
        let limits = assessments.limits_for(&catalog, peer);
        let current = Some((shares.clone(), generation, limits.evacuations.clone()));
        if self.current == current {
            return false;
        }
        self.current = current;
        self.pending = Some(PeerEvacuations { revision: catalog.revision(), shares, limits });
        true
    }

    pub(super) fn next(&mut self) -> Option<PeerEvacuations> {
        let mut pending = self.pending.take()?;
        if self.protocol < LINK_FORMAT_5 {
            pending.limits = PeerLimits::default();
        }
        self.are_supported().then_some(pending)
    }

    /// If not, the peer can only learn of evacuations from the endpoints.
    pub(super) fn are_supported(&self) -> bool {
        self.protocol >= LINK_EVACUATIONS
    }
}

/// Stores the evacuations of `peer`. An error ends the connection.
pub(super) fn receive(
    links: &LinkTable,
    peer: &LinkedGateway,
    received: PeerEvacuations,
) -> Result<(), LinkCloseReason> {
    check_limit("evacuations", received.shares.iter().count(), EvacuationScope::MAX_PER_CLUSTER)?;
    for share in received.shares.iter() {
        let zone = share.zone.as_ref().map_or(0, String::len);
        check_limit("bytes in an evacuated zone", zone, Locality::MAX_LEN)?;
        check_limit("percent evacuated", share.percent.into(), 100)?;
    }
    for limits in &received.limits.evacuations {
        let zone = limits.zone.as_ref().map_or(0, String::len);
        check_limit("bytes in an evacuated zone", zone, Locality::MAX_LEN)?;
    }
    links.set_evacuated(
        peer.cluster.id,
        Some((peer.established, received.revision)),
        received.shares,
        received.limits,
    );
    Ok(())
}
