//! Reads HTTP/1.1 messages from a connection: buffering, then the head, then the body.

use super::{BodyFraming, Http1Socket};
use crate::app_error::{AppError, Http1ParseError};
use crate::head::{MAX_HEADER_COUNT, ReasonPhrase, is_bodyless};
use crate::headers::{has_token, is_coding, parse_length, tokens};
use crate::request_target::{
    RawTarget, encode_non_utf8_target, forwarded_target, normalize_target,
};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use causeway_runtime::memory::{ReadPacer, unread_bytes};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::uri::PathAndQuery;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, Version,
};
use httparse::{Header, ParserConfig, Status};
use hyper::body::{Body, Frame, SizeHint};
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::oneshot;

/// Bytes to reserve for each read.
const READ_SIZE: usize = 16 << 10;
/// Maximum size of a head or of trailers in bytes.
const MAX_HEAD: usize = 64 << 10;
/// Maximum length of a chunk size line in bytes, including extensions.
const MAX_CHUNK_LINE: usize = 4096;
const INVALID_CHUNK_SIZE: Http1ParseError = Http1ParseError::Syntax("invalid chunk size");
const UNEXPECTED_PROXY_HEADER: Http1ParseError = Http1ParseError::Syntax(
    "unexpected PROXY protocol header: an ingress takes one only from proxy-protocol-from",
);

thread_local! {
    /// The buffer for the first read of a message.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(Vec::with_capacity(READ_SIZE));
}

/// The read half of a connection. It frees its buffer while idle.
#[derive(Debug)]
pub(super) struct Http1Reader {
    pub(super) socket: Http1Socket,
    /// Data that was read but not consumed.
    pub(super) buffer: BytesMut,
    /// Whether a message is partly read.
    pub(super) mid_message: bool,
    /// Whether data was read since the last wait.
    has_read: bool,
    pacer: ReadPacer,
}

impl Http1Reader {
    pub(super) fn new(socket: impl Into<Http1Socket>) -> Self {
        Self {
            socket: socket.into(),
            buffer: BytesMut::new(),
            mid_message: false,
            has_read: false,
            pacer: ReadPacer::default(),
        }
    }

    /// Reads more data. Returns the number of bytes, or 0 at the end.
    pub(super) fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Poll::Ready(count) = self.poll_read(cx)? else {
            self.prepare_to_wait();
            return Poll::Pending;
        };
        self.pacer.on_read(count);
        self.mid_message |= count > 0;
        self.has_read = true;
        Poll::Ready(Ok(count))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let most = ready!(self.pacer.poll_turn(cx, || unread_bytes(&self.socket.tcp)));
        if self.mid_message && self.socket.layer.is_none() {
            ready!(self.socket.tcp.poll_read_ready(cx))?;
            self.buffer.reserve(READ_SIZE.min(most));
            return self.socket.poll_read(cx, &mut self.buffer);
        }
        // Most messages are short, and copying one is cheaper than allocating a whole buffer.
        SCRATCH.with_borrow_mut(|scratch| {
            scratch.clear();
            let count = ready!(self.socket.poll_read(cx, &mut scratch.limit(most)))?;
            self.buffer.extend_from_slice(scratch);
            Poll::Ready(Ok(count))
        })
    }

    fn prepare_to_wait(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        if std::mem::take(&mut self.has_read) && self.mid_message {
            // With Nagle's algorithm, the sender holds the next part of a message until this one is
            // acknowledged. A delayed ACK would add 40 ms.
            let _ = self.socket.tcp.set_quickack(true);
        }
    }

    /// Async form of [`Self::poll_fill`]. Cancel safe.
    pub(super) async fn fill(&mut self) -> io::Result<usize> {
        poll_fn(|cx| self.poll_fill(cx)).await
    }
}

/// A parsed head with its framing and keep-alive state.
#[derive(Debug)]
pub(super) struct Http1Head<T> {
    pub(super) message: T,
    pub(super) framing: BodyFraming,
    /// Another message may follow.
    pub(super) keep_alive: bool,
}

