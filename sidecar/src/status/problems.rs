//! Finds what is wrong with the sidecar's host, certificate or application.

use super::paths::PathSample;
use crate::config::CaptureSpec;
use crate::egress::EgressControl;
use crate::host_ports::{is_listening, listening_tcp_ports};
use crate::inbound::AppConnector;
use crate::ingress::HandshakeFailures;
use causeway_capture::CaptureMode;
use causeway_dns::DnsMetrics;
use causeway_model::{ReasonCode, Transport};
use causeway_transport::GatewayPathStatus;
use causeway_transport::forward::SOCKET_BUFFER;
use causeway_wire::telemetry::{SidecarProblem, bounded_text};
use rustix::net::sockopt::{ip_mtu, ipv6_mtu};
use socket2::{Domain, Socket, Type};
use std::net::SocketAddr;
use std::time::Instant;

/// The reasons of all problems.
pub(super) const REASONS: [ReasonCode; 10] = [
    ReasonCode::DnsLoop,
    ReasonCode::DnsUnavailable,
    ReasonCode::SmallSocketBuffers,
    ReasonCode::WrongLocalPort,
    ReasonCode::MtuTooSmall,
    ReasonCode::CertificateExpired,
    ReasonCode::IngressCertificate,
    ReasonCode::IngressHandshakes,
    ReasonCode::EgressUnenforced,
    ReasonCode::EgressDenied,
];

/// The UDP payload that QUIC requires, in bytes (RFC 9000 section 14).
const QUIC_DATAGRAM: u32 = 1200;
/// Maximum number of listening ports that a problem names.
const MAX_NAMED_PORTS: usize = 8;

fn problem(reason: ReasonCode, text: &str) -> SidecarProblem {
    SidecarProblem { reason: reason.into(), service: None, text: bounded_text(text) }
}

/// `looping` DNS upstreams forward queries back to the sidecar.
pub(super) fn dns_loop(looping: i64, spec: &CaptureSpec) -> Option<SidecarProblem> {
    (looping > 0).then(|| {
        let given: Vec<String> = spec.dns_upstream.iter().map(ToString::to_string).collect();
        let upstreams = match given.is_empty() {
            true => format!("from {}", spec.dns_resolv_conf.display()),
            false => given.join(", "),
        };
        let text = format!(
            "queries to {looping} of the DNS upstreams ({upstreams}) come back to this sidecar"
        );
        problem(ReasonCode::DnsLoop, &text)
    })
}

/// The DNS upstreams have stopped answering.
pub(super) fn dns_outage(dns: &DnsMetrics) -> Option<SidecarProblem> {
    Some(problem(ReasonCode::DnsUnavailable, &dns.upstream_outage()?))
}

/// The certificate expired before `now`. Times are Unix seconds.
pub(super) fn expired_certificate(expires_at: u64, now: u64) -> Option<SidecarProblem> {
    let ago = now.checked_sub(expires_at).filter(|ago| *ago > 0)?;
    Some(problem(
        ReasonCode::CertificateExpired,
        &format!("its certificate expired {ago} s ago, by its own clock"),
    ))
}

/// An ingress's certificates that expire, or whose replacements are invalid.
pub(super) fn ingress_certificates(texts: &[String]) -> Vec<SidecarProblem> {
    texts.iter().map(|text| problem(ReasonCode::IngressCertificate, text)).collect()
}

/// The ports of an ingress that refuse all their clients.
pub(super) fn failing_handshakes(failures: &HandshakeFailures) -> Vec<SidecarProblem> {
    let texts = failures.problems(Instant::now());
    texts.iter().map(|text| problem(ReasonCode::IngressHandshakes, text)).collect()
}

/// Reports recent refusals, or a policy that has no effect.
pub(super) fn egress(control: &EgressControl, spec: &CaptureSpec) -> Option<SidecarProblem> {
    if spec.capture == CaptureMode::Redirect {
        return Some(problem(ReasonCode::EgressDenied, &control.recent_refusals()?));
    }
    let (policy, _) = control.policies.borrow().as_ref()?.policies.first()?.clone();
    let text = format!("it captures no traffic that leaves the mesh, so {policy} has no effect");
    Some(problem(ReasonCode::EgressUnenforced, &text))
}

/// The kernel grants a socket like the overlay's less than it requests.
pub(super) fn small_socket_buffers(overlay: SocketAddr) -> Option<SidecarProblem> {
    let socket = Socket::new(Domain::for_address(overlay), Type::DGRAM, None).ok()?;
    // on an error the default size stays, as for the overlay
    let _ = socket.set_recv_buffer_size(SOCKET_BUFFER);
    let _ = socket.set_send_buffer_size(SOCKET_BUFFER);
    // the kernel reports twice the usable size
    small_buffers(socket.recv_buffer_size().ok()? / 2, socket.send_buffer_size().ok()? / 2)
}

