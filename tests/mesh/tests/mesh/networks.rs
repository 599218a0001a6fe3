//! Links across NAT, hosts with several addresses, and paths that drop large packets.

use crate::tcp_fallback::{Firewall, SERVICE, Transfer, nft, sidecars, wait_transport};
use crate::wan::linked_over;
use causeway_test_mesh::{Mesh, SOON, Service, get, loopback, within};
use causeway_wan::{Direction, Impairment};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

#[test]
fn every_gateway_reaches_a_cluster_behind_symmetric_nat_over_udp() {
    let Some(firewall) = Firewall::new("symmetric_nat") else { return };
    let [hidden, public, a, b, c] = [(); 5].map(|()| loopback());
    let open = format!("{{ {a}, {b}, {c} }}");
    nft(&format!(
        "add chain ip test out {{ type nat hook postrouting priority 100; }}
         add rule ip test out ip saddr {hidden} ip daddr {open} snat to {public} fully-random"
    ))
    .unwrap();
    firewall
        .drop_packets(&format!("ip saddr {open} ip daddr {{ {hidden}, {public} }} ct state new"));
    firewall.drop_packets("tcp dport { 443, 7443 }");
    let mesh = Mesh::new("nat");
    let service = Service::http("peer");
    let iad = mesh.cluster("iad").gateways(3).at(&[a, b, c]).start();
    let phx = mesh.cluster("phx").at(&[hidden]).start();
    mesh.link(&iad, &phx);
    let (_server, client) = sidecars(&mesh, &iad, &phx, &service);
    for gateway in &iad.gateways {
        mesh.wait_offer(&gateway.context, "peer.test", "phx", 1);
    }
    assert_eq!(get(client.addr(SERVICE), "/bytes/300000").unwrap().body.len(), 300_000);
    wait_transport(&mesh, SOON, "udp");
}

#[test]
fn a_wildcard_listener_works_at_a_secondary_address() {
    let Some(firewall) = Firewall::new("secondary_address") else { return };
    firewall.drop_packets("tcp dport { 443, 7443, 7543 }");
    let mesh = Mesh::new("wildcard");
    let service = Service::http("peer");
    let ip = loopback();
    let [link, cluster] = ["link", "cluster"].map(|audience| format!("{audience}={ip}:7543"));
    let mut iad = mesh.cluster("iad").gateways(0).start();
    iad.add_at(ip, &["--listen", "0.0.0.0:7543", "--advertise", &link, "--advertise", &cluster]);
    let phx = mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    let (_server, client) = sidecars(&mesh, &iad, &phx, &service);
    assert_eq!(get(client.addr(SERVICE), "/bytes/300000").unwrap().body.len(), 300_000);
}

#[test]
fn a_link_uses_tcp_while_large_datagrams_are_dropped_in_one_direction() {
    let Some(firewall) = Firewall::new("large_datagrams") else { return };
    let mesh = Mesh::new("small-udp");
    let service = Service::echo();
    let (iad, phx) = mesh.pair(1);
    let (_server, client) = sidecars(&mesh, &iad, &phx, &service);
    let transfer = Transfer::start(client.addr(SERVICE));
    let from = iad.gateways[0].ip;
    let to = phx.gateways[0].ip;
    firewall.drop_packets(&format!("ip saddr {from} ip daddr {to} udp length > 1000"));
    wait_transport(&mesh, SOON, "tcp");
    transfer.wait_progress();
    firewall.open();
    wait_transport(&mesh, SOON, "udp");
    Transfer::start(client.addr(SERVICE)).finish();
}

#[test]
fn a_download_continues_when_the_mtu_drops() {
    let mesh = Mesh::new("mtu-drop");
    let path = Impairment { mtu: Some(1500), ..Impairment::CLEAR }
        .with_delay(Duration::from_millis(20))
        .with_rate(20_000_000.try_into().unwrap(), 150_000);
    let ([iad, phx], relays) = linked_over(&mesh, path);
    let service = Service::tcp(|mut stream| {
        loop {
            stream.write_all(&[0; 16 << 10])?;
        }
    });
    let (_server, client) = sidecars(&mesh, &iad, &phx, &service);
    let mut stream = TcpStream::connect(client.addr(SERVICE)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let mut longest_pause = || {
        let read = |_| {
            let began = Instant::now();
            stream.read_exact(&mut [0; 16 << 10]).unwrap();
            began.elapsed()
        };
        (0..400).map(read).max().unwrap()
    };
    // long enough to discover the first MTU
    longest_pause();
    for relay in &relays {
        for direction in [Direction::Forward, Direction::Back] {
            relay.set(direction, Impairment { mtu: Some(1380), ..path });
        }
    }
    let pause = longest_pause();
    println!("longest pause: {pause:?}");
    assert!(pause < within(Duration::from_secs(2)), "{pause:?}");
}
