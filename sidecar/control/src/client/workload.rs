//! What a sidecar tells gateways about its workload: where it runs and what it serves.

use super::addresses::PlacementStatus;
use super::configuration::Published;
use super::registration::LocalRegistration;
use crate::bootstrap::JoinedSidecar;
use crate::store::AssignmentHistory;
use causeway_model::{GatewayFacts, Locality, NodeId, ServiceName, WorkloadId};
use causeway_wire::control::{Exposed, MAX_SERVED, Register, ServedService};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;

/// Maximum number of direct addresses advertised to gateways.
const MAX_DIRECT_ADDRESSES: usize = 8;

/// This sidecar's workload.
pub(super) struct LocalWorkload {
    pub(super) id: WorkloadId,
    /// The platform's name for it.
    pub(super) instance: Option<String>,
    pub(super) registration: watch::Sender<LocalRegistration>,
    /// The services that are reachable without the sidecar.
    pub(super) exposed: watch::Sender<Exposed>,
    /// The fields of a registration other than its services.
    template: Register,
    /// The template's locality only applies until the platform reports one.
    is_locality_assumed: bool,
    cluster_locality: Locality,
    placement: watch::Receiver<PlacementStatus>,
    history: watch::Receiver<Arc<AssignmentHistory>>,
}

impl LocalWorkload {
    pub(super) fn new(joined: &JoinedSidecar, published: &Published) -> Self {
        let config = &joined.config;
        let template = Register {
            request: 0,
            former: Vec::new(),
            closed_ports: Vec::new(),
            services: Vec::new(),
            locality: config.locality.clone(),
            weight: config.weight.clamp(1, 1000),
            overlay: config.overlay.iter().copied().take(MAX_DIRECT_ADDRESSES).collect(),
            member: config.member.clone(),
        };
        Self {
            id: joined.attached.workload,
            instance: config.instance.clone(),
            registration: watch::Sender::new(LocalRegistration::new(config.serve.clone())),
            exposed: watch::Sender::default(),
            template,
            is_locality_assumed: joined.is_locality_assumed,
            cluster_locality: joined.cluster.locality.clone(),
            placement: published.placement.subscribe(),
            history: published.history.subscribe(),
        }
    }

    /// The names of the served services.
    pub(super) fn served(&self) -> Vec<ServiceName> {
        let services = self.registration.borrow().services();
        services.into_iter().map(|served| served.name).collect()
    }

    /// Builds the `Register` message for `registration`.
    pub(super) fn register_message(
        &self,
        request: u32,
        registration: &LocalRegistration,
    ) -> Register {
        let services = registration.services();
        Register {
            request,
            former: self.former_services(&services),
            services,
            closed_ports: registration.closed_ports.clone(),
            locality: self.known_locality(),
            ..self.template.clone()
        }
    }

    /// The services besides `served` whose access policies may apply, the most relevant first.
    fn former_services(&self, served: &[ServedService]) -> Vec<ServiceName> {
        let history = self.history.borrow();
        let mut listed: BTreeSet<_> = served.iter().map(|served| &served.name).collect();
        let names = history.ports().iter().map(|one| &one.service);
        names.filter(|name| listed.insert(name)).take(MAX_SERVED).cloned().collect()
    }

    /// Where this sidecar runs.
    pub(super) fn locality(&self) -> Locality {
        self.known_locality().unwrap_or_else(|| self.cluster_locality.clone())
    }

    fn known_locality(&self) -> Option<Locality> {
        self.certain_locality().or_else(|| self.template.locality.clone())
    }

    /// The configured locality, or else the platform's.
    fn certain_locality(&self) -> Option<Locality> {
        if !self.is_locality_assumed {
            return self.template.locality.clone();
        }
        match &*self.placement.borrow() {
            PlacementStatus::Known(placement) => placement.locality.clone(),
            PlacementStatus::Pending | PlacementStatus::Unsupported => None,
        }
    }

    /// Those of `gateways` in this sidecar's zone. All if its zone is only assumed, because most
    /// sidecars join through the same gateway.
    pub(super) fn near_gateways(&self, gateways: &[GatewayFacts]) -> Vec<NodeId> {
        let here = self.certain_locality();
        let near = gateways
            .iter()
            .filter(|gateway| here.as_ref().is_none_or(|here| *here == gateway.locality));
        near.map(|gateway| gateway.node).collect()
    }

    /// The distance to `gateway`, or 0 if this sidecar has no locality.
    pub(super) fn distance(&self, gateway: &GatewayFacts) -> u8 {
        self.known_locality().map_or(0, |here| here.distance(&gateway.locality))
    }
}
