//! Request targets. Many applications accept more than RFC 3986 allows, such as `/query?up>0`. Such
//! a target is forwarded unchanged, while rules see it percent-encoded.

use bytes::Bytes;
use http::request;
use http::uri::PathAndQuery;
use std::fmt::Write;

/// Request extension: the raw path and query, if the URI cannot represent them.
#[derive(Clone, Debug)]
pub(crate) struct RawTarget(pub(crate) Bytes);

/// Makes the application get a `#` as rules see it, as `%23`. Many would ignore what follows it.
pub fn encode_fragment(request: &mut request::Parts) {
    if request.extensions.get().is_some_and(|RawTarget(raw)| raw.contains(&b'#')) {
        request.extensions.remove::<RawTarget>();
    }
}

/// Percent-encodes the target in an HTTP/1 request's `head`; `None` if it is valid UTF-8.
///
/// Such bytes are not forwarded raw: some servers take 0x85 and 0xA0 for spaces, and would read
/// another path than rules do.
pub(crate) fn encode_non_utf8_target(head: &[u8]) -> Option<Bytes> {
    let start = memchr::memchr(b' ', head)? + 1;
    let (target, rest) = head[start..].split_at(memchr::memchr2(b' ', b'\n', &head[start..])?);
    if target.is_ascii() || str::from_utf8(target).is_ok() {
        return None;
    }
    let mut encoded = String::new();
    for &byte in target {
        // control characters stay, so that the parser rejects them
        if byte.is_ascii() { encoded.push(byte.into()) } else { push(&mut encoded, byte, b"") }
    }
    Some([&head[..start], encoded.as_bytes(), rest].concat().into())
}

/// Percent-encodes the path and query `raw` for rule matching; `None` if it is invalid.
pub(crate) fn normalize_target(raw: &[u8]) -> Option<PathAndQuery> {
    if !raw.starts_with(b"/") {
        return None;
    }
    let (path, query) = match raw.iter().position(|byte| *byte == b'?') {
        Some(at) => raw.split_at(at),
        None => (raw, &[][..]),
    };
    let mut text = String::with_capacity(raw.len() + 8);
    path.iter().for_each(|byte| push(&mut text, *byte, b"\"#<>?`"));
    query
        .iter()
        .enumerate()
        .for_each(|(at, byte)| push(&mut text, *byte, if at == 0 { b"" } else { b"\"#<>`" }));
    PathAndQuery::try_from(text).ok()
}

fn push(text: &mut String, byte: u8, encoded: &[u8]) {
    if byte.is_ascii_graphic() && !encoded.contains(&byte) {
        text.push(byte.into());
    } else {
        // Writing to a string cannot fail.
        let _ = write!(text, "%{byte:02X}");
    }
}

/// The raw target to forward after rules may have changed the path to that of `normalized`; `None`
/// if `normalized` can be sent as is.
pub(crate) fn forwarded_target(raw: &Bytes, normalized: &PathAndQuery) -> Option<Bytes> {
    let was = normalize_target(raw)?;
    let raw = if was == *normalized {
        raw.clone()
    } else if was.query() == normalized.query() {
        return with_path(raw, normalized);
    } else {
        return None;
    };
    (normalized.as_str().as_bytes() != &raw[..]).then_some(raw)
}

/// Combines the path of `normalized` with the query of `raw`; `None` if the result equals
/// `normalized`.
pub(crate) fn with_path(raw: &Bytes, normalized: &PathAndQuery) -> Option<Bytes> {
    let query = raw.iter().position(|byte| *byte == b'?').unwrap_or(raw.len());
    let whole = [normalized.path().as_bytes(), &raw[query..]].concat();
    (normalized.as_str().as_bytes() != &whole[..]).then(|| whole.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nonstandard_targets_are_normalized_for_rules() {
        for (raw, normalized) in [
            ("/api/v1/query?query=up>0", Some("/api/v1/query?query=up%3E0")),
            ("/a<b>?c=\"d\"?e`", Some("/a%3Cb%3E?c=%22d%22?e%60")),
            ("/a|b{c}^\\?d|e{f}^\\", Some("/a|b{c}^\\?d|e{f}^\\")),
            ("/a#b?c", Some("/a%23b?c")),
            ("/ä", Some("/%C3%A4")),
            ("/%zz", Some("/%zz")),
            ("*", None),
            ("a", None),
        ] {
            let readable = normalize_target(raw.as_bytes());
            assert_eq!(readable.as_ref().map(PathAndQuery::as_str), normalized, "{raw}");
        }
    }

    #[test]
    fn the_raw_target_is_forwarded_unless_a_rule_changed_it() {
        let raw = Bytes::from_static(b"/a>b?c>d");
        for (normalized, expected) in [
            ("/a%3Eb?c%3Ed", Some("/a>b?c>d")),
            ("/x?c%3Ed", Some("/x?c>d")),
            ("/a%3Eb", None),
            ("/a%3Eb?e", None),
        ] {
            let got = forwarded_target(&raw, &normalized.parse().unwrap());
            assert_eq!(got.as_deref(), expected.map(str::as_bytes), "{normalized}");
        }
        assert_eq!(forwarded_target(&"/a?b".into(), &"/a?b".parse().unwrap()), None);
    }
}
