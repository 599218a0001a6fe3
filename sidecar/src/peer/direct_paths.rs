//! Direct paths to peers in the same cluster, which bypass gateways.
//!
//! Decides which connection's address to use for a peer, and which local addresses to advertise.
//! The overlay probes and uses the paths.

use causeway_model::{SpiffeId, WorkloadId};
use causeway_transport::{Connection, Overlay, Side, exporter, source_towards};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum number of direct addresses a sidecar advertises.
pub(crate) const MAX_DIRECT_ADDRS: usize = 8;
/// TLS exporter label from which both ends derive their probe key (RFC 8446 section 7.5).
const EXPORTER_LABEL: &[u8] = b"EXPORTER-causeway-direct";
/// How soon a client that is reported gone must respond. Usually it is dead, and its streams wait.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);
/// The interval and timeout of later checks. The client could not reconnect without gateways.
const RESPONSE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between the probes of one check.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// What one connection claims about its peer. The instance id of a *dialed* peer was verified by
/// gateway routing, but a client can claim any instance of its cluster.
#[derive(Clone)]
struct DirectClaim {
    connection: usize,
    /// The identity in the peer's certificate.
    identity: SpiffeId,
    /// This side dialed, so the instance id is verified.
    dialed: bool,
    /// The side with the lower instance id dialed. Both sides prefer that connection, so they use
    /// the same probe key when each has dialed the other.
    preferred: bool,
    /// The gateways have reported that the peer is gone.
    detached: bool,
    /// Whether its connection has closed.
    closing: bool,
    addr: SocketAddr,
    key: [u8; 32],
}

type DirectClaims = FxHashMap<WorkloadId, Vec<DirectClaim>>;

/// The conflict that rules out `addr` for `peer`, if any.
fn conflict(peer: WorkloadId, addr: SocketAddr, entries: &DirectClaims) -> Option<&'static str> {
    let list = entries.get(&peer)?;
    if list.windows(2).any(|two| two[0].identity != two[1].identity) {
        return Some("two identities claim the instance");
    }
    let others = entries.iter().filter(|(other, _)| **other != peer);
    let taken = others.flat_map(|(_, list)| list).any(|entry| entry.addr == addr);
    taken.then_some("another instance claims the address")
}

/// The direct addresses claimed over open connections.
#[derive(Clone)]
pub(crate) struct DirectPaths {
    own: WorkloadId,
    overlay: Overlay,
    entries: Arc<Mutex<DirectClaims>>,
}

impl DirectPaths {
    pub(crate) fn new(own: WorkloadId, overlay: Overlay) -> Self {
        Self { own, overlay, entries: Arc::default() }
    }

    /// The socket that uses the paths.
    pub(crate) fn overlay(&self) -> &Overlay {
        &self.overlay
    }

    /// Uses the first usable address in `addrs` for `peer` until the guard is dropped. If two
    /// identities claim one instance, or two instances one address, packets go through gateways.
    pub(crate) fn add(
        &self,
        peer: WorkloadId,
        identity: &SpiffeId,
        connection: &Connection,
        addrs: &[SocketAddr],
    ) -> Option<DirectPathGuard> {
        let addr = *addrs.iter().find(|addr| is_usable(**addr))?;
        let key = exporter(connection, EXPORTER_LABEL, b"")
            .inspect_err(|error| {
                tracing::debug!(%error, "no direct path: packets go through gateways");
            })
            .ok()?;
        tracing::debug!(%addr, "the peer has a direct address");
        let dialed = connection.side() == Side::Client;
        let client = if dialed { self.own } else { peer };
        let id = connection.stable_id();
        let identity = identity.clone();
        let preferred = client == self.own.min(peer);
        let entry = DirectClaim {
            connection: id,
            identity,
            dialed,
            preferred,
            detached: false,
            closing: false,
            addr,
            key,
        };
        let mut entries = self.entries.lock();
        entries.entry(peer).or_default().push(entry);
        if let Some(why) = conflict(peer, addr, &entries) {
            tracing::warn!(
                %peer, %addr, why,
                "conflicting claims for a direct address; sending through gateways"
            );
        }
        self.apply_all(addr, &entries);
        Some(DirectPathGuard { paths: self.clone(), peer, connection: id })
    }

