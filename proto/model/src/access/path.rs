//! HTTP path normalization and path patterns.
//!
//! Different spellings can name the same resource (`/a/../admin`, `/%61dmin`, `//admin`), which
//! would bypass a plain string comparison. So rules match the normal form of a path. The original
//! may only be forwarded if the rules treat all its [`PathReadings`] alike.
//!
//! Where applications disagree, deny rules use [`PathPattern::matches_leniently`].

mod readings;

pub use readings::PathReadings;

use super::checked_text;
use crate::text::text_form;
use crate::{ParseError, ReasonCode};
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

/// A path cannot be normalized. The request must be refused with status 400 and this reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestPathError {
    /// The path does not start with a slash.
    #[error("the path does not start with a slash")]
    Relative,
    /// A `%` without two hexadecimal digits.
    #[error("the path has a % that is not followed by two hexadecimal digits")]
    BrokenEncoding,
    /// An encoded slash, a plain or encoded backslash or control character, or a query.
    #[error("the path has a backslash, a control character, an encoded slash or a query")]
    Forbidden,
    /// An overlong UTF-8 sequence (RFC 3629 section 3), which old decoders can turn into a slash.
    #[error("the path has an overlong UTF-8 sequence")]
    Overlong,
    /// A dot segment with parameters (`..;x`), which some applications resolve and others do not.
    #[error("the path has a dot segment with parameters")]
    DotWithParameters,
    /// Some applications read it as a path that a route protects with external authorization.
    #[error("the path is another spelling of one that needs authorization")]
    ResemblesProtected,
    /// It has a NUL or a `%u` escape, or too many of the things that applications disagree on.
    #[error("applications read the path in too many ways")]
    Unreadable,
    /// One of its readings would be refused, or would need another authorization.
    #[error("applications read the path in several ways, which the rules treat differently")]
    Ambiguous,
}

impl RequestPathError {
    /// A stable reason code for logs, metrics and responses.
    pub fn reason(self) -> ReasonCode {
        ReasonCode::BadPath
    }
}

/// A normalized HTTP path. Rules match against this form, and proxies forward it.
#[derive(Clone, Debug, PartialEq, Eq, Display)]
#[display("{text}")]
pub struct RequestPath {
    text: Box<str>,
    /// The lenient form, if it differs from `text` without its trailing slash.
    lenient: Option<Box<[u8]>>,
}

impl RequestPath {
    /// Normalizes `path`, given without its query (RFC 3986 section 6.2.2):
    ///
    /// - percent-encoded letters, digits, `-`, `.`, `_` and `~` are decoded; other escapes become
    ///   upper case;
    /// - characters that require encoding are encoded;
    /// - dot segments are resolved, including encoded ones, and stop at the root;
    /// - repeated slashes are merged; a trailing slash is kept.
    ///
    /// Case, parameters (`;v=1`) and escapes of reserved characters are kept, because they can be
    /// significant.
    ///
    /// # Errors
    /// The path is ambiguous across applications: it has an encoded slash (`%2f`), a plain or
    /// encoded backslash or control character, a broken escape, an overlong sequence, or a dot
    /// segment with parameters.
    pub fn parse(path: &str) -> Result<Self, RequestPathError> {
        let rest = path.strip_prefix('/').ok_or(RequestPathError::Relative)?;
        let mut segments: Vec<String> = Vec::new();
        let mut open = true;
        for raw in rest.split('/') {
            let segment = normalize_segment(raw)?;
            let (name, parameters) =
                segment.split_once(';').map_or((&*segment, false), |(name, _)| (name, true));
            let dots = matches!(name, "." | "..");
            if dots && parameters {
                return Err(RequestPathError::DotWithParameters);
            }
            open = dots || segment.is_empty();
            if name == ".." && dots {
                segments.pop();
            } else if !open {
                segments.push(segment);
            }
        }
        let mut text = String::with_capacity(path.len() + 1);
        for segment in &segments {
            text.push('/');
            text.push_str(segment);
        }
        if open || segments.is_empty() {
            text.push('/');
        }
        Ok(Self { lenient: lenient(&text), text: text.into() })
    }

    /// The path as text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The path as the most lenient application reads it: fully decoded, in lower case, without
    /// parameters or a trailing slash.
    pub fn lenient_form(&self) -> &[u8] {
        let text = self.text.as_bytes();
        self.lenient.as_deref().unwrap_or_else(|| text.strip_suffix(b"/").unwrap_or(text))
    }
}

/// Whether `b` means the same encoded or not (RFC 3986 section 2.3).
fn is_unreserved(b: u8) -> bool {
    b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_' | b'~')
}

