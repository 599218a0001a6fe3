//! Tags the scalars whose type in a document differs from the one that the YAML library infers.

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, Span};

/// Tags that mean the same with one `!` as with two.
const SHORT_TAGS: [&str; 5] = ["str", "int", "bool", "float", "binary"];

/// Makes `!str` a standard tag, and an integer of more than 64 bits text. Lines keep their numbers.
pub(super) fn with_standard_tags(text: &str) -> String {
    let mut tagged = String::with_capacity(text.len());
    let mut copied = 0;
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        if let Some((at, added)) = insertion(&event, span)
            && let Some(before) = text.get(copied..at)
        {
            tagged.extend([before, added]);
            copied = at;
        }
    }
    tagged + &text[copied..]
}

/// The byte offset and the text to insert there.
fn insertion(event: &Event<'_>, span: Span) -> Option<(usize, &'static str)> {
    let (value, style) = event.scalar()?;
    if let Some(tag) = event.tag() {
        let is_short = tag.original().strip_prefix('!').is_some_and(|s| SHORT_TAGS.contains(&s));
        return is_short.then_some((span.tag_start()?.byte_offset()?, "!"));
    }
    let is_wide = matches!(style, ScalarStyle::Plain { .. }) && is_wide_integer(value);
    is_wide.then_some((span.start.byte_offset()?, "!!str "))
}

fn is_wide_integer(text: &str) -> bool {
    // the shortest is 0x and 17 digits
    text.len() >= 19
        && text.starts_with(|c: char| c.is_ascii_digit() || c == '-' || c == '+')
        && match serde_saphyr::from_str::<i128>(text) {
            Ok(number) => number < i64::MIN.into() || number > u64::MAX.into(),
            Err(_) => serde_saphyr::from_str::<u128>(text).is_ok(),
        }
}

#[cfg(test)]
mod tests {
    use super::super::yaml_tree::read;
    use serde_json::json;

    #[test]
    fn short_tags_and_wide_integers_keep_their_types() {
        let id = "0xf123456789abcdef0123456789abcdef";
        for (written, expected) in [
            ("!str 16", json!("16")),
            ("!str &a 16", json!("16")),
            ("!int '16'", json!(16)),
            ("!!str 16", json!("16")),
            ("'!str 16'", json!("!str 16")),
            (id, json!(id)),
            ("&a 0x10000000000000000", json!("0x10000000000000000")),
            ("-0x8000000000000001", json!("-0x8000000000000001")),
            ("0x0000000000000000001", json!(1)),
            ("18446744073709551615", json!(u64::MAX)),
            ("0.30000000000000004", json!(0.1 + 0.2)),
        ] {
            let documents = read(&format!("\u{e4}: [{written}]\nb: {written}\n")).unwrap();
            assert_eq!(documents[0].value(), json!({ "\u{e4}": [expected], "b": expected }));
            assert_eq!(documents[0].line_of("b"), 2);
        }
    }
}
