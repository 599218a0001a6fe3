//! The gateway's forwarding sockets: batched UDP I/O with GRO and GSO.
//!
//! Only handles sockets and system calls. The forwarder parses packets and decides where they go.

mod marks;
mod mmsg;
mod receive;
mod send;

pub use crate::udp::SOCKET_BUFFER;
pub use marks::PacketMarks;
pub(crate) use mmsg::send_run;
pub use mmsg::{SendAddress, SendStats};
pub use quinn_udp::EcnCodepoint;
pub use receive::{ReceiveBatch, ReceivedMessage};
pub use send::{SendBatch, SendQueue};

use crate::udp::{self, PortUse};
use quinn_udp::{Transmit, UdpSocketState};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

/// A non-blocking UDP socket for forwarding packets.
#[derive(Debug)]
pub struct ForwardSocket {
    socket: UdpSocket,
    state: UdpSocketState,
    local: SocketAddr,
}

impl ForwardSocket {
    /// Binds `count` sockets to `addr` with `SO_REUSEPORT`, so the kernel spreads sources over them
    /// by address hash. `[::]` is dual-stack. With port 0, all share one free port.
    pub fn bind_group(addr: SocketAddr, count: usize) -> io::Result<Vec<Self>> {
        // bind without SO_REUSEPORT first to detect another process on the port; otherwise two
        // gateways of one user would silently share packets
        let probe = udp::bind(addr, PortUse::Exclusive)?;
        let addr = probe.local_addr()?.as_socket().ok_or(io::ErrorKind::InvalidInput)?;
        drop(probe);
        (0..count.max(1)).map(|_| Self::bind(addr, PortUse::Shared)).collect()
    }

    /// Binds a free port on `ip`.
    pub fn bind_any_port(ip: IpAddr) -> io::Result<Self> {
        Self::bind(SocketAddr::new(ip, 0), PortUse::Exclusive)
    }

    fn bind(addr: SocketAddr, port_use: PortUse) -> io::Result<Self> {
        let socket = udp::bind(addr, port_use)?;
        // a failure is not fatal: `causeway check` reports the granted sizes
        if let Err(error) = udp::enlarge_buffers(&socket) {
            tracing::debug!(%error, "cannot enlarge the socket buffers");
        }
        let socket: UdpSocket = socket.into();
        let state = UdpSocketState::new((&socket).into())?;
        let local = socket.local_addr()?;
        Ok(Self { local, socket, state })
    }

    /// Duplicates the socket.
    pub fn try_clone(&self) -> io::Result<Self> {
        let socket = self.socket.try_clone()?;
        let state = UdpSocketState::new((&socket).into())?;
        Ok(Self { socket, state, local: self.local })
    }

    /// The bound address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// The receive and send buffer sizes, in bytes as reported by the kernel.
    pub fn buffer_sizes(&self) -> io::Result<(usize, usize)> {
        Ok((
            self.state.recv_buffer_size((&self.socket).into())?,
            self.state.send_buffer_size((&self.socket).into())?,
        ))
    }

    /// Receives without blocking. Returns the number of messages, which may be 0.
    pub fn receive(&self, batch: &mut ReceiveBatch) -> io::Result<usize> {
        batch.fill(&self.socket)
    }

    /// Sends one datagram. Fails with `WouldBlock` if the socket buffer is full.
    pub fn send_to(&self, datagram: &[u8], to: impl Into<SendAddress>) -> io::Result<()> {
        let SendAddress { addr: destination, source: src_ip } = to.into();
        if src_ip.is_none() {
            return self.socket.send_to(datagram, self.wire_addr(destination)).map(drop);
        }
        self.transmit(&Transmit {
            destination,
            ecn: None,
            contents: datagram,
            segment_size: None,
            src_ip,
        })
    }

    /// The source to name in a reply to a datagram that was sent to `local`. A wildcard socket
    /// would otherwise reply from whichever address the route prefers (RFC 1122 section 4.1.3.5).
    pub fn reply_source(&self, local: Option<IpAddr>) -> Option<IpAddr> {
        let needs_interface =
            |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        local.filter(|ip| self.local.ip().is_unspecified() && !needs_interface(ip))
    }

    /// Whether this socket can send to `to`: it has the same address family or is dual-stack.
    pub fn can_reach(&self, to: SocketAddr) -> bool {
        to.is_ipv4() == self.local.is_ipv4() || self.local.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED)
    }

    /// Maps `addr` to this socket's address family.
    fn wire_addr(&self, addr: SocketAddr) -> SocketAddr {
        udp::map_to_family(addr, self.local)
    }

    /// Sends a transmit from quinn, as quinn's own sockets do.
    pub(crate) fn transmit(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let destination = self.wire_addr(transmit.destination);
        self.state.try_send(
            (&self.socket).into(),
            &Transmit {
                destination,
                src_ip: self.reply_source(transmit.src_ip),
                ..transmit.clone()
            },
        )
    }

    fn raw_fd(&self) -> i32 {
        self.socket.as_raw_fd()
    }
}

