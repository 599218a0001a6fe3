//! Attestation of cloud instances by their provider-signed identity. Each submodule identifies the
//! instances of one cloud. Attestor documents decide which identity an instance gets.

mod aws;
mod azure;
mod gcp;
mod oci;
#[cfg(test)]
mod tests;

use super::{AttestationMethod, first_allowed, latest_catalog, record_admission};
use crate::join_token::session_binding;
use causeway_catalog::AdmitWorkload;
use causeway_gateway_state::attestor_cache::{
    ActiveAttestor, AttestorCache, AttestorIssuer, EvidenceVerifier, LoadedIssuer,
};
use causeway_gateway_state::{ClusterReplica, RequestError};
use causeway_jwt::{JwtError, VerifiedJwt};
use causeway_model::{
    Admission, ClusterName, InstanceAttributes, Label, Platform, ReasonCode, ServiceName, SpiffeId,
    TrustDomain, WorkloadId,
};
use causeway_transport::Connection;
use causeway_wire::control::Attest;
use causeway_wire::evidence::instance_challenge;
use serde_json::Value;

/// A join request with a cloud instance identity.
pub(crate) struct CloudAttestation<'a>(pub(crate) &'a Attest);

/// An instance that may join.
pub(crate) struct AttestedInstance {
    admit: AdmitWorkload,
    /// The instance's name in the audit log.
    instance: String,
}

impl AttestationMethod for CloudAttestation<'_> {
    type Attested = AttestedInstance;

    fn name(&self) -> String {
        format!("cloud instance identity ({})", self.0.method)
    }

    async fn attest(
        &self,
        replica: &ClusterReplica,
        attestors: &AttestorCache,
        connection: &Connection,
    ) -> Result<AttestedInstance, RequestError> {
        let binding = session_binding(connection)?;
        let presented = InstanceEvidence {
            method: &self.0.method,
            evidence: &self.0.evidence.0,
            challenge: &instance_challenge(&binding, &self.0.csr),
            now: causeway_runtime::clock::unix_now(),
        };
        let (catalog, leaderless) = latest_catalog(replica).await?;
        let own = replica.node.cluster();
        let evaluate = || {
            verify(
                &own.name,
                &attestors.for_platform(&catalog, presented.method),
                presented,
                &self.0.services,
            )
        };
        let mut result = evaluate();
        if let Err(CloudRejection { refresh_issuer: Some(issuer), .. }) = &result {
            attestors.refresh_keys(issuer).await;
            result = evaluate();
        }
        let allowed = result
            .map_err(|refused| RequestError::new(refused.reason, refused.message))
            .and_then(|(instance, candidates)| {
                let admissions = candidates.into_iter().map(|found| {
                    found.into_admission(&own.trust_domain, &instance, &self.0.services)
                });
                Ok(AttestedInstance {
                    admit: first_allowed(&catalog, admissions)?,
                    instance: instance.name,
                })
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
        admitted: AttestedInstance,
        _: WorkloadId,
    ) -> Result<SpiffeId, RequestError> {
        let AttestedInstance { admit, instance } = admitted;
        let attestor = &admit.attestor;
        let identity = &admit.identity;
        tracing::info!(
            instance, %attestor, %identity,
            "workload admitted by cloud instance identity"
        );
        // Clouds issue new evidence on every request. One audit entry per hour is enough.
        let seen =
            format!("{instance} {} {} {}", admit.identity, admit.attestor, admit.issued_at / 3600);
        record_admission(replica, attestors, admit, &instance, &seen).await
    }
}

/// Unverified evidence from a client that claims to be an instance.
#[derive(Clone, Copy)]
struct InstanceEvidence<'a> {
    method: &'a str,
    evidence: &'a str,
    /// What the instance must sign, if it has a key.
    challenge: &'a [u8],
    /// Seconds since the Unix epoch.
    now: u64,
}

/// An instance whose identity was verified.
#[derive(Debug, PartialEq, Eq)]
struct CloudInstance {
    /// Its name in the audit log.
    name: String,
    terms: InstanceAttributes,
    /// When the cloud issued the evidence, in seconds since the Unix epoch.
    issued_at: u64,
}

