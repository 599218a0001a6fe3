//! Connects to any gateway from a list of addresses.

use causeway_identity::{
    BundleStore, IdentityError, ServerRule, SvidSource, VerifyError, reporting_client_config,
};
use causeway_model::{ClusterId, GatewayFacts, GatewayRole, HostPort, NodeId};
use causeway_transport::tunnel::resolve_gateway;
use causeway_transport::{
    BootstrapEndpoint, Connection, HandshakeAttemptError, is_refused_handshake, race_targets,
};
use causeway_wire::alpn;
use causeway_wire::join_token::ClusterPin;
use std::net::SocketAddr;
use std::time::Duration;

/// Timeout for one handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for one DNS lookup.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before the next address is tried in parallel.
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);
/// Maximum number of addresses tried in one round.
const MAX_DIAL_ADDRESSES: usize = 64;

/// An address to dial.
struct DialTarget {
    /// The address, formatted for messages.
    peer: String,
    addr: SocketAddr,
}

/// A connection to a gateway.
pub(super) struct DialedGateway {
    pub(super) connection: Connection,
    /// The address, formatted for messages.
    pub(super) peer: String,
    pub(super) addr: SocketAddr,
}

/// Addresses where a request failed after the handshake, most recent last. They are tried last: an
/// overloaded gateway only refuses after the handshake, and another one may have capacity.
#[derive(Debug, Default)]
pub(super) struct FailedAddresses(Vec<SocketAddr>);

impl FailedAddresses {
    pub(super) fn record(&mut self, addr: SocketAddr) {
        self.remove(addr);
        if self.0.len() == MAX_DIAL_ADDRESSES {
            self.0.remove(0);
        }
        self.0.push(addr);
    }

    pub(super) fn remove(&mut self, addr: SocketAddr) {
        self.0.retain(|other| *other != addr);
    }

    /// Sort key: addresses without a failure come first, then the oldest failures.
    fn rank(&self, addr: SocketAddr) -> usize {
        self.0.iter().position(|other| *other == addr).map_or(0, |at| at + 1)
    }
}

/// The failure cause for each address.
#[derive(Debug, Default)]
pub(super) struct DialFailures {
    causes: Vec<(String, String)>,
    /// The causes of those that failed because their certificate was refused.
    refusals: Vec<VerifyError>,
    /// Whether a gateway is shedding new connections.
    pub(super) is_overloaded: bool,
}

impl DialFailures {
    /// Whether every address presented a certificate from a root other than the pinned one.
    pub(super) fn is_wrong_root(&self) -> bool {
        self.are_all_refused(|error| matches!(error, VerifyError::WrongFingerprint { .. }))
    }

    /// Whether every address presented a certificate from a trust domain other than the pinned one.
    pub(super) fn is_wrong_domain(&self) -> bool {
        self.are_all_refused(|error| matches!(error, VerifyError::WrongIdentity { .. }))
    }

    fn are_all_refused(&self, has_cause: fn(&VerifyError) -> bool) -> bool {
        !self.causes.is_empty()
            && self.refusals.len() == self.causes.len()
            && self.refusals.iter().all(has_cause)
    }
}

impl std::fmt::Display for DialFailures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (n, (address, cause)) in self.causes.iter().enumerate() {
            write!(f, "{}{address}: {cause}", if n == 0 { "" } else { "; " })?;
        }
        Ok(())
    }
}

/// The addresses of the known gateways, then those in the credential, without duplicates.
/// Forwarders are skipped because they do not serve the control protocol.
pub(crate) fn hosts(gateways: &[GatewayFacts], pin: Option<&ClusterPin>) -> Vec<HostPort> {
    let known = gateways.iter().filter(|gateway| gateway.role == GatewayRole::Gateway);
    let known = known.flat_map(|gateway| &gateway.cluster_addrs);
    let from_pin = pin.into_iter().flat_map(|pin| &pin.gateways);
    let mut hosts: Vec<HostPort> = Vec::new();
    for host in known.chain(from_pin) {
        if !hosts.contains(host) && hosts.len() < MAX_DIAL_ADDRESSES {
            hosts.push(host.clone());
        }
    }
    hosts
}

/// TLS authentication for one dial round.
pub(super) struct DialAuth<'a> {
    pub(super) rule: ServerRule,
    pub(super) bundles: &'a BundleStore,
    pub(super) svid: Option<&'a SvidSource>,
}

