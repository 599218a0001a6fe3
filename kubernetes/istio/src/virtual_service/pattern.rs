//! Builds and evaluates the regular expressions of routes.

use causeway_model::route::Pattern;
use regex::bytes::RegexBuilder;

/// Escapes `text` so that a regular expression matches it literally.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if r"\.+*?()|[]{}^$".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Parses `text` as a route pattern.
///
/// # Errors
/// It is not a valid pattern.
pub(super) fn pattern(text: &str) -> Result<Pattern, String> {
    let pattern: Pattern = text.parse().map_err(|error| format!("{error}"))?;
    // Compile it the way routes do, on bytes.
    RegexBuilder::new(text).unicode(false).build().map_err(|error| error.to_string())?;
    Ok(pattern)
}

/// Whether `pattern` matches all of `text`.
pub(super) fn matches(pattern: &Pattern, text: &str) -> bool {
    let whole = RegexBuilder::new(&format!(r"\A(?:{pattern})\z")).unicode(false).build();
    whole.is_ok_and(|whole| whole.is_match(text.as_bytes()))
}

/// A best-effort literal prefix of everything that `pattern` matches, ignoring case.
pub(super) fn literal_prefix(pattern: &Pattern) -> String {
    let mut found = String::new();
    let mut rest = pattern.as_str().strip_prefix("(?i)").unwrap_or(pattern.as_str()).chars();
    if pattern.as_str().contains('|') {
        return found;
    }
    while let Some(c) = rest.next() {
        match c {
            '\\' => match rest.next() {
                Some(escaped) if escaped.is_ascii_punctuation() => found.push(escaped),
                _ => break,
            },
            // The preceding character is optional.
            '*' | '?' | '{' => {
                found.pop();
                break;
            }
            '.' | '+' | '(' | ')' | '[' | '^' | '$' => break,
            plain => found.push(plain),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_literal_prefix_of_a_pattern_is_extracted() {
        let rows = [
            ("/api.*", "/api"),
            (r"/v1\.2/[a-z]+", "/v1.2/"),
            ("/ab*", "/a"),
            ("/ab?c", "/a"),
            ("/ab{0,2}", "/a"),
            ("/ab+", "/ab"),
            ("/a|/b", ""),
            ("(?i)/a.*", "/a"),
            ("(?s)/a", ""),
            (r"/a\d", "/a"),
        ];
        for (text, expected) in rows {
            assert_eq!(literal_prefix(&pattern(text).unwrap()), expected, "{text}");
        }
        assert!(pattern("(").is_err() && pattern("").is_err());
    }

    proptest! {
        #[test]
        fn an_escaped_text_matches_itself(text in "[ -~]{1,20}", other in "[ -~]{1,20}") {
            let escaped = pattern(&escape(&text)).unwrap();
            prop_assert!(matches(&escaped, &text));
            prop_assert_eq!(matches(&escaped, &other), text == other);
            prop_assert_eq!(literal_prefix(&escaped).is_empty(), text.contains('|'));
        }
    }
}
