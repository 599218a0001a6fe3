//! `/v1/trace-path`: the hops of a call, from the latest measurements of each process.

mod hops;

use super::stats::require_service;
use super::tap::parse_caller;
use crate::error::ApiError;
use crate::extract::{QueryParams, parse_field, parse_optional_field};
use crate::traffic::caller_name;
use axum::Json;
use axum::extract::State;
use axum::http::uri::PathAndQuery;
use axum::http::{Method, StatusCode};
use causeway_api::paths::{PathTrace, TracePathQuery};
use causeway_gateway_state::GatewayState;
use causeway_model::{AccessPort, Protocol, ReasonCode, ServiceName, ServicePort};
use causeway_presence::WorkloadRow;
use causeway_runtime::suggest::{closest_name, did_you_mean};
use causeway_wire::telemetry::links::AskCall;
use causeway_wire::view::{Offer, OfferScope};
use std::sync::Arc;

pub(super) async fn trace(
    State(state): State<GatewayState>,
    QueryParams(query): QueryParams<TracePathQuery>,
) -> Result<Json<PathTrace>, ApiError> {
    let caller = find_caller(&state, &query.from)?;
    let (name, port) = query.to.split_once(':').map_or((&*query.to, None), |(n, p)| (n, Some(p)));
    let service: ServiceName = parse_field("to", name)?;
    require_service(&state.services, &state.telemetry, &service)?;
    let requester = causeway_gateway_state::ViewRequester {
        instance: None,
        locality: &caller.locality,
        workload: caller.workload,
    };
    let mut offers = state.services.view(&service, requester).view.offers;
    offers.retain(|offer| offer.scope != OfferScope::ClustersetName);
    let port = find_port(&offers, &service, parse_optional_field("to", port)?)?;
    offers.retain(|offer| offer.ports.protocol(port.key()).is_some());
    let call = AskCall {
        caller: caller.identity.clone(),
        service,
        port: port.key(),
        request: http_request(&query, port.protocol)?,
        endpoint: None,
    };
    let paths = offers.iter().map(|offer| hops::trace(&state, &caller, offer, call.clone()));
    let paths = futures_util::future::join_all(paths.collect::<Vec<_>>()).await;
    let to = format!("{}:{}", call.service, call.port);
    Ok(Json(PathTrace { from: call.caller.to_string(), to, paths }))
}

/// The live workload that `from` names. Of several, the one with the most connections.
fn find_caller(state: &GatewayState, from: &str) -> Result<Arc<WorkloadRow>, ApiError> {
    let rows: Vec<_> =
        state.workloads.read().presence.workloads().map(|view| view.row.clone()).collect();
    let suffix = parse_caller(from).ok();
    let named = rows.iter().filter(|row| {
        names_of(row)
            .any(|name| name == from || suffix.as_ref().is_some_and(|end| name.ends_with(end)))
    });
    let paths =
        |row: &&Arc<WorkloadRow>| Some(state.telemetry.status(row.workload)?.status.paths.len());
    named.max_by_key(paths).cloned().ok_or_else(|| {
        let known: Vec<_> = rows.iter().flat_map(|row| names_of(row)).collect();
        let message = format!(
            "{from:?} is no running workload of cluster {}: use a name from `causeway workloads`, \
             in the context of the caller's cluster{}",
            state.replica.node.cluster().name,
            did_you_mean(closest_name(from, known.iter().map(String::as_str)))
        );
        ApiError::new(StatusCode::NOT_FOUND, ReasonCode::WorkloadUnknown, message)
    })
}

fn names_of(row: &WorkloadRow) -> impl Iterator<Item = String> {
    let services = row.services.iter().map(|served| served.name.to_string());
    services.chain([caller_name(&row.identity), row.identity.to_string(), row.workload.to_string()])
}

fn find_port(
    offers: &[Offer],
    service: &ServiceName,
    wanted: Option<AccessPort>,
) -> Result<ServicePort, ApiError> {
    let mut ports: Vec<_> = offers.iter().flat_map(|offer| offer.ports.iter()).collect();
    let found = ports.iter().find(|port| wanted.as_ref().is_none_or(|only| only.0 == port.key()));
    if let Some(port) = found {
        return Ok(*port);
    }
    ports.sort_by_key(|port| port.key());
    ports.dedup();
    let known: Vec<_> = ports.iter().map(|port| port.key().to_string()).collect();
    let cause = match wanted {
        Some(port) if !known.is_empty() => {
            format!("{service} has no port {}: use {}", port.0, known.join(" or "))
        }
        _ => format!("no cluster offers a port of {service}: start one of its workloads"),
    };
    Err(ApiError::invalid("to", cause))
}

/// The method and path to authorize, unless the call is a plain connection.
fn http_request(
    query: &TracePathQuery,
    protocol: Protocol,
) -> Result<Option<(String, String)>, ApiError> {
    let method = query.method.as_deref().map(str::to_ascii_uppercase);
    let method = parse_optional_field::<Method>("method", method.as_deref())?;
    let path = parse_optional_field::<PathAndQuery>("path", query.path.as_deref())?;
    let is_http = matches!(protocol, Protocol::Http | Protocol::Grpc);
    Ok((is_http || method.is_some() || path.is_some()).then(|| {
        (method.unwrap_or_default().to_string(), path.map_or("/".into(), |path| path.to_string()))
    }))
}
