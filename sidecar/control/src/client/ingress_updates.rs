//! The configuration that a platform's controller assigned to this ingress.

use causeway_model::ingress::{self, IngressEntries, MAX_TOTAL_BYTES};
use causeway_model::{Revision, ServiceName};
use causeway_wire::control::{BackendAccess, IngressUpdate, MAX_SUBSCRIPTIONS, ServiceAccess};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Controllers confirm their revision every 10 s. After this long without that, an older one is
/// accepted, because the platform may have been restored from a backup.
const REVISION_TTL: Duration = Duration::from_secs(30);

/// The access policies of each backend, with their revision.
pub type BackendPolicies = BTreeMap<ServiceName, (Revision, ServiceAccess)>;

/// The newest entries and policies from any gateway.
#[derive(Default)]
pub(super) struct IngressCache {
    pub(super) current: watch::Sender<Option<Arc<IngressEntries>>>,
    pub(super) policies: watch::Sender<BackendPolicies>,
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
        let same = self.current.borrow().clone();
        let same = same.filter(|current| ingress::changes(current, entries).next().is_none());
        match same {
            // the sessions share the texts
            Some(same) => entries.clone_from(&same),
            None => drop(self.current.send_replace(Some(Arc::new(entries.clone())))),
        }
        true
    }

    /// Those of a removed backend stay until there is no room, because it may have open requests.
    pub(super) fn update_policies(&self, BackendAccess { revision, access }: BackendAccess) {
        let entries = self.current.borrow().clone().unwrap_or_default();
        self.policies.send_if_modified(|all| {
            if let Some(known) = all.get_mut(&access.service) {
                let has_changed = revision >= known.0 && access != known.1;
                if revision >= known.0 {
                    *known = (revision, access);
                }
                return has_changed;
            }
            if all.len() >= 2 * MAX_SUBSCRIPTIONS {
                let used: BTreeSet<_> = ingress::backend_services(&entries).collect();
                all.retain(|service, _| used.contains(service));
            }
            if all.len() < 2 * MAX_SUBSCRIPTIONS {
                all.insert(access.service.clone(), (revision, access));
            }
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_changes_and_lagging_gateways_have_no_effect() {
        let cache = IngressCache::default();
        let start = Instant::now();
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

    #[test]
    fn a_lagging_gateway_cannot_restore_older_policies() {
        let cache = IngressCache::default();
        let service = "a.b".parse::<ServiceName>().unwrap();
        for (revision, sent, used) in [(5, "a", "a"), (7, "a", "a"), (6, "b", "a"), (8, "c", "c")] {
            let access = ServiceAccess {
                service: service.clone(),
                policies: Vec::new(),
                clusters: vec![("a.mesh".parse().unwrap(), sent.parse().unwrap())],
                selections: Vec::new(),
            };
            cache.update_policies(BackendAccess { revision: Revision(revision), access });
            assert_eq!(cache.policies.borrow()[&service].1.clusters[0].1.to_string(), used);
        }
    }
}
