//! The routes of the admin API. Each topic has its own file of handlers.

mod access;
mod assignments;
mod audit;
mod backup;
mod certificate_authority;
mod credentials;
mod descriptions;
mod documents;
mod egress;
mod evacuations;
mod exports;
mod federation;
mod gateways;
mod ingresses;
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
use crate::diagnosis::{self, DiagnosisCache};
use axum::{Extension, Router, routing};
use causeway_gateway_state::{ClusterPeers, GatewayState};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Returns all routes, without authorization. `peers` is used to query other gateways.
pub(crate) fn routes(state: &GatewayState, peers: ClusterPeers) -> Router<GatewayState> {
    route_operations()
        .layer(Extension(peers))
        .layer(Extension(documents::watch::ChangeWatches::default()))
        .layer(Extension(ActionLog::start(state)))
        .layer(Extension(Arc::new(Mutex::new(DiagnosisCache::default()))))
}

/// Builds the router and the API reference from one table. The reference takes the types of
/// queries, bodies and responses from each handler's signature.
macro_rules! operations {
    ($($method:ident $path:literal => $handler:path, $summary:literal;)*) => {
        fn route_operations() -> Router<GatewayState> {
            Router::new()$(.route($path, routing::$method($handler)))*
        }

        #[cfg(test)]
        fn describe_operations(api: &mut tests::openapi::OpenApiBuilder) {
            $(api.add(stringify!($method), $path, $summary, $handler);)*
        }
    };
}

operations! {
    get "/v1/status" => status::show, "Show this gateway and its cluster";
    get "/v1/services" => services::list, "List or watch services";
    get "/v1/services/{service}" => services::show, "Show a service in detail";
    get "/v1/resolve/{service}" => services::resolve, "Find the offers of a service";
    get "/v1/workloads" => workloads::list, "List live workloads";
    get "/v1/gateways" => gateways::list, "List gateways";
    get "/v1/gateways/{node}" => gateways::show, "Show a gateway";
    delete "/v1/gateways/{node}" => gateways::remove, "Remove a gateway";
    put "/v1/gateways/{node}/drain" => gateways::drain, "Drain or undrain a gateway";
    put "/v1/advertised" => gateways::advertise, "Set this gateway's addresses for links";
    get "/v1/tokens" => tokens::list, "List join tokens and invites";
    post "/v1/tokens" => tokens::create, "Create a join token";
    delete "/v1/tokens/{id}" => tokens::revoke, "Revoke a join token or an invite";
    get "/v1/links" => links::list, "List links";
    post "/v1/links/invite" => links::invite, "Invite another cluster";
    post "/v1/links/accept" => links::accept, "Accept an invite";
    get "/v1/links/{cluster}" => links::show, "Show a link";
    delete "/v1/links/{cluster}" => links::remove, "Remove a link";
    put "/v1/links/{cluster}/pause" => links::pause, "Pause or resume a link";
    put "/v1/links/{cluster}/policy" => links::policy, "Change the policy of a link";
    post "/v1/links/{cluster}/bench" => link_bench::run, "Measure a link";
    get "/v1/federation" => federation::show, "Show the federation and its members";
    post "/v1/federation" => federation::entry::enter, "Create or join a federation";
    delete "/v1/federation" => federation::leave, "Leave the federation";
    post "/v1/federation/preview" => federation::entry::preview, "Preview creating or joining";
    post "/v1/federation/invite" => federation::members::invite, "Invite clusters to join";
    put "/v1/federation/policy" => federation::policy, "Merge services or share held exports";
    put "/v1/federation/members/{cluster}" => federation::members::update, "Change a member";
    delete "/v1/federation/members/{cluster}" => federation::members::remove, "Remove a member";
    put "/v1/federation/refusals/{cluster}" => federation::refuse, "Refuse a member";
    delete "/v1/federation/refusals/{cluster}" => federation::accept, "Accept a member";
    get "/v1/exports" => exports::list, "List exports";
    put "/v1/exports/{service}" => exports::put, "Export a service";
    delete "/v1/exports/{service}" => exports::delete, "Remove an export";
    get "/v1/evacuations" => evacuations::list, "List current and recent evacuations";
    post "/v1/evacuations" => evacuations::start, "Move traffic away from a zone or cluster";
    delete "/v1/evacuations" => evacuations::undo, "Undo an evacuation";
    get "/v1/evacuations/preview" => evacuations::show_preview, "Preview an evacuation";
    get "/v1/backup" => backup::download, "Download a file for `causeway restore`";
    get "/v1/ca" => certificate_authority::show, "Show the certificate authority";
    post "/v1/ca/rotate" => certificate_authority::rotate, "Start a root rotation";
    post "/v1/ca/activate" => certificate_authority::activate, "Activate the announced root now";
    post "/v1/ca/seal-key" => certificate_authority::rotate_seal_key, "Rotate the seal key";
    delete "/v1/ca/roots/{root}" => certificate_authority::drop_root, "Stop trusting a root";
    get "/v1/revocations" => revocations::list, "List revocations";
    post "/v1/revocations" => revocations::revoke, "Revoke certificates";
    delete "/v1/revocations" => revocations::reinstate, "Remove a revocation";
    get "/v1/check" => diagnosis::check, "Run all checks";
    get "/v1/diagnose" => diagnosis::diagnose, "Rank the causes of what is broken or slow";
    get "/v1/stats" => stats::list, "List traffic by service";
    get "/v1/stats/{service}" => stats::show, "Show the traffic of a service";
    get "/v1/edges" => stats::edges, "List traffic by caller and service";
    get "/v1/locality" => stats::locality, "List traffic between zones and regions";
    get "/v1/egress" => egress::list, "List destinations outside the mesh";
    get "/v1/sidecars" => stats::sidecars, "List the status of sidecars";
    get "/v1/tap" => tap::poll, "Poll for individual requests";
    put "/v1/log-level" => log_level::set, "Change a log filter for a while";
    get "/v1/trace-path" => trace_path::trace, "Trace the path of a call";
    get "/v1/audit" => audit::list, "List audit entries, newest first";
    get "/v1/credentials" => credentials::list, "List credentials";
    post "/v1/credentials" => credentials::create, "Create a credential";
    delete "/v1/credentials/{name}" => credentials::revoke, "Revoke a credential";
    post "/v1/access/test" => access::test_access, "Evaluate access policies for a call";
    get "/v1/access/report" => access::report, "Show what dry-run policies would have refused";
    post "/v1/apply" => documents::apply, "Apply documents, or plan their changes";
    get "/v1/watches/{id}" => documents::watch::show, "Show the state of a watched change";
    get "/v1/history" => documents::history::list, "List changes of documents, newest first";
    post "/v1/undo" => documents::history::undo, "Undo a change of documents";
    put "/v1/assignments" => assignments::store, "Replace the platform's assignments";
    patch "/v1/assignments" => assignments::store, "Update the platform's assignments";
    put "/v1/ingresses" => ingresses::store, "Replace the platform's ingresses";
    patch "/v1/ingresses" => ingresses::store, "Update the platform's ingresses";
    get "/v1/descriptions" => descriptions::show, "List linked clusters' service descriptions";
    put "/v1/descriptions" => descriptions::replace, "Replace this cluster's service descriptions";
    get "/v1/resources/{kind}" => documents::list, "List the documents of a kind";
    get "/v1/resources/{kind}/{name}" => documents::show, "Show a document";
    delete "/v1/resources/{kind}/{name}" => documents::remove, "Delete a document";
}
