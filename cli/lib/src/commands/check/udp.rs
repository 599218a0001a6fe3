//! Checks that the gateway's UDP port is reachable, using the same QUIC handshake as a joining
//! sidecar.

use super::finding::CheckBuilder;
use crate::api::roots;
use crate::context::AdminContext;
use crate::output;
use anyhow::{Context, Result, anyhow};
use causeway_api::{CheckResult, StatusResponse};
use causeway_identity::{BundleStore, ServerRule, TrustBundle, client_config, not_after};
use causeway_model::{ClusterId, NodeId, TrustDomain};
use causeway_transport::tunnel::{TunnelDialer, TunnelMetrics};
use causeway_transport::{
    BootstrapEndpoint, Connection, ConnectionError, STANDARD_DATAGRAM, TransportSettings,
    close_reason_text, peer_chain,
};
use causeway_wire::{CloseCode, alpn};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::time::{sleep, timeout};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time allowed for the TCP fallback's handshake, after UDP has failed.
const TCP_TIMEOUT: Duration = Duration::from_secs(1);
/// Time allowed for path MTU discovery.
const MTU_DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// A gateway renews its certificate long before only this much lifetime remains.
const MIN_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(3600);

/// Parameters for a handshake with one gateway.
#[derive(Clone)]
pub(super) struct HandshakeTarget {
    tls: Arc<rustls::ClientConfig>,
    cluster: ClusterId,
    node: NodeId,
    /// Upper bound for path MTU discovery, in bytes.
    max_datagram_size: u16,
}

/// Measurements from a successful handshake.
pub(super) struct HandshakeReport {
    elapsed: Duration,
    /// The largest datagram confirmed on the path, in bytes.
    datagram_size: u16,
    certificate_expiry: Option<SystemTime>,
}

/// Attempts a handshake at each of the gateway's addresses.
pub(super) fn check(access: &AdminContext, status: &StatusResponse) -> Vec<CheckResult> {
    let reach = CheckBuilder::new("gateway over UDP");
    let addrs = match addresses(status, &access.file.admin) {
        Ok(addrs) => addrs,
        Err(error) => return vec![reach.failed_with(&error)],
    };
    let targets = |gateway: HandshakeTarget| {
        addrs.iter().map(|addr| (gateway.clone(), *addr)).collect::<Vec<_>>()
    };
    let probes = handshake_target(access, status).and_then(|gateway| probe_all(&targets(gateway)));
    match probes {
        Ok(probes) => {
            addrs.into_iter().zip(probes).flat_map(|(addr, probe)| evaluate(addr, probe)).collect()
        }
        Err(error) => vec![reach.failed_with(&error)],
    }
}

/// Returns the gateway's listen addresses. A wildcard is replaced by the advertised address, or by
/// the host of `admin` if none is advertised.
fn addresses(status: &StatusResponse, admin: &str) -> Result<BTreeSet<SocketAddr>> {
    let listen = &status.listen;
    let host = advertised(status, admin);
    let resolve = || -> Result<Vec<SocketAddr>> {
        Ok(host.to_socket_addrs().with_context(|| format!("cannot resolve {host}"))?.collect())
    };
    let mut addrs = BTreeSet::new();
    for text in listen {
        let addr: SocketAddr = text.parse().map_err(|_| {
            anyhow!("the gateway reports an invalid listen address {text:?}: expected IP:PORT")
        })?;
        if addr.ip().is_unspecified() {
            // `::` accepts both families, `0.0.0.0` only IPv4.
            let fits = |found: &SocketAddr| addr.is_ipv6() || found.is_ipv4();
            // The admin API's port is not the UDP port.
            let port = |found: SocketAddr| {
                if status.advertised.is_empty() { addr.port() } else { found.port() }
            };
            let found = resolve()?.into_iter().filter(fits);
            addrs.extend(found.map(|found| SocketAddr::new(found.ip(), port(found))));
        } else {
            addrs.insert(addr);
        }
    }
    if addrs.is_empty() {
        Err(anyhow!(
            "no address to try: the gateway listens on {listen:?}, but {host} has a different \
             address family"
        ))
    } else {
        Ok(addrs)
    }
}

/// The advertised address on the admin API's host, which is known to be reachable, or else the
/// first advertised address.
fn advertised<'a>(status: &'a StatusResponse, admin: &'a str) -> &'a str {
    let admin = admin.trim_start_matches("https://");
    let host = |addr: &str| addr.rsplit_once(':').map(|(host, _)| host.to_owned());
    let same = status.advertised.iter().find(|addr| host(addr) == host(admin));
    same.or(status.advertised.first()).map_or(admin, String::as_str)
}

