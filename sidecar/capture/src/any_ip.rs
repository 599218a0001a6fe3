//! Sockets that listen on virtual addresses, for `--capture vip`. A local route makes these
//! addresses local, so binding needs no privilege.
//!
//! The sockets accept only loopback traffic; otherwise a neighbor could send packets to a virtual
//! address and use the mesh as this workload. TCP binds to the interface, because a TCP socket
//! filter needs privileges. UDP uses a filter, because a socket bound to an interface cannot reply
//! over IPv6 to an address of another interface. As a result, an application that binds a local
//! IPv6 address other than `::1` can reach virtual addresses over UDP but not TCP.

use crate::error::CaptureSocketError;
use crate::socket::{bind_virtual, grow_receive_buffer, open};
use socket2::{SockFilter, Type};
use std::net::{SocketAddr, TcpListener, UdpSocket};

/// Listen backlog. The kernel caps it at `net.core.somaxconn`.
const BACKLOG: i32 = 4096;

/// Binds a non-blocking listener to a virtual address.
///
/// # Errors
/// The local route is missing, the port is in use or privileged, or the socket cannot be created.
pub fn bind_tcp(addr: SocketAddr) -> Result<TcpListener, CaptureSocketError> {
    let socket = open(addr, Type::STREAM)?;
    let bound = socket.bind_device(Some(b"lo"));
    bound.map_err(CaptureSocketError::system("bind to loopback", addr))?;
    bind_virtual(&socket, addr)?;
    socket.listen(BACKLOG).map_err(CaptureSocketError::system("listen on", addr))?;
    Ok(socket.into())
}

/// Binds a non-blocking UDP socket to a virtual address, which is also its source address.
///
/// # Errors
/// As for [`bind_tcp`].
pub fn bind_udp(addr: SocketAddr) -> Result<UdpSocket, CaptureSocketError> {
    let socket = open(addr, Type::DGRAM)?;
    let attached = socket.attach_filter(&FROM_LOOPBACK);
    attached.map_err(CaptureSocketError::system("set up", addr))?;
    grow_receive_buffer(&socket, addr);
    bind_virtual(&socket, addr)?;
    Ok(socket.into())
}

/// A BPF program for SO_ATTACH_FILTER (socket(7)) that accepts only packets from loopback.
const FROM_LOOPBACK: [SockFilter; 4] = [
    // Load the interface index (SKF_AD_OFF + SKF_AD_IFINDEX in linux/filter.h).
    SockFilter::new(0x20, 0, 0, 0xffff_f008),
    // Accept if it is 1, loopback's index in every network namespace; otherwise drop.
    SockFilter::new(0x15, 0, 1, 1),
    SockFilter::new(0x06, 0, 0, u32::MAX),
    SockFilter::new(0x06, 0, 0, 0),
];

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpStream;

    #[test]
    fn a_missing_route_suggests_sidecar_init() {
        let addr = "[fd9c:43a6:77c1::1]:80".parse().unwrap();
        for error in [bind_tcp(addr).unwrap_err(), bind_udp(addr).unwrap_err()] {
            if error.reason() == "route_missing" {
                assert!(
                    error.to_string().contains("causeway sidecar init --capture vip"),
                    "{error}"
                );
            } else {
                // Without IPv6 the socket cannot be created, and without CAP_NET_BIND_SERVICE the
                // port cannot be bound.
                assert!(["socket_error", "address_denied"].contains(&error.reason()), "{error}");
            }
        }
    }

    #[test]
    fn loopback_traffic_is_accepted() {
        let listener = bind_tcp("127.0.0.61:0".parse().unwrap()).unwrap();
        listener.set_nonblocking(false).unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(b"hello").unwrap();
        let (mut accepted, _) = listener.accept().unwrap();
        let mut got = [0; 5];
        accepted.read_exact(&mut got).unwrap();
        assert_eq!(&got, b"hello");

        let socket = bind_udp("127.0.0.61:0".parse().unwrap()).unwrap();
        socket.set_nonblocking(false).unwrap();
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        client.send_to(b"hello", socket.local_addr().unwrap()).unwrap();
        let (length, from) = socket.recv_from(&mut got).unwrap();
        assert_eq!((length, from), (5, client.local_addr().unwrap()));
    }
}
