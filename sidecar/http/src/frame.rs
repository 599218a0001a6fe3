//! The encoding of an HTTP message on its stream, without I/O.
//!
//! A frame has a one-byte kind, a three-byte length and the payload. A head has fixed fields, then
//! length-prefixed strings. Header names are lower case.

use crate::head::{
    EncodedLoad, INVALID_PATH, MAX_HEADER_COUNT, RequestHead, ResponseHead, sanitize_from_peer,
    strip_hop_by_hop,
};
use crate::headers::{has_userinfo, hides_requests};
use crate::request_target::normalize_target;
use crate::stream_error::{HeadError, HttpFrameError};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::header::{HeaderName, HeaderValue, UPGRADE};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, Method, StatusCode, Version};
use hyper::body::Frame;
use std::mem;

/// The length of a frame header.
pub(crate) const HEADER: usize = 4;
/// Maximum payload length in bytes.
const MAX_PAYLOAD: usize = (1 << 24) - 1;
/// Maximum size of a head or of trailers in bytes. Applications typically allow 8 to 64 KiB.
pub(crate) const MAX_HEAD: usize = 64 << 10;
/// Maximum number of body bytes per frame.
const MAX_DATA_FRAME: usize = 1 << 20;
/// The headers that the server's sidecar usually adds: identity, host and trace context.
const ADDED_REQUEST_HEADERS: usize = 3;
/// Holds the raw path and query. Older releases drop it, and the application gets them
/// percent-encoded.
const TARGET: HeaderName = HeaderName::from_static("causeway-target");
/// Holds the reason phrase. Older releases would forward it as a header, so it is not sent to them.
const PHRASE: HeaderName = HeaderName::from_static("causeway-phrase");
/// Flag: nothing follows the head.
const EMPTY: u8 = 1;
/// Flag: a protocol upgrade, after which raw bytes follow in both directions.
const TUNNEL: u8 = 2;
/// Flag: an upgrade after the body, which ends with trailers. The protocol is then sent as a
/// header, which older releases drop.
const TUNNEL_AFTER_BODY: u8 = 4;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HttpFrameKind {
    /// A request or response head. Interim (1xx) heads may precede the final response head.
    Head,
    /// Part of the body.
    Data,
    /// The trailers, after the body.
    Trailers,
    /// The application reset the message. The payload is a four-byte HTTP/2 error code.
    Reset,
    /// A load report, before a response head. Older releases skip it.
    Load,
    /// The application's connection broke. It announces a payload that never follows, so older
    /// releases see a truncated message.
    Abort,
}

impl HttpFrameKind {
    pub(crate) fn to_byte(self) -> u8 {
        self as u8 + 1
    }

    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        [Self::Head, Self::Data, Self::Trailers, Self::Reset, Self::Load, Self::Abort]
            .into_iter()
            .find(|kind| kind.to_byte() == byte)
    }
}

/// Encodes `head` as a frame.
///
/// # Errors
/// It is too large.
pub fn frame<H: HeadCodec>(head: &H) -> Result<Bytes, HeadError> {
    encode_frame(HttpFrameKind::Head, head.load(), |out| head.write(out))
}

/// Encodes `headers` as a trailers frame.
///
/// # Errors
/// They are too large.
pub(crate) fn trailers(headers: &HeaderMap) -> Result<Bytes, HeadError> {
    encode_frame(HttpFrameKind::Trailers, None, |out| write_headers(out, None, headers))
}

fn encode_frame(
    kind: HttpFrameKind,
    load: Option<&EncodedLoad>,
    write: impl FnOnce(&mut BytesMut) -> Result<(), HeadError>,
) -> Result<Bytes, HeadError> {
    let mut out = BytesMut::with_capacity(512);
    if let Some(load) = load
        && let Ok(header) = header(HttpFrameKind::Load, load.len())
    {
        out.extend_from_slice(&header);
        out.extend_from_slice(load);
    }
    let start = out.len();
    out.extend_from_slice(&[0; HEADER]);
    write(&mut out)?;
    let header = header(kind, out.len() - start - HEADER)
        .map_err(|_| HeadError("the headers are longer than 64 KiB"))?;
    out[start..start + HEADER].copy_from_slice(&header);
    Ok(out.freeze())
}

