//! Connects to a service before the application needs it.

use super::candidates::OfferCandidate;
use super::dial::DialPlan;
use super::endpoint_selection::EndpointPicker;
use super::pool::PeerPool;
use crate::names::SubscribedService;
use crate::routing::OutboundRoute;
use causeway_balance::TrafficClass;
use causeway_model::ServiceName;
use causeway_wire::view::ServiceView;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

/// Maximum number of services that are kept connected without being used.
pub(crate) const MAX_PRECONNECTS: usize = 64;
/// How often such a connection is checked if the service does not change.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The least time between checks.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Dials endpoints that no stream is waiting for yet.
pub(crate) struct Preconnector {
    picker: Arc<EndpointPicker>,
    pool: PeerPool,
    /// Whether any gateway is reachable.
    gateway_alive: watch::Receiver<bool>,
    /// One permit for each service that may be kept connected; none if that is turned off.
    permits: Semaphore,
    peer_idle_timeout: Duration,
}

impl Preconnector {
    pub(super) fn new(
        picker: Arc<EndpointPicker>,
        pool: PeerPool,
        gateway_alive: watch::Receiver<bool>,
        services: usize,
        peer_idle_timeout: Duration,
    ) -> Self {
        Self { picker, pool, gateway_alive, permits: Semaphore::new(services), peer_idle_timeout }
    }

    /// How many more services may be kept connected.
    pub(crate) fn available(&self) -> usize {
        self.permits.available_permits()
    }

    /// Dials one of the nearest endpoints of `route`, unless it is connected or being dialed.
    pub(crate) fn preconnect(&self, route: &OutboundRoute) {
        let Some(view) = route.view.borrow().clone() else { return };
        if let Some(first) = self.picker.dialable(&view, route).first()
            && !self.pool.has(first.target, TrafficClass::Small)
        {
            self.pool.warm(DialPlan::new(first, &route.service), TrafficClass::Small);
        }
    }

    /// Keeps one connection to the service of a listener open while its nearest endpoints are in
    /// another cluster. Within a cluster, a handshake is too short to be worth that.
    pub(super) async fn keep_connected(&self, mut route: OutboundRoute) -> ! {
        let Ok(_permit) = self.permits.try_acquire() else { pending().await };
        loop {
            let view = route.view.borrow_and_update().clone();
            if let Some(view) = view
                && *self.gateway_alive.borrow()
            {
                self.connect_if_remote(&view, &route);
            }
            sleep(MIN_CHECK_INTERVAL).await;
            let interval = CHECK_INTERVAL.min(self.peer_idle_timeout / 2);
            if *self.gateway_alive.borrow() {
                // after an error, the view does not change any more
                if let Ok(Err(_)) = timeout(interval, route.view.changed()).await {
                    sleep(interval).await;
                }
            }
        }
    }

    /// Connects once to a service in another cluster that was used before a restart.
    pub(crate) async fn reconnect(
        self: Arc<Self>,
        service: ServiceName,
        subscribed: SubscribedService,
    ) {
        let mut view = subscribed.view.clone();
        let mut gateway_alive = self.gateway_alive.clone();
        let known = async {
            gateway_alive.wait_for(|alive| *alive).await.ok()?;
            view.wait_for(Option::is_some).await.ok()?.clone()
        };
        let Ok(Some(known)) = timeout(CHECK_INTERVAL, known).await else { return };
        if let Some(port) = known.offers.iter().find_map(|offer| offer.ports.iter().next()) {
            self.connect_if_remote(&known, &OutboundRoute::new(service, port.key(), view));
        }
    }

    fn connect_if_remote(&self, view: &ServiceView, route: &OutboundRoute) {
        let nearest = self.picker.dialable(view, route);
        if nearest.first().is_some_and(|first| !self.pool.is_local(first.target)) {
            self.connect(nearest, route);
        }
    }

    fn connect(&self, mut nearest: Vec<OfferCandidate<'_>>, route: &OutboundRoute) {
        let Some(first) = nearest.first().copied() else { return };
        nearest.retain(|candidate| candidate.tier == first.tier);
        let pooled = self.pool.with_connections(nearest, TrafficClass::Small);
        match pooled.into_iter().find_map(|(_, peer)| peer) {
            Some(peer) => peer.keep_open(),
            None => self.pool.warm(DialPlan::new(&first, &route.service), TrafficClass::Small),
        }
    }
}
