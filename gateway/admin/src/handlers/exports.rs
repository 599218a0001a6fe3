//! `/v1/exports`: services offered to linked clusters.

use super::status::to_strings;
use crate::error::ApiError;
use crate::extract::{
    AuditActor, JsonBody, PathParam, QueryParams, parse_field, parse_optional_field,
};
use crate::name_check::{NameChecker, NameKind};
use crate::propose::propose_change;
use crate::scope::NamespaceScope;
use crate::scope_checks::documents::require_document_share;
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::{
    ApiWarning, ConsistencyQuery, EmptyResponse, ExportInfo, ExportRequest, UnexportQuery,
};
use causeway_catalog::{
    Catalog, CommandOutcome, CommandRefusal, ExportRecord, ExportTo, ShareExports, Unexport,
};
use causeway_documents::{ALL_CLUSTERS, target_clusters};
use causeway_gateway_state::GatewayState;
use causeway_model::{ClusterName, ClusterSelector, ReasonCode, ServiceHandle, ServiceName};
use std::collections::BTreeSet;

pub(super) async fn list(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    QueryParams(query): QueryParams<ConsistencyQuery>,
) -> Result<Json<Vec<ExportInfo>>, ApiError> {
    let catalog = if query.consistent {
        state.replica.registry.current().await?
    } else {
        state.replica.catalog()
    };
    let own = catalog.exports().filter(|export| scope.contains_service(&export.service));
    Ok(Json(own.map(|export| export_to_api(&catalog, export)).collect()))
}

pub(super) async fn put(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    actor: AuditActor,
    PathParam(service): PathParam,
    JsonBody(request): JsonBody<ExportRequest>,
) -> Result<Json<ExportInfo>, ApiError> {
    let command =
        export_command(&service, &request, ServiceHandle(rand::random_range(1..=u64::MAX)))?;
    let service = command.service.clone();
    scope.require_name(&service.to_string())?;
    let catalog = state.replica.catalog();
    // the export of an unknown service creates it
    if scope.is_limited() && catalog.service(&service).is_none() {
        require_document_share(&catalog, "Service", service.namespace().as_str(), 1)?;
    }
    let to = command.to.clone();
    if request.share && request.to.is_none() && request.cluster_selector.is_none() {
        return Ok(Json(share(&state, &actor, service).await?));
    }
    let proposed = propose_change(&state.replica, &actor, command).await?;
    tracing::info!(%service, %to, by = actor.name, "service exported");
    let CommandOutcome::Exported { handle, unlinked } = proposed.outcome else {
        return Err(ApiError::from_reason(
            ReasonCode::Internal,
            "unexpected registry response to an export",
        ));
    };
    if request.share {
        share(&state, &actor, service.clone()).await?;
    }
    let catalog = state.replica.catalog();
    // The result includes clusters from earlier exports. A lagging replica falls back to those in
    // this request.
    let export = catalog.export_of(&service).filter(|export| export.handle == handle);
    let export = export.map_or_else(
        || ExportInfo {
            service: service.to_string(),
            handle: handle.to_string(),
            to: target_clusters(&to),
            not_linked: to_strings(&unlinked),
            selected: Vec::new(),
            held: false,
            warnings: Vec::new(),
        },
        |export| export_to_api(&catalog, export),
    );
    Ok(Json(ExportInfo { warnings: warnings(&state, &export, &to, &unlinked), ..export }))
}

/// The reasons why `export` does not reach all the targets `to` of a request.
fn warnings(
    state: &GatewayState,
    export: &ExportInfo,
    to: &ExportTo,
    unlinked: &[ClusterName],
) -> Vec<ApiWarning> {
    let effect = "the service will be offered once that cluster is linked";
    let known = NameChecker::new(state);
    let names = unlinked
        .iter()
        .filter_map(|name| known.check(NameKind::Cluster, "to", name.as_str(), effect));
    let selector = to.selector().and_then(|selector| {
        let effect = "the service is offered to no cluster by its labels";
        known.check(NameKind::Selector, "cluster_selector", &selector.to_string(), effect)
    });
    let service = &export.service;
    let held = export.held.then(|| ApiWarning {
        reason: "export-held".to_owned(),
        path: "to".to_owned(),
        name: service.clone(),
        closest: None,
        message: format!(
            "the targets that {service} had before this cluster joined its federation do not \
             include the members: run `causeway export {service} --share` to include them"
        ),
    });
    names.chain(selector).chain(held).collect()
}

