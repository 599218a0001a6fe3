//! Resolves YAML scalars as kubectl does. `cli/tests/manifests/recorded.jsonl` has its results.

use serde_json::Value;

/// The value of a scalar without quotes or a tag. `None` for infinity and NaN, which JSON lacks.
pub(super) fn plain(text: &str) -> Option<Value> {
    Some(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
            true.into()
        }
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => {
            false.into()
        }
        ".nan" | ".NaN" | ".NAN" => return None,
        _ if matches!(unsigned(text), ".inf" | ".Inf" | ".INF") => return None,
        _ => number(text).unwrap_or_else(|| text.into()),
    })
}

/// The value of a scalar with the tag `!!name`, if it is valid. Unknown tags make it a string.
pub(super) fn tagged(name: &str, text: &str) -> Option<Value> {
    match name {
        "null" => plain(text).filter(Value::is_null),
        "bool" => plain(text).filter(Value::is_boolean),
        "int" => plain(text).filter(|value| value.is_i64() || value.is_u64()),
        "float" => plain(text)?.as_f64().map(Value::from),
        "binary" => {
            let encoded = text.replace(['\r', '\n'], "");
            let bytes = data_encoding::BASE64.decode(encoded.as_bytes()).ok()?;
            let parts = bytes
                .utf8_chunks()
                .map(|part| part.valid().to_owned() + &"\u{fffd}".repeat(part.invalid().len()));
            Some(parts.collect::<String>().into())
        }
        _ => Some(text.into()),
    }
}

fn unsigned(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

fn number(text: &str) -> Option<Value> {
    let is_digit = |c: char| c.is_ascii_digit();
    let separates_digits = |(at, _): (usize, &str)| {
        text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit)
    };
    match text.chars().next()? {
        '0'..='9' | '+' | '-' => {}
        '.' if text.match_indices('_').all(separates_digits) => {}
        _ => return None,
    }
    let text = text.replace('_', "");
    integer(&text).or_else(|| text.parse().ok().filter(|f: &f64| f.is_finite()).map(Value::from))
}

fn integer(text: &str) -> Option<Value> {
    let digits = unsigned(text);
    let (radix, digits) = match digits.split_at_checked(2) {
        Some(("0x" | "0X", rest)) => (16, rest),
        Some(("0o" | "0O", rest)) => (8, rest),
        Some(("0b" | "0B", rest)) => (2, rest),
        _ => (if digits.starts_with('0') { 8 } else { 10 }, digits),
    };
    if digits != unsigned(digits) && !text.starts_with("0b") {
        return None;
    }
    let value = i128::from_str_radix(digits, radix).ok()?;
    let value = if text.starts_with('-') { -value } else { value };
    if let Ok(value) = i64::try_from(value) {
        return Some(Value::from(value));
    }
    if text.starts_with('+') {
        return None;
    }
    u64::try_from(value).ok().map(Value::from)
}

/// Turns a whole number such as `80.0` into an integer, as kubectl's conversion to JSON does.
pub(super) fn drop_zero_fraction(value: &mut Value) {
    if value.is_f64()
        && let Some(float) = value.as_f64()
        && let Ok(whole) = float.to_string().parse::<i64>()
    {
        *value = whole.into();
    }
}

/// The string that `value` becomes as a key. `None` for null.
pub(super) fn key(value: Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text),
        _ if value.is_f64() => value.as_f64().map(float_key),
        _ => Some(value.to_string()),
    }
}

#[expect(clippy::cast_possible_truncation, reason = "kubectl rounds such keys to 32 bits")]
fn float_key(float: f64) -> String {
    let float = float as f32;
    let scientific = format!("{float:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((_, Ok(-4..=5))) => float.to_string(),
        Some((digits, Ok(exponent))) => format!("{digits}e{exponent:+03}"),
        _ => scientific.replace("inf", ".inf"),
    }
}
