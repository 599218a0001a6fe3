//! Detects another cluster's gateway at this gateway's advertised addresses. This happens behind a
//! load balancer when a second replica starts with the first one's flags.

use causeway_identity::{BundleStore, ServerRule, client_config};
use causeway_model::{ClusterId, ClusterName, HostPort, NodeId, SpiffeId, TrustDomain};
use causeway_transport::{BootstrapEndpoint, TransportSettings, close_reason_text, resolve};
use causeway_wire::alpn;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

/// Overall timeout for resolving and probing.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A trust domain that no cluster uses. Verification always fails, and the error reveals the peer's
/// identity.
const UNUSED_TRUST_DOMAIN: &str = "nobody.invalid";

/// Another gateway that responds at an advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressOccupant {
    /// The address.
    pub addr: HostPort,
    /// Its claimed identity.
    pub id: SpiffeId,
}

/// Parameters for [`find_occupant`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct OccupantQuery<'a> {
    /// This gateway's advertised addresses.
    pub(crate) addrs: &'a [HostPort],
    /// Its listen addresses, which are not probed.
    pub(crate) listen: &'a [SocketAddr],
    /// Its trust domain, once it has one.
    pub(crate) own: Option<&'a TrustDomain>,
    pub(crate) settings: &'a TransportSettings,
}

/// The first gateway of another trust domain that responds.
pub(crate) async fn find_occupant(query: OccupantQuery<'_>) -> Option<AddressOccupant> {
    let mut probes: FuturesUnordered<_> =
        query.addrs.iter().map(|addr| probe_host(query, addr)).collect();
    let first = async {
        while let Some(result) = probes.next().await {
            if result.is_some() {
                return result;
            }
        }
        None
    };
    tokio::time::timeout(PROBE_TIMEOUT, first).await.ok().flatten()
}

async fn probe_host(query: OccupantQuery<'_>, addr: &HostPort) -> Option<AddressOccupant> {
    let resolved = resolve(addr)
        .await
        .inspect_err(|error| {
            tracing::debug!(%addr, %error, "cannot check who has an address");
        })
        .ok()?
        .into_iter();
    let others = resolved.filter(|addr| !is_own_socket(query.listen, *addr));
    let mut probes: FuturesUnordered<_> =
        others.map(|addr| probe_identity(addr, query.settings)).collect();
    while let Some(result) = probes.next().await {
        if let Some(id) = result.filter(|id| query.own != Some(id.trust_domain())) {
            return Some(AddressOccupant { addr: addr.clone(), id });
        }
    }
    None
}

/// Whether packets to `addr` reach one of the sockets in `listen`.
fn is_own_socket(listen: &[SocketAddr], addr: SocketAddr) -> bool {
    // Only local addresses can be bound.
    let is_local = || UdpSocket::bind((addr.ip(), 0)).is_ok();
    let same = |own: &SocketAddr| own.ip() == addr.ip() || own.ip().is_unspecified() && is_local();
    listen.iter().any(|own| own.port() == addr.port() && same(own))
}

/// The claimed identity of the gateway at `addr`. It cannot be verified without its root, so no
/// data is sent to it.
async fn probe_identity(addr: SocketAddr, settings: &TransportSettings) -> Option<SpiffeId> {
    let any: IpAddr = if addr.is_ipv4() { [0, 0, 0, 0].into() } else { [0u16; 8].into() };
    let endpoint = BootstrapEndpoint::bind(
        any,
        &TransportSettings { tcp_fallback: false, ..settings.clone() },
    )
    .inspect_err(|error| {
        tracing::debug!(%addr, %error, "cannot check who has an address");
    })
    .ok()?;
    let rule = ServerRule::GatewayOf(UNUSED_TRUST_DOMAIN.parse().ok()?);
    let tls = client_config(rule, &BundleStore::new(), None, alpn::RAFT).ok()?;
    // Gateways accept anonymous handshakes for any cluster id.
    let connecting =
        endpoint.connect(addr, ClusterId::from_hash(0), NodeId::ANY, tls, "gateway.mesh").ok()?;
    let refused = connecting.await.err()?;
    identity_in_error(&close_reason_text(&refused))
}

/// Extracts the SPIFFE ID from a certificate error.
fn identity_in_error(refusal: &str) -> Option<SpiffeId> {
    let from = refusal.find("spiffe://")?;
    let id = refusal[from..].split(|c: char| c.is_whitespace() || c == '"').next()?;
    id.parse().ok()
}

impl AddressOccupant {
    /// Whether it probably belongs to cluster `name`, with `trust_domain` if one was configured.
    /// Default trust domains start with the cluster name.
    pub fn belongs_to(&self, name: &ClusterName, trust_domain: Option<&TrustDomain>) -> bool {
        let theirs = self.id.trust_domain();
        let by_default = || {
            let rest = theirs.as_str().strip_prefix(name.as_str())?.strip_prefix('-')?;
            let hash = rest.strip_suffix(".mesh")?;
            Some(hash.len() == 12 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
        };
        trust_domain == Some(theirs) || by_default() == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_identified_by_its_trust_domain() {
        let at = |domain: &str| AddressOccupant {
            addr: "gw.example.org:7443".parse().unwrap(),
            id: SpiffeId::gateway(&domain.parse().unwrap(), NodeId(7)),
        };
        let iad = "iad".parse().unwrap();
        let chosen = "mesh.example.org".parse().unwrap();
        assert!(at("iad-0123456789ab.mesh").belongs_to(&iad, None));
        assert!(at("mesh.example.org").belongs_to(&iad, Some(&chosen)));
        for other in
            ["iad-2-0123456789ab.mesh", "phx-0123456789ab.mesh", "mesh.example.org", "iad.mesh"]
        {
            assert!(!at(other).belongs_to(&iad, None), "{other}");
        }
    }
}
