//! Formats counts, lists, durations and parse errors for messages to operators.

use std::fmt::Display;
use std::time::Duration;

/// Joins the first `limit` names and appends the number of omitted ones.
pub fn join_limited<S: AsRef<str>>(
    names: impl IntoIterator<Item = S>,
    limit: usize,
    separator: &str,
) -> String {
    let mut names = names.into_iter();
    let mut text = String::new();
    for name in names.by_ref().take(limit) {
        text.push_str(if text.is_empty() { "" } else { separator });
        text.push_str(name.as_ref());
    }
    match names.count() {
        0 => text,
        more => format!("{text}{separator}and {more} more"),
    }
}

/// Formats a count with its noun: `1 voter`, `2 voters`.
pub fn pluralize<N: Copy + Display + PartialEq + From<u8>>(count: N, one: &str) -> String {
    let end = if count == N::from(1) { "" } else { "s" };
    format!("{count} {one}{end}")
}

/// Formats a duration in the largest unit that fits at least twice.
pub fn format_rough_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    for (unit, size) in [("days", 86_400), ("hours", 3_600), ("minutes", 60)] {
        if seconds >= 2 * size {
            return format!("{} {unit}", seconds / size);
        }
    }
    format!("{seconds} s")
}

/// Replaces Rust type names in a serde error with plain words.
pub fn simplify_type_names(error: &str) -> String {
    const WORDS: [(&[&str], &str); 5] = [
        (
            &["u8", "u16", "u32", "u64", "usize", "i8", "i16", "i32", "i64", "isize"],
            "a whole number",
        ),
        (&["f32", "f64"], "a number"),
        (&["a sequence"], "a list"),
        (&["a map"], "a mapping"),
        (&["a string", "a borrowed string"], "text"),
    ];
    let Some((before, expected)) = error.rsplit_once("expected ") else { return error.to_owned() };
    // The message may end with a position.
    let (of_type, rest) = expected
        .split_once(" at line")
        .map_or((expected, ""), |(of_type, _)| (of_type, &expected[of_type.len()..]));
    let is_struct = of_type.starts_with("struct ");
    let word = WORDS.iter().find(|(names, _)| names.contains(&of_type)).map(|(_, word)| *word);
    match word.or(is_struct.then_some("a mapping")) {
        Some(word) => format!("{before}expected {word}{rest}"),
        None => error.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_use_the_largest_fitting_unit() {
        for (seconds, text) in [
            (0, "0 s"),
            (119, "119 s"),
            (120, "2 minutes"),
            (7_200, "2 hours"),
            (200_000, "2 days"),
        ] {
            assert_eq!(format_rough_duration(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn a_truncated_list_counts_the_omitted_names() {
        assert_eq!(join_limited(["a", "b"], 2, ", "), "a, b");
        assert_eq!(join_limited((0..20).map(|n| n.to_string()), 2, "; "), "0; 1; and 18 more");
        assert_eq!(join_limited([""; 0], 2, ", "), "");
    }

    #[test]
    fn errors_do_not_expose_rust_type_names() {
        for (error, expected) in [
            (
                "invalid type: string \"x\", expected u32",
                "invalid type: string \"x\", expected a whole number",
            ),
            (
                "invalid value: integer `-1`, expected u16 at line 1 column 4",
                "invalid value: integer `-1`, expected a whole number at line 1 column 4",
            ),
            ("invalid type: map, expected struct Fields", "invalid type: map, expected a mapping"),
            ("write a duration, for example 15s", "write a duration, for example 15s"),
            ("invalid type: null, expected a boolean", "invalid type: null, expected a boolean"),
        ] {
            assert_eq!(simplify_type_names(error), expected);
        }
    }
}