/// Consumes a complete head from `buffer`; `None` if more data is needed.
fn take_head(buffer: &mut BytesMut) -> Result<Option<Bytes>, Http1ParseError> {
    // RFC 9112 section 2.2: ignore leading empty lines.
    let empty = buffer.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
    buffer.advance(empty);
    let ends = |at: &usize| {
        let rest = &buffer[at + 1..];
        rest.starts_with(b"\n") || rest.starts_with(b"\r\n")
    };
    let looked = &buffer[..buffer.len().min(MAX_HEAD)];
    match memchr::memchr_iter(b'\n', looked).find(ends) {
        Some(at) => {
            let end = at + if buffer[at + 1] == b'\n' { 2 } else { 3 };
            Ok(Some(buffer.split_to(end).freeze()))
        }
        None if buffer.len() < MAX_HEAD => Ok(None),
        None => Err(Http1ParseError::TooLong),
    }
}

/// Parses a request head from `buffer`; `None` if more data is needed.
pub(super) fn parse_request(
    buffer: &mut BytesMut,
) -> Result<Option<Http1Head<Request<()>>>, Http1ParseError> {
    let Some(all) = take_head(buffer)? else { return Ok(None) };
    let all = encode_non_utf8_target(&all).unwrap_or(all);
    let mut parsed = httparse::Request::new(&mut []);
    let mut storage = [const { MaybeUninit::uninit() }; MAX_HEADER_COUNT];
    let config = ParserConfig::default();
    let status = config.parse_request_with_uninit_headers(&mut parsed, &all, &mut storage);
    if status.is_err() && all.starts_with(b"PROXY ") {
        return Err(UNEXPECTED_PROXY_HEADER);
    }
    expect_complete(status, &all)?;
    let mut request = Request::new(());
    let method = Method::from_bytes(parsed.method.unwrap_or_default().as_bytes());
    *request.method_mut() = method.map_err(|_| Http1ParseError::Syntax("invalid method"))?;
    let target = all.slice_ref(parsed.path.unwrap_or_default().as_bytes());
    let (uri, raw_target) = parse_target(target, request.method())?;
    *request.uri_mut() = uri;
    if let Some(raw_target) = raw_target {
        request.extensions_mut().insert(raw_target);
    }
    *request.version_mut() = version(parsed.version);
    *request.headers_mut() = to_header_map(parsed.headers, &all)?;
    let framing = request_framing(request.version(), request.headers_mut())?;
    let both = request.headers().contains_key(CONTENT_LENGTH) && framing == BodyFraming::Chunked;
    if both {
        // RFC 9112 section 6.3: an overridden length must not be forwarded.
        request.headers_mut().remove(CONTENT_LENGTH);
    }
    let keep_alive = is_persistent(request.version(), request.headers()) && !both;
    Ok(Some(Http1Head { message: request, framing, keep_alive }))
}

/// Parses the head of the response to a `method` request; `None` if more data is needed.
pub(super) fn parse_response(
    buffer: &mut BytesMut,
    method: &Method,
) -> Result<Option<Http1Head<Response<()>>>, Http1ParseError> {
    let Some(all) = take_head(buffer)? else { return Ok(None) };
    let mut parsed = httparse::Response::new(&mut []);
    let mut storage = [const { MaybeUninit::uninit() }; MAX_HEADER_COUNT];
    // Accept unambiguous deviations, as RFC 9112 sections 5.1 and 5.2 require of a proxy.
    let mut config = ParserConfig::default();
    config.allow_spaces_after_header_name_in_responses(true);
    config.allow_obsolete_multiline_headers_in_responses(true);
    config.allow_multiple_spaces_in_response_status_delimiters(true);
    // Clients also ignore lines that are not headers.
    config.ignore_invalid_headers_in_responses(true);
    expect_complete(
        config.parse_response_with_uninit_headers(&mut parsed, &all, &mut storage),
        &all,
    )?;
    let mut response = Response::new(());
    let status = StatusCode::from_u16(parsed.code.unwrap_or_default());
    *response.status_mut() = status.map_err(|_| Http1ParseError::Syntax("invalid status code"))?;
    let phrase = parsed.reason.filter(|text| response.status().canonical_reason() != Some(*text));
    if let Some(Ok(phrase)) = phrase.map(HeaderValue::from_str) {
        response.extensions_mut().insert(ReasonPhrase(phrase));
    }
    *response.version_mut() = version(parsed.version);
    *response.headers_mut() = to_header_map(parsed.headers, &all)?;
    let framing = response_framing(&mut response, method)?;
    let keep_alive =
        is_persistent(response.version(), response.headers()) && framing != BodyFraming::UntilClose;
    Ok(Some(Http1Head { message: response, framing, keep_alive }))
}

