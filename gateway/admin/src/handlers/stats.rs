//! `/v1/stats`, `/v1/edges`, `/v1/locality` and `/v1/sidecars`: traffic statistics and the
//! condition of sidecars.

use crate::error::ApiError;
use crate::extract::{PathParam, QueryParams, parse_field, parse_optional_field};
use crate::name_check::NameKind;
use crate::scope::NamespaceScope;
use crate::traffic::locality::{TransferSums, spills};
use crate::traffic::{self, ClusterDirectory, OfferIndex, ServiceTotals};
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::locality::{LocalityQuery, LocalityResponse};
use causeway_api::sidecars::SidecarInfo;
use causeway_api::stats::{EdgeStats, EdgesResponse, ServiceActivity, StatsQuery, StatsResponse};
use causeway_gateway_state::telemetry::TelemetryState;
use causeway_gateway_state::{GatewayState, ServiceViews};
use causeway_model::{Label, ReasonCode, ServiceName};
use causeway_stats::{EdgeKey, MAX_WINDOW};
use causeway_wire::telemetry::details::GroupedBy;
use std::cmp::Reverse;
use std::time::Duration;

/// How long a response waits for a linked cluster.
const PATIENCE: Duration = Duration::from_millis(900);
/// An edge with a lower share of successes is kept before busier ones.
const MIN_SUCCESS_RATIO: f64 = 0.995;
/// Maximum number of spills, and of transfers, in a [`LocalityResponse`].
const MAX_LOCALITY_ROWS: usize = 2000;

/// A checked [`StatsQuery`].
struct StatsSelection {
    window: u32,
    namespace: Option<Label>,
    service: Option<ServiceName>,
    cluster: Option<String>,
    scope: NamespaceScope,
}

impl StatsSelection {
    fn parse(
        state: &GatewayState,
        scope: NamespaceScope,
        query: StatsQuery,
    ) -> Result<Self, ApiError> {
        if let Some(limit) = query.limit {
            return Err(ApiError::invalid("limit", format!("{limit}: only /v1/edges has a limit")));
        }
        let window = query.window.unwrap_or(60);
        if !(2..=MAX_WINDOW).contains(&window) {
            let cause = format!("{window} s is out of range: use 2 to {MAX_WINDOW} s");
            return Err(ApiError::invalid("window", cause));
        }
        let service: Option<ServiceName> =
            parse_optional_field("service", query.service.as_deref())?;
        if let Some(service) = &service {
            scope.require_name(&service.to_string())?;
            require_service(&state.services, &state.telemetry, service)?;
        }
        if let Some(name) = &query.cluster
            && !ClusterDirectory::new(&state.replica)
                .all()
                .any(|cluster| cluster.name.as_str() == name)
        {
            let name: causeway_model::ClusterName = parse_field("cluster", name)?;
            let error =
                ApiError::from_reason(ReasonCode::LinkUnknown, format!("{name} is not linked"));
            return Err(error.with_unknown_name(NameKind::Cluster, name.as_str()));
        }
        let namespace: Option<Label> =
            parse_optional_field("namespace", query.namespace.as_deref())?;
        if let Some(namespace) = namespace.as_ref().filter(|name| !scope.contains(name.as_str())) {
            return Err(scope.refusal(&format!("namespace {namespace}")));
        }
        Ok(Self { window, namespace, service, cluster: query.cluster, scope })
    }

    fn selects(&self, service: &ServiceName) -> bool {
        self.scope.contains_service(service) && self.matches(service)
    }

    /// Whether the query asks for `service`, even if it is outside the scope.
    fn matches(&self, service: &ServiceName) -> bool {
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
        let error = ApiError::from_reason(ReasonCode::ServiceUnknown, message);
        return Err(error.with_unknown_name(NameKind::Service, &service.to_string()));
    }
    Ok(())
}

pub(super) async fn list(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    QueryParams(query): QueryParams<StatsQuery>,
) -> Result<Json<StatsResponse>, ApiError> {
    let selection = StatsSelection::parse(&state, scope, query)?;
    let totals = ServiceTotals::gather(&state, selection.window, PATIENCE).await;
    let work = move |state: &GatewayState| {
        let mut offers = OfferIndex::scan(&state.services, |name| selection.selects(name));
        let mut services = totals.services(state, &mut offers, |name| selection.selects(name));
        services.retain(|service| selection.selects_cluster(service.cluster.as_deref()));
        StatsResponse {
            at: state.telemetry.now(),
            window_seconds: totals.seconds(),
            clusters: totals.clusters(),
            services,
            gaps: totals.gaps(&state.telemetry).into_iter().chain(offers.gap).collect(),
        }
    };
    Ok(Json(traffic::compute(&state, work).await))
}

pub(super) async fn show(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    PathParam(name): PathParam,
    QueryParams(query): QueryParams<StatsQuery>,
) -> Result<Json<ServiceActivity>, ApiError> {
    let service: ServiceName = parse_field("service", &name)?;
    let query = StatsQuery { service: Some(name), ..query };
    let selection = StatsSelection::parse(&state, scope, query)?;
    let totals = ServiceTotals::gather(&state, selection.window, PATIENCE).await;
    let work = move |state: &GatewayState| activity(state, &totals, &service, &selection);
    Ok(Json(traffic::compute(&state, work).await))
}

