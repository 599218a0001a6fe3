//! `/v1/descriptions`: platform descriptions of exported services.

use crate::action_log::ActionLog;
use crate::error::ApiError;
use crate::extract::{AuditActor, count_entries, measure_body, parse_field, parse_outline};
use crate::request_limits::RequestWorker;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use causeway_api::EmptyResponse;
use causeway_catalog::CatalogLimit;
use causeway_documents::JsonSize;
use causeway_gateway_state::{DescriptionMap, GatewayState};
use causeway_wire::link::MAX_DESCRIPTION;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// A [`causeway_api::DescriptionsRequest`] whose services are not decoded yet.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DescriptionsOutline<'a> {
    revision: u64,
    #[serde(borrow)]
    services: &'a RawValue,
}

/// [`causeway_api::PeerDescriptions`], without decoding them.
type EncodedDescriptions = BTreeMap<String, BTreeMap<String, Box<RawValue>>>;

pub(super) async fn replace(
    State(state): State<GatewayState>,
    Extension(worker): Extension<RequestWorker>,
    Extension(actions): Extension<ActionLog>,
    actor: AuditActor,
    body: Bytes,
) -> Result<Json<EmptyResponse>, ApiError> {
    let (revision, texts) = worker.run(move || parse_descriptions(&body)).await??;
    state.links.set_descriptions(revision, texts);
    actions.record_unless_repeated(
        &actor,
        "describe-services",
        &state.replica.node.id().to_string(),
    );
    Ok(Json(EmptyResponse {}))
}

/// Returns the revision and the descriptions in their shortest form.
fn parse_descriptions(body: &[u8]) -> Result<(u64, DescriptionMap), ApiError> {
    measure_body(body)?;
    let DescriptionsOutline { revision, services } = parse_outline("body", body)?;
    let count = count_entries(services);
    let limit = CatalogLimit::Services.limit();
    if count > limit {
        let message = format!("{count} descriptions; the limit is {limit}");
        return Err(ApiError::invalid("services", message));
    }
    let services: BTreeMap<String, &RawValue> =
        parse_outline("services", services.get().as_bytes())?;
    let mut texts = DescriptionMap::new();
    for (name, description) in services {
        let json = description.get();
        let text: Cow<'_, str> = match JsonSize::of(json.as_bytes()).values {
            ..=MAX_DESCRIPTION => {
                parse_outline::<Value>(&name, json.as_bytes())?.to_string().into()
            }
            _ => json.into(),
        };
        if text.len() > MAX_DESCRIPTION {
            let message = format!(
                "the description of {name} is {} bytes; the limit is {MAX_DESCRIPTION}",
                text.len()
            );
            return Err(ApiError::invalid("services", message));
        }
        texts.insert(parse_field("service", &name)?, text.into());
    }
    Ok((revision, texts))
}

pub(super) async fn show(State(state): State<GatewayState>) -> Response {
    let catalog = state.replica.catalog();
    let descriptions = state.links.descriptions();
    let of = |link: &causeway_catalog::LinkRecord| {
        let texts = descriptions.for_cluster(link.peer.id)?;
        // Another cluster may send invalid JSON.
        let services = texts
            .iter()
            .filter_map(|(name, text)| Some((name.to_string(), serde_json::from_str(text).ok()?)));
        Some((link.peer.name.to_string(), services.collect()))
    };
    Json::<EncodedDescriptions>(catalog.links().filter_map(of).collect()).into_response()
}
