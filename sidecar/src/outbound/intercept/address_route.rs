//! Turns the registry's answer about an address into a route, and keeps that up to date.

use crate::routing::{DialedAddress, OutboundRoute};
use causeway_control::{AddressWatch, ControlClient, ServiceSubscription};
use causeway_model::{ClusterFacts, PortKey};
use causeway_wire::addresses::{AddressAnswer, InstanceTarget};
use causeway_wire::view::{Offer, OfferDnsListing, ServiceView};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// The route of one connection.
pub(super) struct AddressRoute {
    pub(super) route: OutboundRoute,
    /// The answer that it was made from.
    answer: Arc<AddressAnswer>,
    updates: AddressWatch,
    /// The view of a route to a single instance.
    instance_view: watch::Sender<Option<Arc<ServiceView>>>,
    subscription: Option<ServiceSubscription>,
}

impl AddressRoute {
    /// `None` if the address is outside the mesh.
    pub(super) fn new(mut updates: AddressWatch, control: &ControlClient) -> Option<Self> {
        let answer = updates.borrow_and_update().clone()?;
        let (instance_view, mut view) = watch::channel(None);
        let (service, port, subscription) = match &*answer {
            AddressAnswer::Service { name, port } => {
                let subscription = control.subscribe(name);
                view = subscription.receiver();
                (name.clone(), *port, Some(subscription))
            }
            AddressAnswer::Instance { target, .. } => {
                instance_view.send_replace(view_of(control.cluster(), target, &answer));
                let subscription = target.has_routes.then(|| control.subscribe(&target.service));
                (target.service.clone(), target.port.port, subscription)
            }
            AddressAnswer::Outside | AddressAnswer::Caller(_) => return None,
        };
        let dialed = DialedAddress {
            is_direct: subscription.is_none(),
            reassigned: CancellationToken::new(),
        };
        let route = OutboundRoute {
            dialed: Some(dialed.into()),
            ..OutboundRoute::new(service, PortKey::tcp(port), view)
        };
        Some(Self { route, answer, updates, instance_view, subscription })
    }

    /// Waits for the service and its routes. One that has just joined the mesh has its address
    /// before its ports. After `deadline`, the proxy reports what is missing.
    pub(super) async fn wait_for_service(&self, control: &ControlClient, deadline: Instant) {
        let Some(subscription) = &self.subscription else { return };
        let balancing = control.addresses().balancing();
        let is_restricted =
            || balancing.borrow().get(&self.route.service).is_some_and(|rules| rules.is_restricted);
        if subscription.receiver().borrow().is_some() && is_restricted() {
            // Egress rules may have removed the port.
            return;
        }
        let has_port = |view: &Option<Arc<ServiceView>>| {
            let mut offers = view.iter().flat_map(|view| &view.offers);
            offers.any(|offer| offer.ports.protocol(self.route.port).is_some())
        };
        if timeout_at(deadline, subscription.receiver().wait_for(has_port)).await.is_err() {
            tracing::debug!(service = %self.route, "no gateway has sent the port in time");
        }
    }

    /// Follows the instance when its sidecar restarts, and reports a new owner of the address.
    pub(super) async fn follow(&mut self, control: &ControlClient) -> ! {
        while self.updates.changed().await.is_ok() {
            let Some(now) = self.updates.borrow_and_update().clone() else { continue };
            let mut is_same = now == self.answer;
            if let AddressAnswer::Instance { target: own, .. } = &*self.answer {
                is_same = matches!(&*now, AddressAnswer::Instance { target, .. } if target == own);
                self.instance_view.send_replace(view_of(control.cluster(), own, &now));
            }
            if let Some(dialed) = self.route.dialed.as_ref()
                && !is_same
            {
                tracing::debug!("the address has a new owner");
                dialed.reassigned.cancel();
            }
        }
        std::future::pending().await
    }
}

/// A view of `target`, with the sidecar in `answer` if that has its identity.
fn view_of(
    cluster: ClusterFacts,
    target: &InstanceTarget,
    answer: &AddressAnswer,
) -> Option<Arc<ServiceView>> {
    let (endpoint, silent) = match answer {
        AddressAnswer::Instance { target: now, endpoint, silent }
            if now.identity == target.identity =>
        {
            (endpoint.as_ref(), silent.clone())
        }
        _ => (None, None),
    };
    let offer = Offer {
        cluster,
        handle: None,
        ports: vec![target.port].try_into().ok()?,
        identities: vec![target.identity.clone()],
        healthy: endpoint.is_some().into(),
        total: 1,
        stale_for: None,
        endpoints: endpoint.into_iter().cloned().collect(),
        evacuated: Default::default(),
        policy_digest: None,
        has_silent: false,
        scope: Default::default(),
        listing: OfferDnsListing {
            silent_sidecars: silent.into_iter().collect(),
            ..Default::default()
        },
    };
    Some(Arc::new(ServiceView { name: target.service.clone(), offers: vec![offer] }))
}
