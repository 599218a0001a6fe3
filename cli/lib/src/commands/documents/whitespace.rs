//! Detects Unicode spaces, which are often pasted from web pages and which YAML treats as ordinary
//! characters.

const ZERO_WIDTH: [char; 3] = ['\u{200b}', '\u{2060}', '\u{feff}'];

/// Finds the first such character before a key or between a key and its value. Returns the 1-based
/// line number and an error message.
pub(super) fn find_unusual_space(text: &str) -> Option<(u64, String)> {
    (1..).zip(text.lines()).find_map(|(number, line)| {
        let found = find_misplaced(line)?;
        let cause = format!(
            "found a {} (U+{:04X}), probably pasted from a web page or document: replace it with a \
             plain space",
            space_name(found)?,
            u32::from(found)
        );
        Some((number, cause))
    })
}

/// Finds the first zero-width character, which makes a value differ from what editors show. Returns
/// the 1-based line number and a warning. A byte order mark may start a line of joined files.
pub(super) fn find_zero_width(text: &str) -> Option<(u64, String)> {
    (1..).zip(text.lines()).find_map(|(number, line)| {
        let line = line.trim_start_matches('\u{feff}');
        let found = line.chars().find(|c| ZERO_WIDTH.contains(c))?;
        let warning = format!(
            "found a zero-width character (U+{:04X}), probably pasted from a web page or document: \
             delete it, or a name or path that contains it will not match",
            u32::from(found)
        );
        Some((number, warning))
    })
}

/// Whether `text` has block scalars (`key: |`), whose lines may validly start with such a
/// character.
pub(super) fn has_block_scalars(text: &str) -> bool {
    let begins = |line: &str| {
        let value = line
            .trim_end()
            .trim_end_matches(|c: char| matches!(c, '-' | '+') || c.is_ascii_digit());
        value.ends_with(['|', '>'])
    };
    text.lines().any(begins)
}

/// The first such character in `line` that YAML would treat as part of a key.
fn find_misplaced(line: &str) -> Option<char> {
    let indent = |c: char| c == ' ' || c == '-' || space_name(c).is_some();
    let key = line.trim_start_matches(indent);
    let before = line[..line.len() - key.len()].chars().find(|c| space_name(*c).is_some());
    let after = || {
        let (key, value) = key.split_once(':')?;
        let plain = key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
        value.chars().next().filter(|c| plain && space_name(*c).is_some())
    };
    before.or_else(after)
}

/// The name of `c`, if it is such a character.
pub(super) fn space_name(c: char) -> Option<&'static str> {
    match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("non-breaking space"),
        _ if ZERO_WIDTH.contains(&c) => Some("zero-width character"),
        '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => Some("Unicode space"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zero_width_character_in_a_value_is_reported() {
        let (line, warning) = find_zero_width("a: 1\npaths: [/admin\u{200b}]\n").unwrap();
        assert!(line == 2 && warning.contains("U+200B"), "{line}: {warning}");
        assert_eq!(find_zero_width("a: é\n---\n\u{feff}b: 1\n"), None);
    }

    #[test]
    fn unusual_whitespace_is_reported_with_its_line() {
        for (text, line) in [
            ("kind:\u{a0}Export\n", Some(1)),
            ("spec:\n\u{a0}\u{a0}to: [a]\n", Some(2)),
            ("spec:\n  to:\n  -\u{3000}a\n", Some(3)),
            ("kind: Export # a\u{a0}b\nnote: \"a:\u{a0}b\"\n\n", None),
            ("when: { headers: { x: [a\u{a0}b] } }", None),
        ] {
            assert_eq!(find_unusual_space(text).map(|(line, _)| line), line, "{text:?}");
        }
        assert!(has_block_scalars("note: |-\n  \u{a0}a") && !has_block_scalars("note: a | b"));
        let (_, cause) = find_unusual_space("kind:\u{a0}Export").unwrap();
        assert!(cause.starts_with("found a non-breaking space (U+00A0)"), "{cause}");
    }
}
