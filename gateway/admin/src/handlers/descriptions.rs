//! `/v1/descriptions`: platform descriptions of exported services.

use crate::error::ApiError;
use crate::extract::{JsonBody, parse_field};
use axum::Json;
use axum::extract::State;
use causeway_api::{DescriptionsRequest, PeerDescriptions};
use causeway_gateway_state::{DescriptionMap, GatewayState, StateChange};
use causeway_wire::link::MAX_DESCRIPTION;
use serde_json::{Value, json};

pub(super) async fn replace(
    State(state): State<GatewayState>,
    JsonBody(request): JsonBody<DescriptionsRequest>,
) -> Result<Json<Value>, ApiError> {
    let mut texts = DescriptionMap::new();
    for (name, description) in request.services {
        let text = description.to_string();
        if text.len() > MAX_DESCRIPTION {
            let message = format!(
                "the description of {name} is {} bytes; the limit is {MAX_DESCRIPTION}",
                text.len()
            );
            return Err(ApiError::invalid("services", message));
        }
        texts.insert(parse_field("service", &name)?, text.into());
    }
    if state.soft().descriptions.set_own(request.revision, texts) {
        state.notify(StateChange::Descriptions);
    }
    Ok(Json(json!({})))
}

pub(super) async fn show(State(state): State<GatewayState>) -> Json<PeerDescriptions> {
    let catalog = state.catalog();
    let soft = state.soft();
    let of = |link: &causeway_catalog::LinkRecord| {
        let texts = soft.descriptions.for_cluster(link.peer.id)?;
        // Another cluster may send invalid JSON.
        let services = texts
            .iter()
            .filter_map(|(name, text)| Some((name.to_string(), serde_json::from_str(text).ok()?)));
        Some((link.peer.name.to_string(), services.collect()))
    };
    Json(catalog.links().filter_map(of).collect())
}
