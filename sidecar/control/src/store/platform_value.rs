//! A value with the platform's revision instead of the registry's.
//!
//! The platform does not say when its revisions start again: it may be restored, and a
//! restarted controller does not see the revisions of deleted objects. The history of a revision
//! therefore counts as ended if no connected gateway has that revision, and either its last sender
//! has gone back itself, or the others have stayed behind for [`PLATFORM_GRACE`].

use super::versioned::{Accepted, Decision, Delivery, Versioned};
use causeway_model::{Incarnation, NodeId, Revision, Version};
use std::time::{Duration, Instant};

/// How long a controller may lag. Its gateway considers it unresponsive after the same time.
pub(crate) const PLATFORM_GRACE: Duration = Duration::from_secs(30);

/// The newest value, and the latest report of each connected gateway.
#[derive(Debug)]
pub(crate) struct PlatformValue<T> {
    held: Versioned<Option<T>>,
    /// In the order of arrival.
    reports: Vec<(Delivery, T)>,
    /// Since when there are reports, and all of them are older than `held`.
    disputed_since: Option<Instant>,
}

impl<T> Default for PlatformValue<T> {
    fn default() -> Self {
        Self { held: Versioned::default(), reports: Vec::new(), disputed_since: None }
    }
}

impl<T: Clone + PartialEq> PlatformValue<T> {
    /// Starts with a saved value.
    pub(crate) fn restore(version: Version, value: T) -> Self {
        Self { held: Versioned::new(version, Some(value)), ..Self::default() }
    }

    pub(crate) fn value(&self) -> Option<&T> {
        self.held.value().as_ref()
    }

    /// The value's revision, if a gateway of `incarnation` sent it.
    pub(crate) fn revision_in(&self, incarnation: Incarnation) -> Option<Revision> {
        self.held.revision_in(incarnation)
    }

    pub(crate) fn is_reported_by(&self, gateway: NodeId) -> bool {
        self.reports.iter().any(|(delivery, _)| delivery.gateway == gateway)
    }

    /// The newest report that matches `is_wanted`.
    pub(crate) fn newest_report(&self, is_wanted: impl Fn(&T) -> bool) -> Option<&(Delivery, T)> {
        let wanted = self.reports.iter().filter(|(_, value)| is_wanted(value));
        wanted.max_by_key(|(delivery, _)| delivery.version.revision)
    }

    /// Whether [`PlatformValue::expire`] will have something to do.
    pub(crate) fn is_disputed(&self) -> bool {
        self.disputed_since.is_some()
    }

    /// Records a gateway's report, and takes it unless it is stale.
    pub(crate) fn offer(&mut self, delivery: Delivery, value: T, now: Instant) -> Decision {
        delivery.version.may_replace(None, delivery.current)?;
        self.reports.retain(|(earlier, _)| earlier.current == delivery.current);
        let was_confirmed = self.is_confirmed();
        self.reports.retain(|(earlier, _)| earlier.gateway != delivery.gateway);
        self.reports.reserve_exact(1);
        self.reports.push((delivery, value));
        if was_confirmed && !self.is_confirmed() {
            self.held.forget_version();
        }
        match self.take_newest(now)? {
            Accepted::Repeated => self.held.check(delivery).map(|()| Accepted::Repeated),
            accepted => Ok(accepted),
        }
    }

    /// Drops the report of a gateway that has been lost `since`. Returns whether the value changed.
    pub(crate) fn withdraw(&mut self, gateway: NodeId, since: Instant) -> bool {
        self.reports.retain(|(delivery, _)| delivery.gateway != gateway);
        self.take_newest(since) == Ok(Accepted::Changed)
    }

    /// Whether all reports have been older than the value for the grace period.
    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        self.disputed_since.is_some_and(|since| now >= since + PLATFORM_GRACE)
    }

    /// Takes an older report once the grace period is over. Returns whether it did.
    pub(crate) fn expire(&mut self, now: Instant) -> bool {
        if !self.is_expired(now) {
            return false;
        }
        self.held.forget_version();
        self.take_newest(now).is_ok()
    }

    fn is_confirmed(&self) -> bool {
        self.reports.iter().any(|(delivery, _)| self.held.check(*delivery).is_ok())
    }

    fn take_newest(&mut self, now: Instant) -> Decision {
        let decision = match self.newest_report(|_| true).cloned() {
            Some((delivery, value)) => self.held.offer(delivery, Some(value)),
            None => Ok(Accepted::Repeated),
        };
        self.disputed_since = decision.is_err().then(|| self.disputed_since.unwrap_or(now));
        decision
    }
}
