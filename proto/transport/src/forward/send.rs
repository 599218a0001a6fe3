//! Batched sends: datagrams for one destination share a GSO message, and all messages share one
//! system call.

use super::mmsg::{GsoMessages, MAX_BYTES, MAX_SEGMENTS, SendAddress, SendStats};
use super::{ForwardSocket, PacketMarks};
use std::marker::PhantomData;

/// Reusable memory for a [`SendBatch`].
#[derive(Default)]
pub struct SendQueue {
    messages: GsoMessages,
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
        to: impl Into<SendAddress>,
        marks: PacketMarks,
        run: &'data [u8],
        stride: usize,
    ) {
        let to = to.into();
        let messages = &mut self.queue.messages;
        let stride = stride.clamp(1, run.len().max(1));
        let mut rest = run;
        while !rest.is_empty() {
            let taken = messages.extend_open(to, marks, rest, stride);
            rest = &rest[taken..];
            if rest.is_empty() {
                break;
            }
            let segments = (MAX_BYTES / stride).clamp(1, MAX_SEGMENTS);
            let (head, tail) = rest.split_at(rest.len().min(segments * stride));
            messages.start(to, marks, head, stride);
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
