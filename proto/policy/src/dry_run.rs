//! Counts dry-run denials in bounded memory. Sidecars count their own, and gateways aggregate their
//! sidecars' reports.

use causeway_model::{DryRunRefusal, PolicyName, ServiceName, SpiffeId};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The denying rule, if any, the caller, and whether a network policy is the cause.
type DryRunKey = (Option<(PolicyName, u16)>, SpiffeId, bool);

#[derive(Debug)]
struct DryRunEntry {
    count: u64,
    at: Instant,
    last: String,
}

/// Counts of [`DryRunRefusal`]s by service, rule and caller.
#[derive(Debug)]
pub struct DryRunCounter {
    max_entries: usize,
    max_per_service: usize,
    services: BTreeMap<ServiceName, BTreeMap<DryRunKey, DryRunEntry>>,
    others: u64,
}

impl DryRunCounter {
    /// Tracks at most `max_entries` entries, and `max_per_service` per service so that one service
    /// cannot use them all. Further denials are only added to a total.
    pub fn new(max_entries: usize, max_per_service: usize) -> Self {
        Self { max_entries, max_per_service, services: BTreeMap::new(), others: 0 }
    }

    /// Counts `refusal`, reported at `now`.
    pub fn add(&mut self, now: Instant, refusal: DryRunRefusal) {
        let by_network_policy = refusal.is_by_network_policy();
        let DryRunRefusal { service, rule, caller, count, ago_ms, mut last } = refusal;
        let at = now.checked_sub(Duration::from_millis(ago_ms)).unwrap_or(now);
        last.truncate(last.floor_char_boundary(DryRunRefusal::MAX_LAST));
        // The string comes from a peer, which must not control how much memory is retained.
        last.shrink_to_fit();
        let key = (rule, caller, by_network_policy);
        let all: usize = self.services.values().map(BTreeMap::len).sum();
        let known = self.services.get_mut(&service);
        if let Some(row) = known.and_then(|known| known.get_mut(&key)) {
            row.count = row.count.saturating_add(count);
            if at >= row.at {
                row.at = at;
                row.last = last;
            }
        } else if all < self.max_entries
            && self.services.get(&service).map_or(0, BTreeMap::len) < self.max_per_service
        {
            self.services.entry(service).or_default().insert(key, DryRunEntry { count, at, last });
        } else {
            self.add_others(count);
        }
    }

    /// Counts denials that have no details.
    pub fn add_others(&mut self, count: u64) {
        self.others = self.others.saturating_add(count);
    }

    /// The number of denials that are not tracked individually.
    pub fn others(&self) -> u64 {
        self.others
    }

    /// The tracked denials, sorted by service, rule and caller.
    pub fn refusals(&self, now: Instant) -> impl Iterator<Item = DryRunRefusal> {
        let all =
            self.services.iter().flat_map(|(service, of)| of.iter().map(move |row| (service, row)));
        all.map(move |(service, ((rule, caller, _), row))| DryRunRefusal {
            service: service.clone(),
            rule: rule.clone(),
            caller: caller.clone(),
            count: row.count,
            ago_ms: u64::try_from(now.saturating_duration_since(row.at).as_millis())
                .unwrap_or(u64::MAX),
            last: row.last.clone(),
        })
    }

    /// Removes the services for which `keeps` is false. If any is removed, the untracked total is
    /// reset too, since it may include that service.
    pub fn retain(&mut self, keeps: impl Fn(&ServiceName) -> bool) {
        let before = self.services.len();
        self.services.retain(|service, _| keeps(service));
        if self.services.len() < before {
            self.others = 0;
        }
    }

    /// Resets all counts.
    pub fn clear(&mut self) {
        self.services.clear();
        self.others = 0;
    }

    /// Whether nothing was counted.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.others == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(service: &str, caller: usize, count: u64, ago_ms: u64) -> DryRunRefusal {
        DryRunRefusal {
            service: service.parse().unwrap(),
            rule: Some(("callers.shop".parse().unwrap(), 1)),
            caller: format!("spiffe://iad.mesh/ns/shop/sa/a{caller}").parse().unwrap(),
            count,
            ago_ms,
            last: format!("GET /{ago_ms}"),
        }
    }

    #[test]
    fn equal_refusals_are_counted_together_with_the_newest_details() {
        let now = Instant::now();
        let mut tally = DryRunCounter::new(9, 9);
        assert!(tally.is_empty());
        for (caller, count, ago) in [(1, 2, 50), (1, 3, 90), (2, 1, 70), (1, u64::MAX, 60)] {
            tally.add(now, refusal("pay.shop", caller, count, ago));
        }
        tally.add(now, DryRunRefusal { rule: None, ..refusal("pay.shop", 1, 4, 10) });
        let later = now + Duration::from_millis(5);
        let all: Vec<_> = tally.refusals(later).collect();
        let expected = [
            DryRunRefusal { rule: None, last: "GET /10".into(), ..refusal("pay.shop", 1, 4, 15) },
            DryRunRefusal { last: "GET /50".into(), ..refusal("pay.shop", 1, u64::MAX, 55) },
            DryRunRefusal { last: "GET /70".into(), ..refusal("pay.shop", 2, 1, 75) },
        ];
        assert_eq!(all, expected);
        tally.clear();
        assert!(tally.is_empty() && tally.refusals(now).next().is_none());
    }

    #[test]
    fn entries_are_bounded_in_total_and_per_service() {
        let now = Instant::now();
        let mut tally = DryRunCounter::new(6, 4);
        (0..100).for_each(|caller| tally.add(now, refusal("pay.shop", caller, 1, 0)));
        (0..3).for_each(|caller| tally.add(now, refusal("db.shop", caller, 5, 0)));
        tally.add(now, refusal("pay.shop", 1, 1, 0));
        tally.add(now, DryRunRefusal { last: "é".repeat(1_000), ..refusal("pay.shop", 1, 1, 0) });
        let all: Vec<_> = tally.refusals(now).collect();
        let of =
            |name: &str| all.iter().filter(|refusal| refusal.service.to_string() == name).count();
        assert_eq!((of("db.shop"), of("pay.shop"), tally.others()), (2, 4, 96 + 5));
        assert!(all.iter().all(|refusal| refusal.last.len() <= DryRunRefusal::MAX_LAST));
        assert_eq!(all.iter().map(|refusal| refusal.count).max(), Some(5));
        tally.retain(|service| service.to_string() == "pay.shop");
        assert_eq!((tally.refusals(now).count(), tally.others()), (4, 0));
    }
}