/// Parses the complete trailer section `all`.
fn parse_trailers(all: &Bytes) -> Result<HeaderMap, Http1ParseError> {
    let mut storage = [httparse::EMPTY_HEADER; MAX_HEADER_COUNT];
    match httparse::parse_headers(all, &mut storage).map_err(map_parse_error)? {
        Status::Complete((_, headers)) => to_header_map(headers, all),
        Status::Partial => Err(Http1ParseError::Syntax("incomplete trailers")),
    }
}

/// Checks that the parser consumed the whole head `all`.
fn expect_complete(parsed: httparse::Result<usize>, all: &[u8]) -> Result<(), Http1ParseError> {
    match parsed.map_err(map_parse_error)? {
        Status::Complete(length) if length == all.len() => Ok(()),
        _ => Err(Http1ParseError::Syntax("the headers end in the middle of a line")),
    }
}

fn map_parse_error(error: httparse::Error) -> Http1ParseError {
    match error {
        httparse::Error::HeaderName => Http1ParseError::Syntax("invalid header name"),
        httparse::Error::HeaderValue => Http1ParseError::Syntax("invalid header value"),
        httparse::Error::NewLine => Http1ParseError::Syntax("invalid line ending"),
        httparse::Error::Status => Http1ParseError::Syntax("invalid status code"),
        httparse::Error::Token => Http1ParseError::Syntax("invalid start line"),
        httparse::Error::TooManyHeaders => Http1ParseError::TooManyHeaders,
        httparse::Error::Version => Http1ParseError::Syntax("unsupported HTTP version"),
    }
}

fn version(minor: Option<u8>) -> Version {
    if minor == Some(0) { Version::HTTP_10 } else { Version::HTTP_11 }
}