/// Encodes the header for a payload of `length` bytes.
///
/// # Errors
/// The payload is too long for one frame.
pub(crate) fn header(kind: HttpFrameKind, length: usize) -> Result<[u8; HEADER], HttpFrameError> {
    let max = if kind == HttpFrameKind::Data { MAX_PAYLOAD } else { MAX_HEAD };
    let [_, a, b, c] = match u32::try_from(length) {
        Ok(short) if length <= max => short.to_be_bytes(),
        _ => return Err(HttpFrameError::Length { length, max }),
    };
    Ok([kind.to_byte(), a, b, c])
}

/// Encodes the frame for an application's reset with the HTTP/2 error `code`.
pub fn encode_reset(code: u32) -> Vec<Bytes> {
    let header = header(HttpFrameKind::Reset, size_of::<u32>());
    header.into_iter().map(|header| [&header[..], &code.to_be_bytes()].concat().into()).collect()
}

/// Encodes the last frame of a message whose application's connection broke.
pub(crate) fn encode_abort() -> Bytes {
    Bytes::copy_from_slice(&[HttpFrameKind::Abort.to_byte(), 0, 0, 1])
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

/// A decoded piece of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MessagePiece {
    /// A complete head.
    Head(Bytes),
    /// Part of the body. One data frame may yield several pieces.
    Data(Bytes),
    /// The complete trailers.
    Trailers(Bytes),
    /// The HTTP/2 error code with which the application reset the message.
    Reset(u32),
    /// The application's connection broke.
    Abort,
}

#[derive(Debug)]
enum HttpDecoderState {
    /// Reading a frame header, with the number of bytes received.
    Header([u8; HEADER], usize),
    /// Passing through a data frame, with the number of bytes left.
    Data(usize),
    /// Buffering a frame, with the number of bytes left.
    Buffered(HttpFrameKind, BytesMut, usize),
    /// Skipping a frame of unknown kind, with the number of bytes left.
    Skip(usize),
}

/// Decodes stream chunks into pieces. Buffers at most one head besides the current chunk.
#[derive(Debug)]
pub(crate) struct HttpFrameDecoder {
    chunk: Bytes,
    state: HttpDecoderState,
    /// The latest load report.
    pub(crate) load: Option<EncodedLoad>,
}

impl Default for HttpFrameDecoder {
    fn default() -> Self {
        Self { chunk: Bytes::new(), state: HttpDecoderState::Header([0; HEADER], 0), load: None }
    }
}

impl HttpFrameDecoder {
    /// Adds the next chunk. Call it when [`next`](Self::next) returns `None`.
    pub(crate) fn push(&mut self, chunk: Bytes) {
        if self.chunk.is_empty() {
            self.chunk = chunk;
        } else {
            self.chunk = [mem::take(&mut self.chunk), chunk].concat().into();
        }
    }

    /// Whether the decoder is between frames, where the stream may end.
    pub(crate) fn is_at_boundary(&self) -> bool {
        self.chunk.is_empty() && matches!(self.state, HttpDecoderState::Header(_, 0))
    }

