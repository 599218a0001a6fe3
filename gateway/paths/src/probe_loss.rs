//! The recurring loss of a path's probes or their replies. A single outage does not count.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(20);
const MIN_GAPS: usize = 4;
const MAX_GAPS: usize = 64;
/// A longer gap is an outage, and counts as only this many probes.
const MAX_GAP: u64 = 4;
/// Fewer probes count as this many, so that chance cannot make light loss look heavy.
const MIN_PROBES: u64 = 40;

#[derive(Debug)]
struct ProbeGap {
    ended_at: Instant,
    seqs: Range<u64>,
    missing: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ProbeLoss {
    newest: Option<u64>,
    gaps: VecDeque<ProbeGap>,
}

impl ProbeLoss {
    pub(crate) fn on_reply(&mut self, at: Instant, seq: u64) {
        let expected = self.newest.map_or(seq, |newest| newest.saturating_add(1));
        self.newest = self.newest.max(Some(seq));
        if seq > expected {
            if self.gaps.len() == MAX_GAPS {
                self.gaps.pop_front();
            }
            self.gaps.push_back(ProbeGap {
                ended_at: at,
                seqs: expected..seq,
                missing: seq - expected,
            });
        } else if seq < expected {
            self.gaps.retain_mut(|gap| {
                gap.missing -= u64::from(gap.seqs.contains(&seq));
                gap.missing > 0
            });
        }
    }

    /// The share of the probes since the first recent gap, in percent.
    pub(crate) fn percent(&self, now: Instant) -> u8 {
        let start = self.gaps.partition_point(|gap| gap.ended_at + WINDOW < now);
        if self.gaps.len() - start < MIN_GAPS {
            return 0;
        }
        let probes = self.newest.unwrap_or(0) - self.gaps[start].seqs.end;
        let missing: u64 = self.gaps.range(start + 1..).map(|gap| gap.missing.min(MAX_GAP)).sum();
        u8::try_from(missing * 100 / probes.max(MIN_PROBES)).unwrap_or(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_loss_counts_but_not_an_outage_or_reordering() {
        let now = Instant::now();
        let after = |seqs: &mut dyn Iterator<Item = u64>| {
            let mut loss = ProbeLoss::default();
            seqs.for_each(|seq| loss.on_reply(now, seq));
            (loss.percent(now), loss.percent(now + 2 * WINDOW))
        };
        assert_eq!(after(&mut (1..=1001).filter(|seq| seq % 4 != 0)), (25, 0));
        assert_eq!(after(&mut (1..10).chain(500..510)), (0, 0));
        assert_eq!(after(&mut (2..1000).map(|seq| seq ^ 1)), (0, 0));
    }
}
