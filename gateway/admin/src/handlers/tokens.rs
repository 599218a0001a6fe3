//! `/v1/tokens`: join tokens and link invites, as one list.

mod permissions;

use crate::authorize::AdminPrincipal;
use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, PathParam, parse_field};
use crate::join_tokens::{TokenSeed, addresses, mint, plan};
use crate::name_check::NameChecker;
use crate::propose::propose_change;
use crate::scope::NamespaceScope;
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::{ApiWarning, CreateTokenRequest, CreatedToken, EmptyResponse, TokenInfo};
use causeway_catalog::{
    Catalog, CommandRefusal, InviteId, InviteRecord, RevokeInvite, RevokeToken, ServiceDeclaration,
    TokenId, TokenKind, TokenRecord,
};
use causeway_gateway_state::{GatewayState, REGISTRY_NOT_RECEIVED, protocol_mismatch};
use causeway_model::{PortSet, ReasonCode, ServicePort};
use causeway_runtime::clock::unix_now;

pub(super) async fn create(
    State(state): State<GatewayState>,
    actor: AuditActor,
    Extension(operator): Extension<AdminPrincipal>,
    JsonBody(request): JsonBody<CreateTokenRequest>,
) -> Result<Json<CreatedToken>, ApiError> {
    let cluster = state.replica.cluster();
    let plan = plan(&request, &cluster.trust_domain)?;
    let fingerprint = {
        let catalog = state.replica.catalog();
        let root = catalog
            .cluster()
            .and_then(|cluster| cluster.ca.active_root_der())
            .ok_or_else(|| ApiError::from_reason(ReasonCode::NotReady, REGISTRY_NOT_RECEIVED))?;
        causeway_identity::fingerprint(root)
    };
    let gateways = addresses(state.replica.node.id(), &state.replica.gateways());
    let seal = state
        .replica
        .seal_keys()
        .map_err(|error| ApiError::from_reason(ReasonCode::NotReady, error))?;
    let fresh = TokenSeed { id: seal.new_token_id(), secret: rand::random(), now: unix_now() };
    let (token, mut command) = mint(&plan, &cluster, fingerprint, gateways, &fresh)?;
    permissions::authorize(&state, &operator, &command.kind)?;
    let mut warnings = Vec::new();
    if let TokenKind::Workload { services, .. } = &mut command.kind {
        let catalog = state.replica.catalog();
        warnings = protocol_warnings(services, &catalog);
        inherit_declared_protocols(services, &catalog);
    }
    command.verifier = seal.mask_verifier(&token.core.id, command.verifier.0).into();
    omit_declared_ports(&state.replica.catalog(), &mut command.kind);
    warnings.extend(imported_name_warnings(&state, &command.kind));
    propose_change(&state.replica, &actor, command).await?;
    tracing::info!(
        token = token.core.id_text(),
        role = request.role,
        by = actor.name,
        "join token created"
    );
    Ok(Json(CreatedToken {
        id: token.core.id_text(),
        token: token.to_string(),
        expires_at: token.core.expires_at,
        warnings,
    }))
}

/// Gives each port without a protocol the protocol that its service declares.
fn inherit_declared_protocols(services: &mut [ServiceDeclaration], catalog: &Catalog) {
    for service in services {
        if let Some(known) = catalog.service(&service.name) {
            service.ports = service.ports.as_declared(&known.ports);
        }
    }
}

/// Returns warnings for ports that are declared with a different protocol.
fn protocol_warnings(services: &[ServiceDeclaration], catalog: &Catalog) -> Vec<ApiWarning> {
    let of_service = |service: &ServiceDeclaration| {
        let declared =
            catalog.service(&service.name).map(|known| known.ports.clone()).unwrap_or_default();
        let name = service.name.to_string();
        protocol_mismatch::differences(&service.name, &service.ports, &declared).into_iter().map(
            move |difference| ApiWarning {
                reason: protocol_mismatch::REASON.to_owned(),
                path: "services".to_owned(),
                name: name.clone(),
                closest: None,
                message: format!(
                    "{difference}: workloads that join with the token do not change the declared \
                     protocol; use `causeway apply` (kind Service) to change it"
                ),
            },
        )
    };
    services.iter().flat_map(of_service).collect()
}

