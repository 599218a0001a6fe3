//! Join tokens: what a request for one means, and the token and the registry's command that come of it.
//!
//! Pure: identifiers, secrets and the time are arguments. Proposing the command and printing the token is the admin API's
//! business, checking a token that comes back the control sessions'.

use crate::admin::api::{CreateTokenRequest as Request, MAX_TOKEN_USES};
use causeway_catalog::{CreateToken, ServiceDeclaration, TokenKind, Verifier};
use causeway_model::{
    ClusterFacts, GatewayFacts, GatewayRole, HostPort, Label, NodeId, ParseError, PortSet, ServiceName,
    ServicePort, SpiffeId, TrustDomain,
};
use causeway_wire::join_token::{JoinScope, JoinToken, MAX_TOKEN, TokenCore};

/// How long a token lives unless the request says otherwise, in seconds.
const DEFAULT_TTL_SECS: u64 = 3600;
/// The longest life of a token, in seconds.
pub(crate) const MAX_TTL_SECS: u64 = 30 * 24 * 3600;
/// The most addresses in a token.
const MAX_ADDRESSES: usize = 16;
/// The namespace of a workload that serves nothing and was given none.
const DEFAULT_NAMESPACE: &str = "default";
/// The account of a workload that serves nothing and was given none.
const DEFAULT_ACCOUNT: &str = "client";

/// Why there is no token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenRequestError {
    /// A name, port or list is not written as it must be.
    #[error("{error}")]
    Parse {
        /// Which.
        field: &'static str,
        /// How.
        error: ParseError,
    },
    /// A number is out of bounds.
    #[error("{given} is out of bounds: give 1 to {max}")]
    OutOfRange {
        /// Which.
        field: &'static str,
        /// What was given.
        given: u64,
        /// The most.
        max: u64,
    },
    /// A service stands there twice.
    #[error("service {0} is named twice: name it once, with all its ports (NAME:PORT,PORT)")]
    DuplicateService(ServiceName),
    /// A gateway has an identity of its own.
    #[error(
        "a {role} serves no services and gets its identity from the cluster: leave it out, or ask for role workload"
    )]
    WorkloadOnly {
        /// What was given.
        field: &'static str,
        /// For whom.
        role: GatewayRole,
    },
    /// Nobody could find the cluster.
    #[error(
        "no gateway of this cluster says at which address sidecars and gateways reach it: start one with \
         --advertise HOST:PORT, or with a --listen address that is not a wildcard"
    )]
    NoAddress,
    /// The registry is empty here.
    #[error("this gateway has not got its cluster's registry yet: try again in a moment")]
    NotReady,
}

impl TokenRequestError {
    /// The part of the request that is wrong; nothing when the request is fine.
    pub(crate) fn field(&self) -> Option<&'static str> {
        match self {
            Self::Parse { field, .. } | Self::OutOfRange { field, .. } | Self::WorkloadOnly { field, .. } => {
                Some(field)
            }
            Self::DuplicateService(_) => Some("services"),
            Self::NoAddress | Self::NotReady => None,
        }
    }

    /// The stable word.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::NoAddress => "no-address",
            Self::NotReady => "not-ready",
            _ => "invalid-request",
        }
    }
}

/// A checked request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JoinTokenPlan {
    kind: TokenKind,
    uses: u32,
    ttl: u64,
}

/// What makes a token unique.
pub(crate) struct TokenSeed {
    pub(crate) id: [u8; 8],
    pub(crate) secret: [u8; 32],
    /// Seconds since 1970.
    pub(crate) now: u64,
}

/// What `request` means in the cluster of trust domain `own`.
pub(crate) fn plan(request: &Request, own: &TrustDomain) -> Result<JoinTokenPlan, TokenRequestError> {
    let kind = match request.role.as_str() {
        "workload" => workload(request, own)?,
        "gateway" => gateway(request, GatewayRole::Gateway)?,
        "forwarder" => gateway(request, GatewayRole::Forwarder)?,
        other => return Err(invalid_role(other)),
    };
    let uses = request.uses.unwrap_or(1);
    check_range("uses", uses.into(), MAX_TOKEN_USES.into())?;
    let ttl = request.ttl_seconds.unwrap_or(DEFAULT_TTL_SECS);
    check_range("ttl_seconds", ttl, MAX_TTL_SECS)?;
    Ok(JoinTokenPlan { kind, uses, ttl })
}

fn invalid_role(role: &str) -> TokenRequestError {
    let error = ParseError::new("role", role, "write workload, gateway or forwarder");
    TokenRequestError::Parse { field: "role", error }
}

