//! Authenticates each request by its bearer credential and checks its role and namespaces.

mod request_description;
pub(crate) mod temporary;

use crate::error::ApiError;
use crate::scope::NamespaceScope;
use crate::scope_checks::is_limited_route;
use axum::extract::{MatchedPath, Request, State};
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use causeway_catalog::{Catalog, OperatorRole, TokenId, TokenKind, TokenRecord};
use causeway_gateway_state::node::SealKeyRing;
use causeway_gateway_state::{ClusterReplica, GatewayState};
use causeway_model::ReasonCode;
use data_encoding::HEXLOWER;
use std::sync::Arc;
use subtle::ConstantTimeEq;
use temporary::TemporaryCredential;

/// Name of the shared credential.
pub(crate) const SHARED_NAME: &str = "gateways";
/// Prefix of named credentials.
const CREDENTIAL_PREFIX: &str = "cwo1_";
/// How long the shared credential outlasts its seal key.
const CONTEXT_UPDATE_SECS: u64 = 5;

/// The authenticated client of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AdminPrincipal {
    /// Name for the audit log.
    pub(super) name: String,
    pub(super) role: OperatorRole,
    pub(super) scope: NamespaceScope,
    /// Whether it used the shared credential that gateways write into contexts.
    pub(super) is_shared: bool,
}

impl AdminPrincipal {
    /// The holder of the shared credential.
    pub(super) fn shared() -> Self {
        let scope = NamespaceScope::default();
        Self { name: SHARED_NAME.to_owned(), role: OperatorRole::Admin, scope, is_shared: true }
    }

    /// Refuses `action` if the role is lower than `required`.
    pub(super) fn require_role(
        &self,
        required: OperatorRole,
        action: &str,
    ) -> Result<(), ApiError> {
        if self.role >= required {
            return Ok(());
        }
        let message = format!(
            "{action} needs the role {required}, but your credential ({}) has the role {}: ask a \
             cluster admin for another one (`causeway credential create`) and pass its file with \
             --credential",
            self.name, self.role
        );
        Err(ApiError::new(StatusCode::FORBIDDEN, ReasonCode::RoleTooLow, message))
    }
}

/// Maps a presented credential to its holder, or to `None` if it is invalid.
pub(crate) type AdminAuthenticator = Arc<dyn Fn(&str) -> Option<AdminPrincipal> + Send + Sync>;

/// The shared credential until it is replaced.
#[derive(Clone)]
pub(crate) struct InitialCredential(pub(crate) Arc<str>);

/// Returns an authenticator for the cluster's credentials. `initial` is the shared credential until
/// it is replaced.
pub(crate) fn authenticator(state: GatewayState, initial: String) -> AdminAuthenticator {
    Arc::new(move |presented: &str| {
        let catalog = state.replica.catalog();
        let shared = shared_credential(&state.replica, &catalog, &initial);
        let outgoing = outgoing_credential(&state.replica, &catalog);
        if credentials_match(presented, &shared) || credentials_match(presented, &outgoing) {
            return Some(AdminPrincipal::shared());
        }
        let now = causeway_runtime::clock::unix_now();
        let Some(temporary) = TemporaryCredential::verify(presented, &shared, now) else {
            return authenticate_named(&catalog, presented, now);
        };
        let scope = NamespaceScope::new(Some(temporary.namespaces));
        Some(AdminPrincipal { name: temporary.name, role: temporary.role, scope, is_shared: false })
    })
}

/// Returns the current shared credential, which gateways write into contexts.
pub fn shared_credential(replica: &ClusterReplica, catalog: &Catalog, initial: &str) -> String {
    if shared_token(catalog).is_none() && seal_rotated_at(catalog).is_none() {
        return initial.to_owned();
    }
    derive_shared(
        replica
            .seal_keys()
            .inspect_err(|error| {
                tracing::debug!(%error, "there is no shared credential");
            })
            .ok(),
        catalog,
    )
}

