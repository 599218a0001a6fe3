//! The rules of a pod: inbound redirection, clients' addresses and closed addresses.

use crate::hosts::{Hosts, said};
use crate::programs::{
    DEADLINE, OpenConnection, application_udp, ask, ask_udp, serve, serve_captured, serve_udp,
};
use crate::{APP, SIDECAR, as_user, hosts};
use causeway_capture::{
    CaptureConfig, CaptureMode, CaptureOptions, CapturedUdp, CapturedUdpSockets, ClosedAddresses,
    ClosedUdpPorts, InboundMode, LocalHost, RedirectedBatch, SourceSelector, TransparentUdp,
    bind_translated, inspect, install, install_once, remove, send_from,
};
use causeway_model::VipRange;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};

/// The pod's address and the peer's, in each family.
const PAIRS: [(&str, &str); 2] = [("10.77.0.1", "10.77.0.2"), ("fd77::1", "fd77::2")];

fn options() -> CaptureOptions {
    CaptureOptions {
        uid: vec![SIDECAR.to_string()],
        capture_udp: Some(false),
        inbound: Some(InboundMode::Redirect),
        served_port: vec!["1-7445".into(), "7447-65535".into(), "9000/udp".into()],
        ..CaptureOptions::default()
    }
}

fn build(options: CaptureOptions) -> CaptureConfig {
    options.build(CaptureMode::Redirect, &LocalHost).unwrap()
}

fn pod(test: &str) -> Option<Hosts> {
    let hosts = hosts(test)?;
    install(&build(options())).unwrap();
    Some(hosts)
}

