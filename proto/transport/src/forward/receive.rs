//! Batches of received datagrams.

use crate::udp::canonical;
use quinn_udp::{BATCH_SIZE, EcnCodepoint, RecvMeta, UdpSocketState};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};

/// Buffer size per message. With GRO, the kernel delivers up to 64 KiB from one source at once.
const MESSAGE_SIZE: usize = 1 << 16;

/// Reusable buffers for one receive call. About 2 MiB, of which only the used part is resident.
pub struct ReceiveBatch {
    storage: Box<[u8]>,
    metas: [RecvMeta; BATCH_SIZE],
    filled: usize,
}

/// One or more datagrams from one source. Each has `stride` bytes, except that the last may be
/// shorter.
#[derive(Clone, Copy, Debug)]
pub struct ReceivedMessage<'a> {
    /// The source address.
    pub from: SocketAddr,
    /// The local address that it was sent to, if known.
    pub to: Option<IpAddr>,
    /// The ECN mark of its packets (RFC 3168).
    pub ecn: Option<EcnCodepoint>,
    /// The size of each datagram except the last, in bytes. Never 0.
    pub stride: usize,
    /// The datagrams.
    pub data: &'a [u8],
}

impl ReceiveBatch {
    /// Allocates the buffers.
    pub fn new() -> Self {
        Self {
            storage: vec![0; MESSAGE_SIZE * BATCH_SIZE].into_boxed_slice(),
            metas: [RecvMeta::default(); BATCH_SIZE],
            filled: 0,
        }
    }

    pub(super) fn fill(&mut self, socket: &UdpSocket, state: &UdpSocketState) -> io::Result<usize> {
        self.filled = 0;
        let mut rest = self.storage.chunks_exact_mut(MESSAGE_SIZE);
        let mut buffers: [IoSliceMut<'_>; BATCH_SIZE] =
            std::array::from_fn(|_| IoSliceMut::new(rest.next().unwrap_or_default()));
        self.filled = match state.recv(socket.into(), &mut buffers, &mut self.metas) {
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            // ignore ICMP errors caused by earlier sends
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset
                ) =>
            {
                0
            }
            Err(error) => return Err(error),
        };
        Ok(self.filled)
    }

    /// Whether every slot was used, so more data may be waiting.
    pub fn is_full(&self) -> bool {
        self.filled == BATCH_SIZE
    }

    /// The messages from the last call, without empty datagrams.
    pub fn iter(&self) -> impl Iterator<Item = ReceivedMessage<'_>> {
        self.metas[..self.filled]
            .iter()
            .zip(self.storage.chunks_exact(MESSAGE_SIZE))
            .filter(|(meta, _)| meta.len > 0)
            .map(|(meta, buffer)| ReceivedMessage {
                from: canonical(meta.addr),
                to: meta.dst_ip.map(|ip| ip.to_canonical()),
                ecn: meta.ecn,
                stride: meta.stride.max(1),
                data: &buffer[..meta.len.min(MESSAGE_SIZE)],
            })
    }
}

impl Default for ReceiveBatch {
    fn default() -> Self {
        Self::new()
    }
}