impl CloudInstance {
    /// Creates an instance of `platform`. Fails if a term is empty or too long for the audit log.
    fn new(
        platform: &str,
        id: &str,
        terms: InstanceAttributes,
        issued_at: u64,
    ) -> Result<Self, (ReasonCode, String)> {
        if let Some((name, _)) =
            terms.iter().find(|(_, value)| value.is_empty() || value.len() > 200)
        {
            return Err((
                ReasonCode::NoInstance,
                format!("the instance's {name} must be 1 to 200 bytes long"),
            ));
        }
        let name = format!("{platform} instance {id}").chars().take(200).collect();
        Ok(Self { name, terms, issued_at })
    }
}

/// An identity that an instance may join as, and the attestor that allows it.
#[derive(Debug, PartialEq, Eq)]
struct AdmissionCandidate {
    attestor: Label,
    namespace: Label,
    account: Label,
}

impl AdmissionCandidate {
    fn into_admission(
        self,
        own: &TrustDomain,
        instance: &CloudInstance,
        services: &[ServiceName],
    ) -> AdmitWorkload {
        AdmitWorkload {
            identity: SpiffeId::workload(own, &self.namespace, &self.account),
            attestor: self.attestor,
            services: services.to_vec(),
            issued_at: instance.issued_at,
        }
    }
}