fn at(ip: &str, port: u16) -> SocketAddr {
    SocketAddr::new(ip.parse().unwrap(), port)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: io::Result<T>) {
    assert_eq!(result.unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

fn selector(own: &str) -> io::Result<SourceSelector> {
    as_user(SIDECAR, || SourceSelector::verified(VipRange::default(), own.parse().unwrap()))
}

fn connect(to: SocketAddr, bind: impl FnOnce(&Socket) -> io::Result<()>) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    bind(&socket)?;
    socket.connect_timeout(&to.into(), DEADLINE)?;
    Ok(socket.into())
}

/// Connects to `own` as `uid`, with the IP address of `client` as the source and its port as the
/// destination.
fn connect_for(uid: u32, own: &str, client: SocketAddr) -> io::Result<TcpStream> {
    let selector = selector(own).unwrap();
    as_user(uid, || connect(client, |socket| selector.bind(socket)))
}

/// Asserts that `work` sends no TCP or UDP to other hosts.
fn assert_stays_local(work: impl FnOnce()) {
    said("nft add table inet test");
    said("nft add chain inet test out { type filter hook postrouting priority 500 ; }");
    said("nft add rule inet test out oif veth0 meta l4proto { tcp, udp } counter");
    work();
    let listing = said("nft list table inet test");
    assert!(listing.contains("packets 0 "), "{listing}");
}

#[test]
fn inbound_connections_reach_the_sidecar_or_are_refused() {
    let Some(hosts) = pod("inbound redirect") else { return };
    assert!(inspect(&build(options())).unwrap().iter().all(|item| item.wanted && item.installed));
    serve("[::]:8080", "application");
    serve("[::]:7446", "application");
    serve_udp("[::]:9000", "application");
    let from_peer = |own, port| hosts.at_peer(|| ask(&at(own, port).to_string()));
    for (own, _) in PAIRS {
        assert_refused(from_peer(own, 8080));
    }
    as_user(SIDECAR, || serve_captured("[::]:15006"));
    for (own, _) in PAIRS {
        assert_eq!(from_peer(own, 8080).unwrap(), format!("captured {}", at(own, 8080)));
        assert_eq!(from_peer(own, 7446).unwrap(), "application");
        assert_eq!(ask(&at(own, 8080).to_string()).unwrap(), "application");
        assert_refused(from_peer(own, 15006));
        assert_refused(hosts.at_peer(|| ask_udp(&at(own, 9000).to_string())));
    }
    said("ip addr add 10.77.0.9/24 dev veth0");
    assert_refused(from_peer("10.77.0.9", 8080));
}

#[test]
fn only_the_sidecar_connects_from_any_address() {
    let Some(_hosts) = pod("client source") else { return };
    assert_stays_local(|| {
        for (bound, own, client) in [
            ("0.0.0.0", "10.77.0.1", "198.51.100.255"),
            ("::", "10.77.0.1", "10.77.0.2"),
            ("10.77.0.1", "10.77.0.1", "10.77.0.1"),
            ("::", "fd77::1", "2001:db8::7"),
            ("fd77::1", "fd77::1", "fd77::2"),
        ] {
            let listener = TcpListener::bind(at(bound, 0)).unwrap();
            let client = at(client, listener.local_addr().unwrap().port());
            assert_refused(connect_for(APP, own, client));
            let mut tcp = connect_for(SIDECAR, own, client).unwrap();
            let (mut accepted, from) = listener.accept().unwrap();
            assert_eq!(from.ip().to_canonical(), client.ip());
            // Data that is still queued when the socket closes has no owner.
            tcp.set_nonblocking(true).unwrap();
            let sent: usize = std::iter::from_fn(|| tcp.write(&[0; 8192]).ok()).sum();
            drop(tcp);
            accepted.set_read_timeout(Some(DEADLINE)).unwrap();
            assert_eq!(accepted.read_to_end(&mut Vec::new()).unwrap(), sent);
        }
        serve("127.0.0.1:8080", "private");
        serve("[::1]:8080", "private");
        for (own, client) in PAIRS {
            assert_refused(connect_for(SIDECAR, own, at(client, 8080)));
        }
    });
}

#[test]
fn a_real_connection_may_have_the_same_addresses_and_ports() {
    let Some(hosts) = pod("same tuple") else { return };
    let [sidecar, captured, excluded] =
        [15006, 8080, 7446].map(|port| TcpListener::bind(at("::", port)).unwrap());
    for (own, client) in PAIRS {
        for (port, application, receiver) in
            [(8080, &captured, &sidecar), (7446, &excluded, &excluded)]
        {
            let tcp = connect_for(SIDECAR, own, at(client, port)).unwrap();
            let from = at(client, tcp.local_addr().unwrap().port());
            let mut delivered = OpenConnection::new(application, || tcp);
            let mut real = OpenConnection::new(receiver, || {
                hosts.at_peer(|| connect(at(own, port), |tcp| tcp.bind(&from.into())).unwrap())
            });
            real.works();
            delivered.works();
        }
    }
}

#[test]
fn a_response_stays_local_after_its_connection_is_forgotten() {
    let Some(_hosts) = pod("forgotten connection") else { return };
    std::fs::write("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_fin_wait", "0").unwrap();
    let listener = TcpListener::bind("0.0.0.0:8080").unwrap();
    assert_stays_local(|| {
        drop(connect_for(SIDECAR, "10.77.0.1", at("10.77.0.2", 8080)).unwrap());
        let (mut accepted, _) = listener.accept().unwrap();
        accepted.write_all(b"secret").unwrap();
        // Closing would send a reset, which may leave.
        std::mem::forget(accepted);
    });
}

#[test]
fn closed_addresses_refuse_connections_until_a_restart() {
    let Some(_hosts) = pod("closed addresses") else { return };
    serve("[::]:15001", "sidecar");
    let dir = as_user(SIDECAR, || tempfile::tempdir().unwrap());
    let open = |uid| as_user(uid, || ClosedAddresses::open(dir.path()));
    let call = |ip: &IpAddr| ask(&SocketAddr::new(*ip, 80).to_string());
    let few: BTreeSet<IpAddr> = ["10.96.0.1", "fd96::1"].map(|ip| ip.parse().unwrap()).into();
    let many = (0..3000_u16).map(u16::to_be_bytes).map(|[a, b]| IpAddr::from([10, 97, a, b]));
    let many: BTreeSet<IpAddr> = many.collect();
    assert_stays_local(|| {
        assert_eq!(open(APP).unwrap_err().kind(), ErrorKind::Unsupported);
        let mut addresses = open(SIDECAR).unwrap();
        for (closed, others) in [(&few, &many), (&many, &few), (&few, &many)] {
            as_user(SIDECAR, || addresses.set(closed)).unwrap();
            install_once(&build(options())).unwrap();
            closed.iter().map(call).for_each(assert_refused);
            assert!(others.iter().take(50).all(|ip| call(ip).is_ok()));
        }
        let mut successor = open(SIDECAR).unwrap();
        assert!(few.iter().all(|ip| call(ip).is_ok()));
        remove().unwrap();
        as_user(SIDECAR, || successor.set(&few)).unwrap_err();
    });
}

#[test]
fn closed_udp_ports_refuse_other_hosts_also_after_a_reboot() {
    let Some(hosts) = pod("closed ports") else { return };
    serve_udp("[::]:5353", "application");
    let dir = as_user(SIDECAR, || tempfile::tempdir().unwrap());
    let resume = || as_user(SIDECAR, || ClosedUdpPorts::resume(dir.path())).unwrap();
    let call = || PAIRS.map(|(own, _)| ask_udp(&at(own, 5353).to_string()).is_ok());
    let mut ports = resume();
    as_user(SIDECAR, || ports.set(&[5353].into())).unwrap();
    assert_eq!((hosts.at_peer(call), call()), ([false; 2], [true; 2]));
    remove().unwrap();
    install(&build(options())).unwrap();
    let mut ports = resume();
    assert_eq!(hosts.at_peer(call), [false; 2]);
    as_user(SIDECAR, || ports.set(&[53].into())).unwrap();
    assert_eq!(hosts.at_peer(call), [true; 2]);
}

#[test]
fn an_open_udp_socket_follows_the_capture_of_its_destination() {
    let Some(hosts) = pod("captured UDP") else { return };
    hosts.at_peer(|| serve_udp("[::]:8125", "direct"));
    for any in ["0.0.0.0", "::"] {
        serve_translated(as_user(SIDECAR, || bind_translated(at(any, 15001))).unwrap());
    }
    let dir = as_user(SIDECAR, || tempfile::tempdir().unwrap());
    let mut captured = as_user(SIDECAR, || CapturedUdpSockets::open(dir.path())).unwrap();
    for (_, peer) in PAIRS {
        let server = CapturedUdp(at(peer, 8125));
        let socket = as_user(APP, || application_udp(&server.to_string()));
        for is_captured in [false, true, false, true] {
            let wanted = is_captured.then_some(server).into_iter().collect();
            as_user(SIDECAR, || captured.set(&wanted)).unwrap();
            socket.send(b"ping").unwrap();
            let mut reply = [0; 100];
            let length = socket.recv(&mut reply).unwrap();
            let expected = if is_captured { server.alias().to_string() } else { "direct".into() };
            assert_eq!(String::from_utf8_lossy(&reply[..length]), expected);
        }
        assert_eq!(as_user(SIDECAR, || ask_udp(&server.to_string())).unwrap(), "direct");
    }
}

/// Replies to each captured datagram with the destination that it has arrived at.
fn serve_translated(socket: std::net::UdpSocket) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    let replies = socket.try_clone().unwrap();
    let serve = async move {
        let socket = TransparentUdp::from_std(socket).unwrap();
        let mut batch = RedirectedBatch::new();
        while socket.recv(&mut batch).await.is_ok() {
            for one in batch.iter() {
                let text = one.original.to_string();
                send_from(&replies, one.original.ip(), text.as_bytes(), one.source).unwrap();
            }
        }
    };
    std::thread::spawn(move || runtime.block_on(serve));
}

