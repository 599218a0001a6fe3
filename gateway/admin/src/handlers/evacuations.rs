//! `/v1/evacuations`: moving traffic away from a zone or cluster.

mod preview;

use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, QueryParams, parse_field};
use crate::propose::propose_change;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use causeway_api::text::join_limited;
use causeway_api::{
    EvacuateRequest, EvacuationInfo, EvacuationPreview, EvacuationQuery, EvacuationState,
    ImpededService, ImpededState, UndoEvacuationQuery,
};
use causeway_catalog::{Evacuate, EvacuationRecord, UndoCause, UndoEvacuation};
use causeway_gateway_state::evacuation::{
    BASELINE_WINDOWS, DEFAULT_ERROR_INCREASE, error_baseline, observe_fleet,
};
use causeway_gateway_state::{GatewayState, LinkedCluster};
use causeway_model::{ClusterName, EvacuatedShare, EvacuationScope, ReasonCode};
use causeway_runtime::clock::unix_now;
use causeway_runtime::suggest::{closest_name, did_you_mean};
use futures_util::future::{join, join_all};
use std::collections::BTreeSet;

const DEFAULT_RAMP_SECS: u64 = 30;
const MAX_RAMP_SECS: u32 = 86_400;
const MAX_DURATION_SECS: u64 = 365 * 86_400;
/// How long the status shows a rollback.
const ROLLBACK_SHOWN_SECS: u64 = 3600;
/// Maximum number of names in a message.
const MAX_NAMES: usize = 10;

pub(super) async fn list(State(state): State<GatewayState>) -> Json<Vec<EvacuationInfo>> {
    Json(collect(&state, |_| true))
}

/// The evacuations for the status.
pub(super) fn current(state: &GatewayState) -> Vec<EvacuationInfo> {
    collect(state, |record| match record.undone {
        Some((at, UndoCause::RolledBack(_))) => unix_now().saturating_sub(at) < ROLLBACK_SHOWN_SECS,
        _ => !record.is_over(),
    })
}

/// The `wanted` evacuations of the registry, then those of linked clusters.
fn collect(
    state: &GatewayState,
    wanted: impl Fn(&&EvacuationRecord) -> bool,
) -> Vec<EvacuationInfo> {
    let catalog = state.replica.catalog();
    let mut all: Vec<_> =
        catalog.evacuations().filter(wanted).map(|evacuation| to_api(state, evacuation)).collect();
    for peer in state.links.read().values() {
        all.extend(peer.evacuated.iter().map(|share| linked_to_api(peer, share)));
    }
    all
}

fn linked_to_api(peer: &LinkedCluster, share: &EvacuatedShare) -> EvacuationInfo {
    let name = &peer.imports.peer().name;
    let mut services = Vec::new();
    for (service, limit) in peer.limits_of(share) {
        let state = if *limit == 0 { ImpededState::RolledBack } else { ImpededState::Held };
        services.push(ImpededService {
            service: service.to_string(),
            state: state.into(),
            percent: share.percent.min(*limit),
            ..ImpededService::default()
        });
    }
    let is_complete = share.percent == 100 && services.is_empty();
    let state = if is_complete { EvacuationState::Evacuated } else { EvacuationState::Partial };
    EvacuationInfo {
        cluster: name.to_string(),
        zone: share.zone.clone(),
        origin: name.to_string(),
        state: state.into(),
        percent: share.percent,
        services,
        ..EvacuationInfo::default()
    }
}

