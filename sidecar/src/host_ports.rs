//! Finds listening ports in the host's socket tables.
//!
//! This has no side effects. A test connection could use up the only one an application accepts
//! (`nc -l`), and a test bind could block the application's own bind.

pub(crate) mod sock_diag;

use causeway_model::Transport;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The IPv4 and IPv6 TCP tables. Listening sockets come first in each.
const TCP_TABLES: [&str; 2] = ["/proc/thread-self/net/tcp", "/proc/thread-self/net/tcp6"];
/// The IPv4 and IPv6 UDP tables.
const UDP_TABLES: [&str; 2] = ["/proc/thread-self/net/udp", "/proc/thread-self/net/udp6"];
/// State of a listening TCP socket.
const STATE_LISTEN: &str = "0A";
/// State of an unconnected UDP socket.
const STATE_UNCONNECTED: &str = "07";

/// Whether `addr` is local and the socket tables are readable.
pub(crate) fn is_observable(addr: SocketAddr) -> bool {
    // only local addresses can be bound
    UdpSocket::bind((addr.ip(), 0))
        .and_then(|_| File::open(TCP_TABLES[0]))
        .inspect_err(|error| {
            tracing::debug!(%addr, %error, "cannot look for a listening socket");
        })
        .is_ok()
}

/// Whether a local socket listens on `addr`. `false` if that cannot be determined.
pub(crate) fn is_listening(addr: SocketAddr, transport: Transport) -> bool {
    // the usual case, which health checks repeat every second
    if transport == Transport::Tcp && addr.ip().is_loopback() && sock_diag::finds_listener(addr) {
        return true;
    }
    is_observable(addr) && any_listener(transport, |socket| accepts(socket, addr))
}

/// Whether a socket listens on the wildcard address with the port and family of `addr`.
pub(crate) fn has_wildcard_listener(addr: SocketAddr, transport: Transport) -> bool {
    any_listener(transport, |socket| {
        socket.port() == addr.port() && is_wildcard(socket, addr.is_ipv4())
    })
}

/// Whether a socket listens on `port` at an address that other hosts can reach.
pub(crate) fn has_external_listener(port: u16, transport: Transport) -> bool {
    any_listener(transport, |addr| addr.port() == port && !addr.ip().to_canonical().is_loopback())
}

/// The ports on which any local socket listens for TCP connections.
pub(crate) fn listening_tcp_ports() -> BTreeSet<u16> {
    listeners(Transport::Tcp).iter().map(SocketAddr::port).collect()
}

fn any_listener(transport: Transport, wanted: impl Fn(SocketAddr) -> bool) -> bool {
    listeners(transport).into_iter().any(wanted)
}

fn listeners(transport: Transport) -> Vec<SocketAddr> {
    let from_netlink = (transport == Transport::Tcp).then(sock_diag::tcp_listeners).flatten();
    from_netlink.unwrap_or_else(|| listeners_in_proc(transport))
}

fn listeners_in_proc(transport: Transport) -> Vec<SocketAddr> {
    let tables = match transport {
        Transport::Udp => UDP_TABLES,
        Transport::Tcp => TCP_TABLES,
    };
    let files = tables.iter().filter_map(|table| File::open(table).ok());
    files.flat_map(|file| listening_addrs(BufReader::new(file), transport)).collect()
}

/// The addresses of the listening sockets in `table`.
fn listening_addrs(table: impl BufRead, transport: Transport) -> Vec<SocketAddr> {
    let lines = table.lines().map_while(Result::ok).skip(1);
    let sockets = lines.map_while(|line| {
        let mut columns = line.split_ascii_whitespace().skip(1);
        let local = columns.next()?;
        let state = columns.nth(1)?;
        match transport {
            Transport::Udp => {
                Some((state == STATE_UNCONNECTED).then(|| parse_addr(local)).flatten())
            }
            Transport::Tcp => (state == STATE_LISTEN).then(|| parse_addr(local)),
        }
    });
    sockets.flatten().collect()
}

