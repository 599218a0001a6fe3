//! The routes of the admin API. Each topic has its own file of handlers.

mod access;
mod assignments;
mod audit;
mod backup;
mod certificate_authority;
mod credentials;
mod descriptions;
mod documents;
mod exports;
mod gateways;
mod link_bench;
mod links;
mod log_level;
mod revocations;
mod services;
mod stats;
mod status;
mod tap;
#[cfg(test)]
pub(crate) mod tests;
mod tokens;
mod trace_path;
mod workloads;

use crate::action_log::ActionLog;
use axum::routing::{delete, get, post, put};
use axum::{Extension, Router};
use causeway_gateway_state::{ClusterPeers, GatewayState};

/// Returns all routes, without authorization. `peers` is used to query other gateways.
pub(crate) fn routes(state: &GatewayState, peers: ClusterPeers) -> Router<GatewayState> {
    let with_peers = (state.clone(), peers);
    Router::new()
        .route("/v1/status", get(status::show))
        .route("/v1/services", get(services::list))
        .route("/v1/services/{service}", get(services::show))
        .route("/v1/resolve/{service}", get(services::resolve))
        .route("/v1/workloads", get(workloads::list))
        .route("/v1/gateways", get(gateways::list))
        .route("/v1/gateways/{node}", get(gateways::show).delete(gateways::remove))
        .route("/v1/gateways/{node}/drain", put(gateways::drain))
        .route("/v1/advertised", put(gateways::advertise))
        .route("/v1/tokens", get(tokens::list).post(tokens::create))
        .route("/v1/tokens/{id}", delete(tokens::revoke))
        .route("/v1/links", get(links::list))
        .route("/v1/links/invite", post(links::invite))
        .route("/v1/links/accept", post(links::accept))
        .route("/v1/links/{cluster}", get(links::show).delete(links::remove))
        .route("/v1/links/{cluster}/pause", put(links::pause))
        .route("/v1/links/{cluster}/policy", put(links::policy))
        .route("/v1/exports", get(exports::list))
        .route("/v1/exports/{service}", put(exports::put).delete(exports::delete))
        .route("/v1/backup", get(backup::download))
        .route("/v1/ca", get(certificate_authority::show))
        .route("/v1/ca/rotate", post(certificate_authority::rotate))
        .route("/v1/ca/activate", post(certificate_authority::activate))
        .route("/v1/ca/roots/{root}", delete(certificate_authority::drop_root))
        .route(
            "/v1/revocations",
            get(revocations::list).post(revocations::revoke).delete(revocations::reinstate),
        )
        .merge(crate::diagnosis::routes(state, with_peers.1.clone()))
        .route("/v1/stats", get(stats::list))
        .route("/v1/stats/{service}", get(stats::show))
        .route("/v1/edges", get(stats::edges))
        .route("/v1/sidecars", get(stats::sidecars))
        .route("/v1/tap", get(tap::poll).with_state(with_peers.clone()))
        .route("/v1/log-level", put(log_level::set).with_state(with_peers.clone()))
        .route("/v1/trace-path", get(trace_path::trace))
        .route("/v1/links/{cluster}/bench", post(link_bench::run))
        .route("/v1/audit", get(audit::list))
        .route("/v1/credentials", get(credentials::list).post(credentials::create))
        .route("/v1/credentials/{name}", delete(credentials::revoke))
        .route("/v1/access/test", post(access::test_access))
        .route("/v1/access/report", get(access::report).with_state(with_peers))
        .route("/v1/apply", post(documents::apply))
        .route("/v1/assignments", put(assignments::store).patch(assignments::store))
        .route("/v1/descriptions", get(descriptions::show).put(descriptions::replace))
        .route("/v1/resources/{kind}", get(documents::list))
        .route("/v1/resources/{kind}/{name}", get(documents::show).delete(documents::remove))
        .layer(Extension(ActionLog::start(state)))
}