    /// Decodes the next piece; `None` if more data is needed.
    ///
    /// # Errors
    /// A frame is too long.
    pub(crate) fn next(&mut self) -> Result<Option<MessagePiece>, HttpFrameError> {
        while !self.chunk.is_empty() {
            if let Some(piece) = self.step()? {
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    fn step(&mut self) -> Result<Option<MessagePiece>, HttpFrameError> {
        match &mut self.state {
            HttpDecoderState::Header(bytes, filled) => {
                let count = self.chunk.len().min(HEADER - *filled);
                self.chunk.copy_to_slice(&mut bytes[*filled..*filled + count]);
                *filled += count;
                if *filled == HEADER {
                    let bytes = *bytes;
                    return self.begin_frame(bytes);
                }
            }
            HttpDecoderState::Data(left) => {
                let piece = self.chunk.split_to(self.chunk.len().min(*left));
                *left -= piece.len();
                if *left == 0 {
                    self.state = HttpDecoderState::Header([0; HEADER], 0);
                }
                return Ok(Some(MessagePiece::Data(piece)));
            }
            HttpDecoderState::Buffered(kind, so_far, left) => {
                let more = self.chunk.split_to(self.chunk.len().min(*left));
                *left -= more.len();
                so_far.extend_from_slice(&more);
                if *left == 0 {
                    let kind = *kind;
                    let payload = mem::take(so_far).freeze();
                    return Ok(self.complete_frame(kind, payload));
                }
            }
            HttpDecoderState::Skip(left) => {
                let count = self.chunk.len().min(*left);
                self.chunk.advance(count);
                *left -= count;
                if *left == 0 {
                    self.state = HttpDecoderState::Header([0; HEADER], 0);
                }
            }
        }
        Ok(None)
    }

    fn begin_frame(
        &mut self,
        [kind, a, b, c]: [u8; HEADER],
    ) -> Result<Option<MessagePiece>, HttpFrameError> {
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        let kind = HttpFrameKind::from_byte(kind);
        self.state = match kind {
            Some(kind @ HttpFrameKind::Abort) => return Ok(self.complete_frame(kind, Bytes::new())),
            _ if length == 0
                && !matches!(
                    kind,
                    Some(HttpFrameKind::Head | HttpFrameKind::Trailers | HttpFrameKind::Reset)
                ) =>
            {
                HttpDecoderState::Header([0; HEADER], 0)
            }
            None => HttpDecoderState::Skip(length),
            Some(HttpFrameKind::Data) => HttpDecoderState::Data(length),
            Some(_) if length > MAX_HEAD => {
                return Err(HttpFrameError::Length { length, max: MAX_HEAD });
            }
            Some(kind) if length <= self.chunk.len() => {
                let payload = self.chunk.split_to(length);
                return Ok(self.complete_frame(kind, payload));
            }
            // Grow the buffer as bytes arrive instead of trusting the declared length.
            Some(kind) => HttpDecoderState::Buffered(kind, BytesMut::new(), length),
        };
        Ok(None)
    }

    fn complete_frame(&mut self, kind: HttpFrameKind, bytes: Bytes) -> Option<MessagePiece> {
        self.state = HttpDecoderState::Header([0; HEADER], 0);
        Some(match kind {
            // Later releases may append fields.
            HttpFrameKind::Load => {
                self.load = bytes.first_chunk().copied();
                return None;
            }
            HttpFrameKind::Trailers => MessagePiece::Trailers(bytes),
            // Treat a payload of the wrong length as an unknown code.
            HttpFrameKind::Reset => {
                MessagePiece::Reset(bytes[..].try_into().map_or(u32::MAX, u32::from_be_bytes))
            }
            HttpFrameKind::Abort => MessagePiece::Abort,
            HttpFrameKind::Head | HttpFrameKind::Data => MessagePiece::Head(bytes),
        })
    }
}

/// Encoding and decoding of request and response heads.
pub trait HeadCodec: Sized {
    /// Appends the encoded head to `out`.
    ///
    /// # Errors
    /// It is too large.
    fn write(&self, out: &mut BytesMut) -> Result<(), HeadError>;

    /// Decodes a head.
    ///
    /// # Errors
    /// It is invalid.
    fn read(bytes: Bytes) -> Result<Self, HeadError>;

    /// The load report to send before the head.
    fn load(&self) -> Option<&EncodedLoad> {
        None
    }
}

impl HeadCodec for RequestHead {
    fn write(&self, out: &mut BytesMut) -> Result<(), HeadError> {
        let (immediate, later) =
            if self.body_first { (None, &self.upgrade) } else { (self.upgrade.as_ref(), &None) };
        out.put_u8(
            flags(self.empty, immediate) | if later.is_some() { TUNNEL_AFTER_BODY } else { 0 },
        );
        out.put_u8(match self.version {
            Version::HTTP_10 => 10,
            Version::HTTP_2 => 20,
            _ => 11,
        });
        text(out, self.method.as_str().as_bytes())?;
        text(out, self.authority.as_ref().map_or("", Authority::as_str).as_bytes())?;
        text(out, self.path.as_ref().map_or("", PathAndQuery::as_str).as_bytes())?;
        write_headers(out, immediate, &self.headers)?;
        if let Some(upgrade) = later {
            text(out, UPGRADE.as_str().as_bytes())?;
            text(out, upgrade.as_bytes())?;
        }
        if let Some(raw_target) = &self.raw_target {
            text(out, TARGET.as_str().as_bytes())?;
            text(out, raw_target)?;
        }
        Ok(())
    }

    fn read(mut bytes: Bytes) -> Result<Self, HeadError> {
        let flags = read_u8(&mut bytes)?;
        let version = read_u8(&mut bytes)?;
        let method =
            Method::from_bytes(&read_text(&mut bytes)?).map_err(|_| HeadError("invalid method"))?;
        let authority = parse_authority(read_text(&mut bytes)?)?;
        let path = parse_path(read_text(&mut bytes)?, &method)?;
        let (upgrade, mut headers) = read_headers(&mut bytes, flags, ADDED_REQUEST_HEADERS)?;
        let raw_target =
            headers.remove(TARGET).map(|raw_target| Bytes::copy_from_slice(raw_target.as_bytes()));
        if raw_target.as_ref().is_some_and(|raw_target| normalize_target(raw_target) != path) {
            return Err(HeadError("the raw request target does not match the path"));
        }
        let body_first = flags & TUNNEL_AFTER_BODY != 0 && headers.contains_key(UPGRADE);
        let upgrade = if body_first { headers.remove(UPGRADE) } else { upgrade };
        Self {
            method,
            raw_target,
            body_first,
            version: match version {
                10 => Version::HTTP_10,
                20 => Version::HTTP_2,
                _ => Version::HTTP_11,
            },
            authority,
            path,
            headers,
            upgrade: upgrade.filter(|upgrade| !hides_requests(upgrade)),
            empty: flags & EMPTY != 0,
        }
        .validated()
    }
}

impl HeadCodec for ResponseHead {
    fn write(&self, out: &mut BytesMut) -> Result<(), HeadError> {
        out.put_u8(flags(self.empty, self.upgrade.as_ref()));
        out.put_u16(self.status.as_u16());
        write_headers(out, self.upgrade.as_ref(), &self.headers)?;
        if let Some(phrase) = &self.phrase {
            text(out, PHRASE.as_str().as_bytes())?;
            text(out, phrase.as_bytes())?;
        }
        Ok(())
    }

    fn read(mut bytes: Bytes) -> Result<Self, HeadError> {
        let flags = read_u8(&mut bytes)?;
        let status = StatusCode::from_u16(read_u16(&mut bytes)?)
            .map_err(|_| HeadError("invalid status code"))?;
        let (upgrade, mut headers) = read_headers(&mut bytes, flags, 0)?;
        strip_hop_by_hop(&mut headers);
        let phrase = headers.remove(PHRASE);
        Ok(Self { status, phrase, headers, upgrade, empty: flags & EMPTY != 0, load: None })
    }

    fn load(&self) -> Option<&EncodedLoad> {
        self.load.as_ref()
    }
}

/// Parses the path that a peer sent. Other target forms are rejected, because the application would
/// read a host from them.
fn parse_path(text: Bytes, method: &Method) -> Result<Option<PathAndQuery>, HeadError> {
    match &*text {
        [] if method == Method::CONNECT => Ok(None),
        [b'/', ..] | b"*" if method != Method::CONNECT => {
            PathAndQuery::from_maybe_shared(text).map(Some).map_err(|_| INVALID_PATH)
        }
        _ => Err(INVALID_PATH),
    }
}

fn parse_authority(text: Bytes) -> Result<Option<Authority>, HeadError> {
    const INVALID_AUTHORITY: HeadError = HeadError("invalid authority");
    if text.is_empty() {
        return Ok(None);
    }
    let authority = Authority::from_maybe_shared(text).map_err(|_| INVALID_AUTHORITY)?;
    if has_userinfo(&authority) { Err(INVALID_AUTHORITY) } else { Ok(Some(authority)) }
}

/// Decodes the output of [`trailers`]. Some applications merge trailers into the headers, so
/// they are sanitized in the same way.
pub(crate) fn read_trailers(mut bytes: Bytes) -> Result<HeaderMap, HeadError> {
    let mut headers = read_headers(&mut bytes, 0, 0)?.1;
    sanitize_from_peer(&mut headers);
    Ok(headers)
}

fn flags(empty: bool, upgrade: Option<&HeaderValue>) -> u8 {
    (if empty { EMPTY } else { 0 }) | (if upgrade.is_some() { TUNNEL } else { 0 })
}

fn write_headers(
    out: &mut BytesMut,
    upgrade: Option<&HeaderValue>,
    headers: &HeaderMap,
) -> Result<(), HeadError> {
    if headers.len() > MAX_HEADER_COUNT {
        return Err(HeadError("more than 256 headers"));
    }
    if let Some(upgrade) = upgrade {
        text(out, upgrade.as_bytes())?;
    }
    for (name, value) in headers {
        text(out, name.as_str().as_bytes())?;
        text(out, value.as_bytes())?;
    }
    Ok(())
}

/// The number of encoded headers in `bytes`, up to the limit.
fn count_headers(mut bytes: &[u8]) -> usize {
    let texts = std::iter::from_fn(|| {
        let (length, rest) = bytes.split_first_chunk()?;
        bytes = rest.get(usize::from(u16::from_be_bytes(*length))..)?;
        Some(())
    });
    texts.take(2 * MAX_HEADER_COUNT).count() / 2
}

/// Decodes headers into a map with room for `spare` more.
fn read_headers(
    bytes: &mut Bytes,
    flags: u8,
    spare: usize,
) -> Result<(Option<HeaderValue>, HeaderMap), HeadError> {
    let upgrade = if flags & TUNNEL == 0 { None } else { Some(read_value(bytes)?) };
    let mut headers = HeaderMap::with_capacity(count_headers(bytes) + spare);
    for count in 0.. {
        if bytes.is_empty() {
            break;
        }
        // The mesh may add two headers.
        if count >= MAX_HEADER_COUNT + 2 {
            return Err(HeadError("more than 256 headers"));
        }
        let name = HeaderName::from_bytes(&read_text(bytes)?)
            .map_err(|_| HeadError("invalid header name"))?;
        let value = read_value(bytes)?;
        headers.try_append(name, value).map_err(|_| HeadError("too many headers"))?;
    }
    Ok((upgrade, headers))
}

fn text(out: &mut BytesMut, text: &[u8]) -> Result<(), HeadError> {
    out.put_u16(
        u16::try_from(text.len()).map_err(|_| HeadError("a header or target of 64 KiB or more"))?,
    );
    out.put_slice(text);
    Ok(())
}

const TRUNCATED: HeadError = HeadError("truncated head");

fn read_u8(bytes: &mut Bytes) -> Result<u8, HeadError> {
    bytes.try_get_u8().map_err(|_| TRUNCATED)
}

fn read_u16(bytes: &mut Bytes) -> Result<u16, HeadError> {
    bytes.try_get_u16().map_err(|_| TRUNCATED)
}

fn read_text(bytes: &mut Bytes) -> Result<Bytes, HeadError> {
    let length = usize::from(read_u16(bytes)?);
    if length > bytes.len() {
        return Err(TRUNCATED);
    }
    Ok(bytes.split_to(length))
}

fn read_value(bytes: &mut Bytes) -> Result<HeaderValue, HeadError> {
    HeaderValue::from_maybe_shared(read_text(bytes)?).map_err(|_| HeadError("invalid header value"))
}

#[cfg(test)]
mod tests;