/// Builds the handshake parameters for the gateway that returned `status`.
pub(super) fn handshake_target(
    access: &AdminContext,
    status: &StatusResponse,
) -> Result<HandshakeTarget> {
    let trust_domain: TrustDomain = status.trust_domain.parse()?;
    let roots = roots(&access.file.ca, &access.origin)?.iter().map(|root| root.to_vec()).collect();
    let bundles = BundleStore::new();
    bundles.set(TrustBundle::new(trust_domain.clone(), roots)?)?;
    Ok(HandshakeTarget {
        tls: client_config(ServerRule::GatewayOf(trust_domain), &bundles, None, alpn::CTL)?,
        cluster: ClusterId::try_from(status.cluster_id)?,
        node: status.node.parse()?,
        max_datagram_size: STANDARD_DATAGRAM,
    })
}

impl HandshakeTarget {
    /// The same parameters for another gateway of the cluster.
    pub(super) fn with_node(&self, node: NodeId) -> Self {
        Self { node, ..self.clone() }
    }
}

/// The result of a handshake, with the failure as text.
pub(super) type HandshakeResult = Result<HandshakeReport, String>;

/// Runs all handshakes concurrently.
pub(super) fn probe_all(targets: &[(HandshakeTarget, SocketAddr)]) -> Result<Vec<HandshakeResult>> {
    let runtime = causeway_runtime::DataRuntime::build().context("cannot start a runtime")?;
    let probes = targets.iter().map(|(gateway, addr)| probe(gateway, *addr));
    Ok(runtime.block_on(join_all(probes)))
}

/// Runs a handshake with `addr`.
async fn probe(gateway: &HandshakeTarget, addr: SocketAddr) -> HandshakeResult {
    let any: IpAddr =
        if addr.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let endpoint = BootstrapEndpoint::bind(
        any,
        &TransportSettings { tcp_fallback: false, ..TransportSettings::default() },
    )
    .map_err(|error| error.to_string())?;
    let start = Instant::now();
    let connecting = endpoint
        .connect(addr, gateway.cluster, gateway.node, gateway.tls.clone(), "gateway")
        .map_err(|error| error.to_string())?;
    let result = match timeout(HANDSHAKE_TIMEOUT, connecting).await {
        Err(_) | Ok(Err(ConnectionError::TimedOut)) => {
            let dialer = TunnelDialer { sources: Vec::new(), metrics: TunnelMetrics::default() };
            let over_tcp =
                timeout(TCP_TIMEOUT, dialer.connect(&[addr])).await.is_ok_and(|tcp| tcp.is_ok());
            let fallback = if over_tcp {
                "; its TCP fallback responds, so traffic would use that"
            } else {
                ""
            };
            Err(format!("no response within {} s{fallback}", HANDSHAKE_TIMEOUT.as_secs()))
        }
        Ok(Err(error)) => Err(close_reason_text(&error)),
        Ok(Ok(connection)) => {
            Ok(measure(&connection, start.elapsed(), gateway.max_datagram_size).await)
        }
    };
    endpoint.close(CloseCode::Done, "check");
    result
}

async fn measure(
    connection: &Connection,
    elapsed: Duration,
    max_datagram_size: u16,
) -> HandshakeReport {
    let deadline = Instant::now() + MTU_DISCOVERY_TIMEOUT;
    let datagram = || connection.stats().path.current_mtu;
    while datagram() < max_datagram_size && Instant::now() < deadline {
        sleep(Duration::from_millis(20)).await;
    }
    let chain = peer_chain(connection);
    HandshakeReport {
        elapsed,
        datagram_size: datagram(),
        certificate_expiry: chain.and_then(|chain| not_after(&chain).ok()),
    }
}

/// Turns the result for one address into checks.
fn evaluate(addr: SocketAddr, probe: HandshakeResult) -> Vec<CheckResult> {
    let reach = CheckBuilder::new("gateway over UDP");
    match probe {
        Err(cause) => vec![reach.failed(
            format!("no QUIC connection to {addr}"),
            cause,
            format!(
                "open UDP port {} to this machine in both directions, in host and network \
                 firewalls; check that the address is correct",
                addr.port()
            ),
        )],
        Ok(report) => {
            let seen =
                format!("{addr} completed a QUIC handshake in {} ms", report.elapsed.as_millis());
            vec![
                reach.ok(seen),
                check_mtu(addr, report.datagram_size),
                check_certificate(report.certificate_expiry),
            ]
        }
    }
}

