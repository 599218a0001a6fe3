//! Attestation by Kubernetes service-account token, verified with the keys that an attestor
//! contains or refers to.

use super::{AttestationMethod, first_allowed, latest_catalog, record_admission};
use causeway_catalog::{AdmitWorkload, Catalog};
use causeway_gateway_state::attestor_cache::{
    ActiveAttestor, AttestorCache, AttestorIssuer, EvidenceVerifier, LoadedIssuer,
};
use causeway_gateway_state::{ClusterReplica, RequestError};
use causeway_identity::SVID_TTL;
use causeway_jwt::{JwksError, JwtError, VerifiedJwt};
use causeway_model::account::label_of;
use causeway_model::{
    ClusterName, JwksUri, Label, ParseError, ReasonCode, ServiceName, SpiffeId, TrustDomain,
    WorkloadId,
};
use causeway_transport::Connection;
use causeway_wire::control::Attest;
use serde_json::Value;

/// Maximum token age: a day, after which the kubelet replaces a token whatever its validity, plus
/// 30 minutes. Revocations are kept longer, so an earlier token never becomes valid again.
const MAX_TOKEN_AGE_SECS: u64 = SVID_TTL.as_secs() + 30 * 60;

/// A join request with a service-account token.
pub(crate) struct KubernetesAttestation<'a>(pub(crate) &'a Attest);

impl AttestationMethod for KubernetesAttestation<'_> {
    type Attested = AdmitWorkload;

    fn name(&self) -> String {
        "Kubernetes service-account token".to_owned()
    }

    async fn attest(
        &self,
        replica: &ClusterReplica,
        attestors: &AttestorCache,
        _: &Connection,
    ) -> Result<AdmitWorkload, RequestError> {
        // Reads from the leader: an attestor or key may have just been added or removed.
        let (catalog, leaderless) = latest_catalog(replica).await?;
        let own = replica.node.cluster();
        let now = causeway_runtime::clock::unix_now();
        let issuers = || issuers(attestors.for_platform(&catalog, Attest::KUBERNETES));
        let evaluate = || verify(&own.name, &issuers(), &self.0.evidence.0, now);
        let mut result = evaluate();
        if let Err(refused) = &result
            && let Some(issuer) = refused.issuer_to_refresh(&catalog)
        {
            attestors.refresh_keys(issuer).await;
            result = evaluate();
        }
        let allowed = result
            .map_err(|refused| RequestError::new(refused.reason(), refused.to_string()))
            .and_then(|accounts| {
                let admission = |account: AttestedAccount| {
                    account.into_admission(&own.trust_domain, &self.0.services)
                };
                first_allowed(&catalog, accounts.into_iter().map(admission))
            });
        match leaderless {
            Some(error) => allowed.map_err(|refusal| {
                tracing::debug!(%refusal, "this replica refuses, and no leader can confirm that");
                error.into()
            }),
            None => allowed,
        }
    }

    async fn admit(
        &self,
        replica: &ClusterReplica,
        attestors: &AttestorCache,
        admit: AdmitWorkload,
        _: WorkloadId,
    ) -> Result<SpiffeId, RequestError> {
        let by = admit.identity.to_string();
        record_admission(replica, attestors, admit, &by, &self.0.evidence.0).await
    }
}

/// The token issuer of each attestor.
fn issuers(attestors: Vec<ActiveAttestor>) -> Vec<(Label, LoadedIssuer)> {
    let issuer = |active: ActiveAttestor| match active.verifier {
        EvidenceVerifier::Tokens(loaded) => Some((active.name, loaded)),
        EvidenceVerifier::Certificates(_) => None,
    };
    attestors.into_iter().filter_map(issuer).collect()
}

/// The service account of a verified token.
#[derive(Debug, PartialEq, Eq)]
struct AttestedAccount {
    /// The attestor that verified the token.
    attestor: Label,
    namespace: Label,
    name: Label,
    /// Seconds since the Unix epoch.
    issued_at: u64,
}

impl AttestedAccount {
    fn into_admission(self, own: &TrustDomain, services: &[ServiceName]) -> AdmitWorkload {
        let identity = SpiffeId::workload(own, &self.namespace, &self.name);
        AdmitWorkload {
            attestor: self.attestor,
            identity,
            services: services.to_vec(),
            issued_at: self.issued_at,
        }
    }
}

/// Why a token was rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum ServiceAccountError {
    #[error(
        "cluster {0} has no attestor with spec.kubernetes: apply an Attestor document (causeway \
         explain attestor), or create a token with causeway token create"
    )]
    NoAttestor(ClusterName),
    #[error(
        "the service-account token is from issuer {found:?}, but cluster {cluster} has attestors \
         for {known} only: apply one for this issuer (causeway explain attestor)"
    )]
    OtherIssuer { found: String, cluster: ClusterName, known: String },
    #[error("attestor {attestor}: {error}; {fix}")]
    Token { attestor: Label, error: JwtError, fix: &'static str },
    #[error("attestor {attestor} cannot admit any workload: {error}; fix the Attestor document")]
    Keys { attestor: Label, error: JwksError },
    #[error(
        "attestor {attestor}: this gateway has not fetched the issuer's keys from {uri} yet; run \
         `causeway check` to see why"
    )]
    KeysNotFetched { attestor: Label, uri: JwksUri },
    #[error(
        "the token's subject {0:?} is not a Kubernetes service account: mount a serviceAccountToken"
    )]
    NoAccount(String),
    #[error("the token's service account cannot have an identity: {0}")]
    Name(ParseError),
    #[error(
        "the service-account token was issued {0} seconds ago, but the limit is \
         {MAX_TOKEN_AGE_SECS} seconds: mount it as a projected volume so that the kubelet \
         refreshes it"
    )]
    TooOld(u64),
}

