//! Plain traffic from other hosts to served ports.

use crate::programs::{OpenConnection, ask, ask_udp, serve, serve_udp};
use crate::{SIDECAR, config, hosts};
use causeway_capture::plan::INBOUND_CHECK;
use causeway_capture::{CaptureMode, CaptureOptions, InboundMode, install, remove};
use std::io::ErrorKind;
use std::net::{TcpListener, TcpStream, UdpSocket};

fn options(inbound: InboundMode) -> CaptureOptions {
    CaptureOptions {
        uid: vec![SIDECAR.to_string()],
        inbound: Some(inbound),
        served_port: vec!["8080".into(), "9000/udp".into(), "9100/udp".into()],
        ..CaptureOptions::default()
    }
}

#[test]
fn plain_traffic_is_refused_or_passed_as_configured() {
    let Some(hosts) = hosts("inbound") else { return };
    for port in [8080, 8081] {
        // Accepts IPv4 too.
        serve(&format!("[::]:{port}"), "application");
    }
    serve_udp("[::]:9000", "application");
    hosts.at_peer(|| serve_udp("10.77.0.2:9200", "peer"));
    let listener = TcpListener::bind("10.77.0.1:8082").unwrap();
    let mut open_connection = OpenConnection::new(&listener, || {
        hosts.at_peer(|| TcpStream::connect("10.77.0.1:8082").unwrap())
    });
    let mut refuse = options(InboundMode::Refuse);
    refuse.served_port.push("8082".into());

    install(&config(CaptureMode::Redirect, refuse)).unwrap();
    for addr in ["10.77.0.1", "[fd77::1]"] {
        let served = format!("{addr}:8080");
        let error = hosts.at_peer(|| ask(&served)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{served}");
        let served = format!("{addr}:9000");
        let error = hosts.at_peer(|| ask_udp(&served)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{served}");
        let other = format!("{addr}:8081");
        assert_eq!(hosts.at_peer(|| ask(&other)).unwrap(), "application");
        // Traffic delivered by the sidecar comes from this host.
        assert_eq!(ask(&format!("{addr}:8080")).unwrap(), "application");
        assert_eq!(ask_udp(&format!("{addr}:9000")).unwrap(), "application");
    }
    assert_eq!(ask("127.0.0.1:8080").unwrap(), "application");
    open_connection.works();
    // The sidecar cannot read the rules, so it detects them this way.
    assert_eq!(
        ask(&format!("{INBOUND_CHECK}:8080")).unwrap_err().kind(),
        ErrorKind::HostUnreachable
    );
    assert_eq!(ask(&format!("{INBOUND_CHECK}:8081")).unwrap(), "application");
    // A reply to the workload's own request passes.
    let socket = UdpSocket::bind("10.77.0.1:9100").unwrap();
    socket.set_read_timeout(Some(crate::programs::DEADLINE)).unwrap();
    socket.send_to(b"ping", "10.77.0.2:9200").unwrap();
    assert_eq!(socket.recv(&mut [0; 8]).unwrap(), 4);

    // Allow a source, such as the kubelet for its probes.
    let from = vec!["10.77.0.2".into()];
    let probed = CaptureOptions { inbound_from: from, ..options(InboundMode::Refuse) };
    install(&config(CaptureMode::Redirect, probed)).unwrap();
    assert_eq!(hosts.at_peer(|| ask("10.77.0.1:8080")).unwrap(), "application");
    assert!(hosts.at_peer(|| ask("[fd77::1]:8080")).is_err());

    install(&config(CaptureMode::Redirect, options(InboundMode::Pass))).unwrap();
    assert_eq!(hosts.at_peer(|| ask("10.77.0.1:8080")).unwrap(), "application");
    assert_eq!(hosts.at_peer(|| ask_udp("10.77.0.1:9000")).unwrap(), "application");
    remove().unwrap();
}
