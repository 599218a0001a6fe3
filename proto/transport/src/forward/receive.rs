//! Batches of received datagrams.

use super::PacketMarks;
use super::mmsg::receive::{RecvmsgBuffers, RecvmsgMeta, receive};
use quinn_udp::BATCH_SIZE;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};

/// Buffer size per message. With GRO, the kernel delivers up to 64 KiB from one source at once.
const MESSAGE_SIZE: usize = 1 << 16;

/// Reusable buffers for one receive call. About 2 MiB, of which only the used part is resident.
pub struct ReceiveBatch {
    storage: Box<[u8]>,
    spaces: [RecvmsgBuffers; BATCH_SIZE],
    filled: Vec<RecvmsgMeta>,
}

/// One or more datagrams from one source. Each has `stride` bytes, except that the last may be
/// shorter.
#[derive(Clone, Copy, Debug)]
pub struct ReceivedMessage<'a> {
    /// The source address.
    pub from: SocketAddr,
    /// The local address that it was sent to, if known.
    pub to: Option<IpAddr>,
    /// The marks of its packets.
    pub marks: PacketMarks,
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
            spaces: [RecvmsgBuffers::default(); BATCH_SIZE],
            filled: Vec::with_capacity(BATCH_SIZE),
        }
    }

    pub(super) fn fill(&mut self, socket: &UdpSocket) -> io::Result<usize> {
        self.filled.clear();
        let mut rest = self.storage.chunks_mut(MESSAGE_SIZE);
        let mut buffers: [IoSliceMut<'_>; BATCH_SIZE] =
            std::array::from_fn(|_| IoSliceMut::new(rest.next().unwrap_or_default()));
        let received = receive(socket, &mut buffers, &mut self.spaces, &mut self.filled);
        match received.as_ref().map_err(io::Error::kind) {
            Err(io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => Ok(0),
            // ICMP errors caused by earlier sends
            Err(io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset) => Ok(0),
            _ => received.map(|()| self.filled.len()),
        }
    }

    /// Whether every slot was used, so more data may be waiting.
    pub fn is_full(&self) -> bool {
        self.filled.len() == BATCH_SIZE
    }

    /// The messages from the last call, without empty datagrams.
    pub fn iter(&self) -> impl Iterator<Item = ReceivedMessage<'_>> {
        self.filled
            .iter()
            .zip(self.storage.as_chunks::<MESSAGE_SIZE>().0)
            .filter(|(meta, _)| meta.len > 0)
            .map(|(meta, buffer)| ReceivedMessage {
                from: meta.from,
                to: meta.to,
                marks: meta.marks,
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
