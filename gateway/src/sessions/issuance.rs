//! Requests before a session starts: joining, SVID renewal, and attaching to get a workload id and
//! keys.

use super::attestation::{AttestationMethod, CloudAttestation, KubernetesAttestation};
use super::rate_limits::SidecarRateLimits;
use super::{MeteredReader, SidecarSessionError, SidecarWriter, refusal};
use crate::state::GatewayState;
use causeway_catalog::{
    Catalog, CommandOutcome, RevocationRecord, TokenKind, TokenRecord, TokenUser, UseToken,
};
use causeway_identity::{
    CertificateDer, ClusterCa, SVID_TTL, VerifyError, csr_key_id, issued_at, not_after,
};
use causeway_model::{RevokedSubject, SpiffeId, WorkloadId};
use causeway_store::ProposeError;
use causeway_transport::{Connection, FrameReader, exporter};
use causeway_wire::control::{
    Attach, Attached, Attest, Evidence, Issued, MAX_SERVED, Renew, ToGateway,
};
use causeway_wire::join_token::{EXPORTER_LABEL, token_id_text, verify_join_proof};
use causeway_wire::view::Refusal;
use std::time::{Duration, Instant, SystemTime};

const LOG_TARGET: &str = "causeway_gateway::control::issue";

/// Maximum size of a certificate request.
const MAX_CSR_BYTES: usize = 8192;

/// Serves a sidecar without a certificate. It gets one attempt to join.
pub(super) async fn join(
    state: &GatewayState,
    connection: &Connection,
    out: &mut SidecarWriter,
    input: &mut FrameReader,
) -> Result<(), SidecarSessionError> {
    match read_message(input).await? {
        Some(ToGateway::Join(join)) => {
            let issued = issue(state, connection, (join.request, &join.csr), &join).await;
            send_join_result(connection, out, &join.name(), issued).await
        }
        Some(ToGateway::Attest(attest)) => {
            let request = (attest.request, attest.csr.as_slice());
            let issued = match check_evidence(&attest) {
                Ok(()) if attest.method == Attest::KUBERNETES => {
                    issue(state, connection, request, &KubernetesAttestation(&attest)).await
                }
                Ok(()) => issue(state, connection, request, &CloudAttestation(&attest)).await,
                Err((reason, message)) => Err(refusal(attest.request, &reason, message)),
            };
            send_join_result(connection, out, "platform evidence", issued).await
        }
        Some(_) => {
            out.send(refusal(0, "no-certificate", "a connection without an SVID may only join"))
                .await
        }
        None => Ok(()),
    }
}

/// Sends the result of a join. `with` describes the evidence for the log.
async fn send_join_result(
    connection: &Connection,
    out: &mut SidecarWriter,
    with: &str,
    issued: Result<Issued, Refusal>,
) -> Result<(), SidecarSessionError> {
    match issued {
        Ok(issued) => out.send(issued).await,
        Err(refused) => {
            let (remote, reason) = (connection.remote_address(), &refused.reason);
            tracing::warn!(
                target: LOG_TARGET, with, %remote, reason,
                "sidecar join refused: {}", refused.message
            );
            out.send(refused).await
        }
    }
}

/// Checks the size limits and the method of an attestation request.
fn check_evidence(attest: &Attest) -> Result<(), IssueRejection> {
    let refuse = |reason: &str, message: String| Err((reason.to_owned(), message));
    if attest.services.len() > MAX_SERVED {
        let message = format!(
            "{} services: a workload may serve at most {MAX_SERVED}",
            attest.services.len()
        );
        return refuse("too-many-services", message);
    }
    let (length, limit) = (attest.evidence.0.len(), Evidence::MAX_LEN);
    match attest.method.as_str() {
        _ if length > limit => refuse(
            "evidence-too-long",
            format!("the evidence is {length} bytes long, at most {limit} are allowed"),
        ),
        known if Attest::METHODS.contains(&known) => Ok(()),
        other => {
            let other: String = other.chars().take(64).collect();
            let known = Attest::METHODS.join(", ");
            refuse(
                "method-unknown",
                format!(
                    "this gateway does not support joining with {other:?}: supported methods are \
                     {known}"
                ),
            )
        }
    }
}

