//! Tunnels: the overlay's datagrams in TLS over TCP, for networks that block UDP.
//!
//! ```text
//! length (2) | datagram size (2) | datagrams of that size; the last may be shorter
//! ```
//!
//! A tunnel behaves like a UDP path with a synthetic address. It drops datagrams when its queue is
//! full, and its peer is admitted by probes like any other source.

mod connect;
mod first_contact;
mod metrics;
mod proxy;

pub use connect::{TunnelAcceptor, TunnelDialer};
pub(crate) use first_contact::FirstContactSocket;
pub use metrics::TunnelMetrics;
pub use proxy::{ProxyFailure, proxy_failure, resolve_gateway};

use bytes::{BufMut, Bytes, BytesMut};
use causeway_wire::packet::DatagramKind;
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The first byte of a tunnel's address. It is a multicast address, which no real peer has.
const TUNNEL_PREFIX: u8 = 239;
/// Maximum bytes of datagrams per frame.
const MAX_FRAME_BYTES: usize = 65_000;
/// Maximum datagrams per frame, as in a GSO batch.
const MAX_FRAME_DATAGRAMS: usize = 64;
/// Maximum bytes waiting to be written, like the buffer of a UDP socket.
const MAX_QUEUED_BYTES: usize = 4 << 20;
/// Probes may exceed that by this much, so that a full tunnel is not taken for a dead one.
const PROBE_ALLOWANCE: usize = 16 << 10;
/// A tunnel closes after this time without a frame. Probes arrive twice a second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether `addr` is the synthetic address of a tunnel, in plain or IPv4-mapped form.
#[inline]
pub fn is_tunnel_addr(addr: SocketAddr) -> bool {
    matches!(addr.ip().to_canonical(), IpAddr::V4(ip) if ip.octets()[0] == TUNNEL_PREFIX)
}

/// Datagrams received through a tunnel.
#[derive(Debug)]
pub struct TunnelBatch {
    /// The tunnel's address.
    pub from: SocketAddr,
    /// The size of each datagram except the last, in bytes. Never 0.
    pub stride: usize,
    /// The datagrams; at least one byte.
    pub data: Bytes,
}

/// One tunnel. It queues datagrams from its creation, even before it is connected.
#[derive(Debug)]
pub struct Tunnel {
    addr: SocketAddr,
    queue: Mutex<TunnelQueue>,
    queued: Notify,
    closed: CancellationToken,
    metrics: TunnelMetrics,
}

#[derive(Debug, Default)]
struct TunnelQueue {
    frames: VecDeque<Bytes>,
    bytes: usize,
}

