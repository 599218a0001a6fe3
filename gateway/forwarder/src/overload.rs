//! Detects that this gateway or its host delays all links. Pure: no I/O or clock.
//!
//! All paths then look faulty. Probing, testing and replacing them, and reporting failovers to
//! sidecars, would add enough load to keep it that way.

use causeway_model::ClusterId;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

/// So many links may be late together by chance, and testing them takes little CPU time.
const FEW_LINKS: usize = 4;
/// Late replies within this time have a common cause.
const COINCIDENCE_MS: u64 = 3_000;
/// From this share of waiting for a CPU, paths look slow.
const CPU_WAIT_PERCENT: u8 = 25;
/// How long an overload lasts after its last sign.
const HOLD_MS: u64 = 30_000;

#[derive(Debug, Default)]
pub(super) struct OverloadDetector {
    until_ms: AtomicU64,
    /// The links with recent late replies, and the time of the last one.
    late: Mutex<Vec<(ClusterId, u64)>>,
}

impl OverloadDetector {
    pub(super) fn is_overloaded(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms.load(Relaxed)
    }

    pub(super) fn record_cpu_wait(&self, now_ms: u64, percent: u8, links: usize) {
        if percent >= CPU_WAIT_PERCENT && links > FEW_LINKS {
            self.extend(now_ms, "it waits for a CPU");
        }
    }

    /// Records that a path to `cluster` looked interrupted, but lost nothing.
    pub(super) fn record_late_reply(&self, now_ms: u64, cluster: ClusterId) {
        let mut late = self.late.lock().unwrap_or_else(PoisonError::into_inner);
        late.retain(|(other, at_ms)| *other != cluster && now_ms < at_ms + COINCIDENCE_MS);
        late.push((cluster, now_ms));
        if late.len() > FEW_LINKS {
            late.remove(0);
            self.extend(now_ms, "replies are late on several links");
        }
    }

    fn extend(&self, now_ms: u64, cause: &str) {
        if self.until_ms.fetch_max(now_ms + HOLD_MS, Relaxed) <= now_ms {
            tracing::info!(
                cause,
                "the gateway is overloaded: links with little traffic fail over later"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_replies_count_only_on_many_links_at_once() {
        for (links, gap_ms, expected) in [(4, 10, false), (40, 1_000, false), (5, 10, true)] {
            let state = OverloadDetector::default();
            for (step, id) in (0..50).zip((1..=links).cycle()) {
                state.record_late_reply(step * gap_ms, ClusterId::new(id).unwrap());
            }
            assert_eq!(state.is_overloaded(50 * gap_ms), expected, "{links} links");
            assert!(!state.is_overloaded(50 * gap_ms + HOLD_MS));
        }
    }

    #[test]
    fn a_gateway_with_few_links_keeps_its_timing_when_it_waits_for_a_cpu() {
        for (percent, links, expected) in [(90, 4, false), (10, 40, false), (30, 5, true)] {
            let state = OverloadDetector::default();
            state.record_cpu_wait(0, percent, links);
            assert_eq!(state.is_overloaded(1), expected, "{percent} %, {links} links");
        }
    }
}
