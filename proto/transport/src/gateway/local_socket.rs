//! The queue from the forwarder to the gateway's own endpoint, exposed to quinn as a socket.

use super::transit::{TransitExit, envelope_scope, transit_cluster};
use crate::forward::{EcnCodepoint, ForwardSocket};
use crate::udp::{canonical, map_to_family, source_towards};
use causeway_wire::packet::{PacketHeader, PacketType};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};

/// Maximum packet size, in bytes. Control connections never negotiate more.
const MAX_PACKET_SIZE: usize = 9000;
/// Maximum number of queued packets. Further ones are dropped, as with a full socket buffer.
const CAPACITY: usize = 4096;
/// Initial packets are dropped at this length, which leaves room for established connections.
const INITIAL_CAPACITY: usize = CAPACITY / 4;
/// Maximum number of destinations whose source address is cached.
const MAX_ROUTES: usize = 1024;

struct LocalPacket {
    from: SocketAddr,
    to: Option<IpAddr>,
    ecn: Option<EcnCodepoint>,
    data: Box<[u8]>,
}

#[derive(Default)]
struct LocalQueueState {
    packets: VecDeque<LocalPacket>,
    waker: Option<Waker>,
}

/// Packets addressed to the gateway itself, pushed by forwarder threads and read by the endpoint.
/// Also holds the exit for transit traffic.
#[derive(Clone, Default)]
pub struct LocalPacketQueue {
    queue: Arc<Mutex<LocalQueueState>>,
    exit: Arc<OnceLock<Arc<dyn TransitExit>>>,
}

impl LocalPacketQueue {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the exit for packets sent to a [`super::transit_addr`]. Only the first call has an
    /// effect. Until then, such packets are dropped.
    pub fn set_transit_exit(&self, exit: Arc<dyn TransitExit>) {
        let _ = self.exit.set(exit);
    }

    /// Queues datagrams from one source, with the local address if known. Returns how many were
    /// dropped because the queue was full or they were too large.
    pub fn push(
        &self,
        from: SocketAddr,
        to: Option<IpAddr>,
        ecn: Option<EcnCodepoint>,
        run: &[u8],
        stride: usize,
    ) -> u64 {
        let mut dropped = 0;
        let mut queue = self.lock();
        for datagram in run.chunks(stride.max(1)) {
            let is_initial = PacketHeader::parse(datagram)
                .is_ok_and(|header| header.packet_type == PacketType::Initial);
            let capacity = if is_initial { INITIAL_CAPACITY } else { CAPACITY };
            if queue.packets.len() < capacity && datagram.len() <= MAX_PACKET_SIZE {
                queue.packets.push_back(LocalPacket { from, to, ecn, data: datagram.into() });
            } else {
                dropped += 1;
            }
        }
        let waker = queue.waker.take();
        drop(queue);
        if let Some(waker) = waker {
            waker.wake();
        }
        dropped
    }

    pub(super) fn len(&self) -> usize {
        self.lock().packets.len()
    }

    fn lock(&self) -> MutexGuard<'_, LocalQueueState> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for LocalPacketQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LocalPacketQueue({})", self.lock().packets.len())
    }
}

/// The endpoint's socket.
#[derive(Debug)]
pub(super) struct LocalSocket {
    packets: LocalPacketQueue,
    sockets: Vec<ForwardSocket>,
    /// The kernel's source address for each destination.
    routes: Mutex<FxHashMap<IpAddr, IpAddr>>,
}

impl LocalSocket {
    pub(super) fn new(packets: LocalPacketQueue, sockets: Vec<ForwardSocket>) -> Self {
        Self { packets, sockets, routes: Mutex::default() }
    }

    /// Maps a source address to the socket's family. quinn does the same with the addresses that it
    /// dials, and ignores packets whose source differs.
    fn map_source(&self, from: SocketAddr) -> SocketAddr {
        self.primary().map_or(from, |socket| map_to_family(from, socket.local_addr()))
    }

    /// The socket whose address is reported to quinn. IPv6 is preferred, because quinn will not
    /// dial IPv6 from an IPv4 socket.
    fn primary(&self) -> Option<&ForwardSocket> {
        self.sockets
            .iter()
            .find(|socket| socket.local_addr().is_ipv6())
            .or_else(|| self.sockets.first())
    }

    /// The socket for sending to `to`, preferably the one bound to `src_ip`, or else the one on the
    /// route there.
    fn egress_socket(&self, to: SocketAddr, src_ip: Option<IpAddr>) -> Option<&ForwardSocket> {
        let mut usable = self.sockets.iter().filter(|socket| socket.can_reach(to));
        let routed = || usable.clone().nth(1).and_then(|_| self.routed_source(to));
        let at = src_ip.map(|ip| ip.to_canonical()).or_else(routed);
        let named = at.and_then(|ip| usable.clone().find(|socket| socket.local_addr().ip() == ip));
        named.or_else(|| usable.next())
    }

    fn routed_source(&self, to: SocketAddr) -> Option<IpAddr> {
        let mut routes = self.routes.lock().unwrap_or_else(PoisonError::into_inner);
        if routes.len() >= MAX_ROUTES {
            routes.clear();
        }
        let source = routes.get(&to.ip()).copied().or_else(|| source_towards(to))?;
        routes.insert(to.ip(), source);
        Some(source)
    }
}

