//! One UDP socket that sends and receives for many loopback addresses.

use quinn::{AsyncUdpSocket, UdpPoller};
use quinn_udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use socket2::{Domain, Socket, Type};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;

const FIRST_HOST: Ipv4Addr = Ipv4Addr::new(127, 20, 0, 1);
/// The kernel may join datagrams up to this size.
const MAX_MESSAGE: usize = 64 << 10;
pub(super) const RECEIVE_BATCH_BYTES: usize = BATCH_SIZE * MAX_MESSAGE;
const SOCKET_BUFFER: usize = 64 << 20;

/// The numbers of a simulated sidecar and of a gateway.
#[derive(Clone, Copy, Debug)]
pub(super) struct SimulatedPath {
    pub(super) host: usize,
    pub(super) gateway: usize,
}

impl SimulatedPath {
    /// Stands for the path in QUIC, which has only the peer's address.
    pub(super) fn virtual_addr(self) -> SocketAddr {
        (host_ip(self.host), u16::try_from(self.gateway + 1).unwrap()).into()
    }

    fn new(ip: IpAddr, gateway: usize) -> Option<Self> {
        let IpAddr::V4(ip) = ip else { return None };
        Some(Self { host: ip.to_bits().checked_sub(FIRST_HOST.to_bits())? as usize, gateway })
    }
}

pub(super) fn host_ip(host: usize) -> IpAddr {
    Ipv4Addr::from_bits(FIRST_HOST.to_bits() + u32::try_from(host).unwrap()).into()
}

#[derive(Debug)]
pub(super) struct MultiAddressSocket {
    socket: UdpSocket,
    state: UdpSocketState,
    gateways: Vec<SocketAddr>,
    /// The datagrams for QUIC.
    queue: Mutex<mpsc::UnboundedReceiver<(SimulatedPath, Vec<u8>)>>,
    queued: mpsc::UnboundedSender<(SimulatedPath, Vec<u8>)>,
}

impl MultiAddressSocket {
    pub(super) fn bind(gateways: Vec<SocketAddr>) -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
        socket.bind_device(Some(b"lo"))?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into())?;
        if rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, SOCKET_BUFFER).is_err()
        {
            socket.set_recv_buffer_size(SOCKET_BUFFER)?;
        }
        let socket = UdpSocket::from(socket);
        let state = UdpSocketState::new((&socket).into())?;
        let (queued, queue) = mpsc::unbounded_channel();
        Ok(Self { socket, state, gateways, queue: Mutex::new(queue), queued })
    }

    /// An error counts as a lost packet.
    pub(super) fn send(&self, path: SimulatedPath, contents: &[u8]) {
        let destination = self.gateways[path.gateway];
        let src_ip = Some(host_ip(path.host));
        let transmit = Transmit { destination, ecn: None, contents, segment_size: None, src_ip };
        let _ = self.state.send((&self.socket).into(), &transmit);
    }

    /// Reads the waiting datagrams. QUIC gets those that `intercept` does not take.
    pub(super) fn receive(
        &self,
        buffer: &mut [u8],
        mut intercept: impl FnMut(SimulatedPath, &[u8]) -> bool,
    ) {
        let mut messages: Vec<_> = buffer.chunks_mut(MAX_MESSAGE).map(IoSliceMut::new).collect();
        let mut metas = [RecvMeta::default(); BATCH_SIZE];
        while let Ok(count) = self.state.recv((&self.socket).into(), &mut messages, &mut metas) {
            for (meta, message) in metas.iter().zip(&messages).take(count) {
                let Some(path) = self.path_of(meta) else { continue };
                for datagram in message[..meta.len].chunks(meta.stride.max(1)) {
                    if !intercept(path, datagram) {
                        let _ = self.queued.send((path, datagram.to_vec()));
                    }
                }
            }
            if count < BATCH_SIZE {
                return;
            }
        }
    }

    fn path_of(&self, meta: &RecvMeta) -> Option<SimulatedPath> {
        SimulatedPath::new(
            meta.dst_ip?,
            self.gateways.iter().position(|gateway| *gateway == meta.addr)?,
        )
    }
}

impl AsyncUdpSocket for MultiAddressSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(LoopbackPoller)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let to = transmit.destination;
        let path = SimulatedPath::new(to.ip(), usize::from(to.port()) - 1);
        self.send(path.expect("a virtual address"), transmit.contents);
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut batch = Vec::new();
        let mut queue = self.queue.lock().unwrap();
        let count = ready!(queue.poll_recv_many(context, &mut batch, buffers.len()));
        for (((path, datagram), buffer), meta) in batch.into_iter().zip(buffers).zip(metas) {
            let addr = path.virtual_addr();
            let len = datagram.len().min(buffer.len());
            buffer[..len].copy_from_slice(&datagram[..len]);
            *meta = RecvMeta { addr, len, stride: len, ..RecvMeta::default() };
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn may_fragment(&self) -> bool {
        false
    }
}

/// Sending on the loopback device never blocks.
#[derive(Debug)]
struct LoopbackPoller;

impl UdpPoller for LoopbackPoller {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
