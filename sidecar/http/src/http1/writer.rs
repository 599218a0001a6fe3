//! Writes HTTP/1.1 heads and bodies.

use super::{BodyFraming, Http1Socket};
use bytes::{Buf, Bytes, BytesMut};
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, HeaderName, TRANSFER_ENCODING};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame};
use socket2::SockRef;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use tokio::io::Interest;

/// Maximum number of buffers per vectored write.
const MAX_IO_SLICES: usize = 16;

/// Why a body was not fully written.
#[derive(Debug)]
pub(super) enum Http1WriteError<E> {
    /// The connection failed.
    Connection(ErrorKind),
    /// The body returned an error.
    Body(E),
    /// The body does not match Content-Length.
    Length,
}

/// Appends a head to `out`: the start line `first`, the headers and the framing header.
pub(super) fn write_head(
    out: &mut BytesMut,
    first: &[&[u8]],
    headers: &HeaderMap,
    framing: BodyFraming,
) {
    first.iter().for_each(|part| out.extend_from_slice(part));
    out.extend_from_slice(b"\r\n");
    for (name, value) in headers {
        // Without a body (as for HEAD), the original Content-Length is forwarded.
        let frames = *name == TRANSFER_ENCODING
            || (*name == CONTENT_LENGTH && framing != BodyFraming::Empty);
        if !frames {
            write_header(out, name, value.as_bytes());
        }
    }
    let codings = headers.get(TRANSFER_ENCODING).map(|codings| codings.as_bytes());
    match (framing, codings) {
        (BodyFraming::Length(length), _) => {
            write_header(out, &CONTENT_LENGTH, itoa::Buffer::new().format(length).as_bytes())
        }
        (BodyFraming::Chunked, Some(codings)) => {
            write_header(out, &TRANSFER_ENCODING, &[codings, b", chunked"].concat());
        }
        (BodyFraming::Chunked, None) => write_header(out, &TRANSFER_ENCODING, b"chunked"),
        (BodyFraming::UntilClose, Some(codings)) => write_header(out, &TRANSFER_ENCODING, codings),
        (BodyFraming::Empty, _) | (BodyFraming::UntilClose, None) => {}
    }
    out.extend_from_slice(b"\r\n");
}

fn write_header(out: &mut BytesMut, name: &HeaderName, value: &[u8]) {
    for part in [name.as_str().as_bytes(), b": ", value, b"\r\n"] {
        out.extend_from_slice(part);
    }
}

/// Writes one message.
#[derive(Debug)]
pub(super) struct Http1Writer<B> {
    socket: Http1Socket,
    pub(super) body: B,
    framing: BodyFraming,
    /// Buffers to write before the rest of the body.
    parts: Vec<Bytes>,
    /// Whether the body has been read to its end.
    body_done: bool,
    /// The number of bytes written to the socket.
    pub(super) written: usize,
}

impl<B: Body<Data = Bytes> + Unpin> Http1Writer<B> {
    /// Creates a writer for an encoded head and a `body` delimited by `framing`.
    pub(super) fn new(
        socket: impl Into<Http1Socket>,
        encoded_head: Bytes,
        body: B,
        framing: BodyFraming,
    ) -> Self {
        let body_done = framing == BodyFraming::Empty || framing == BodyFraming::Length(0);
        // room for a chunk of the body with its framing
        let mut parts = Vec::with_capacity(4);
        parts.push(encoded_head);
        Self { socket: socket.into(), body, framing, parts, body_done, written: 0 }
    }

    /// Writes the rest. Cancel safe.
    pub(super) async fn finish(&mut self) -> Result<(), Http1WriteError<B::Error>> {
        while !self.body_done {
            // Send body data that is already available in the same write as the head.
            let frame = tokio::select! {
                biased;
                frame = self.body.frame() => frame,
                written = write_counted(&self.socket, &mut self.parts, &mut self.written),
                    if !self.parts.is_empty() =>
                {
                    written.map_err(|error| Http1WriteError::Connection(error.kind()))?;
                    continue;
                }
            };
            self.push_frame(frame.transpose().map_err(Http1WriteError::Body)?)?;
            if !self.body_done {
                self.write().await?;
            }
        }
        self.write().await
    }

