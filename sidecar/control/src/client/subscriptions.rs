//! Service subscriptions: merges the views that gateways report and passes them to subscribers.
//!
//! A service without subscribers stays cached for a while, so it can be used again even if no
//! gateway is reachable.

use crate::metrics::ClientMetrics;
use crate::sync::send_if_changed;
use causeway_model::{ClusterId, Locality, NodeId, ServiceName};
use causeway_wire::control::MAX_SUBSCRIPTIONS;
use causeway_wire::view::{MAX_ENDPOINTS, MAX_IDENTITIES, Offer, OfferScope, ServiceView};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a service without subscribers stays cached.
const IDLE_RETENTION: Duration = Duration::from_secs(3600);
/// Maximum number of clusters that offer one service.
const MAX_OFFERS: usize = 1024;
/// How long a lost gateway's report overrides a report without healthy endpoints. A restarted
/// gateway relearns endpoints within seconds.
const LOST_GATEWAY_GRACE: Duration = Duration::from_secs(5);

type CachedService = Option<Arc<ServiceView>>;

/// All subscribed and recently used services.
#[derive(Debug)]
pub(super) struct ServiceCache {
    entries: Mutex<ServiceCacheEntries>,
    /// Incremented when the set of subscribed services changes.
    version: watch::Sender<u64>,
    metrics: ClientMetrics,
}

#[derive(Debug, Default)]
struct ServiceCacheEntries {
    by_name: BTreeMap<ServiceName, ServiceCacheEntry>,
    /// Number of entries with subscribers.
    in_use: usize,
    /// Number of subscriptions that have ended.
    releases: u64,
    /// Whether any entry has a report that will expire.
    expiring: bool,
}

#[derive(Debug)]
struct ServiceCacheEntry {
    view: watch::Sender<CachedService>,
    /// The part of it that the local name leads to.
    local_view: watch::Sender<CachedService>,
    reports: ServiceReports,
    users: usize,
    idle_since: Instant,
    /// The number of the release that last left it without subscribers.
    last_release: u64,
}

/// The number of releases when a session last sent its subscriptions.
#[derive(Debug, Default)]
pub(super) struct SubscriptionCursor(Option<u64>);

/// The result of publishing a service view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PublishOutcome {
    /// The merged view changed.
    Changed,
    /// Nothing changed, or the service has no subscribers.
    Ignored,
    /// The view exceeds a limit.
    Refused,
}

impl ServiceCache {
    /// Creates a cache from saved services, without subscribers.
    pub(super) fn new(saved: Vec<ServiceView>, now: Instant, metrics: ClientMetrics) -> Self {
        let offered = saved.into_iter().filter(|view| is_within_limits(view) && is_offered(view));
        let entries = offered.take(MAX_SUBSCRIPTIONS).map(|view| {
            let name = view.name.clone();
            let view = Arc::new(view);
            let reports = ServiceReports::from_cache(Arc::clone(&view));
            (
                name,
                ServiceCacheEntry {
                    local_view: watch::Sender::new(Some(for_local_name(&view))),
                    view: watch::Sender::new(Some(view)),
                    reports,
                    users: 0,
                    idle_since: now,
                    last_release: 0,
                },
            )
        });
        let entries = ServiceCacheEntries { by_name: entries.collect(), ..Default::default() };
        Self { entries: Mutex::new(entries), version: watch::Sender::new(0), metrics }
    }

    fn notify_changed(&self, in_use: usize) {
        self.metrics.subscriptions.set(i64::try_from(in_use).unwrap_or(i64::MAX));
        self.version.send_modify(|version| *version += 1);
    }

    /// Adds a subscriber to `name`.
    pub(super) fn subscribe(self: &Arc<Self>, name: &ServiceName) -> ServiceSubscription {
        let mut entries = self.entries.lock();
        if !entries.by_name.contains_key(name)
            && entries.by_name.len() >= MAX_SUBSCRIPTIONS
            && !entries.evict()
        {
            drop(entries);
            self.metrics.subscriptions_refused.inc();
            tracing::warn!(
                service = %name, limit = MAX_SUBSCRIPTIONS,
                "too many services in use, this one will receive no updates"
            );
            return ServiceSubscription::detached(name.clone());
        }
        let entry = entries.by_name.entry(name.clone()).or_insert_with(ServiceCacheEntry::new);
        entry.users += 1;
        let first = entry.users == 1;
        let receiver = entry.local_view.subscribe();
        let all_offers = entry.view.subscribe();
        if first {
            entries.in_use += 1;
            let in_use = entries.in_use;
            drop(entries);
            self.notify_changed(in_use);
        }
        ServiceSubscription {
            name: name.clone(),
            receiver,
            all_offers,
            hold: SubscriptionHold::Attached(Arc::clone(self)),
        }
    }