/// Serves a sidecar that has an SVID but no workload id. It may renew and attach.
pub(super) async fn attach(
    state: &GatewayState,
    connection: &Connection,
    identity: &SpiffeId,
    out: &mut SidecarWriter,
    reader: &mut MeteredReader,
) -> Result<(), SidecarSessionError> {
    let mut limits = SidecarRateLimits::new();
    while let Some(message) = read_message(&mut reader.input).await? {
        let now = Instant::now();
        if limits.charge(now, &message, 0) {
            reader.meter.delayed();
        }
        match message {
            ToGateway::Renew(request) => match renew(state, connection, identity, &request).await {
                Ok(issued) => out.send(issued).await?,
                Err(refused) => out.send(refused).await?,
            },
            ToGateway::Attach(attach) => {
                return match state
                    .mint_workload(identity)
                    .map(|workload| attach_response(state, workload, &attach))
                {
                    Some(Ok(response)) => out.send(response).await,
                    Some(Err(refused)) => out.send(refused).await,
                    None => out.send(not_ready(state, &attach)).await,
                };
            }
            _ => {
                let message = "a connection without a workload id may only renew and attach";
                return out.send(refusal(0, "not-attached", message)).await;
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

fn not_ready(state: &GatewayState, attach: &Attach) -> Refusal {
    let node = state.node.id();
    let message =
        format!("gateway {node} has not received the registry yet: try again in a moment");
    refusal(attach.request, "not-ready", message)
}

/// Builds the attach reply with the keys and gateways that an instance needs.
pub(super) fn attach_response(
    state: &GatewayState,
    workload: WorkloadId,
    attach: &Attach,
) -> Result<Attached, Refusal> {
    let probe_key = state.probe_secret(workload).ok_or_else(|| not_ready(state, attach))?;
    let (cid_keys, gateways) = (state.cid_secrets(), state.reachable_gateways());
    Ok(Attached { request: attach.request, workload, cid_keys, probe_key, gateways })
}

async fn read_message(input: &mut FrameReader) -> Result<Option<ToGateway>, SidecarSessionError> {
    tokio::time::timeout(super::FRAME_TIMEOUT, input.next())
        .await
        .map_err(|_| SidecarSessionError::Timeout)?
        .map_err(Into::into)
}

/// Issues an SVID for the key in `csr` to the workload that `attestor` authenticates.
async fn issue(
    state: &GatewayState,
    connection: &Connection,
    (request, csr): (u32, &[u8]),
    attestor: &impl AttestationMethod,
) -> Result<Issued, Refusal> {
    let refuse = |reason: &str, message: String| refusal(request, reason, message);
    let rejected = |(reason, message): IssueRejection| refuse(&reason, message);
    check_csr(csr).map_err(rejected)?;
    let attested = attestor.attest(state, connection).await.map_err(rejected)?;
    // Checked first, so that a gateway that cannot sign does not consume the token.
    let ca = state.ca().map_err(|error| refuse("cannot-sign", error.to_string()))?;
    let key = csr_key_id(csr).map_err(|error| refuse(error.reason(), error.to_string()))?;
    let identity = attestor.admit(state, attested, WorkloadId(key)).await.map_err(rejected)?;
    tracing::info!(target: LOG_TARGET, %identity, with = attestor.name(), "workload joined");
    sign(state, &ca, request, csr, &identity)
}

/// A refusal's reason code and message.
pub(super) type IssueRejection = (String, String);

fn check_csr(csr: &[u8]) -> Result<(), IssueRejection> {
    if csr.len() <= MAX_CSR_BYTES {
        return Ok(());
    }
    let message = format!(
        "the certificate request is {} bytes long, at most {MAX_CSR_BYTES} are allowed",
        csr.len()
    );
    Err(("csr-too-large".into(), message))
}

/// A token proof from an unauthenticated client.
#[derive(Clone, Copy)]
pub(crate) struct PresentedToken<'a> {
    pub(crate) id: [u8; 8],
    pub(crate) proof: &'a [u8; 32],
    pub(crate) csr: &'a [u8],
}

/// Verifies that the client knows a token's secret and returns the token. Nothing is parsed or
/// signed before this, so an unauthenticated client only costs two hashes.
pub(crate) async fn verify_token_proof(
    state: &GatewayState,
    connection: &Connection,
    presented: PresentedToken<'_>,
) -> Result<TokenRecord, IssueRejection> {
    let PresentedToken { id, proof, csr } = presented;
    check_csr(csr)?;
    let binding = exporter(connection, EXPORTER_LABEL, b"")
        .map_err(|error| ("internal".to_owned(), error.to_string()))?;
    let catalog = state.catalog();
    // This replica may lag, so unknown tokens are looked up at the leader.
    let token: TokenRecord = match catalog.token(id.into()) {
        Some(token) => token.clone(),
        None => {
            let current =
                state.registry.current().await.map_err(|error| registry_rejection(&error))?;
            current.token(id.into()).cloned().ok_or_else(|| unknown_token(state, &id))?
        }
    };
    let verifier = state
        .node
        .mask_verifier(&id, token.verifier.0)
        .map_err(|error| ("cannot-sign".to_owned(), error.to_string()))?;
    if !verify_join_proof(&verifier, &binding, csr, proof) {
        return Err(unknown_token(state, &id));
    }
    Ok(token)
}

/// Consumes one use of a verified token. Uses that would be refused or are repeats are not
/// proposed: every command is written to all disks and the audit log, and the holder of a spent
/// token could flood them.
pub(crate) async fn redeem_token(
    state: &GatewayState,
    token: &TokenRecord,
    user: TokenUser,
) -> Result<TokenKind, IssueRejection> {
    let rejected =
        |refusal: causeway_catalog::Refusal| (refusal.reason().to_owned(), refusal.to_string());
    let (id, now) = (token.id, causeway_runtime::clock::unix_now());
    let usable = token.check_for(user, now);
    if state.catalog().used_by(id, user)
        || matches!(usable, Err(causeway_catalog::Refusal::TokenUsedUp { .. }))
    {
        // This may be a retry by the same user. The leader knows, and also whether the token was
        // revoked since.
        let current = state.registry.current().await.map_err(|error| registry_rejection(&error))?;
        let token = current.token(id).ok_or_else(|| unknown_token(state, &id.0))?;
        if current.used_by(id, user) {
            return token.check_retry(user, now).map(|()| token.kind.clone()).map_err(rejected);
        }
        token.check_for(user, now).map_err(rejected)?;
    } else {
        usable.map_err(rejected)?;
    }
    let used = state.propose("token holder", UseToken { id, user }).await;
    match used.map(|proposed| proposed.outcome) {
        Ok(CommandOutcome::Token { kind }) => Ok(kind),
        Ok(_) => Err(("internal".into(), "unexpected response from the registry".into())),
        Err(error) => Err(registry_rejection(&error)),
    }
}

fn unknown_token(state: &GatewayState, id: &[u8; 8]) -> IssueRejection {
    let (text, cluster) = (token_id_text(id), &state.node.cluster().name);
    let message = format!(
        "token {text} is not known to cluster {cluster}, or its secret is wrong: create a new one \
         with `causeway token create`"
    );
    ("token-unknown".to_owned(), message)
}

pub(super) fn registry_rejection(error: &ProposeError) -> IssueRejection {
    (error.reason().to_owned(), error.to_string())
}

/// An SVID with less than this fraction (1/N) of its lifetime left is renewed even if the leader
/// cannot be checked for revocations.
const EXPIRY_WINDOW_DIVISOR: u32 = 6;

/// Issues a new SVID for the same identity.
pub(super) async fn renew(
    state: &GatewayState,
    connection: &Connection,
    identity: &SpiffeId,
    renew: &Renew,
) -> Result<Issued, Refusal> {
    let refuse = |(reason, message): IssueRejection| refusal(renew.request, &reason, message);
    check_csr(&renew.csr).map_err(refuse)?;
    let chain = causeway_transport::peer_chain(connection).unwrap_or_default();
    check_not_revoked(state, &chain).await.map_err(refuse)?;
    let ca =
        state.ca().map_err(|error| refusal(renew.request, "cannot-sign", error.to_string()))?;
    sign(state, &ca, renew.request, &renew.csr, identity)
}

/// Refuses a revoked SVID, since renewing it would escape the revocation. Also checks with the
/// leader, because this replica may lag. If no leader is available, only an SVID that is about to
/// expire passes.
async fn check_not_revoked(
    state: &GatewayState,
    chain: &[CertificateDer<'_>],
) -> Result<(), IssueRejection> {
    let refused = |error: VerifyError| (error.reason().to_owned(), error.to_string());
    let peer_trust = state.node.bundles().peer_trust(chain).map_err(refused)?;
    match state.registry.current().await {
        Ok(current) => {
            let revoked = current.revoked().any(|revoked| match &revoked.revocation.subject {
                RevokedSubject::Identity(id) => {
                    id == peer_trust.id() && peer_trust.issued() <= revoked.revocation.issued_before
                }
                RevokedSubject::Key(key) => key == peer_trust.key(),
            });
            let issued_before = peer_trust.issued();
            if revoked {
                Err(refused(VerifyError::Revoked { id: peer_trust.id().clone(), issued_before }))
            } else {
                Ok(())
            }
        }
        Err(_) if expires_soon(chain, SystemTime::now()) => Ok(()),
        Err(error) => Err(registry_rejection(&error)),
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
    state: &GatewayState,
    ca: &ClusterCa,
    request: u32,
    csr: &[u8],
    identity: &SpiffeId,
) -> Result<Issued, Refusal> {
    let chain = ca
        .sign_svid(csr, identity, issue_time(&state.catalog(), identity), SVID_TTL)
        .map_err(|error| refusal(request, error.reason(), error.to_string()))?;
    tracing::info!(target: LOG_TARGET, %identity, "SVID issued");
    Ok(Issued { request, chain, bundle: state.own_bundle(&state.catalog()) })
}
