//! The services in use: who uses them, and what is known of each.
//!
//! Each gateway that there is a session with says what it knows; what is published is what follows from all of it.
//!
//! A service that nobody uses any more is kept for a while, so that its next use has an answer even when no gateway has one.

mod merge;

use crate::metrics::ClientMetrics;
use causeway_model::{Locality, NodeId, ServiceName};
use causeway_wire::control::MAX_SUBSCRIPTIONS;
use causeway_wire::view::{MAX_ENDPOINTS, MAX_IDENTITIES, Offer, ServiceView};
use merge::ServiceReports;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;

const LOG_TARGET: &str = "causeway_client::control::views";

/// How long a service that nobody uses is kept.
const IDLE_RETENTION: Duration = Duration::from_secs(3600);
/// The most clusters that may offer one service.
const MAX_OFFERS: usize = 1024;

type CachedService = Option<Arc<ServiceView>>;

/// Every service that is in use or was.
#[derive(Debug)]
pub(super) struct ServiceCache {
    entries: Mutex<ServiceCacheEntries>,
    /// Counts the changes of what is in use.
    version: watch::Sender<u64>,
    metrics: ClientMetrics,
}

#[derive(Debug, Default)]
struct ServiceCacheEntries {
    by_name: BTreeMap<ServiceName, ServiceCacheEntry>,
    /// How many of them have users.
    in_use: usize,
    /// Whether some have something to expire.
    expiring: bool,
}

#[derive(Debug)]
struct ServiceCacheEntry {
    view: watch::Sender<CachedService>,
    reports: ServiceReports,
    users: usize,
    idle_since: Instant,
}

/// What publishing a view did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PublishOutcome {
    /// It was news.
    Changed,
    /// It was known, or nobody uses the service.
    Ignored,
    /// It breaks a limit.
    Refused,
}

impl ServiceCache {
    /// The services that were saved, used by nobody yet.
    pub(super) fn new(saved: Vec<ServiceView>, now: Instant, metrics: ClientMetrics) -> Self {
        let offered = saved.into_iter().filter(|view| is_within_limits(view) && !view.offers.is_empty());
        let entries = offered.take(MAX_SUBSCRIPTIONS).map(|view| {
            let name = view.name.clone();
            let view = Arc::new(view);
            let reports = ServiceReports::from_cache(Arc::clone(&view));
            (
                name,
                ServiceCacheEntry {
                    view: watch::Sender::new(Some(view)),
                    reports,
                    users: 0,
                    idle_since: now,
                },
            )
        });
        let entries = ServiceCacheEntries { by_name: entries.collect(), in_use: 0, expiring: false };
        Self { entries: Mutex::new(entries), version: watch::Sender::new(0), metrics }
    }

    fn lock(&self) -> MutexGuard<'_, ServiceCacheEntries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn notify_changed(&self, in_use: usize) {
        self.metrics.subscriptions.set(i64::try_from(in_use).unwrap_or(i64::MAX));
        self.version.send_modify(|version| *version += 1);
    }

    /// Another user of `name`.
    pub(super) fn subscribe(self: &Arc<Self>, name: &ServiceName) -> ServiceSubscription {
        let mut entries = self.lock();
        if !entries.by_name.contains_key(name)
            && entries.by_name.len() >= MAX_SUBSCRIPTIONS
            && !entries.evict()
        {
            drop(entries);
            self.metrics.subscriptions_refused.inc();
            tracing::warn!(target: LOG_TARGET, service = %name, limit = MAX_SUBSCRIPTIONS, "too many services in use, this one learns nothing");
            return ServiceSubscription::detached(name.clone());
        }
        let entry = entries.by_name.entry(name.clone()).or_insert_with(ServiceCacheEntry::new);
        entry.users += 1;
        let (first, receiver) = (entry.users == 1, entry.view.subscribe());
        if first {
            entries.in_use += 1;
            let in_use = entries.in_use;
            drop(entries);
            self.notify_changed(in_use);
        }
        ServiceSubscription {
            name: name.clone(),
            receiver,
            hold: SubscriptionHold::Attached(Arc::clone(self)),
        }
    }

    fn release(&self, name: &ServiceName) {
        let mut entries = self.lock();
        let Some(entry) = entries.by_name.get_mut(name) else { return };
        entry.users = entry.users.saturating_sub(1);
        if entry.users == 0 {
            entry.idle_since = Instant::now();
            // gateways say nothing of it from here on
            // that nobody offers it may be wrong by its next use, which has to ask again
            let known = entry.view.borrow().clone().filter(|view| !view.offers.is_empty());
            entry.reports = known.map(ServiceReports::from_cache).unwrap_or_default();
            entry.publish();
            entries.in_use = entries.in_use.saturating_sub(1);
            let in_use = entries.in_use;
            drop(entries);
            self.notify_changed(in_use);
        }
    }

    /// Takes what gateway `node` says of a service.
    pub(super) fn publish(&self, node: NodeId, view: ServiceView, now: Instant) -> PublishOutcome {
        if !is_within_limits(&view) {
            return PublishOutcome::Refused;
        }
        let mut entries = self.lock();
        let Some(entry) = entries.by_name.get_mut(&view.name).filter(|entry| entry.users > 0) else {
            return PublishOutcome::Ignored;
        };
        entry.reports.insert(node, Arc::new(view), now);
        let (changed, expires) = (entry.publish(), entry.reports.has_pending_expiry());
        entries.expiring |= expires;
        if changed { PublishOutcome::Changed } else { PublishOutcome::Ignored }
    }

    /// The session with gateway `node` has ended: what others say counts from here on. Whether that is news.
    pub(super) fn remove_gateway(&self, node: NodeId) -> bool {
        let mut changed = false;
        for entry in self.lock().by_name.values_mut() {
            entry.reports.remove_gateway(node);
            changed |= entry.publish();
        }
        changed
    }

    /// Forgets what lost gateways said, where others have said something for a while. Whether that is news.
    pub(super) fn expire(&self, now: Instant) -> bool {
        let (mut entries, mut changed, mut expiring) = (self.lock(), false, false);
        if !entries.expiring {
            return false;
        }
        for entry in entries.by_name.values_mut() {
            if entry.reports.expire(now) {
                changed |= entry.publish();
            }
            expiring |= entry.reports.has_pending_expiry();
        }
        entries.expiring = expiring;
        changed
    }

    /// Whether `name` is in use, or was not long ago.
    pub(super) fn contains(&self, name: &ServiceName) -> bool {
        self.lock().by_name.contains_key(name)
    }

    /// The services in use.
    pub(super) fn in_use(&self) -> Vec<ServiceName> {
        let entries = self.lock();
        entries.by_name.iter().filter(|(_, entry)| entry.users > 0).map(|(name, _)| name.clone()).collect()
    }

    /// Changes whenever [`ServiceCache::in_use`] does.
    pub(super) fn version(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// What is known, to be saved; forgets what nobody has used for an hour.
    pub(super) fn snapshot(&self, now: Instant) -> Vec<ServiceView> {
        let mut entries = self.lock();
        entries.by_name.retain(|_, entry| {
            entry.users > 0 || now.saturating_duration_since(entry.idle_since) < IDLE_RETENTION
        });
        let views = entries.by_name.values().filter_map(|entry| entry.view.borrow().as_deref().cloned());
        views.filter(|view| !view.offers.is_empty()).collect()
    }

    /// How many services something is known of.
    pub(super) fn count_known(&self) -> usize {
        self.lock().by_name.values().filter(|entry| entry.view.borrow().is_some()).count()
    }
}