/// Shares the export of `service`, and returns it with the targets that it has.
async fn share(
    state: &GatewayState,
    actor: &AuditActor,
    service: ServiceName,
) -> Result<ExportInfo, ApiError> {
    current_export(state, &service).await?;
    let services = Some(BTreeSet::from([service.clone()]));
    propose_change(&state.replica, actor, ShareExports { services }).await?;
    current_export(state, &service).await
}

async fn current_export(
    state: &GatewayState,
    service: &ServiceName,
) -> Result<ExportInfo, ApiError> {
    let catalog = state.replica.registry.current().await?;
    let export = catalog.export_of(service).map(|export| export_to_api(&catalog, export));
    export.ok_or_else(|| CommandRefusal::NotExported { service: service.clone() }.into())
}

pub(super) async fn delete(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    actor: AuditActor,
    PathParam(service): PathParam,
    QueryParams(query): QueryParams<UnexportQuery>,
) -> Result<Json<EmptyResponse>, ApiError> {
    let service: ServiceName = parse_field("service", &service)?;
    scope.require_name(&service.to_string())?;
    let from: Option<ClusterName> = parse_optional_field("from", query.from.as_deref())?;
    let from = from.map(|cluster| BTreeSet::from([cluster]));
    propose_change(&state.replica, &actor, Unexport { service: service.clone(), from })
        .await
        .map_err(|error| {
            // If the service is exported, the wrong name is the cluster's.
            let known = state.replica.catalog().export_of(&service).is_some();
            match query.from.as_deref() {
                Some(cluster) if known && error.problem.reason == ReasonCode::NotExported => {
                    error.with_unknown_name(NameKind::Cluster, cluster)
                }
                _ => error,
            }
        })?;
    tracing::info!(
        %service, from = query.from.as_deref().unwrap_or(ALL_CLUSTERS),
        by = actor.name,
        "export removed"
    );
    Ok(Json(EmptyResponse {}))
}

fn export_command(
    service: &str,
    request: &ExportRequest,
    handle: ServiceHandle,
) -> Result<causeway_catalog::Export, ApiError> {
    let service = parse_field("service", service)?;
    let selector: Option<ClusterSelector> = request
        .cluster_selector
        .as_deref()
        .map(|text| parse_field("cluster_selector", text))
        .transpose()?;
    let to = match request.to.as_deref() {
        None => ExportTo::new(BTreeSet::new(), selector),
        Some([]) => {
            return Err(ApiError::invalid(
                "to",
                "the list is empty: name clusters, or omit it to export to every linked cluster",
            ));
        }
        Some([all]) if all == ALL_CLUSTERS && selector.is_none() => ExportTo::All,
        Some(named) => {
            let named: Result<_, ApiError> =
                named.iter().map(|name| parse_field("to", name)).collect();
            ExportTo::new(named?, selector)
        }
    };
    Ok(causeway_catalog::Export { service, handle, to })
}

fn export_to_api(catalog: &Catalog, export: &ExportRecord) -> ExportInfo {
    let linked = export.to.selector().into_iter().flat_map(|_| catalog.links());
    let linked = linked.map(|link| &link.peer.name);
    ExportInfo {
        service: export.service.to_string(),
        handle: export.handle.to_string(),
        to: target_clusters(&export.to),
        not_linked: to_strings(catalog.unlinked_targets(&export.to)),
        selected: to_strings(linked.filter(|name| catalog.is_selected_by(export, name))),
        held: catalog.is_held(export),
        warnings: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets(to: Option<&[&str]>) -> Result<Vec<String>, ApiError> {
        let to = to.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
        export_command(
            "payments.shop",
            &ExportRequest { to, ..Default::default() },
            ServiceHandle(5),
        )
        .map(|command| target_clusters(&command.to))
    }

    #[test]
    fn no_list_or_a_wildcard_means_all_clusters() {
        assert_eq!(targets(None).unwrap(), ["*"]);
        assert_eq!(targets(Some(&["*"])).unwrap(), ["*"]);
        assert_eq!(targets(Some(&["phx", "fra", "phx"])).unwrap(), ["fra", "phx"]);
    }

    #[test]
    fn a_wrong_name_is_refused_with_its_field() {
        for to in [&[][..], &["PHX"], &["phx", "*"]] {
            let problem = targets(Some(to)).unwrap_err().problem;
            assert!(problem.message.starts_with("to: "), "{}", problem.message);
        }
        let error =
            export_command("payments", &ExportRequest::default(), ServiceHandle(5)).unwrap_err();
        assert_eq!(error.status.as_u16(), 400);
        assert!(error.problem.message.starts_with("service: "), "{}", error.problem.message);
    }
}
