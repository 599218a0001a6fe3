//! `/v1/stats`, `/v1/edges` and `/v1/sidecars`: traffic statistics and the condition of sidecars.

use crate::error::ApiError;
use crate::extract::{PathParam, QueryParams, parse_field, parse_optional_field};
use crate::name_check::NameKind;
use crate::traffic::{self, ClusterDirectory, OfferIndex, ServiceTotals};
use axum::Json;
use axum::extract::State;
use causeway_api::sidecars::SidecarInfo;
use causeway_api::stats::{EdgesResponse, ServiceActivity, StatsQuery, StatsResponse};
use causeway_gateway_state::telemetry::TelemetryState;
use causeway_gateway_state::{GatewayState, ServiceViews};
use causeway_model::{Label, ServiceName};
use causeway_stats::{EdgeKey, MAX_WINDOW};
use causeway_wire::telemetry::details::GroupedBy;
use std::time::Duration;

/// How long a response waits for a linked cluster.
const PATIENCE: Duration = Duration::from_millis(1500);

/// A checked [`StatsQuery`].
struct StatsSelection {
    window: u32,
    namespace: Option<Label>,
    service: Option<ServiceName>,
    cluster: Option<String>,
}

impl StatsSelection {
    fn parse(state: &GatewayState, query: StatsQuery) -> Result<Self, ApiError> {
        let window = query.window.unwrap_or(60);
        if !(2..=MAX_WINDOW).contains(&window) {
            let cause = format!("{window} s is out of range: use 2 to {MAX_WINDOW} s");
            return Err(ApiError::invalid("window", cause));
        }
        let service = parse_optional_field("service", query.service.as_deref())?;
        if let Some(service) = &service {
            require_service(&state.services, &state.telemetry, service)?;
        }
        if let Some(name) = &query.cluster
            && !ClusterDirectory::new(&state.replica)
                .all()
                .any(|cluster| cluster.name.as_str() == name)
        {
            let name: causeway_model::ClusterName = parse_field("cluster", name)?;
            let error = ApiError::from_reason("link-unknown", format!("{name} is not linked"));
            return Err(error.with_unknown_name(NameKind::Cluster, name.as_str()));
        }
        let namespace = parse_optional_field("namespace", query.namespace.as_deref())?;
        Ok(Self { window, namespace, service, cluster: query.cluster })
    }

    fn selects(&self, service: &ServiceName) -> bool {
        self.service.as_ref().is_none_or(|selected| selected == service)
            && self.namespace.as_ref().is_none_or(|selected| selected == service.namespace())
    }

    fn selects_cluster(&self, cluster: Option<&str>) -> bool {
        self.cluster.is_none() || self.cluster.as_deref() == cluster
    }
}

/// Refuses a service that no cluster offers and nobody has called in the last hour.
pub(super) fn require_service(
    services: &ServiceViews,
    telemetry: &TelemetryState,
    service: &ServiceName,
) -> Result<(), ApiError> {
    if services.view(service, services.operator_requester()).view.offers.is_empty()
        && !telemetry.store().has_service(service)
    {
        let message =
            format!("{service} is not in this cluster, and no linked cluster exports it here");
        let error = ApiError::from_reason("service-unknown", message);
        return Err(error.with_unknown_name(NameKind::Service, &service.to_string()));
    }
    Ok(())
}

pub(super) async fn list(
    State(state): State<GatewayState>,
    QueryParams(query): QueryParams<StatsQuery>,
) -> Result<Json<StatsResponse>, ApiError> {
    let selection = StatsSelection::parse(&state, query)?;
    let totals = ServiceTotals::gather(&state, selection.window, PATIENCE).await;
    let mut offers = OfferIndex::scan(&state.services).await;
    offers.load(&state.services, selection.service.iter().cloned().collect());
    let mut services = totals.services(&state, &mut offers, |name| selection.selects(name));
    services.retain(|service| selection.selects_cluster(service.cluster.as_deref()));
    Ok(Json(StatsResponse {
        at: state.telemetry.now(),
        window_seconds: totals.seconds(),
        clusters: totals.clusters(),
        services,
    }))
}

pub(super) async fn show(
    State(state): State<GatewayState>,
    PathParam(name): PathParam,
    QueryParams(query): QueryParams<StatsQuery>,
) -> Result<Json<ServiceActivity>, ApiError> {
    let service: ServiceName = parse_field("service", &name)?;
    let selection = StatsSelection::parse(&state, StatsQuery { service: Some(name), ..query })?;
    let window = selection.window;
    let totals = ServiceTotals::gather(&state, window, PATIENCE).await;
    let mut offers = OfferIndex::scan(&state.services).await;
    offers.load(&state.services, vec![service.clone()]);
    let clusters = totals.services(&state, &mut offers, |name| *name == service);
    let is_callee = |key: &EdgeKey| offers.served_by(&key.caller).contains(&service);
    let (history, recent) = traffic::history(&state.telemetry, &service);
    Ok(Json(ServiceActivity {
        service: service.to_string(),
        window_seconds: totals.seconds(),
        clusters,
        callers: traffic::edges_where(&state.replica, &state.telemetry, window, &offers, |key| {
            key.service == service
        }),
        callees: traffic::edges_where(&state.replica, &state.telemetry, window, &offers, is_callee),
        endpoints: traffic::endpoints(&state, &service, window),
        routes: traffic::groups(&state.telemetry, &service, GroupedBy::Route, window),
        paths: traffic::groups(&state.telemetry, &service, GroupedBy::Path, window),
        history,
        recent,
    }))
}

pub(super) async fn edges(
    State(state): State<GatewayState>,
    QueryParams(query): QueryParams<StatsQuery>,
) -> Result<Json<EdgesResponse>, ApiError> {
    let selection = StatsSelection::parse(&state, query)?;
    let offers = OfferIndex::scan(&state.services).await;
    let select = |key: &EdgeKey| {
        let mut services = offers.served_by(&key.caller).iter().chain([&key.service]);
        services.any(|service| selection.selects(service))
    };
    let mut edges =
        traffic::edges_where(&state.replica, &state.telemetry, selection.window, &offers, select);
    edges.retain(|edge| {
        selection.selects_cluster(edge.cluster.as_deref())
            || selection.selects_cluster(Some(&edge.caller_cluster))
    });
    edges.sort_by_cached_key(|e| (e.service.clone(), e.cluster.clone(), e.caller.clone()));
    let window_seconds = state.telemetry.edges(selection.window).seconds;
    Ok(Json(EdgesResponse { window_seconds, edges }))
}

pub(super) async fn sidecars(State(state): State<GatewayState>) -> Json<Vec<SidecarInfo>> {
    Json(traffic::sidecars(&state))
}
