//! Requests before a session starts: joining, SVID renewal, and attaching to get a workload id and
//! keys.

use crate::attestation::{
    AttestationMethod, CloudAttestation, KubernetesAttestation, check_confirmed,
};
use crate::join_token::check_csr;
use crate::rate_limits::SidecarRateLimits;
use crate::registration::check_service_count;
use crate::renewal_deadline::RenewalDeadline;
use crate::stream::{MeteredReader, SidecarSessionError, SidecarWriter, read_message};
use causeway_catalog::{Catalog, RevocationRecord};
use causeway_gateway_state::attestor_cache::AttestorCache;
use causeway_gateway_state::{ClusterReplica, ObservedAddrs, RequestError, refusal};
use causeway_identity::{CertificateDer, ClusterCa, VerifyError, csr_key_id, issued_at, not_after};
use causeway_model::{ReasonCode, RevokedSubject, SpiffeId, WorkloadId};
use causeway_transport::{Connection, FrameReader};
use causeway_wire::control::{Attach, Attached, Attest, Evidence, Issued, Renew, ToGateway};
use std::time::{Duration, Instant, SystemTime};

/// Serves a sidecar without a certificate. It gets one attempt to join.
pub(crate) async fn join(
    replica: &ClusterReplica,
    attestors: &AttestorCache,
    connection: &Connection,
    out: &mut SidecarWriter,
    input: &mut FrameReader,
) -> Result<(), SidecarSessionError> {
    match read_message(input).await? {
        Some(ToGateway::Join(join)) => {
            let issued =
                issue(replica, attestors, connection, join.request, &join.csr, &join).await;
            send_join_result(connection, out, join.request, &join.name(), issued).await
        }
        Some(ToGateway::Attest(attest)) => {
            let request = attest.request;
            let csr = attest.csr.as_slice();
            let issued = match check_evidence(&attest) {
                Ok(()) if attest.method == Attest::KUBERNETES => {
                    issue(
                        replica,
                        attestors,
                        connection,
                        request,
                        csr,
                        &KubernetesAttestation(&attest),
                    )
                    .await
                }
                Ok(()) => {
                    issue(replica, attestors, connection, request, csr, &CloudAttestation(&attest))
                        .await
                }
                Err(error) => Err(error),
            };
            send_join_result(connection, out, request, "platform evidence", issued).await
        }
        Some(_) => {
            out.send(refusal(
                0,
                ReasonCode::NoCertificate,
                "a connection without an SVID may only join",
            ))
            .await
        }
        None => Ok(()),
    }
}

/// Sends the result of a join. `with` describes the evidence for the log.
async fn send_join_result(
    connection: &Connection,
    out: &mut SidecarWriter,
    request: u32,
    with: &str,
    issued: Result<Issued, RequestError>,
) -> Result<(), SidecarSessionError> {
    match issued {
        Ok(issued) => out.send(issued).await,
        Err(error) => {
            let refused = error.into_refusal(request);
            let remote = connection.remote_address();
            let reason = refused.reason.as_str();
            tracing::warn!(with, %remote, reason, "sidecar join refused: {}", refused.message);
            out.send(refused).await
        }
    }
}

/// Checks the size limits and the method of an attestation request.
fn check_evidence(attest: &Attest) -> Result<(), RequestError> {
    let refuse = |reason, message: String| Err(RequestError::new(reason, message));
    check_service_count(attest.services.len())?;
    let length = attest.evidence.0.len();
    let limit = Evidence::MAX_LEN;
    match attest.method.as_str() {
        _ if length > limit => refuse(
            ReasonCode::EvidenceTooLong,
            format!("the evidence is {length} bytes long, at most {limit} are allowed"),
        ),
        known if Attest::METHODS.contains(&known) => Ok(()),
        other => {
            let other: String = other.chars().take(64).collect();
            let known = Attest::METHODS.join(", ");
            refuse(
                ReasonCode::MethodUnknown,
                format!(
                    "this gateway does not support joining with {other:?}: supported methods are \
                     {known}"
                ),
            )
        }
    }
}

/// Serves a sidecar that has an SVID but no workload id. It may renew and attach.
pub(crate) async fn attach(
    replica: &ClusterReplica,
    addresses: &ObservedAddrs,
    connection: &Connection,
    identity: &SpiffeId,
    out: &mut SidecarWriter,
    reader: &mut MeteredReader,
) -> Result<(), SidecarSessionError> {
    let mut limits = SidecarRateLimits::new();
    let deadline = RenewalDeadline::new(connection);
    while let Some(message) = read_message(&mut reader.input).await? {
        let now = Instant::now();
        if limits.charge(now, &message, 0) {
            reader.meter.delayed();
        }
        match message {
            ToGateway::Renew(request) => {
                let issued = renew(replica, connection, &deadline, identity, &request).await;
                out.reply(request.request, issued).await?;
            }
            ToGateway::Attach(attach) => {
                let workload = check_confirmed(replica).await.and_then(|()| {
                    replica
                        .mint_workload(identity)
                        .ok_or_else(|| RequestError::not_ready(replica.node.id()))
                });
                let attached =
                    workload.and_then(|id| attach_response(replica, addresses, id, &attach));
                return out.reply(attach.request, attached).await;
            }
            _ => {
                let message = "a connection without a workload id may only renew and attach";
                return out.send(refusal(0, ReasonCode::NotAttached, message)).await;
            }
        }
        if let Some(resume) = limits.resume_at(now) {
            tokio::select! {
                () = tokio::time::sleep_until(resume.into()) => {}
                _ = connection.closed() => return Ok(()),
            }
        }
    }
    Ok(())
}

