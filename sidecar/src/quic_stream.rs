//! A QUIC stream to a peer: it resets on drop, its reads hold no buffer while waiting, and its
//! errors map to a [`RelayEnd`].

use crate::wake_filter::WakeFilter;
use bytes::Bytes;
use causeway_model::ReasonCode;
use causeway_transport::{
    ConnectionError, DataRecvStream, DataSendStream, ReadError, ResetError, VarInt, WriteError,
    close_reason,
};
use causeway_wire::CloseCode;
use futures_util::FutureExt;
use std::cell::RefCell;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::task::{Context, Poll};

/// Maximum chunks per stream read and per `writev`.
pub(crate) const MAX_IO_SLICES: usize = 64;
/// Maximum reads when discarding data to see whether a stream has ended.
const MAX_DISCARD_READS: usize = 256;

/// Both halves of a stream. Dropping it before [`done`](Self::done) resets both; quinn would finish
/// the stream, making truncated data look complete.
#[derive(Debug)]
pub(crate) struct RelayStream {
    send: DataSendStream,
    recv: DataRecvStream,
    ended: bool,
}

impl RelayStream {
    pub(crate) fn new((send, recv): StreamHalves) -> Self {
        Self { send, recv, ended: false }
    }

    pub(crate) fn halves(&mut self) -> (&mut DataSendStream, &mut DataRecvStream) {
        (&mut self.send, &mut self.recv)
    }

    /// Reads what is available without waiting.
    pub(crate) fn try_read(&mut self) -> Option<ChunksResult> {
        // dropping a pending read loses nothing
        read_ready(&mut self.recv).now_or_never()
    }

    /// Whether the peer abandoned the stream without using it.
    pub(crate) async fn is_abandoned(&mut self) -> bool {
        let done = VarInt::from_u32(CloseCode::Done.code());
        matches!(
            check_writable(&mut self.send).await, Err(WriteError::Stopped(code)) if code == done
        )
    }

    /// Resets both halves.
    pub(crate) fn abort(&mut self, code: CloseCode) {
        let code = VarInt::from_u32(code.code());
        // errors mean that a half is already closed
        let _ = self.send.reset(code);
        let _ = self.recv.stop(code);
        self.ended = true;
    }

    /// Stops reading and finishes the sending half.
    pub(crate) fn stop_and_finish(&mut self, code: CloseCode) {
        let _ = self.recv.stop(VarInt::from_u32(code.code()));
        let _ = self.send.finish();
        self.ended = true;
    }

    /// Asks the peer to stop sending, with `code`. Returns `false` if it has already finished and
    /// would not see the code.
    pub(crate) fn stop_reading(&mut self, code: CloseCode) -> bool {
        // the unread data may include the end; a stream window has fewer chunks than these reads
        let _ = (0..MAX_DISCARD_READS)
            .take_while(|_| matches!(self.try_read(), Some(Ok(Some(_)))))
            .count();
        self.recv.stop(VarInt::from_u32(code.code())).is_ok()
    }

    /// Finishes the sending half.
    pub(crate) fn finish(&mut self) {
        // fails only if already closed
        let _ = self.send.finish();
        self.ended = true;
    }

    /// Waits until the peer has acknowledged or stopped the finished stream.
    pub(crate) async fn wait_acknowledged(&mut self) {
        // an error means the connection is gone
        let _ = self.send.stopped().await;
    }