    /// Writes what has been queued.
    pub(super) async fn write(&mut self) -> Result<(), Http1WriteError<B::Error>> {
        write_counted(&self.socket, &mut self.parts, &mut self.written)
            .await
            .map_err(|error| Http1WriteError::Connection(error.kind()))
    }

    /// Queues the next frame of the body, or its end.
    fn push_frame(&mut self, frame: Option<Frame<Bytes>>) -> Result<(), Http1WriteError<B::Error>> {
        let Some(frame) = frame else { return self.end(&HeaderMap::new()) };
        match frame.into_data() {
            Ok(data) if data.is_empty() => {}
            Ok(data) => {
                self.data(data)?;
                if self.body.is_end_stream() {
                    return self.end(&HeaderMap::new());
                }
            }
            Err(frame) => {
                if let Ok(trailers) = frame.into_trailers() {
                    return self.end(&trailers);
                }
            }
        }
        Ok(())
    }

    fn data(&mut self, data: Bytes) -> Result<(), Http1WriteError<B::Error>> {
        match &mut self.framing {
            BodyFraming::Length(left) => {
                *left = left.checked_sub(data.len() as u64).ok_or(Http1WriteError::Length)?;
                self.parts.push(data);
            }
            BodyFraming::Chunked => {
                let line = format!("{:x}\r\n", data.len());
                self.parts.extend([line.into(), data, Bytes::from_static(b"\r\n")]);
            }
            BodyFraming::UntilClose => self.parts.push(data),
            BodyFraming::Empty => {}
        }
        Ok(())
    }

    fn end(&mut self, trailers: &HeaderMap) -> Result<(), Http1WriteError<B::Error>> {
        self.body_done = true;
        match self.framing {
            BodyFraming::Length(1..) => return Err(Http1WriteError::Length),
            BodyFraming::Chunked => {
                let mut last = BytesMut::from(&b"0\r\n"[..]);
                trailers
                    .iter()
                    .for_each(|(name, value)| write_header(&mut last, name, value.as_bytes()));
                last.extend_from_slice(b"\r\n");
                self.parts.push(last.freeze());
            }
            BodyFraming::Length(0) | BodyFraming::Empty | BodyFraming::UntilClose => {}
        }
        Ok(())
    }
}

/// Writes all of `parts`, removing them as they are written. Cancel safe.
pub(super) async fn write(socket: &Http1Socket, parts: &mut Vec<Bytes>) -> io::Result<()> {
    write_counted(socket, parts, &mut 0).await
}

/// Like [`write()`], and adds the number of bytes to `written`.
async fn write_counted(
    socket: &Http1Socket,
    parts: &mut Vec<Bytes>,
    written: &mut usize,
) -> io::Result<()> {
    let tcp = &*socket.tcp;
    while !parts.is_empty() {
        let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
        let count = parts.len().min(MAX_IO_SLICES);
        slices.iter_mut().zip(parts.iter()).for_each(|(slice, part)| *slice = IoSlice::new(part));
        // sendmsg skips the file layer that writev goes through
        let send = || SockRef::from(tcp).send_vectored(&slices[..count]);
        let sent = match &socket.layer {
            None => tcp.try_io(Interest::WRITABLE, send),
            Some(layer) => poll_fn(|cx| layer.poll_write(cx, &slices[..count])).await,
        };
        match sent {
            Ok(count) => {
                *written += count;
                advance(parts, count);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => tcp.writable().await?,
            Err(error) => return Err(error),
        }
    }
    match &socket.layer {
        Some(layer) => poll_fn(|cx| layer.poll_flush(cx)).await,
        None => Ok(()),
    }
}

/// Removes the first `count` bytes from `parts`.
fn advance(parts: &mut Vec<Bytes>, mut count: usize) {
    let whole = parts.iter().take_while(|part| {
        let whole = part.len() <= count;
        if whole {
            count -= part.len();
        }
        whole
    });
    let whole = whole.count();
    parts.drain(..whole);
    if let Some(part) = parts.first_mut() {
        part.advance(count);
    }
}
