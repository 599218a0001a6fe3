//! A walk over all services in the order of their names, a few at a time.

use super::BATCH_SIZE;
use super::pattern::ServiceNamePattern;
use crate::state::GatewayState;
use causeway_model::ServiceName;
use std::ops::Bound;

/// Where a walk is: it holds nothing but a name, so services may come and go meanwhile. One that is there all the while is met
/// exactly once.
#[derive(Clone, Debug)]
pub(super) struct ServiceScan {
    from: Bound<ServiceName>,
    done: bool,
    scanned: usize,
}

impl ServiceScan {
    /// A walk over the names of `pattern`, those after `after`.
    pub(super) fn new(pattern: &ServiceNamePattern, after: Option<&ServiceName>) -> Self {
        let begin = pattern.lower_bound();
        let from = match (begin, after) {
            (Bound::Included(begin), Some(after)) if begin > *after => Bound::Included(begin),
            (_, Some(after)) => Bound::Excluded(after.clone()),
            (begin, None) => begin,
        };
        Self { from, done: false, scanned: 0 }
    }

    /// The next names of `pattern`, at most `most` and a turn's worth; empty does not mean that there are no more.
    pub(super) fn next_batch(
        &mut self,
        state: &GatewayState,
        pattern: &ServiceNamePattern,
        limit: usize,
    ) -> Vec<ServiceName> {
        let limit = limit.min(BATCH_SIZE);
        let mut names = state.service_names(self.from.as_ref(), limit);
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

    /// Whether there are no more.
    pub(super) fn is_done(&self) -> bool {
        self.done
    }

    /// How many names it met, those of other patterns too.
    pub(super) fn scanned(&self) -> usize {
        self.scanned
    }

    /// The last name that it met.
    pub(super) fn last(&self) -> Option<&ServiceName> {
        match &self.from {
            Bound::Excluded(last) => Some(last),
            _ => None,
        }
    }
}
