//! Read access to an accepted offer.

use crate::packed_offer::PackedOffer;
use causeway_model::{ClusterFacts, Locality, ServiceHandle, ServiceName};
use causeway_wire::view::{EndpointView, ExportSummary, MAX_ENDPOINTS, Offer};
use std::time::Duration;

/// An accepted offer from a peer.
///
/// It is stored packed. Reading the name, handle or counts is cheap; other fields are unpacked on
/// each call.
#[derive(Clone, Copy, Debug)]
pub struct ImportedOffer<'a> {
    packed: &'a PackedOffer,
    peer: &'a ClusterFacts,
}

impl<'a> ImportedOffer<'a> {
    pub(crate) fn new(packed: &'a PackedOffer, peer: &'a ClusterFacts) -> Self {
        Self { packed, peer }
    }

    /// The service.
    pub fn name(&self) -> ServiceName {
        self.packed.name()
    }

    /// The part of the name before the dot.
    pub fn service(&self) -> &'a str {
        self.packed.service()
    }

    /// Its handle.
    pub fn handle(&self) -> ServiceHandle {
        *self.packed.handle()
    }

    /// The number of endpoints that accept new requests.
    pub fn healthy(&self) -> u32 {
        self.packed.counts().0
    }

    /// The total number of endpoints.
    pub fn total(&self) -> u32 {
        self.packed.counts().1
    }

    /// The number of endpoints per locality.
    pub fn localities(&self) -> Vec<(Locality, u32)> {
        self.summary().localities
    }

    /// The whole offer, unpacked.
    pub fn summary(&self) -> ExportSummary {
        self.packed.unpack(self.peer)
    }

    /// The offer as sent to sidecars. `stale_for` is how long the peer has been unresponsive. The
    /// cluster facts come from the link, not from the offer.
    pub fn offer(&self, stale_for: Option<Duration>, endpoints: &[EndpointView]) -> Offer {
        let summary = self.summary();
        Offer {
            cluster: self.peer.clone(),
            handle: Some(summary.handle),
            ports: summary.ports,
            identities: summary.identities,
            healthy: summary.healthy,
            total: summary.total,
            stale_for: stale_for.map(|silent| u32::try_from(silent.as_secs()).unwrap_or(u32::MAX)),
            endpoints: endpoints.iter().take(MAX_ENDPOINTS).cloned().collect(),
            evacuated: Default::default(),
            policy_digest: None,
            has_silent: false,
            scope: Default::default(),
            listing: Default::default(),
        }
    }
}