pub(super) async fn list(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,
) -> Json<Vec<TokenInfo>> {
    Json(tokens(&state.replica.catalog(), &scope, unix_now()))
}

pub(super) async fn revoke(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    actor: AuditActor,
    PathParam(id): PathParam,
) -> Result<Json<EmptyResponse>, ApiError> {
    let id: TokenId = parse_field("token id", &id.to_ascii_lowercase())?;
    let invite = InviteId(id.0);
    // The local replica may not have the token yet.
    let catalog = state.replica.registry.current().await?;
    let is_own = |token: &TokenRecord| permissions::is_within(&scope, &token.kind);
    if scope.is_limited() && !catalog.token(id).is_some_and(is_own) {
        return Err(scope.refusal(&format!("token {id}")));
    }
    match (catalog.token(id), catalog.invite(invite)) {
        (Some(TokenRecord { kind: TokenKind::Operator { name, .. }, .. }), _) => {
            let message =
                format!("{id} is the credential of {name}: use causeway credential revoke {name}");
            return Err(ApiError::from_reason(ReasonCode::TokenKind, message));
        }
        (None, Some(_)) => {
            propose_change(&state.replica, &actor, RevokeInvite { id: invite }).await?
        }
        _ => propose_change(&state.replica, &actor, RevokeToken { id }).await?,
    };
    tracing::info!(token = %id, by = actor.name, "token revoked");
    Ok(Json(EmptyResponse {}))
}

/// Clears the ports in `kind` if they are a subset of the service's ports: a token for some ports
/// covers the whole service.
fn omit_declared_ports(catalog: &Catalog, kind: &mut TokenKind) {
    let TokenKind::Workload { services, .. } = kind else { return };
    for service in services {
        let Some(declared) = catalog.service(&service.name).map(|known| &known.ports) else {
            continue;
        };
        let has = |port: ServicePort| declared.protocol(port.key()).is_some();
        if service.ports != *declared && service.ports.iter().all(has) {
            service.ports = PortSet::default();
        }
    }
}

/// Returns warnings for services that the token would create alongside imported ones of the same
/// name.
fn imported_name_warnings(state: &GatewayState, kind: &TokenKind) -> Vec<ApiWarning> {
    let TokenKind::Workload { services, .. } = kind else { return Vec::new() };
    let effect = "the token creates a separate service with that name in this cluster";
    let names = NameChecker::new(state);
    let warning = |service: &ServiceDeclaration| {
        names.check_imported("services", &service.name.to_string(), effect)
    };
    services.iter().filter_map(warning).collect()
}

/// Returns the tokens and invites in `scope`, oldest first. Credentials are listed separately.
fn tokens(catalog: &Catalog, scope: &NamespaceScope, now: u64) -> Vec<TokenInfo> {
    let joins = catalog.tokens().filter(|token| permissions::is_within(scope, &token.kind));
    let joins = joins.filter_map(|token| Some((token.created_at, join_token(token, now)?)));
    let mut all: Vec<(u64, TokenInfo)> = joins.collect();
    if !scope.is_limited() {
        all.extend(catalog.invites().map(|invite| (invite.created_at, link_token(invite, now))));
    }
    all.sort_by(|(a_at, a), (b_at, b)| (a_at, &a.id).cmp(&(b_at, &b.id)));
    all.into_iter().map(|(_, token)| token).collect()
}

fn join_token(token: &TokenRecord, now: u64) -> Option<TokenInfo> {
    let (role, identity, services) = match &token.kind {
        TokenKind::Workload { identity, services } => (
            "workload".to_owned(),
            Some(identity.to_string()),
            services.iter().map(format_declaration).collect(),
        ),
        TokenKind::Gateway { role } => (role.to_string(), None, Vec::new()),
        TokenKind::Operator { .. } => return None,
    };
    Some(TokenInfo {
        id: token.id.to_string(),
        role,
        identity,
        services,
        uses_left: token.uses_left,
        expires_at: token.expires_at,
        state: token_state(&token.check(now)),
    })
}