fn to_header_map(headers: &[Header<'_>], all: &Bytes) -> Result<HeaderMap, Http1ParseError> {
    let mut map = HeaderMap::with_capacity(headers.len());
    for header in headers {
        let name = HeaderName::from_bytes(header.name.as_bytes());
        let name = name.map_err(|_| Http1ParseError::Syntax("invalid header name"))?;
        let value = if header.value.contains(&b'\n') {
            HeaderValue::from_bytes(&unfolded(header.value))
        } else {
            HeaderValue::from_maybe_shared(all.slice_ref(header.value))
        };
        let value = value.map_err(|_| Http1ParseError::Syntax("invalid header value"))?;
        map.try_append(name, value).map_err(|_| Http1ParseError::TooManyHeaders)?;
    }
    Ok(map)
}

/// Unfolds a multi-line value (RFC 9112 section 5.2).
fn unfolded(value: &[u8]) -> Vec<u8> {
    let lines: Vec<&[u8]> = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect();
    lines.join(&b' ')
}

/// Parses a request `target`. Also returns the raw target if the URI cannot represent it.
fn parse_target(
    target: Bytes,
    method: &Method,
) -> Result<(Uri, Option<RawTarget>), Http1ParseError> {
    if method != Method::CONNECT && target.starts_with(b"/") {
        let parsed = PathAndQuery::from_maybe_shared(target.clone());
        if let Some(path) = parsed.ok().filter(|path| path.as_str().as_bytes() == &target[..]) {
            return Ok((path.into(), None));
        }
        let normalized =
            normalize_target(&target).ok_or(Http1ParseError::Syntax("invalid request target"))?;
        let raw_target = forwarded_target(&target, &normalized).map(RawTarget);
        return Ok((normalized.into(), raw_target));
    }
    Uri::from_maybe_shared(target)
        .map(|uri| (uri, None))
        .map_err(|_| Http1ParseError::Syntax("invalid request target"))
}

/// Whether the connection persists after a message with `headers`.
fn is_persistent(version: Version, headers: &HeaderMap) -> bool {
    let has = |token| has_token(headers, &CONNECTION, token);
    !has("close") && (version == Version::HTTP_11 || has("keep-alive"))
}

/// Removes a final `chunked` from the transfer codings. Returns whether there was one.
fn pop_chunked(headers: &mut HeaderMap) -> Result<bool, Http1ParseError> {
    let mut codings: Vec<String> =
        tokens(headers, &TRANSFER_ENCODING).map(str::to_ascii_lowercase).collect();
    let chunked = codings.pop_if(|last| last == "chunked").is_some();
    if !codings.iter().all(|coding| is_coding(coding)) {
        return Err(if chunked {
            Http1ParseError::Coding
        } else {
            Http1ParseError::Syntax("cannot determine the body length")
        });
    }
    headers.remove(TRANSFER_ENCODING);
    if !codings.is_empty() {
        let codings =
            HeaderValue::try_from(codings.join(", ")).map_err(|_| Http1ParseError::Coding)?;
        headers.insert(TRANSFER_ENCODING, codings);
    }
    Ok(chunked)
}

fn request_framing(
    version: Version,
    headers: &mut HeaderMap,
) -> Result<BodyFraming, Http1ParseError> {
    if !headers.contains_key(TRANSFER_ENCODING) {
        return Ok(normalize_length(headers)?.map_or(BodyFraming::Empty, BodyFraming::Length));
    }
    if version == Version::HTTP_10 || !pop_chunked(headers)? {
        return Err(Http1ParseError::Syntax("cannot determine the body length"));
    }
    Ok(BodyFraming::Chunked)
}

fn response_framing(
    response: &mut Response<()>,
    method: &Method,
) -> Result<BodyFraming, Http1ParseError> {
    let status = response.status();
    let headers = response.headers_mut();
    if tokens(headers, &TRANSFER_ENCODING).all(|coding| coding.eq_ignore_ascii_case("identity")) {
        // Servers that predate RFC 7230 send `identity` for no coding.
        headers.remove(TRANSFER_ENCODING);
    }
    let chunked = if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
        Some(pop_chunked(headers)?)
    } else {
        None
    };
    if is_bodyless(status, method) {
        headers.remove(TRANSFER_ENCODING);
        return Ok(BodyFraming::Empty);
    }
    Ok(match chunked {
        Some(true) => BodyFraming::Chunked,
        Some(false) => BodyFraming::UntilClose,
        None => normalize_length(headers)?.map_or(BodyFraming::UntilClose, BodyFraming::Length),
    })
}

/// Parses Content-Length and collapses identical duplicates (RFC 9112 section 6.3).
fn normalize_length(headers: &mut HeaderMap) -> Result<Option<u64>, Http1ParseError> {
    const INVALID: Http1ParseError = Http1ParseError::Syntax("invalid Content-Length");
    let digits = |text: &[u8]| parse_length(text.trim_ascii()).ok_or(INVALID);
    let values = headers.get_all(CONTENT_LENGTH).iter();
    let mut lengths =
        values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(digits);
    let Some(length) = lengths.next().transpose()? else { return Ok(None) };
    if !lengths.all(|other| other == Ok(length)) {
        return Err(INVALID);
    }
    headers.insert(CONTENT_LENGTH, length.into());
    Ok(Some(length))
}

