//! Keeps taps active on the cluster's sidecars while operators poll them.

use causeway_wire::telemetry::{MAX_TAPS, TAP_LEASE, TapFilter};
use std::time::{Duration, Instant};

/// How often a polled tap is sent again.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

/// The taps that this gateway started, and when each was last sent.
#[derive(Default)]
pub(super) struct ActiveTaps(Vec<(TapFilter, Instant)>);

/// The gateway already has [`MAX_TAPS`] taps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{MAX_TAPS} different taps are active: stop one and wait {} s", TAP_LEASE.as_secs())]
pub struct TooManyTaps;

impl ActiveTaps {
    /// Returns whether `filter` must be sent now.
    pub(super) fn renew(&mut self, now: Instant, filter: &TapFilter) -> Result<bool, TooManyTaps> {
        self.0.retain(|(_, sent)| now < *sent + TAP_LEASE);
        let has_room = self.0.len() < MAX_TAPS;
        match self.0.iter_mut().find(|(active, _)| active == filter) {
            Some((_, sent)) if now < *sent + RENEWAL_INTERVAL => return Ok(false),
            Some((_, sent)) => *sent = now,
            None if has_room => self.0.push((filter.clone(), now)),
            None => return Err(TooManyTaps),
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taps_are_renewed_before_their_lease_ends_and_limited_in_number() {
        let mut taps = ActiveTaps::default();
        let start = Instant::now();
        let filter = |n: usize| TapFilter { min_duration_us: n as u64, ..TapFilter::default() };
        (0..MAX_TAPS).for_each(|n| assert_eq!(taps.renew(start, &filter(n)), Ok(true)));
        assert_eq!(taps.renew(start, &filter(0)), Ok(false));
        assert_eq!(taps.renew(start, &filter(99)), Err(TooManyTaps));
        assert_eq!(taps.renew(start + TAP_LEASE / 2, &filter(0)), Ok(true));
        assert_eq!(taps.renew(start + TAP_LEASE, &filter(99)), Ok(true));
    }
}
