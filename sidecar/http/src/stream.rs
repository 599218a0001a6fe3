//! Writes an HTTP message to a QUIC stream, and reads the peer's message from it.

use crate::frame::{HeadCodec, HttpFrameDecoder, MessagePiece, encode_abort, part, read_trailers};
use crate::head::EncodedLoad;
use crate::headers::content_length;
use crate::stream_error::{HttpFrameError, MessageReadError, MessageWriteError};
use bytes::Bytes;
use causeway_runtime::memory;
use causeway_runtime::workers::spawn_in_place;
use causeway_transport::{DataRecvStream, DataSendStream, VarInt, WriteError};
use causeway_wire::CloseCode;
use http::HeaderMap;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use tokio::sync::{mpsc, oneshot};

/// Maximum bytes per read. Data for a slow reader stays in the stream's flow control window.
const MAX_READ: usize = 64 << 10;
/// The same while memory is short. Up to four reads wait for a slow reader.
const SMALL_READ: usize = 4 << 10;
/// Bodies longer than this move to a reader task.
const MAX_INLINE_BYTES: u64 = 64 << 10;

/// The sending half of a stream. Dropping it before [`finish`](Self::finish) resets the stream.
/// quinn would finish it, and the peer would take a partial message as complete.
#[derive(Debug)]
pub struct MessageWriter {
    send: DataSendStream,
    ended: bool,
}

impl MessageWriter {
    /// Wraps `send`.
    pub fn new(send: DataSendStream) -> Self {
        Self { send, ended: false }
    }

    /// Writes as much of `parts` as flow control allows, and removes that from `parts`. Cancel
    /// safe.
    ///
    /// # Errors
    /// The peer stopped reading or the connection was lost.
    pub async fn write_some(&mut self, parts: &mut Vec<Bytes>) -> Result<(), WriteError> {
        let written = self.send.write_chunks(parts).await?;
        parts.drain(..written.chunks);
        Ok(())
    }

    /// Writes all of `parts`.
    ///
    /// # Errors
    /// The peer stopped reading or the connection was lost.
    pub async fn write_all(&mut self, mut parts: Vec<Bytes>) -> Result<(), WriteError> {
        if parts.is_empty() { Ok(()) } else { self.send.write_all_chunks(&mut parts).await }
    }

    /// Writes `pending` and the rest of `body`, then finishes the stream. Calls `on_written` with
    /// the number of body bytes after each write.
    ///
    /// # Errors
    /// The write or the body failed. The caller must then end the stream. If the body failed,
    /// everything before that has been written.
    pub async fn write_body<B: Body<Data = Bytes> + Unpin>(
        &mut self,
        mut pending: Vec<Bytes>,
        body: &mut B,
        on_written: impl Fn(usize),
    ) -> Result<(), MessageWriteError<B::Error>> {
        let mut failure = None;
        while !body.is_end_stream() {
            let Some(frame) = self.next_frame(&mut pending, body).await? else { break };
            let (parts, count) = match frame {
                Ok(frame) => part(frame)?,
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            };
            pending.extend(parts);
            self.write_all(std::mem::take(&mut pending)).await?;
            on_written(count);
        }
        self.write_all(pending).await?;
        if let Some(error) = failure {
            return Err(MessageWriteError::Body(error));
        }
        self.finish();
        Ok(())
    }

    /// Waits for the next frame of `body`, writing `pending` in the meantime if no frame is ready.
    async fn next_frame<B: Body<Data = Bytes> + Unpin>(
        &mut self,
        pending: &mut Vec<Bytes>,
        body: &mut B,
    ) -> Result<Option<Result<Frame<Bytes>, B::Error>>, MessageWriteError<B::Error>> {
        let mut frame = body.frame();
        loop {
            tokio::select! {
                biased;
                frame = &mut frame => return Ok(frame),
                written = self.send.write_chunks(pending), if !pending.is_empty() => {
                    let written = written?;
                    pending.drain(..written.chunks);
                }
            }
        }
    }

