//! TCP listeners, and the bind error for both TCP and UDP. The mesh's UDP sockets are created in
//! `causeway-transport`.

use rustix::io::{Errno, Result as Rustix};
use rustix::net::{self, AddressFamily, SocketType, sockopt};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

/// Listen backlog. The kernel caps it at `net.core.somaxconn`.
const BACKLOG: i32 = 4096;

/// A failure to listen on an address.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for {what} on {addr}: {source}{}", hint(source, flag))]
pub struct BindError {
    /// The purpose of the listener, such as "telemetry" or "the overlay".
    pub what: &'static str,
    /// The flag that sets the address, including its dashes.
    pub flag: &'static str,
    /// The address.
    pub addr: SocketAddr,
    /// The OS error.
    pub source: io::Error,
}

impl BindError {
    /// The stable reason code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self.source.kind() {
            ErrorKind::AddrInUse => "address_in_use",
            ErrorKind::AddrNotAvailable => "address_not_here",
            ErrorKind::PermissionDenied => "address_denied",
            _ => "bind_error",
        }
    }
}

fn hint(error: &io::Error, flag: &str) -> String {
    match error.kind() {
        ErrorKind::AddrInUse => {
            format!("; another process is listening there: choose another address with {flag}")
        }
        ErrorKind::AddrNotAvailable => {
            format!("; this host has no such address: choose a local address with {flag}")
        }
        ErrorKind::PermissionDenied => {
            format!(
                "; ports below 1024 need CAP_NET_BIND_SERVICE: grant it or choose a higher port \
                 with {flag}"
            )
        }
        _ => format!("; choose another address with {flag}"),
    }
}

/// Creates a [`BindError`]. `flag` is the option that sets the address, including its dashes.
pub fn bind_error(
    what: &'static str,
    flag: &'static str,
    addr: SocketAddr,
    source: io::Error,
) -> BindError {
    BindError { what, flag, addr, source }
}

/// The wildcard address with `port`: dual-stack `[::]`, or `0.0.0.0` if the kernel has no IPv6.
pub fn all_addresses(port: u16) -> SocketAddr {
    let socket = net::socket(AddressFamily::INET6, SocketType::DGRAM, None);
    wildcard_addr(port, socket.err() != Some(Errno::AFNOSUPPORT))
}

fn wildcard_addr(port: u16, has_ipv6: bool) -> SocketAddr {
    if has_ipv6 {
        (Ipv6Addr::UNSPECIFIED, port).into()
    } else {
        (Ipv4Addr::UNSPECIFIED, port).into()
    }
}

/// Binds a non-blocking TCP listener. `[::]` is always dual-stack, or IPv4 only if the kernel has
/// no IPv6. Port 0 picks a free port.
///
/// # Errors
/// The address cannot be bound.
pub fn bind_tcp(
    what: &'static str,
    flag: &'static str,
    addr: SocketAddr,
) -> Result<TcpListener, BindError> {
    listen(addr).map_err(|errno| bind_error(what, flag, addr, errno.into()))
}

fn listen(addr: SocketAddr) -> Rustix<TcpListener> {
    let is_all = addr.is_ipv6() && addr.ip().is_unspecified();
    let addr = if is_all { all_addresses(addr.port()) } else { addr };
    let family = if addr.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let flags = cfg_select! {
        target_os = "linux" => net::SocketFlags::CLOEXEC,
        _ => net::SocketFlags::empty(),
    };
    let socket = net::socket_with(family, SocketType::STREAM, flags, None)?;
    rustix::io::ioctl_fionbio(&socket, true)?;
    // connections of a previous process may still be closing on this port
    sockopt::set_socket_reuseaddr(&socket, true)?;
    if addr.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    net::bind(&socket, &addr)?;
    net::listen(&socket, BACKLOG)?;
    Ok(socket.into())
}

/// Whether loopback has an IPv6 address. Always false on systems without `/proc`.
pub fn loopback_has_ipv6() -> bool {
    // Use `thread-self`, because a thread can have its own network namespace.
    let addresses = std::fs::read_to_string("/proc/thread-self/net/if_inet6").unwrap_or_default();
    addresses.lines().any(|line| line.split_whitespace().next_back() == Some("lo"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream;

    #[test]
    fn a_port_in_use_is_reported_with_its_flag() {
        let first = bind_tcp("telemetry", "--telemetry", "127.0.0.1:0".parse().unwrap()).unwrap();
        let addr = first.local_addr().unwrap();
        let error = bind_tcp("telemetry", "--telemetry", addr).unwrap_err();
        assert_eq!(error.reason(), "address_in_use");
        let said = error.to_string();
        assert!(said.starts_with(&format!("cannot listen for telemetry on {addr}: ")), "{said}");
        assert!(
            said.ends_with(
                "another process is listening there: choose another address with --telemetry"
            ),
            "{said}"
        );
    }

    #[test]
    fn a_non_local_address_is_reported() {
        let error = bind_tcp("admin", "--admin", "192.0.2.1:0".parse().unwrap()).unwrap_err();
        assert_eq!(error.reason(), "address_not_here");
    }

    #[test]
    fn the_wildcard_address_is_ipv4_without_ipv6() {
        assert_eq!(wildcard_addr(7, false).to_string(), "0.0.0.0:7");
        assert_eq!(wildcard_addr(7, true).to_string(), "[::]:7");
    }

    #[test]
    fn a_port_rebinds_immediately_and_the_ipv6_wildcard_accepts_ipv4() {
        let mut addr: SocketAddr = "[::]:0".parse().unwrap();
        for _ in 0..3 {
            let listener = bind_tcp("test", "--test", addr).unwrap();
            addr = listener.local_addr().unwrap();
            listener.set_nonblocking(false).unwrap();
            let _client = TcpStream::connect(("127.0.0.1", addr.port())).unwrap();
            drop(listener.accept().unwrap());
        }
    }
}
