//! What gateways say about the platform's addresses and about this workload's place in it.
//!
//! Everything stays in use when the gateways are lost.

mod gateway_values;
mod queries;
mod summaries;

pub use queries::AddressWatch;
pub use summaries::AddressStatus;

use super::subscriptions::ServiceCache;
use crate::store::Delivery;
use crate::sync::send_if_changed;
use causeway_model::{NodeId, ServiceName};
use causeway_wire::addresses::{
    AddressAnswer, AddressIs, AddressQuery, AddressSummary, BalancingRules, Placement,
    RestrictedUdp, ServiceBalancing, SummaryUpdate, WatchAddresses,
};
use causeway_wire::control::ADDRESSES;
use parking_lot::Mutex;
use queries::AddressQueries;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;
use summaries::GatewaySummaries;
use tokio::sync::watch;

/// The balancing rules of the services that have any.
pub type BalancingWatch = watch::Receiver<BTreeMap<ServiceName, BalancingRules>>;

/// What is known about this workload's place in the platform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementStatus {
    /// No gateway has reported it yet.
    Pending,
    /// The gateways are from a release that does not report it.
    Unsupported,
    /// The latest report.
    Known(Placement),
}

/// The cached answers of all gateways.
#[derive(Debug)]
pub struct AddressCache {
    services: Arc<ServiceCache>,
    summaries: watch::Sender<GatewaySummaries>,
    closed: watch::Sender<BTreeSet<IpAddr>>,
    closed_sockets: watch::Sender<Option<BTreeSet<SocketAddr>>>,
    restricted_udp: watch::Sender<RestrictedUdp>,
    queries: Mutex<AddressQueries>,
    /// Signals that the set of queries changed.
    queries_changed: watch::Sender<()>,
    placement: watch::Receiver<PlacementStatus>,
    balancing: watch::Sender<BTreeMap<ServiceName, BalancingRules>>,
    /// Saved again until a gateway sends something newer.
    restored: Option<AddressSummary>,
}

impl AddressCache {
    pub(super) fn new(
        restored: Option<AddressSummary>,
        placement: watch::Receiver<PlacementStatus>,
        services: Arc<ServiceCache>,
    ) -> Self {
        Self {
            services,
            summaries: watch::Sender::default(),
            closed: watch::Sender::default(),
            closed_sockets: watch::Sender::default(),
            restricted_udp: watch::Sender::default(),
            queries: Mutex::default(),
            queries_changed: watch::Sender::default(),
            placement,
            balancing: watch::Sender::default(),
            restored,
        }
    }

    /// Whether connections to `addr` must be looked up. Waits until a gateway has said so once.
    pub async fn status(&self, addr: SocketAddr) -> AddressStatus {
        let mut summaries = self.summaries.subscribe();
        loop {
            if let Some(status) = summaries.borrow_and_update().status(addr) {
                return status;
            }
            // `self` owns the sender
            let _ = summaries.changed().await;
        }
    }

    /// Waits until the status of `addr` is not [`AddressStatus::Vacant`]. Returns at once if a
    /// gateway has confirmed that it is a host outside the mesh.
    pub async fn wait_listed(&self, addr: SocketAddr) {
        if !self.queries.lock().keep_if_host(&AddressQuery::Destination(addr)) {
            let is_listed =
                |all: &GatewaySummaries| all.status(addr) != Some(AddressStatus::Vacant);
            drop(self.summaries.subscribe().wait_for(is_listed).await);
        }
    }

    /// Follows the answer to `query`. `None` if too many queries are in use.
    pub fn watch(&self, query: AddressQuery) -> Option<AddressWatch> {
        let mut queries = self.queries.lock();
        let now = Instant::now();
        queries.find(&query, now).or_else(|| {
            let added = queries.add(query, now);
            self.queries_changed.send_replace(());
            added
        })
    }

    /// Follows the answer about `addr`, once it is reliable. `None` if too many queries are in use.
    pub async fn destination(&self, addr: SocketAddr) -> Option<AddressWatch> {
        let mut changes = self.summaries.subscribe();
        let answer = self.watch(AddressQuery::Destination(addr))?;
        while !self.is_reliable(addr, &answer) {
            // `self` owns the sender
            let _ = changes.changed().await;
        }
        let is_vacant = self.summaries.borrow().status(addr) == Some(AddressStatus::Vacant);
        if is_vacant {
            self.queries.lock().mark_host(&AddressQuery::Destination(addr));
        }
        Some(answer)
    }

