//! Divides a limited number of entries between namespaces.

use causeway_model::Label;
use std::collections::BTreeMap;

/// Up to `limit` of the `entries`. Namespaces take turns, so only the largest users lose any.
pub fn fair_share<'a, T>(
    entries: impl Iterator<Item = (&'a Label, T)>,
    limit: usize,
) -> impl Iterator<Item = T> {
    let mut counts = BTreeMap::<&Label, usize>::new();
    let mut by_turn = Vec::new();
    for (namespace, entry) in entries {
        let turn = counts.entry(namespace).or_default();
        *turn += 1;
        by_turn.push((*turn, entry));
    }
    by_turn.sort_by_key(|(turn, _)| *turn);
    by_turn.into_iter().take(limit).map(|(_, entry)| entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_with_many_entries_leaves_room_for_later_ones() {
        let [large, small]: [Label; 2] = ["a", "b"].map(|name| name.parse().unwrap());
        let entries = (0..100).map(|n| (&large, n)).chain([(&small, 100), (&small, 101)]);
        assert_eq!(fair_share(entries, 5).collect::<Vec<_>>(), [0, 100, 1, 101, 2]);
    }
}