impl ServiceAccountError {
    /// The issuer whose keys should be refetched, because the token may be signed with a new key.
    fn issuer_to_refresh<'a>(&self, catalog: &'a Catalog) -> Option<&'a str> {
        let (Self::Token { attestor, error: JwtError::UnknownKey { .. }, .. }
        | Self::KeysNotFetched { attestor, .. }) = self
        else {
            return None;
        };
        Some(catalog.attestor(attestor)?.platform.issuer()?.issuer.as_str())
    }

    fn reason(&self) -> ReasonCode {
        match self {
            Self::NoAttestor(_) => ReasonCode::NoAttestor,
            Self::OtherIssuer { .. } => ReasonCode::OtherIssuer,
            Self::Token { error, .. } => error.reason(),
            Self::Keys { error, .. } => error.reason(),
            Self::KeysNotFetched { .. } => ReasonCode::NoIssuerKeys,
            Self::NoAccount(_) => ReasonCode::NoServiceAccount,
            Self::Name(_) => ReasonCode::InvalidValue,
            Self::TooOld(_) => ReasonCode::TokenTooOld,
        }
    }
}

/// Advice for a token that its issuer's attestor rejected.
fn fix(error: &JwtError) -> &'static str {
    match error {
        JwtError::WrongAudience { .. } => {
            "the audience of the pod's serviceAccountToken volume must match the attestor's"
        }
        JwtError::UnknownKey { .. } | JwtError::BadSignature | JwtError::WrongAlgorithm { .. } => {
            "if the token is from the right Kubernetes cluster, update the attestor with the \
             output of `kubectl get --raw /openid/v1/jwks`, or use jwksUri instead of jwks so that \
             new keys are fetched"
        }
        JwtError::Expired { .. } => {
            "mount the serviceAccountToken volume itself, which the kubelet refreshes, instead of \
             a copy, and check the clocks"
        }
        JwtError::NotYetValid { .. } => "or wait until it is valid",
        _ => "mount a serviceAccountToken volume, whose tokens have an audience and an expiry",
    }
}

/// Verifies `token` against all `issuers`. Several attestors may share an issuer and admit
/// different workloads.
fn verify(
    cluster: &ClusterName,
    issuers: &[(Label, LoadedIssuer)],
    token: &str,
    now: u64,
) -> Result<Vec<AttestedAccount>, ServiceAccountError> {
    let mut accounts = Vec::new();
    let mut refused = ServiceAccountError::NoAttestor(cluster.clone());
    for (attestor, loaded) in issuers {
        let attestor = attestor.clone();
        let next = match loaded {
            Ok(AttestorIssuer { issuer, unfetched_uri }) => match issuer.verify(token, now) {
                Ok(verified) => {
                    accounts.push(account(attestor, &verified, now)?);
                    continue;
                }
                Err(JwtError::WrongIssuer { found, expected }) => {
                    ServiceAccountError::OtherIssuer {
                        found,
                        cluster: cluster.clone(),
                        known: format!("{expected:?}"),
                    }
                }
                Err(JwtError::UnknownKey { .. }) if let Some(uri) = unfetched_uri => {
                    ServiceAccountError::KeysNotFetched { attestor, uri: uri.clone() }
                }
                Err(error) => ServiceAccountError::Token { attestor, fix: fix(&error), error },
            },
            Err(error) => ServiceAccountError::Keys { attestor, error: error.clone() },
        };
        refused = refused.most_specific(next);
    }
    if accounts.is_empty() { Err(refused) } else { Ok(accounts) }
}

impl ServiceAccountError {
    /// Picks the error to report. Several Kubernetes clusters may share an issuer name while only
    /// one has the key.
    fn most_specific(self, next: Self) -> Self {
        match (self, next) {
            (
                Self::OtherIssuer { found, cluster, known },
                Self::OtherIssuer { known: more, .. },
            ) => Self::OtherIssuer { found, cluster, known: format!("{known}, {more}") },
            (first, next) if next.rank() > first.rank() => next,
            (first, _) => first,
        }
    }

    /// How far verification got.
    fn rank(&self) -> u8 {
        match self {
            Self::NoAttestor(_) => 0,
            Self::Keys { .. } => 1,
            Self::OtherIssuer { .. } => 2,
            Self::Token { error: JwtError::UnknownKey { .. } | JwtError::BadSignature, .. }
            | Self::KeysNotFetched { .. } => 3,
            _ => 4,
        }
    }
}

/// The service account in the token's `sub`, which must match its `kubernetes.io` claims.
fn account(
    attestor: Label,
    token: &VerifiedJwt,
    now: u64,
) -> Result<AttestedAccount, ServiceAccountError> {
    let subject = token.subject.as_deref().unwrap_or_default();
    let none = || ServiceAccountError::NoAccount(subject.chars().take(128).collect());
    let claims = token.claims.get("kubernetes.io").ok_or_else(none)?;
    let text = |path: &str| claims.pointer(path).and_then(Value::as_str).ok_or_else(none);
    let namespace = text("/namespace")?;
    let name = text("/serviceaccount/name")?;
    if subject != format!("system:serviceaccount:{namespace}:{name}") {
        return Err(none());
    }
    let invalid = ServiceAccountError::Name;
    let namespace = namespace.parse().map_err(invalid)?;
    let name = label_of(name).map_err(invalid)?;
    let issued_at = token.claims.get("iat").and_then(Value::as_u64).ok_or_else(none)?;
    let age = now.saturating_sub(issued_at);
    if age > MAX_TOKEN_AGE_SECS {
        return Err(ServiceAccountError::TooOld(age));
    }
    Ok(AttestedAccount { attestor, namespace, name, issued_at })
}

#[cfg(test)]
mod tests;