fn check_range(field: &'static str, given: u64, max: u64) -> Result<(), TokenRequestError> {
    if (1..=max).contains(&given) { Ok(()) } else { Err(TokenRequestError::OutOfRange { field, given, max }) }
}

fn workload(request: &Request, own: &TrustDomain) -> Result<TokenKind, TokenRequestError> {
    let mut services: Vec<ServiceDeclaration> = Vec::new();
    for text in &request.services {
        let service =
            parse_declaration(text).map_err(|error| TokenRequestError::Parse { field: "services", error })?;
        if services.iter().any(|known| known.name == service.name) {
            return Err(TokenRequestError::DuplicateService(service.name));
        }
        services.push(service);
    }
    let first = services.first().map(|service| &service.name);
    let namespace = label(
        "namespace",
        request.namespace.as_deref(),
        first.map(ServiceName::namespace),
        DEFAULT_NAMESPACE,
    )?;
    let account =
        label("account", request.account.as_deref(), first.map(ServiceName::service), DEFAULT_ACCOUNT)?;
    Ok(TokenKind::Workload { identity: SpiffeId::workload(own, &namespace, &account), services })
}

/// `SERVICE.NAMESPACE` or `SERVICE.NAMESPACE:PORT[/PROTOCOL],...`
fn parse_declaration(text: &str) -> Result<ServiceDeclaration, ParseError> {
    let (name, ports) = text.split_once(':').map_or((text, None), |(name, ports)| (name, Some(ports)));
    let ports: Option<Vec<ServicePort>> =
        ports.map(|ports| ports.split(',').map(str::parse).collect()).transpose()?;
    Ok(ServiceDeclaration { name: name.parse()?, ports: PortSet::try_from(ports.unwrap_or_default())? })
}

fn label(
    field: &'static str,
    given: Option<&str>,
    first: Option<&Label>,
    otherwise: &str,
) -> Result<Label, TokenRequestError> {
    match (given, first) {
        (Some(text), _) => text.parse(),
        (None, Some(first)) => Ok(first.clone()),
        (None, None) => otherwise.parse(),
    }
    .map_err(|error| TokenRequestError::Parse { field, error })
}

fn gateway(request: &Request, role: GatewayRole) -> Result<TokenKind, TokenRequestError> {
    let given = [
        ("services", !request.services.is_empty()),
        ("namespace", request.namespace.is_some()),
        ("account", request.account.is_some()),
    ];
    match given.into_iter().find(|(_, given)| *given) {
        Some((field, _)) => Err(TokenRequestError::WorkloadOnly { field, role }),
        None => Ok(TokenKind::Gateway { role }),
    }
}

/// Where who holds a token turns to: the addresses of `own`, then those of the other gateways that can sign, the first address of
/// each before the second of any.
pub(crate) fn addresses(own: NodeId, gateways: &[GatewayFacts]) -> Vec<HostPort> {
    let mut signing: Vec<&GatewayFacts> =
        gateways.iter().filter(|gateway| gateway.role == GatewayRole::Gateway).collect();
    signing.sort_by_key(|gateway| (gateway.node != own, gateway.node));
    let mine =
        signing.first().filter(|first| first.node == own).into_iter().flat_map(|first| &first.cluster_addrs);
    let max = signing.iter().map(|gateway| gateway.cluster_addrs.len()).max().unwrap_or(0);
    let others =
        (0..max).flat_map(|nth| signing.iter().filter_map(move |gateway| gateway.cluster_addrs.get(nth)));
    let mut addresses: Vec<HostPort> = Vec::new();
    for addr in mine.chain(others) {
        if addresses.len() < MAX_ADDRESSES && !addresses.contains(addr) {
            addresses.push(addr.clone());
        }
    }
    addresses
}

/// The token of `plan`, and the command that tells the registry of it.
pub(crate) fn mint(
    plan: &JoinTokenPlan,
    cluster: &ClusterFacts,
    root_fingerprint: [u8; 32],
    gateways: Vec<HostPort>,
    seed: &TokenSeed,
) -> Result<(JoinToken, CreateToken), TokenRequestError> {
    if gateways.is_empty() {
        return Err(TokenRequestError::NoAddress);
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
        verifier: Verifier(core.verifier()),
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
    // long names may not all fit into what is read back: the last addresses are the least useful ones
    while token.to_string().len() > MAX_TOKEN && token.core.gateways.len() > 1 {
        token.core.gateways.pop();
    }
    Ok((token, command))
}

#[cfg(test)]
mod tests;