/// Always writable: a full socket buffer is treated as loss, which control connections recover
/// from.
#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncUdpSocket for LocalSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let to = canonical(transmit.destination);
        let exit = self.packets.exit.get();
        let stride = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        if let Some((scope, cluster)) = envelope_scope(to).zip(transit_cluster(to)) {
            exit.inspect(|exit| exit.send(scope, cluster, transmit.contents, stride));
            return Ok(());
        }
        if exit.is_some_and(|exit| exit.send_tunneled(to, transmit.contents, stride)) {
            return Ok(());
        }
        // ignore errors: returning one would close every connection, not just the one to this peer
        if let Some(socket) = self.egress_socket(to, transmit.src_ip) {
            // quinn mapped the address for the primary socket, but this one may have another family
            if let Err(error) = socket.transmit(&Transmit { destination: to, ..transmit.clone() }) {
                tracing::debug!(%to, %error, "send failed");
            }
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut queue = self.packets.lock();
        let mut count = 0;
        for (buffer, meta) in bufs.iter_mut().zip(meta) {
            let Some(packet) = queue.packets.pop_front() else { break };
            let len = packet.data.len();
            // drop a packet above the negotiated size: quinn skips slots of length 0
            let fits = len <= buffer.len();
            if fits {
                buffer[..len].copy_from_slice(&packet.data);
            }
            let len = if fits { len } else { 0 };
            let addr = self.map_source(packet.from);
            *meta = RecvMeta { addr, len, stride: len, ecn: packet.ecn, dst_ip: packet.to };
            count += 1;
        }
        if count == 0 {
            queue.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.primary()
            .map(ForwardSocket::local_addr)
            .ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
    }

    fn may_fragment(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::super::transit::transit_addr;
    use super::*;
    use causeway_model::ClusterId;
    use causeway_wire::envelope::EnvelopeScope;

    #[derive(Debug, Default)]
    struct Sent(Mutex<Vec<(ClusterId, usize, usize)>>);

    impl TransitExit for Sent {
        fn send(&self, _: EnvelopeScope, cluster: ClusterId, datagrams: &[u8], stride: usize) {
            self.0.lock().unwrap().push((cluster, datagrams.len(), stride));
        }

        fn send_tunneled(&self, _: SocketAddr, _: &[u8], _: usize) -> bool {
            false
        }
    }

    fn socket(packets: &LocalPacketQueue, listen: &str) -> LocalSocket {
        let socket = ForwardSocket::bind_any_port(listen.parse().unwrap()).unwrap();
        LocalSocket::new(packets.clone(), vec![socket])
    }

    fn transmit(destination: SocketAddr, segment_size: Option<usize>) -> Transmit<'static> {
        Transmit { destination, ecn: None, contents: &[7; 250], segment_size, src_ip: None }
    }

    #[test]
    fn transit_packets_use_only_the_transit_exit() {
        let packets = LocalPacketQueue::new();
        let sent = Arc::new(Sent::default());
        let own = socket(&packets, "127.0.0.1");
        let cluster = ClusterId::new(9).unwrap();
        own.try_send(&transmit(transit_addr(cluster), None)).unwrap();
        packets.set_transit_exit(sent.clone());
        own.try_send(&transmit(transit_addr(cluster), None)).unwrap();
        own.try_send(&transmit(transit_addr(cluster), Some(100))).unwrap();
        own.try_send(&transmit("127.0.0.1:9".parse().unwrap(), None)).unwrap();
        assert_eq!(*sent.0.lock().unwrap(), [(cluster, 250, 250), (cluster, 250, 100)]);
    }

    #[test]
    fn both_families_get_replies_regardless_of_listener_order() {
        let bind = |ip: &str| ForwardSocket::bind_any_port(ip.parse().unwrap());
        if bind("::1").is_err() {
            return;
        }
        for order in [["::1", "127.0.0.1"], ["127.0.0.1", "::1"]] {
            let sockets: Vec<ForwardSocket> = order.iter().map(|ip| bind(ip).unwrap()).collect();
            let ports: Vec<SocketAddr> = sockets.iter().map(ForwardSocket::local_addr).collect();
            let own = LocalSocket::new(LocalPacketQueue::new(), sockets);
            assert!(
                own.local_addr().unwrap().is_ipv6(),
                "quinn calls no IPv6 address from {order:?}"
            );
            for ip in ["127.0.0.1", "::1"] {
                let ip: IpAddr = ip.parse().unwrap();
                let peer = std::net::UdpSocket::bind((ip, 0)).unwrap();
                peer.set_read_timeout(Some(std::time::Duration::from_secs(5))).unwrap();
                let called = peer.local_addr().unwrap();
                for (destination, src_ip) in [
                    (own.map_source(called), None),
                    (own.map_source(called), Some(ip)),
                    (called, None),
                ] {
                    own.try_send(&Transmit { src_ip, ..transmit(destination, None) }).unwrap();
                    let mut packet = [0; 300];
                    let (len, from) = peer.recv_from(&mut packet).unwrap();
                    assert_eq!(len, 250, "{order:?} {destination}");
                    assert!(ports.contains(&from) && from.ip() == ip, "{from} {ports:?}");
                }
            }
        }
    }

    #[test]
    fn sources_are_mapped_to_the_family_that_quinn_dials() {
        let from: SocketAddr = "192.0.2.1:7443".parse().unwrap();
        let packets = LocalPacketQueue::new();
        assert_eq!(socket(&packets, "127.0.0.1").map_source(from), from);
        let Ok(v6) = ForwardSocket::bind_any_port("::".parse().unwrap()) else { return };
        let v6 = LocalSocket::new(packets, vec![v6]);
        assert_eq!(v6.map_source(from), "[::ffff:192.0.2.1]:7443".parse().unwrap());
        assert_eq!(v6.map_source("[::1]:5".parse().unwrap()), "[::1]:5".parse().unwrap());
    }
}
