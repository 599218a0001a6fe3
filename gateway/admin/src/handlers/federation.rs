//! `/v1/federation`: this cluster's membership, and its own choices about the other members.

pub(super) mod entry;
pub(super) mod members;
pub(super) mod view;

use super::links::{merge_rule, namespace_warnings};
use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, PathParam, QueryParams, parse_field};
use crate::name_check::federation::check_refused;
use crate::propose::propose_change;
use axum::Json;
use axum::extract::State;
use causeway_api::{ApiWarning, FederationInfo, FederationLeaveQuery, FederationPolicyRequest};
use causeway_catalog::{Catalog, MergeRule, RefuseMember, SetFederationMerge, ShareExports};
use causeway_gateway_links::federation as membership;
use causeway_gateway_state::GatewayState;
use causeway_model::{ClusterName, Label, ReasonCode};
use causeway_runtime::suggest::{closest_name, did_you_mean};

pub(super) async fn show(State(state): State<GatewayState>) -> Json<FederationInfo> {
    Json(view::describe(&state))
}

fn respond(
    state: &GatewayState,
    warnings: impl IntoIterator<Item = ApiWarning>,
) -> Json<FederationInfo> {
    Json(FederationInfo { warnings: warnings.into_iter().collect(), ..view::describe(state) })
}

fn parse_merge_rule(namespaces: &[String]) -> Result<MergeRule, ApiError> {
    if namespaces == ["*"] { Ok(MergeRule::All) } else { merge_rule(Some(namespaces)) }
}

pub(super) async fn policy(
    State(state): State<GatewayState>,
    actor: AuditActor,
    JsonBody(request): JsonBody<FederationPolicyRequest>,
) -> Result<Json<FederationInfo>, ApiError> {
    state.replica.registry.current().await?.require_federation()?;
    let namespaces = request.merge_namespaces.as_deref();
    if let Some(merge_namespaces) = namespaces.map(parse_merge_rule).transpose()? {
        propose_change(&state.replica, &actor, SetFederationMerge { merge_namespaces }).await?;
    }
    if request.share_exports {
        propose_change(&state.replica, &actor, ShareExports { services: None }).await?;
    }
    Ok(respond(&state, namespace_warnings(&state, namespaces)))
}

pub(super) async fn refuse(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(cluster): PathParam,
) -> Result<Json<FederationInfo>, ApiError> {
    let cluster: ClusterName = parse_field("cluster", &cluster)?;
    let refusal = RefuseMember { cluster: cluster.clone(), refused: true };
    propose_change(&state.replica, &actor, refusal).await?;
    let catalog = state.replica.registry.current().await?;
    let unknown = check_refused(&catalog.require_federation()?.roster, "cluster", cluster.as_str());
    Ok(respond(&state, unknown.into_iter().chain(remaining_link(&catalog, &cluster))))
}

pub(super) async fn accept(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(cluster): PathParam,
) -> Result<Json<FederationInfo>, ApiError> {
    let cluster: ClusterName = parse_field("cluster", &cluster)?;
    let catalog = state.replica.registry.current().await?;
    if !catalog.require_federation()?.refused.contains(&cluster) {
        members::require_member(&catalog, &cluster)?;
    }
    propose_change(&state.replica, &actor, RefuseMember { cluster, refused: false }).await?;
    Ok(respond(&state, None))
}

pub(super) async fn leave(
    State(state): State<GatewayState>,
    actor: AuditActor,
    QueryParams(query): QueryParams<FederationLeaveQuery>,
) -> Result<Json<FederationInfo>, ApiError> {
    let catalog = state.replica.registry.current().await?;
    if !query.force {
        require_other_admitter(&catalog)?;
    }
    let is_announced = Box::pin(membership::leave(&state, &actor.name)).await?;
    let own = &state.replica.node.cluster().name;
    let unannounced = (!is_announced).then(|| {
        let message = format!(
            "no member is connected, so the others still list this cluster: run `causeway \
             federation remove {own}` in an admitter"
        );
        cluster_warning("members-unreachable", own, message)
    });
    Ok(respond(&state, unannounced))
}

/// Leaves the federation `name`, whose document is deleted.
pub(super) async fn leave_named(
    state: &GatewayState,
    actor: &AuditActor,
    name: &Label,
) -> Result<(), ApiError> {
    let catalog = state.replica.registry.current().await?;
    let current = catalog.require_federation()?.roster.name();
    if current != name {
        let hint = did_you_mean(closest_name(name.as_str(), [current.as_str()]));
        let message = format!("this cluster is not a member of federation {name}{hint}");
        return Err(ApiError::from_reason(ReasonCode::FederationUnknown, message));
    }
    require_other_admitter(&catalog)?;
    Box::pin(membership::leave(state, &actor.name)).await?;
    Ok(())
}

/// Refuses if this cluster is the only admitter of other members.
fn require_other_admitter(catalog: &Catalog) -> Result<(), ApiError> {
    let federation = catalog.require_federation()?;
    let admitters = federation.roster.members().filter(|member| member.is_admitter());
    if admitters.map(|member| member.id).eq([federation.own])
        && federation.roster.members().count() > 1
    {
        let message = "this cluster is the only admitter, and without one no member can be added \
            or removed: first run `causeway federation promote CLUSTER`, or use `causeway \
            federation leave --force`";
        return Err(ApiError::from_reason(ReasonCode::LastAdmitter, message));
    }
    Ok(())
}

/// Warns that a cluster that was just refused or removed still has access.
fn remaining_link(catalog: &Catalog, cluster: &ClusterName) -> Option<ApiWarning> {
    catalog.link(cluster).filter(|link| !link.federated)?;
    let message = format!(
        "{cluster} keeps its pairwise link with this cluster: end it with `causeway link remove \
         {cluster}`"
    );
    Some(cluster_warning("link-remains", cluster, message))
}

fn cluster_warning(reason: &str, cluster: &ClusterName, message: String) -> ApiWarning {
    let reason = reason.to_owned();
    let path = "cluster".to_owned();
    let name = cluster.to_string();
    ApiWarning { reason, path, name, closest: None, message }
}