    /// Whether `peer` can be reached directly, but not through a gateway.
    pub(crate) fn is_only_path_to(&self, peer: WorkloadId) -> bool {
        !self.overlay.has_live_gateway() && self.overlay.is_direct(peer)
    }

    /// If no gateway can carry the packet that closes the connection, the path outlives it briefly.
    fn remove(&self, peer: WorkloadId, connection: usize) {
        let mut is_needed = !self.overlay.has_live_gateway();
        for entry in self.entries.lock().get_mut(&peer).into_iter().flatten() {
            if entry.connection == connection {
                entry.closing = true;
                entry.preferred = false;
                is_needed |= entry.detached;
            }
        }
        let paths = self.clone();
        let remove =
            move || paths.retain(peer, |entry| !entry.closing || entry.connection != connection);
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) if is_needed => drop(runtime.spawn(async move {
                sleep(RESPONSE_CHECK_INTERVAL).await;
                remove();
            })),
            _ => remove(),
        }
    }

    /// Drops unverified claims to be `peer` after a failed dial: a false claim may be diverting its
    /// packets.
    pub(crate) fn drop_unverified(&self, peer: WorkloadId) {
        self.retain(peer, |entry| entry.dialed);
    }

    fn retain(&self, peer: WorkloadId, keep: impl Fn(&DirectClaim) -> bool) {
        let mut entries = self.entries.lock();
        let Some(list) = entries.get_mut(&peer) else { return };
        let gone: Vec<SocketAddr> =
            list.iter().filter(|entry| !keep(entry)).map(|entry| entry.addr).collect();
        list.retain(keep);
        if list.is_empty() {
            entries.remove(&peer);
        }
        self.apply(peer, &entries);
        for addr in gone {
            self.apply_all(addr, &entries);
        }
    }

    /// Re-evaluates every instance that claims `addr`.
    fn apply_all(&self, addr: SocketAddr, entries: &DirectClaims) {
        for (peer, _) in
            entries.iter().filter(|(_, list)| list.iter().any(|entry| entry.addr == addr))
        {
            self.apply(*peer, entries);
        }
    }

    fn apply(&self, peer: WorkloadId, entries: &DirectClaims) {
        let best =
            entries.get(&peer).and_then(|list| list.iter().max_by_key(|entry| entry.preferred));
        match best.filter(|entry| conflict(peer, entry.addr, entries).is_none()) {
            Some(entry) => self.overlay.set_direct(peer, entry.addr, entry.key),
            None => self.overlay.remove_direct(peer),
        }
        let keys = entries.get(&peer).into_iter().flatten().map(|entry| entry.key);
        self.overlay.set_accepted_keys(peer, keys.collect());
        let detached = entries.get(&peer).into_iter().flatten().any(|entry| entry.detached);
        self.overlay.set_detached(peer, detached);
    }
}

/// Keeps a direct address in use.
pub(crate) struct DirectPathGuard {
    paths: DirectPaths,
    peer: WorkloadId,
    connection: usize,
}

impl DirectPathGuard {
    /// Resolves when `connection` should close, given that the gateways report its peer as gone.
    ///
    /// A client may only have lost its gateways, so it is served while it responds directly. A
    /// server without gateways would miss changes to its policies, so it is not used any more.
    pub(crate) async fn confirm_gone(&self, connection: &Connection) {
        if connection.side() == Side::Client {
            return;
        }
        self.set_detached();
        let mut limit = FIRST_RESPONSE_TIMEOUT;
        while self.responds(connection, limit).await {
            limit = RESPONSE_TIMEOUT;
            sleep(RESPONSE_CHECK_INTERVAL).await;
        }
    }

