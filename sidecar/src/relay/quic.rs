//! The QUIC side of a relay: a stream that resets itself when it is dropped, and reads that hold no memory while they wait.

use super::RelayEnd;
use super::tcp::MAX_IO_SLICES;
use crate::wake_filter::WakeFilter;
use bytes::Bytes;
use causeway_transport::{
    FrameError, ReadError, ReadExactError, RecvStream, ResetError, SendStream, VarInt, WriteError,
};
use causeway_wire::codec::FRAME_HEADER;
use causeway_wire::{CloseCode, CodecError, Frame, Message};
use futures_util::FutureExt;
use std::cell::RefCell;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll};

/// How often a stream is read that nobody wants, to see whether it ends.
const MAX_DISCARD_READS: usize = 256;
/// Frames of another release that are skipped before the peer is given up.
const MAX_SKIPPED_FRAMES: usize = 8;

/// Both halves of a stream. Unless it [ended well](Stream::done), dropping it resets both: quinn would finish the sending half, and
/// the peer would take what it got so far for all.
#[derive(Debug)]
pub(crate) struct RelayStream {
    send: SendStream,
    recv: RecvStream,
    ended: bool,
}

impl RelayStream {
    pub(crate) fn new((send, recv): (SendStream, RecvStream)) -> Self {
        Self { send, recv, ended: false }
    }

    pub(crate) fn halves(&mut self) -> (&mut SendStream, &mut RecvStream) {
        (&mut self.send, &mut self.recv)
    }

    /// What there is to read now, if there is anything. It is not read again.
    pub(super) fn try_read(&mut self) -> Option<ChunksResult> {
        // dropping a read that waits loses nothing
        read_ready(&mut self.recv).now_or_never()
    }

    /// Whether the peer has given it up because it came to nothing.
    pub(crate) async fn is_abandoned(&mut self) -> bool {
        let done = VarInt::from_u32(CloseCode::Done.code());
        matches!(check_writable(&mut self.send).await, Err(WriteError::Stopped(code)) if code == done)
    }

    /// Gives both halves up.
    pub(crate) fn abort(&mut self, code: CloseCode) {
        let code = VarInt::from_u32(code.code());
        // a half that is already closed has nothing to give up
        let _ = self.send.reset(code);
        let _ = self.recv.stop(code);
        self.ended = true;
    }

    /// Stops reading and sends what was written, after which nothing follows.
    pub(crate) fn stop_and_finish(&mut self, code: CloseCode) {
        let _ = self.recv.stop(VarInt::from_u32(code.code()));
        let _ = self.send.finish();
        self.ended = true;
    }

    /// Asks the peer to send nothing more, for `code`. `false` if it has said all, and would not hear of that.
    pub(super) fn stop_reading(&mut self, code: CloseCode) -> bool {
        // what was received and not read may have been its last; a window has fewer chunks than these reads take
        let _ = (0..MAX_DISCARD_READS).take_while(|_| matches!(self.try_read(), Some(Ok(Some(_))))).count();
        self.recv.stop(VarInt::from_u32(code.code())).is_ok()
    }

    /// Nothing follows what was written.
    pub(super) fn finish(&mut self) {
        // it fails only if it is closed
        let _ = self.send.finish();
        self.ended = true;
    }

    /// Waits until the peer has all that was written on a finished stream, or does not want it.
    pub(super) async fn wait_acknowledged(&mut self) {
        // an error means that the connection is gone, and nothing is left to wait for
        let _ = self.send.stopped().await;
    }

    /// Waits until the peer has all that was written; the stream has ended well. Without this the end of a connection could
    /// overtake the last bytes.
    pub(crate) async fn done(mut self) {
        self.ended = true;
        self.wait_acknowledged().await;
    }
}

impl Drop for RelayStream {
    fn drop(&mut self) {
        if !self.ended {
            self.abort(CloseCode::TcpReset);
        }
    }
}

thread_local! {
    static SCRATCH: RefCell<Vec<Bytes>> = RefCell::new(vec![Bytes::new(); MAX_IO_SLICES]);
}

/// The chunks that have arrived, at least one; `None` at the end.
pub(super) type ChunksResult = Result<Option<Vec<Bytes>>, ReadError>;

/// The next of a stream. Cancel safe.
pub(super) async fn read_ready(recv: &mut RecvStream) -> ChunksResult {
    poll_fn(|cx| {
        SCRATCH.with_borrow_mut(|scratch| {
            // the future holds nothing but the two borrows: dropping it while it waits loses nothing
            let read = pin!(recv.read_chunks(scratch)).poll(cx);
            read.map_ok(|count| {
                count.map(|count| scratch.iter_mut().take(count).map(std::mem::take).collect())
            })
        })
    })
    .await
}

