//! The configuration that a platform's controller assigned to this ingress.

use causeway_model::ingress::{self, IngressEntries, MAX_TOTAL_BYTES};
use causeway_wire::control::IngressUpdate;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Controllers confirm their revision every 10 s. After this long without that, an older one is
/// accepted, because the platform may have been restored from a backup.
const REVISION_TTL: Duration = Duration::from_secs(30);

/// The newest entries from any gateway.
#[derive(Default)]
pub(super) struct IngressCache {
    pub(super) current: watch::Sender<Option<Arc<IngressEntries>>>,
    revision: Mutex<Option<(u64, Instant)>>,
}

impl IngressCache {
    /// Applies `update` to the `entries` of its session. False if they exceed the limit.
    pub(super) fn update(
        &self,
        entries: &mut IngressEntries,
        update: IngressUpdate,
        now: Instant,
    ) -> bool {
        ingress::apply(entries, update.changes);
        // during a change, old and new entries add up
        if ingress::total_size(entries) > 2 * MAX_TOTAL_BYTES {
            return false;
        }
        let mut known = self.revision.lock();
        let is_current =
            |new: &u64| known.is_none_or(|(old, at)| *new >= old || now > at + REVISION_TTL);
        let Some(revision) = update.revision.filter(is_current) else { return true };
        *known = Some((revision, now));
        let same = self.current.borrow().clone().filter(|current| **current == *entries);
        match same {
            // the sessions share the texts
            Some(same) => entries.clone_from(&same),
            None => drop(self.current.send_replace(Some(Arc::new(entries.clone())))),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_changes_and_lagging_gateways_have_no_effect() {
        let (cache, start) = (IngressCache::default(), Instant::now());
        let mut sessions = [IngressEntries::new(), IngressEntries::new()];
        for (session, revision, seconds, sent, used) in [
            (0, Some(5), 0, "a", "a"),
            (0, None, 0, "b", "a"),
            (1, Some(4), 29, "c", "a"),
            (1, Some(4), 31, "d", "d"),
            (0, Some(6), 31, "e", "e"),
        ] {
            let update =
                IngressUpdate { revision, changes: [("key".into(), Some(sent.into()))].into() };
            assert!(cache.update(
                &mut sessions[session],
                update,
                start + Duration::from_secs(seconds)
            ));
            assert_eq!(&*cache.current.borrow().as_ref().unwrap()["key"], used);
        }
    }
}
