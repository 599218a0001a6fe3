//! Who may create which join tokens.

use crate::authorize::AdminPrincipal;
use crate::error::ApiError;
use crate::scope::NamespaceScope;
use crate::scope_checks::documents::require_document_share;
use crate::scope_checks::quota::require_share;
use causeway_catalog::{Catalog, CatalogLimit, OperatorRole, ServiceDeclaration, TokenKind};
use causeway_gateway_state::GatewayState;
use causeway_model::ingress::ACCOUNT_SUFFIX;
use causeway_model::{Defaults, Label, ServiceName, SpiffeRole};
use causeway_runtime::clock::unix_now;

/// Whether the identity and all services of a token are in `scope`.
pub(super) fn is_within(scope: &NamespaceScope, kind: &TokenKind) -> bool {
    let TokenKind::Workload { identity, services } = kind else { return !scope.is_limited() };
    scope.contains_identity(identity)
        && services.iter().all(|service| scope.contains_service(&service.name))
}

/// Refuses a token that would give `operator` more than its credential does.
pub(super) fn authorize(
    state: &GatewayState,
    operator: &AdminPrincipal,
    kind: &TokenKind,
) -> Result<(), ApiError> {
    let scope = &operator.scope;
    if !is_within(scope, kind) {
        return Err(scope.refusal(&format!("a token for the {kind}, or one of its services,")));
    }
    let TokenKind::Workload { identity, services } = kind else {
        return operator.require_role(OperatorRole::Admin, "creating a token for a gateway");
    };
    let SpiffeRole::Workload { namespace, account } = identity.role() else { return Ok(()) };
    let catalog = state.replica.catalog();
    if (scope.is_limited() || catalog.defaults() >= Defaults::V0_3)
        && may_get_tls_keys(state, &namespace, &account)
    {
        let action = format!("creating a token for {identity}, which gets a Gateway's TLS keys,");
        operator.require_role(OperatorRole::Admin, &action)?;
    }
    if scope.is_limited() { require_quotas(&catalog, &namespace, services) } else { Ok(()) }
}

/// A sidecar could keep its identity until a Gateway with that name is created.
fn may_get_tls_keys(state: &GatewayState, namespace: &Label, account: &Label) -> bool {
    let name = ServiceName::new(account.clone(), namespace.clone());
    account.as_str().ends_with(ACCOUNT_SUFFIX)
        || state.platform.ingresses().iter().any(|table| table.entries.contains_key(&name))
}

fn require_quotas(
    catalog: &Catalog,
    namespace: &Label,
    services: &[ServiceDeclaration],
) -> Result<(), ApiError> {
    let own = NamespaceScope::new(Some([namespace.clone()].into()));
    let now = unix_now();
    let valid = catalog.tokens().filter(|token| token.check(now).is_ok());
    let (own, others): (Vec<_>, Vec<_>) = valid.partition(|token| match &token.kind {
        TokenKind::Workload { identity, .. } => own.contains_identity(identity),
        _ => false,
    });
    require_share(CatalogLimit::Tokens, namespace.as_str(), own.len() + 1, others.len())?;
    let new = services.iter().filter(|service| catalog.service(&service.name).is_none());
    new.clone().try_for_each(|service| {
        let namespace = service.name.namespace().as_str();
        require_document_share(catalog, "Service", namespace, new.clone().count())
    })
}
