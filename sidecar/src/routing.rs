//! Route tables for the application's requests and connections.
//!
//! Holds each service's compiled routes, subscriptions to their backends, per-rule state, and
//! inbound per-client rate limits. Rule semantics are in `causeway-policy`; retries are in
//! `outbound::http`.

mod backend_limits;
mod client_limits;
mod destination;
mod rule_state;
mod table;

pub(crate) use backend_limits::{
    BackendConnectionPermit, BackendLimitError, BackendOutcome, BackendPermit,
};
pub(crate) use client_limits::{
    ClientLimitError, ClientRateLimits, PortRateLimits, RateLimitExceeded,
};
pub(crate) use destination::{DialedAddress, OutboundRoute};
pub(crate) use rule_state::client_network;
pub(crate) use table::{PortRouteTable, RoutedRequest};

use crate::names::SubscribedService;
use causeway_control::RouteCache;
use causeway_model::{Defaults, ServiceName, VipName};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Subscribes to a service until the result is dropped.
pub(crate) type SubscribeFn = dyn Fn(&VipName) -> SubscribedService + Send + Sync;

/// The tables of one service by port.
type RouteTablesByPort = BTreeMap<u16, Arc<PortRouteTable>>;

/// The routes of the services that the application uses.
pub(crate) struct OutboundRouting {
    cached: watch::Receiver<Arc<RouteCache>>,
    defaults: watch::Receiver<Defaults>,
    subscribe: Box<SubscribeFn>,
    tables: Mutex<BTreeMap<ServiceName, RouteTablesByPort>>,
}

impl OutboundRouting {
    /// Follows `cached`, using `subscribe` for the routes' backends.
    pub(crate) fn new(
        cached: watch::Receiver<Arc<RouteCache>>,
        defaults: watch::Receiver<Defaults>,
        subscribe: Box<SubscribeFn>,
    ) -> Self {
        Self { cached, defaults, subscribe, tables: Mutex::default() }
    }

    /// The cluster's choice of default behavior.
    pub(crate) fn defaults(&self) -> Defaults {
        *self.defaults.borrow()
    }

    /// Subscribes to `service` in all clusters.
    pub(crate) fn subscribe(&self, service: &ServiceName) -> SubscribedService {
        (self.subscribe)(&VipName { service: service.clone(), cluster: None })
    }

    /// The routes that apply to `route`, if any. Must be called inside a runtime.
    pub(crate) fn table_for(&self, route: &OutboundRoute) -> Option<Arc<PortRouteTable>> {
        if route.is_direct() { None } else { self.table(&route.service, route.port.port) }
    }

    /// The routes for `port` of `service`, if any, compiled on first use. Must be called inside a
    /// runtime.
    pub(crate) fn table(&self, service: &ServiceName, port: u16) -> Option<Arc<PortRouteTable>> {
        self.cached.borrow().get(service)?;
        let mut tables = self.tables.lock();
        // read under the lock, or this worker could replace another's newer version
        let cached = Arc::clone(self.cached.borrow().get(service)?);
        let before = tables.get(service).and_then(|ports| ports.get(&port));
        if let Some(table) = before.filter(|table| table.is_compiled_from(&cached)) {
            return Some(Arc::clone(table));
        }
        let table = Arc::new(PortRouteTable::new(
            service,
            port,
            cached,
            before.map(AsRef::as_ref),
            &|name, _| (self.subscribe)(name),
        ));
        tables.entry(service.clone()).or_default().insert(port, Arc::clone(&table));
        Some(table)
    }

    /// Recompiles the tables on every change until `end`, so that new backends are subscribed
    /// before the next request. Run it on the data runtime.
    pub(crate) async fn follow(self: Arc<Self>, end: CancellationToken) {
        let mut cached = self.cached.clone();
        while let Some(Ok(())) = end.run_until_cancelled(cached.changed()).await {
            let now = Arc::clone(&cached.borrow_and_update());
            let used: Vec<(ServiceName, u16)> = {
                let mut tables = self.tables.lock();
                tables.retain(|service, _| now.get(service).is_some());
                tables
                    .iter()
                    .flat_map(|(service, ports)| ports.keys().map(|port| (service.clone(), *port)))
                    .collect()
            };
            for (service, port) in used {
                self.table(&service, port);
            }
        }
    }
}
