//! Escapes the characters with which text from the network could control a terminal, forge a line,
//! or hide or reorder what a reader sees.

use std::borrow::Cow;

/// Whether `c` is in the Unicode category Cc, Cf, Zl or Zp, or is default-ignorable (UAX #44).
pub fn is_invisible(c: char) -> bool {
    matches!(
        u32::from(c),
        0..=0x1f | 0x7f..=0x9f | 0xad | 0x34f | 0x600..=0x605 | 0x61c | 0x6dd | 0x70f
            | 0x890..=0x891 | 0x8e2 | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f
            | 0x200b..=0x200f | 0x2028..=0x202e | 0x2060..=0x206f | 0x3164 | 0xfe00..=0xfe0f
            | 0xfeff | 0xffa0 | 0xfff0..=0xfffb | 0x110bd | 0x110cd | 0x13430..=0x1343f
            | 0x1bca0..=0x1bca3 | 0x1d173..=0x1d17a | 0xe0000..=0xe0fff
    )
}

/// Writes invisible characters as JSON escapes, so that JSON keeps its value. Those that start one
/// of the `kept` sequences stay.
pub fn escape_invisible<'a>(text: &'a str, kept: &[&str]) -> Cow<'a, str> {
    if is_printable_ascii(text.as_bytes()) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        if !is_invisible(c) || kept.iter().any(|kept| text[at..].starts_with(kept)) {
            escaped.push(c);
        } else if c == '\n' {
            escaped.push_str("\\n");
        } else {
            let mut units = [0; 2];
            escaped.extend(c.encode_utf16(&mut units).iter().map(|unit| format!("\\u{unit:04x}")));
        }
    }
    escaped.into()
}

/// Like [`escape_invisible`], for a log line that may end with a newline.
pub(super) fn escape_line(line: Vec<u8>, kept: &[&str]) -> Vec<u8> {
    let (text, end) = line.split_at(line.len() - usize::from(line.ends_with(b"\n")));
    if is_printable_ascii(text) {
        return line;
    }
    [escape_invisible(&String::from_utf8_lossy(text), kept).as_bytes(), end].concat()
}

fn is_printable_ascii(bytes: &[u8]) -> bool {
    // without an early exit, the compiler vectorizes the loop
    bytes.iter().fold(0, |highest: u8, byte| highest.max(byte.wrapping_sub(b' '))) <= b'~' - b' '
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_with_every_character_keeps_its_value() {
        let all: String = ('\0'..=char::MAX).collect();
        let json = serde_json::to_string(&all).unwrap();
        let escaped = escape_invisible(&json, &[]);
        assert!(!escaped.contains(is_invisible) && !escaped.contains(char::is_control));
        assert!(serde_json::from_str::<String>(&escaped).unwrap() == all);
    }

    #[test]
    fn a_line_keeps_only_visible_text_its_colours_and_its_end() {
        let line = "\x1b[1mé日\x1b[2J\n\u{9b}\u{202e}\u{2028}\u{200b}\u{e0041}\n";
        let expected = "\x1b[1mé日\\u001b[2J\\n\\u009b\\u202e\\u2028\\u200b\\udb40\\udc41\n";
        assert_eq!(escape_line(line.into(), &["\x1b[1m"]), expected.as_bytes());
        assert_eq!(escape_line(b"~\x7f".into(), &[]), b"~\\u007f");
        assert_eq!(escape_line(b" \x1f".into(), &[]), b" \\u001f");
    }
}
