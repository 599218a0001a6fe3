//! Captures the datagrams to ClusterIPs whose access policies need the caller's identity.

use causeway_capture::{CapturedUdp, CapturedUdpSockets};
use causeway_model::ServiceName;
use causeway_wire::addresses::RestrictedUdp;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use tokio::sync::watch;

/// The sidecar's DNS server has these datagrams already.
const DNS_PORT: u16 = 53;

/// What the application has addressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UdpDestination {
    pub(super) addr: SocketAddr,
    pub(super) service: ServiceName,
}

/// The captured destinations, by the alias under which their datagrams arrive.
#[derive(Debug, Default)]
pub(crate) struct UdpAliasTable(Mutex<BTreeMap<SocketAddr, UdpDestination>>);

impl UdpAliasTable {
    pub(super) fn find(&self, alias: SocketAddr) -> Option<UdpDestination> {
        self.0.lock().get(&alias).cloned()
    }

    /// Keeps the aliases and the kernel's set in step with `restricted`.
    pub(crate) async fn follow(
        &self,
        mut restricted: watch::Receiver<RestrictedUdp>,
        mut kernel: CapturedUdpSockets,
    ) {
        restricted.mark_changed();
        while restricted.changed().await.is_ok() {
            let now = by_alias(&restricted.borrow_and_update());
            let wanted: BTreeSet<_> = now.values().map(|one| CapturedUdp(one.addr)).collect();
            *self.0.lock() = now;
            if let Err(error) = kernel.set(&wanted) {
                tracing::warn!(
                    %error,
                    "cannot update the capture rules: UDP ports with an access policy may refuse \
                     this workload; restart the sidecar"
                );
            }
        }
    }
}

/// Leaves out destinations that share an alias, whose datagrams could reach the wrong service.
fn by_alias(restricted: &RestrictedUdp) -> BTreeMap<SocketAddr, UdpDestination> {
    let mut found = BTreeMap::new();
    let mut ambiguous = BTreeSet::new();
    for (&addr, service) in restricted.iter().filter(|(addr, _)| addr.port() != DNS_PORT) {
        let alias = CapturedUdp(addr).alias();
        if found.insert(alias, UdpDestination { addr, service: service.clone() }).is_some() {
            ambiguous.insert(alias);
        }
    }
    found.retain(|alias, _| !ambiguous.contains(alias));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_and_ambiguous_destinations_are_not_captured() {
        let all = ["10.96.0.7:70", "11.96.0.7:70", "10.96.0.7:71", "10.96.0.7:53"];
        let restricted = all.map(|addr| (addr.parse().unwrap(), "a.b".parse().unwrap())).into();
        let found = by_alias(&restricted);
        let found: Vec<_> = found.iter().map(|(at, to)| format!("{at} {}", to.addr)).collect();
        assert_eq!(found, ["127.96.0.7:71 10.96.0.7:71"]);
    }
}
