//! Instances of clouds, by the identity that their cloud signed. Each cloud is a file below, which
//! says whose instance it is; who may join as what is said by the attestors' documents.

mod aws;
mod azure;
mod gcp;
mod oci;
#[cfg(test)]
mod tests;

use super::cache::{ActiveAttestor, AttestorIssuer, EvidenceVerifier, LoadedIssuer};
use super::{AttestationMethod, first_allowed, latest_catalog, record_admission};
use crate::sessions::issuance::{IssueRejection, registry_rejection};
use crate::state::GatewayState;
use causeway_catalog::AdmitWorkload;
use causeway_jwt::{JwtError, VerifiedJwt};
use causeway_model::{
    Admission, ClusterName, InstanceAttributes, Label, Platform, ServiceName, SpiffeId, TrustDomain,
    WorkloadId,
};
use causeway_transport::{Connection, exporter};
use causeway_wire::control::Attest;
use causeway_wire::evidence::instance_challenge;
use causeway_wire::join_token::EXPORTER_LABEL;
use serde_json::Value;

const LOG_TARGET: &str = "causeway_gateway::control::attest::instance";

/// A request to join with the identity of an instance.
pub(in crate::sessions) struct CloudAttestation<'a>(pub(in crate::sessions) &'a Attest);

/// An instance that may join.
pub(in crate::sessions) struct AttestedInstance {
    admit: AdmitWorkload,
    /// What the audit calls the instance.
    instance: String,
}

impl AttestationMethod for CloudAttestation<'_> {
    type Attested = AttestedInstance;

    fn name(&self) -> String {
        format!("the identity of an instance ({})", self.0.method)
    }

    async fn attest(
        &self,
        state: &GatewayState,
        connection: &Connection,
    ) -> Result<AttestedInstance, IssueRejection> {
        let binding = exporter(connection, EXPORTER_LABEL, b"")
            .map_err(|error| ("internal".to_owned(), error.to_string()))?;
        let presented = InstanceEvidence {
            method: &self.0.method,
            evidence: &self.0.evidence.0,
            challenge: &instance_challenge(&binding, &self.0.csr),
            now: causeway_runtime::clock::unix_now(),
        };
        let (catalog, leaderless) = latest_catalog(state).await?;
        let own = state.node.cluster();
        let judge = || {
            verify(
                &own.name,
                &state.attestors.for_platform(&catalog, presented.method),
                presented,
                &self.0.services,
            )
        };
        let mut result = judge();
        if let Err(CloudRejection { refresh_issuer: Some(issuer), .. }) = &result
            && state.attestors.refresh_keys(issuer).await
        {
            result = judge();
        }
        let allowed = result.map_err(|refused| (refused.reason.to_owned(), refused.message)).and_then(
            |(instance, candidates)| {
                let admissions = candidates
                    .into_iter()
                    .map(|found| found.into_admission(&own.trust_domain, &instance, &self.0.services));
                Ok(AttestedInstance { admit: first_allowed(&catalog, admissions)?, instance: instance.name })
            },
        );
        match leaderless {
            Some(error) => allowed.map_err(|_| registry_rejection(&error)),
            None => allowed,
        }
    }

    async fn admit(
        &self,
        state: &GatewayState,
        admitted: AttestedInstance,
        _: WorkloadId,
    ) -> Result<SpiffeId, IssueRejection> {
        let AttestedInstance { admit, instance } = admitted;
        let (attestor, identity) = (&admit.attestor, &admit.identity);
        tracing::info!(target: LOG_TARGET, instance, %attestor, %identity, "workload admitted by the identity of its cloud instance");
        // a cloud makes new evidence whenever it is asked: once an hour is enough for the audit
        let seen = format!("{instance} {} {} {}", admit.identity, admit.attestor, admit.issued_at / 3600);
        record_admission(state, admit, &instance, &seen).await
    }
}

/// What somebody shows who says that it is an instance.
#[derive(Clone, Copy)]
struct InstanceEvidence<'a> {
    method: &'a str,
    evidence: &'a str,
    /// What the instance had to sign, if it has a key.
    challenge: &'a [u8],
    /// Seconds since 1970.
    now: u64,
}

/// An instance that its cloud vouches for.
#[derive(Debug, PartialEq, Eq)]
struct CloudInstance {
    /// What it is called in the audit.
    name: String,
    terms: InstanceAttributes,
    /// Since when the cloud says so, in seconds since 1970.
    issued_at: u64,
}

impl CloudInstance {
    /// An instance of the cloud `platform`, if all of `terms` are short enough for the audit.
    fn new(
        platform: &str,
        id: &str,
        terms: InstanceAttributes,
        issued_at: u64,
    ) -> Result<Self, (&'static str, String)> {
        if let Some((name, _)) = terms.iter().find(|(_, value)| value.is_empty() || value.len() > 200) {
            return Err(("no-instance", format!("its {name} has no name of 1 to 200 bytes")));
        }
        let name = format!("{platform} instance {id}").chars().take(200).collect();
        Ok(Self { name, terms, issued_at })
    }
}

