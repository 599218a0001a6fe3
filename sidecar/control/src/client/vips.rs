//! Virtual address lookup, from the cache or from gateways.
//!
//! A name keeps its virtual address forever, so cached entries are valid even without a gateway.
//! The cache is bounded. An entry does not imply that the service has endpoints.

mod cache;
mod error;

pub use error::VipQueryError;
pub(super) use error::is_unknown_reason;

use super::hedged_query::{GatewayQuery, QUERY_TIMEOUT, query_gateways};
use super::session::SessionRequest;
use super::shared_state::ClientState;
use cache::VipCache;
use causeway_model::{Vip, VipName};
use causeway_wire::control::{AskVip, FindVip, MAX_PENDING_VIP_REQUESTS, ToGateway};
use causeway_wire::view::Refusal;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

/// A name and its virtual address.
pub(crate) type NamedVip = (VipName, Vip);

/// A gateway's reply to a query.
pub(super) type VipQueryReply = Result<NamedVip, Refusal>;

/// The result of a lookup.
pub(super) type VipQueryResult = Result<NamedVip, VipQueryError>;

/// A virtual address query.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum VipQuery {
    /// The virtual address of a name.
    Name(VipName),
    /// The name of a virtual address.
    Address(Vip),
}

impl VipQuery {
    /// Builds the wire message for the query.
    pub(super) fn to_message(&self, request: u32) -> ToGateway {
        match self {
            Self::Name(name) => AskVip { request, name: name.clone() }.into(),
            Self::Address(vip) => FindVip { request, vip: *vip }.into(),
        }
    }

    /// Whether a reply matches this query.
    pub(super) fn matches(&self, (name, vip): &NamedVip) -> bool {
        match self {
            Self::Name(requested) => requested == name,
            Self::Address(requested) => requested == vip,
        }
    }
}

impl GatewayQuery for VipQuery {
    type Answer = NamedVip;

    fn into_request(self, reply: oneshot::Sender<VipQueryReply>) -> SessionRequest {
        SessionRequest::Vip { query: self, reply }
    }
}

/// The cache and the queries in flight.
#[derive(Debug)]
pub(super) struct VipResolver {
    cache: RwLock<VipCache>,
    /// Concurrent identical queries share one result.
    in_flight: Mutex<HashMap<VipQuery, watch::Receiver<Option<VipQueryResult>>>>,
}

impl VipResolver {
    /// Creates a resolver with the saved entries.
    pub(super) fn new(saved: Vec<NamedVip>) -> Self {
        let mut cache = VipCache::default();
        for (name, vip) in saved {
            cache.insert(name, vip);
        }
        Self { cache: RwLock::new(cache), in_flight: Mutex::default() }
    }

    /// The cached virtual address of `name`.
    pub(super) fn vip(&self, name: &VipName) -> Option<Vip> {
        self.cache.read().unwrap_or_else(PoisonError::into_inner).vip(name)
    }

    /// All cached entries, roughly oldest first.
    pub(super) fn entries(&self) -> Vec<NamedVip> {
        self.cache.read().unwrap_or_else(PoisonError::into_inner).all()
    }

