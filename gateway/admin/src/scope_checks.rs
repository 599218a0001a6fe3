//! Refuses the requests of a limited credential that reach beyond its namespaces.
//!
//! It may only use the routes in [`LIMITED_ROUTES`]. Each of their handlers filters its response,
//! or refuses, by the [`NamespaceScope`] of the request.

pub(crate) mod documents;
pub(crate) mod quota;

use crate::error::ApiError;
use crate::scope::NamespaceScope;
use axum::http::{Method, StatusCode};
use causeway_api::text::join_limited;
use causeway_model::ReasonCode;

const LIMITED_ROUTES: [&str; 28] = [
    "GET /v1/status",
    "GET /v1/services",
    "GET /v1/services/{service}",
    "GET /v1/resolve/{service}",
    "GET /v1/workloads",
    "GET /v1/tokens",
    "POST /v1/tokens",
    "DELETE /v1/tokens/{id}",
    "GET /v1/exports",
    "PUT /v1/exports/{service}",
    "DELETE /v1/exports/{service}",
    "GET /v1/diagnose",
    "GET /v1/stats",
    "GET /v1/stats/{service}",
    "GET /v1/edges",
    "GET /v1/locality",
    "GET /v1/egress",
    "GET /v1/sidecars",
    "GET /v1/tap",
    "POST /v1/access/test",
    "GET /v1/access/report",
    "POST /v1/apply",
    "GET /v1/watches/{id}",
    "GET /v1/history",
    "POST /v1/undo",
    "GET /v1/resources/{kind}",
    "GET /v1/resources/{kind}/{name}",
    "DELETE /v1/resources/{kind}/{name}",
];

/// Whether a limited credential may use `method` on `route`, which is a path with placeholders.
pub(crate) fn is_limited_route(method: &Method, route: &str) -> bool {
    LIMITED_ROUTES.contains(&format!("{method} {route}").as_str())
}

impl NamespaceScope {
    /// Refuses `name`, of the form `NAME.NAMESPACE`, unless it is in the scope. The error does not
    /// depend on whether it exists.
    pub(crate) fn require_name(&self, name: &str) -> Result<(), ApiError> {
        if self.contains_name(name) { Ok(()) } else { Err(self.refusal(name)) }
    }

    /// The error for something outside the scope.
    pub(crate) fn refusal(&self, what: &str) -> ApiError {
        let what: String = what.chars().take(400).collect();
        let names = join_limited(self.names().unwrap_or_default().iter(), 8, ", ");
        let message = format!(
            "{what} is outside the namespaces of your credential ({names}): ask a cluster admin \
             for another one"
        );
        ApiError::new(StatusCode::FORBIDDEN, ReasonCode::RoleTooLow, message)
    }
}
