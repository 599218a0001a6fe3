//! Reduces a request's path to a pattern that requests for similar resources share.

/// Deeper segments become one `*`.
const MAX_SEGMENTS: usize = 6;
/// Maximum length of a pattern, in bytes.
const MAX_PATTERN: usize = 128;
/// A longer segment is an ID.
const MAX_WORD: usize = 32;

/// Writes `METHOD PATH` to `pattern`, with `{id}` for each segment that looks like an ID.
pub(crate) fn write_http(pattern: &mut String, method: &str, path: &str) {
    pattern.extend([bounded(method), " "]);
    for (at, segment) in path.split('/').enumerate().take(MAX_SEGMENTS + 2) {
        let segment = match at {
            _ if at > MAX_SEGMENTS => "*",
            _ if is_id(segment) => "{id}",
            _ => segment,
        };
        pattern.extend([if at == 0 { "" } else { "/" }, segment]);
    }
    pattern.truncate(bounded(pattern).len());
}

/// The part of `text` that fits in a pattern.
pub(crate) fn bounded(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_PATTERN)]
}

/// Numbers, UUIDs, hashes, dates and mail addresses, but not `v2`, `oauth2` or `v1beta1`.
fn is_id(segment: &str) -> bool {
    let digits = segment.bytes().filter(u8::is_ascii_digit).count();
    digits >= segment.len().clamp(1, 3) || segment.len() > MAX_WORD || segment.contains(['@', '%'])
}
