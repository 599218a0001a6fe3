//! Compares Istio's host patterns.

/// Whether every name of `inner` matches `outer`.
pub(crate) fn covers(outer: &str, inner: &str) -> bool {
    let outer = outer.to_ascii_lowercase();
    let inner = inner.to_ascii_lowercase();
    outer.strip_prefix('*').map_or(outer == inner, |end| inner.ends_with(end))
}

pub(crate) fn overlap(one: &str, other: &str) -> bool {
    covers(one, other) || covers(other, one)
}
