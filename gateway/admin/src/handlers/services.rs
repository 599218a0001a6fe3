//! `/v1/services` and `/v1/resolve`: services across all clusters.
//!
//! This file has the handlers. In `services/`, `filter.rs` selects services, `page.rs` paginates,
//! `view.rs` and `detail.rs` convert one service to API types, and `watch.rs` streams changes.

mod detail;
mod filter;
mod page;
mod pattern;
mod scan;
#[cfg(test)]
mod tests;
mod view;
mod watch;

use crate::error::ApiError;
use crate::extract::{PathParam, QueryParams, parse_field, parse_optional_field};
use crate::name_check::{NameChecker, NameKind};
use crate::scope::NamespaceScope;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use causeway_api::{ApiWarning, ServiceDetail, ServiceInfo, ServicePage, ServiceQuery};
use causeway_catalog::CommandRefusal;
use causeway_gateway_state::{ClusterReplica, GatewayState, WatchCursor};
use causeway_model::{ReasonCode, ServiceName};
use filter::ServiceFilter;
use page::PageRequest;
use std::time::Duration;
use view::service;

/// Services processed per hold of the state's locks before yielding.
const BATCH_SIZE: usize = 64;
/// How long a watch resumed from another gateway waits for the local replica to catch up.
const RESUME_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn list(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    QueryParams(query): QueryParams<ServiceQuery>,
) -> Result<Response, ApiError> {
    let filter = ServiceFilter::from_query(&query)?.limited_to(&scope);
    let resume: Option<WatchCursor> = parse_optional_field("resume", query.resume.as_deref())?;
    if !query.watch {
        if resume.is_some() {
            return Err(ApiError::invalid(
                "resume",
                "only a watch can be resumed: add watch=true, or omit resume",
            ));
        }
        let page = page::page(&state, filter, PageRequest::from_query(&query)?).await?;
        let is_empty = page.services.is_empty() && page.next.is_none() && query.after.is_none();
        let warnings = if is_empty { query_warnings(&state, &scope, &query) } else { Vec::new() };
        return Ok(Json(ServicePage { warnings, ..page }).into_response());
    }
    let pages = [
        ("limit", query.limit.is_some()),
        ("after", query.after.is_some()),
        ("sort", query.sort != causeway_api::ServiceOrder::Name),
    ];
    if let Some((field, _)) = pages.into_iter().find(|(_, given)| *given) {
        return Err(ApiError::invalid(
            field,
            "a watch is not paginated: omit this parameter, or omit watch",
        ));
    }
    if let Some(position) = resume {
        catch_up(&state.replica, position).await?;
    }
    let resume = if query.anew { None } else { resume };
    Ok(watch::stream(state, filter, resume))
}

/// Returns warnings for unknown names in a query that matched no service.
fn query_warnings(
    state: &GatewayState,
    scope: &NamespaceScope,
    query: &ServiceQuery,
) -> Vec<ApiWarning> {
    let names = NameChecker::new(state).within(scope);
    let one = query.name.as_ref().filter(|name| name.parse::<ServiceName>().is_ok());
    let named = [
        (NameKind::Service, "name", one),
        (NameKind::Namespace, "namespace", query.namespace.as_ref()),
        (NameKind::Region, "region", query.region.as_ref()),
        (NameKind::Zone, "zone", query.zone.as_ref()),
        (NameKind::Cluster, "cluster", query.cluster.as_ref()),
    ];
    let warn = |(kind, path, name): (NameKind, &str, Option<&String>)| {
        names.check(kind, path, name?, "no service is listed")
    };
    named.into_iter().filter_map(warn).collect()
}

/// Waits until the local replica reaches the client's revision, so that the client never receives
/// older state.
async fn catch_up(replica: &ClusterReplica, position: WatchCursor) -> Result<(), ApiError> {
    replica.registry.wait_applied(position.revision, RESUME_TIMEOUT).await.map_err(|lagging| {
        let message = format!(
            "the watch is ahead of this gateway: {lagging}; retry shortly or on another gateway, \
             or watch without resume"
        );
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, ReasonCode::Behind, message)
    })
}

pub(super) async fn show(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    PathParam(name): PathParam,
) -> Result<Json<ServiceDetail>, ApiError> {
    let name: ServiceName = parse_field("service", &name)?;
    scope.require_name(&name.to_string())?;
    let found = detail::detail(&state, &name).await;
    Ok(Json(found.ok_or(CommandRefusal::ServiceUnknown { service: name })?))
}

pub(super) async fn resolve(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    PathParam(name): PathParam,
) -> Result<Json<ServiceInfo>, ApiError> {
    let name: ServiceName = parse_field("service", &name)?;
    scope.require_name(&name.to_string())?;
    let found = service(&state, &name);
    Ok(Json(found.ok_or(CommandRefusal::ServiceUnknown { service: name })?))
}