fn link_token(invite: &InviteRecord, now: u64) -> TokenInfo {
    let validity = invite.check(now);
    let is_used = matches!(validity, Err(CommandRefusal::InviteUsed { .. }));
    TokenInfo {
        id: invite.id.to_string(),
        role: if invite.federation.is_some() { "federation" } else { "link" }.into(),
        identity: None,
        services: Vec::new(),
        uses_left: invite.federation.as_ref().map_or(u32::from(!is_used), |terms| terms.uses),
        expires_at: invite.expires_at,
        state: token_state(&validity),
    }
}

/// Formats a declaration as `CreateTokenRequest` accepts it.
fn format_declaration(service: &ServiceDeclaration) -> String {
    if service.ports.is_empty() {
        service.name.to_string()
    } else {
        format!("{}:{}", service.name, service.ports)
    }
}

fn token_state(validity: &Result<(), CommandRefusal>) -> String {
    match validity {
        Ok(()) => "valid",
        Err(CommandRefusal::TokenRevoked { .. } | CommandRefusal::InviteRevoked { .. }) => {
            "revoked"
        }
        Err(CommandRefusal::TokenUsedUp { .. } | CommandRefusal::InviteUsed { .. }) => "used-up",
        Err(_) => "expired",
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_catalog::{InviteState, TokenVerifier};
    use causeway_model::GatewayRole;

    fn token(kind: TokenKind) -> causeway_catalog::TokenRecord {
        causeway_catalog::TokenRecord {
            id: TokenId([1; 8]),
            verifier: TokenVerifier([0; 32]),
            kind,
            uses_left: 2,
            expires_at: 2000,
            revoked: false,
            created_at: 1000,
            created_by: "operator".into(),
        }
    }

    #[test]
    fn a_token_is_listed_as_requested() {
        let ports = vec!["80/http".parse().unwrap()].try_into().unwrap();
        let services = vec![
            ServiceDeclaration { name: "payments.shop".parse().unwrap(), ports },
            ServiceDeclaration { name: "orders.shop".parse().unwrap(), ports: Default::default() },
        ];
        let identity = "spiffe://iad.mesh/ns/shop/sa/payments".parse().unwrap();
        let shown = join_token(&token(TokenKind::Workload { identity, services }), 1500).unwrap();
        assert_eq!(shown.services, ["payments.shop:80/http", "orders.shop"]);
        assert_eq!(
            (shown.role.as_str(), shown.state.as_str(), shown.uses_left),
            ("workload", "valid", 2)
        );
        assert_eq!(
            (shown.id.as_str(), shown.identity.as_deref()),
            ("0101010101010101", Some("spiffe://iad.mesh/ns/shop/sa/payments"))
        );
    }

    #[test]
    fn every_token_state_has_a_name() {
        let kind = TokenKind::Gateway { role: GatewayRole::Forwarder };
        let fresh = token(kind);
        let word =
            |token: &causeway_catalog::TokenRecord, now| join_token(token, now).unwrap().state;
        assert_eq!(word(&fresh, 2000), "expired");
        assert_eq!(
            word(&causeway_catalog::TokenRecord { uses_left: 0, ..fresh.clone() }, 1500),
            "used-up"
        );
        assert_eq!(
            word(&causeway_catalog::TokenRecord { revoked: true, ..fresh.clone() }, 1500),
            "revoked"
        );
        assert_eq!(join_token(&fresh, 1500).unwrap().role, "forwarder");
        let invite = |token_state| InviteRecord {
            federation: None,
            id: InviteId([2; 8]),
            verifier: TokenVerifier([0; 32]),
            for_cluster: None,
            expires_at: 2000,
            state: token_state,
            created_at: 1000,
            created_by: "operator".into(),
        };
        let shown = |token_state, now| {
            let token = link_token(&invite(token_state), now);
            (token.role, token.state, token.uses_left)
        };
        let row = |token_state: &str, left| ("link".to_owned(), token_state.to_owned(), left);
        assert_eq!(shown(InviteState::Open, 1500), row("valid", 1));
        assert_eq!(shown(InviteState::Open, 2500), row("expired", 1));
        assert_eq!(shown(InviteState::Used, 1500), row("used-up", 0));
        assert_eq!(shown(InviteState::Revoked, 1500), row("revoked", 1));
    }
}
