//! Parses chunked encoding (RFC 9112 section 7.1).

use super::MAX_HEAD;
use super::head::{Http1ParseError, headers};
use bytes::{Buf, BytesMut};
use http::HeaderMap;

/// Maximum length of a chunk size line in bytes, including extensions.
const MAX_LINE: usize = 4096;
const INVALID: Http1ParseError = Http1ParseError::Syntax("invalid chunk size");

/// Consumes a chunk size line from `buffer`; `None` if more data is needed.
pub(super) fn length(buffer: &mut BytesMut) -> Result<Option<u64>, Http1ParseError> {
    let looked = &buffer[..buffer.len().min(MAX_LINE)];
    let Some(end) = looked.iter().position(|byte| *byte == b'\n') else {
        return if buffer.len() < MAX_LINE { Ok(None) } else { Err(INVALID) };
    };
    let line = looked[..end].strip_suffix(b"\r").ok_or(INVALID)?;
    let digits = line.iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
    let (number, extensions) = line.split_at(digits);
    let extensions = extensions.trim_ascii_start();
    if !(extensions.is_empty() || extensions.starts_with(b";")) || extensions.contains(&b'\r') {
        return Err(INVALID);
    }
    let number =
        std::str::from_utf8(number).ok().and_then(|number| u64::from_str_radix(number, 16).ok());
    buffer.advance(end + 1);
    number.map(Some).ok_or(INVALID)
}

/// Consumes the CRLF after a chunk. Returns false if more data is needed.
pub(super) fn end(buffer: &mut BytesMut) -> Result<bool, Http1ParseError> {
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
pub(super) fn trailers(buffer: &mut BytesMut) -> Result<Option<HeaderMap>, Http1ParseError> {
    if buffer.starts_with(b"\r\n") {
        buffer.advance(2);
        return Ok(Some(HeaderMap::new()));
    }
    let Some(end) = buffer.windows(4).position(|window| window == b"\r\n\r\n") else {
        return if buffer.len() < MAX_HEAD { Ok(None) } else { Err(Http1ParseError::TooLong) };
    };
    let all = buffer.split_to(end + 4).freeze();
    headers(&all).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_begins_with_its_length() {
        for (line, expected) in [
            ("5\r\nhello", Ok(Some(5))),
            ("0A ;a=\"b\"\r\n", Ok(Some(10))),
            ("ffffffffffffffff\r\n", Ok(Some(u64::MAX))),
            ("5", Ok(None)),
            ("5\r", Ok(None)),
            ("\r\n", Err(())),
            ("0x5\r\n", Err(())),
            ("+5\r\n", Err(())),
            ("5\n", Err(())),
            ("5 5\r\n", Err(())),
            ("5;a\rb\r\n", Err(())),
            ("10000000000000000\r\n", Err(())),
        ] {
            assert_eq!(length(&mut line.into()).map_err(|_| ()), expected, "{line:?}");
        }
        assert!(length(&mut "1".repeat(MAX_LINE)[..].into()).is_err());
    }

    #[test]
    fn trailers_end_in_an_empty_line() {
        let mut buffer = BytesMut::from("x-sum: 7\r\nx-b: 1\r\n\r\nGET");
        assert_eq!(trailers(&mut buffer).unwrap().unwrap()["x-sum"], "7");
        assert_eq!(buffer, "GET");
        assert_eq!(trailers(&mut "\r\n".into()).unwrap(), Some(HeaderMap::new()));
        assert_eq!(trailers(&mut "x-sum: 7\r\n".into()).unwrap(), None);
        assert!(trailers(&mut "x sum: 7\r\n\r\n".into()).is_err());
    }
}
