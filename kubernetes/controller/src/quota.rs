//! Divides the limits that all namespaces share. Pure.
//!
//! Namespaces are served in the order of their demand, the smallest first. So only those that use
//! the most are ever cut, and the result does not depend on the order in which objects arrive.

use causeway_model::Defaults;
use std::collections::BTreeMap;
use std::sync::Arc;

/// With the defaults of 0.3, one part in this many stays free for the platform.
const RESERVED_DIVISOR: usize = 16;

/// How a cluster divides its limits.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuotaRules {
    /// Causeway's namespace. It and cluster-scoped objects are served first.
    pub(crate) platform: Arc<str>,
    pub(crate) defaults: Defaults,
}

/// What one object needs of a limit.
pub(crate) struct QuotaDemand<'a, K> {
    pub(crate) key: K,
    pub(crate) namespace: &'a str,
    pub(crate) cost: usize,
}

/// A limit for the whole cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharedLimit<'a> {
    pub(crate) total: usize,
    /// Its unit in messages, such as `routes`.
    pub(crate) unit: &'a str,
}

impl SharedLimit<'_> {
    /// Whether no namespace can be over its quota while all together need only `demand`.
    pub(crate) fn is_far(self, demand: usize) -> bool {
        demand <= self.total / 4
    }
}

impl QuotaRules {
    pub(crate) fn is_platform(&self, namespace: &str) -> bool {
        namespace.is_empty() || *self.platform == *namespace
    }

    /// Whether room is kept free, instead of only rejecting what exceeds a limit.
    pub(crate) fn keeps_room(&self) -> bool {
        self.defaults >= Defaults::V0_3
    }

    /// The demands that exceed their namespace's quota, with a message. Earlier ones go first.
    pub(crate) fn excess<K>(
        &self,
        limit: SharedLimit<'_>,
        demands: Vec<QuotaDemand<'_, K>>,
    ) -> Vec<(K, String)> {
        let mut needed: BTreeMap<&str, usize> = BTreeMap::new();
        for demand in &demands {
            *needed.entry(demand.namespace).or_default() += demand.cost;
        }
        let mut left = self.quotas(limit.total, &needed);
        let mut excess = Vec::new();
        for QuotaDemand { key, namespace, cost } in demands {
            let room = left.entry(namespace).or_default();
            if cost <= *room {
                *room -= cost;
                continue;
            }
            let SharedLimit { total, unit } = limit;
            let message = format!(
                "its namespace exceeds its share of the cluster's {total} {unit}: delete or \
                 shorten objects there"
            );
            excess.push((key, message));
        }
        excess
    }

    fn quotas<'a>(
        &self,
        total: usize,
        needed: &BTreeMap<&'a str, usize>,
    ) -> BTreeMap<&'a str, usize> {
        let mut order: Vec<(&str, usize)> = needed.iter().map(|(name, n)| (*name, *n)).collect();
        order.sort_by_key(|(namespace, need)| (!self.is_platform(namespace), *need));
        let mut left = total;
        let mut quotas = BTreeMap::new();
        for (namespace, need) in order {
            let is_limited = self.keeps_room() && !self.is_platform(namespace);
            let share =
                if is_limited { left.saturating_sub(total / RESERVED_DIVISOR) / 2 } else { left };
            left -= need.min(share);
            quotas.insert(namespace, share);
        }
        quotas
    }
}

/// The namespace in `NAME.NAMESPACE`; empty for the name of a cluster-scoped document.
pub(crate) fn namespace_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(_, namespace)| namespace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LIMIT: SharedLimit<'_> = SharedLimit { total: 1600, unit: "things" };

    fn accepted(
        defaults: Defaults,
        demands: &[(&'static str, usize)],
    ) -> BTreeMap<&'static str, usize> {
        let rules = QuotaRules { platform: "mesh".into(), defaults };
        let demand = |(key, &(namespace, cost))| QuotaDemand { key, namespace, cost };
        let excess = rules.excess(LIMIT, demands.iter().enumerate().map(demand).collect());
        let mut accepted = BTreeMap::new();
        for (index, (namespace, cost)) in demands.iter().enumerate() {
            let is_accepted = excess.iter().all(|(key, _)| *key != index);
            *accepted.entry(*namespace).or_default() += if is_accepted { *cost } else { 0 };
        }
        accepted
    }

    #[test]
    fn a_namespace_gets_half_of_what_smaller_ones_and_the_platform_leave() {
        let demands = [vec![("a", 1); 2000], vec![("z", 100), ("mesh", 200)]].concat();
        let shares = |defaults| Vec::from_iter(accepted(defaults, &demands).into_values());
        assert_eq!(shares(Defaults::V0_3), [600, 200, 100]);
        assert_eq!(shares(Defaults::V0_2), [1300, 200, 100]);
    }

    proptest! {
        #[test]
        fn the_limit_holds_and_nothing_is_rejected_far_below_it(
            demands in prop::collection::vec(
                (prop::sample::select(&["", "mesh", "a", "b", "c"][..]), 0..300_usize),
                0..20,
            ),
        ) {
            let needed: usize = demands.iter().map(|(_, cost)| cost).sum();
            let sum = |defaults| accepted(defaults, &demands).values().sum::<usize>();
            prop_assert!(sum(Defaults::V0_2).max(sum(Defaults::V0_3)) <= LIMIT.total);
            prop_assert!(needed > LIMIT.total || sum(Defaults::V0_2) == needed);
            prop_assert!(!LIMIT.is_far(needed) || sum(Defaults::V0_3) == needed);
        }
    }
}
