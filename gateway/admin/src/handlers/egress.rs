//! `/v1/egress`: which workloads connect to which hosts outside the mesh.

use crate::scope::NamespaceScope;
use crate::traffic;
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::egress::{EgressDestination, EgressResponse};
use causeway_gateway_state::GatewayState;
use causeway_model::SpiffeRole;

pub(super) async fn list(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,
) -> Json<EgressResponse> {
    Json(traffic::compute(&state, move |state| collect(state, &scope)).await)
}

fn collect(state: &GatewayState, scope: &NamespaceScope) -> EgressResponse {
    let now = state.telemetry.now();
    let observed_seconds = state.replica.uptime().as_secs();
    let log = state.telemetry.outside();
    let mut destinations = Vec::new();
    for (caller, hosts) in
        log.callers().iter().filter(|(caller, _)| scope.contains_identity(caller))
    {
        let SpiffeRole::Workload { namespace, account } = caller.role() else { continue };
        destinations.extend(hosts.iter().map(|(to, entry)| EgressDestination {
            namespace: namespace.to_string(),
            account: account.to_string(),
            host: to.host.clone(),
            port: to.port,
            connections: entry.counts.connections,
            refused: entry.counts.refused,
            would_refuse: entry.counts.would_refuse,
            failed: entry.counts.failed,
            idle_seconds: now.saturating_sub(entry.seen_at),
        }));
    }
    EgressResponse { observed_seconds, destinations, omitted: log.omitted }
}
