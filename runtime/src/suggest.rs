//! "Did you mean" suggestions for misspelled names and keys.

use strsim::{normalized_damerau_levenshtein, osa_distance};

/// Minimum similarity for a suggestion, from 0 (unrelated) to 1 (equal).
const MIN_SIMILARITY: f64 = 0.6;
/// Minimum length of a key for a suggestion by substring.
const MIN_SUBSTRING_LEN: usize = 4;
/// Keys are truncated to this length, so that long ones cannot slow down the comparison.
const MAX_KEY_CHARS: usize = 64;

/// Returns the candidate that is most similar to `name`, if any is similar enough.
pub fn closest_name<'a>(
    name: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let scored = candidates.into_iter().map(|c| (normalized_damerau_levenshtein(name, c), c));
    let (similarity, best) = scored.max_by(|(a, x), (b, y)| a.total_cmp(b).then(y.cmp(x)))?;
    (similarity >= MIN_SIMILARITY).then_some(best)
}

/// Like [`closest_name`], for the keys of a file or document: ignores case and treats `-` as `_`.
/// Falls back to the only key that is a typo of `key` or contains it.
pub fn closest_key<'a>(
    key: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let key = normalize(key);
    let known: Vec<(String, &str)> = candidates.into_iter().map(|c| (normalize(c), c)).collect();
    let best = closest_name(&key, known.iter().map(|(known, _)| known.as_str()));
    let mut found = known.iter().filter(|(known, _)| match best {
        Some(best) => known == best,
        None => is_typo(&key, known) || key.len() >= MIN_SUBSTRING_LEN && known.contains(&key),
    });
    let (_, original) = found.next()?;
    if found.next().is_some() {
        return None;
    }
    Some(*original)
}

/// Whether `name` is a typo of `known`: one edit away, or two for long names.
pub fn is_typo(name: &str, known: &str) -> bool {
    osa_distance(name, known) <= if name.len() < 8 { 1 } else { 2 }
}

/// Formats ` (did you mean "X"?)`, or nothing without a suggestion.
pub fn did_you_mean(suggestion: Option<&str>) -> String {
    suggestion.map(|name| format!(" (did you mean {name:?}?)")).unwrap_or_default()
}

fn normalize(key: &str) -> String {
    let chars = key.chars().take(MAX_KEY_CHARS);
    chars.map(|c| if c == '-' { '_' } else { c.to_ascii_lowercase() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_swap_counts_as_one_edit() {
        let cases = [
            ("", "", 0),
            ("abc", "", 3),
            ("listen", "lisetn", 1),
            ("stream", "streams", 1),
            ("abc", "xyz", 3),
        ];
        for (a, b, expected) in cases {
            assert_eq!((osa_distance(a, b), osa_distance(b, a)), (expected, expected), "{a} {b}");
        }
    }

    #[test]
    fn only_a_near_key_is_suggested() {
        let keys = || ["listen", "state-dir", "telemetry"].into_iter();
        assert_eq!(closest_key("lisen", keys()), Some("listen"));
        assert_eq!(closest_key("state_dir", keys()), Some("state-dir"));
        assert_eq!(closest_key("STATE-DIR", keys()), Some("state-dir"));
        assert_eq!(closest_key("cluster", keys()), None);
        assert_eq!(closest_key(&"x".repeat(1 << 20), keys()), None);
    }

    #[test]
    fn the_nearest_name_is_suggested_and_a_different_one_is_not() {
        let known = ["orders.shop", "orders-v2.shop", "web.shop"];
        assert_eq!(closest_name("orders.shpo", known), Some("orders.shop"));
        assert_eq!(closest_name("ordersv2.shop", known), Some("orders-v2.shop"));
        assert_eq!(closest_name("dns.ops", known), None);
        assert_eq!(closest_name("x", [""; 0]), None);
        assert!(is_typo("wbe", "web") && is_typo("orders.shpo", "orders.shop"));
        assert!(!is_typo("job", "web") && !is_typo("orders-v2", "orders"));
    }

    #[test]
    fn a_misspelled_or_shortened_field_is_suggested() {
        let hint = |key, known: &[&str]| did_you_mean(closest_key(key, known.iter().copied()));
        let known = ["mergeNamespaces", "paused", "stale", "transit"];
        assert_eq!(hint("mergeNamespace", &known), " (did you mean \"mergeNamespaces\"?)");
        assert_eq!(hint("pasued", &known), " (did you mean \"paused\"?)");
        assert_eq!(hint("colour", &known), "");
        let fields = ["namespace", "serviceAccount", "services"];
        assert_eq!(hint("account", &fields), " (did you mean \"serviceAccount\"?)");
        assert_eq!(hint("x", &[]), "");
    }
}
