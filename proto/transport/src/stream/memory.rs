//! One direction of a stream within the process, with the flow control, reset and stop of QUIC.
//!
//! Data that was written before a reset is still delivered, which QUIC allows but does not promise.

use bytes::{Buf, Bytes};
use quinn::{ClosedStream, ReadError, StoppedError, StreamId, VarInt, WriteError};
use quinn_proto::Written;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::sync::SetOnce;

/// Maximum unread bytes: two reads of a body. There is no round trip to cover.
const WINDOW: usize = 128 << 10;
/// Maximum unread chunks, since a short one may keep a larger buffer alive.
const MAX_CHUNKS: usize = 64;

#[derive(Debug, Default)]
struct Pipe {
    state: Mutex<PipeState>,
    /// The reader's code if it has stopped before the writer ended, or else `None`.
    stopped: SetOnce<Option<VarInt>>,
}

#[derive(Debug, Default)]
struct PipeState {
    chunks: VecDeque<Bytes>,
    bytes: usize,
    /// Whether the writer has finished or reset the stream.
    is_ended: bool,
    reset: Option<VarInt>,
    /// Whether the reader has stopped, or has read the end.
    is_read_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn lock(&self) -> MutexGuard<'_, PipeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

pub(super) fn pipe(id: StreamId) -> (MemorySend, MemoryRecv) {
    let pipe = Arc::default();
    (MemorySend { id, pipe: Arc::clone(&pipe) }, MemoryRecv(pipe))
}

/// Finishes the stream when dropped.
#[derive(Debug)]
pub(super) struct MemorySend {
    pub(super) id: StreamId,
    pipe: Arc<Pipe>,
}

impl MemorySend {
    pub(super) fn poll_write(
        &self,
        cx: &Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Written, WriteError>> {
        let mut state = self.pipe.lock();
        if state.is_ended {
            return Poll::Ready(Err(WriteError::ClosedStream));
        }
        if let Some(Some(code)) = self.pipe.stopped.get() {
            return Poll::Ready(Err(WriteError::Stopped(*code)));
        }
        let mut written = Written::default();
        for chunk in chunks.iter_mut() {
            let count = chunk.len().min(WINDOW - state.bytes);
            if count > 0 && state.chunks.len() < MAX_CHUNKS {
                state.chunks.push_back(chunk.split_to(count));
                state.bytes += count;
                written.bytes += count;
                wake(&mut state.reader);
            }
            if !chunk.is_empty() {
                break;
            }
            written.chunks += 1;
        }
        if written == Written::default() && !chunks.is_empty() {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(written))
    }

    pub(super) fn finish(&self) -> Result<(), ClosedStream> {
        self.end(None)
    }

    pub(super) fn reset(&self, code: VarInt) -> Result<(), ClosedStream> {
        self.end(Some(code))
    }

    fn end(&self, reset: Option<VarInt>) -> Result<(), ClosedStream> {
        let mut state = self.pipe.lock();
        if state.is_ended {
            return Err(ClosedStream::default());
        }
        state.is_ended = true;
        state.reset = reset;
        // the reader may have stopped first
        let _ = self.pipe.stopped.set(None);
        wake(&mut state.reader);
        Ok(())
    }

    pub(super) fn stopped(
        &self,
    ) -> impl Future<Output = Result<Option<VarInt>, StoppedError>> + Send + use<> {
        let pipe = Arc::clone(&self.pipe);
        async move { Ok(*pipe.stopped.wait().await) }
    }
}

impl Drop for MemorySend {
    fn drop(&mut self) {
        // fails only if it has already ended
        let _ = self.finish();
    }
}

/// Stops the stream with code 0 when dropped.
#[derive(Debug)]
pub(super) struct MemoryRecv(Arc<Pipe>);

impl MemoryRecv {
    /// Calls `read` once there are chunks; `None` at the end.
    fn poll_with<T>(
        &self,
        cx: &Context<'_>,
        read: impl FnOnce(&mut VecDeque<Bytes>) -> T,
    ) -> Poll<Result<Option<T>, ReadError>> {
        let mut state = self.0.lock();
        if !state.chunks.is_empty() {
            let result = read(&mut state.chunks);
            state.chunks.retain(|chunk| !chunk.is_empty());
            state.bytes = state.chunks.iter().map(Bytes::len).sum();
            wake(&mut state.writer);
            return Poll::Ready(Ok(Some(result)));
        }
        if state.is_ended || state.is_read_closed {
            state.is_read_closed = true;
            return Poll::Ready(state.reset.map_or(Ok(None), |code| Err(ReadError::Reset(code))));
        }
        state.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(super) fn poll_chunk(
        &self,
        cx: &Context<'_>,
        most: usize,
    ) -> Poll<Result<Option<Bytes>, ReadError>> {
        self.poll_with(cx, |unread| {
            let first = &mut unread[0];
            first.split_to(most.min(first.len()))
        })
    }

    pub(super) fn poll_chunks(
        &self,
        cx: &Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, ReadError>> {
        self.poll_with(cx, |unread| {
            for (slot, chunk) in chunks.iter_mut().zip(unread.iter_mut()) {
                *slot = std::mem::take(chunk);
            }
            chunks.len().min(unread.len())
        })
    }

    pub(super) fn poll_read(
        &self,
        cx: &Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, ReadError>> {
        let polled = self.poll_with(cx, |unread| {
            let mut filled = 0;
            for chunk in unread {
                let count = chunk.len().min(buffer.len() - filled);
                chunk.copy_to_slice(&mut buffer[filled..filled + count]);
                filled += count;
            }
            filled
        });
        polled.map_ok(Option::unwrap_or_default)
    }

    pub(super) fn stop(&self, code: VarInt) -> Result<(), ClosedStream> {
        let mut state = self.0.lock();
        if state.is_read_closed {
            return Err(ClosedStream::default());
        }
        state.is_read_closed = true;
        state.chunks.clear();
        // the writer may have ended first
        let _ = self.0.stopped.set(Some(code));
        wake(&mut state.writer);
        Ok(())
    }

    /// The writer's code once it resets the stream; `None` if it no longer can.
    pub(super) fn poll_reset(&self, cx: &Context<'_>) -> Poll<Option<VarInt>> {
        let mut state = self.0.lock();
        if state.is_ended || state.is_read_closed {
            return Poll::Ready(state.reset);
        }
        state.reader = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for MemoryRecv {
    fn drop(&mut self) {
        // fails only if it is already closed
        let _ = self.stop(VarInt::from_u32(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::memory_stream;

    const CODE: VarInt = VarInt::from_u32(7);

    #[tokio::test]
    async fn a_writer_stays_one_window_ahead_of_its_reader() {
        let [(mut send, _), (_, mut recv)] = memory_stream(0);
        let data: Bytes = (0..251).cycle().take(3 * WINDOW).collect();
        let mut rest = [data.clone()];
        assert_eq!(send.write_chunks(&mut rest).await.unwrap().bytes, WINDOW);
        tokio::spawn(async move { send.write_all_chunks(&mut rest).await });
        let mut read = Vec::new();
        while let Some(chunk) = recv.read_chunk(1000).await.unwrap() {
            read.extend(chunk);
        }
        assert!(read == data);
    }

    #[tokio::test]
    async fn a_reset_follows_the_data() {
        let [(mut send, _), (_, mut recv)] = memory_stream(0);
        send.write_chunk("last".into()).await.unwrap();
        send.reset(CODE).unwrap();
        drop(send);
        assert_eq!(recv.received_reset().await, Ok(Some(CODE)));
        assert_eq!(recv.read_chunk(9).await, Ok(Some("last".into())));
        assert_eq!(recv.read_chunk(9).await, Err(ReadError::Reset(CODE)));
    }

    #[tokio::test]
    async fn a_stop_reaches_a_blocked_writer() {
        let [(mut send, _), (_, mut recv)] = memory_stream(0);
        let stopped = send.stopped();
        let writer =
            tokio::spawn(async move { send.write_chunk(vec![0; 2 * WINDOW].into()).await });
        recv.read_chunk(1).await.unwrap();
        recv.stop(CODE).unwrap();
        assert_eq!(writer.await.unwrap(), Err(WriteError::Stopped(CODE)));
        assert_eq!(stopped.await, Ok(Some(CODE)));
    }
}