/// Connects to the first of `hosts` that completes a handshake. Addresses in `failed_addrs` are
/// tried last.
pub(super) async fn connect_any(
    endpoint: &BootstrapEndpoint,
    cluster: ClusterId,
    hosts: &[HostPort],
    failed_addrs: &FailedAddresses,
    auth: DialAuth<'_>,
) -> Result<Result<DialedGateway, DialFailures>, IdentityError> {
    let DialAuth { rule, bundles, svid } = auth;
    let (refused, refusals) = std::sync::mpsc::sync_channel(MAX_DIAL_ADDRESSES);
    let tls = reporting_client_config(rule, bundles, svid, alpn::CTL, Some(refused))?;
    let (mut targets, mut failed) = resolve_all(endpoint, hosts).await;
    targets.sort_by_key(|target| failed_addrs.rank(target.addr));
    targets.truncate(MAX_DIAL_ADDRESSES);
    let connect = |target: &DialTarget| {
        endpoint.connect(target.addr, cluster, NodeId::ANY, tls.clone(), "gateway")
    };
    Ok(match race_targets(targets, ATTEMPT_DELAY, CONNECT_TIMEOUT, connect).await {
        Ok((DialTarget { peer, addr }, connection)) => Ok(DialedGateway { connection, peer, addr }),
        Err(causes) => {
            failed.is_overloaded = causes.iter().any(|(_, cause)| {
                matches!(cause, HandshakeAttemptError::Closed(error) if is_refused_handshake(error))
            });
            let causes = causes.into_iter().map(|(target, cause)| (target.peer, cause.to_string()));
            failed.causes.extend(causes);
            failed.refusals.extend(refusals.try_iter());
            Err(failed)
        }
    })
}

/// Resolves `hosts` in order. Also returns the hosts that did not resolve.
async fn resolve_all(
    endpoint: &BootstrapEndpoint,
    hosts: &[HostPort],
) -> (Vec<DialTarget>, DialFailures) {
    let mut targets = Vec::new();
    let mut failed = DialFailures::default();
    for host in hosts {
        let resolved = match host.socket_addr() {
            Some(addr) => Ok(vec![addr]),
            None => match tokio::time::timeout(RESOLVE_TIMEOUT, resolve_gateway(host)).await {
                Ok(resolved) => resolved.map_err(|error| error.to_string()),
                Err(_) => Err(format!("cannot resolve {host} within {RESOLVE_TIMEOUT:?}")),
            },
        };
        match resolved.map(|addrs| endpoint.reachable(&addrs)) {
            Ok(addrs) if addrs.is_empty() => {
                let cause =
                    "no address in the overlay's IP family; listen on [::] for both families";
                failed.causes.push((host.to_string(), cause.to_owned()));
            }
            Ok(addrs) => targets
                .extend(addrs.into_iter().map(|addr| DialTarget { peer: name(host, addr), addr })),
            Err(cause) => failed.causes.push((host.to_string(), cause)),
        }
    }
    (targets, failed)
}

fn name(host: &HostPort, addr: SocketAddr) -> String {
    match host.socket_addr() {
        Some(_) => addr.to_string(),
        None => format!("{host} ({})", addr.ip()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::Locality;

    fn gateway(role: GatewayRole, addr: &str) -> GatewayFacts {
        GatewayFacts {
            node: NodeId(1),
            role,
            locality: Locality { region: "r".to_owned(), zone: "z".to_owned() },
            cluster_addrs: vec![addr.parse().unwrap()],
            link_addrs: vec!["203.0.113.9:7443".parse().unwrap()],
        }
    }

    #[test]
    fn only_gateways_are_dialled_each_address_once() {
        let gateways = [
            gateway(GatewayRole::Gateway, "10.0.0.1:7443"),
            gateway(GatewayRole::Forwarder, "10.0.0.2:7443"),
            gateway(GatewayRole::Gateway, "gw.example.org:7443"),
            gateway(GatewayRole::Gateway, "10.0.0.1:7443"),
        ];
        let hosts: Vec<String> = hosts(&gateways, None).iter().map(ToString::to_string).collect();
        assert_eq!(hosts, ["10.0.0.1:7443", "gw.example.org:7443"]);
    }

    #[test]
    fn failed_addresses_are_tried_last() {
        let addr = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let order = |failed_addrs: &FailedAddresses| {
            let mut ports = [1, 2, 3];
            ports.sort_by_key(|port| failed_addrs.rank(addr(*port)));
            ports
        };
        let mut failed_addrs = FailedAddresses::default();
        for (full, expected) in [(1, [2, 3, 1]), (2, [3, 1, 2]), (1, [3, 2, 1])] {
            failed_addrs.record(addr(full));
            assert_eq!(order(&failed_addrs), expected);
        }
        failed_addrs.remove(addr(1));
        assert_eq!(order(&failed_addrs), [1, 3, 2]);
        (100..1_000).for_each(|port| failed_addrs.record(addr(port)));
        assert_eq!(failed_addrs.0.len(), MAX_DIAL_ADDRESSES);
    }

    #[test]
    fn every_cause_is_named_with_its_address() {
        let cause = |text: &str| ("10.0.0.1:7443".to_owned(), text.to_owned());
        let causes = vec![cause("x wrong-fingerprint: y"), cause("no answer")];
        let mut both = DialFailures {
            causes,
            refusals: vec![VerifyError::NoCertificate],
            is_overloaded: false,
        };
        assert_eq!(
            both.to_string(),
            "10.0.0.1:7443: x wrong-fingerprint: y; 10.0.0.1:7443: no answer"
        );
        assert!(!both.are_all_refused(|_| true) && !DialFailures::default().is_wrong_root());
        both.causes.pop();
        assert!(both.are_all_refused(|_| true));
        assert!(!both.is_wrong_root(), "the text does not decide");
    }
}
