//! `/v1/log-level`: changes the log filter of gateways or sidecars for a while.

use crate::action_log::ActionLog;
use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, seconds};
use crate::name_check::NameKind;
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use causeway_api::sidecars::{LogLevelRequest, LogLevelResponse};
use causeway_gateway_state::{
    ChangeFeed, ClusterPeers, ClusterReplica, GatewayState, SiblingGateways,
};
use causeway_model::{NodeId, ReasonCode, ServiceName, WorkloadId};
use causeway_wire::telemetry::siblings::{MAX_LOG_TARGETS, RelayedLogFilter};
use causeway_wire::telemetry::{MAX_TEXT, SetLogFilter};
use std::time::Duration;

/// How long a gateway may take to confirm.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn set(
    State(state): State<GatewayState>,
    Extension(peers): Extension<ClusterPeers>,
    Extension(actions): Extension<ActionLog>,
    actor: AuditActor,
    JsonBody(request): JsonBody<LogLevelRequest>,
) -> Result<Json<LogLevelResponse>, ApiError> {
    let change = parse_change(&request)?;
    let seconds = change.seconds;
    let filter = change.filter.clone();
    let mut response = LogLevelResponse { processes: Vec::new(), skipped: Vec::new(), seconds };
    let gateways = named_gateways(&state.replica, &state.siblings, &request.target);
    let workloads = gateways.is_empty().then(|| named_workloads(&state, &request.target));
    let workloads = workloads.transpose()?;
    let subject = match filter.as_str() {
        "" => format!("{}: reset", request.target),
        filter => format!("{} for {seconds} s: {filter}", request.target),
    };
    // Before the change, so that neither the new filter nor a disconnect can hide it.
    let recorded = actions.record(&actor, "log-level", &subject);
    tracing::info!(
        by = actor.name,
        processes = request.target,
        filter,
        seconds,
        "log filter changed"
    );
    match workloads {
        Some(workloads) => tell_sidecars(&state, &peers, workloads, change, &mut response).await,
        None => {
            tell_gateways(&state.replica, &state.changes, &peers, gateways, change, &mut response)
                .await
        }
    }
    recorded.await;
    Ok(Json(response))
}

fn parse_change(request: &LogLevelRequest) -> Result<SetLogFilter, ApiError> {
    let filter = request.filter.clone().unwrap_or_default();
    if filter.len() > MAX_TEXT {
        return Err(ApiError::invalid("filter", format!("use at most {MAX_TEXT} bytes")));
    }
    if !filter.is_empty() {
        let checked = causeway_runtime::logs::check_filter(&filter);
        checked.map_err(|error| ApiError::invalid("filter", error))?;
    }
    let seconds = seconds("seconds", request.seconds.map(u64::from), 900, 86_400)?;
    Ok(SetLogFilter { filter, seconds: u32::try_from(seconds).unwrap_or(u32::MAX) })
}

fn named_gateways(
    replica: &ClusterReplica,
    siblings: &SiblingGateways,
    target: &str,
) -> Vec<NodeId> {
    let is_named = |node: &NodeId| {
        target == "gateways"
            || target.parse().is_ok_and(|named: NodeId| named == *node)
            || siblings.gateway_name(*node).is_some_and(|name| name.to_string() == target)
    };
    replica.gateways().iter().map(|gateway| gateway.node).filter(is_named).collect()
}

fn named_workloads(state: &GatewayState, target: &str) -> Result<Vec<WorkloadId>, ApiError> {
    let id = target.parse::<WorkloadId>().ok();
    let service = target.parse::<ServiceName>().ok();
    let mut workloads: Vec<_> = id.filter(|id| state.workloads.is_alive(*id)).into_iter().collect();
    if let Some(service) = &service {
        workloads
            .extend(state.workloads.read().presence.endpoints(service).map(|row| row.workload));
    }
    if workloads.is_empty() {
        let message = format!(
            "{target:?} is no gateway, workload or service with endpoints in this cluster: use \
             `gateways`, or a name or ID from `causeway gateways` or `causeway workloads`"
        );
        let error = ApiError::new(StatusCode::NOT_FOUND, ReasonCode::ProcessUnknown, message);
        return Err(error.with_unknown_name(NameKind::LocalService, target));
    }
    workloads.sort();
    workloads.truncate(MAX_LOG_TARGETS);
    Ok(workloads)
}

async fn tell_gateways(
    replica: &ClusterReplica,
    changes: &ChangeFeed,
    peers: &ClusterPeers,
    nodes: Vec<NodeId>,
    change: SetLogFilter,
    response: &mut LogLevelResponse,
) {
    let request = &RelayedLogFilter { workloads: Vec::new(), change };
    let requests = nodes.into_iter().map(|node| async move {
        let result = match node == replica.node.id() {
            true => changes
                .change_log_filter(request.clone())
                .inspect_err(|error| {
                    tracing::debug!(%node, %error, "cannot change the log filter");
                })
                .is_ok(),
            false => peers
                .request(node, request.clone().into(), TIMEOUT)
                .await
                .inspect_err(|error| {
                    tracing::debug!(%node, %error, "cannot change the log filter");
                })
                .is_ok(),
        };
        (node, result)
    });
    for (node, is_done) in futures_util::future::join_all(requests).await {
        match is_done {
            true => response.processes.push(node.to_string()),
            false => response.skipped.push(format!("{node}: unreachable, or an older release")),
        }
    }
}

async fn tell_sidecars(
    state: &GatewayState,
    peers: &ClusterPeers,
    workloads: Vec<WorkloadId>,
    change: SetLogFilter,
    response: &mut LogLevelResponse,
) {
    for workload in &workloads {
        match state.telemetry.status(*workload) {
            Some(_) => response.processes.push(workload.to_string()),
            None => response.skipped.push(format!("{workload}: no status, so an older release")),
        }
    }
    let request = RelayedLogFilter { workloads, change };
    // only fails for a gateway's own filter
    let _ = state.changes.change_log_filter(request.clone());
    state.replica.tell_gateways(peers, request.into()).await;
}
