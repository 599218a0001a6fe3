//! How a workload without a certificate proves who it is: by a join token, or by the word of a
//! platform.
//!
//! A further cloud is a file below `instance.rs`. Another kind of platform is a file beside it with
//! an [`AttestationMethod`] of its own, and a line where `issue.rs` looks at the method.

mod cache;
mod cloud;
mod kubernetes;

pub(crate) use cache::{AttestorCache, FailingAttestor};

pub(super) use cloud::CloudAttestation;
pub(super) use kubernetes::KubernetesAttestation;

use super::issuance::{IssueRejection, PresentedToken, redeem_token, registry_rejection, verify_token_proof};
use crate::state::GatewayState;
use causeway_catalog::{AdmitWorkload, Catalog, Refusal, TokenKind, TokenRecord, TokenUser};
use causeway_model::{SpiffeId, WorkloadId};
use causeway_store::ProposeError;
use causeway_transport::Connection;
use causeway_wire::control::Join;
use causeway_wire::join_token::token_id_text;
use std::sync::Arc;

const LOG_TARGET: &str = "causeway_gateway::control::attest";

/// A way to prove who a workload is, with the evidence that one has shown.
pub(super) trait AttestationMethod: Sync {
    /// Who it is, and what it may register.
    type Attested: Send;

    /// What the evidence is, for logs; never the evidence itself.
    fn name(&self) -> String;

    /// Checks the evidence, and changes nothing: a stranger may show whatever it likes.
    fn attest(
        &self,
        state: &GatewayState,
        connection: &Connection,
    ) -> impl Future<Output = Result<Self::Attested, IssueRejection>> + Send;

    /// Writes down that the workload joins, with the key of this number; its identity. Who lost the answer comes again with the same key.
    fn admit(
        &self,
        state: &GatewayState,
        attested: Self::Attested,
        key: WorkloadId,
    ) -> impl Future<Output = Result<SpiffeId, IssueRejection>> + Send;
}

/// A join token, which has its identity and services in the registry.
impl AttestationMethod for Join {
    type Attested = TokenRecord;

    fn name(&self) -> String {
        format!("token {}", token_id_text(&self.token))
    }

    async fn attest(
        &self,
        state: &GatewayState,
        connection: &Connection,
    ) -> Result<TokenRecord, IssueRejection> {
        verify_token_proof(
            state,
            connection,
            PresentedToken { id: self.token, proof: &self.proof, csr: &self.csr },
        )
        .await
    }

    async fn admit(
        &self,
        state: &GatewayState,
        token: TokenRecord,
        key: WorkloadId,
    ) -> Result<SpiffeId, IssueRejection> {
        match redeem_token(state, &token, TokenUser::Workload(key)).await? {
            TokenKind::Workload { identity, .. } => Ok(identity),
            TokenKind::Gateway { .. } | TokenKind::Operator { .. } => {
                Err(("token-wrong-kind".into(), "the token is not for a workload".into()))
            }
        }
    }
}

/// The first of `admissions` that the registry allows, or why it allows none.
pub(super) fn first_allowed(
    catalog: &Catalog,
    admissions: impl Iterator<Item = AdmitWorkload>,
) -> Result<AdmitWorkload, IssueRejection> {
    let mut refused = None;
    for admission in admissions {
        match catalog.check_admission(&admission) {
            Ok(()) => return Ok(admission),
            // the service is nearer to what is wrong than that another attestor is not for the workload
            Err(refusal @ Refusal::NotAdmitted { .. }) => refused = refused.or(Some(refusal)),
            Err(refusal) => refused = Some(refusal),
        }
    }
    let refused = refused.unwrap_or(Refusal::NotInitialised);
    Err((refused.reason().to_owned(), refused.to_string()))
}

/// Has the registry take in a workload that a platform vouches for, unless it has, and this very evidence brought it: else one workload
/// could write to every disk of the cluster, and the audit full, by joining again and again. The audit says that it was asked `by`.
async fn record_admission(
    state: &GatewayState,
    admission: AdmitWorkload,
    by: &str,
    evidence: &str,
) -> Result<SpiffeId, IssueRejection> {
    let (catalog, identity) = (state.catalog(), admission.identity.clone());
    let may_serve = admission.services.iter().all(|service| catalog.may_serve(&identity, service).is_ok());
    if may_serve && (state.attestors.has_seen(evidence) || state.registry.status().leader.is_none()) {
        return Ok(identity);
    }
    match state.propose(by, admission).await {
        Ok(_) => state.attestors.mark_seen(evidence),
        // it needs nothing new of the registry
        Err(error) if may_serve && is_leaderless(&error) => {}
        Err(error) => return Err(registry_rejection(&error)),
    }
    Ok(identity)
}

/// The registry as the leader has it. While there is none, it is as this gateway has it, so that workloads join as long as one gateway is up, and
/// the error comes with it: what is refused by it may be allowed by now.
async fn latest_catalog(
    state: &GatewayState,
) -> Result<(Arc<Catalog>, Option<ProposeError>), IssueRejection> {
    match state.registry.current().await {
        Ok(catalog) => Ok((catalog, None)),
        Err(error) if is_leaderless(&error) && state.catalog().cluster().is_some() => {
            tracing::warn!(target: LOG_TARGET, %error, "the registry has no leader: a workload is admitted by the local replica, and the audit log does not record it");
            Ok((state.catalog(), Some(error)))
        }
        Err(error) => Err(registry_rejection(&error)),
    }
}

/// Whether no leader could be asked, rather than that one refused.
fn is_leaderless(error: &ProposeError) -> bool {
    matches!(
        error,
        ProposeError::NoLeader { .. } | ProposeError::Timeout { .. } | ProposeError::Failed { .. }
    )
}
