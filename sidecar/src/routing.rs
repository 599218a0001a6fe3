//! Routes: what becomes of the requests and connections of this sidecar's application.
//!
//! Owns the compiled routes of each service that has any, the services that they lead to, and what is remembered of each rule between
//! requests; and, for requests of others to this workload, how many each client may make. What a rule means is `causeway-policy`'s, how a
//! request is tried the outbound side's.

mod backend_limits;
mod client_limits;
mod rule_state;
mod table;

pub(crate) use backend_limits::{BackendConnectionPermit, BackendLimitError, BackendOutcome, BackendPermit};
pub(crate) use client_limits::{ClientLimitError, ClientRateLimits, RateLimitExceeded};
pub(crate) use table::{PortRouteTable, RoutedRequest};

use crate::names::SubscribedService;
use causeway_control::RouteCache;
use causeway_model::{ServiceName, VipName};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;

/// Uses a service until what is returned is dropped.
pub(crate) type SubscribeFn = dyn Fn(&VipName) -> SubscribedService + Send + Sync;

/// How many copies of requests may be under way; what is more is not copied.
const MAX_MIRRORS: usize = 1000;

/// The tables of one service by port.
type RouteTablesByPort = BTreeMap<u16, Arc<PortRouteTable>>;

/// The routes of the services that the application uses.
pub(crate) struct OutboundRouting {
    known: watch::Receiver<Arc<RouteCache>>,
    subscribe: Box<SubscribeFn>,
    tables: Mutex<BTreeMap<ServiceName, RouteTablesByPort>>,
    mirror_permits: Arc<Semaphore>,
}

impl OutboundRouting {
    /// Follows `known`. Services that routes lead to are used by `subscribe`.
    pub(crate) fn new(known: watch::Receiver<Arc<RouteCache>>, subscribe: Box<SubscribeFn>) -> Self {
        Self {
            known,
            subscribe,
            tables: Mutex::default(),
            mirror_permits: Arc::new(Semaphore::new(MAX_MIRRORS)),
        }
    }

    fn tables(&self) -> MutexGuard<'_, BTreeMap<ServiceName, RouteTablesByPort>> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The routes for `port` of `service`, if it has any. They are compiled at their first use. Call it on a runtime.
    pub(crate) fn table(&self, service: &ServiceName, port: u16) -> Option<Arc<PortRouteTable>> {
        let known = Arc::clone(self.known.borrow().get(service)?);
        let mut tables = self.tables();
        let before = tables.get(service).and_then(|ports| ports.get(&port));
        if let Some(table) = before.filter(|table| table.is_compiled_from(&known)) {
            return Some(Arc::clone(table));
        }
        let table =
            Arc::new(PortRouteTable::new((service, port), known, before.map(AsRef::as_ref), &self.subscribe));
        tables.entry(service.clone()).or_default().insert(port, Arc::clone(&table));
        Some(table)
    }

    /// Room for another copy of a request, if there is any.
    pub(crate) fn try_acquire_mirror(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.mirror_permits).try_acquire_owned().ok()
    }

    /// Keeps the tables up to date, so that a request after a change finds the services that it leads to. Run it on the runtime of the
    /// requests; it ends when `end` is cancelled.
    pub(crate) async fn follow(self: Arc<Self>, end: CancellationToken) {
        let mut known = self.known.clone();
        while let Some(Ok(())) = end.run_until_cancelled(known.changed()).await {
            let now = Arc::clone(&known.borrow_and_update());
            let used: Vec<(ServiceName, u16)> = {
                let mut tables = self.tables();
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
