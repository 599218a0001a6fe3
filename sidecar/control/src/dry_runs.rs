//! Buffers the denials of dry-run access policies until they are reported to a gateway.

use causeway_model::DryRunRefusal;
use causeway_policy::DryRunCounter;
use causeway_wire::control::{DryRunReport, MAX_DRY_RUN_REFUSALS};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;

/// Unreported denials of dry-run access policies. Clones share the buffer.
///
/// Tracks [`MAX_DRY_RUN_REFUSALS`] clients individually and only counts the rest.
#[derive(Clone, Debug)]
pub struct DryRunBuffer(Arc<Mutex<DryRunCounter>>);

impl Default for DryRunBuffer {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(DryRunCounter::new(MAX_DRY_RUN_REFUSALS, MAX_DRY_RUN_REFUSALS))))
    }
}

impl DryRunBuffer {
    /// Counts `refusal`. It is reported to a gateway within a few seconds.
    pub fn add(&self, refusal: DryRunRefusal) {
        self.0.lock().add(Instant::now(), refusal);
    }

    /// Removes and returns the pending report, if any. The caller must send it.
    pub fn take(&self) -> Option<DryRunReport> {
        let mut tally = self.0.lock();
        if tally.is_empty() {
            return None;
        }
        let report = DryRunReport {
            refusals: tally.refusals(Instant::now()).collect(),
            others: tally.others(),
        };
        tally.clear();
        Some(report)
    }

    /// Restores a report that could not be sent.
    pub(crate) fn put_back(&self, report: DryRunReport) {
        let mut tally = self.0.lock();
        let now = Instant::now();
        report.refusals.into_iter().for_each(|refusal| tally.add(now, refusal));
        tally.add_others(report.others);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsent_report_is_merged_into_the_next() {
        let dry_runs = DryRunBuffer::default();
        assert_eq!(dry_runs.take(), None);
        let refusal = DryRunRefusal {
            service: "pay.shop".parse().unwrap(),
            rule: None,
            caller: "spiffe://iad.mesh/ns/shop/sa/job".parse().unwrap(),
            count: 2,
            ago_ms: 0,
            last: "GET /".to_owned(),
        };
        dry_runs.add(refusal.clone());
        let taken = dry_runs.take().unwrap();
        assert_eq!(dry_runs.take(), None, "it is told once");
        dry_runs.add(refusal);
        dry_runs.put_back(DryRunReport { others: 7, ..taken });
        let all = dry_runs.take().unwrap();
        assert_eq!((all.refusals.len(), all.refusals[0].count, all.others), (1, 4, 7));
    }
}
