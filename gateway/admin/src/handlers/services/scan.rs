//! Scans all services in name order, in small batches.

use super::BATCH_SIZE;
use super::pattern::ServiceNamePattern;
use causeway_gateway_state::GatewayState;
use causeway_model::ServiceName;
use std::ops::Bound;

/// Position of a scan. It stores only a name, so services can be added and removed meanwhile. A
/// service that exists throughout is visited exactly once.
#[derive(Clone, Debug)]
pub(super) struct ServiceScan {
    from: Bound<ServiceName>,
    done: bool,
    scanned: usize,
}

impl ServiceScan {
    /// Starts a scan of the names that match `pattern` and follow `after`.
    pub(super) fn new(pattern: &ServiceNamePattern, after: Option<&ServiceName>) -> Self {
        let begin = pattern.lower_bound();
        let from = match (begin, after) {
            (Bound::Included(begin), Some(after)) if begin > *after => Bound::Included(begin),
            (_, Some(after)) => Bound::Excluded(after.clone()),
            (begin, None) => begin,
        };
        Self { from, done: false, scanned: 0 }
    }

    /// Returns the next matching names, at most `limit` and at most one batch. An empty result does
    /// not mean that the scan is done.
    pub(super) fn next_batch(
        &mut self,
        state: &GatewayState,
        pattern: &ServiceNamePattern,
        limit: usize,
    ) -> Vec<ServiceName> {
        let limit = limit.min(BATCH_SIZE);
        let mut names = state.services.names(self.from.as_ref(), limit);
        self.done = names.len() < limit;
        if let Some(past) = names.iter().position(|name| pattern.is_past(name)) {
            names.truncate(past);
            self.done = true;
        }
        self.scanned += names.len();
        if let Some(last) = names.last() {
            self.from = Bound::Excluded(last.clone());
        }
        names.retain(|name| pattern.matches(name));
        names
    }

    /// Whether the scan is complete.
    pub(super) fn is_done(&self) -> bool {
        self.done
    }

    /// Number of names scanned, including those that did not match.
    pub(super) fn scanned(&self) -> usize {
        self.scanned
    }

    /// The last name scanned.
    pub(super) fn last(&self) -> Option<&ServiceName> {
        match &self.from {
            Bound::Excluded(last) => Some(last),
            _ => None,
        }
    }
}
