//! Asks the kernel about TCP sockets; see sock_diag(7).
//!
//! Reading `/proc/net/tcp` also scans the hash table of all connections on the host, which takes
//! milliseconds even if it is empty.

use rustix::net::netlink::SOCK_DIAG;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with,
};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

/// The sizes of `nlmsghdr`, and of it together with `inet_diag_req_v2`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: u8 = 72;
/// The kernel fills no more than this per response, unless it is offered more.
const RESPONSE_BYTES: usize = 8192;
const NLMSG_DONE: u16 = 3;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST | NLM_F_DUMP`
const DUMP_REQUEST: u16 = 0x301;
/// `NLM_F_REQUEST`
const EXACT_REQUEST: u16 = 1;
/// The first attribute of a socket, and its value if both directions are shut down.
const INET_DIAG_SHUTDOWN: u16 = 8;
const SHUTDOWN_MASK: u8 = 3;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u32 = 10;
const TCP_ESTABLISHED: u8 = 1;
/// The value of `idiag_timer` while no data is in flight, and keepalives are on.
const KEEPALIVE_TIMER: u8 = 2;

/// The listening addresses in this thread's network namespace. `None` if the kernel lacks the
/// interface, or a sandbox forbids it.
pub(super) fn tcp_listeners() -> Option<Vec<SocketAddr>> {
    let socket = open()?;
    let mut found = Vec::new();
    for family in [AF_INET, AF_INET6] {
        send(&socket, &request(family), SendFlags::empty()).ok()?;
        read_dump(&socket, &mut found)?;
    }
    Some(found)
}

/// Whether the owner of the connection `from` one address `to` another can no longer read from it.
/// `None` if that end is not in this thread's network namespace, or the kernel does not tell.
pub(crate) fn is_closed(from: SocketAddr, to: SocketAddr) -> Option<bool> {
    let buffer = look_up(from, to)?;
    let message = &buffer[HEADER_BYTES..];
    let is_found = field(&buffer, 4) == Some(SOCK_DIAG_BY_FAMILY.to_ne_bytes())
        && u32::from(message[1]) != TCP_LISTEN;
    // a socket loses its inode only after `close` has sent the FIN, but is shut down before
    let has_inode = field(message, 68) != Some([0; 4]);
    let is_shut_down = field(message, 74) == Some(INET_DIAG_SHUTDOWN.to_ne_bytes())
        && message[76] == SHUTDOWN_MASK;
    is_found.then_some(!has_inode || is_shut_down)
}

/// Whether the quiet connection `from` one address `to` another sends keepalives.
pub(crate) fn has_keepalive_timer(from: SocketAddr, to: SocketAddr) -> bool {
    look_up(from, to).is_some_and(|buffer| {
        field(&buffer, 4) == Some(SOCK_DIAG_BY_FAMILY.to_ne_bytes())
            && field(&buffer, HEADER_BYTES + 1) == Some([TCP_ESTABLISHED, KEEPALIVE_TIMER])
    })
}

/// Whether one lookup, which is much cheaper than a list, finds a listener for `addr`.
pub(crate) fn finds_listener(addr: SocketAddr) -> bool {
    look_up(addr, SocketAddr::new(addr.ip(), 0)).is_some_and(|buffer| {
        field(&buffer, 4) == Some(SOCK_DIAG_BY_FAMILY.to_ne_bytes())
            && u32::from(buffer[HEADER_BYTES + 1]) == TCP_LISTEN
    })
}

/// The kernel's response about the socket at `from` that would receive packets from `to`.
fn look_up(from: SocketAddr, to: SocketAddr) -> Option<[u8; 256]> {
    let mut request = request(if from.ip().to_canonical().is_ipv4() { AF_INET } else { AF_INET6 });
    request[6..8].copy_from_slice(&EXACT_REQUEST.to_ne_bytes());
    for (addr, port_at, ip_at) in [(from, 24, 28), (to, 26, 44)] {
        request[port_at..][..2].copy_from_slice(&addr.port().to_be_bytes());
        match addr.ip().to_canonical() {
            IpAddr::V4(ip) => request[ip_at..][..4].copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => request[ip_at..][..16].copy_from_slice(&ip.octets()),
        }
    }
    // INET_DIAG_NOCOOKIE
    request[64..].fill(0xff);
    let socket = open()?;
    let mut buffer = [0; 256];
    send(&socket, &request, SendFlags::empty()).ok()?;
    recv(&socket, &mut buffer, RecvFlags::empty()).ok()?;
    Some(buffer)
}

fn open() -> Option<OwnedFd> {
    // never blocks, because the kernel responds within the system calls
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(SOCK_DIAG))
        .inspect_err(|error| {
            tracing::trace!(%error, "no netlink socket: reading /proc");
        })
        .ok()
}

fn request(family: u8) -> [u8; REQUEST_BYTES as usize] {
    let mut request = [0; REQUEST_BYTES as usize];
    request[..4].copy_from_slice(&u32::from(REQUEST_BYTES).to_ne_bytes());
    request[4..6].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request[6..8].copy_from_slice(&DUMP_REQUEST.to_ne_bytes());
    request[16..18].copy_from_slice(&[family, IPPROTO_TCP]);
    request[20..24].copy_from_slice(&(1_u32 << TCP_LISTEN).to_ne_bytes());
    request
}

fn read_dump(socket: &OwnedFd, found: &mut Vec<SocketAddr>) -> Option<()> {
    let mut buffer = [0; RESPONSE_BYTES];
    loop {
        let (received, _) = recv(socket, &mut buffer, RecvFlags::empty()).ok()?;
        let mut rest = buffer.get(..received).filter(|rest| !rest.is_empty())?;
        while !rest.is_empty() {
            let length = usize::try_from(u32::from_ne_bytes(field(rest, 0)?)).ok()?;
            let body = rest.get(HEADER_BYTES..length)?;
            match u16::from_ne_bytes(field(rest, 4)?) {
                SOCK_DIAG_BY_FAMILY => found.push(local_addr(body)?),
                // its body is an error number
                NLMSG_DONE => return (field(body, 0)? == [0; 4]).then_some(()),
                _ => return None,
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// Reads the local address from an `inet_diag_msg`.
fn local_addr(message: &[u8]) -> Option<SocketAddr> {
    let ip = match *message.first()? {
        AF_INET => IpAddr::from(field::<4>(message, 8)?),
        _ => IpAddr::from(field::<16>(message, 8)?),
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes(field(message, 4)?)))
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}
