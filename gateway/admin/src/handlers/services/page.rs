//! Builds a page of services: the next ones by name, or the first ones in another order.

use super::filter::ServiceFilter;
use super::scan::ServiceScan;
use super::view::services;
use crate::error::ApiError;
use crate::extract::{in_range, parse_optional_field};
use axum::http::StatusCode;
use causeway_api::{
    OfferHealth, ServiceInfo, ServiceOrder, ServicePage, ServiceQuery, ServiceSortKey,
};
use causeway_gateway_state::GatewayState;
use causeway_model::{ReasonCode, ServiceName};
use std::collections::BTreeMap;
use std::time::Instant;

/// Default number of services per page.
const DEFAULT_LIMIT: usize = 100;
/// Maximum number of services per page.
const MAX_LIMIT: usize = 1000;
/// A page ends after scanning this many names, even if few matched. The next page continues from
/// there.
const MAX_SCANNED: usize = 10_000;
/// Maximum number of services for any order other than by name.
const MAX_SORTED: usize = if cfg!(test) { 20_000 } else { 100_000 };

/// Validated pagination parameters.
#[derive(Debug)]
pub(super) struct PageRequest {
    limit: usize,
    after: Option<ServiceName>,
    sort: ServiceOrder,
    /// Whether to include services that have had no endpoint for a day.
    idle: bool,
}

impl PageRequest {
    pub(super) fn from_query(query: &ServiceQuery) -> Result<Self, ApiError> {
        let limit = in_range("limit", query.limit, DEFAULT_LIMIT, MAX_LIMIT)?;
        let after = parse_optional_field("after", query.after.as_deref())?;
        if after.is_some() && query.sort != ServiceOrder::Name {
            return Err(ApiError::invalid(
                "after",
                "pagination requires sorting by name: omit after, or omit sort",
            ));
        }
        let one = query.name.as_ref().is_some_and(|name| name.parse::<ServiceName>().is_ok());
        let idle = query.idle || one || query.health == Some(OfferHealth::None);
        Ok(Self { limit, after, sort: query.sort, idle })
    }
}

/// The services collected for a page.
#[derive(Debug, Default)]
struct PageContents {
    services: Vec<ServiceInfo>,
    next: Option<String>,
    matched: Option<u64>,
}

/// Collects the matching services of a scan.
struct PageCollector<'a> {
    state: &'a GatewayState,
    filter: &'a ServiceFilter,
    /// Whether to include services that have had no endpoint for a day.
    idle: bool,
    /// Number of idle services skipped.
    idle_skipped: u64,
}

/// Whether no cluster has an endpoint of `service`.
fn has_no_endpoint(service: &ServiceInfo) -> bool {
    service.offers.iter().all(|offer| offer.total == 0)
}

/// Returns one page of the services that match `filter`.
pub(super) async fn page(
    state: &GatewayState,
    filter: ServiceFilter,
    page: PageRequest,
) -> Result<ServicePage, ApiError> {
    let started = Instant::now();
    let revision = state.replica.registry.revision().0;
    let mut scanned = 0;
    let mut collector = PageCollector { state, filter: &filter, idle: page.idle, idle_skipped: 0 };
    let found =
        match filter.names.as_ref().map(|pattern| ServiceScan::new(pattern, page.after.as_ref())) {
            None => PageContents::default(),
            Some(mut scan) => {
                let found = match page.sort {
                    ServiceOrder::Name => collector.by_name(&mut scan, page.limit).await,
                    sort => collector.sorted(&mut scan, page.limit, sort).await?,
                };
                scanned = scan.scanned();
                found
            }
        };
    Ok(ServicePage {
        node: state.replica.node.id().to_string(),
        revision,
        took_us: u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX),
        looked_at: scanned as u64,
        matched: found.matched,
        services: found.services,
        next: found.next,
        idle: collector.idle_skipped,
        warnings: Vec::new(),
    })
}

