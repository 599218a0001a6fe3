//! The socket that receives all redirected datagrams, with TPROXY or with NAT.

mod batch;

pub use batch::{RedirectedBatch, RedirectedDatagram};

use crate::error::CaptureSocketError;
use crate::socket::{RECEIVE_BUFFER, bind, grow_receive_buffer, open};
use socket2::{Domain, MsgHdr, SockRef, Socket, Type};
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use tokio::io::Interest;

/// Receives redirected datagrams. There is one per address family, bound to the outbound port on
/// `127.0.0.1` or `::1`.
#[derive(Debug)]
pub struct TransparentUdp {
    socket: tokio::net::UdpSocket,
}

impl TransparentUdp {
    /// Binds to `addr`. Must be called in a Tokio runtime with I/O.
    ///
    /// # Errors
    /// The process has neither CAP_NET_RAW nor CAP_NET_ADMIN, the port is in use, or the socket
    /// cannot be created.
    pub fn bind(addr: SocketAddr) -> Result<Self, CaptureSocketError> {
        let socket = bind_transparent(addr)?;
        Self::from_std(socket).map_err(CaptureSocketError::system("register", addr))
    }

    /// Wraps a socket from [`bind_transparent`], possibly handed over by another process. Must be
    /// called in a Tokio runtime with I/O.
    ///
    /// # Errors
    /// The OS error.
    pub fn from_std(socket: UdpSocket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self { socket: tokio::net::UdpSocket::from_std(socket)? })
    }

    /// The bound address.
    ///
    /// # Errors
    /// The OS error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Waits for datagrams and reads up to a full `batch` with one system call.
    ///
    /// Cancel safe. The batch may be empty if all datagrams were sent directly to this socket
    /// instead of a virtual address.
    ///
    /// # Errors
    /// The OS error; the socket stays usable.
    pub async fn recv(&self, batch: &mut RedirectedBatch) -> io::Result<()> {
        self.socket.async_io(Interest::READABLE, || batch.receive(self.socket.as_fd())).await
    }
}

impl AsFd for TransparentUdp {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Binds the socket for a [`TransparentUdp`]. Reading from it needs no privilege.
///
/// # Errors
/// As for [`TransparentUdp::bind`].
pub fn bind_transparent(addr: SocketAddr) -> Result<UdpSocket, CaptureSocketError> {
    let socket = open(addr, Type::DGRAM)?;
    set_transparent(&socket, addr)?;
    grow_receive_buffer(&socket, addr);
    bind(&socket, addr)?;
    Ok(socket.into())
}

/// Binds the socket for a [`TransparentUdp`] without a privilege, for the rules that translate the
/// port. `addr` is a wildcard address, of which only this host's datagrams are read.
///
/// # Errors
/// The port is in use, or the kernel does not show marks to this user.
pub fn bind_translated(addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = open(addr, Type::DGRAM).map_err(io::Error::other)?;
    socket.set_reuse_address(false)?;
    if addr.is_ipv6() {
        // Bound to `lo`, it could not reply to the host's other IPv6 addresses.
        socket.set_freebind_v6(true)?;
    } else {
        socket.bind_device(Some(b"lo"))?;
    }
    batch::enable_original_destination(socket.as_fd(), addr.is_ipv4())?;
    batch::enable_marks(socket.as_fd())?;
    // the limit is the node's, so a warning in each pod would not help
    let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER);
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

/// Replies on a socket from [`bind_translated`], from the virtual address `from`.
///
/// # Errors
/// The OS error.
pub fn send_from(
    socket: &UdpSocket,
    from: IpAddr,
    payload: &[u8],
    to: SocketAddr,
) -> io::Result<()> {
    // `in_pktinfo` and `in6_pktinfo`, without an interface
    let (level, kind, info) = match from {
        IpAddr::V4(ip) => (libc::SOL_IP, libc::IP_PKTINFO, [[0; 4], ip.octets(), [0; 4]].concat()),
        IpAddr::V6(ip) => {
            (libc::SOL_IPV6, libc::IPV6_PKTINFO, [&ip.octets()[..], &[0; 4]].concat())
        }
    };
    let length = size_of::<libc::cmsghdr>() + info.len();
    let control =
        [&length.to_ne_bytes()[..], &level.to_ne_bytes(), &kind.to_ne_bytes(), &info].concat();
    let to = to.into();
    let buffers = [IoSlice::new(payload)];
    let message = MsgHdr::new().with_addr(&to).with_buffers(&buffers).with_control(&control);
    SockRef::from(socket).sendmsg(&message, 0).map(drop)
}

fn set_transparent(socket: &Socket, addr: SocketAddr) -> Result<(), CaptureSocketError> {
    let v4 = Domain::for_address(addr) == Domain::IPV4;
    let set =
        if v4 { socket.set_ip_transparent_v4(true) } else { socket.set_ip_transparent_v6(true) };
    set.map_err(|source| match source.kind() {
        io::ErrorKind::PermissionDenied => CaptureSocketError::NotTransparent { addr, source },
        _ => CaptureSocketError::System { what: "set up", addr, source },
    })?;
    batch::enable_original_destination(socket.as_fd(), v4)
        .map_err(CaptureSocketError::system("set up", addr))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Without a network namespace, root has the capability but no route to a VIP. Other users have
    /// neither.
    #[tokio::test]
    async fn datagrams_come_with_source_and_destination() {
        for host in ["127.0.0.1", "[::1]"] {
            let captured = match TransparentUdp::bind(format!("{host}:0").parse().unwrap()) {
                Ok(captured) => captured,
                Err(error) if error.reason() == "capability_missing" => {
                    assert!(error.to_string().contains("CAP_NET_RAW or CAP_NET_ADMIN"), "{error}");
                    continue;
                }
                // This host has no IPv6.
                Err(error) => {
                    assert!(host == "[::1]" && error.reason() != "address_in_use", "{error}");
                    continue;
                }
            };
            let to = captured.local_addr().unwrap();
            let client = UdpSocket::bind(format!("{host}:0")).unwrap();
            let mut batch = RedirectedBatch::new();
            for size in [0_usize, 1, 1400, 65_000] {
                client.send_to(&vec![7; size], to).unwrap();
                let received = captured.recv(&mut batch);
                tokio::time::timeout(Duration::from_secs(5), received).await.unwrap().unwrap();
                let got: Vec<_> = batch.all().collect();
                assert_eq!(got.len(), 1);
                assert_eq!(
                    (got[0].payload.len(), got[0].source),
                    (size, client.local_addr().unwrap())
                );
                assert_eq!(got[0].original, to);
                assert_eq!(batch.iter().count(), 0, "what was not redirected is not handed on");
            }
        }
    }
}