    fn release(&self, name: &ServiceName) {
        let mut entries = self.entries.lock();
        entries.releases += 1;
        let release = entries.releases;
        let Some(entry) = entries.by_name.get_mut(name) else { return };
        entry.users = entry.users.saturating_sub(1);
        if entry.users == 0 {
            entry.idle_since = Instant::now();
            entry.last_release = release;
            let known = entry.view.borrow().clone().filter(|view| is_offered(view));
            entry.reports = known.map(ServiceReports::from_cache).unwrap_or_default();
            entry.publish();
            entries.in_use = entries.in_use.saturating_sub(1);
            let in_use = entries.in_use;
            drop(entries);
            self.notify_changed(in_use);
        }
    }

    /// Applies a service view from gateway `node`.
    pub(super) fn publish(&self, node: NodeId, view: ServiceView, now: Instant) -> PublishOutcome {
        if !is_within_limits(&view) {
            return PublishOutcome::Refused;
        }
        let mut entries = self.entries.lock();
        let Some(entry) = entries.by_name.get_mut(&view.name).filter(|entry| entry.users > 0)
        else {
            return PublishOutcome::Ignored;
        };
        entry.reports.insert(node, Arc::new(view), now);
        let changed = entry.publish();
        let expires = entry.reports.has_pending_expiry();
        entries.expiring |= expires;
        if changed { PublishOutcome::Changed } else { PublishOutcome::Ignored }
    }

    /// Handles the end of the session with `node`. Returns whether any merged view changed.
    pub(super) fn remove_gateway(&self, node: NodeId) -> bool {
        let mut changed = false;
        for entry in self.entries.lock().by_name.values_mut() {
            entry.reports.remove_gateway(node);
            changed |= entry.publish();
        }
        changed
    }

