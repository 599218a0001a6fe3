//! Decides whether a stale peer's imports are withheld from queries.

use super::PeerImports;
use crate::import::ImportChange;
use causeway_model::StalePolicy;
use std::time::{Duration, Instant};

impl PeerImports {
    pub(super) fn should_withhold(&self, now: Instant) -> bool {
        match self.rules.stale {
            _ if !self.stale => false,
            StalePolicy::ServeLast => false,
            StalePolicy::Fence => true,
            // keep the current state during the hold time after a recovery
            StalePolicy::EjectAfter { .. } if !self.activity.is_unresponsive(now) => self.withheld,
            StalePolicy::EjectAfter { .. } => {
                self.withheld || self.eject_at().is_some_and(|at| at <= now)
            }
        }
    }

    /// When the imports will be withheld if the peer stays unresponsive; `None` if they already
    /// are, or the policy has no time limit.
    pub(super) fn eject_at(&self) -> Option<Instant> {
        let StalePolicy::EjectAfter { seconds } = self.rules.stale else { return None };
        if !self.stale || self.withheld {
            return None;
        }
        let last_seen = self.activity.last_seen()?;
        last_seen.checked_add(Duration::from_secs(seconds.into()))
    }

    /// Re-evaluates withheld imports after a policy change.
    pub(super) fn reevaluate_withheld(&mut self, now: Instant, change: &mut ImportChange) {
        if self.withheld {
            self.withheld = false;
            if self.should_withhold(now) {
                self.withheld = true;
            } else {
                self.mark_all_changed(change);
            }
        }
    }

    pub(super) fn set_withheld(&mut self, withheld: bool, change: &mut ImportChange) {
        self.withheld = withheld;
        self.mark_all_changed(change);
    }

    fn mark_all_changed(&self, change: &mut ImportChange) {
        change.changed.extend(self.retained(None).map(|import| import.name()));
    }
}
