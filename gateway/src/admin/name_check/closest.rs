//! Finds the closest match for an unknown name.

use strsim::{normalized_damerau_levenshtein, osa_distance};

/// Minimum similarity for a suggestion, from 0 (unrelated) to 1 (equal).
const MIN_SIMILARITY: f64 = 0.6;
/// Maximum number of names compared per lookup.
const MAX_COMPARED: usize = 20_000;

/// Returns the name in `known` that is most similar to `name`.
pub(super) fn closest<S: AsRef<str>>(
    name: &str,
    known: impl IntoIterator<Item = S>,
) -> Option<String> {
    let similarity = |known: S| (normalized_damerau_levenshtein(name, known.as_ref()), known);
    let all = known.into_iter().take(MAX_COMPARED).map(similarity);
    let best = all
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .filter(|(similarity, _)| *similarity >= MIN_SIMILARITY);
    best.map(|(_, known)| known.as_ref().to_owned())
}

/// Whether `name` is a typo of `known`: one edit away, or two for long names.
pub(super) fn is_typo(name: &str, known: &str) -> bool {
    osa_distance(name, known) <= if name.len() < 8 { 1 } else { 2 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_is_suggested_and_a_different_one_is_not() {
        let known = ["orders.shop", "orders-v2.shop", "web.shop"];
        assert_eq!(closest("orders.shpo", known).as_deref(), Some("orders.shop"));
        assert_eq!(closest("ordersv2.shop", known).as_deref(), Some("orders-v2.shop"));
        assert_eq!(closest("dns.ops", known), None);
        assert_eq!(closest("x", [""; 0]), None);
        assert!(is_typo("wbe", "web") && is_typo("orders.shpo", "orders.shop"));
        assert!(!is_typo("job", "web") && !is_typo("orders-v2", "orders"));
    }
}
