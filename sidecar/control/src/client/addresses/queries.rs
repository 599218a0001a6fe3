//! The watched addresses and their answers.

use crate::client::decision_log::log_decision;
use crate::client::subscriptions::{ServiceCache, ServiceSubscription};
use crate::store::{Delivery, PlatformValue};
use crate::sync::send_if_changed;
use causeway_model::{NodeId, ServiceName};
use causeway_wire::addresses::{
    AddressAnswer, AddressIs, AddressQuery, MAX_ADDED_QUERIES, MAX_ADDRESS_QUERIES, WatchAddresses,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long an unused query stays if its address belongs to nothing in the mesh.
const UNOWNED_RETENTION: Duration = Duration::from_secs(600);

/// The latest answer to a query; `None` until a gateway has sent one.
pub type AddressWatch = watch::Receiver<Option<Arc<AddressAnswer>>>;

#[derive(Debug)]
struct CachedQuery {
    query: AddressQuery,
    answers: PlatformValue<Arc<AddressAnswer>>,
    best: watch::Sender<Option<Arc<AddressAnswer>>>,
    /// Keeps the service that it leads to up to date between connections.
    subscription: Option<ServiceSubscription>,
    used_at: Instant,
    /// Its address accepted a connection but stayed vacant, so it belongs to no service.
    is_host: bool,
}

impl CachedQuery {
    /// The newest answer, except that connected gateways decide whether an endpoint runs. That
    /// is liveness, which has no revision.
    fn best_answer(&self) -> Option<&Arc<AddressAnswer>> {
        let is_running = |answer: &Arc<AddressAnswer>| {
            matches!(**answer, AddressAnswer::Instance { endpoint: Some(_), .. })
        };
        let held = self.answers.value()?;
        // A gateway that has just started knows the instances before it knows their sidecars.
        let mut report = self.answers.newest_report(is_running);
        if report.is_none() && is_running(held) {
            report = self
                .answers
                .newest_report(|answer| matches!(**answer, AddressAnswer::Instance { .. }));
        }
        Some(report.map_or(held, |(_, answer)| answer))
    }

    fn publish(&mut self, services: &Arc<ServiceCache>) {
        let best = self.best_answer().cloned();
        self.subscription = best.as_deref().and_then(service).map(|name| services.subscribe(name));
        self.is_host &= best.as_deref() == Some(&AddressAnswer::Outside);
        send_if_changed(&self.best, best);
    }

    fn is_unowned(&self) -> bool {
        match self.best.borrow().as_deref() {
            None | Some(AddressAnswer::Outside) => true,
            Some(AddressAnswer::Caller(caller)) => caller.addresses.is_empty(),
            Some(AddressAnswer::Service { .. } | AddressAnswer::Instance { .. }) => false,
        }
    }
}

/// The service whose endpoints or routes are needed to use `answer`.
fn service(answer: &AddressAnswer) -> Option<&ServiceName> {
    match answer {
        AddressAnswer::Service { name, .. } => Some(name),
        AddressAnswer::Instance { target, .. } => target.has_routes.then_some(&target.service),
        AddressAnswer::Outside | AddressAnswer::Caller(_) => None,
    }
}

/// All queries, by ID.
#[derive(Debug, Default)]
pub(super) struct AddressQueries {
    by_id: BTreeMap<u64, CachedQuery>,
    ids: HashMap<AddressQuery, u64>,
    last_id: u64,
    /// Whether any answer may be waiting for the end of its grace period.
    has_disputes: bool,
}

impl AddressQueries {
    pub(super) fn find(&mut self, query: &AddressQuery, now: Instant) -> Option<AddressWatch> {
        let cached = self.by_id.get_mut(self.ids.get(query)?)?;
        cached.used_at = now;
        Some(cached.best.subscribe())
    }

    /// Records that the vacant address of `query` is outside the mesh.
    pub(super) fn mark_host(&mut self, query: &AddressQuery) {
        if let Some(cached) = self.ids.get(query).and_then(|id| self.by_id.get_mut(id)) {
            cached.is_host = cached.is_unowned();
        }
    }

    /// Whether `query` is about a host. Any other answer about a vacant address is about a deleted
    /// service, so the next use asks again.
    pub(super) fn keep_if_host(&mut self, query: &AddressQuery) -> bool {
        let Some(cached) = self.ids.get(query).and_then(|id| self.by_id.get(id)) else {
            return false;
        };
        if !cached.is_host && cached.best.borrow().is_some() {
            self.ids.remove(query);
        }
        cached.is_host
    }

    /// Whether all `gateways` have answered `query`.
    pub(super) fn is_answered_by(&self, query: &AddressQuery, gateways: &[NodeId]) -> bool {
        let cached = self.ids.get(query).and_then(|id| self.by_id.get(id));
        gateways
            .iter()
            .all(|node| cached.is_some_and(|cached| cached.answers.is_reported_by(*node)))
    }

    /// Adds a query, if necessary in place of the least recently used ones.
    pub(super) fn add(&mut self, query: AddressQuery, now: Instant) -> Option<AddressWatch> {
        if self.by_id.len() >= MAX_ADDRESS_QUERIES {
            let unused = self.by_id.values().filter(|cached| cached.best.is_closed());
            let mut times: Vec<Instant> = unused.map(|cached| cached.used_at).collect();
            times.sort_unstable();
            let newest = *times.get(times.len() / 8)?;
            self.remove_unused(|cached| cached.used_at <= newest);
        }
        let (best, watch) = watch::channel(None);
        self.last_id += 1;
        self.ids.insert(query.clone(), self.last_id);
        let answers = PlatformValue::default();
        let cached =
            CachedQuery { query, answers, best, subscription: None, used_at: now, is_host: false };
        self.by_id.insert(self.last_id, cached);
        Some(watch)
    }

    /// Drops old queries about addresses that left the mesh. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let before = self.by_id.len();
        self.remove_unused(|cached| {
            cached.used_at + UNOWNED_RETENTION <= now && cached.is_unowned()
        });
        self.by_id.len() < before
    }

    fn remove_unused(&mut self, is_due: impl Fn(&CachedQuery) -> bool) {
        self.by_id.retain(|_, cached| !(cached.best.is_closed() && is_due(cached)));
        self.ids.retain(|_, id| self.by_id.contains_key(id));
    }

    pub(super) fn insert(
        &mut self,
        delivery: Delivery,
        received: AddressIs,
        now: Instant,
        services: &Arc<ServiceCache>,
    ) {
        if let Some(cached) = self.by_id.get_mut(&received.query) {
            let answer = Arc::new(received.answer);
            let decision = cached.answers.offer(delivery, Arc::clone(&answer), now);
            log_decision("address", service(&answer), delivery, decision);
            self.has_disputes |= cached.answers.is_disputed();
            cached.publish(services);
        }
    }

    pub(super) fn remove_gateway(
        &mut self,
        node: NodeId,
        now: Instant,
        services: &Arc<ServiceCache>,
    ) {
        for cached in self.by_id.values_mut() {
            cached.answers.withdraw(node, now);
            self.has_disputes |= cached.answers.is_disputed();
            cached.publish(services);
        }
    }

    pub(super) fn expire_answers(&mut self, now: Instant, services: &Arc<ServiceCache>) {
        if !std::mem::take(&mut self.has_disputes) {
            return;
        }
        for cached in self.by_id.values_mut() {
            if cached.answers.expire(now) {
                tracing::debug!(
                    query = ?cached.query,
                    "accepted an older answer, because no gateway has the newer one"
                );
                cached.publish(services);
            }
            self.has_disputes |= cached.answers.is_disputed();
        }
    }

    /// Brings `sent` up to date, and returns the messages that do the same for its gateway.
    pub(super) fn changes(&self, sent: &mut BTreeSet<u64>) -> Vec<WatchAddresses> {
        let new = self.by_id.range(sent.last().map_or(0, |last| last + 1)..);
        let add: Vec<_> = new.map(|(id, cached)| (*id, cached.query.clone())).collect();
        sent.extend(add.iter().map(|(id, _)| id));
        let mut messages = Vec::new();
        if sent.len() > self.by_id.len() {
            let remove = sent.extract_if(.., |id| !self.by_id.contains_key(id)).collect();
            messages.push(WatchAddresses { remove, add: Vec::new() });
        }
        let chunks = add.chunks(MAX_ADDED_QUERIES);
        messages.extend(chunks.map(|add| WatchAddresses { remove: Vec::new(), add: add.to_vec() }));
        messages
    }
}
