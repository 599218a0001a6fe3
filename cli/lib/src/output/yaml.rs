//! Writes YAML without invisible characters.

use causeway_runtime::logs::is_invisible;
use serde::Serialize;
use serde::ser::Error as _;
use serde_saphyr::ser::Error;
use std::collections::BTreeSet;

/// Serializes `value`, with escapes for invisible characters.
pub(crate) fn to_yaml(value: &impl Serialize) -> Result<String, Error> {
    let text = serde_saphyr::to_string(value)?;
    let raw: BTreeSet<char> = text.chars().filter(|c| !c.is_ascii() && is_invisible(*c)).collect();
    if raw.is_empty() {
        return Ok(text);
    }
    // Escapes only work in double quotes. A temporary byte order mark forces those.
    let json = serde_json::to_string(value).map_err(Error::custom)?;
    let json = raw.iter().fold(json, |json, c| json.replace(*c, &format!("\u{feff}{c}")));
    let marked: serde_json::Value = serde_json::from_str(&json).map_err(Error::custom)?;
    Ok(raw.iter().fold(serde_saphyr::to_string(&marked)?, |text, c| {
        text.replace(&format!("\\uFEFF{c}"), &yaml_escape(*c))
    }))
}

/// The escape for `c` in a double-quoted scalar.
pub(crate) fn yaml_escape(c: char) -> String {
    match u32::from(c) {
        code @ ..=0xffff => format!("\\u{code:04x}"),
        code => format!("\\U{code:08x}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn invisible_characters_are_escaped_in_every_style_of_scalar() {
        for c in ('\u{b}'..='\u{e0041}').filter(|c| is_invisible(*c)) {
            let texts = ["@", "a@b", "a\n@b\n", "'@\\", "\\uFEFF@\u{feff}@", &"long @ ".repeat(30)];
            let texts = texts.map(|text| text.replace('@', &c.to_string()));
            let value = json!({ format!("key{c}"): texts, "number": 1 });
            let yaml = to_yaml(&value).unwrap();
            assert!(!yaml.contains(c), "{yaml:?}");
            assert_eq!(serde_saphyr::from_str::<Value>(&yaml).unwrap(), value);
        }
    }
}