    /// A lagging gateway says that a new address is outside the mesh, and may answer first.
    fn is_reliable(&self, addr: SocketAddr, answer: &AddressWatch) -> bool {
        let is_outside = answer.borrow().as_deref().map(|known| *known == AddressAnswer::Outside);
        is_outside.is_some_and(|is_outside| {
            !is_outside || {
                let listing = self.summaries.borrow().gateways_with(addr);
                self.queries.lock().is_answered_by(&AddressQuery::Destination(addr), &listing)
            }
        })
    }

    /// The addresses of services without endpoints. Empty without gateways, because nobody would
    /// report new endpoints.
    pub fn closed(&self) -> watch::Receiver<BTreeSet<IpAddr>> {
        self.closed.subscribe()
    }

    /// The ports of instances at which connections are refused. `None` without gateways.
    pub fn closed_sockets(&self) -> watch::Receiver<Option<BTreeSet<SocketAddr>>> {
        self.closed_sockets.subscribe()
    }

    /// The destinations whose datagrams must go through the mesh.
    pub fn restricted_udp(&self) -> watch::Receiver<RestrictedUdp> {
        self.restricted_udp.subscribe()
    }

    fn publish_closed(&self) {
        let summaries = self.summaries.borrow();
        send_if_changed(&self.closed, summaries.closed());
        send_if_changed(&self.closed_sockets, summaries.closed_sockets());
        send_if_changed(&self.restricted_udp, summaries.restricted_udp());
    }

    /// What the platform says about this workload.
    pub fn placement(&self) -> watch::Receiver<PlacementStatus> {
        let mut placement = self.placement.clone();
        placement.mark_unchanged();
        placement
    }

    /// The platform's rules for the subscribed services.
    pub fn balancing(&self) -> BalancingWatch {
        self.balancing.subscribe()
    }

    pub(super) fn queries_changed(&self) -> watch::Receiver<()> {
        self.queries_changed.subscribe()
    }

    /// The messages for a gateway that watches the queries in `sent`.
    pub(super) fn query_changes(&self, sent: &mut BTreeSet<u64>) -> Vec<WatchAddresses> {
        self.queries.lock().changes(sent)
    }

    pub(super) fn on_session_opened(&self, node: NodeId, protocol: u16) {
        self.summaries.send_modify(|all| all.open(node, protocol >= ADDRESSES));
        self.publish_closed();
    }

    pub(super) fn on_session_closed(&self, node: NodeId, now: Instant) {
        self.summaries.send_modify(|all| all.close(node));
        self.publish_closed();
        self.queries.lock().remove_gateway(node, now, &self.services);
    }

    /// Whether all gateways are from a release that does not resolve addresses.
    pub(super) fn is_unsupported(&self) -> bool {
        self.summaries.borrow().is_unsupported()
    }

    /// Returns whether the update was valid.
    pub(super) fn update_summary(&self, node: NodeId, update: SummaryUpdate) -> bool {
        let mut is_valid = false;
        self.summaries.send_modify(|all| is_valid = all.apply(node, update));
        self.publish_closed();
        is_valid
    }

    pub(super) fn update_answer(&self, delivery: Delivery, answer: AddressIs, now: Instant) {
        self.queries.lock().insert(delivery, answer, now, &self.services);
        // wakes `destination`
        self.summaries.send_modify(|_| {});
    }

    /// Gives up answers whose revision no gateway has reached within the grace period.
    pub(super) fn expire_answers(&self, now: Instant) {
        self.queries.lock().expire_answers(now, &self.services);
    }

    pub(super) fn update_balancing(&self, ServiceBalancing { service, rules }: ServiceBalancing) {
        if self.services.contains(&service) {
            self.balancing.send_modify(|all| all.extend([(service, rules)]));
        }
    }

    /// Returns the summary to save, and drops what is no longer used.
    pub(super) fn snapshot(&self, now: Instant) -> Option<AddressSummary> {
        if self.queries.lock().expire(now) {
            self.queries_changed.send_replace(());
        }
        self.balancing.send_modify(|all| all.retain(|name, _| self.services.contains(name)));
        self.summaries.borrow().latest().or(self.restored.as_ref()).cloned()
    }
}

#[cfg(test)]
mod tests;
