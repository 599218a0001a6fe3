//! Cached virtual addresses, and the queries in flight for missing ones.
//!
//! A name keeps its virtual address forever, so cached entries are valid even without a gateway.
//! The cache is bounded. An entry does not imply that the service has endpoints.

mod cache;
mod error;

pub use error::VipQueryError;
pub(super) use error::is_unknown_reason;

use cache::VipCache;
use causeway_model::{Vip, VipName};
use causeway_wire::control::{AskVip, FindVip, ToGateway};
use causeway_wire::view::Refusal;
use parking_lot::{Mutex, MutexGuard, RwLock};
use prometheus_client::metrics::gauge::Gauge;
use std::collections::HashMap;
use tokio::sync::watch;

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

/// The cache and the queries in flight.
#[derive(Debug)]
pub(super) struct VipResolver {
    cache: RwLock<VipCache>,
    /// The number of cached entries.
    count: Gauge,
    /// Concurrent identical queries share one result.
    in_flight: Mutex<HashMap<VipQuery, watch::Receiver<Option<VipQueryResult>>>>,
}

impl VipResolver {
    /// Creates a resolver with the saved entries.
    pub(super) fn new(saved: Vec<NamedVip>, count: Gauge) -> Self {
        let resolver = Self { cache: RwLock::default(), count, in_flight: Mutex::default() };
        for entry in saved {
            resolver.insert(entry);
        }
        resolver
    }

    /// The cached virtual address of `name`.
    pub(super) fn vip(&self, name: &VipName) -> Option<Vip> {
        self.cache.read().vip(name)
    }

    /// All cached entries, roughly oldest first.
    pub(super) fn entries(&self) -> Vec<NamedVip> {
        self.cache.read().all()
    }

    /// The cached result of `query`.
    pub(super) fn cached(&self, query: &VipQuery) -> Option<NamedVip> {
        match query {
            VipQuery::Name(name) => self.vip(name).map(|vip| (name.clone(), vip)),
            VipQuery::Address(vip) => {
                let cache = self.cache.read();
                cache.name(*vip).map(|name| (name, *vip))
            }
        }
    }

    /// Caches an entry. Returns whether it is new.
    pub(super) fn insert(&self, (name, vip): NamedVip) -> bool {
        let mut cache = self.cache.write();
        let is_new = cache.insert(name, vip);
        self.count.set(i64::try_from(cache.len()).unwrap_or(i64::MAX));
        is_new
    }

    pub(super) fn in_flight(
        &self,
    ) -> MutexGuard<'_, HashMap<VipQuery, watch::Receiver<Option<VipQueryResult>>>> {
        self.in_flight.lock()
    }
}