/// Whether a socket bound to `socket` receives traffic for `addr`.
fn accepts(socket: SocketAddr, addr: SocketAddr) -> bool {
    let same = socket.ip().to_canonical() == addr.ip().to_canonical();
    socket.port() == addr.port() && (same || is_wildcard(socket, addr.is_ipv4()))
}

fn is_wildcard(socket: SocketAddr, ipv4: bool) -> bool {
    match socket.ip() {
        // the table does not show whether it also accepts IPv4
        IpAddr::V6(ip) => ip.is_unspecified(),
        IpAddr::V4(ip) => ip.is_unspecified() && ipv4,
    }
}

/// Parses a table address: native-endian 32-bit words, then the port.
fn parse_addr(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let word = |at: usize| u32::from_str_radix(ip.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let ip: IpAddr = match ip.len() {
        8 => Ipv4Addr::from(word(0)?).into(),
        _ => {
            let words: Vec<u8> = [word(0)?, word(8)?, word(16)?, word(24)?].concat();
            Ipv6Addr::from(<[u8; 16]>::try_from(words).ok()?).into()
        }
    };
    Some((ip, u16::from_str_radix(port, 16).ok()?).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_socket_that_listens_is_found_without_a_connection() {
        for own in ["127.0.0.1:0", "0.0.0.0:0", "[::1]:0", "[::]:0"] {
            // Skip IPv6 on a host without it.
            let Ok(listener) = TcpListener::bind(own) else { continue };
            let port = listener.local_addr().unwrap().port();
            let ip: IpAddr = if own.starts_with("[::1") {
                Ipv6Addr::LOCALHOST.into()
            } else {
                Ipv4Addr::LOCALHOST.into()
            };
            assert!(is_listening((ip, port).into(), Transport::Tcp), "{own}");
            assert!(
                !is_listening((Ipv4Addr::new(192, 0, 2, 1), port).into(), Transport::Tcp),
                "no address of this host"
            );
            assert_eq!(
                has_wildcard_listener((Ipv4Addr::LOCALHOST, port).into(), Transport::Tcp),
                ["0.0.0.0:0", "[::]:0"].contains(&own),
                "{own}"
            );
            listener.set_nonblocking(true).unwrap();
            assert!(listener.accept().is_err(), "{own}: somebody connected");
            drop(listener);
            assert!(!is_listening((ip, port).into(), Transport::Tcp), "{own}");
        }
    }

    #[test]
    fn netlink_and_proc_list_the_same_listeners() {
        // more than fit in one response
        let addrs = ["127.0.0.63:0", "[::1]:0"].repeat(100);
        let own: Vec<_> = addrs.iter().filter_map(|addr| TcpListener::bind(addr).ok()).collect();
        let own: BTreeSet<_> = own.iter().map(|socket| socket.local_addr().unwrap()).collect();
        let netlink = sock_diag::tcp_listeners().expect("the kernel supports sock_diag");
        for found in [netlink, listeners_in_proc(Transport::Tcp)] {
            let missing: Vec<_> = own.iter().filter(|addr| !found.contains(addr)).collect();
            assert!(own.len() >= 100 && missing.is_empty(), "{missing:?}");
        }
    }

    #[test]
    fn only_unconnected_udp_sockets_are_found() {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let addr = SocketAddr::from(([127, 0, 0, 62], port));
        assert!(is_listening(addr, Transport::Udp) && has_wildcard_listener(addr, Transport::Udp));
        assert!(
            !has_wildcard_listener((Ipv6Addr::LOCALHOST, port).into(), Transport::Udp),
            "IPv6 is free"
        );
        socket.connect("127.0.0.1:9").unwrap();
        assert!(
            !is_listening(addr, Transport::Udp) && !has_wildcard_listener(addr, Transport::Udp)
        );
    }
}
