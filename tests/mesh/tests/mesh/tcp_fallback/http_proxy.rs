//! The fallback through an HTTP proxy. All addresses are in the test's network namespace.

use super::{Firewall, SERVICE, TUNNELS, Transfer, sidecars, wait_transport};
use crate::end_user_tokens::assert_keys_are_fetched;
use causeway_test_mesh::{Mesh, SOON, Service, wait_until};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread::spawn;

/// Not loopback addresses, for which no proxy is used.
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 1);
const INSIDE: Ipv4Addr = Ipv4Addr::new(10, 9, 1, 1);
/// Has no route. The proxy takes it for another address of `OUTSIDE`.
const BEHIND_PROXY: Ipv4Addr = Ipv4Addr::new(10, 9, 2, 1);
const WARNING: &str = "cannot reach a gateway directly or through the proxy";

/// A network that drops `protocols` between the inside, 10.9.1.0/24, and the outside.
fn network(test: &str, protocols: &str) -> Option<Firewall> {
    let firewall = Firewall::new(test)?;
    firewall.hosts.ip("host", &format!("addr add {OUTSIDE}/32 dev lo")).unwrap();
    firewall.hosts.ip("host", &format!("addr add {INSIDE}/24 dev lo")).unwrap();
    for (a, b) in [("saddr", "daddr"), ("daddr", "saddr")] {
        let between = format!("ip {a} 10.9.1.0/24 ip {b} {OUTSIDE}");
        firewall.drop_packets(&format!("{between} meta l4proto {{ {protocols} }}"));
    }
    Some(firewall)
}

/// Starts a proxy that requires `me:secret` and, like many, only allows port 443.
fn start_proxy() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    spawn(move || listener.incoming().flatten().for_each(|client| _ = spawn(|| serve(client))));
    addr
}

fn serve(mut client: TcpStream) -> io::Result<()> {
    let lines = BufReader::new(&client).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    if !head.iter().any(|line| line == "Proxy-Authorization: Basic bWU6c2VjcmV0") {
        return client.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n");
    }
    let mut to: SocketAddr = head[0].split(' ').nth(1).unwrap().parse().unwrap();
    if to.port() != 443 {
        return client.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n");
    }
    if to.ip() == BEHIND_PROXY {
        to.set_ip(OUTSIDE.into());
    }
    let server = TcpStream::connect(to)?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    std::thread::scope(|scope| {
        for (mut from, mut to) in [(&client, &server), (&server, &client)] {
            to.set_nodelay(true).unwrap();
            scope.spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
        }
    });
    Ok(())
}

#[test]
fn gateways_and_sidecars_connect_through_a_proxy() {
    let Some(firewall) = network("through_a_proxy", "udp, tcp") else { return };
    let mesh = Mesh::new("proxy");
    let service = Service::echo();
    let proxied = mesh.with_env("HTTPS_PROXY", &format!("http://me:secret@{}", start_proxy()));
    let iad = mesh.cluster("iad").at(&[OUTSIDE]).flag("--tcp-listen", "10.9.0.1:443").start();
    let phx = proxied.cluster("phx").at(&[INSIDE]).start();
    mesh.link(&iad, &phx);
    wait_transport(&mesh, SOON, "tcp");
    let (_server, client) = sidecars(&proxied, &iad, &phx, &service);
    let transfer = Transfer::start(client.addr(SERVICE));

    firewall.drop_packets(&format!("ip saddr {} ip daddr {OUTSIDE}", client.ip));
    wait_until(SOON, "the sidecar has a tunnel", || client.scrape().sum(TUNNELS, "") >= 1.0);
    transfer.finish();
}

#[test]
fn an_issuers_keys_are_fetched_through_a_proxy() {
    let Some(_firewall) = network("keys_through_a_proxy", "tcp") else { return };
    let url = format!("http://me:secret@{}", start_proxy());
    let mesh = Mesh::new("proxy-keys").with_env("HTTPS_PROXY", &url);
    assert_keys_are_fetched(&mesh, &BEHIND_PROXY.to_string(), (OUTSIDE, 443).into());
}

#[test]
fn an_issuer_that_the_proxy_refuses_is_reached_directly() {
    let Some(_firewall) = network("keys_without_the_proxy", "tcp") else { return };
    let url = format!("http://me:secret@{}", start_proxy());
    let mesh = Mesh::new("proxy-own-keys").with_env("HTTPS_PROXY", &url);
    assert_keys_are_fetched(&mesh, &OUTSIDE.to_string(), (OUTSIDE, 6443).into());
}

#[test]
fn diagnose_names_a_proxy_that_fails_later() {
    let Some(firewall) = network("proxy_fails_later", "udp, tcp") else { return };
    let mesh = Mesh::new("proxy-later");
    let proxy = start_proxy();
    let proxied = mesh.with_env("HTTPS_PROXY", &format!("http://me:secret@{proxy}"));
    let iad = mesh.cluster("iad").at(&[OUTSIDE]).flag("--tcp-listen", "10.9.0.1:443").start();
    let phx = proxied.cluster("phx").at(&[INSIDE]).start();
    mesh.link(&iad, &phx);
    firewall.drop_packets(&format!("ip daddr {} tcp dport {}", proxy.ip(), proxy.port()));
    wait_until(SOON * 4, "the proxy is named", || {
        let output = mesh.run(&["diagnose", "-o", "json", "--context", "phx"]).stdout;
        output.contains("through the HTTP proxy") && output.contains("HTTPS_PROXY is unreachable")
    });
}

#[test]
fn an_unusable_proxy_does_not_affect_direct_connections() {
    let Some(firewall) = network("unusable_proxy", "udp") else { return };
    firewall.drop_packets("tcp dport 3128");
    for url in ["http://127.0.0.1:3128", "socks5://127.0.0.1:1080"] {
        let mesh = Mesh::new("proxy-unused").with_env("ALL_PROXY", url);
        let iad = mesh.cluster("iad").at(&[OUTSIDE]).start();
        let phx = mesh.cluster("phx").at(&[INSIDE]).start();
        mesh.link(&iad, &phx);
        assert!(!phx.gateways[0].process.log().contains(WARNING));
    }
}

#[test]
fn link_accept_and_the_log_say_why_the_proxy_failed() {
    let Some(firewall) = network("proxy_failed", "udp, tcp") else { return };
    firewall.drop_packets("tcp dport 3128");
    let mesh = Mesh::new("proxy-errors");
    let proxy = start_proxy();
    let _iad = mesh.cluster("iad").at(&[OUTSIDE]).start();
    let token = mesh.ok(&["link", "invite", "--context", "iad"]);
    let check = |host: u8, url: &str, text: &str| {
        let name = format!("inside{host}");
        let ip = Ipv4Addr::new(10, 9, 1, host);
        let cluster = mesh.with_env("https_proxy", url).cluster(&name).at(&[ip]).start();
        for _ in 0..2 {
            let accept = mesh.run(&["link", "accept", &token, "--context", &name]);
            let error = accept.refused(&["link-unreachable", "https_proxy", text]);
            assert!(!["UDP", "clocks", "secret"].iter().any(|word| error.contains(word)));
        }
        let log = cluster.gateways[0].process.log();
        assert!(log.matches(text).count() == 1 && !log.contains("secret"), "{log}");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| check(1, "http://me:secret@", "invalid URL"));
        scope.spawn(|| check(2, "http://me:secret@127.0.0.1:3128", "is unreachable"));
        scope.spawn(|| check(3, &format!("http://you:secret@{proxy}"), "(407)"));
        scope.spawn(|| check(4, &format!("http://me:secret@{proxy}"), "(403)"));
    });
}