impl AsFd for ForwardSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    fn local(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn receive_some(socket: &ForwardSocket, batch: &mut ReceiveBatch) -> usize {
        let deadline = Instant::now() + Duration::from_secs(5);
        loop {
            let count = socket.receive(batch).unwrap();
            if count > 0 || Instant::now() > deadline {
                return count;
            }
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_taken_port_is_refused_although_the_group_shares_one() {
        let group = ForwardSocket::bind_group(local(0), 2).unwrap();
        assert_eq!(group[0].local_addr(), group[1].local_addr());
        let error = ForwardSocket::bind_group(group[0].local_addr(), 2).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn batched_datagrams_keep_their_sizes_order_and_marks() {
        let [a, b] = [
            ForwardSocket::bind_any_port(local(0).ip()).unwrap(),
            ForwardSocket::bind_any_port(local(0).ip()).unwrap(),
        ];
        let data: Vec<u8> = (0..3 * 100 + 40).map(|i| u8::try_from(i % 251).unwrap()).collect();
        let tail = vec![7u8; 900];
        let mut queue = SendQueue::new();
        let mut batch = queue.begin();
        batch.push(b.local_addr(), PacketMarks::new(8, Some(EcnCodepoint::Ect0)), &data, 100);
        batch.push(b.local_addr(), PacketMarks::default(), &tail, 900);
        let sent = batch.flush(&a);
        assert_eq!((sent.datagrams, sent.lost), (5, 0));
        let mut received = Vec::new();
        let mut buffers = ReceiveBatch::new();
        while received.len() < 5 {
            assert!(
                receive_some(&b, &mut buffers) > 0,
                "only {} of 5 datagrams arrived",
                received.len()
            );
            for message in buffers.iter() {
                assert_eq!(message.from, a.local_addr());
                received.extend(
                    message.data.chunks(message.stride).map(|d| (d.to_vec(), message.marks)),
                );
            }
        }
        let sizes: Vec<usize> = received.iter().map(|(d, _)| d.len()).collect();
        assert_eq!(sizes, [100, 100, 100, 40, 900]);
        assert_eq!(received[..4].iter().flat_map(|(d, _)| d.clone()).collect::<Vec<_>>(), data);
        assert!(received[..4].iter().all(|(_, marks)| marks.byte() == 0x22));
        assert_eq!(received[4].1.byte(), 0);
    }

    #[test]
    fn more_than_64_kib_for_one_destination_is_split() {
        let [a, b] = [
            ForwardSocket::bind_any_port(local(0).ip()).unwrap(),
            ForwardSocket::bind_any_port(local(0).ip()).unwrap(),
        ];
        let data = vec![3u8; 20 * 8900];
        let mut queue = SendQueue::new();
        let mut batch = queue.begin();
        batch.push(b.local_addr(), PacketMarks::default(), &data[..7 * 8900], 8900);
        batch.push(b.local_addr(), PacketMarks::default(), &data[7 * 8900..14 * 8900], 8900);
        batch.push(b.local_addr(), PacketMarks::default(), &data[14 * 8900..], 8900);
        let sent = batch.flush(&a);
        assert_eq!((sent.datagrams, sent.lost), (20, 0));
        assert!(sent.messages >= 3);
        let mut buffers = ReceiveBatch::new();
        let mut total = 0;
        while total < data.len() {
            assert!(receive_some(&b, &mut buffers) > 0, "{total} of {} bytes arrived", data.len());
            total += buffers.iter().map(|message| message.data.len()).sum::<usize>();
        }
    }

    #[test]
    fn a_wildcard_socket_replies_from_the_address_that_was_called() {
        for wildcard in ["0.0.0.0", "::"] {
            let Ok(server) = ForwardSocket::bind_any_port(wildcard.parse().unwrap()) else {
                continue;
            };
            let client = ForwardSocket::bind_any_port(local(0).ip()).unwrap();
            let called = SocketAddr::from(([127, 0, 0, 9], server.local_addr().port()));
            client.send_to(b"ping", called).unwrap();
            let mut buffers = ReceiveBatch::new();
            let mut queue = SendQueue::new();
            receive_some(&server, &mut buffers);
            let ReceivedMessage { from, to, .. } = buffers.iter().next().unwrap();
            let back = SendAddress { addr: from, source: server.reply_source(to) };
            let mut source = || {
                receive_some(&client, &mut buffers);
                buffers.iter().next().unwrap().from
            };
            server.send_to(b"pong", back).unwrap();
            assert_eq!(source(), called, "{wildcard}");
            let mut batch = queue.begin();
            batch.push(back, PacketMarks::new(8, Some(EcnCodepoint::Ect0)), &[7; 200], 100);
            assert_eq!(batch.flush(&server).messages, 1);
            assert_eq!(source(), called, "{wildcard}");
        }
    }

    #[test]
    fn an_ipv6_socket_carries_ipv4_too() {
        let Ok(group) = ForwardSocket::bind_group(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)), 1)
        else {
            return;
        };
        let v4 = ForwardSocket::bind_any_port(local(0).ip()).unwrap();
        assert!(group[0].can_reach(v4.local_addr()));
        assert!(!v4.can_reach(SocketAddr::from((Ipv6Addr::LOCALHOST, 1))));
        v4.send_to(b"ping", local(group[0].local_addr().port())).unwrap();
        let mut buffers = ReceiveBatch::new();
        assert_eq!(receive_some(&group[0], &mut buffers), 1);
        let from = buffers.iter().next().unwrap().from;
        assert_eq!(from, v4.local_addr());
        let mut queue = SendQueue::new();
        let mut batch = queue.begin();
        batch.push(from, PacketMarks::new(8, Some(EcnCodepoint::Ect1)), b"pong", 4);
        assert_eq!(batch.flush(&group[0]).lost, 0);
        assert_eq!(receive_some(&v4, &mut buffers), 1);
        assert_eq!(buffers.iter().next().unwrap().marks.ecn(), Some(EcnCodepoint::Ect1));
    }
}