    /// Drops expired reports from lost gateways. Returns whether any merged view changed.
    pub(super) fn expire(&self, now: Instant) -> bool {
        let mut entries = self.entries.lock();
        let mut changed = false;
        let mut expiring = false;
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

    /// Drops the services without subscribers.
    pub(super) fn forget_idle(&self) {
        self.entries.lock().by_name.retain(|_, entry| entry.users > 0);
    }

    /// Whether `name` is subscribed or was used recently.
    pub(super) fn contains(&self, name: &ServiceName) -> bool {
        self.entries.lock().by_name.contains_key(name)
    }

    /// The lists of services to send to a gateway, in order. The last has all that have
    /// subscribers.
    ///
    /// A service that had no subscribers for a moment since the previous list has missed updates.
    /// It is left out of a first list, so that the gateway sends it again.
    pub(super) fn lists(&self, cursor: &mut SubscriptionCursor) -> Vec<Vec<ServiceName>> {
        let entries = self.entries.lock();
        let previous = cursor.0.replace(entries.releases).unwrap_or(u64::MAX);
        let in_use = entries.by_name.iter().filter(|(_, entry)| entry.users > 0);
        let all: Vec<_> = in_use.clone().map(|(name, _)| name.clone()).collect();
        if in_use.clone().all(|(_, entry)| entry.last_release <= previous) {
            return vec![all];
        }
        let uninterrupted = in_use.filter(|(_, entry)| entry.last_release <= previous);
        vec![uninterrupted.map(|(name, _)| name.clone()).collect(), all]
    }

    /// Changes whenever the set of services with subscribers does.
    pub(super) fn version(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Returns the services to save, and evicts those unused for an hour.
    pub(super) fn snapshot(&self, now: Instant) -> Vec<ServiceView> {
        let mut entries = self.entries.lock();
        entries.by_name.retain(|_, entry| {
            entry.users > 0 || now.saturating_duration_since(entry.idle_since) < IDLE_RETENTION
        });
        let views =
            entries.by_name.values().filter_map(|entry| entry.view.borrow().as_deref().cloned());
        views.filter(is_offered).collect()
    }

    /// Number of services with cached data.
    pub(super) fn count_known(&self) -> usize {
        self.entries.lock().by_name.values().filter(|entry| entry.view.borrow().is_some()).count()
    }
}

impl ServiceCacheEntry {
    fn new() -> Self {
        Self {
            view: watch::Sender::new(None),
            local_view: watch::Sender::new(None),
            reports: ServiceReports::default(),
            users: 0,
            idle_since: Instant::now(),
            last_release: 0,
        }
    }

    /// Publishes the merged view. Returns whether it changed.
    fn publish(&self) -> bool {
        let merged = self.reports.merged();
        send_if_changed(&self.local_view, merged.as_ref().map(for_local_name));
        send_if_changed(&self.view, merged)
    }
}

impl ServiceCacheEntries {
    /// Evicts an unknown name, or else the service that has been unused the longest. Returns
    /// whether there was one.
    fn evict(&mut self) -> bool {
        let idle = self.by_name.iter().filter(|(_, entry)| entry.users == 0);
        let oldest = idle
            .min_by_key(|(_, entry)| (entry.view.borrow().is_some(), entry.idle_since))
            .map(|(name, _)| name.clone());
        oldest.is_some_and(|name| self.by_name.remove(&name).is_some())
    }
}

#[derive(Clone, Debug)]
struct ServiceReport {
    /// The sender, or [`NodeId::ANY`] for cached data.
    gateway: NodeId,
    /// The sender's session has ended.
    lost: bool,
    view: Arc<ServiceView>,
}

/// The reports about one service, from each connected gateway and from the last lost one.
///
/// The latest report is not always the best: a gateway that has just restarted or lost its links
/// has less data than the others.
#[derive(Clone, Debug, Default)]
struct ServiceReports {
    /// Oldest first.
    reports: Vec<ServiceReport>,
    /// When a report newer than the lost gateway's first arrived.
    replaced_since: Option<Instant>,
}

impl ServiceReports {
    /// Starts with cached data, which the first report replaces.
    fn from_cache(view: Arc<ServiceView>) -> Self {
        let report = ServiceReport { gateway: NodeId::ANY, lost: true, view };
        Self { reports: vec![report], replaced_since: None }
    }

    /// Records a report from a connected gateway.
    fn insert(&mut self, gateway: NodeId, view: Arc<ServiceView>, now: Instant) {
        self.reports.retain(|report| {
            report.gateway != NodeId::ANY && (report.lost || report.gateway != gateway)
        });
        if self.has_lost_report() {
            self.replaced_since.get_or_insert(now);
        }
        self.reports.push(ServiceReport { gateway, lost: false, view });
    }

    /// Handles the end of a session. Its report is dropped if another gateway has sent one.
    fn remove_gateway(&mut self, gateway: NodeId) {
        let others = self.reports.iter().any(|report| !report.lost && report.gateway != gateway);
        if others {
            self.reports.retain(|report| report.lost || report.gateway != gateway);
            return;
        }
        if self.reports.iter().any(|report| !report.lost) {
            // reports from gateways lost earlier are older still
            self.reports.retain(|report| !report.lost);
            self.replaced_since = None;
        }
        self.reports.iter_mut().for_each(|report| report.lost = true);
    }

    /// Drops a lost gateway's report after the grace period. Returns whether it did.
    fn expire(&mut self, now: Instant) -> bool {
        let due = self
            .replaced_since
            .is_some_and(|since| now.saturating_duration_since(since) >= LOST_GATEWAY_GRACE);
        if due {
            self.reports.retain(|report| !report.lost);
            self.replaced_since = None;
        }
        due
    }

    /// Whether [`expire`](Self::expire) has something left to drop.
    fn has_pending_expiry(&self) -> bool {
        self.replaced_since.is_some()
    }

    fn has_lost_report(&self) -> bool {
        self.reports.iter().any(|report| report.lost)
    }

    /// The best offer of each cluster, in the order of the longest report. `None` without reports.
    fn merged(&self) -> Option<Arc<ServiceView>> {
        let longest = self.reports.iter().max_by_key(|report| report.view.offers.len())?;
        if self.reports.len() == 1 {
            return Some(Arc::clone(&longest.view));
        }
        let mut offers: Vec<Offer> = Vec::with_capacity(longest.view.offers.len());
        let others = self.reports.iter().flat_map(|report| &report.view.offers);
        for offer in longest.view.offers.iter().chain(others) {
            let cluster = offer.cluster.id;
            if offers.iter().all(|known| known.cluster.id != cluster) {
                offers.extend(self.best(cluster).cloned());
            }
        }
        Some(Arc::new(ServiceView { name: longest.view.name.clone(), offers }))
    }

    /// The best offer of `cluster`; the latest wins ties. A lost gateway's offer is used only if no
    /// live one has a healthy endpoint, and no policy is the reason.
    fn best(&self, cluster: ClusterId) -> Option<&Offer> {
        let best = |lost: bool| {
            let reports = self.reports.iter().filter(|report| report.lost == lost);
            let offers = reports.flat_map(|report| &report.view.offers);
            offers.filter(|offer| offer.cluster.id == cluster).max_by_key(|offer| {
                let link = (offer.stale_for.is_none(), !offer.listing.is_unreachable);
                (link, offer.healthy > 0, offer.endpoints.len())
            })
        };
        let live = best(false);
        let lost = best(true);
        match (live, lost) {
            (Some(live), _) if live.listing.is_denied => Some(live),
            (Some(live), Some(lost)) if live.healthy == 0 && lost.healthy > 0 => Some(lost),
            (live, lost) => live.or(lost),
        }
    }
}

fn for_local_name(view: &Arc<ServiceView>) -> Arc<ServiceView> {
    let is_covered = |offer: &Offer| offer.scope != OfferScope::ClustersetName;
    let mut local = Arc::clone(view);
    if !view.offers.iter().all(is_covered) {
        Arc::make_mut(&mut local).offers.retain(is_covered);
    }
    local
}

/// Whether a view has any port. Only such a view stays cached without updates, because an outdated
/// one without ports would hide a service that has appeared since.
fn is_offered(view: &ServiceView) -> bool {
    view.offers.iter().any(|offer| !offer.ports.is_empty())
}

/// Whether a view is within the protocol limits. The 1 MiB frame limit already bounds memory, but
/// an oversized view would slow down every endpoint selection.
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

/// A subscription to a service. Dropping it unsubscribes.
#[derive(Debug)]
pub struct ServiceSubscription {
    name: ServiceName,
    receiver: watch::Receiver<CachedService>,
    all_offers: watch::Receiver<CachedService>,
    hold: SubscriptionHold,
}

#[derive(Debug)]
enum SubscriptionHold {
    /// Counts as a subscriber.
    Attached(Arc<ServiceCache>),
    /// Over the subscription limit. The sender never sends.
    Detached { _sender: watch::Sender<CachedService> },
}

impl ServiceSubscription {
    fn detached(name: ServiceName) -> Self {
        let (sender, receiver) = watch::channel(None);
        Self {
            name,
            all_offers: receiver.clone(),
            receiver,
            hold: SubscriptionHold::Detached { _sender: sender },
        }
    }

    /// The current view of the service. `None` until a gateway responds, unless it was cached.
    pub fn current(&self) -> Option<Arc<ServiceView>> {
        self.receiver.borrow().clone()
    }

    /// Resolves when [`ServiceSubscription::current`] has changed since the last call. Cancel safe.
    pub async fn changed(&mut self) {
        if self.receiver.changed().await.is_err() {
            // unreachable in practice: the sender outlives the subscription
            std::future::pending::<()>().await;
        }
    }

    /// A receiver of the same values, for selecting over several services. It does not keep the
    /// subscription alive.
    pub fn receiver(&self) -> watch::Receiver<Option<Arc<ServiceView>>> {
        self.receiver.clone()
    }

    /// The same with the offers that the service's local name does not lead to.
    pub fn all_offers(&self) -> watch::Receiver<Option<Arc<ServiceView>>> {
        self.all_offers.clone()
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
