//! Parses HTTP/1.1 heads and determines the body framing.

use super::target::{forwarded_target, normalize_target};
use super::{BodyFraming, MAX_HEAD, MAX_HEADER_COUNT};
use crate::headers::{has_token, is_coding, tokens};
use bytes::{Buf, Bytes, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::uri::PathAndQuery;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, Version,
};
use httparse::{Header, ParserConfig, Status};
use std::mem::MaybeUninit;

/// Why a message cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Http1ParseError {
    /// It has too many headers.
    #[error("more than 256 headers")]
    TooManyHeaders,
    /// Its head is too long.
    #[error("the headers are longer than 64 KiB")]
    TooLong,
    /// It is not valid HTTP.
    #[error("{0}")]
    Syntax(&'static str),
    /// It has an unknown transfer coding.
    #[error("unknown transfer coding")]
    Coding,
    /// Its head did not arrive in time.
    #[error("timed out waiting for the headers")]
    Timeout,
}

impl Http1ParseError {
    /// The stable reason for logs, metrics and responses.
    pub fn reason(self) -> &'static str {
        match self {
            Self::TooManyHeaders | Self::TooLong => "head-too-large",
            Self::Syntax(_) => "bad-request",
            Self::Coding => "unknown-coding",
            Self::Timeout => "header-timeout",
        }
    }
}

/// Request extension: the raw path and query, if the URI cannot represent them.
#[derive(Clone, Debug)]
pub(crate) struct RawTarget(pub(crate) Bytes);

/// Response extension: the reason phrase, if it is not the standard one.
#[derive(Clone, Debug)]
pub struct ReasonPhrase(pub HeaderValue);

/// A parsed head with its framing and keep-alive state.
#[derive(Debug)]
pub(super) struct Http1Head<T> {
    pub(super) message: T,
    pub(super) framing: BodyFraming,
    /// Another message may follow.
    pub(super) keep_alive: bool,
}

/// Consumes a complete head from `buffer`; `None` if more data is needed.
fn section(buffer: &mut BytesMut) -> Result<Option<Bytes>, Http1ParseError> {
    // RFC 9112 section 2.2: ignore leading empty lines.
    let empty = buffer.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
    buffer.advance(empty);
    let ends = |at: &usize| {
        let rest = &buffer[at + 1..];
        rest.starts_with(b"\n") || rest.starts_with(b"\r\n")
    };
    let looked = &buffer[..buffer.len().min(MAX_HEAD)];
    let lines = looked.iter().enumerate().filter(|(_, byte)| **byte == b'\n').map(|(at, _)| at);
    match lines.into_iter().find(ends) {
        Some(at) => {
            let end = at + if buffer[at + 1] == b'\n' { 2 } else { 3 };
            Ok(Some(buffer.split_to(end).freeze()))
        }
        None if buffer.len() < MAX_HEAD => Ok(None),
        None => Err(Http1ParseError::TooLong),
    }
}

/// Parses a request head from `buffer`; `None` if more data is needed.
pub(super) fn request(
    buffer: &mut BytesMut,
) -> Result<Option<Http1Head<Request<()>>>, Http1ParseError> {
    let Some(all) = section(buffer)? else { return Ok(None) };
    let (mut parsed, mut storage) =
        (httparse::Request::new(&mut []), [const { MaybeUninit::uninit() }; MAX_HEADER_COUNT]);
    let config = ParserConfig::default();
    expect_complete(
        config.parse_request_with_uninit_headers(&mut parsed, &all, &mut storage),
        &all,
    )?;
    let mut request = Request::new(());
    let method = Method::from_bytes(parsed.method.unwrap_or_default().as_bytes());
    *request.method_mut() = method.map_err(|_| Http1ParseError::Syntax("invalid method"))?;
    let target = all.slice_ref(parsed.path.unwrap_or_default().as_bytes());
    let (uri, raw_target) = uri(target, request.method())?;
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
    let keeps = keep_alive(request.version(), request.headers()) && !both;
    Ok(Some(Http1Head { message: request, framing, keep_alive: keeps }))
}

/// Parses the head of the response to a `method` request; `None` if more data is needed.
pub(super) fn response(
    buffer: &mut BytesMut,
    method: &Method,
) -> Result<Option<Http1Head<Response<()>>>, Http1ParseError> {
    let Some(all) = section(buffer)? else { return Ok(None) };
    let (mut parsed, mut storage) =
        (httparse::Response::new(&mut []), [const { MaybeUninit::uninit() }; MAX_HEADER_COUNT]);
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
    let keeps =
        keep_alive(response.version(), response.headers()) && framing != BodyFraming::UntilClose;
    Ok(Some(Http1Head { message: response, framing, keep_alive: keeps }))
}

/// Parses the complete trailer section `all`.
pub(super) fn headers(all: &Bytes) -> Result<HeaderMap, Http1ParseError> {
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
fn uri(target: Bytes, method: &Method) -> Result<(Uri, Option<RawTarget>), Http1ParseError> {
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
fn keep_alive(version: Version, headers: &HeaderMap) -> bool {
    let says = |token| has_token(headers, &CONNECTION, token);
    !says("close") && (version == Version::HTTP_11 || says("keep-alive"))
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
        return Ok(length(headers)?.map_or(BodyFraming::Empty, BodyFraming::Length));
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
    let none = status.is_informational()
        || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if none || method == Method::HEAD || (method == Method::CONNECT && status.is_success()) {
        headers.remove(TRANSFER_ENCODING);
        return Ok(BodyFraming::Empty);
    }
    Ok(match chunked {
        Some(true) => BodyFraming::Chunked,
        Some(false) => BodyFraming::UntilClose,
        None => length(headers)?.map_or(BodyFraming::UntilClose, BodyFraming::Length),
    })
}

/// Parses Content-Length and collapses identical duplicates (RFC 9112 section 6.3).
fn length(headers: &mut HeaderMap) -> Result<Option<u64>, Http1ParseError> {
    const INVALID: Http1ParseError = Http1ParseError::Syntax("invalid Content-Length");
    let digits = |text: &[u8]| {
        let text = text.trim_ascii();
        let digits = std::str::from_utf8(text).ok().filter(|_| text.iter().all(u8::is_ascii_digit));
        digits.and_then(|digits| digits.parse::<u64>().ok()).ok_or(INVALID)
    };
    let to_header_map = headers.get_all(CONTENT_LENGTH).iter();
    let mut lengths =
        to_header_map.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(digits);
    let Some(length) = lengths.next().transpose()? else { return Ok(None) };
    if !lengths.all(|other| other == Ok(length)) {
        return Err(INVALID);
    }
    headers.insert(CONTENT_LENGTH, length.into());
    Ok(Some(length))
}

#[cfg(test)]
mod tests;