#[test]
fn missing_rules_are_detected_without_a_packet_to_another_host() {
    let Some(_hosts) = hosts("missing rules") else { return };
    let dir = tempfile::tempdir().unwrap();
    let detect = || {
        assert!(PAIRS.iter().all(|(own, _)| selector(own).is_err()));
        let opened = as_user(SIDECAR, || ClosedAddresses::open(dir.path()));
        assert_eq!(opened.unwrap_err().kind(), ErrorKind::Unsupported);
    };
    assert_stays_local(|| {
        detect();
        install(&build(CaptureOptions { inbound: None, ..options() })).unwrap();
        detect();
    });
}

#[test]
fn rules_that_are_installed_once_cannot_be_replaced() {
    let Some(_hosts) = hosts("install once") else { return };
    // OpenShift assigns such users.
    let first = || CaptureOptions { uid: vec!["1000689999".into()], ..options() };
    install_once(&build(first())).unwrap();
    let before = said("nft list ruleset");
    for other in [
        options(),
        CaptureOptions { inbound: None, ..first() },
        CaptureOptions { inbound_from: vec!["10.0.0.0/8".into()], ..first() },
    ] {
        assert_eq!(install_once(&build(other)).unwrap_err().reason(), "already_installed");
    }
    assert_eq!(said("nft list ruleset"), before);
}

#[test]
fn a_network_may_use_the_default_range_of_virtual_addresses() {
    let Some(hosts) = pod("vip range") else { return };
    said("ip addr add 240.0.0.1/24 dev veth0");
    hosts.at_peer(|| {
        said("ip addr add 240.0.0.2/24 dev veth0");
        serve("240.0.0.2:80", "peer");
    });
    let error = options().build(CaptureMode::Redirect, &LocalHost).unwrap_err().to_string();
    assert!(error.contains("--vip-range 240.0.0.0/8: this network uses 240.0.0.1"), "{error}");
    let vip_range = "250.0.0.0/8".parse().unwrap();
    let changes = install(&build(CaptureOptions { vip_range, ..options() })).unwrap();
    assert_eq!(changes.removed, ["local route 240.0.0.0/8"]);
    assert_eq!(as_user(SIDECAR, || ask("240.0.0.2:80")).unwrap(), "peer");
    as_user(SIDECAR, || SourceSelector::verified(vip_range, [240, 0, 0, 1].into())).unwrap();
    assert!(remove().unwrap().contains(&"local route 250.0.0.0/8".to_owned()));
}
