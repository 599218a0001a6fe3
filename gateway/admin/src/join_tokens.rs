//! Validates join token requests and builds the token and its registry command.
//!
//! No I/O: ids, secrets and the time are arguments. The admin API proposes the command, and
//! `causeway-gateway-sessions` verifies presented tokens.

use crate::error::ApiError;
use crate::extract::{in_range, parse_field, seconds};
use causeway_api::{CreateTokenRequest as Request, MAX_TOKEN_USES};
use causeway_catalog::{CreateToken, ServiceDeclaration, TokenKind, TokenVerifier};
use causeway_model::{
    ClusterFacts, GatewayFacts, GatewayRole, HostPort, NodeId, ParseError, PortSet, ReasonCode,
    ServicePort, SpiffeId, TrustDomain, account,
};
use causeway_wire::join_token::{JoinScope, JoinToken, MAX_TOKEN, TokenCore};

/// Default token lifetime.
const DEFAULT_TTL_SECS: u64 = 3600;
/// Maximum token lifetime.
pub(crate) const MAX_TTL_SECS: u64 = 30 * 24 * 3600;
/// Maximum number of addresses in a token.
const MAX_ADDRESSES: usize = 16;
/// Namespace of a workload with no services and no explicit namespace.
const DEFAULT_NAMESPACE: &str = "default";
/// Account of a workload with no services and no explicit account.
const DEFAULT_ACCOUNT: &str = "client";

/// A validated request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JoinTokenPlan {
    kind: TokenKind,
    uses: u32,
    ttl: u64,
}

/// The random values and time for a new token.
pub(crate) struct TokenSeed {
    pub(crate) id: [u8; 8],
    pub(crate) secret: [u8; 32],
    /// Seconds since the Unix epoch.
    pub(crate) now: u64,
}

/// Validates `request` for the cluster of trust domain `own`.
pub(crate) fn plan(request: &Request, own: &TrustDomain) -> Result<JoinTokenPlan, ApiError> {
    let kind = match request.role.as_str() {
        "workload" => workload(request, own)?,
        "gateway" => gateway(request, GatewayRole::Gateway)?,
        "forwarder" => gateway(request, GatewayRole::Forwarder)?,
        other => return Err(invalid_role(other)),
    };
    let uses = in_range("uses", request.uses, 1, MAX_TOKEN_USES)?;
    let ttl = seconds("ttl_seconds", request.ttl_seconds, DEFAULT_TTL_SECS, MAX_TTL_SECS)?;
    Ok(JoinTokenPlan { kind, uses, ttl })
}

fn invalid_role(role: &str) -> ApiError {
    let error = ParseError::new("role", role, "expected workload, gateway or forwarder");
    ApiError::invalid("role", error)
}

fn workload(request: &Request, own: &TrustDomain) -> Result<TokenKind, ApiError> {
    let mut services: Vec<ServiceDeclaration> = Vec::new();
    for text in &request.services {
        let service =
            parse_declaration(text).map_err(|error| ApiError::invalid("services", error))?;
        if services.iter().any(|known| known.name == service.name) {
            let cause = format!(
                "service {} is listed twice: list it once with all its ports (NAME:PORT,PORT)",
                service.name
            );
            return Err(ApiError::invalid("services", cause));
        }
        services.push(service);
    }
    let (namespace, account) = match services.first() {
        Some(first) => (first.name.namespace().as_str(), first.name.service().as_str()),
        None => (DEFAULT_NAMESPACE, DEFAULT_ACCOUNT),
    };
    let namespace = parse_field("namespace", request.namespace.as_deref().unwrap_or(namespace))?;
    let account = request.account.as_deref().map_or_else(|| account.parse(), account::parse);
    let account = account.map_err(|error| ApiError::invalid("account", error))?;
    Ok(TokenKind::Workload { identity: SpiffeId::workload(own, &namespace, &account), services })
}