    /// Resolves when the peer stops reading or the connection is lost. Never resolves if the peer
    /// received everything.
    pub fn peer_stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let stopped = self.send.stopped();
        async move {
            if let Ok(None) = stopped.await {
                std::future::pending().await
            }
        }
    }

    /// Finishes the stream.
    pub fn finish(&mut self) {
        // Fails only if the stream is already finished or the peer stopped reading.
        let _ = self.send.finish();
        self.ended = true;
    }

    /// Waits until the peer has received everything. Otherwise closing the connection could discard
    /// the last bytes.
    pub async fn wait_for_ack(self) {
        // An error means that the connection is lost, so there is nothing to wait for.
        let _ = self.send.stopped().await;
    }

    /// Ends the message as broken. Unlike [`abort`](Self::abort), it lets the peer read everything
    /// that was written, which must end with a whole frame.
    pub async fn break_off(&mut self) {
        // fails only if the peer stopped reading
        let _ = self.write_all(vec![encode_abort()]).await;
        self.finish();
    }

    /// Whether the stream is finished or reset.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// Resets the stream with `code`, which discards what the peer has not read.
    pub fn abort(&mut self, code: CloseCode) {
        let _ = self.send.reset(VarInt::from_u32(code.code()));
        self.ended = true;
    }
}

impl Drop for MessageWriter {
    fn drop(&mut self) {
        if !self.ended {
            self.abort(CloseCode::TcpReset);
        }
    }
}

/// A source of stream data.
pub trait ChunkSource: Send + 'static {
    /// The next chunk; `None` at the end.
    fn poll_chunk(&mut self, cx: &mut Context<'_>)
    -> Poll<Result<Option<Bytes>, MessageReadError>>;
}

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_READ]);
}

impl ChunkSource for DataRecvStream {
    /// quinn usually returns one chunk per packet, and each body piece costs a poll and part of a
    /// write. Copying them into one buffer is cheaper.
    fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, MessageReadError>> {
        BUFFER.with_borrow_mut(|buffer| {
            let size = if memory::is_short() { SMALL_READ } else { MAX_READ };
            let count = ready!(self.poll_read(cx, &mut buffer[..size]))?;
            Poll::Ready(Ok((count > 0).then(|| Bytes::copy_from_slice(&buffer[..count]))))
        })
    }
}

/// Reads the frames of a message.
#[derive(Debug)]
pub struct MessageReader<C> {
    chunks: C,
    decoder: HttpFrameDecoder,
    /// The stream has ended.
    eof: bool,
}

impl<C: ChunkSource> MessageReader<C> {
    /// Creates a reader for `chunks`.
    pub fn new(chunks: C) -> Self {
        Self { chunks, decoder: HttpFrameDecoder::default(), eof: false }
    }

