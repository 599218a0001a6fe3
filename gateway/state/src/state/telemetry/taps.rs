//! Keeps taps active on the cluster's sidecars while operators poll them.

use causeway_wire::telemetry::{MAX_TAPS, TAP_LEASE, TapFilter};
use std::time::{Duration, Instant};

/// How often a polled tap is sent again.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

/// The taps that credentials with limited namespaces leave free.
const RESERVED_TAPS: usize = 2;

/// The namespaces of a limited credential; `None` for the others.
pub type TapOwner = Option<Vec<String>>;

struct ActiveTap {
    filter: TapFilter,
    owner: TapOwner,
    sent: Instant,
}

/// The taps that this gateway started.
#[derive(Default)]
pub(super) struct ActiveTaps(Vec<ActiveTap>);

/// The gateway has no room for another tap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooManyTaps {
    /// It has [`MAX_TAPS`] taps.
    #[error(
        "{MAX_TAPS} different taps are active: stop one, and try again when it has expired after \
         {} s",
        TAP_LEASE.as_secs()
    )]
    Total,
    /// The namespaces of the credential have used their share.
    #[error(
        "your namespaces have used their share of the {MAX_TAPS} taps: stop one, and try again \
         when it has expired after {} s",
        TAP_LEASE.as_secs()
    )]
    Share,
}

impl ActiveTaps {
    /// Returns whether `filter` must be sent now.
    pub(super) fn renew(
        &mut self,
        now: Instant,
        filter: &TapFilter,
        owner: TapOwner,
    ) -> Result<bool, TooManyTaps> {
        self.0.retain(|tap| now < tap.sent + TAP_LEASE);
        if let Some(tap) = self.0.iter_mut().find(|tap| tap.filter == *filter) {
            let is_due = now >= tap.sent + RENEWAL_INTERVAL;
            if is_due {
                tap.sent = now;
            }
            return Ok(is_due);
        }
        self.check_room(&owner)?;
        self.0.push(ActiveTap { filter: filter.clone(), owner, sent: now });
        Ok(true)
    }

    /// A limited credential gets half of what the others leave.
    fn check_room(&self, owner: &TapOwner) -> Result<(), TooManyTaps> {
        if self.0.len() >= MAX_TAPS {
            return Err(TooManyTaps::Total);
        }
        let own = self.0.iter().filter(|tap| tap.owner == *owner).count();
        let left = (MAX_TAPS - RESERVED_TAPS).saturating_sub(self.0.len() - own);
        if owner.is_some() && own >= left.div_ceil(2) {
            return Err(TooManyTaps::Share);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(n: usize) -> TapFilter {
        TapFilter { min_duration_us: n as u64, ..TapFilter::default() }
    }

    #[test]
    fn taps_are_renewed_before_their_lease_ends_and_limited_in_number() {
        let mut taps = ActiveTaps::default();
        let start = Instant::now();
        (0..MAX_TAPS).for_each(|n| assert_eq!(taps.renew(start, &filter(n), None), Ok(true)));
        assert_eq!(taps.renew(start, &filter(0), None), Ok(false));
        assert_eq!(taps.renew(start, &filter(99), None), Err(TooManyTaps::Total));
        assert_eq!(taps.renew(start + TAP_LEASE / 2, &filter(0), None), Ok(true));
        assert_eq!(taps.renew(start + TAP_LEASE, &filter(99), None), Ok(true));
    }

    #[test]
    fn teams_leave_taps_for_each_other_and_for_the_platform() {
        let mut taps = ActiveTaps::default();
        let now = Instant::now();
        let mut filters = (0..).map(filter);
        let started = [Some("a"), Some("b"), Some("c"), Some("d"), None].map(|team| {
            let owner = team.map(|team| vec![team.to_owned()]);
            filters.by_ref().take_while(|one| taps.renew(now, one, owner.clone()).is_ok()).count()
        });
        assert_eq!(started, [7, 4, 2, 1, 2]);
    }
}
