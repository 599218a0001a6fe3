//! What admitters do for the whole federation: invite, label, promote and remove members.

use super::{membership, remaining_link, respond};
use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, PathParam, parse_field, parse_optional_field, seconds};
use crate::handlers::links::DEFAULT_INVITE_TTL_SECS;
use crate::join_tokens::MAX_TTL_SECS;
use crate::name_check::federation::closest_member;
use crate::rollback_guard::FORMAT_OF_0_3;
use axum::Json;
use axum::extract::State;
use causeway_api::{CreatedToken, FederationInfo, MemberInviteRequest, MemberUpdateRequest};
use causeway_catalog::{AdmissionTerms, Catalog, FederationMember, RosterChange};
use causeway_gateway_state::GatewayState;
use causeway_model::{ClusterLabels, ClusterName, ReasonCode};
use causeway_runtime::suggest::{closest_name, did_you_mean};
use std::time::Duration;

pub(crate) async fn invite(
    State(state): State<GatewayState>,
    actor: AuditActor,
    JsonBody(request): JsonBody<MemberInviteRequest>,
) -> Result<Json<CreatedToken>, ApiError> {
    let invitee: Option<ClusterName> =
        parse_optional_field("for_cluster", request.for_cluster.as_deref())?;
    if invitee.as_ref() == Some(&state.replica.node.cluster().name) {
        let rule = "that is this cluster: name the cluster that should join, or omit it";
        return Err(ApiError::invalid("for_cluster", rule));
    }
    let ttl = seconds("ttl_seconds", request.ttl_seconds, DEFAULT_INVITE_TTL_SECS, MAX_TTL_SECS)?;
    let terms = AdmissionTerms {
        uses: request.uses.unwrap_or(1),
        admitter: request.admitter,
        labels: ClusterLabels::try_from(request.labels)
            .map_err(|error| ApiError::invalid("labels", error))?,
        own_labels: request.allow_labels.into_iter().collect(),
    };
    let ttl = Duration::from_secs(ttl);
    let token = membership::invite(&state, &actor.name, invitee, ttl, terms).await?;
    let id = token.core.id_text();
    let expires_at = token.core.expires_at;
    Ok(Json(CreatedToken { id, token: token.to_string(), expires_at, warnings: Vec::new() }))
}

pub(crate) async fn update(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(cluster): PathParam,
    JsonBody(request): JsonBody<MemberUpdateRequest>,
) -> Result<Json<FederationInfo>, ApiError> {
    let cluster: ClusterName = parse_field("cluster", &cluster)?;
    let catalog = state.replica.registry.current().await?;
    let member = require_member(&catalog, &cluster)?;
    if request.takeover {
        actor.rollback.check_format(FORMAT_OF_0_3)?;
        membership::confirm_takeover(&state, &actor.name, &cluster).await?;
    }
    if !request.labels.is_empty() || !request.remove_labels.is_empty() {
        let change = RosterChange::Relabel(edited_labels(&member.labels, &request)?);
        membership::change_member(&state, &catalog, &actor.name, &cluster, change).await?;
    }
    if let Some(is_admitter) = request.admitter {
        // A cluster that demotes itself must keep the labels that it has just set.
        let catalog = state.replica.registry.current().await?;
        let change = if is_admitter { RosterChange::Promote } else { RosterChange::Demote };
        membership::change_member(&state, &catalog, &actor.name, &cluster, change).await?;
    }
    Ok(respond(&state, None))
}

fn edited_labels(
    current: &ClusterLabels,
    request: &MemberUpdateRequest,
) -> Result<ClusterLabels, ApiError> {
    let mut labels = current.as_map().clone();
    for key in &request.remove_labels {
        // A misspelled key would leave the member with access that it should lose.
        if current.get(key).is_none() {
            let key: String = key.chars().take(64).collect();
            let hint = did_you_mean(closest_name(&key, labels.keys().map(String::as_str)));
            let cause = format!("the member has no label {key:?}{hint}");
            return Err(ApiError::invalid("remove_labels", cause));
        }
        labels.remove(key);
    }
    labels.extend(request.labels.clone());
    ClusterLabels::try_from(labels).map_err(|error| ApiError::invalid("labels", error))
}

pub(crate) async fn remove(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(cluster): PathParam,
) -> Result<Json<FederationInfo>, ApiError> {
    let cluster: ClusterName = parse_field("cluster", &cluster)?;
    let catalog = state.replica.registry.current().await?;
    require_member(&catalog, &cluster)?;
    membership::change_member(&state, &catalog, &actor.name, &cluster, RosterChange::Remove)
        .await?;
    Ok(respond(&state, remaining_link(&catalog, &cluster)))
}

pub(super) fn require_member<'a>(
    catalog: &'a Catalog,
    cluster: &'a ClusterName,
) -> Result<&'a FederationMember, ApiError> {
    let roster = &catalog.require_federation()?.roster;
    roster.named(cluster).next().ok_or_else(|| {
        let message = format!(
            "federation {} has no member {cluster}{}: see `causeway federation list`",
            roster.name(),
            did_you_mean(closest_member(roster, cluster.as_str()))
        );
        ApiError::from_reason(ReasonCode::MemberUnknown, message)
    })
}