fn activity(
    state: &GatewayState,
    totals: &ServiceTotals,
    service: &ServiceName,
    selection: &StatsSelection,
) -> ServiceActivity {
    let window = selection.window;
    let telemetry = &state.telemetry;
    let names = ClusterDirectory::new(&state.replica);
    let mut offers = OfferIndex::scan(&state.services, |_| true);
    let mut own = OfferIndex::default();
    offers.load(&state.services, [service]);
    own.load(&state.services, [service]);
    let edges = |select: &dyn Fn(&EdgeKey) -> bool| {
        let select = |key: &EdgeKey| select(key) && is_visible(state, &selection.scope, key);
        let mut edges = traffic::edges_where(&names, totals.edges(), &offers, select);
        add_caller_services(&mut edges, &offers, &selection.scope);
        edges
    };
    let (history, recent) = traffic::history(telemetry, service);
    let mut gaps = totals.gaps(telemetry);
    gaps.extend(traffic::group_gap(telemetry, window));
    ServiceActivity {
        service: service.to_string(),
        window_seconds: totals.seconds(),
        clusters: totals.services(state, &mut own, |name| name == service),
        callers: edges(&|key| key.service == *service),
        callees: edges(&|key| !own.served_by(&key.caller).is_empty()),
        endpoints: traffic::endpoints(state, &names, service, window),
        routes: traffic::groups(telemetry, service, GroupedBy::Route, window),
        paths: traffic::groups(telemetry, service, GroupedBy::Path, window),
        spills: spills(&names, totals.edges(), |name| name == service),
        history,
        recent,
        gaps,
    }
}

pub(super) async fn edges(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    QueryParams(mut query): QueryParams<StatsQuery>,
) -> Result<Json<EdgesResponse>, ApiError> {
    let limit = query.limit.take().unwrap_or(usize::MAX);
    let selection = StatsSelection::parse(&state, scope, query)?;
    Ok(Json(traffic::compute(&state, move |state| select_edges(state, &selection, limit)).await))
}

fn select_edges(state: &GatewayState, selection: &StatsSelection, limit: usize) -> EdgesResponse {
    let mut offers = OfferIndex::scan(&state.services, |_| true);
    offers.load(&state.services, &selection.service);
    let select = |key: &EdgeKey| {
        let serves = || offers.served_by(&key.caller).iter().any(|own| selection.matches(own));
        is_visible(state, &selection.scope, key) && (selection.matches(&key.service) || serves())
    };
    let sums = state.telemetry.edges(selection.window);
    let names = ClusterDirectory::new(&state.replica);
    let mut edges = traffic::edges_where(&names, &sums, &offers, select);
    edges.retain(|edge| {
        selection.selects_cluster(edge.cluster.as_deref())
            || selection.selects_cluster(Some(&edge.caller_cluster))
    });
    let omitted = edges.len().saturating_sub(limit);
    if omitted > 0 {
        edges.sort_by_cached_key(|EdgeStats { traffic, .. }| {
            let is_failing = traffic.overdue_requests > 0
                || traffic.shed_requests > traffic.requests / 100
                || traffic.success_ratio.is_some_and(|ratio| ratio < MIN_SUCCESS_RATIO);
            Reverse((is_failing, traffic.requests.saturating_add(traffic.connections)))
        });
        edges.truncate(limit);
    }
    edges.sort_by_cached_key(|e| (e.service.clone(), e.cluster.clone(), e.caller.clone()));
    add_caller_services(&mut edges, &offers, &selection.scope);
    let gaps = traffic::series_gaps(&state.telemetry, selection.window);
    EdgesResponse { window_seconds: sums.seconds, edges, omitted, gaps }
}

/// Whether the service of an edge is in `scope`, or its caller is and runs in this cluster.
fn is_visible(state: &GatewayState, scope: &NamespaceScope, key: &EdgeKey) -> bool {
    let is_local = key.caller_cluster == state.replica.node.cluster().id;
    scope.contains_service(&key.service) || (is_local && scope.contains_identity(&key.caller))
}

fn add_caller_services(edges: &mut [EdgeStats], offers: &OfferIndex, scope: &NamespaceScope) {
    traffic::add_caller_services(&mut *edges, offers);
    for edge in edges {
        edge.caller_services.retain(|service| scope.contains_name(service));
    }
}

pub(super) async fn locality(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    QueryParams(query): QueryParams<LocalityQuery>,
) -> Result<Json<LocalityResponse>, ApiError> {
    let LocalityQuery { window, namespace } = query;
    let query = StatsQuery { window, namespace, ..StatsQuery::default() };
    let selection = StatsSelection::parse(&state, scope, query)?;
    Ok(Json(traffic::compute(&state, move |state| select_locality(state, &selection)).await))
}

fn select_locality(state: &GatewayState, selection: &StatsSelection) -> LocalityResponse {
    let sums = state.telemetry.edges(selection.window);
    let names = ClusterDirectory::new(&state.replica);
    let bytes =
        TransferSums::read(&state.telemetry, selection.window, selection.namespace.as_ref())
            .limited_to(&selection.scope);
    let mut response = LocalityResponse {
        window_seconds: sums.seconds,
        spills: spills(&names, &sums, |service| selection.selects(service)),
        namespaces: bytes.by_namespace(),
        transfers: bytes.into_rows(),
        gaps: traffic::series_gaps(&state.telemetry, selection.window),
    };
    response.gaps.extend(traffic::transfer_gap(&state.telemetry, selection.window));
    if response.spills.len().max(response.transfers.len()) > MAX_LOCALITY_ROWS {
        response.spills.truncate(MAX_LOCALITY_ROWS);
        response.transfers.truncate(MAX_LOCALITY_ROWS);
        response.gaps.push(format!(
            "only the {MAX_LOCALITY_ROWS} largest rows are listed, but the totals of namespaces \
             are complete: select a namespace for more"
        ));
    }
    response
}

pub(super) async fn sidecars(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,
) -> Json<Vec<SidecarInfo>> {
    Json(traffic::compute(&state, move |state| traffic::sidecars(state, &scope).collect()).await)
}