/// Returns the shared credential of the previous seal key while gateways rewrite their contexts.
fn outgoing_credential(replica: &ClusterReplica, catalog: &Catalog) -> String {
    let now = causeway_runtime::clock::unix_now();
    let recent = seal_rotated_at(catalog).filter(|at| at.abs_diff(now) < CONTEXT_UPDATE_SECS);
    derive_shared(recent.and_then(|_| replica.seal_keys().ok()?.previous()), catalog)
}

/// Without the seal key it is empty, which never matches.
fn derive_shared(seal: Option<SealKeyRing>, catalog: &Catalog) -> String {
    let replacement = shared_token(catalog).map_or(&[][..], |token| &token.id.0);
    seal.map(|seal| seal.credential(replacement)).unwrap_or_default()
}

fn seal_rotated_at(catalog: &Catalog) -> Option<u64> {
    Some(catalog.cluster()?.ca.seal_rotation.as_ref()?.at)
}

/// Returns the token from which the shared credential is derived, if it was ever replaced.
pub(crate) fn shared_token(catalog: &Catalog) -> Option<&TokenRecord> {
    let replaced = catalog.tokens().filter(|token| {
        matches!(&token.kind, TokenKind::Operator { name, .. } if name.as_str() == SHARED_NAME)
            && !token.revoked
    });
    replaced.max_by_key(|token| (token.created_at, token.id))
}

/// Compares two credentials in constant time.
pub(crate) fn credentials_match(presented: &str, credential: &str) -> bool {
    !credential.is_empty() && bool::from(presented.as_bytes().ct_eq(credential.as_bytes()))
}

/// Returns the holder of a valid named credential.
fn authenticate_named(catalog: &Catalog, presented: &str, now: u64) -> Option<AdminPrincipal> {
    let (id, secret) = parse_credential(presented)?;
    let token = catalog.token(id)?;
    let TokenKind::Operator { name, role, namespaces } = &token.kind else { return None };
    let is_known = bool::from(token.verifier.0.ct_eq(&secret_hash(&secret)));
    let is_valid = is_known
        && token
            .check(now)
            .inspect_err(|error| {
                tracing::debug!(%name, %error, "a known credential is not valid");
            })
            .is_ok();
    let scope = NamespaceScope::new(namespaces.clone());
    is_valid.then(|| AdminPrincipal {
        name: name.to_string(),
        role: *role,
        scope,
        is_shared: false,
    })
}

/// Encodes a credential as text.
pub(crate) fn format_credential(id: TokenId, secret: &[u8; 32]) -> String {
    format!("{CREDENTIAL_PREFIX}{id}_{}", HEXLOWER.encode(secret))
}

fn parse_credential(text: &str) -> Option<(TokenId, [u8; 32])> {
    let (id, secret) = text.strip_prefix(CREDENTIAL_PREFIX)?.split_once('_')?;
    Some((id.parse().ok()?, HEXLOWER.decode(secret.as_bytes()).ok()?.try_into().ok()?))
}

/// The verifier stored in the registry. The secret is random, so a plain hash reveals nothing.
pub(crate) fn secret_hash(secret: &[u8; 32]) -> [u8; 32] {
    causeway_identity::fingerprint(secret)
}

/// Returns the request's bearer token.
pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let mut given = headers.get_all(AUTHORIZATION).iter();
    let (Some(value), None) = (given.next(), given.next()) else { return None };
    let (scheme, presented) = value.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| presented.trim())
}