fn to_api(state: &GatewayState, record: &EvacuationRecord) -> EvacuationInfo {
    let settings = &record.settings;
    let (ended_at, cause) = record.undone.clone().unzip();
    let services = state.assessments.impeded_services(record);
    let is_partial = services.iter().any(|service| service.percent < 100);
    let is_retrying = services.iter().any(|service| service.state == ImpededState::Retrying);
    let (phase, reason) = match (cause, record.percent) {
        (None, ..100) => (EvacuationState::Evacuating, None),
        (None, _) if is_retrying => (EvacuationState::Evacuating, None),
        (None, _) if is_partial => (EvacuationState::Partial, None),
        (None, _) => (EvacuationState::Evacuated, None),
        (Some(_), 1..) => (EvacuationState::Restoring, None),
        (Some(UndoCause::Requested), 0) => (EvacuationState::Undone, None),
        (Some(UndoCause::Expired), 0) => (EvacuationState::Expired, None),
        (Some(UndoCause::RolledBack(why)), 0) => (EvacuationState::RolledBack, Some(why)),
    };
    EvacuationInfo {
        cluster: settings.scope.cluster.to_string(),
        zone: settings.scope.zone.clone(),
        origin: state.replica.node.cluster().name.to_string(),
        state: phase.into(),
        percent: record.percent,
        by: Some(record.by.clone()),
        started_at: Some(record.started_at),
        ramp_seconds: Some(settings.ramp_seconds.into()),
        expires_at: settings.expires_at,
        max_error_increase: settings.max_error_increase,
        ended_at,
        reason,
        services,
        progress: state.assessments.progress(record),
    }
}

pub(super) async fn show_preview(
    State(state): State<GatewayState>,
    QueryParams(query): QueryParams<EvacuationQuery>,
) -> Result<Json<EvacuationPreview>, ApiError> {
    let scope = parse_scope(&state, query.cluster.as_deref(), query.zone)?;
    let catalog = state.replica.catalog();
    let current = catalog.evacuation(&scope).filter(|record| !record.is_over());
    let current = current.map(|record| to_api(&state, record));
    Ok(Json(preview::build(&state, &scope, current).await))
}

pub(super) async fn start(
    State(state): State<GatewayState>,
    actor: AuditActor,
    JsonBody(request): JsonBody<EvacuateRequest>,
) -> Result<Json<EvacuationPreview>, ApiError> {
    let scope = parse_scope(&state, request.cluster.as_deref(), request.zone.clone())?;
    let ramp_seconds = parse_ramp(request.ramp_seconds.unwrap_or(DEFAULT_RAMP_SECS))?;
    let max_error_increase = parse_error_limit(&request)?;
    if let Some(duration) = request.duration_seconds
        && (duration <= u64::from(ramp_seconds) || duration > MAX_DURATION_SECS)
    {
        let rule = format!(
            "{duration}s is out of range: use more than the ramp of {ramp_seconds}s, up to a year"
        );
        return Err(ApiError::invalid("duration_seconds", rule));
    }
    let windows = join_all(BASELINE_WINDOWS.map(|seconds| observe_fleet(&state, &scope, seconds)));
    let (mut preview, windows) = join(preview::build(&state, &scope, None), windows).await;
    let evacuate = Evacuate {
        scope: scope.clone(),
        ramp_seconds,
        expires_at: request.duration_seconds.map(|duration| unix_now() + duration),
        max_error_increase,
        baseline: error_baseline(&windows).into(),
    };
    propose_change(&state.replica, &actor, evacuate).await?;
    preview.evacuation =
        state.replica.catalog().evacuation(&scope).map(|evacuation| to_api(&state, evacuation));
    preview::add_restrictions(&mut preview.services, preview.evacuation.as_ref());
    Ok(Json(preview))
}

pub(super) async fn undo(
    State(state): State<GatewayState>,
    actor: AuditActor,
    QueryParams(query): QueryParams<UndoEvacuationQuery>,
) -> Result<Json<EvacuationInfo>, ApiError> {
    let scope = parse_scope(&state, query.cluster.as_deref(), query.zone)?;
    let ramp_seconds = query.ramp_seconds.map(parse_ramp).transpose()?;
    let find = || {
        let found =
            state.replica.catalog().evacuation(&scope).map(|evacuation| to_api(&state, evacuation));
        found.ok_or_else(|| {
            let message = format!(
                "this cluster has not evacuated {scope}: `causeway evacuations` lists each \
                 evacuation with its origin, which is the cluster that can undo it"
            );
            ApiError::new(StatusCode::NOT_FOUND, ReasonCode::NotEvacuated, message)
        })
    };
    find()?;
    let cause = UndoCause::Requested;
    let undo = UndoEvacuation { scope: scope.clone(), generation: None, ramp_seconds, cause };
    propose_change(&state.replica, &actor, undo).await?;
    find().map(Json)
}

