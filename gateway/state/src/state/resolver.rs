//! Resolves and caches the DNS names of other gateways.
//!
//! Cache lookups never block. A missing or expired name is resolved in its own task, and the tables
//! are rebuilt if the result changes. If resolution fails, the last result is kept.

use causeway_model::{Backoff, GatewayFacts, HostPort};
use causeway_runtime::Tasks;
use causeway_transport::tunnel::resolve_gateway;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of cached names.
const MAX_NAMES: usize = 16_384;
/// Refresh interval for the name of a responsive gateway.
pub(super) const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
/// Refresh intervals for an unresponsive gateway, which may return at another address.
const UNRESPONSIVE_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(250), Duration::from_secs(4));

/// Whether a gateway responds to probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GatewayReachability {
    Responsive,
    Unresponsive,
}

/// Cached addresses by name. Clones share the cache.
#[derive(Clone)]
pub(super) struct GatewayNameCache {
    names: Arc<Mutex<FxHashMap<String, CachedGatewayName>>>,
    tasks: Tasks,
    /// Signaled when a result changes.
    changed: Arc<Notify>,
}

#[derive(Default)]
struct CachedGatewayName {
    addrs: Vec<SocketAddr>,
    last_query: Option<Instant>,
    /// Number of queries since the gateway became unresponsive.
    unresponsive_queries: u32,
    /// Whether the last query failed.
    failed: bool,
}

impl CachedGatewayName {
    /// Returns whether a query is due, and if so marks it as sent.
    fn take_due(&mut self, now: Instant, reachability: GatewayReachability) -> bool {
        if reachability == GatewayReachability::Responsive {
            self.unresponsive_queries = 0;
        }
        let wait = match reachability {
            GatewayReachability::Responsive => RESOLVE_INTERVAL,
            GatewayReachability::Unresponsive => {
                UNRESPONSIVE_BACKOFF.delay_after(self.unresponsive_queries)
            }
        };
        let due = self.last_query.is_none_or(|at| now.saturating_duration_since(at) >= wait);
        if due {
            self.last_query = Some(now);
            self.unresponsive_queries = self
                .unresponsive_queries
                .saturating_add(u32::from(reachability == GatewayReachability::Unresponsive));
        }
        due
    }
}

impl GatewayNameCache {
    pub(super) fn new(tasks: Tasks, changed: Arc<Notify>) -> Self {
        Self { names: Arc::default(), tasks, changed }
    }

    /// Whether no name has been looked up yet.
    pub(super) fn is_empty(&self) -> bool {
        self.names.lock().is_empty()
    }

    /// The cached socket addresses for `addrs`, in order.
    pub(super) fn lookup_all(
        &self,

        addrs: &[HostPort],
        reachability: GatewayReachability,
    ) -> Vec<SocketAddr> {
        let cached = |addr: &HostPort| {
            addr.socket_addr().map_or_else(|| self.lookup(addr, reachability), |addr| vec![addr])
        };
        addrs.iter().flat_map(cached).collect()
    }

    fn lookup(&self, addr: &HostPort, reachability: GatewayReachability) -> Vec<SocketAddr> {
        let mut names = self.names.lock();
        if names.len() >= MAX_NAMES && !names.contains_key(&addr.to_string()) {
            return Vec::new();
        }
        let cached = names.entry(addr.to_string()).or_default();
        if cached.take_due(Instant::now(), reachability) {
            self.tasks.spawn(format!("resolve {addr}"), self.clone().refresh(addr.clone()));
        }
        cached.addrs.clone()
    }

    async fn refresh(self, addr: HostPort) {
        let stop = self.tasks.token();
        let answer = tokio::select! {
            answer = resolve(&addr) => answer,
            () = stop.cancelled() => return,
        };
        let mut names = self.names.lock();
        let cached = names.entry(addr.to_string()).or_default();
        let failed_before = std::mem::replace(&mut cached.failed, answer.is_err());
        match answer {
            Ok(found) if cached.addrs != found => {
                cached.addrs = found;
                self.changed.notify_one();
            }
            Err(cause) if !failed_before => warn_unresolved(&addr, &cause),
            Ok(_) | Err(_) => {}
        }
    }
}

/// Resolves `addr` and sorts the result, so that round-robin DNS does not look like a change.
async fn resolve(addr: &HostPort) -> Result<Vec<SocketAddr>, String> {
    match tokio::time::timeout(RESOLVE_TIMEOUT, resolve_gateway(addr)).await {
        Ok(Ok(addrs)) if addrs.is_empty() => Err("the name has no address".to_owned()),
        Ok(Ok(mut addrs)) => {
            addrs.sort_unstable();
            addrs.dedup();
            Ok(addrs)
        }
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => {
            Err(format!("the name server did not respond within {} s", RESOLVE_TIMEOUT.as_secs()))
        }
    }
}

fn warn_unresolved(addr: &HostPort, cause: &str) {
    tracing::warn!(address = %addr, cause, error = cause, "cannot resolve a gateway address");
}

async fn resolve_all(addrs: &[HostPort]) -> Vec<SocketAddr> {
    let mut all = Vec::new();
    for addr in addrs {
        match addr.socket_addr() {
            Some(addr) => all.push(addr),
            None => match resolve(addr).await {
                Ok(found) => all.extend(found),
                Err(cause) => warn_unresolved(addr, &cause),
            },
        }
    }
    all
}

/// Resolves the addresses of a gateway of this cluster.
pub async fn cluster_addrs(gateway: &GatewayFacts) -> Vec<SocketAddr> {
    resolve_all(&gateway.cluster_addrs).await
}

/// Resolves the addresses of a gateway of a linked cluster.
pub async fn link_addrs(gateway: &GatewayFacts) -> Vec<SocketAddr> {
    resolve_all(&gateway.link_addrs).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_an_unresponsive_gateway_is_resolved_with_backoff() {
        let start = Instant::now();
        let mut cached = CachedGatewayName::default();
        let mut asked = |reachability: GatewayReachability, from: u64, to: u64| {
            let times = (from..to).step_by(50);
            let due = |at: &u64| cached.take_due(start + Duration::from_millis(*at), reachability);
            times.filter(due).collect::<Vec<u64>>()
        };
        assert_eq!(asked(GatewayReachability::Responsive, 0, 20_000), [0]);
        assert_eq!(
            asked(GatewayReachability::Unresponsive, 20_000, 32_000),
            [20_000, 20_500, 21_500, 23_500, 27_500, 31_500]
        );
        assert_eq!(asked(GatewayReachability::Responsive, 32_000, 70_000), [61_500]);
        assert_eq!(asked(GatewayReachability::Unresponsive, 70_000, 71_000), [70_000, 70_500]);
    }
}
