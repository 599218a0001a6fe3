//! Paths of HTTP requests: how they are brought to one form, and how rules write them.
//!
//! Two texts can name one resource: `/a/../admin`, `/%61dmin`, `//admin`. A rule that compared
//! texts could be passed by another spelling. So a path is brought to its normal form once, by
//! [`RequestPath::parse`], rules are compared with that, *and that is what has to be forwarded*: an
//! application that got the caller's text could read it in a way that no rule was asked about.
//!
//! Where applications differ from each other, rules that deny are told by
//! [`PathPattern::matches_leniently`].

use super::{checked_text, text_form};
use crate::ParseError;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

/// A path that cannot be brought to one form. The request is to be refused with status 400 and this reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestPathError {
    /// It does not begin with a slash.
    #[error("the path does not begin with a slash")]
    Relative,
    /// A `%` without two hexadecimal digits.
    #[error("the path has a % that no two hexadecimal digits follow")]
    BrokenEncoding,
    /// A slash, backslash or control character behind percent encoding, a plain backslash or control character, or a query.
    #[error("the path has a backslash, a control character, an encoded slash or a query")]
    Forbidden,
    /// A character in more bytes than it takes (RFC 3629 section 3), by which old decoders were made to see a slash.
    #[error("the path has a character in more bytes than it takes")]
    Overlong,
    /// A dot segment with parameters (`..;x`), which some applications resolve and others do not.
    #[error("the path has a dot segment with parameters")]
    DotWithParameters,
}

impl RequestPathError {
    /// The stable code that logs, metrics and answers share.
    pub fn reason(self) -> &'static str {
        "bad-path"
    }
}

/// The path of an HTTP request in its normal form: what rules are compared with, and what is to be forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestPath {
    text: Box<str>,
    /// How the most lenient application reads it, where that is not the text without a slash at its end.
    lenient: Option<Box<[u8]>>,
}

impl RequestPath {
    /// Brings `path`, which is that of a request without its query, to its normal form (RFC 3986 section 6.2.2):
    ///
    /// - percent-encoded letters, digits, `-`, `.`, `_` and `~` are decoded; other encodings stay, in capitals;
    /// - what must be encoded and is not, is encoded;
    /// - dot segments are resolved, also those that were encoded; above the root there is nothing;
    /// - repeated slashes become one; a slash at the end stays.
    ///
    /// Case, parameters (`;v=1`) and encodings of reserved characters are kept, because they can matter.
    ///
    /// # Errors
    /// What applications read in different ways: encoded slashes (`%2f`), backslashes and control characters, plain or encoded, broken
    /// encodings, overlong characters, and dot segments with parameters.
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

    /// The path as the most lenient application reads it: everything decoded, without parameters, in lower case, without a slash at its
    /// end.
    fn lenient_form(&self) -> &[u8] {
        let text = self.text.as_bytes();
        self.lenient.as_deref().unwrap_or_else(|| text.strip_suffix(b"/").unwrap_or(text))
    }
}

impl fmt::Display for RequestPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Letters that mean the same whether they are encoded or not (RFC 3986 section 2.3).
fn is_unreserved(b: u8) -> bool {
    b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_' | b'~')
}

fn normalize_segment(raw: &str) -> Result<String, RequestPathError> {
    let mut segment = String::with_capacity(raw.len());
    let (mut rest, mut before) = (raw.as_bytes(), 0);
    while let Some((&first, tail)) = rest.split_first() {
        let encoded = first == b'%';
        let byte = if encoded { hex_pair(tail).ok_or(RequestPathError::BrokenEncoding)? } else { first };
        rest = if encoded { &tail[2..] } else { tail };
        let ends_path = !encoded && matches!(byte, b'?' | b'#');
        if ends_path || byte.is_ascii_control() || matches!(byte, b'/' | b'\\') {
            return Err(RequestPathError::Forbidden);
        }
        if matches!((before, byte), (_, 0xc0 | 0xc1) | (0xe0, 0x80..=0x9f) | (0xf0, 0x80..=0x8f)) {
            return Err(RequestPathError::Overlong);
        }
        before = byte;
        if is_unreserved(byte) || (!encoded && b"!$&'()*+,;=:@".contains(&byte)) {
            segment.push(char::from(byte));
        } else {
            segment.push('%');
            for digit in [byte >> 4, byte & 15] {
                segment.push(char::from(b"0123456789ABCDEF"[usize::from(digit)]));
            }
        }
    }
    Ok(segment)
}

/// The byte that the first two letters of `digits` write.
fn hex_pair(digits: &[u8]) -> Option<u8> {
    let value = |at: usize| char::from(*digits.get(at)?).to_digit(16);
    u8::try_from(value(0)? * 16 + value(1)?).ok()
}

/// [`RequestPath::lenient_form`] of the normal form `text`, where it is not `text` without a slash
/// at its end.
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

/// Paths as a rule writes them: `/orders` is that one, `/orders/*` all below it, but not `/orders` itself. They are kept in their
/// normal form.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PathPattern {
    path: RequestPath,
    below: bool,
}

impl PathPattern {
    /// Whether it means `path`, letter by letter.
    pub fn matches(&self, path: &RequestPath) -> bool {
        if self.below { path.text.starts_with(&*self.path.text) } else { path.text == self.path.text }
    }

    /// Whether some application could take `path` for one that is meant: many pay no attention to case, to parameters, to a slash at
    /// the end, or to whether a reserved character is encoded. True whenever [`PathPattern::matches`] is.
    pub fn matches_leniently(&self, path: &RequestPath) -> bool {
        let (own, other) = (self.path.lenient_form(), path.lenient_form());
        other.strip_prefix(own).is_some_and(|rest| rest.is_empty() || (self.below && rest[0] == b'/'))
    }
}

impl FromStr for PathPattern {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "write a path of at most 1024 bytes that begins with a slash, without query, at its end /* for all below it, \
                            for example /v1/orders or /v1/*";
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

impl fmt::Display for PathPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.path, if self.below { "*" } else { "" })
    }
}

/// A method of gRPC, `package.Service/Method`, or all of a service, `package.Service/*`. It is a path (gRPC over HTTP/2).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GrpcPattern(PathPattern);

impl GrpcPattern {
    /// The paths of its requests.
    pub fn paths(&self) -> &PathPattern {
        &self.0
    }
}

impl FromStr for GrpcPattern {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "write package.Service/Method, or package.Service/* for all of its methods";
        let word = |word: &str| {
            !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_'))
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
