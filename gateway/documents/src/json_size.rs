//! Measures JSON text without decoding it. A decoded tree can be a hundred times larger.

/// Bytes of the first node of a B-tree.
const OBJECT_BYTES: usize = 640;
/// Bytes of the smallest vector.
const ARRAY_BYTES: usize = 144;
/// Bytes of a value, with the spare capacity of its container.
const VALUE_BYTES: usize = 64;
/// Bytes per byte of a string, which error messages escape and copy.
const TEXT_FACTOR: usize = 4;

/// The dimensions of a JSON value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JsonSize {
    /// Number of items or fields of the outermost list or object.
    pub entries: usize,
    /// Number of items and fields at any depth.
    pub values: usize,
    /// Length of the longest string or key, in bytes.
    pub longest_string: usize,
    /// Estimated memory of the decoded tree, in bytes.
    pub decoded_bytes: usize,
}

impl JsonSize {
    /// Measures `json`. If it is malformed, the result covers at least the part before the error.
    pub fn of(json: &[u8]) -> Self {
        let mut size = Self::default();
        let mut depth = 0_usize;
        let mut at = 0;
        let mut expects_entry = false;
        while at < json.len() {
            let byte = json[at];
            at += 1;
            if byte <= b' ' {
                continue;
            }
            if expects_entry && !matches!(byte, b']' | b'}') {
                size.values += 1;
                size.entries += usize::from(depth == 1);
                size.decoded_bytes += VALUE_BYTES;
            }
            expects_entry = matches!(byte, b'[' | b'{' | b',');
            match byte {
                b'[' | b'{' => {
                    depth += 1;
                    size.decoded_bytes += if byte == b'{' { OBJECT_BYTES } else { ARRAY_BYTES };
                }
                b']' | b'}' => depth = depth.saturating_sub(1),
                b'"' => {
                    let length = string_length(&json[at..]);
                    size.longest_string = size.longest_string.max(length);
                    size.decoded_bytes += TEXT_FACTOR * length;
                    at += length + 1;
                }
                _ => {}
            }
        }
        size
    }
}

/// The number of bytes before the closing quote.
fn string_length(rest: &[u8]) -> usize {
    let mut length = 0;
    while length < rest.len() && rest[length] != b'"' {
        length += if rest[length] == b'\\' { 2 } else { 1 };
    }
    length
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    const TEXT: &str = r#"[\[\]{},:"\\ aä]{0,6}"#;

    proptest! {
        #[test]
        fn counts_match_what_was_serialized(
            map in prop::collection::btree_map(TEXT, prop::collection::vec(TEXT, 0..4), 0..5)
        ) {
            let map: BTreeMap<String, Vec<String>> = map;
            let strings = || map.keys().chain(map.values().flatten());
            let longest = strings().map(|text| serde_json::to_vec(text).unwrap().len() - 2).max();
            let json = serde_json::to_vec_pretty(&map).unwrap();
            let size = JsonSize::of(&json);
            prop_assert_eq!(
                (size.entries, size.values, size.longest_string),
                (map.len(), strings().count(), longest.unwrap_or(0))
            );
            for end in 0..json.len() {
                prop_assert!(JsonSize::of(&json[..end]).values <= size.values);
            }
        }
    }
}