    /// The next piece; `None` at the end.
    fn poll_piece(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<MessagePiece>, MessageReadError>> {
        loop {
            if let Some(piece) = self.decoder.next()? {
                return Poll::Ready(Ok(Some(piece)));
            }
            if self.eof {
                let whole = if self.decoder.is_at_boundary() {
                    Ok(None)
                } else {
                    Err(HttpFrameError::Truncated.into())
                };
                return Poll::Ready(whole);
            }
            match ready!(self.chunks.poll_chunk(cx))? {
                Some(chunk) => self.decoder.push(chunk),
                None => self.eof = true,
            }
        }
    }

    /// Checks without waiting whether the stream has ended, which saves the caller another poll.
    fn check_eof(&mut self, cx: &mut Context<'_>) -> Result<(), MessageReadError> {
        if !self.eof && self.decoder.is_at_boundary() {
            match self.chunks.poll_chunk(cx)? {
                Poll::Ready(Some(chunk)) => self.decoder.push(chunk),
                Poll::Ready(None) => self.eof = true,
                Poll::Pending => {}
            }
        }
        Ok(())
    }

    /// Reads the next head. Cancel safe.
    ///
    /// # Errors
    /// The stream ended, or the peer sent something else.
    pub async fn head<H: HeadCodec>(&mut self) -> Result<H, MessageReadError> {
        match poll_fn(|cx| self.poll_piece(cx)).await? {
            Some(MessagePiece::Head(bytes)) => Ok(H::read(bytes)?),
            Some(MessagePiece::Reset(code)) => Err(MessageReadError::ResetStream(code)),
            Some(_) => Err(MessageReadError::UnexpectedFrame("a body without a head")),
            None => Err(HttpFrameError::Truncated.into()),
        }
    }

    /// The load report that has preceded the head, if any.
    pub fn load(&self) -> Option<EncodedLoad> {
        self.decoder.load
    }

    /// Converts into the body that follows a head with `headers`. There is no body if `empty`.
    pub fn body(self, headers: &HeaderMap, empty: bool) -> PeerBody<C> {
        let length = content_length(headers);
        PeerBody { reader: self, length, ended: empty, deferred_error: None }
    }
}

/// The body of a message, and its trailers.
#[derive(Debug)]
pub struct PeerBody<C> {
    reader: MessageReader<C>,
    /// The Content-Length of the head.
    length: Option<u64>,
    /// Nothing follows.
    ended: bool,
    /// An error found while reading ahead, returned by the next poll.
    deferred_error: Option<MessageReadError>,
}

impl<C: ChunkSource + Unpin> PeerBody<C> {
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Frame<Bytes>>, MessageReadError>> {
        if let Some(error) = self.deferred_error.take() {
            self.ended = true;
            return Poll::Ready(Err(error));
        }
        if self.ended {
            return Poll::Ready(Ok(None));
        }
        let frame = match ready!(self.reader.poll_piece(cx))? {
            Some(MessagePiece::Data(data)) => Some(Frame::data(data)),
            Some(MessagePiece::Trailers(bytes)) => Some(Frame::trailers(read_trailers(bytes)?)),
            Some(MessagePiece::Reset(code)) => {
                return Poll::Ready(Err(MessageReadError::ResetStream(code)));
            }
            Some(MessagePiece::Abort) => {
                return Poll::Ready(Err(MessageReadError::Reset(
                    CloseCode::TcpReset.code().into(),
                )));
            }
            Some(MessagePiece::Head(_)) => {
                return Poll::Ready(Err(MessageReadError::UnexpectedFrame("a head within a body")));
            }
            None => None,
        };
        self.deferred_error = self.reader.check_eof(cx).err();
        self.ended = frame.is_none() || (self.reader.eof && self.reader.decoder.is_at_boundary());
        Poll::Ready(Ok(frame))
    }
}

impl<C: ChunkSource + Unpin> Body for PeerBody<C> {
    type Data = Bytes;
    type Error = MessageReadError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, MessageReadError>>> {
        let polled = ready!(self.poll(cx));
        if polled.is_err() {
            self.ended = true;
        }
        Poll::Ready(polled.transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.ended && self.deferred_error.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        match self.length {
            _ if self.ended => SizeHint::with_exact(0),
            Some(length) => SizeHint::with_exact(length),
            None => SizeHint::default(),
        }
    }
}

type BodyFrameResult = Result<Frame<Bytes>, MessageReadError>;

enum MeshBodySource {
    Stream(Box<PeerBody<DataRecvStream>>),
    Task(mpsc::Receiver<BodyFrameResult>),
    /// The body has been fully read.
    End,
}

/// The source of tunneled bytes after a protocol upgrade.
pub enum TunnelSource {
    /// The stream, directly after the head.
    Head(Box<PeerBody<DataRecvStream>>),
    /// The stream, once the body has ended.
    Body(oneshot::Receiver<Box<PeerBody<DataRecvStream>>>),
}

impl TunnelSource {
    /// Returns the stream; `None` if the body was truncated.
    pub async fn stream(self) -> Option<PeerBody<DataRecvStream>> {
        match self {
            Self::Head(body) => Some(*body),
            Self::Body(stream) => stream.await.ok().map(|body| *body),
        }
    }
}

/// The connection that a body arrives on.
pub trait StallTracker: Clone + Unpin + Send + Sync + 'static {
    /// Whether a stalled body can block other streams.
    fn needs_tracking(&self) -> bool;

