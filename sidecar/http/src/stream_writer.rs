//! Writes an HTTP message to the local half of a QUIC stream.

use crate::frame::{HEADER, HttpFrameError, HttpFrameKind, MAX_HEAD, MAX_PAYLOAD};
use crate::head::{HeadCodec, HeadError, write_trailers};
use bytes::{Bytes, BytesMut};
use causeway_transport::{SendStream, VarInt, WriteError, close_reason};
use causeway_wire::CloseCode;
use http::HeaderMap;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame};

/// Maximum number of body bytes per frame.
const MAX_DATA_FRAME: usize = 1 << 20;

/// Encodes `head` as a frame.
///
/// # Errors
/// It is too large.
pub fn frame<H: HeadCodec>(head: &H) -> Result<Bytes, HeadError> {
    encode_frame(HttpFrameKind::Head, |out| head.write(out))
}

/// Encodes `headers` as a trailers frame.
///
/// # Errors
/// They are too large.
pub(crate) fn trailers(headers: &HeaderMap) -> Result<Bytes, HeadError> {
    encode_frame(HttpFrameKind::Trailers, |out| write_trailers(out, headers))
}

fn encode_frame(
    kind: HttpFrameKind,
    write: impl FnOnce(&mut BytesMut) -> Result<(), HeadError>,
) -> Result<Bytes, HeadError> {
    let mut out = BytesMut::with_capacity(512);
    out.extend_from_slice(&[0; HEADER]);
    write(&mut out)?;
    let header = header(kind, out.len() - HEADER)
        .map_err(|_| HeadError("the headers are longer than 64 KiB"))?;
    out[..HEADER].copy_from_slice(&header);
    Ok(out.freeze())
}

/// Encodes the header for a payload of `length` bytes.
///
/// # Errors
/// The payload is too long for one frame.
pub(crate) fn header(kind: HttpFrameKind, length: usize) -> Result<[u8; HEADER], HttpFrameError> {
    let max = if kind == HttpFrameKind::Data { MAX_PAYLOAD } else { MAX_HEAD };
    let short = u32::try_from(length).ok().filter(|_| length <= max);
    let [_, a, b, c] = short.ok_or(HttpFrameError::Length { length, max })?.to_be_bytes();
    Ok([kind.to_byte(), a, b, c])
}

/// Encodes the frame for an application's reset with the HTTP/2 error `code`.
pub fn encode_reset(code: u32) -> Vec<Bytes> {
    let header = header(HttpFrameKind::Reset, size_of::<u32>());
    header.into_iter().map(|header| [&header[..], &code.to_be_bytes()].concat().into()).collect()
}

/// Encodes body data as frames, each as a header buffer and a payload buffer.
pub fn data(mut data: Bytes) -> Vec<Bytes> {
    let mut parts = Vec::with_capacity(2);
    while !data.is_empty() {
        let part = data.split_to(data.len().min(MAX_DATA_FRAME));
        if let Ok(header) = header(HttpFrameKind::Data, part.len()) {
            parts.extend([Bytes::copy_from_slice(&header), part]);
        }
    }
    parts
}

/// Encodes a body frame. Also returns its number of body bytes.
///
/// # Errors
/// The trailers are too large.
pub fn part(frame: Frame<Bytes>) -> Result<(Vec<Bytes>, usize), HeadError> {
    match frame.into_data() {
        Ok(bytes) => {
            let count = bytes.len();
            Ok((data(bytes), count))
        }
        Err(frame) => match frame.trailers_ref() {
            Some(headers) => Ok((vec![trailers(headers)?], 0)),
            None => Ok((Vec::new(), 0)),
        },
    }
}

/// Why a message could not be written.
#[derive(Debug, thiserror::Error)]
pub enum MessageWriteError<E> {
    /// The peer stopped reading, with this code.
    #[error("the peer stopped reading")]
    Stopped(u64),
    /// The connection was lost.
    #[error("connection lost: {0}")]
    ConnectionLost(&'static str),
    /// The body returned an error.
    #[error("the application's message was truncated")]
    Body(E),
    /// The head or the trailers are too large.
    #[error(transparent)]
    Head(#[from] HeadError),
}

impl<E> MessageWriteError<E> {
    /// The stable reason for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Stopped(code) => {
                CloseCode::from_code(*code).map_or("stream-reset", CloseCode::reason)
            }
            Self::ConnectionLost(reason) => reason,
            Self::Body(_) => CloseCode::TcpReset.reason(),
            Self::Head(_) => CloseCode::ProtocolViolation.reason(),
        }
    }
}

impl<E> From<WriteError> for MessageWriteError<E> {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Stopped(code) => Self::Stopped(code.into_inner()),
            WriteError::ConnectionLost(error) => Self::ConnectionLost(close_reason(&error)),
            _ => Self::ConnectionLost("stream-closed"),
        }
    }
}

/// The sending half of a stream. Dropping it before [`finish`](Self::finish) resets the stream.
/// quinn would finish it, and the peer would take a partial message as complete.
#[derive(Debug)]
pub struct MessageWriter {
    send: SendStream,
    ended: bool,
}

impl MessageWriter {
    /// Wraps `send`.
    pub fn new(send: SendStream) -> Self {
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
    /// The write or the body failed. The caller should then [abort](Self::abort) the stream.
    pub async fn write_body<B: Body<Data = Bytes> + Unpin>(
        &mut self,
        mut pending: Vec<Bytes>,
        body: &mut B,
        on_written: impl Fn(usize),
    ) -> Result<(), MessageWriteError<B::Error>> {
        while !body.is_end_stream() {
            let Some(frame) = self.next_frame(&mut pending, body).await? else { break };
            let (parts, count) = part(frame.map_err(MessageWriteError::Body)?)?;
            pending.extend(parts);
            self.write_all(std::mem::take(&mut pending)).await?;
            on_written(count);
        }
        self.write_all(pending).await?;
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

    /// Resets the stream with `code`.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_bodies_are_split_into_frames() {
        let parts = data(vec![7; MAX_DATA_FRAME + 5].into());
        assert_eq!(parts.iter().map(Bytes::len).collect::<Vec<_>>(), [4, MAX_DATA_FRAME, 4, 5]);
        assert_eq!(parts[2], [2, 0, 0, 5][..]);
    }
}