/// What the parser expects next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Http1BodyState {
    /// This many bytes, then the end.
    Length(u64),
    /// A chunk size line.
    Chunk,
    /// This many bytes of a chunk.
    InChunk(u64),
    /// The CRLF after a chunk.
    ChunkEnd,
    /// The trailers.
    Trailers,
    /// Bytes until the connection closes.
    UntilClose,
    /// Nothing.
    Done,
}

/// The body of a message that an application sends over HTTP/1.1.
#[derive(Debug)]
pub(super) struct Http1Body {
    reader: Option<Http1Reader>,
    state: Http1BodyState,
    length: Option<u64>,
    /// Returns the reader to the connection at the end of the body.
    return_reader: Option<oneshot::Sender<Http1Reader>>,
}

impl Http1Body {
    /// Reads a body from `reader`, then sends the reader to `return_reader`.
    pub(super) fn new(
        reader: Http1Reader,
        framing: BodyFraming,
        return_reader: oneshot::Sender<Http1Reader>,
    ) -> Self {
        let (state, length) = match framing {
            BodyFraming::Empty | BodyFraming::Length(0) => (Http1BodyState::Done, Some(0)),
            BodyFraming::Length(length) => (Http1BodyState::Length(length), Some(length)),
            BodyFraming::Chunked => (Http1BodyState::Chunk, None),
            BodyFraming::UntilClose => (Http1BodyState::UntilClose, None),
        };
        let mut this =
            Self { reader: Some(reader), state, length, return_reader: Some(return_reader) };
        this.release_if_done();
        this
    }

    /// Parses the next frame from the buffered data, if possible.
    fn step(&mut self) -> Result<Option<Frame<Bytes>>, Http1ParseError> {
        let Some(reader) = &mut self.reader else { return Ok(None) };
        let buffer = &mut reader.buffer;
        loop {
            match self.state {
                Http1BodyState::Chunk => match take_chunk_size(buffer)? {
                    Some(0) => self.state = Http1BodyState::Trailers,
                    Some(length) => self.state = Http1BodyState::InChunk(length),
                    None => return Ok(None),
                },
                Http1BodyState::ChunkEnd if take_chunk_end(buffer)? => {
                    self.state = Http1BodyState::Chunk
                }
                Http1BodyState::Trailers => {
                    let Some(trailers) = take_trailers(buffer)? else { return Ok(None) };
                    self.state = Http1BodyState::Done;
                    return Ok((!trailers.is_empty()).then(|| Frame::trailers(trailers)));
                }
                Http1BodyState::Length(left) | Http1BodyState::InChunk(left)
                    if !buffer.is_empty() =>
                {
                    let count =
                        usize::try_from(left).map_or(buffer.len(), |left| left.min(buffer.len()));
                    let data = buffer.split_to(count).freeze();
                    self.state = match (self.state, left - count as u64) {
                        (Http1BodyState::Length(_), 0) => Http1BodyState::Done,
                        (Http1BodyState::Length(_), left) => Http1BodyState::Length(left),
                        (_, 0) => Http1BodyState::ChunkEnd,
                        (_, left) => Http1BodyState::InChunk(left),
                    };
                    return Ok(Some(Frame::data(data)));
                }
                Http1BodyState::UntilClose if !buffer.is_empty() => {
                    return Ok(Some(Frame::data(buffer.split().freeze())));
                }
                _ => return Ok(None),
            }
        }
    }

