//! The TCP fallback for first contacts: joining a cluster, and accepting a link. Without keys there
//! are no probes, so an unanswered handshake is the only sign that UDP is blocked.
//!
//! Such a connection's packets then go through a tunnel as well as over UDP. The gateway uses the
//! path on which the first one arrives, and ignores the other.

use super::{Tunnel, TunnelBatch, TunnelDialer};
use causeway_model::NodeId;
use causeway_wire::CidKind;
use causeway_wire::packet::{PacketHeader, PacketType};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use rustc_hash::FxHashMap;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// A repeated first flight opens a tunnel after this time without a response.
const FALLBACK_AFTER: Duration = Duration::from_millis(400);
/// An unanswered handshake is forgotten after this time.
const FORGET_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug)]
enum FirstContact {
    Unanswered(Instant),
    Tunneled(Arc<Tunnel>),
}

/// Adds the fallback to an endpoint's socket.
#[derive(Debug)]
pub(crate) struct FirstContactSocket {
    udp: Arc<dyn AsyncUdpSocket>,
    dialer: TunnelDialer,
    contacts: Mutex<FxHashMap<SocketAddr, FirstContact>>,
    inbox: mpsc::Sender<TunnelBatch>,
    received: Mutex<mpsc::Receiver<TunnelBatch>>,
}

impl FirstContactSocket {
    pub(crate) fn new(udp: Arc<dyn AsyncUdpSocket>, dialer: TunnelDialer) -> Self {
        let (inbox, received) = mpsc::channel(16);
        Self { udp, dialer, contacts: Mutex::default(), inbox, received: Mutex::new(received) }
    }

    /// The tunnel for a transmit, which is opened if its handshake is overdue.
    fn tunnel_for(&self, transmit: &Transmit<'_>) -> Option<Arc<Tunnel>> {
        let mut contacts = self.contacts();
        let to = transmit.destination;
        if is_first_contact(transmit.contents) {
            contacts.retain(|_, contact| match contact {
                FirstContact::Unanswered(since) => since.elapsed() < FORGET_AFTER,
                FirstContact::Tunneled(tunnel) => !tunnel.is_closed(),
            });
            let contact =
                contacts.entry(to).or_insert_with(|| FirstContact::Unanswered(Instant::now()));
            if matches!(
                contact, FirstContact::Unanswered(since) if since.elapsed() >= FALLBACK_AFTER
            ) {
                *contact = FirstContact::Tunneled(self.open(to));
            }
        }
        match contacts.get(&to)? {
            FirstContact::Tunneled(tunnel) if !tunnel.is_closed() => Some(Arc::clone(tunnel)),
            _ => None,
        }
    }

    fn open(&self, to: SocketAddr) -> Arc<Tunnel> {
        let tunnel = Tunnel::new(&self.dialer.metrics);
        let running = Arc::clone(&tunnel);
        let dialer = self.dialer.clone();
        let inbox = self.inbox.clone();
        tokio::spawn(async move {
            let error = match running.unless_closed(dialer.connect(&[to])).await {
                Ok(stream) => running.run(stream, &inbox, || ()).await,
                Err(error) => error,
            };
            running.close();
            tracing::debug!(addr = %to, %error, "the TCP fallback for a first contact ended");
        });
        tunnel
    }

    /// Copies a batch from a tunnel, as if it came from the address that the tunnel leads to.
    fn deliver(&self, batch: &TunnelBatch, buffer: &mut [u8], meta: &mut RecvMeta) {
        let leads_to = |(to, contact): (&SocketAddr, &FirstContact)| {
            matches!(contact, FirstContact::Tunneled(tunnel) if tunnel.addr() == batch.from)
                .then_some(*to)
        };
        // quinn skips a length of 0
        *meta = RecvMeta::default();
        if let Some((addr, buffer)) =
            self.contacts().iter().find_map(leads_to).zip(buffer.get_mut(..batch.data.len()))
        {
            buffer.copy_from_slice(&batch.data);
            *meta =
                RecvMeta { addr, len: buffer.len(), stride: batch.stride, ecn: None, dst_ip: None };
        }
    }

    fn contacts(&self) -> MutexGuard<'_, FxHashMap<SocketAddr, FirstContact>> {
        self.contacts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a datagram starts a handshake with any gateway. Known gateways are probed instead.
fn is_first_contact(datagram: &[u8]) -> bool {
    PacketHeader::parse(datagram).is_ok_and(|header| {
        header.packet_type == PacketType::Initial
            && header.dcid.kind() == Some(CidKind::Gateway)
            && header.dcid.node() == Some(NodeId::ANY)
    })
}

impl AsyncUdpSocket for FirstContactSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.udp).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if let Some(tunnel) = self.tunnel_for(transmit) {
            tunnel.send(transmit.contents, transmit.segment_size.unwrap_or(usize::MAX));
        }
        self.udp.try_send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let tunneled = self.received.lock().unwrap_or_else(PoisonError::into_inner).poll_recv(cx);
        if let (Poll::Ready(Some(batch)), [buffer, ..], [meta, ..]) =
            (tunneled, &mut *bufs, &mut *meta)
        {
            self.deliver(&batch, buffer, meta);
            return Poll::Ready(Ok(1));
        }
        let count = ready!(self.udp.poll_recv(cx, bufs, meta))?;
        let is_answered = |to: &SocketAddr| meta.iter().take(count).any(|meta| meta.addr == *to);
        self.contacts()
            .retain(|to, contact| matches!(contact, FirstContact::Tunneled(_)) || !is_answered(to));
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.udp.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.udp.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.udp.may_fragment()
    }
}

impl Drop for FirstContactSocket {
    fn drop(&mut self) {
        for contact in self.contacts().values() {
            if let FirstContact::Tunneled(tunnel) = contact {
                tunnel.close();
            }
        }
    }
}