/// What follows what was read.
#[derive(Debug)]
pub(super) enum AfterChunks {
    /// That is not known yet.
    Unknown,
    /// Nothing: the peer said all.
    End,
    /// The peer reset the stream, or the connection is gone. quinn would not tell it twice.
    Failed(ReadError),
}

/// Reads a stream, and does not ask again what it knows.
#[derive(Debug)]
pub(super) struct ChunkReader<'a> {
    recv: &'a mut RecvStream,
    wake_filter: WakeFilter,
}

impl<'a> ChunkReader<'a> {
    pub(super) fn new(recv: &'a mut RecvStream) -> Self {
        Self { recv, wake_filter: WakeFilter::new() }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ChunksResult> {
        let Self { recv, wake_filter } = self;
        wake_filter.poll(cx, |cx| pin!(read_ready(recv)).poll(cx))
    }

    /// The next chunks. Cancel safe.
    pub(super) async fn read(&mut self) -> ChunksResult {
        poll_fn(|cx| self.poll(cx)).await
    }

    /// What follows `chunks`, as far as it is known without waiting; more of them are added.
    pub(super) async fn read_ahead(&mut self, chunks: &mut Vec<Bytes>) -> AfterChunks {
        poll_fn(|cx| {
            Poll::Ready(match self.poll(cx) {
                Poll::Pending => AfterChunks::Unknown,
                Poll::Ready(Ok(Some(more))) => {
                    chunks.extend(more);
                    AfterChunks::Unknown
                }
                Poll::Ready(Ok(None)) => AfterChunks::End,
                Poll::Ready(Err(error)) => AfterChunks::Failed(error),
            })
        })
        .await
    }

    /// Resolves when the peer has reset the stream, or the connection is gone; never if all was read. Cancel safe.
    pub(super) async fn ended(&mut self) -> RelayEnd {
        // quinn wakes the last one only that asked of a stream
        self.wake_filter.force_next_poll();
        match self.recv.received_reset().await {
            Ok(Some(code)) => RelayEnd::Stream(code.into_inner()),
            Err(ResetError::ConnectionLost(error)) => error.into(),
            Ok(None) | Err(_) => pending().await,
        }
    }
}

/// Whether the peer still reads, without waiting.
pub(super) async fn check_writable(send: &mut SendStream) -> Result<(), WriteError> {
    poll_fn(|cx| match pin!(send.write_chunks(&mut [])).poll(cx) {
        Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
        // for want of room, or with nothing written
        _ => Poll::Ready(Ok(())),
    })
    .await
}

/// Whether the peer asked for nothing more because its TCP side was reset, on a stream of which all was read.
pub(super) async fn is_reset(send: &mut SendStream) -> bool {
    let code = match check_writable(send).await {
        Err(WriteError::Stopped(code)) => Some(code),
        // quinn forgets what it notes for this when the peer has all
        Err(WriteError::ClosedStream) => send.stopped().now_or_never().and_then(Result::ok).flatten(),
        _ => None,
    };
    code == Some(VarInt::from_u32(CloseCode::TcpReset.code()))
}

/// The next message, which with its header may have at most `most` bytes; nothing behind it is read. Not cancel safe.
pub(crate) async fn read_frame<M: Message>(recv: &mut RecvStream, most: usize) -> Result<M, FrameError> {
    for _ in 0..MAX_SKIPPED_FRAMES {
        let mut head = [0; 4];
        read_exact(recv, &mut head).await?;
        let rest = u32::from_be_bytes(head);
        let length = usize::try_from(rest)
            .ok()
            .filter(|rest| (FRAME_HEADER - 4..=most.saturating_sub(4)).contains(rest));
        let length = length.ok_or(CodecError::Length(u64::from(rest) + 4))?;
        let mut body = vec![0; length];
        read_exact(recv, &mut body).await?;
        if let Some(message) = M::from_frame(&Frame::parse(body.into())?)? {
            return Ok(message);
        }
    }
    Err(FrameError::Truncated)
}

async fn read_exact(recv: &mut RecvStream, buffer: &mut [u8]) -> Result<(), FrameError> {
    recv.read_exact(buffer).await.map_err(|error| match error {
        ReadExactError::FinishedEarly(_) => FrameError::Truncated,
        ReadExactError::ReadError(error) => error.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sendable<T: Send>(_: &T) {}

    #[test]
    fn reads_may_move_between_threads() {
        // compiles: the scratch buffer is borrowed within a poll only
        fn check_writable(recv: &mut RecvStream) {
            sendable(&read_ready(recv));
        }
        let _ = check_writable;
    }
}