fn small_buffers(receive: usize, send: usize) -> Option<SidecarProblem> {
    (receive.min(send) < SOCKET_BUFFER).then(|| {
        let [receive, send, wanted] = [receive, send, SOCKET_BUFFER].map(|bytes| bytes / 1024);
        let text = format!(
            "its UDP socket has {receive} KiB to receive (net.core.rmem_max) and {send} KiB to \
             send (net.core.wmem_max) instead of {wanted} KiB"
        );
        problem(ReasonCode::SmallSocketBuffers, &text)
    })
}

/// The served ports on which the application refuses connections. `own` are the sidecar's ports.
pub(super) fn wrong_local_ports(
    app: &AppConnector,
    own: impl Fn() -> Vec<u16>,
) -> Vec<SidecarProblem> {
    let refusing = app.refusing(|addr| is_listening(addr, Transport::Tcp));
    if refusing.is_empty() {
        return Vec::new();
    }
    let own = own();
    let others = listening_tcp_ports().into_iter().filter(|port| !own.contains(port));
    let others: Vec<String> = others.map(|port| port.to_string()).collect();
    let listening = match others.len() {
        0 => "no other port is open on its host".to_owned(),
        1..=MAX_NAMED_PORTS => format!("open ports on its host: {}", others.join(", ")),
        count => format!("{count} other ports are open on its host"),
    };
    let describe = |(service, addr)| {
        let hint = app.hidden_port_remedy(addr).unwrap_or_else(|| listening.clone());
        let text = format!("the application refuses connections at {addr}; {hint}");
        SidecarProblem { service: Some(service), ..problem(ReasonCode::WrongLocalPort, &text) }
    };
    refusing.into_iter().map(describe).collect()
}

/// The route to a gateway cannot carry QUIC.
pub(super) fn small_route_mtu(gateways: &[GatewayPathStatus]) -> Option<SidecarProblem> {
    gateways.iter().filter(|gateway| !gateway.over_tcp).find_map(|gateway| {
        let addr = SocketAddr::new(gateway.addr.ip().to_canonical(), gateway.addr.port());
        let mtu = route_mtu(addr)?;
        let needed = QUIC_DATAGRAM + if addr.is_ipv4() { 28 } else { 48 };
        (mtu < needed).then(|| {
            let text = format!(
                "the route to the gateway at {addr} has an MTU of {mtu} bytes; QUIC needs {needed}"
            );
            problem(ReasonCode::MtuTooSmall, &text)
        })
    })
}

/// The MTU that the kernel knows for the route to `addr`.
fn route_mtu(addr: SocketAddr) -> Option<u32> {
    // connecting a UDP socket sends nothing
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, None).ok()?;
    socket.connect(&addr.into()).ok()?;
    if addr.is_ipv4() { ip_mtu(&socket) } else { ipv6_mtu(&socket) }.ok()
}

/// The path to a peer drops full packets. `cluster` names the peer's cluster.
pub(super) fn small_path_mtu(path: &PathSample, cluster: &str) -> SidecarProblem {
    let text = format!(
        "the path to endpoint {} of cluster {cluster} carries small packets, but drops UDP \
         payloads of {} bytes",
        path.status.endpoint, path.status.mtu
    );
    problem(ReasonCode::MtuTooSmall, &text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SidecarConfig;
    use std::net::TcpListener;

    #[test]
    fn problems_name_their_values_and_end_with_their_cause() {
        let small = small_buffers(212_992, SOCKET_BUFFER).unwrap();
        assert!(small.text.contains("208 KiB to receive"), "{small:?}");
        assert_eq!(small_buffers(SOCKET_BUFFER, SOCKET_BUFFER), None);
        assert!(expired_certificate(100, 107).unwrap().text.contains("expired 7 s ago"));
        assert_eq!(expired_certificate(100, 100), None);
    }

    #[tokio::test]
    async fn a_port_is_wrong_from_a_refusal_until_the_application_listens() {
        // bound, so that no other test gets the port, but not listening
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        let addr = socket.local_addr().unwrap().as_socket().unwrap();
        let text = format!("state-dir = \"/s\"\nserve = \"pay.shop:80={addr}\"");
        let config = SidecarConfig::from_toml("x".as_ref(), &text, Default::default());
        let app = AppConnector::new(&config.unwrap());
        let pay = "pay.shop".parse().unwrap();
        assert_eq!(wrong_local_ports(&app, Vec::new), []);

        app.probe(&pay, 80).await.unwrap_err();
        let [found] = &wrong_local_ports(&app, Vec::new)[..] else {
            panic!("expected one problem")
        };
        assert_eq!((found.reason.as_str(), &found.service), ("wrong-local-port", &Some(pay)));
        assert!(found.text.contains(&addr.to_string()), "{found:?}");

        socket.listen(1).unwrap();
        let _listener = TcpListener::from(socket);
        assert!(listening_tcp_ports().contains(&addr.port()));
        assert_eq!(wrong_local_ports(&app, Vec::new), []);
    }
}
