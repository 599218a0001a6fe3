//! A token bucket that can go into debt. No I/O.
//!
//! The cost of a message is only known after reading it, so it is charged afterwards and reading
//! pauses until the debt is paid. QUIC flow control then slows the sender and no message is lost.

use std::time::{Duration, Instant};

/// Gains one token per `interval`, up to `burst`. Uses the generic cell rate algorithm (ITU-T
/// I.371), which needs no timer.
#[derive(Clone, Debug)]
pub struct DebtBucket {
    interval: Duration,
    depth: Duration,
    /// When the bucket is full again.
    full_at: Option<Instant>,
}

impl DebtBucket {
    /// Creates a full bucket.
    pub fn new(interval: Duration, burst: u32) -> Self {
        Self { interval, depth: interval.saturating_mul(burst), full_at: None }
    }

    /// Takes `cost` tokens, going into debt if necessary.
    pub fn charge(&mut self, now: Instant, cost: u32) {
        self.full_at = self.full_at_after(now, cost);
    }

    /// Takes one token, or returns when one will be available.
    pub fn try_take(&mut self, now: Instant) -> Result<(), Instant> {
        let full_at_after = self.full_at_after(now, 1);
        match full_at_after.and_then(|full| full.checked_sub(self.depth)).filter(|due| *due > now) {
            Some(due) => Err(due),
            None => {
                self.full_at = full_at_after;
                Ok(())
            }
        }
    }

    /// When the debt will be paid, or `None` if there is none.
    pub(crate) fn debt_until(&self, now: Instant) -> Option<Instant> {
        self.full_at?.checked_sub(self.depth).filter(|paid| *paid > now)
    }

    fn full_at_after(&self, now: Instant, cost: u32) -> Option<Instant> {
        let from = self.full_at.map_or(now, |full| full.max(now));
        // Overflow would mean a debt that is never paid. No message costs that much.
        from.checked_add(self.interval.saturating_mul(cost)).or(self.full_at)
    }
}

/// When all `buckets` are out of debt, or `None` if they already are.
pub fn latest_debt<const N: usize>(buckets: [&DebtBucket; N], now: Instant) -> Option<Instant> {
    buckets.into_iter().filter_map(|bucket| bucket.debt_until(now)).max()
}

/// The cost of a message with `count` entries: one token, plus one for every `per_unit` entries.
pub fn units(count: usize, per_unit: usize) -> u32 {
    u32::try_from(count / per_unit).unwrap_or(u32::MAX).saturating_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_bucket_allows_a_burst_and_then_one_per_period() {
        let start = Instant::now();
        let mut bucket = DebtBucket::new(10 * MS, 5);
        let passed = |bucket: &mut DebtBucket, now| {
            (0..100).take_while(|_| bucket.try_take(now).is_ok()).count()
        };
        assert_eq!(passed(&mut bucket, start), 5);
        assert_eq!(bucket.try_take(start), Err(start + 10 * MS));
        assert_eq!(passed(&mut bucket, start + 25 * MS), 2);
        assert_eq!(bucket.try_take(start + 25 * MS), Err(start + 30 * MS));
        assert_eq!(passed(&mut bucket, start + 1000 * MS), 5, "it does not fill beyond its burst");
    }

    #[test]
    fn charges_beyond_the_burst_become_debt() {
        let start = Instant::now();
        let mut bucket = DebtBucket::new(10 * MS, 5);
        bucket.charge(start, 5);
        assert_eq!(bucket.debt_until(start), None);
        bucket.charge(start, 3);
        assert_eq!(bucket.debt_until(start), Some(start + 30 * MS));
        assert_eq!(bucket.debt_until(start + 29 * MS), Some(start + 30 * MS));
        assert_eq!(bucket.debt_until(start + 30 * MS), None);
        bucket.charge(start + 30 * MS, 1);
        assert_eq!(bucket.debt_until(start + 30 * MS), Some(start + 40 * MS));
    }

    #[test]
    fn extreme_costs_do_not_overflow() {
        let start = Instant::now();
        let mut bucket = DebtBucket::new(Duration::MAX, u32::MAX);
        bucket.charge(start, u32::MAX);
        assert_eq!(bucket.debt_until(start), None);
        assert_eq!(bucket.try_take(start), Ok(()));
    }
}
