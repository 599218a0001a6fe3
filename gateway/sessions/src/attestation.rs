//! Authenticates workloads that have no certificate, by join token or platform evidence.
//!
//! To add a cloud, add a module under `cloud`. To add another kind of platform, implement
//! [`AttestationMethod`] in a new module and dispatch to it in `issuance.rs`.

mod cloud;
mod kubernetes;

pub(crate) use cloud::CloudAttestation;
pub(crate) use kubernetes::KubernetesAttestation;

use crate::join_token::{PresentedToken, redeem_token, verify_token_proof};
use causeway_catalog::{AdmitWorkload, Catalog, CommandRefusal, TokenKind, TokenRecord, TokenUser};
use causeway_gateway_state::attestor_cache::AttestorCache;
use causeway_gateway_state::{ClusterReplica, RequestError};
use causeway_model::{ReasonCode, SpiffeId, WorkloadId};
use causeway_store::ProposeError;
use causeway_transport::Connection;
use causeway_wire::control::Join;
use causeway_wire::join_token::token_id_text;
use std::sync::Arc;

/// A way to authenticate a workload, together with the evidence it presented.
pub(crate) trait AttestationMethod: Sync {
    /// The verified identity and what it may register.
    type Attested: Send;

    /// Describes the evidence for logs. Never includes the evidence itself.
    fn name(&self) -> String;

    /// Verifies the evidence. Must have no side effects, because the input is unauthenticated.
    fn attest(
        &self,
        replica: &ClusterReplica,
        attestors: &AttestorCache,
        connection: &Connection,
    ) -> impl Future<Output = Result<Self::Attested, RequestError>> + Send;

    /// Records the admission and returns the workload's identity. `key` identifies its public key,
    /// which stays the same if it retries after a lost reply.
    fn admit(
        &self,
        replica: &ClusterReplica,
        attestors: &AttestorCache,
        attested: Self::Attested,
        key: WorkloadId,
    ) -> impl Future<Output = Result<SpiffeId, RequestError>> + Send;
}

/// A join token. The registry stores its identity and services.
impl AttestationMethod for Join {
    type Attested = TokenRecord;

    fn name(&self) -> String {
        format!("token {}", token_id_text(&self.token))
    }

    async fn attest(
        &self,
        replica: &ClusterReplica,
        _: &AttestorCache,
        connection: &Connection,
    ) -> Result<TokenRecord, RequestError> {
        verify_token_proof(
            replica,
            connection,
            PresentedToken { id: self.token, proof: &self.proof, csr: &self.csr },
        )
        .await
    }

    async fn admit(
        &self,
        replica: &ClusterReplica,
        _: &AttestorCache,
        token: TokenRecord,
        key: WorkloadId,
    ) -> Result<SpiffeId, RequestError> {
        match redeem_token(replica, &token, TokenUser::Workload(key)).await? {
            TokenKind::Workload { identity, .. } => Ok(identity),
            TokenKind::Gateway { .. } | TokenKind::Operator { .. } => Err(RequestError::new(
                ReasonCode::TokenWrongKind,
                "the token is not for a workload",
            )),
        }
    }
}

/// The first of `admissions` that the catalog allows, or why it allows none.
pub(crate) fn first_allowed(
    catalog: &Catalog,
    admissions: impl Iterator<Item = AdmitWorkload>,
) -> Result<AdmitWorkload, RequestError> {
    let mut refused = None;
    for admission in admissions {
        match catalog.check_admission(&admission) {
            Ok(()) => return Ok(admission),
            // A denied service is a more useful error than an attestor that does not match the
            // workload.
            Err(refusal @ CommandRefusal::NotAdmitted { .. }) => {
                refused = refused.or(Some(refusal))
            }
            Err(refusal) => refused = Some(refusal),
        }
    }
    Err(refused.unwrap_or(CommandRefusal::NotInitialised).into())
}

/// Records an attested workload in the registry, audited as `by`. Skips the write if the same
/// evidence already admitted it. Otherwise one workload could flood every disk and the audit log by
/// joining repeatedly.
async fn record_admission(
    replica: &ClusterReplica,
    attestors: &AttestorCache,
    admission: AdmitWorkload,
    by: &str,
    evidence: &str,
) -> Result<SpiffeId, RequestError> {
    let catalog = replica.catalog();
    let identity = admission.identity.clone();
    let may_serve =
        admission.services.iter().all(|service| catalog.may_serve(&identity, service).is_ok());
    if may_serve && (attestors.has_seen(evidence) || replica.registry.status().leader.is_none()) {
        return Ok(identity);
    }
    match replica.propose(by, admission).await {
        Ok(_) => attestors.mark_seen(evidence),
        // The registry already allows everything it needs.
        Err(error) if may_serve && is_leaderless(&error) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(identity)
}

/// The leader's catalog. Without a leader, returns the local replica so that workloads can join
/// while any gateway stays up. The error is returned too, because a refusal by the replica may be
/// out of date.
async fn latest_catalog(
    replica: &ClusterReplica,
) -> Result<(Arc<Catalog>, Option<ProposeError>), RequestError> {
    match replica.registry.current().await {
        Ok(catalog) => Ok((catalog, None)),
        Err(error) if is_leaderless(&error) && replica.is_unconfirmed() => {
            Err(unconfirmed_error(&error))
        }
        Err(error) if is_leaderless(&error) && replica.catalog().cluster().is_some() => {
            tracing::warn!(
                %error,
                "the registry has no leader: admitting a workload from the local replica, without \
                 an audit log entry"
            );
            Ok((replica.catalog(), Some(error)))
        }
        Err(error) => Err(error.into()),
    }
}

/// Fails while a starting sidecar must wait. Its saved policies may be as old as this gateway's.
pub(crate) async fn check_confirmed(replica: &ClusterReplica) -> Result<(), RequestError> {
    if replica.is_unconfirmed() {
        replica.registry.current().await.map_err(|error| unconfirmed_error(&error))?;
    }
    Ok(())
}

fn unconfirmed_error(cause: &ProposeError) -> RequestError {
    let message = format!(
        "this gateway has had no quorum since it started, so its policies may be outdated: \
         start the other voters, or see `causeway gateways recover --help` ({cause})"
    );
    RequestError::new(ReasonCode::NoQuorum, message)
}

/// Whether the leader was unavailable, as opposed to refusing.
fn is_leaderless(error: &ProposeError) -> bool {
    matches!(
        error,
        ProposeError::NoLeader { .. } | ProposeError::Timeout { .. } | ProposeError::Failed { .. }
    )
}