impl Tunnel {
    /// Creates a tunnel with a new address.
    pub fn new(metrics: &TunnelMetrics) -> Arc<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let [port, a, b, c] = NEXT.fetch_add(1, Relaxed).to_be_bytes();
        Arc::new(Self {
            addr: SocketAddr::new(
                Ipv4Addr::new(TUNNEL_PREFIX, a, b, c).into(),
                1 + u16::from(port),
            ),
            queue: Mutex::default(),
            queued: Notify::new(),
            closed: CancellationToken::new(),
            metrics: metrics.clone(),
        })
    }

    /// Its synthetic address, which is unique in this process and never appears on the wire.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Queues datagrams of `stride` bytes; the last may be shorter. Returns `false` if any was
    /// dropped.
    pub fn send(&self, datagrams: &[u8], stride: usize) -> bool {
        let Some(&first) = datagrams.first() else { return true };
        let stride = stride.clamp(1, datagrams.len());
        let is_probe = DatagramKind::classify(first) == DatagramKind::Probe;
        let limit = MAX_QUEUED_BYTES + if is_probe { PROBE_ALLOWANCE } else { 0 };
        let mut queue = self.lock();
        let fits = stride <= MAX_FRAME_BYTES && queue.bytes + datagrams.len() <= limit;
        let size = match u16::try_from(stride) {
            Ok(size) if fits && !self.is_closed() => size,
            _ => {
                self.metrics.dropped_datagrams.inc_by(datagrams.len().div_ceil(stride) as u64);
                return false;
            }
        };
        for part in datagrams.chunks((MAX_FRAME_BYTES / stride).min(MAX_FRAME_DATAGRAMS) * stride) {
            let mut frame = BytesMut::with_capacity(4 + part.len());
            frame.put_u16(u16::try_from(part.len()).unwrap_or(u16::MAX));
            frame.put_u16(size);
            frame.put_slice(part);
            queue.bytes += frame.len();
            if is_probe {
                queue.frames.push_front(frame.freeze());
            } else {
                queue.frames.push_back(frame.freeze());
            }
        }
        drop(queue);
        self.queued.notify_one();
        true
    }

    /// The bytes that wait for room in the socket.
    pub fn backlog(&self) -> usize {
        self.lock().bytes
    }

    /// Closes the tunnel.
    pub fn close(&self) {
        self.closed.cancel();
    }

    /// Whether it has ended.
    pub fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// Runs `step` unless the tunnel is closed first.
    pub async fn unless_closed<T>(
        &self,
        step: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        self.closed
            .run_until_cancelled(step)
            .await
            .unwrap_or_else(|| Err(io::Error::other("closed by this side")))
    }

    /// Carries datagrams over `stream` until the tunnel ends, and returns why. Calls `wake` after
    /// each batch that it puts in `inbox`.
    pub async fn run(
        &self,
        stream: impl AsyncRead + AsyncWrite,
        inbox: &mpsc::Sender<TunnelBatch>,
        wake: impl Fn(),
    ) -> io::Error {
        let _closes = self.closed.drop_guard_ref();
        let _counted = self.metrics.count_connection();
        let (reader, writer) = tokio::io::split(stream);
        let both = async { tokio::try_join!(self.read(reader, inbox, wake), self.write(writer)) };
        let Err(error) = self.unless_closed(both).await;
        error
    }

    async fn read(
        &self,
        reader: impl AsyncRead,
        inbox: &mpsc::Sender<TunnelBatch>,
        wake: impl Fn(),
    ) -> io::Result<!> {
        let mut reader = std::pin::pin!(reader);
        loop {
            let batch = timeout(IDLE_TIMEOUT, read_batch(&mut reader, self.addr)).await;
            let batch = batch.map_err(|_| {
                io::Error::other(format!("nothing received for {IDLE_TIMEOUT:?}"))
            })??;
            self.metrics.received_bytes.inc_by(batch.data.len() as u64);
            inbox.send(batch).await.map_err(|_| io::Error::other("this process is stopping"))?;
            wake();
        }
    }

    async fn write(&self, writer: impl AsyncWrite) -> io::Result<!> {
        let mut writer = std::pin::pin!(writer);
        loop {
            while let Some(frame) = self.next_frame() {
                writer.write_all(&frame).await?;
                self.metrics.sent_bytes.inc_by(frame.len() as u64 - 4);
            }
            writer.flush().await?;
            self.queued.notified().await;
        }
    }

    fn next_frame(&self) -> Option<Bytes> {
        let mut queue = self.lock();
        let frame = queue.frames.pop_front()?;
        queue.bytes -= frame.len();
        Some(frame)
    }

    fn lock(&self) -> MutexGuard<'_, TunnelQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn read_batch(
    reader: &mut (impl AsyncRead + Unpin),
    from: SocketAddr,
) -> io::Result<TunnelBatch> {
    let length = usize::from(reader.read_u16().await?);
    let stride = usize::from(reader.read_u16().await?);
    if length == 0 || length > MAX_FRAME_BYTES.min(stride * MAX_FRAME_DATAGRAMS) {
        let text = format!("invalid frame of {length} bytes with datagrams of {stride}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    let mut data = vec![0; length];
    reader.read_exact(&mut data).await?;
    Ok(TunnelBatch { from, stride: stride.min(length), data: data.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn datagrams_keep_their_boundaries_and_probes_pass_a_full_queue() {
        let metrics = TunnelMetrics::default();
        let sender = Tunnel::new(&metrics);
        let receiver = Tunnel::new(&metrics);
        let datagrams = vec![0x40; 100 * 1200 + 7];
        let batches = (0..100).take_while(|_| sender.send(&datagrams, 1200)).count();
        assert_eq!(
            (batches, metrics.dropped_datagrams.get()),
            (MAX_QUEUED_BYTES / datagrams.len(), 101)
        );
        assert!(sender.send(&[0x01; 64], 64));
        let (near, far) = tokio::io::duplex(4096);
        let (inbox, mut received) = mpsc::channel(1);
        let check = async {
            let mut sizes = Vec::new();
            while sizes.len() < 102 {
                let batch: TunnelBatch = received.recv().await.unwrap();
                assert!(batch.from == receiver.addr() && is_tunnel_addr(batch.from));
                sizes.extend(batch.data.chunks(batch.stride).map(<[u8]>::len));
            }
            assert_eq!(sizes, [&[64][..], &[1200; 100], &[7]].concat());
            sender.close();
            drop(received);
        };
        tokio::join!(sender.run(near, &inbox, || ()), receiver.run(far, &inbox, || ()), check);
        assert!(receiver.is_closed() && metrics.connections.get() == 0);
    }

    #[tokio::test]
    async fn invalid_frames_end_the_tunnel() {
        for header in [[0, 0, 0, 9], [0, 9, 0, 0], [0, 65, 0, 1], [0xff; 4]] {
            let error =
                read_batch(&mut &header[..], SocketAddr::from(([0; 4], 0))).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{header:?}");
        }
    }
}