fn parse_ramp(seconds: u64) -> Result<u32, ApiError> {
    u32::try_from(seconds).ok().filter(|seconds| *seconds <= MAX_RAMP_SECS).ok_or_else(|| {
        ApiError::invalid("ramp_seconds", format!("{seconds} is too long: use at most a day"))
    })
}

fn parse_error_limit(request: &EvacuateRequest) -> Result<Option<u8>, ApiError> {
    match (request.max_error_increase, request.no_rollback) {
        (None, true) => Ok(None),
        (None, false) => Ok(Some(DEFAULT_ERROR_INCREASE)),
        (Some(percent @ 1..=99), false) => Ok(Some(percent)),
        (Some(percent), _) => Err(ApiError::invalid(
            "max_error_increase",
            format!("{percent} is not allowed: use 1 to 99, without no_rollback"),
        )),
    }
}

/// Accepts only names that exist, or that were evacuated: such a zone may be empty by now.
fn parse_scope(
    state: &GatewayState,
    cluster: Option<&str>,
    zone: Option<String>,
) -> Result<EvacuationScope, ApiError> {
    let catalog = state.replica.catalog();
    let own = &state.replica.node.cluster().name;
    let cluster: ClusterName = match cluster {
        Some(name) => parse_field("cluster", name)?,
        None if zone.is_some() => own.clone(),
        None => return Err(ApiError::invalid("evacuation", "specify a cluster, a zone, or both")),
    };
    let scope = EvacuationScope { cluster, zone };
    if catalog.evacuation(&scope).is_none() {
        let clusters = catalog.links().map(|link| &link.peer.name).chain([own]);
        require(
            "cluster",
            ReasonCode::ClusterUnknown,
            scope.cluster.as_str(),
            &clusters.map(ToString::to_string).collect(),
        )?;
        if let Some(zone) = &scope.zone {
            require("zone", ReasonCode::ZoneUnknown, zone, &zones(state, &scope.cluster))?;
        }
    }
    Ok(scope)
}

fn require(
    kind: &str,
    reason: ReasonCode,
    name: &str,
    known: &BTreeSet<String>,
) -> Result<(), ApiError> {
    if known.contains(name) {
        return Ok(());
    }
    let name = &name[..name.floor_char_boundary(causeway_model::Locality::MAX_LEN)];
    let hint = did_you_mean(closest_name(name, known.iter().map(String::as_str)));
    let known = join_limited(known, MAX_NAMES, ", ");
    let message = format!("unknown {kind} {name:?}{hint}: use one of {known}");
    Err(ApiError::new(StatusCode::NOT_FOUND, reason, message))
}

/// The zones in which `cluster` has a gateway or a known workload.
fn zones(state: &GatewayState, cluster: &ClusterName) -> BTreeSet<String> {
    let catalog = state.replica.catalog();
    let mut zones = BTreeSet::new();
    if let Some(link) = catalog.link(cluster) {
        zones.extend(link.gateways.values().map(|gateway| gateway.locality.zone.clone()));
        state.links.with_peer(link.peer.id, |peer| {
            let localities = peer.imports.retained(None).flat_map(|import| import.localities());
            zones.extend(localities.map(|(locality, _)| locality.zone));
        });
    } else {
        zones.extend(catalog.gateways().map(|gateway| gateway.locality.zone.clone()));
        let live = state.workloads.read();
        zones.extend(live.presence.workloads().map(|workload| workload.row.locality.zone.clone()));
    }
    zones
}