    /// Polled while the application does not read the body, and dropped when it resumes.
    fn track_stall(&self) -> impl Future<Output = !> + Send;
}

/// A body from the peer `P`, with a count of the bytes read. A short body is read on demand. A long
/// one without credit gets a reader task, which detects a stalled application so that it blocks no
/// other stream.
pub struct MeshBody<P> {
    source: MeshBodySource,
    hint: SizeHint,
    bytes: Arc<AtomicU64>,
    peer: P,
    /// Receives the stream after the body, if a tunnel follows.
    tunnel_sender: Option<oneshot::Sender<Box<PeerBody<DataRecvStream>>>>,
}

impl<P: StallTracker> MeshBody<P> {
    /// Wraps `body`, received from `peer`.
    pub fn new(body: PeerBody<DataRecvStream>, peer: &P) -> Self {
        let hint = body.size_hint();
        let source = if body.is_end_stream() {
            MeshBodySource::End
        } else {
            MeshBodySource::Stream(Box::new(body))
        };
        Self { source, hint, bytes: Arc::default(), peer: peer.clone(), tunnel_sender: None }
    }

    /// Wraps a body that precedes a tunnel, and returns the tunnel's source.
    pub fn before_tunnel(body: PeerBody<DataRecvStream>, peer: &P) -> (Self, TunnelSource) {
        let (tunnel_sender, stream) = oneshot::channel();
        (
            Self { tunnel_sender: Some(tunnel_sender), ..Self::new(body, peer) },
            TunnelSource::Body(stream),
        )
    }

    /// An empty body.
    pub fn empty(peer: &P) -> Self {
        let hint = SizeHint::with_exact(0);
        Self {
            source: MeshBodySource::End,
            hint,
            bytes: Arc::default(),
            peer: peer.clone(),
            tunnel_sender: None,
        }
    }

    /// Whether the declared length has been read. Readers that know the length may never poll for
    /// the end.
    pub fn is_complete(&self) -> bool {
        self.hint.exact() == Some(self.bytes.load(Relaxed))
    }

    /// A shared count of the bytes read.
    pub fn bytes(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.bytes)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<BodyFrameResult>> {
        match &mut self.source {
            MeshBodySource::Stream(body) => {
                let polled = Pin::new(&mut **body).poll_frame(cx);
                let ended = body.is_end_stream();
                let trailers =
                    matches!(&polled, Poll::Ready(Some(Ok(frame))) if frame.is_trailers());
                if trailers && let Some(tunnel_sender) = self.tunnel_sender.take() {
                    if let MeshBodySource::Stream(body) =
                        std::mem::replace(&mut self.source, MeshBodySource::End)
                    {
                        // the receiver may be gone
                        let _ = tunnel_sender.send(body);
                    }
                    return Poll::Ready(None);
                }
                if ended {
                    self.source = MeshBodySource::End;
                }
                polled
            }
            MeshBodySource::Task(frames) => frames.poll_recv(cx),
            MeshBodySource::End => Poll::Ready(None),
        }
    }

    /// Moves the rest of the body to a reader task, unless it has one or needs none.
    pub fn spawn_reader(&mut self) {
        if self.tunnel_sender.is_some() || !self.peer.needs_tracking() {
            return;
        }
        let (frames, receiver) = mpsc::channel(1);
        self.source = match std::mem::replace(&mut self.source, MeshBodySource::End) {
            MeshBodySource::Stream(body) => {
                spawn_in_place(read_body(body, frames, self.peer.clone()));
                MeshBodySource::Task(receiver)
            }
            other => other,
        };
    }
}

/// Reads `body` as fast as `frames` is drained.
async fn read_body(
    mut body: Box<PeerBody<DataRecvStream>>,
    frames: mpsc::Sender<BodyFrameResult>,
    peer: impl StallTracker,
) {
    loop {
        let permit = tokio::select! {
            biased;
            permit = frames.reserve() => permit,
            never = peer.track_stall() => match never {},
        };
        let Ok(permit) = permit else { return };
        let next = tokio::select! {
            next = body.frame() => next,
            () = frames.closed() => return,
        };
        match next {
            Some(frame) => permit.send(frame),
            None => return,
        }
    }
}

impl<P: StallTracker> Body for MeshBody<P> {
    type Data = Bytes;
    type Error = MessageReadError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<BodyFrameResult>> {
        let polled = self.poll(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            let count = frame.data_ref().map_or(0, Bytes::len) as u64;
            if self.bytes.fetch_add(count, Relaxed) + count > MAX_INLINE_BYTES {
                self.spawn_reader();
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.source, MeshBodySource::End)
    }

    fn size_hint(&self) -> SizeHint {
        self.hint
    }
}

#[cfg(test)]
mod tests;
