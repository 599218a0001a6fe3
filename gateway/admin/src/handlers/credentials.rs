//! `/v1/credentials`: credentials for the admin API. Each named credential has a role and an
//! expiry. Gateways also write a shared, replaceable credential into the contexts on their hosts.
//!
//! The registry stores a credential as a token that cannot be used to join
//! ([`TokenKind::Operator`]). The `authorize` module verifies credentials.

use crate::authorize::{AdminPrincipal, SHARED_NAME, format_credential, secret_hash, shared_token};
use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, PathParam, parse_field, seconds};
use crate::name_check::NameKind;
use crate::propose::propose_change;
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use causeway_api::{
    CreateCredentialRequest, CreatedCredential, CredentialInfo, CredentialState, EmptyResponse,
};
use causeway_catalog::{
    Catalog, CreateToken, OperatorRole, RevokeToken, TokenId, TokenKind, TokenRecord,
};
use causeway_gateway_state::{ClusterReplica, GatewayState};
use causeway_model::{Label, ReasonCode};
use causeway_runtime::clock::unix_now;

/// Default credential lifetime: 90 days.
const DEFAULT_TTL_SECS: u64 = 90 * 24 * 3600;
/// Maximum credential lifetime: one year.
const MAX_TTL_SECS: u64 = 366 * 24 * 3600;

pub(super) async fn list(State(state): State<GatewayState>) -> Json<Vec<CredentialInfo>> {
    let catalog = state.replica.catalog();
    let now = unix_now();
    let shared = CredentialInfo {
        name: SHARED_NAME.to_owned(),
        id: shared_token(&catalog).map(|token| token.id.to_string()),
        role: OperatorRole::Admin.to_string(),
        expires_at: None,
        state: CredentialState::Valid.into(),
        created_by: None,
    };
    let own = catalog.tokens().filter_map(|token| credential_to_api(token, now));
    Json(std::iter::once(shared).chain(own).collect())
}

fn credential_to_api(token: &TokenRecord, now: u64) -> Option<CredentialInfo> {
    let TokenKind::Operator { name, role } = &token.kind else { return None };
    let state = match token.check(now) {
        Ok(()) => CredentialState::Valid,
        Err(_) if token.revoked => CredentialState::Revoked,
        Err(_) => CredentialState::Expired,
    };
    (name.as_str() != SHARED_NAME).then(|| CredentialInfo {
        name: name.to_string(),
        id: Some(token.id.to_string()),
        role: role.to_string(),
        expires_at: Some(token.expires_at),
        state: state.into(),
        created_by: Some(token.created_by.clone()),
    })
}

pub(super) async fn create(
    State(state): State<GatewayState>,
    actor: AuditActor,
    JsonBody(request): JsonBody<CreateCredentialRequest>,
) -> Result<Json<CreatedCredential>, ApiError> {
    let name: Label = parse_field("name", &request.name)?;
    let role: OperatorRole = parse_field("role", &request.role)?;
    let ttl = seconds("ttl_seconds", request.ttl_seconds, DEFAULT_TTL_SECS, MAX_TTL_SECS)?;
    let now = unix_now();
    if name.as_str() == SHARED_NAME
        || valid_credentials(&state.replica.catalog(), &name, now).next().is_some()
    {
        let message =
            format!("{name} already has a credential: revoke it first, or choose another name");
        return Err(ApiError::from_reason(ReasonCode::CredentialExists, message));
    }
    let id: TokenId = rand::random::<[u8; 8]>().into();
    let secret: [u8; 32] = rand::random();
    let expires_at = now + ttl;
    let kind = TokenKind::Operator { name: name.clone(), role };
    let verifier = secret_hash(&secret).into();
    propose_change(&state.replica, &actor, CreateToken { id, verifier, kind, uses: 1, expires_at })
        .await?;
    tracing::warn!(%name, %role, by = actor.0, "admin API credential created");
    Ok(Json(CreatedCredential {
        id: id.to_string(),
        credential: format_credential(id, &secret),
        expires_at,
    }))
}

/// Returns the valid credentials with this name.
fn valid_credentials<'c>(
    catalog: &'c Catalog,
    name: &Label,
    now: u64,
) -> impl Iterator<Item = &'c TokenRecord> {
    catalog.tokens().filter(move |token| {
        matches!(&token.kind, TokenKind::Operator { name: known, .. } if known == name)
            && token.check(now).is_ok()
    })
}

pub(super) async fn revoke(
    State(state): State<GatewayState>,
    actor: AuditActor,
    Extension(operator): Extension<AdminPrincipal>,
    PathParam(name): PathParam,
) -> Result<Json<EmptyResponse>, ApiError> {
    let name: Label = parse_field("name", &name)?;
    if name.as_str() == SHARED_NAME {
        return replace_shared(&state.replica, &actor, &operator).await;
    }
    let ids: Vec<TokenId> = valid_credentials(&state.replica.catalog(), &name, unix_now())
        .map(|token| token.id)
        .collect();
    if ids.is_empty() {
        let message = format!(
            "there is no valid credential for {:?}: see `causeway credential list`",
            name.as_str()
        );
        let error = ApiError::new(StatusCode::NOT_FOUND, ReasonCode::CredentialUnknown, message);
        return Err(error.with_unknown_name(NameKind::Credential, name.as_str()));
    }
    for id in ids {
        propose_change(&state.replica, &actor, RevokeToken { id }).await?;
    }
    tracing::warn!(%name, by = actor.0, "admin API credential revoked");
    Ok(Json(EmptyResponse {}))
}

/// Replaces the shared credential. Gateways write the new one into the contexts on their hosts, so
/// nobody is locked out permanently.
async fn replace_shared(
    replica: &ClusterReplica,
    actor: &AuditActor,
    operator: &AdminPrincipal,
) -> Result<Json<EmptyResponse>, ApiError> {
    if operator.is_shared {
        let message = "this request uses the credential it would revoke: create your own with \
            `causeway credential create NAME --role admin` and use that (--credential FILE)";
        return Err(ApiError::from_reason(ReasonCode::CredentialInUse, message));
    }
    let kind =
        TokenKind::Operator { name: parse_field("name", SHARED_NAME)?, role: OperatorRole::Admin };
    // The next credential is derived from the ID. The verifier is random and matches no secret.
    let id: TokenId = rand::random::<[u8; 8]>().into();
    let verifier = rand::random::<[u8; 32]>().into();
    propose_change(
        replica,
        actor,
        CreateToken { id, verifier, kind, uses: 1, expires_at: u64::MAX },
    )
    .await?;
    tracing::warn!(by = actor.0, "shared admin API credential replaced");
    Ok(Json(EmptyResponse {}))
}