    /// Completes the stream and waits for the acknowledgment. Otherwise a connection close could
    /// overtake the last bytes.
    pub(crate) async fn done(&mut self) {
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

/// One or more chunks; `None` at the end of the stream.
pub(crate) type ChunksResult = Result<Option<Vec<Bytes>>, ReadError>;

/// Reads the next chunks. Cancel safe.
pub(crate) async fn read_ready(recv: &mut DataRecvStream) -> ChunksResult {
    poll_fn(|cx| {
        SCRATCH.with_borrow_mut(|scratch| {
            // the future holds only two borrows, so dropping it while pending loses nothing
            let read = pin!(recv.read_chunks(scratch)).poll(cx);
            read.map_ok(|count| {
                count.map(|count| scratch.iter_mut().take(count).map(std::mem::take).collect())
            })
        })
    })
    .await
}

/// What follows the chunks that were read.
#[derive(Debug)]
pub(crate) enum AfterChunks {
    /// Not known yet.
    Unknown,
    /// The end of the stream.
    End,
    /// A stream reset or connection loss. Stored because quinn reports it only once.
    Failed(ReadError),
}

/// Reads a stream, skipping polls that cannot make progress.
#[derive(Debug)]
pub(crate) struct ChunkReader<'a> {
    recv: &'a mut DataRecvStream,
    wake_filter: WakeFilter,
}

impl<'a> ChunkReader<'a> {
    pub(crate) fn new(recv: &'a mut DataRecvStream) -> Self {
        Self { recv, wake_filter: WakeFilter::new() }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ChunksResult> {
        let Self { recv, wake_filter } = self;
        wake_filter.poll(cx, |cx| pin!(read_ready(recv)).poll(cx))
    }

    /// Reads the next chunks. Cancel safe.
    pub(crate) async fn read(&mut self) -> ChunksResult {
        poll_fn(|cx| self.poll(cx)).await
    }

    /// Reads once more without waiting. Appends any data to `chunks` and returns what follows.
    pub(crate) async fn read_ahead(&mut self, chunks: &mut Vec<Bytes>) -> AfterChunks {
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

    /// Resolves on a stream reset or connection loss; never if the stream was fully read. Cancel
    /// safe.
    pub(crate) async fn ended(&mut self) -> RelayEnd {
        // quinn keeps only the most recent waker per stream
        self.wake_filter.force_next_poll();
        match self.recv.received_reset().await {
            Ok(Some(code)) => RelayEnd::Stream(code.into_inner()),
            Err(ResetError::ConnectionLost(error)) => error.into(),
            Ok(None) | Err(_) => pending().await,
        }
    }
}

/// Checks without waiting that the peer has not stopped the stream.
pub(crate) async fn check_writable(send: &mut DataSendStream) -> Result<(), WriteError> {
    poll_fn(|cx| match pin!(send.write_chunks(&mut [])).poll(cx) {
        Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
        // blocked by flow control, or an empty write
        _ => Poll::Ready(Ok(())),
    })
    .await
}

/// Whether the peer stopped the stream because its TCP side was reset. Call after reading to the
/// end.
pub(crate) async fn is_reset(send: &mut DataSendStream) -> bool {
    let code = match check_writable(send).await {
        Err(WriteError::Stopped(code)) => Some(code),
        // quinn frees the state for this call once all data is acknowledged
        Err(WriteError::ClosedStream) => {
            send.stopped().now_or_never().and_then(Result::ok).flatten()
        }
        _ => None,
    };
    code == Some(VarInt::from_u32(CloseCode::TcpReset.code()))
}

/// How a relay ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayEnd {
    /// Both sides finished normally.
    Done,
    /// The TCP connection on this side was reset.
    TcpReset,
    /// The peer reset the stream, or stopped reading it.
    Stream(u64),
    /// The QUIC connection is gone.
    Connection(ReasonCode),
    /// The idle timeout expired.
    Idle,
}

impl RelayEnd {
    /// The stable reason for logs and metrics.
    pub(crate) fn reason(self) -> ReasonCode {
        match self {
            Self::Done => ReasonCode::Done,
            Self::TcpReset => ReasonCode::TcpReset,
            // both sides log the same reason for what the application did
            Self::Stream(code) => {
                CloseCode::from_code(code).map_or(ReasonCode::StreamReset, CloseCode::reason)
            }
            Self::Connection(reason) => reason,
            Self::Idle => ReasonCode::IdleTimeout,
        }
    }
}

impl From<io::Error> for RelayEnd {
    fn from(error: io::Error) -> Self {
        tracing::debug!(%error, "the TCP connection failed");
        Self::TcpReset
    }
}

impl From<ConnectionError> for RelayEnd {
    fn from(error: ConnectionError) -> Self {
        Self::Connection(close_reason(&error))
    }
}

impl From<ReadError> for RelayEnd {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Reset(code) => Self::Stream(code.into_inner()),
            ReadError::ConnectionLost(error) => error.into(),
            _ => Self::Connection(ReasonCode::StreamClosed),
        }
    }
}

impl From<WriteError> for RelayEnd {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Stopped(code) => Self::Stream(code.into_inner()),
            WriteError::ConnectionLost(error) => error.into(),
            _ => Self::Connection(ReasonCode::StreamClosed),
        }
    }
}

/// Both halves of a new stream.
pub(crate) type StreamHalves = (DataSendStream, DataRecvStream);

#[cfg(test)]
mod tests {
    use super::*;

    fn sendable<T: Send>(_: &T) {}

    #[test]
    fn reads_may_move_between_threads() {
        // Compiles only if the scratch buffer is not borrowed across polls.
        fn check(recv: &mut DataRecvStream) {
            sendable(&read_ready(recv));
        }
        let _ = check;
    }
}