/// `SERVICE.NAMESPACE` or `SERVICE.NAMESPACE:PORT[/PROTOCOL],...`
fn parse_declaration(text: &str) -> Result<ServiceDeclaration, ParseError> {
    let (name, ports) =
        text.split_once(':').map_or((text, None), |(name, ports)| (name, Some(ports)));
    let ports: Option<Vec<ServicePort>> =
        ports.map(|ports| ports.split(',').map(str::parse).collect()).transpose()?;
    Ok(ServiceDeclaration {
        name: name.parse()?,
        ports: PortSet::try_from(ports.unwrap_or_default())?,
    })
}

fn gateway(request: &Request, role: GatewayRole) -> Result<TokenKind, ApiError> {
    let given = [
        ("services", !request.services.is_empty()),
        ("namespace", request.namespace.is_some()),
        ("account", request.account.is_some()),
    ];
    let Some((field, _)) = given.into_iter().find(|(_, given)| *given) else {
        return Ok(TokenKind::Gateway { role });
    };
    let cause = format!(
        "a {role} serves no services and gets its identity from the cluster: omit this, or use \
         role workload"
    );
    Err(ApiError::invalid(field, cause))
}

/// The addresses for a token: all of `own`, then those of the other signing gateways, interleaved.
pub(crate) fn addresses(own: NodeId, gateways: &[GatewayFacts]) -> Vec<HostPort> {
    let mut signing: Vec<&GatewayFacts> =
        gateways.iter().filter(|gateway| gateway.role == GatewayRole::Gateway).collect();
    signing.sort_by_key(|gateway| (gateway.node != own, gateway.node));
    let mine = signing
        .first()
        .filter(|first| first.node == own)
        .into_iter()
        .flat_map(|first| &first.cluster_addrs);
    let max = signing.iter().map(|gateway| gateway.cluster_addrs.len()).max().unwrap_or(0);
    let others = (0..max)
        .flat_map(|nth| signing.iter().filter_map(move |gateway| gateway.cluster_addrs.get(nth)));
    let mut addresses: Vec<HostPort> = Vec::new();
    for addr in mine.chain(others) {
        if addresses.len() < MAX_ADDRESSES && !addresses.contains(addr) {
            addresses.push(addr.clone());
        }
    }
    addresses
}

/// Builds the token for `plan` and the command that records it.
pub(crate) fn mint(
    plan: &JoinTokenPlan,
    cluster: &ClusterFacts,
    root_fingerprint: [u8; 32],
    gateways: Vec<HostPort>,
    seed: &TokenSeed,
) -> Result<(JoinToken, CreateToken), ApiError> {
    if gateways.is_empty() {
        let message = "no gateway of this cluster has an address for sidecars and other gateways: \
            start one with --advertise HOST:PORT, or with a --listen address that is not a \
            wildcard";
        return Err(ApiError::from_reason(ReasonCode::NoAddress, message));
    }
    let core = TokenCore {
        id: seed.id,
        secret: seed.secret,
        cluster: cluster.name.clone(),
        cluster_id: cluster.id,
        trust_domain: cluster.trust_domain.clone(),
        root_fingerprint,
        gateways,
        expires_at: seed.now.saturating_add(plan.ttl),
    };
    let command = CreateToken {
        id: core.id.into(),
        verifier: TokenVerifier(core.verifier()),
        kind: plan.kind.clone(),
        uses: plan.uses,
        expires_at: core.expires_at,
    };
    let join = match &plan.kind {
        TokenKind::Workload { services, .. } => {
            JoinScope::Workload(services.iter().map(|service| service.name.clone()).collect())
        }
        TokenKind::Gateway { role } => JoinScope::Gateway(*role),
        TokenKind::Operator { role, .. } => return Err(invalid_role(&role.to_string())),
    };
    let mut token = JoinToken { core, join };
    // Long names may exceed the maximum token length. The last addresses are the least useful.
    while token.to_string().len() > MAX_TOKEN && token.core.gateways.len() > 1 {
        token.core.gateways.pop();
    }
    Ok((token, command))
}

#[cfg(test)]
mod tests;
