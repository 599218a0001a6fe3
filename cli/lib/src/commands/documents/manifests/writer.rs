//! Writes YAML that has the same meaning for kubectl as for a reader of YAML 1.2.

use super::scalar;
use serde_json::Value;

/// A longer key needs the `?` indicator.
const MAX_IMPLICIT_KEY: usize = 1000;

/// Serializes `manifests` as a YAML stream. Its trailing newlines can be part of a value.
pub(crate) fn write_manifests(manifests: &[Value]) -> String {
    let mut out = String::new();
    for manifest in manifests {
        if !out.is_empty() {
            out.push_str("---\n");
        }
        write_node(&mut out, manifest, "");
    }
    out
}

/// Writes `value` on the current line, and starts its further lines with `indent`.
fn write_node(out: &mut String, value: &Value, indent: &str) {
    let deeper = &format!("{indent}  ");
    let starts = std::iter::once("").chain(std::iter::repeat(indent));
    match value {
        Value::Array(items) if !items.is_empty() => {
            for (start, item) in starts.zip(items) {
                out.extend([start, "- "]);
                write_node(out, item, deeper);
            }
        }
        Value::Object(fields) if !fields.is_empty() => {
            for (start, (key, value)) in starts.zip(fields) {
                match inline(key).as_str() {
                    key if key.len() <= MAX_IMPLICIT_KEY => out.extend([start, key, ":"]),
                    key => out.extend([start, "? ", key, "\n", indent, ":"]),
                }
                match value {
                    Value::Array(items) if !items.is_empty() => out.extend(["\n", indent]),
                    Value::Object(fields) if !fields.is_empty() => out.extend(["\n", deeper]),
                    _ => out.push(' '),
                }
                write_node(out, value, if value.is_array() { indent } else { deeper });
            }
        }
        Value::String(text) if !indent.is_empty() && fits_block(text) => {
            write_block(out, text, indent);
        }
        Value::String(text) => out.extend([&inline(text), "\n"]),
        _ => out.extend([&value.to_string(), "\n"]),
    }
}

fn fits_block(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with(char::is_whitespace)
        && text.chars().all(|c| matches!(c, '\n' | '\t') || !needs_escape(c))
}

fn write_block(out: &mut String, text: &str, indent: &str) {
    out.push_str(match text.len() - text.trim_end_matches('\n').len() {
        0 => "|-\n",
        1 => "|\n",
        _ => "|+\n",
    });
    for line in text.lines() {
        out.extend([if line.is_empty() { "" } else { indent }, line, "\n"]);
    }
}

/// `text` on one line, with quotes if it needs them.
fn inline(text: &str) -> String {
    let starts_well = |c: char| c.is_ascii_alphanumeric() || "/$._-(^".contains(c);
    let is_plain = text.starts_with(starts_well)
        && !["- ", "---", "..."].iter().any(|start| text.starts_with(start))
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #")
        && text.chars().all(|c| c == ' ' || c.is_ascii_graphic())
        && !resembles_other_type(&text.to_ascii_lowercase());
    if is_plain { text.to_owned() } else { json_to_yaml(&Value::from(text).to_string()) }
}

/// Whether some reader could take `text` for null, a boolean, a number or a time.
fn resembles_other_type(text: &str) -> bool {
    !scalar::plain(text).is_some_and(|value| value.is_string())
        || text.parse::<f64>().is_ok()
        || ["0x", "0o", "0b"].iter().any(|base| text.trim_start_matches('-').starts_with(base))
        || text.chars().all(|c| c.is_ascii_digit() || "+-.:_ tz".contains(c))
}

fn needs_escape(c: char) -> bool {
    causeway_runtime::logs::is_invisible(c) || matches!(c, '\u{fffe}' | '\u{ffff}')
}

/// Escapes the characters that JSON allows in strings and YAML does not.
pub(super) fn json_to_yaml(json: &str) -> String {
    let mut yaml = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '\u{7f}'.. if needs_escape(c) => yaml.push_str(&crate::output::yaml_escape(c)),
            _ => yaml.push(c),
        }
    }
    yaml
}
