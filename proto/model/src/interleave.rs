//! A fair order for the entries of several namespaces.

use std::collections::BTreeMap;

/// Reorders `items` so that their namespaces take turns. A list that is cut is then cut fairly.
pub fn interleave<T>(items: Vec<T>, namespace: impl Fn(&T) -> &str) -> Vec<T> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let rank = |item: T| {
        let count = counts.entry(namespace(&item).to_owned()).or_default();
        *count += 1;
        (*count, item)
    };
    let mut ranked: Vec<_> = items.into_iter().map(rank).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, item)| item).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_with_many_items_does_not_precede_later_ones() {
        let items = vec!["a1", "a2", "a3", "a4", "b1", "b2"];
        assert_eq!(interleave(items, |item| &item[..1]), ["a1", "b1", "a2", "b2", "a3", "a4"]);
    }
}