    /// Number of cached entries.
    pub(super) fn count(&self) -> usize {
        self.cache.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// The cached result of `query`.
    fn cached(&self, query: &VipQuery) -> Option<NamedVip> {
        match query {
            VipQuery::Name(name) => self.vip(name).map(|vip| (name.clone(), vip)),
            VipQuery::Address(vip) => {
                let cache = self.cache.read().unwrap_or_else(PoisonError::into_inner);
                cache.name(*vip).map(|name| (name, *vip))
            }
        }
    }

    /// Caches an entry. Returns whether it is new.
    pub(super) fn insert(&self, (name, vip): NamedVip) -> bool {
        self.cache.write().unwrap_or_else(PoisonError::into_inner).insert(name, vip)
    }

    fn in_flight(
        &self,
    ) -> MutexGuard<'_, HashMap<VipQuery, watch::Receiver<Option<VipQueryResult>>>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Resolves `query` from the cache or through a gateway. Dropping the future does not cancel the
/// query, because others may be waiting for it; it times out after [`QUERY_TIMEOUT`].
pub(super) async fn resolve(shared: &Arc<ClientState>, query: VipQuery) -> VipQueryResult {
    if let Some(known) = shared.vips.cached(&query) {
        return Ok(known);
    }
    let mut answer = start_or_join_query(shared, query)?;
    // the sender is only dropped when the runtime shuts down
    let answered = answer.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
    answered.unwrap_or(Err(VipQueryError::NoGateway))
}

/// Starts a query, or joins an identical one in flight. Returns a receiver for the result.
fn start_or_join_query(
    shared: &Arc<ClientState>,
    query: VipQuery,
) -> Result<watch::Receiver<Option<VipQueryResult>>, VipQueryError> {
    let mut in_flight = shared.vips.in_flight();
    let full = in_flight.len() >= MAX_PENDING_VIP_REQUESTS;
    let slot = match in_flight.entry(query.clone()) {
        Entry::Occupied(same) => return Ok(same.get().clone()),
        Entry::Vacant(_) if full => return Err(VipQueryError::too_many()),
        Entry::Vacant(slot) => slot,
    };
    let (sender, answer) = watch::channel(None);
    slot.insert(answer.clone());
    drop(in_flight);
    let shared = shared.clone();
    tokio::spawn(async move {
        let result = match timeout(QUERY_TIMEOUT, query_gateways(&shared, &query)).await {
            Ok(Some(result)) => result.map_err(VipQueryError::from),
            Ok(None) => Err(VipQueryError::NoGateway),
            Err(_) => Err(VipQueryError::Timeout),
        };
        match &result {
            Ok(known) => shared.cache_vip(known.clone()),
            Err(_) => _ = shared.metrics.vip_failures.inc(),
        }
        // remove only after caching, so that later callers find the result
        shared.vips.in_flight().remove(&query);
        sender.send_replace(Some(result));
    });
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::super::hedged_query::{HEDGE_DELAY, query_hedged};
    use super::*;
    use std::time::Duration;
    use tokio::sync::mpsc;

    fn refusal(reason: &str) -> Refusal {
        Refusal { request: 1, reason: reason.into(), message: "no".into() }
    }

    /// A session that answers each question with what `said` gives, or ends.
    fn session(
        said: impl Fn(VipQuery) -> Option<VipQueryReply> + Send + 'static,
    ) -> mpsc::Sender<SessionRequest> {
        let (requests, mut receiver) = mpsc::channel(8);
        tokio::spawn(async move {
            while let Some(SessionRequest::Vip { query, reply }) = receiver.recv().await {
                let Some(said) = said(query) else { return };
                let _ = reply.send(said);
            }
        });
        requests
    }

    fn known(query: VipQuery) -> Option<VipQueryReply> {
        match query {
            VipQuery::Name(name) => Some(Ok((name, Vip::new(7).unwrap()))),
            VipQuery::Address(_) => None,
        }
    }

    #[tokio::test]
    async fn one_gateway_that_knows_is_enough() {
        let query = VipQuery::Name("web.shop".parse().unwrap());
        let expected = known(query.clone()).unwrap();
        for reason in ["service-unknown", "no-quorum"] {
            for _ in 0..8 {
                let sessions = vec![
                    session(move |_| Some(Err(refusal(reason)))),
                    session(known),
                    session(|_| None),
                ];
                assert_eq!(query_hedged(sessions, &query).await, Some(expected.clone()));
            }
        }
        assert_eq!(query_hedged(Vec::new(), &query).await, None);
        assert_eq!(query_hedged(vec![session(|_| None), session(|_| None)], &query).await, None);
    }

    #[tokio::test]
    async fn a_gateway_that_knew_the_name_and_could_not_says_more() {
        let query = VipQuery::Name("web.shop".parse().unwrap());
        for _ in 0..8 {
            let sessions = vec![
                session(|_| Some(Err(refusal("service-unknown")))),
                session(|_| Some(Err(refusal("no-quorum")))),
                session(|_| None),
            ];
            assert_eq!(query_hedged(sessions, &query).await, Some(Err(refusal("no-quorum"))));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_gateway_that_is_silent_costs_a_moment() {
        let query = VipQuery::Name("web.shop".parse().unwrap());
        let began = tokio::time::Instant::now();
        let (silent, mut unread) = mpsc::channel(8);
        for _ in 0..8 {
            let result = query_hedged(vec![silent.clone(), session(known)], &query).await;
            assert_eq!(result, known(query.clone()));
        }
        assert!(unread.try_recv().is_ok(), "it was never asked first");
        assert!(
            began.elapsed() <= 8 * HEDGE_DELAY + Duration::from_millis(10),
            "{:?}",
            began.elapsed()
        );
    }
}
