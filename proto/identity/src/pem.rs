//! Tolerance for PEM files that other programs wrote.

use zeroize::Zeroizing;

/// Removes what templates and editors add to PEM: indentation and byte order marks.
pub(crate) fn unindent(text: &str) -> Zeroizing<String> {
    let mut plain = Zeroizing::new(String::with_capacity(text.len() + 1));
    plain.extend(text.lines().flat_map(|line| [line.trim_start_matches('\u{feff}').trim(), "\n"]));
    plain
}