fn normalize_segment(raw: &str) -> Result<String, RequestPathError> {
    let mut segment = String::with_capacity(raw.len());
    let mut rest = raw.as_bytes();
    let mut before = 0;
    while let Some((&first, tail)) = rest.split_first() {
        let encoded = first == b'%';
        let byte =
            if encoded { hex_pair(tail).ok_or(RequestPathError::BrokenEncoding)? } else { first };
        rest = if encoded { &tail[2..] } else { tail };
        let ends_path = !encoded && matches!(byte, b'?' | b'#');
        if ends_path || byte.is_ascii_control() || matches!(byte, b'/' | b'\\') {
            return Err(RequestPathError::Forbidden);
        }
        if matches!((before, byte), (_, 0xc0 | 0xc1) | (0xe0, 0x80..=0x9f) | (0xf0, 0x80..=0x8f)) {
            return Err(RequestPathError::Overlong);
        }
        before = byte;
        if is_unreserved(byte) || (!encoded && is_delimiter(byte)) {
            segment.push(char::from(byte));
        } else {
            push_escape(&mut segment, byte);
        }
    }
    Ok(segment)
}

/// Whether `b` may stand in a segment, but means something else if it is encoded.
fn is_delimiter(b: u8) -> bool {
    b"!$&'()*+,;=:@".contains(&b)
}

fn push_escape(text: &mut String, byte: u8) {
    text.push('%');
    for digit in [byte >> 4, byte & 15] {
        text.push(char::from(b"0123456789ABCDEF"[usize::from(digit)]));
    }
}

/// Decodes the first two hexadecimal digits of `digits`.
fn hex_pair(digits: &[u8]) -> Option<u8> {
    let value = |at: usize| char::from(*digits.get(at)?).to_digit(16);
    u8::try_from(value(0)? * 16 + value(1)?).ok()
}

/// Computes [`RequestPath::lenient_form`] of the normalized `text`. `None` if that is just `text`
/// without its trailing slash.
fn lenient(text: &str) -> Option<Box<[u8]>> {
    if !text.bytes().any(|b| b.is_ascii_uppercase() || matches!(b, b'%' | b';')) {
        return None;
    }
    let mut read = Vec::with_capacity(text.len());
    for segment in text.split('/') {
        let name = segment.split(';').next().unwrap_or_default().as_bytes();
        if name.is_empty() {
            continue;
        }
        read.push(b'/');
        let mut at = 0;
        while let Some(&byte) = name.get(at) {
            let decoded = (byte == b'%').then(|| hex_pair(&name[at + 1..])).flatten();
            read.push(decoded.unwrap_or(byte).to_ascii_lowercase());
            at += if decoded.is_some() { 3 } else { 1 };
        }
    }
    Some(read.into())
}

/// A normalized path pattern. `/orders` matches exactly; `/orders/*` matches everything below it,
/// but not `/orders` itself.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
#[display("{path}{}", if *below { "*" } else { "" })]
pub struct PathPattern {
    path: RequestPath,
    below: bool,
}

impl PathPattern {
    /// Whether `path` matches strictly.
    pub fn matches(&self, path: &RequestPath) -> bool {
        if self.below {
            path.text.starts_with(&*self.path.text)
        } else {
            path.text == self.path.text
        }
    }

    /// Whether some application could treat `path` as a match. Many ignore case, parameters, a
    /// trailing slash, or the encoding of reserved characters. Always true if
    /// [`PathPattern::matches`] is.
    pub fn matches_leniently(&self, path: &RequestPath) -> bool {
        let own = self.path.lenient_form();
        let other = path.lenient_form();
        other
            .strip_prefix(own)
            .is_some_and(|rest| rest.is_empty() || (self.below && rest[0] == b'/'))
    }
}

impl FromStr for PathPattern {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "expected a path of at most 1024 bytes that starts with a slash and has \
            no query, optionally ending in /* to match everything below it, for example /v1/orders \
            or /v1/*";
        let error = || ParseError::new("path", text, RULE);
        let path: Cow<'_, str> =
            if text.ends_with("/*") { text[..text.len() - 1].into() } else { text.into() };
        if text.len() > 1024 || path.contains(['*', '?', '#']) {
            return Err(error());
        }
        let wildcard = text.ends_with("/*");
        RequestPath::parse(&path).map(|path| Self { path, below: wildcard }).map_err(|_| error())
    }
}

/// A gRPC method (`package.Service/Method`) or all methods of a service (`package.Service/*`). It
/// is matched as an HTTP/2 path.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GrpcPattern(PathPattern);

impl GrpcPattern {
    /// The equivalent path pattern.
    pub fn paths(&self) -> &PathPattern {
        &self.0
    }
}

impl FromStr for GrpcPattern {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str =
            "expected package.Service/Method, or package.Service/* for all its methods";
        let word = |word: &str| {
            !word.is_empty()
                && word.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_'))
        };
        let fits = text.split_once('/').is_some_and(|(service, method)| {
            word(service)
                && !service.starts_with('.')
                && (method == "*" || (word(method) && !method.contains('.')))
        });
        checked_text("gRPC method", text, RULE, fits)?;
        format!("/{text}").parse().map(Self).map_err(|_| ParseError::new("gRPC method", text, RULE))
    }
}

impl fmt::Display for GrpcPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.to_string().trim_start_matches('/'))
    }
}

text_form!(PathPattern, GrpcPattern);
