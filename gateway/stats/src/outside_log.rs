//! Which workloads have connected to which hosts outside the mesh.

use causeway_model::SpiffeId;
use causeway_wire::telemetry::bounded_text;
use causeway_wire::telemetry::outside::{OutsideCounts, OutsideHost, OutsideReport};
use std::collections::BTreeMap;

/// How long an unused destination is kept, in seconds. Weekly jobs stay listed.
const RETENTION: u64 = 8 * 24 * 3600;
const MAX_PER_IDENTITY: usize = 1024;
const MAX_ENTRIES: usize = 32_768;

/// The connections of one identity to one destination.
#[derive(Clone, Copy, Debug, Default)]
pub struct OutsideEntry {
    /// Their numbers.
    pub counts: OutsideCounts,
    /// The time of the last one.
    pub seen_at: u64,
}

/// The destinations of each identity.
#[derive(Debug, Default)]
pub struct OutsideLog {
    callers: BTreeMap<SpiffeId, BTreeMap<OutsideHost, OutsideEntry>>,
    len: usize,
    /// The connections for which a sidecar or this log had no room.
    pub omitted: u64,
}

impl OutsideLog {
    /// Adds a report of `caller`.
    pub fn add(&mut self, now: u64, caller: &SpiffeId, report: &OutsideReport) {
        self.omitted = self.omitted.saturating_add(report.omitted);
        let hosts = self.callers.entry(caller.clone()).or_default();
        for (OutsideHost { host, port }, counts) in &report.rows {
            let key = OutsideHost { host: bounded_text(host), port: *port };
            if !hosts.contains_key(&key) {
                if hosts.len() >= MAX_PER_IDENTITY || self.len >= MAX_ENTRIES {
                    self.omitted = self.omitted.saturating_add(counts.connections);
                    continue;
                }
                self.len += 1;
            }
            let entry = hosts.entry(key).or_default();
            entry.counts.add(*counts);
            entry.seen_at = now;
        }
    }

    /// Removes unused destinations.
    pub fn expire(&mut self, now: u64) {
        self.callers.retain(|_, hosts| {
            hosts.retain(|_, entry| now < entry.seen_at + RETENTION);
            !hosts.is_empty()
        });
        self.len = self.callers.values().map(BTreeMap::len).sum();
    }

    /// All destinations, by caller.
    pub fn callers(&self) -> &BTreeMap<SpiffeId, BTreeMap<OutsideHost, OutsideEntry>> {
        &self.callers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crawler_leaves_room_for_others_and_expires() {
        let counts = OutsideCounts { connections: 1, ..OutsideCounts::default() };
        let rows = (0..2000).map(|port| (OutsideHost { host: "a".into(), port }, counts)).collect();
        let mut log = OutsideLog::default();
        let report = OutsideReport { rows, omitted: 0 };
        for (now, caller) in [(0, "spiffe://a/crawler"), (1, "spiffe://a/web")] {
            log.add(now, &caller.parse().unwrap(), &report);
        }
        assert_eq!((log.len, log.omitted), (2048, 1952));
        log.expire(RETENTION);
        assert_eq!((log.len, log.callers().len()), (1024, 1));
    }
}
