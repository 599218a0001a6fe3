//! Maps the host names at one address to services.

use super::tls::ListenerTls;
use crate::config::IngressProtocol;
use crate::routing::{OutboundRoute, PortRouteTable};
use causeway_identity::ClientAuthorities;
use causeway_model::ServiceName;
use causeway_model::route::HostPattern;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The longest DNS name.
const MAX_HOST_LEN: usize = 253;

/// Where the traffic for a host goes.
#[derive(Clone)]
pub(crate) struct HostTarget {
    pub(crate) protocol: IngressProtocol,
    pub(crate) route: OutboundRoute,
    /// Set if a controller has configured the host.
    pub(crate) assigned: Option<Arc<AssignedRoutes>>,
}

/// The routes and certificates of a listener that a controller has configured.
pub(crate) struct AssignedRoutes {
    /// `None` if it has no routes.
    pub(crate) table: Option<Arc<PortRouteTable>>,
    pub(crate) tls: Option<Arc<ListenerTls>>,
    /// Who may call, also while it has no certificate of its own.
    pub(super) clients: Option<Arc<ClientAuthorities>>,
    pub(super) http2_backends: Arc<BTreeSet<(ServiceName, u16)>>,
}

impl AssignedRoutes {
    pub(crate) fn expects_http2(&self, backend: &OutboundRoute) -> bool {
        self.http2_backends.contains(&(backend.service.clone(), backend.port.port))
    }
}

/// The keys are names, wildcards without their `*`, and the empty name for all other hosts.
pub(crate) struct HostTable<T>(HashMap<String, T>);

impl<T> HostTable<T> {
    pub(crate) fn new<'a>(entries: impl Iterator<Item = (Option<&'a HostPattern>, T)>) -> Self {
        let key = |host: &HostPattern| host.as_str().trim_start_matches('*').to_owned();
        Self(entries.map(|(host, target)| (host.map(key).unwrap_or_default(), target)).collect())
    }

    /// The most specific entry for `host`.
    pub(crate) fn find(&self, host: &str) -> Option<&T> {
        let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        let host = if host.len() > MAX_HOST_LEN || host.starts_with('.') { "" } else { &host };
        let suffixes = host.match_indices('.').map(|(at, _)| &host[at..]);
        [host].into_iter().chain(suffixes).chain([""]).find_map(|key| self.0.get(key))
    }

    pub(crate) fn targets(&self) -> impl Iterator<Item = &T> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_entry_wins() {
        let patterns = ["a.b.c", "*.b.c", "*.c"].map(|text| text.parse::<HostPattern>().unwrap());
        let table = HostTable::new(patterns.iter().map(Some).chain([None]).zip(0..));
        let hosts = ["a.b.c", "A.b.C.", "x.a.b.c", "b.c", "xb.c", "c", ".c", "", "[::1]"];
        assert_eq!(hosts.map(|host| *table.find(host).unwrap()), [0, 0, 1, 2, 2, 3, 3, 3, 3]);
    }
}
