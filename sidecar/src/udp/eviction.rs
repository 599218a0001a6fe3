//! Ends finished flows early when there is little room for new ones.
//!
//! UDP has no close, so a client with one socket per message would fill any limit.

use super::sink::FlowSink;
use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Each search visits all flows.
const SEARCH_INTERVAL: Duration = Duration::from_millis(100);
/// One search ends at most the flows divided by this.
const EVICTED_DIVISOR: usize = 10;

/// The accepted flows of one direction.
#[derive(Debug, Default)]
pub(super) struct IdleUdpFlowEvictor {
    flows: Vec<Weak<FlowSink>>,
    searched_at: Option<Instant>,
}

impl IdleUdpFlowEvictor {
    pub(super) fn add(&mut self, flow: &Arc<FlowSink>) {
        if self.flows.len() == self.flows.capacity() {
            self.flows.retain(|flow| flow.strong_count() > 0);
            self.flows.reserve(self.flows.len());
        }
        self.flows.push(Arc::downgrade(flow));
    }

    /// Ends some flows that have been idle for `min_idle` longer than they were in use.
    pub(super) fn evict(&mut self, min_idle: Duration) {
        if self.searched_at.is_some_and(|at| at.elapsed() < SEARCH_INTERVAL) {
            return;
        }
        self.searched_at = Some(Instant::now());
        let rank = |flow: Arc<FlowSink>| {
            (flow.activity.idle_for().saturating_sub(flow.activity.used_for()), flow)
        };
        let mut open: Vec<_> = self.flows.iter().filter_map(Weak::upgrade).map(rank).collect();
        open.sort_unstable_by_key(|(idle, _)| Reverse(*idle));
        open.truncate(open.len().div_ceil(EVICTED_DIVISOR));
        for (_, flow) in open.iter().take_while(|(idle, _)| *idle >= min_idle) {
            flow.eviction.notify_one();
        }
    }
}