/// Why an instance may not join.
#[derive(Debug, PartialEq, Eq)]
struct CloudRejection {
    /// How far verification got. With several attestors, the furthest failure is reported.
    stage: AttestationStage,
    reason: ReasonCode,
    message: String,
    /// Issuer whose keys should be refetched, because the token may be signed with a new key.
    refresh_issuer: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AttestationStage {
    /// No attestor is configured for the cloud.
    NoAttestor,
    /// The attestor is for another issuer, or has no keys.
    OtherIssuer,
    /// The evidence is invalid.
    Evidence,
    /// The attestor does not allow this instance.
    Instance,
    /// The instance is allowed, but a requested service is not.
    Service,
}

/// Identifies the instance and lists the identities under which `attestors` allow it to serve
/// `services`.
fn verify(
    cluster: &ClusterName,
    attestors: &[ActiveAttestor],
    presented: InstanceEvidence<'_>,
    services: &[ServiceName],
) -> Result<(CloudInstance, Vec<AdmissionCandidate>), CloudRejection> {
    let method = presented.method;
    let mut refused = CloudRejection {
        stage: AttestationStage::NoAttestor,
        reason: ReasonCode::NoAttestor,
        message: format!(
            "cluster {cluster} has no attestor with spec.{method}: apply an Attestor document \
             (causeway explain attestor), or create a token with causeway token create"
        ),
        refresh_issuer: None,
    };
    let mut found = None;
    let mut candidates = Vec::new();
    for active in attestors {
        let result = identify(active, presented).and_then(|instance| {
            Ok((admission_candidates(active, &instance, services)?, instance))
        });
        match result {
            Ok((matched, instance)) => {
                candidates.extend(matched);
                found = Some(instance);
            }
            Err(next) if next.stage > refused.stage => refused = next,
            Err(_) => {}
        }
    }
    found.map(|instance| (instance, candidates)).ok_or(refused)
}

/// Verifies the evidence against one attestor and identifies the instance.
fn identify(
    active: &ActiveAttestor,
    presented: InstanceEvidence<'_>,
) -> Result<CloudInstance, CloudRejection> {
    let refused = |(reason, cause): (ReasonCode, String)| CloudRejection {
        stage: if reason == ReasonCode::OtherIssuer {
            AttestationStage::OtherIssuer
        } else {
            AttestationStage::Evidence
        },
        reason,
        message: format!("attestor {}: {cause}", active.name),
        refresh_issuer: None,
    };
    match (&active.attestor.platform, &active.verifier) {
        (Platform::Oci(_), EvidenceVerifier::Certificates(roots)) => {
            oci::identify(roots, presented.evidence, presented.challenge, presented.now)
                .map_err(refused)
        }
        (Platform::Aws(documents), EvidenceVerifier::Certificates(certificates)) => {
            let max_age = documents.max_age.map(|span| span.get().as_secs());
            aws::identify(certificates, max_age, presented.evidence, presented.now).map_err(refused)
        }
        (Platform::Gcp(_), EvidenceVerifier::Tokens(loaded)) => {
            gcp::identify(&verify_token(&active.name, loaded, presented)?).map_err(refused)
        }
        (Platform::Azure(_), EvidenceVerifier::Tokens(loaded)) => {
            azure::identify(&verify_token(&active.name, loaded, presented)?).map_err(refused)
        }
        _ => Err(refused((
            ReasonCode::MethodUnknown,
            format!("{} does not support instance identities", presented.method),
        ))),
    }
}

/// Verifies the presented token with the attestor's keys.
fn verify_token(
    attestor: &Label,
    loaded: &LoadedIssuer,
    presented: InstanceEvidence<'_>,
) -> Result<VerifiedJwt, CloudRejection> {
    let refused = |stage, reason, cause: String| CloudRejection {
        stage,
        reason,
        message: format!("attestor {attestor}: {cause}"),
        refresh_issuer: None,
    };
    let AttestorIssuer { issuer, unfetched_uri } = loaded.as_ref().map_err(|error| {
        refused(
            AttestationStage::OtherIssuer,
            error.reason(),
            format!("{error}; fix the Attestor document"),
        )
    })?;
    issuer.verify(presented.evidence, presented.now).map_err(|error| {
        let (stage, fix) = match &error {
            JwtError::WrongIssuer { .. } => {
                (AttestationStage::OtherIssuer, "set this issuer in the attestor")
            }
            JwtError::UnknownKey { .. } | JwtError::BadSignature => (
                AttestationStage::OtherIssuer,
                "remove jwks from the attestor so that new keys are fetched",
            ),
            JwtError::WrongAudience { .. } => (
                AttestationStage::Evidence,
                "--join-with PLATFORM:AUDIENCE must match the attestor's audience",
            ),
            JwtError::Expired { .. } | JwtError::NotYetValid { .. } => {
                (AttestationStage::Evidence, "check the clocks of the instance and this gateway")
            }
            _ => (AttestationStage::Evidence, "use a token from the instance's metadata service"),
        };
        let refresh_issuer =
            matches!(error, JwtError::UnknownKey { .. }).then(|| issuer.issuer.clone());
        let rejection = match (&error, unfetched_uri) {
            (JwtError::UnknownKey { .. }, Some(uri)) => refused(
                stage,
                ReasonCode::NoIssuerKeys,
                format!(
                    "this gateway has not fetched the keys from {uri} yet; run `causeway check` to \
                     see why"
                ),
            ),
            _ => refused(stage, error.reason(), format!("{error}; {fix}")),
        };
        CloudRejection { refresh_issuer, ..rejection }
    })
}

/// The identities under which an attestor allows `instance` to serve `services`.
fn admission_candidates(
    active: &ActiveAttestor,
    instance: &CloudInstance,
    services: &[ServiceName],
) -> Result<Vec<AdmissionCandidate>, CloudRejection> {
    let attestor = &active.name;
    let name = &instance.name;
    let refused =
        |stage, reason, message| CloudRejection { stage, reason, message, refresh_issuer: None };
    let matching: Vec<&Admission> = active.attestor.instance_admissions(&instance.terms).collect();
    let Some(first) = matching.first() else {
        let terms: Vec<String> =
            instance.terms.iter().map(|(name, value)| format!("{name}: {value}")).collect();
        let message = format!(
            "attestor {attestor} does not allow {name} to join: no entry in its spec.allow matches \
             {{ {} }}",
            terms.join(", ")
        );
        return Err(refused(AttestationStage::Instance, ReasonCode::NotAdmitted, message));
    };
    let serves =
        |admission: &&&Admission| services.iter().all(|service| admission.may_serve(service));
    let candidates: Vec<AdmissionCandidate> = matching
        .iter()
        .filter(serves)
        .filter_map(|admission| {
            let namespace = admission.namespace.clone();
            let account = admission.service_account.clone()?;
            Some(AdmissionCandidate { attestor: attestor.clone(), namespace, account })
        })
        .collect();
    if candidates.is_empty() {
        let denied = services.iter().find(|service| !first.may_serve(service));
        let what = denied.map_or_else(|| "all of its services".to_owned(), ToString::to_string);
        let message = format!(
            "attestor {attestor} does not allow {name} to serve {what}: add the service to a \
             spec.allow entry that matches this instance, or stop serving it"
        );
        return Err(refused(AttestationStage::Service, ReasonCode::ServiceNotAdmitted, message));
    }
    Ok(candidates)
}

/// The string claim at the JSON pointer `path`.
fn string_claim<'a>(claims: &'a Value, path: &str) -> Option<&'a str> {
    claims.pointer(path).and_then(Value::as_str)
}