/// Builds the attach reply with the keys and gateways that an instance needs.
pub(crate) fn attach_response(
    replica: &ClusterReplica,
    addresses: &ObservedAddrs,
    workload: WorkloadId,
    attach: &Attach,
) -> Result<Attached, RequestError> {
    let probe_key =
        replica.probe_secret(workload).ok_or_else(|| RequestError::not_ready(replica.node.id()))?;
    let cid_keys = replica.cid_secrets();
    let gateways = addresses.reachable_gateways();
    tracing::debug!(%workload, "attached a workload");
    Ok(Attached { request: attach.request, workload, cid_keys, probe_key, gateways })
}

/// Issues an SVID for the key in `csr` to the workload that `attestor` authenticates.
async fn issue(
    replica: &ClusterReplica,
    attestors: &AttestorCache,
    connection: &Connection,
    request: u32,
    csr: &[u8],
    attestor: &impl AttestationMethod,
) -> Result<Issued, RequestError> {
    check_csr(csr)?;
    let attested = attestor.attest(replica, attestors, connection).await?;
    tracing::debug!(with = attestor.name(), "verified the evidence");
    // Checked first, so that a gateway that cannot sign does not consume the token.
    let ca = replica.ca()?;
    let key = csr_key_id(csr)?;
    let identity = attestor.admit(replica, attestors, attested, WorkloadId(key)).await?;
    tracing::info!(%identity, with = attestor.name(), "workload joined");
    sign(replica, &ca, request, csr, &identity)
}

/// An SVID with less than this fraction (1/N) of its lifetime left is renewed even if the leader
/// cannot be checked for revocations.
const EXPIRY_WINDOW_DIVISOR: u32 = 6;

/// Issues a new SVID for the same identity.
pub(crate) async fn renew(
    replica: &ClusterReplica,
    connection: &Connection,
    deadline: &RenewalDeadline,
    identity: &SpiffeId,
    renew: &Renew,
) -> Result<Issued, RequestError> {
    check_csr(&renew.csr)?;
    deadline.enforce()?;
    let chain = causeway_transport::peer_chain(connection).unwrap_or_default();
    check_not_revoked(replica, &chain).await?;
    let ca = replica.ca()?;
    let issued = sign(replica, &ca, renew.request, &renew.csr, identity)?;
    deadline.extend(&issued.chain);
    tracing::debug!(%identity, "renewed a certificate");
    Ok(issued)
}

/// Refuses a revoked SVID, since renewing it would escape the revocation. Also checks with the
/// leader, because this replica may lag. If no leader is available, only an SVID that is about to
/// expire passes.
async fn check_not_revoked(
    replica: &ClusterReplica,
    chain: &[CertificateDer<'_>],
) -> Result<(), RequestError> {
    let peer_trust = replica.node.bundles().peer_trust(chain)?;
    match replica.registry.current().await {
        Ok(current) => {
            let revoked = current.revoked().any(|revoked| match &revoked.revocation.subject {
                RevokedSubject::Identity(id) => {
                    id == peer_trust.id() && peer_trust.issued() <= revoked.revocation.issued_before
                }
                RevokedSubject::Key(key) => key == peer_trust.key(),
            });
            let issued_before = peer_trust.issued();
            if revoked {
                Err(VerifyError::Revoked { id: peer_trust.id().clone(), issued_before }.into())
            } else {
                Ok(())
            }
        }
        Err(error) if expires_soon(chain, SystemTime::now()) => {
            tracing::debug!(%error, "renewing without the leader: the certificate expires soon");
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

/// Whether the SVID is near the end of its lifetime.
fn expires_soon(chain: &[CertificateDer<'_>], now: SystemTime) -> bool {
    let (Ok(from), Ok(until)) = (issued_at(chain), not_after(chain)) else { return false };
    let life = until.duration_since(from).unwrap_or_default();
    until.duration_since(now).unwrap_or_default() < life / EXPIRY_WINDOW_DIVISOR
}

/// The issue time for a new certificate of `identity`: after any revocation of it, even if this
/// clock is behind.
fn issue_time(catalog: &Catalog, identity: &SpiffeId) -> SystemTime {
    let of = |revoked: &&RevocationRecord| {
        matches!(
            &revoked.revocation.subject, RevokedSubject::Identity(id) if id == identity
        )
    };
    let after = catalog
        .revoked()
        .find(of)
        .map_or(0, |revoked| revoked.revocation.issued_before.saturating_add(1));
    SystemTime::now().max(SystemTime::UNIX_EPOCH + Duration::from_secs(after))
}

fn sign(
    replica: &ClusterReplica,
    ca: &ClusterCa,
    request: u32,
    csr: &[u8],
    identity: &SpiffeId,
) -> Result<Issued, RequestError> {
    let chain = ca.sign_svid(
        csr,
        identity,
        issue_time(&replica.catalog(), identity),
        replica.workload_lifetime(),
    )?;
    tracing::info!(%identity, "SVID issued");
    Ok(Issued { request, chain, bundle: replica.own_bundle(&replica.catalog()) })
}
