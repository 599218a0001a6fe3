//! `/v1/links/CLUSTER/bench`: measures the throughput to a linked cluster.

use super::links::require_link;
use crate::error::ApiError;
use crate::extract::{JsonBody, PathParam, parse_field, seconds};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use causeway_api::paths::{LinkBenchRequest, LinkBenchResult};
use causeway_gateway_links::{MAX_BENCH, bench};
use causeway_gateway_state::GatewayState;
use causeway_gateway_state::telemetry::link_queries::LinkQueryError;
use causeway_model::ReasonCode;
use std::time::Duration;

pub(super) async fn run(
    State(state): State<GatewayState>,
    PathParam(name): PathParam,
    JsonBody(request): JsonBody<LinkBenchRequest>,
) -> Result<Json<LinkBenchResult>, ApiError> {
    let length = seconds("seconds", request.seconds.map(u64::from), 3, MAX_BENCH.as_secs())?;
    let cluster = require_link(&state.replica.catalog(), &parse_field("cluster", &name)?)?.peer.id;
    let failed = |error: LinkQueryError| {
        let message = format!("cannot measure the link to {name}: {error}");
        ApiError::new(StatusCode::CONFLICT, ReasonCode::BenchFailed, message)
    };
    let link = state.telemetry.links.link_connection(cluster).map_err(failed)?;
    let measured =
        bench(&state.telemetry, &link, Duration::from_secs(length)).await.map_err(failed)?;
    let paths = state.forwarder.paths();
    let over_tcp = paths.iter().any(|path| path.node == link.node && path.over_tcp);
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    Ok(Json(LinkBenchResult {
        cluster: name,
        gateway: link.node.to_string(),
        transport: if over_tcp { "tcp" } else { "udp" }.to_owned(),
        seconds: measured.elapsed.as_secs_f64(),
        bytes: measured.bytes,
        bits_per_second: measured.bits_per_second,
        idle_rtt_us: micros(measured.idle_rtt),
        loaded_rtt_us: micros(measured.loaded_rtt),
        loss_ratio: measured.loss_ratio,
        mtu: link.connection.stats().path.current_mtu,
    }))
}