/// Middleware that requires a valid credential with a sufficient role, and passes the principal and
/// its scope to the handler.
pub(crate) async fn authorize(
    State(identify): State<AdminAuthenticator>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(operator) = bearer_token(request.headers()).and_then(|presented| identify(presented))
    else {
        tracing::debug!(
            path = request.uri().path(),
            "admin API request without a valid credential"
        );
        return unauthorized();
    };
    let method = request.method();
    let path = request.uri().path();
    let action = request_description::describe(method, path);
    let route = request.extensions().get::<MatchedPath>();
    if operator.scope.is_limited()
        && route.is_some_and(|route| !is_limited_route(method, route.as_str()))
    {
        let what = format!("{action} concerns the whole cluster, so it");
        return operator.scope.refusal(&what).into_response();
    }
    if let Err(error) = operator.require_role(required_role(method, path), &action) {
        return error.into_response();
    }
    if !method.is_safe() {
        tracing::debug!(by = operator.name, role = ?operator.role, "authorized");
    }
    request.extensions_mut().insert(operator.scope.clone());
    request.extensions_mut().insert(operator);
    next.run(request).await
}

fn unauthorized() -> Response {
    let problem = ApiError::new(
        StatusCode::UNAUTHORIZED,
        ReasonCode::Unauthorized,
        "the credential is missing, expired, revoked or from another cluster: use the context \
         written by the cluster's first gateway (--context), or a credential from `causeway \
         credential create` (--credential); over HTTP, send the header `Authorization: Bearer \
         CREDENTIAL`",
    );
    let mut response = problem.into_response();
    response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    response
}

/// Minimum role for a method and path. The token and document handlers may require more, depending
/// on the content.
pub(crate) fn required_role(method: &Method, path: &str) -> OperatorRole {
    /// POST paths open to viewers. The last two are included for dry runs.
    const READ_ONLY_POSTS: [&str; 3] = ["/v1/access/test", "/v1/apply", "/v1/undo"];
    /// Paths that operators may change. All others affect the cluster's trust or keys.
    const OPERATOR_PATHS: [&str; 9] = [
        "/v1/evacuations",
        "/v1/log-level",
        "/v1/exports/",
        "/v1/tokens",
        "/v1/revocations",
        "/v1/resources/",
        "/v1/assignments",
        "/v1/ingresses",
        "/v1/descriptions",
    ];
    let reads = matches!(*method, Method::GET | Method::HEAD);
    match path {
        "/v1/backup" => OperatorRole::Admin,
        path if reads || READ_ONLY_POSTS.contains(&path) => OperatorRole::Viewer,
        path if OPERATOR_PATHS.iter().any(|prefix| path.starts_with(prefix)) => {
            OperatorRole::Operator
        }
        _ => OperatorRole::Admin,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_requires_the_expected_role() {
        use OperatorRole::{Admin, Operator, Viewer};
        for (request, role) in [
            ("GET /v1/status", Viewer),
            ("GET /v1/credentials", Viewer),
            ("POST /v1/access/test", Viewer),
            ("POST /v1/apply", Viewer),
            ("GET /v1/backup", Admin),
            ("PUT /v1/exports/a.b", Operator),
            ("POST /v1/tokens", Operator),
            ("POST /v1/revocations", Operator),
            ("DELETE /v1/resources/route/a.b", Operator),
            ("PUT /v1/assignments", Operator),
            ("POST /v1/links/invite", Admin),
            ("PUT /v1/gateways/1/drain", Admin),
            ("POST /v1/ca/rotate", Admin),
            ("POST /v1/ca/seal-key", Admin),
            ("POST /v1/credentials", Admin),
            ("DELETE /v1/credentials/ana", Admin),
            ("POST /v1/what-comes-later", Admin),
        ] {
            let (method, path) = request.split_once(' ').unwrap();
            assert_eq!(required_role(&method.parse().unwrap(), path), role, "{request}");
        }
    }

    #[test]
    fn a_credential_round_trips() {
        let id = TokenId([7; 8]);
        let secret = [9; 32];
        let text = format_credential(id, &secret);
        assert_eq!(parse_credential(&text), Some((id, secret)));
        for wrong in ["", "cwo1_", "cwo1_07_09", &text[1..], &text[..text.len() - 1]] {
            assert_eq!(parse_credential(wrong), None, "{wrong}");
        }
    }
}
