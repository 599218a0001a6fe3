//! Creates or joins a federation, and previews what that would make visible.

use super::{membership, namespace_warnings, parse_merge_rule, respond};
use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, parse_field};
use crate::name_check::federation::check_refused;
use crate::propose::propose_change;
use crate::rollback_guard::FORMAT_OF_0_2;
use axum::Json;
use axum::extract::State;
use causeway_api::{
    ExportConsent, FederationEntryRequest, FederationInfo, FederationPreview, WidenedExport,
};
use causeway_catalog::{
    Catalog, CatalogLimit, CommandBody, ExportRecord, FederationMember, MergeRule, RefuseMember,
    Roster, SetFederationMerge, ShareExports,
};
use causeway_documents::{FederationEntry, target_clusters};
use causeway_gateway_state::GatewayState;
use causeway_model::{ClusterLabels, ClusterName, ReasonCode};
use causeway_wire::join_token::FederationToken;
use data_encoding::HEXLOWER;

/// Maximum number of members that a preview lists per export.
const MAX_LISTED_MEMBERS: usize = 10;

fn parse(request: &FederationEntryRequest, own: &ClusterName) -> Result<FederationEntry, ApiError> {
    let token = request.token.as_deref().map(str::parse::<FederationToken>).transpose()?;
    let name = match (&request.name, &token) {
        (Some(name), None) => parse_field("name", name)?,
        (None, Some(token)) => token.name.clone(),
        _ => {
            let rule = "set either name, to create a federation, or token, to join one";
            return Err(ApiError::invalid("name", rule));
        }
    };
    for (field, count, most) in [
        ("refuse", request.refuse.len(), CatalogLimit::Links.limit()),
        ("merge_namespaces", request.merge_namespaces.len(), CatalogLimit::MergeNamespaces.limit()),
    ] {
        if count > most {
            return Err(ApiError::invalid(field, format!("{count} names: list at most {most}")));
        }
    }
    if request.refuse.iter().any(|name| name == own.as_str()) {
        return Err(ApiError::invalid(
            "refuse",
            format!("{own} is this cluster: name only others"),
        ));
    }
    let refused = request.refuse.iter().map(|name| parse_field::<ClusterName>("refuse", name));
    Ok(FederationEntry {
        name,
        token,
        labels: ClusterLabels::try_from(request.labels.clone())
            .map_err(|error| ApiError::invalid("labels", error))?,
        refused: refused.collect::<Result<_, _>>()?,
        merge: parse_merge_rule(&request.merge_namespaces)?,
        consent: request.existing_exports,
    })
}

pub(crate) async fn preview(
    State(state): State<GatewayState>,
    JsonBody(request): JsonBody<FederationEntryRequest>,
) -> Result<Json<FederationPreview>, ApiError> {
    let own = &state.replica.node.cluster().name;
    let entry = parse(&request, own)?;
    let catalog = state.replica.registry.current().await?;
    catalog.require_no_federation()?;
    let mut roster = None;
    let mut warnings = Vec::new();
    if let Some(token) = &entry.token {
        let found = Box::pin(membership::preview(&state, token, entry.labels.clone())).await?;
        warnings
            .extend(request.refuse.iter().filter_map(|name| check_refused(&found, "refuse", name)));
        roster = Some(found);
    }
    let members = roster.iter().flat_map(Roster::members);
    let mut members: Vec<_> = members.filter(|member| member.cluster.name != *own).collect();
    members.sort_by(|a, b| a.cluster.name.cmp(&b.cluster.name));
    let names = members.iter().map(|member| member.cluster.name.to_string()).collect();
    members.retain(|member| !entry.refused.contains(&member.cluster.name));
    let mut exports = Vec::new();
    for export in catalog.widening_exports() {
        exports.push(widened(&catalog, export, &members));
        tokio::task::consume_budget().await;
    }
    let name = entry.name.to_string();
    let digest = digest(&catalog);
    Ok(Json(FederationPreview { name, members: names, exports, digest, warnings }))
}

fn widened(
    catalog: &Catalog,
    export: &ExportRecord,
    members: &[&FederationMember],
) -> WidenedExport {
    let mut gaining = members.iter().filter(|member| {
        let name = &member.cluster.name;
        export.to.selects(name, Some(&member.labels))
            && !catalog.link(name).is_some_and(|link| catalog.is_exported_over(export, link))
    });
    let listed = gaining.by_ref().take(MAX_LISTED_MEMBERS);
    WidenedExport {
        service: export.service.to_string(),
        to: target_clusters(&export.to),
        members: listed.map(|member| member.cluster.name.to_string()).collect(),
        omitted: gaining.count(),
    }
}

fn digest(catalog: &Catalog) -> String {
    let hash = catalog.widening_exports().fold([0; 32], |hash, export| {
        let text = format!("{} {:?}", export.service, target_clusters(&export.to));
        causeway_identity::fingerprint(&[&hash[..], text.as_bytes()].concat())
    });
    HEXLOWER.encode(&hash)
}

pub(crate) async fn enter(
    State(state): State<GatewayState>,
    actor: AuditActor,
    JsonBody(request): JsonBody<FederationEntryRequest>,
) -> Result<Json<FederationInfo>, ApiError> {
    let entry = parse(&request, &state.replica.node.cluster().name)?;
    if request.reconnect {
        let missing = || ApiError::invalid("token", "reconnect needs an admitter's invitation");
        let token = entry.token.ok_or_else(missing)?;
        Box::pin(membership::reconnect(&state, &actor.name, &token)).await?;
        return Ok(respond(&state, None));
    }
    if let Some(previewed) = &request.previewed {
        let catalog = state.replica.registry.current().await?;
        if *previewed != digest(&catalog) {
            let message = "the exports have changed since the preview: review them again";
            return Err(ApiError::from_reason(ReasonCode::ConsentRequired, message));
        }
    }
    Box::pin(execute(&state, &actor, &entry)).await?;
    Ok(respond(&state, namespace_warnings(&state, Some(&request.merge_namespaces))))
}

/// Makes this cluster a member. Its exports are held until the last step, so a failure shares none.
pub(crate) async fn execute(
    state: &GatewayState,
    actor: &AuditActor,
    entry: &FederationEntry,
) -> Result<(), ApiError> {
    let catalog = state.replica.registry.current().await?;
    catalog.require_no_federation()?;
    if let Some(message) = entry.missing_consent(&catalog) {
        return Err(ApiError::from_reason(ReasonCode::ConsentRequired, message));
    }
    actor.rollback.check_format(FORMAT_OF_0_2)?;
    let FederationEntry { name, token, labels, refused, merge, consent } = entry.clone();
    let mut choices: Vec<CommandBody> = Vec::new();
    if let Some(token) = &token {
        Box::pin(membership::join(state, &actor.name, token, labels, refused)).await?;
    } else {
        Box::pin(membership::create(state, &actor.name, name, labels)).await?;
        let refuse = |cluster| CommandBody::from(RefuseMember { cluster, refused: true });
        choices.extend(refused.into_iter().map(refuse));
    }
    if merge != MergeRule::None {
        choices.push(SetFederationMerge { merge_namespaces: merge }.into());
    }
    if consent == Some(ExportConsent::Share) {
        choices.push(ShareExports { services: None }.into());
    }
    for choice in choices {
        propose_change(&state.replica, actor, choice).await.map_err(|mut error| {
            error.problem.message.push_str(
                "; this cluster is a member, but lacks some of its settings: complete them with \
                 `causeway federation refuse` and `causeway federation set`",
            );
            error
        })?;
    }
    Ok(())
}
