//! `/v1/tap`: individual requests and connections, as this cluster's sidecars finish them.

use super::stats::require_service;
use crate::error::ApiError;
use crate::extract::{QueryParams, parse_optional_field};
use crate::scope::NamespaceScope;
use crate::traffic::{ClusterDirectory, caller_name, side_name};
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use causeway_api::tap::{TapEventInfo, TapPage, TapQuery};
use causeway_gateway_state::{ClusterPeers, GatewayState};
use causeway_model::{ClusterId, Label, ReasonCode, SpiffeId, account};
use causeway_stats::LoggedEvent;
use causeway_wire::telemetry::{MAX_TEXT, ObservedBy, ResponsibleParty, TapFilter};
use data_encoding::HEXLOWER;

pub(super) async fn poll(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,
    Extension(peers): Extension<ClusterPeers>,
    QueryParams(query): QueryParams<TapQuery>,
) -> Result<Json<TapPage>, ApiError> {
    let filter = parse_filter(&query)?;
    if let (Some(service), None) = (&filter.service, query.after)
        && scope.contains_service(service)
    {
        require_service(&state.services, &state.telemetry, service)?;
    }
    let names = ClusterDirectory::new(&state.replica);
    let own = state.replica.node.cluster().id;
    let page = {
        let mut log = state.telemetry.events();
        let next = log.position(state.telemetry.now_micros());
        let (events, skipped) = log.after(query.after.unwrap_or(next));
        // sidecars match a part of the identity, so `web` also finds `web-2`
        let matching = events.filter(|logged| {
            let caller = logged.event.caller.as_ref();
            let is_caller = |part: &String| caller.is_some_and(|id| id.to_string().ends_with(part));
            is_visible(&scope, logged)
                && filter.matches(&logged.event)
                && filter.caller.as_ref().is_none_or(is_caller)
        });
        let mut events: Vec<_> = matching.map(|logged| to_api(logged, own, &names)).collect();
        events.sort_by_key(|event| event.at_ms);
        TapPage { events, skipped, next }
    };
    state.telemetry.renew_tap(&peers, &filter, scope.names()).await.map_err(|error| {
        ApiError::new(StatusCode::TOO_MANY_REQUESTS, ReasonCode::TooManyTaps, error.to_string())
    })?;
    Ok(Json(page))
}

/// Whether a workload in `scope` has made or served the call, or it went to a service there.
fn is_visible(scope: &NamespaceScope, logged: &LoggedEvent) -> bool {
    scope.contains_identity(&logged.identity)
        || logged.event.service.as_ref().is_some_and(|service| scope.contains_service(service))
}

fn parse_filter(query: &TapQuery) -> Result<TapFilter, ApiError> {
    let method = query.method.as_deref().map(str::to_ascii_uppercase);
    for (field, text) in [("method", &method), ("path", &query.path), ("caller", &query.caller)] {
        if text.as_ref().is_some_and(|text| text.len() > MAX_TEXT) {
            return Err(ApiError::invalid(field, format!("use at most {MAX_TEXT} bytes")));
        }
    }
    if let Some(path) = query.path.as_ref().filter(|path| !path.starts_with('/')) {
        return Err(ApiError::invalid("path", format!("{path:?} must start with /")));
    }
    parse_optional_field::<Method>("method", method.as_deref())?;
    Ok(TapFilter {
        service: parse_optional_field("service", query.service.as_deref())?,
        caller: query.caller.as_deref().map(parse_caller).transpose()?,
        method,
        path_prefix: query.path.clone(),
        status: query.status.as_deref().map(parse_status).transpose()?,
        min_duration_us: query.min_duration_ms.unwrap_or(0).saturating_mul(1000),
        only_failed: query.failed.unwrap_or(false),
    })
}

/// The end of the SPIFFE IDs that `text` stands for.
pub(super) fn parse_caller(text: &str) -> Result<String, ApiError> {
    let short = text.rsplit_once('.').and_then(|(name, namespace)| {
        Some((namespace.parse::<Label>().ok()?, account::parse(name).ok()?))
    });
    match (text.parse::<SpiffeId>(), short) {
        (Ok(identity), _) => Ok(identity.with_account_label().to_string()),
        (_, Some((namespace, account))) => Ok(format!("/ns/{namespace}/sa/{account}")),
        _ => Err(ApiError::invalid(
            "caller",
            format!("{text:?} is not a caller: use ACCOUNT.NAMESPACE or a SPIFFE ID"),
        )),
    }
}

fn parse_status(text: &str) -> Result<(u16, u16), ApiError> {
    let bound = |digit| text.replace(['x', 'X'], digit).parse::<u16>().ok();
    let is_valid = text.len() == 3 && !text.trim_end_matches(['x', 'X']).contains(['x', 'X']);
    let range = bound("0").zip(bound("9")).filter(|(low, _)| is_valid && *low >= 100);
    range.ok_or_else(|| {
        ApiError::invalid("status", format!("{text:?} is not a status: use one like 503 or 5xx"))
    })
}

fn to_api(logged: &LoggedEvent, own: ClusterId, names: &ClusterDirectory) -> TapEventInfo {
    let event = &logged.event;
    let (caller, caller_cluster, server) = match event.side {
        ObservedBy::Client => (Some(&logged.identity), Some(own), event.peer),
        ObservedBy::Server => {
            (event.caller.as_ref(), event.peer.map(|peer| peer.0), Some((own, logged.workload)))
        }
    };
    TapEventInfo {
        at_ms: event.unix_ms,
        observed_by: side_name(event.side).to_owned(),
        caller: caller.map(ToString::to_string),
        caller_name: caller.map(caller_name),
        caller_cluster: caller_cluster.map(|cluster| names.name(cluster)),
        service: event.service.as_ref().map(ToString::to_string),
        port: event.port,
        cluster: server.map(|(cluster, _)| names.name(cluster)),
        endpoint: server.map(|(_, workload)| workload.to_string()),
        protocol: event.protocol.clone(),
        method: event.method.clone(),
        path: event.path.clone(),
        status: event.status,
        grpc_status: event.grpc_status,
        duration_ms: event.duration_us as f64 / 1000.0,
        bytes_to_server: event.bytes_to_server,
        bytes_to_client: event.bytes_to_client,
        failure: event.failure.clone(),
        party: event
            .failure
            .as_deref()
            .map(|reason| ResponsibleParty::of(reason).as_str().to_owned()),
        trace_id: event.trace_id.map(|id| HEXLOWER.encode(&id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_are_codes_or_classes() {
        for (text, range) in [("503", (503, 503)), ("5xx", (500, 599)), ("40X", (400, 409))] {
            assert_eq!(parse_status(text), Ok(range));
        }
        for text in ["", "5", "5000", "x03", "5x3", "xxx", "099", "+50", "ok!"] {
            assert!(parse_status(text).unwrap_err().problem.message.contains(text), "{text}");
        }
    }
}
