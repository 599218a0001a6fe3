//! Binds UDP sockets, and converts addresses between plain IPv4 and the mapped form that an IPv6
//! socket uses for them (RFC 4291 section 2.5.5.2).

#[cfg(target_os = "linux")]
use rustix::net::sockopt::{ip_mtu, ipv6_mtu};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr};

/// Requested socket buffer size, in bytes. The usual default of 208 KiB drops bursts. The kernel
/// may grant less (`net.core.rmem_max`, `net.core.wmem_max`).
pub const SOCKET_BUFFER: usize = 4 << 20;
/// The datagram size that every path must support (RFC 9000 section 14), in bytes.
pub(crate) const MIN_DATAGRAM: u16 = 1200;
/// The maximum configurable datagram size, which fits a 9,000-byte Ethernet frame. Above 12,000
/// bytes, the first flight exceeds quinn's initial congestion window and the handshake hangs.
pub(crate) const MAX_DATAGRAM: u16 = 8900;
/// The size of the headers with IPv6. With IPv4, the difference leaves room for an envelope.
const IP_AND_UDP_HEADERS: u32 = 48;

/// Whether other sockets may bind the same port.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PortUse {
    Exclusive,
    /// With `SO_REUSEPORT`.
    Shared,
}

/// Binds a non-blocking socket to `addr`; `[::]` is dual-stack.
pub(crate) fn bind(addr: SocketAddr, port_use: PortUse) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    if addr.is_ipv6() {
        socket.set_only_v6(!addr.ip().is_unspecified())?;
    }
    if port_use == PortUse::Shared {
        socket.set_reuse_port(true)?;
    }
    socket.bind(&addr.into())?;
    Ok(socket)
}

/// Requests [`SOCKET_BUFFER`] bytes in both directions. The kernel silently caps the size.
pub(crate) fn enlarge_buffers(socket: &Socket) -> io::Result<()> {
    socket.set_recv_buffer_size(SOCKET_BUFFER).and(socket.set_send_buffer_size(SOCKET_BUFFER))
}

/// The largest UDP payload for the first hop from `local` to `to`, if there is a route. Later hops
/// may allow less.
#[cfg(target_os = "linux")]
pub(crate) fn route_datagram_size(local: SocketAddr, to: SocketAddr) -> Option<u16> {
    let read_mtu = || -> io::Result<u32> {
        // connecting a UDP socket sends nothing
        let socket = bind(SocketAddr::new(local.ip(), 0), PortUse::Exclusive)?;
        socket.connect(&to.into())?;
        Ok(if local.is_ipv4() { ip_mtu(&socket)? } else { ipv6_mtu(&socket)? })
    };
    let mtu = read_mtu().inspect_err(|error| {
        tracing::debug!(%to, %error, "cannot read the MTU of a route");
    });
    Some(u16::try_from(mtu.ok()?.saturating_sub(IP_AND_UDP_HEADERS)).unwrap_or(u16::MAX))
}

/// Only Linux reports the MTU of a route.
#[cfg(not(target_os = "linux"))]
pub(crate) fn route_datagram_size(_local: SocketAddr, _to: SocketAddr) -> Option<u16> {
    None
}

/// The source address that the kernel selects for `to`, if there is a route. Nothing is sent.
pub fn source_towards(to: SocketAddr) -> Option<IpAddr> {
    let read_source = || {
        let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None)?;
        socket.connect(&to.into())?;
        socket.local_addr()
    };
    let source = read_source().inspect_err(|error| {
        tracing::debug!(%to, %error, "no source address");
    });
    Some(source.ok()?.as_socket()?.ip()).filter(|ip| !ip.is_unspecified())
}

/// Which of the local addresses `among` to send from: the one on the route to `to`, or else the
/// first of that family.
pub fn select_source(among: &[IpAddr], to: SocketAddr) -> Option<IpAddr> {
    let first = among.iter().copied().find(|ip| ip.is_ipv4() == to.is_ipv4());
    source_towards(to).filter(|ip| among.contains(ip)).or(first)
}

/// Converts an IPv4-mapped IPv6 address to plain IPv4.
pub(crate) fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// Converts `addr` to the form that a socket bound to `local` uses for it.
#[inline]
pub(crate) fn map_to_family(addr: SocketAddr, local: SocketAddr) -> SocketAddr {
    match addr {
        SocketAddr::V4(v4) if local.is_ipv6() => {
            SocketAddr::new(v4.ip().to_ipv6_mapped().into(), v4.port())
        }
        addr => addr,
    }
}