    fn set_detached(&self) {
        let mut entries = self.paths.entries.lock();
        for entry in entries.get_mut(&self.peer).into_iter().flatten() {
            entry.detached |= entry.connection == self.connection;
        }
        self.paths.apply(self.peer, &entries);
    }

    /// Whether the peer has a direct path, and sends a probe reply or a packet within `limit`.
    async fn responds(&self, connection: &Connection, limit: Duration) -> bool {
        let probe = || {
            Some((self.paths.overlay.probe_direct(self.peer)?, connection.stats().udp_rx.datagrams))
        };
        let Some(before) = probe() else { return false };
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            sleep(PROBE_INTERVAL).await;
            if probe().is_some_and(|now| now != before) {
                return true;
            }
        }
        false
    }
}

impl Drop for DirectPathGuard {
    fn drop(&mut self) {
        self.paths.remove(self.peer, self.connection);
    }
}

fn is_usable(addr: SocketAddr) -> bool {
    addr.port() != 0 && !addr.ip().is_unspecified() && !addr.ip().is_multicast()
}

/// The addresses at which peers can reach an overlay socket bound to `bound`. For a wildcard bind,
/// these are the source addresses for `towards` and for the default routes.
pub(crate) fn own_addresses(bound: SocketAddr, towards: &[SocketAddr]) -> Vec<SocketAddr> {
    if !bound.ip().is_unspecified() {
        return vec![bound];
    }
    // documentation addresses: nothing is sent, they only select a route
    let routes = [
        IpAddr::from(Ipv4Addr::new(192, 0, 2, 1)),
        Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
    ];
    let targets = towards.iter().copied().chain(routes.map(|ip| SocketAddr::new(ip, 9)));
    let mut found: Vec<SocketAddr> = Vec::new();
    for target in targets.filter(|target| bound.is_ipv6() || target.is_ipv4()) {
        if let Some(ip) = source_towards(target) {
            let addr = SocketAddr::new(ip, bound.port());
            if !found.contains(&addr) && found.len() < MAX_DIRECT_ADDRS {
                found.push(addr);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(account: &str, addr: &str) -> DirectClaim {
        let identity = format!("spiffe://iad.mesh/ns/shop/sa/{account}").parse().unwrap();
        let addr = addr.parse().unwrap();
        DirectClaim {
            connection: 1,
            identity,
            dialed: false,
            preferred: true,
            detached: false,
            closing: false,
            addr,
            key: [0; 32],
        }
    }

    #[test]
    fn neither_an_instance_nor_an_address_can_be_taken_over() {
        let peer = WorkloadId(1);
        let other = WorkloadId(2);
        let mut entries = DirectClaims::default();
        let honest = entry("pay", "10.0.0.1:7444");
        entries.insert(peer, vec![honest.clone(), honest.clone()]);
        assert_eq!(conflict(peer, honest.addr, &entries), None);
        entries.insert(other, vec![entry("pay", "10.0.0.1:7444")]);
        assert_eq!(
            conflict(peer, honest.addr, &entries),
            Some("another instance claims the address")
        );
        assert_eq!(
            conflict(other, honest.addr, &entries),
            Some("another instance claims the address")
        );
        entries.remove(&other);
        entries.insert(peer, vec![honest.clone(), entry("mallory", "10.0.0.2:7444")]);
        assert_eq!(
            conflict(peer, honest.addr, &entries),
            Some("two identities claim the instance")
        );
    }

    #[test]
    fn a_specific_bound_address_is_advertised_unchanged() {
        let bound: SocketAddr = "127.0.0.1:7444".parse().unwrap();
        assert_eq!(own_addresses(bound, &[]), [bound]);
    }

    #[test]
    fn a_wildcard_bind_advertises_the_address_toward_the_gateway_first() {
        let found =
            own_addresses("0.0.0.0:7444".parse().unwrap(), &["127.0.0.9:7443".parse().unwrap()]);
        assert_eq!(found[0], "127.0.0.1:7444".parse().unwrap());
        assert!(found.iter().all(|addr| addr.is_ipv4() && is_usable(*addr)));
    }
}