impl ServiceCacheEntry {
    fn new() -> Self {
        Self {
            view: watch::Sender::new(None),
            reports: ServiceReports::default(),
            users: 0,
            idle_since: Instant::now(),
        }
    }

    /// Publishes what follows from all that was said; whether it is news.
    fn publish(&self) -> bool {
        let merged = self.reports.merged();
        self.view.send_if_modified(|known| {
            let changed = *known != merged;
            if changed {
                *known = merged;
            }
            changed
        })
    }
}

impl ServiceCacheEntries {
    /// Makes room by forgetting the service that has been without users for longest; whether there was one.
    fn evict(&mut self) -> bool {
        let idle = self.by_name.iter().filter(|(_, entry)| entry.users == 0);
        let oldest = idle.min_by_key(|(_, entry)| entry.idle_since).map(|(name, _)| name.clone());
        oldest.is_some_and(|name| self.by_name.remove(&name).is_some())
    }
}

/// Whether a view keeps the limits of the protocol. Its frame was at most 1 MiB, so it is not dangerous, but a sidecar would
/// pay for it at every choice.
fn is_within_limits(view: &ServiceView) -> bool {
    let short = |locality: &Locality| {
        locality.region.len() <= Locality::MAX_LEN && locality.zone.len() <= Locality::MAX_LEN
    };
    let offer = |offer: &Offer| {
        offer.endpoints.len() <= MAX_ENDPOINTS
            && offer.identities.len() <= MAX_IDENTITIES
            && short(&offer.cluster.locality)
            && offer.endpoints.iter().all(|endpoint| short(&endpoint.locality))
    };
    view.offers.len() <= MAX_OFFERS && view.offers.iter().all(offer)
}

/// A service in use, for as long as this lives.
#[derive(Debug)]
pub struct ServiceSubscription {
    name: ServiceName,
    receiver: watch::Receiver<CachedService>,
    hold: SubscriptionHold,
}

#[derive(Debug)]
enum SubscriptionHold {
    /// Counts as a user.
    Attached(Arc<ServiceCache>),
    /// There were too many: the sender that never sends.
    Detached { _sender: watch::Sender<CachedService> },
}

impl ServiceSubscription {
    fn detached(name: ServiceName) -> Self {
        let (sender, receiver) = watch::channel(None);
        Self { name, receiver, hold: SubscriptionHold::Detached { _sender: sender } }
    }

    /// The service.
    pub fn name(&self) -> &ServiceName {
        &self.name
    }

    /// What is known of the service; `None` until a gateway has answered, if nothing was saved.
    pub fn current(&self) -> Option<Arc<ServiceView>> {
        self.receiver.borrow().clone()
    }

    /// Resolves when [`ServiceSubscription::current`] is another than at the last call. Cancel
    /// safe.
    pub async fn changed(&mut self) {
        if self.receiver.changed().await.is_err() {
            // the sender lives as long as this does: there is nothing to come
            std::future::pending::<()>().await;
        }
    }

    /// A receiver of the same values, for a select over several. It does not keep the service in use.
    pub fn receiver(&self) -> watch::Receiver<Option<Arc<ServiceView>>> {
        self.receiver.clone()
    }
}

impl Drop for ServiceSubscription {
    fn drop(&mut self) {
        if let SubscriptionHold::Attached(views) = &self.hold {
            views.release(&self.name);
        }
    }
}

#[cfg(test)]
mod tests;
