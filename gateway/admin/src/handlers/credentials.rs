//! `/v1/credentials`: credentials for the admin API. Each named credential has a role and an
//! expiry. Gateways also write a shared, replaceable credential into the contexts on their hosts.
//!
//! The registry stores a credential as a token that cannot be used to join
//! ([`TokenKind::Operator`]). The `authorize` module verifies credentials.

use crate::authorize::temporary::{self, TemporaryCredential};
use crate::authorize::{
    AdminPrincipal, InitialCredential, SHARED_NAME, format_credential, secret_hash,
    shared_credential, shared_token,
};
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
use std::collections::BTreeSet;

/// Default credential lifetime: 90 days.
const DEFAULT_TTL_SECS: u64 = 90 * 24 * 3600;
/// Maximum credential lifetime: one year.
const MAX_TTL_SECS: u64 = 366 * 24 * 3600;
/// Maximum number of namespaces of a limited credential.
const MAX_NAMESPACES: usize = 64;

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
        namespaces: None,
    };
    let own = catalog.tokens().filter_map(|token| credential_to_api(token, now));
    Json(std::iter::once(shared).chain(own).collect())
}

fn credential_to_api(token: &TokenRecord, now: u64) -> Option<CredentialInfo> {
    let TokenKind::Operator { name, role, namespaces } = &token.kind else { return None };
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
        namespaces: namespaces.as_ref().map(|all| all.iter().map(Label::to_string).collect()),
    })
}

pub(super) async fn create(
    State(state): State<GatewayState>,
    actor: AuditActor,
    Extension(initial): Extension<InitialCredential>,
    JsonBody(request): JsonBody<CreateCredentialRequest>,
) -> Result<Json<CreatedCredential>, ApiError> {
    let name: Label = parse_field("name", &request.name)?;
    let role: OperatorRole = parse_field("role", &request.role)?;
    let namespaces = request.namespaces.as_deref().map(|all| parse_namespaces(all, role));
    let namespaces = namespaces.transpose()?;
    if request.temporary {
        let limit = temporary::MAX_TTL_SECS;
        let expires_at = unix_now() + seconds("ttl_seconds", request.ttl_seconds, limit, limit)?;
        let missing = || ApiError::invalid("namespaces", "a temporary credential needs some");
        let namespaces = namespaces.ok_or_else(missing)?;
        // no stored credential has such a name
        let name = format!("{name}.{}", namespaces.first().map_or("", Label::as_str));
        let shared = shared_credential(&state.replica, &state.replica.catalog(), &initial.0);
        let credential = TemporaryCredential { name, role, namespaces, expires_at }.sign(&shared);
        return Ok(Json(CreatedCredential { id: "temporary".to_owned(), credential, expires_at }));
    }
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
    let kind = TokenKind::Operator { name: name.clone(), role, namespaces };
    let verifier = secret_hash(&secret).into();
    propose_change(&state.replica, &actor, CreateToken { id, verifier, kind, uses: 1, expires_at })
        .await?;
    tracing::warn!(%name, %role, by = actor.name, "admin API credential created");
    Ok(Json(CreatedCredential {
        id: id.to_string(),
        credential: format_credential(id, &secret),
        expires_at,
    }))
}

fn parse_namespaces(names: &[String], role: OperatorRole) -> Result<BTreeSet<Label>, ApiError> {
    if role == OperatorRole::Admin {
        let cause = "the role admin concerns the whole cluster: use viewer or operator";
        return Err(ApiError::invalid("namespaces", cause));
    }
    if !(1..=MAX_NAMESPACES).contains(&names.len()) {
        let cause = format!("{} are listed: list 1 to {MAX_NAMESPACES}", names.len());
        return Err(ApiError::invalid("namespaces", cause));
    }
    names.iter().map(|name| parse_field("namespaces", name)).collect()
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
    tracing::warn!(%name, by = actor.name, "admin API credential revoked");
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
    let name = parse_field("name", SHARED_NAME)?;
    let kind = TokenKind::Operator { name, role: OperatorRole::Admin, namespaces: None };
    // The next credential is derived from the ID. The verifier is random and matches no secret.
    let id: TokenId = rand::random::<[u8; 8]>().into();
    let verifier = rand::random::<[u8; 32]>().into();
    propose_change(
        replica,
        actor,
        CreateToken { id, verifier, kind, uses: 1, expires_at: u64::MAX },
    )
    .await?;
    tracing::warn!(by = actor.name, "shared admin API credential replaced");
    Ok(Json(EmptyResponse {}))
}