fn check_mtu(addr: SocketAddr, datagram_size: u16) -> CheckResult {
    let finding = CheckBuilder::new("path MTU from here");
    let usual = STANDARD_DATAGRAM;
    let seen = format!("datagrams of {datagram_size} bytes reach {addr}");
    if datagram_size >= usual {
        return finding.ok(seen);
    }
    finding.warning(
        seen,
        format!(
            "something on the path drops datagrams of {usual} bytes: a tunnel or VPN, or a \
             firewall that drops ICMP"
        ),
        "raise the path's MTU to 1500 for more throughput; connections adapt to the smaller size, \
         so datagram-size need not be set",
    )
}

fn check_certificate(expiry: Option<SystemTime>) -> CheckResult {
    let finding = CheckBuilder::new("certificate over UDP");
    let fix =
        "check the gateway's log; `causeway status` shows whether the registry accepts changes";
    let Some(expiry) = expiry else {
        return finding.warning("cannot read its expiry time", "the certificate is malformed", fix);
    };
    let left = expiry.duration_since(SystemTime::now()).unwrap_or_default();
    let seen = format!("expires in {}", output::duration(left.as_secs()));
    if left > MIN_CERTIFICATE_LIFETIME {
        finding.ok(seen)
    } else {
        finding.warning(seen, "it should have been renewed by now", fix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(listen: &[&str], advertised: &[&str], admin: &str) -> Result<Vec<String>> {
        let registry = serde_json::json!({
            "role": "leader", "leader": null, "writable": true, "term": 1, "revision": 1,
            "voters": [], "learners": [],
        });
        let status = serde_json::json!({
            "cluster": "iad", "cluster_id": 9, "trust_domain": "iad.mesh", "node": "01",
            "role": "gateway",
            "release": "0.1.0", "region": "r", "zone": "z", "ready": true,
            "listen": listen, "advertised": advertised, "registry": registry,
            "attached": 0, "workloads": 0, "services": 0, "imports": 0, "links": [],
            "packets": {"received": 0, "forwarded": 0, "dropped": {}}, "svid_expires_at": 0,
        });
        let addrs = addresses(&serde_json::from_value(status)?, admin)?;
        Ok(addrs.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_wildcard_address_is_replaced_by_an_advertised_one() {
        let advertised = ["10.0.0.1:7443", "192.0.2.1:9443"];
        let found = |admin: &str| found(&["[::]:7443"], &advertised, admin).unwrap();
        assert_eq!(found("https://10.0.0.1:7444"), ["10.0.0.1:7443"]);
        assert_eq!(found("https://192.0.2.1:7444"), ["192.0.2.1:9443"]);
        assert_eq!(found("https://0.0.0.0:7444"), ["10.0.0.1:7443"]);
    }

    #[test]
    fn a_wildcard_address_falls_back_to_the_admin_host() {
        let found = |listen: &[&str], admin: &str| found(listen, &[], admin);
        let admin = "https://10.0.0.1:7444";
        assert_eq!(found(&["[::]:7443"], admin).unwrap(), ["10.0.0.1:7443"]);
        assert_eq!(
            found(&["0.0.0.0:7443", "192.0.2.1:7443"], admin).unwrap(),
            ["10.0.0.1:7443", "192.0.2.1:7443"]
        );
        assert!(
            found(&["0.0.0.0:7443"], "https://[::1]:7444")
                .unwrap_err()
                .to_string()
                .contains("different address family")
        );
        assert!(found(&["here"], admin).unwrap_err().to_string().contains("expected IP:PORT"));
        assert!(found(&[], admin).is_err());
    }

    #[test]
    fn handshake_results_map_to_check_states() {
        let addr = "10.0.0.1:7443".parse().unwrap();
        let states = |probe| {
            evaluate(addr, probe).iter().map(|check| check.state.to_string()).collect::<Vec<_>>()
        };
        let reached = |datagram_size, left| {
            let certificate_expiry = Some(SystemTime::now() + Duration::from_secs(left));
            Ok(HandshakeReport {
                elapsed: Duration::from_millis(3),
                datagram_size,
                certificate_expiry,
            })
        };
        assert_eq!(states(reached(1452, 86_400)), ["ok", "ok", "ok"]);
        assert_eq!(states(reached(1280, 60)), ["ok", "warning", "warning"]);
        let silent = evaluate(addr, Err("no answer in 3 s".into()));
        assert_eq!((silent[0].state.as_str(), silent.len()), ("failed", 1));
        assert!(silent[0].fix.as_ref().unwrap().contains("UDP port 7443"));
    }
}