impl PageCollector<'_> {
    async fn by_name(&mut self, scan: &mut ServiceScan, limit: usize) -> PageContents {
        let mut found = PageContents::default();
        while !scan.is_done() {
            // One extra service shows whether there is a next page.
            let room = limit + 1 - found.services.len();
            found.services.extend(self.next_batch(scan, room).await);
            if found.services.len() > limit {
                found.services.truncate(limit);
                found.next = found.services.last().map(|last| last.name.clone());
                break;
            }
            // the cursor must not name a service of another team
            let is_cursor_visible = match (&self.filter.names, scan.last()) {
                (Some(pattern), Some(last)) => pattern.scope.contains_service(last),
                _ => false,
            };
            if scan.scanned() >= MAX_SCANNED && !scan.is_done() && is_cursor_visible {
                found.next = scan.last().map(ToString::to_string);
                break;
            }
        }
        found
    }

    /// Returns the first `limit` services in `sort` order, keeping only that many in memory.
    async fn sorted(
        &mut self,
        scan: &mut ServiceScan,
        limit: usize,
        sort: ServiceOrder,
    ) -> Result<PageContents, ApiError> {
        let mut first: BTreeMap<ServiceSortKey, ServiceInfo> = BTreeMap::new();
        let mut matched = 0;
        while !scan.is_done() {
            for service in self.next_batch(scan, usize::MAX).await {
                matched += 1;
                first.insert(sort.key(&service), service);
                if first.len() > limit {
                    first.pop_last();
                }
            }
            if matched > MAX_SORTED {
                return Err(too_many_to_sort());
            }
        }
        Ok(PageContents {
            services: first.into_values().collect(),
            next: None,
            matched: Some(matched as u64),
        })
    }

    /// Yields to other tasks, then returns up to `limit` matching services from the scan.
    async fn next_batch(&mut self, scan: &mut ServiceScan, limit: usize) -> Vec<ServiceInfo> {
        if scan.scanned() > 0 {
            tokio::task::yield_now().await;
        }
        let Some(pattern) = &self.filter.names else { return Vec::new() };
        let mut services = services(
            &self.state.replica,
            &self.state.services,
            &scan.next_batch(self.state, pattern, limit),
        );
        services.retain(|service| self.filter.matches(service));
        if !self.idle {
            let before = services.len();
            services.retain(|service| !self.is_idle(service));
            self.idle_skipped += (before - services.len()) as u64;
        }
        services
    }

    fn is_idle(&self, service: &ServiceInfo) -> bool {
        let name = || service.name.parse().ok();
        has_no_endpoint(service)
            && name().is_some_and(|name| self.state.changes.index.is_unchanged_for_a_day(&name))
    }
}

fn too_many_to_sort() -> ApiError {
    let message = format!(
        "sort: more than {MAX_SORTED} services match, which is too many to sort: filter by \
         namespace, name, cluster or region, or omit sort, since ordering by name has no limit"
    );
    ApiError::new(StatusCode::BAD_REQUEST, ReasonCode::TooManyServices, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_services_are_listed_even_without_endpoints() {
        let query = ServiceQuery::default;
        for (query, idle) in [
            (query(), false),
            (ServiceQuery { name: Some("pay*.shop".into()), ..query() }, false),
            (ServiceQuery { name: Some("pay.shop".into()), ..query() }, true),
            (ServiceQuery { health: Some(OfferHealth::None), ..query() }, true),
            (ServiceQuery { idle: true, ..query() }, true),
        ] {
            assert_eq!(PageRequest::from_query(&query).unwrap().idle, idle, "{query:?}");
        }
    }

    #[test]
    fn limits_and_cursors_are_checked() {
        let query = ServiceQuery::default;
        for limit in [0, 1001] {
            let error = PageRequest::from_query(&ServiceQuery { limit: Some(limit), ..query() })
                .unwrap_err();
            assert!(error.problem.message.starts_with("limit: "), "{}", error.problem.message);
        }
        assert!(
            PageRequest::from_query(&ServiceQuery { after: Some("a".into()), ..query() }).is_err()
        );
        let both = ServiceQuery { after: Some("a.b".into()), sort: ServiceOrder::Stale, ..query() };
        assert!(PageRequest::from_query(&both).unwrap_err().problem.message.starts_with("after: "));
    }
}
