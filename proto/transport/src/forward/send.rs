//! Batched sends: datagrams for one destination share a GSO message, and all messages share one
//! system call.

use super::ForwardSocket;
use super::mmsg::GsoMessages;
use quinn_udp::EcnCodepoint;
use std::marker::PhantomData;
use std::net::SocketAddr;

/// Maximum datagrams per GSO message (`UDP_MAX_SEGMENTS` on older kernels).
const MAX_SEGMENTS: usize = 64;
/// Maximum bytes per GSO message: 64 KiB minus headers and a margin.
const MAX_BYTES: usize = 65_000;
/// Number of recent messages searched for one that a run can be appended to.
const OPEN_MESSAGES: usize = 16;

/// Reusable memory for a [`SendBatch`].
#[derive(Default)]
pub struct SendQueue {
    messages: GsoMessages,
}

/// The result of sending a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SendStats {
    /// Datagrams that the kernel accepted.
    pub datagrams: u64,
    /// The number of messages that they were sent in.
    pub messages: u64,
    /// Datagrams dropped because the socket buffer was full, the destination was unreachable, or
    /// they were too large. Connections see this as ordinary packet loss.
    pub lost: u64,
}

/// A batch of outgoing datagrams. They are borrowed, not copied, until the batch is flushed.
pub struct SendBatch<'queue, 'data> {
    queue: &'queue mut SendQueue,
    data: PhantomData<&'data [u8]>,
}

impl SendQueue {
    /// Creates an empty queue. Memory is allocated on demand and then kept.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a batch.
    pub fn begin<'data>(&mut self) -> SendBatch<'_, 'data> {
        self.messages.clear();
        SendBatch { queue: self, data: PhantomData }
    }
}

impl<'data> SendBatch<'_, 'data> {
    /// Adds a run of datagrams for one destination. Each has `stride` bytes, except that the last
    /// may be shorter. Order is preserved per destination.
    pub fn push(
        &mut self,
        to: SocketAddr,
        ecn: Option<EcnCodepoint>,
        run: &'data [u8],
        stride: usize,
    ) {
        let messages = &mut self.queue.messages;
        let stride = stride.clamp(1, run.len().max(1));
        let mut rest = run;
        while !rest.is_empty() {
            let taken = messages.extend_open(to, ecn, rest, stride);
            rest = &rest[taken..];
            if rest.is_empty() {
                break;
            }
            let segments = (MAX_BYTES / stride).clamp(1, MAX_SEGMENTS);
            let (head, tail) = rest.split_at(rest.len().min(segments * stride));
            messages.start(to, ecn, head, stride);
            rest = tail;
        }
    }

    /// Whether the batch is empty.
    pub fn is_empty(&self) -> bool {
        self.queue.messages.is_empty()
    }

    /// Sends the batch through `socket`.
    pub fn flush(self, socket: &ForwardSocket) -> SendStats {
        if self.is_empty() { SendStats::default() } else { self.queue.messages.send(socket) }
    }
}

/// How many more datagrams of `size` bytes fit in a message that has `segments` datagrams and
/// `bytes` bytes.
pub(super) fn remaining_segments(segments: usize, bytes: usize, size: usize) -> usize {
    let by_count = MAX_SEGMENTS.saturating_sub(segments);
    let by_bytes = MAX_BYTES.saturating_sub(bytes) / size.max(1);
    by_count.min(by_bytes)
}

pub(super) const SEARCH_DEPTH: usize = OPEN_MESSAGES;