    /// Detects an end of body that is already buffered and returns the reader, which saves the
    /// caller another poll.
    fn release_if_done(&mut self) {
        let end: &[u8] = match self.state {
            Http1BodyState::ChunkEnd => b"\r\n0\r\n\r\n",
            Http1BodyState::Chunk => b"0\r\n\r\n",
            _ => b"",
        };
        if let Some(reader) =
            self.reader.as_mut().filter(|reader| !end.is_empty() && reader.buffer == end)
        {
            reader.buffer.clear();
            self.state = Http1BodyState::Done;
        }
        if self.state == Http1BodyState::Done
            && let (Some(mut reader), Some(return_reader)) =
                (self.reader.take(), self.return_reader.take())
        {
            reader.mid_message = false;
            if !reader.buffer.is_empty()
                && let Some(pipelining) = &reader.socket.pipelining
            {
                pipelining.set();
            }
            // The connection may be gone.
            let _ = return_reader.send(reader);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Frame<Bytes>>>> {
        loop {
            if let Some(frame) = self.step().map_err(io::Error::other)? {
                self.release_if_done();
                return Poll::Ready(Ok(Some(frame)));
            }
            self.release_if_done();
            let Some(reader) = &mut self.reader else { return Poll::Ready(Ok(None)) };
            if ready!(reader.poll_fill(cx))? == 0 {
                if self.state != Http1BodyState::UntilClose {
                    return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
                }
                self.state = Http1BodyState::Done;
            }
        }
    }
}

impl Body for Http1Body {
    type Data = Bytes;
    type Error = AppError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, AppError>>> {
        let polled = ready!(self.poll(cx));
        if polled.is_err() {
            // The connection is unusable after an error.
            self.reader = None;
        }
        Poll::Ready(polled.map_err(AppError::Http1).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.state == Http1BodyState::Done
    }

    fn size_hint(&self) -> SizeHint {
        match self.length {
            _ if self.is_end_stream() => SizeHint::with_exact(0),
            Some(length) => SizeHint::with_exact(length),
            None => SizeHint::default(),
        }
    }
}

/// Consumes a chunk size line (RFC 9112 section 7.1) from `buffer`; `None` if more data is needed.
fn take_chunk_size(buffer: &mut BytesMut) -> Result<Option<u64>, Http1ParseError> {
    let looked = &buffer[..buffer.len().min(MAX_CHUNK_LINE)];
    let Some(end) = looked.iter().position(|byte| *byte == b'\n') else {
        return if buffer.len() < MAX_CHUNK_LINE { Ok(None) } else { Err(INVALID_CHUNK_SIZE) };
    };
    let line = looked[..end].strip_suffix(b"\r").ok_or(INVALID_CHUNK_SIZE)?;
    let digits = line.iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
    let (number, extensions) = line.split_at(digits);
    let extensions = extensions.trim_ascii_start();
    if !(extensions.is_empty() || extensions.starts_with(b";")) || extensions.contains(&b'\r') {
        return Err(INVALID_CHUNK_SIZE);
    }
    let number =
        std::str::from_utf8(number).ok().and_then(|number| u64::from_str_radix(number, 16).ok());
    buffer.advance(end + 1);
    number.map(Some).ok_or(INVALID_CHUNK_SIZE)
}

/// Consumes the CRLF after a chunk. Returns false if more data is needed.
fn take_chunk_end(buffer: &mut BytesMut) -> Result<bool, Http1ParseError> {
    match &buffer[..] {
        [b'\r', b'\n', ..] => {
            buffer.advance(2);
            Ok(true)
        }
        [] | [b'\r'] => Ok(false),
        _ => Err(Http1ParseError::Syntax("a chunk is longer than its declared size")),
    }
}

/// Consumes the trailers from `buffer`; `None` if more data is needed.
fn take_trailers(buffer: &mut BytesMut) -> Result<Option<HeaderMap>, Http1ParseError> {
    if buffer.starts_with(b"\r\n") {
        buffer.advance(2);
        return Ok(Some(HeaderMap::new()));
    }
    let Some(end) = buffer.windows(4).position(|window| window == b"\r\n\r\n") else {
        return if buffer.len() < MAX_HEAD { Ok(None) } else { Err(Http1ParseError::TooLong) };
    };
    let all = buffer.split_to(end + 4).freeze();
    parse_trailers(&all).map(Some)
}

#[cfg(test)]
mod tests;