/// As whom an instance may join, and who says so.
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
    /// How near it came: of several attestors, the nearest is told.
    stage: AttestationStage,
    reason: &'static str,
    message: String,
    /// The issuer that may have signed the token with a key that it has published since its keys
    /// were fetched.
    refresh_issuer: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AttestationStage {
    /// No attestor knows the cloud.
    NoAttestor,
    /// The attestor is for others, or has no keys.
    OtherIssuer,
    /// What is shown proves nothing.
    Evidence,
    /// It is no instance that the attestor names.
    Instance,
    /// It is, and may not serve what it is to serve.
    Service,
}

/// Whose instance it is, and as whom it may join by each of `attestors`, to serve `services`.
fn verify(
    cluster: &ClusterName,
    attestors: &[ActiveAttestor],
    presented: InstanceEvidence<'_>,
    services: &[ServiceName],
) -> Result<(CloudInstance, Vec<AdmissionCandidate>), CloudRejection> {
    let method = presented.method;
    let mut refused = CloudRejection {
        stage: AttestationStage::NoAttestor,
        reason: "no-attestor",
        message: format!(
            "cluster {cluster} has no attestor with spec.{method}: apply a document of the kind \
             Attestor (causeway explain attestor), or make a token with causeway token create"
        ),
        refresh_issuer: None,
    };
    let (mut found, mut candidates) = (None, Vec::new());
    for active in attestors {
        let result = identify(active, presented)
            .and_then(|instance| Ok((admission_candidates(active, &instance, services)?, instance)));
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

/// Whose instance it is by the word of one attestor's cloud.
fn identify(
    active: &ActiveAttestor,
    presented: InstanceEvidence<'_>,
) -> Result<CloudInstance, CloudRejection> {
    let refused = |(reason, cause): (&'static str, String)| CloudRejection {
        stage: if reason == "other-issuer" {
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
            oci::identify(roots, presented.evidence, presented.challenge, presented.now).map_err(refused)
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
        _ => Err(refused(("method-unknown", format!("{} has no instances", presented.method)))),
    }
}

/// What the token says that was shown, if one of the attestor's keys signed it.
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
        refused(AttestationStage::OtherIssuer, error.reason(), format!("{error}; correct its document"))
    })?;
    issuer.verify(presented.evidence, presented.now).map_err(|error| {
        let (stage, fix) = match &error {
            JwtError::WrongIssuer { .. } => {
                (AttestationStage::OtherIssuer, "give this issuer in the attestor")
            }
            JwtError::UnknownKey { .. } | JwtError::BadSignature => {
                (AttestationStage::OtherIssuer, "leave jwks out of the attestor, so that new keys are found")
            }
            JwtError::WrongAudience { .. } => (
                AttestationStage::Evidence,
                "--join-with PLATFORM:AUDIENCE and the attestor's audience must be the same",
            ),
            JwtError::Expired { .. } | JwtError::NotYetValid { .. } => {
                (AttestationStage::Evidence, "look at the clocks of the instance and of this gateway")
            }
            _ => (AttestationStage::Evidence, "show what the metadata service of the instance gives"),
        };
        let refresh_issuer = matches!(error, JwtError::UnknownKey { .. }).then(|| issuer.issuer.clone());
        let rejection = match (&error, unfetched_uri) {
            (JwtError::UnknownKey { .. }, Some(uri)) => refused(
                stage,
                "no-issuer-keys",
                format!("this gateway has not fetched the keys from {uri} yet; `causeway check` says why"),
            ),
            _ => refused(stage, error.reason(), format!("{error}; {fix}")),
        };
        CloudRejection { refresh_issuer, ..rejection }
    })
}

/// As whom `instance` may join by an attestor's document, to serve `services`.
fn admission_candidates(
    active: &ActiveAttestor,
    instance: &CloudInstance,
    services: &[ServiceName],
) -> Result<Vec<AdmissionCandidate>, CloudRejection> {
    let (attestor, name) = (&active.name, &instance.name);
    let refused = |stage, reason, message| CloudRejection { stage, reason, message, refresh_issuer: None };
    let matching: Vec<&Admission> = active.attestor.instance_admissions(&instance.terms).collect();
    let Some(first) = matching.first() else {
        let terms: Vec<String> =
            instance.terms.iter().map(|(name, value)| format!("{name}: {value}")).collect();
        let message = format!(
            "attestor {attestor} does not let {name} join: no entry of its spec.allow is for {{ {} }}",
            terms.join(", ")
        );
        return Err(refused(AttestationStage::Instance, "not-admitted", message));
    };
    let serves = |admission: &&&Admission| services.iter().all(|service| admission.may_serve(service));
    let candidates: Vec<AdmissionCandidate> = matching
        .iter()
        .filter(serves)
        .filter_map(|admission| {
            let (namespace, account) = (admission.namespace.clone(), admission.service_account.clone()?);
            Some(AdmissionCandidate { attestor: attestor.clone(), namespace, account })
        })
        .collect();
    if candidates.is_empty() {
        let denied = services.iter().find(|service| !first.may_serve(service));
        let what = denied.map_or_else(|| "all of its services".to_owned(), ToString::to_string);
        let message = format!(
            "attestor {attestor} does not let {name} serve {what}: name the service in an entry of \
             its spec.allow that is for this instance, or do not serve it"
        );
        return Err(refused(AttestationStage::Service, "service-not-admitted", message));
    }
    Ok(candidates)
}

/// The text at `path` of the claims of a token.
fn string_claim<'a>(claims: &'a Value, path: &str) -> Option<&'a str> {
    claims.pointer(path).and_then(Value::as_str)
}
