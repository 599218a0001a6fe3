//! `/v1/ca` and `/v1/revocations`: root rotation and certificate revocation.

use super::error::ApiError;
use super::extract::{AuditActor, JsonBody, PathParam, QueryParams, parse_field};
use super::name_check::{NameChecker, NameKind};
use super::{propose_change, propose_command};
use crate::ca_rotation::{self, DEFAULT_KEEP_SECS, RotationBlocker};
use crate::join_tokens::addresses;
use crate::state::{GatewayState, root_id};
use axum::Json;
use axum::extract::State;
use causeway_api::{
    ApiWarning, CaInfo, CaRootInfo, RevocationInfo, RevokeRequest, RotateRequest, RotateResponse,
};
use causeway_catalog::{ActivateRoot, CaState, DropRoot, Refusal, Reinstate, RevocationRecord};
use causeway_identity::{
    CertificateDer, OperatorCa, SVID_TTL, certificate_pem, fingerprint, not_after,
};
use causeway_model::{ClusterFacts, RevokedSubject, SpiffeId, SpiffeRole, TrustDomain, WorkloadId};
use causeway_wire::join_token::ClusterPin;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

const LOG_TARGET: &str = "causeway_gateway::admin::authority";

/// How long a revocation is kept beyond the SVID lifetime, to allow for clock skew.
const CLOCK_SKEW_MARGIN: Duration = Duration::from_secs(3600);
/// Maximum retention of an old root: 90 days.
const MAX_KEEP_SECS: u64 = 90 * 24 * 3600;

/// Effect of revoking an unknown identity, for warnings.
const UNKNOWN_IDENTITY_EFFECT: &str =
    "the revocation affects no running workload, service or token";

pub(super) async fn show(State(state): State<GatewayState>) -> Result<Json<CaInfo>, ApiError> {
    let catalog = state.catalog();
    let cluster = catalog.cluster().ok_or(Refusal::NotInitialised)?;
    let ca = &cluster.ca;
    let in_use = state.roots_in_use(Instant::now());
    let roots = ca.roots.iter().enumerate().map(|(index, der)| {
        let id = fingerprint(der);
        CaRootInfo {
            fingerprint: HEXLOWER.encode(&id),
            state: root_state(ca, index, der).to_owned(),
            in_use: in_use.contains(&root_id(&id)),
            not_after: not_after(&[CertificateDer::from(der.as_slice())])
                .ok()
                .map(super::status::unix_secs),
            pem: certificate_pem(der),
        }
    });
    let waits_for = ca_rotation::rotation_blockers(&state, &catalog, Instant::now());
    Ok(Json(CaInfo {
        trust_domain: cluster.facts.trust_domain.to_string(),
        pin: pin(&state, &cluster.facts, &ca.roots),
        roots: roots.collect(),
        intermediates: ca.chain.iter().map(|der| HEXLOWER.encode(&fingerprint(der))).collect(),
        activated_at: ca.activated_at,
        rotating: ca.staged.is_some() || ca.roots.len() > 1,
        waits_for: waits_for.iter().map(blocker).collect(),
        warning: state.ca().ok().and_then(|ca| ca.expiry_warning(SystemTime::now())),
    }))
}

/// Builds the pin with which a sidecar finds the cluster and verifies its gateways against `roots`.
fn pin(state: &GatewayState, facts: &ClusterFacts, roots: &[Vec<u8>]) -> Option<String> {
    let gateways = addresses(state.node.id(), &state.gateways());
    let pin = ClusterPin {
        cluster: facts.name.clone(),
        cluster_id: facts.id,
        trust_domain: facts.trust_domain.clone(),
        roots: roots.iter().map(|der| fingerprint(der)).collect(),
        gateways,
    };
    (!pin.gateways.is_empty()).then(|| pin.to_string())
}

fn root_state(ca: &CaState, index: usize, der: &[u8]) -> &'static str {
    if index == ca.active_root {
        "signing"
    } else if ca.staged.as_ref().is_some_and(|staged| staged.root_der == der) {
        "announced"
    } else {
        "kept"
    }
}

fn blocker(blocker: &RotationBlocker) -> String {
    match blocker {
        RotationBlocker::Members => {
            "this cluster's gateways and their sidecars to receive the announced root".to_owned()
        }
        RotationBlocker::Cluster(name) => {
            format!("all members of cluster {name} to receive the announced root")
        }
        RotationBlocker::Renewals => {
            "gateways and sidecars to renew certificates signed by an older root".to_owned()
        }
        RotationBlocker::Time(until) => {
            format!("the older root's retention period to end, at unix time {until}")
        }
    }
}

pub(super) async fn rotate(
    State(state): State<GatewayState>,
    actor: AuditActor,
    JsonBody(request): JsonBody<RotateRequest>,
) -> Result<Json<RotateResponse>, ApiError> {
    let keep = request.keep_seconds.unwrap_or(DEFAULT_KEEP_SECS);
    if keep > MAX_KEEP_SECS {
        return Err(ApiError::invalid(
            "keep_seconds",
            format!("{keep} exceeds the maximum of {MAX_KEEP_SECS} (90 days)"),
        ));
    }
    let own = match (&request.certificates, &request.key) {
        (Some(certificates), Some(key)) => Some(
            OperatorCa::from_pem(certificates, key)
                .map_err(|error| ApiError::from_reason(error.reason(), error))?,
        ),
        (None, None) => None,
        _ => {
            return Err(ApiError::invalid(
                "certificates",
                "your own certificate authority needs both its certificates and its key",
            ));
        }
    };
    let root = ca_rotation::start_rotation(&state, &actor.0, own, keep)
        .await
        .map_err(|error| ApiError::from_reason(error.reason(), error))?;
    let root = HEXLOWER.encode(&root);
    tracing::warn!(target: LOG_TARGET, root, by = actor.0, "new root announced");
    Ok(Json(RotateResponse { root }))
}

/// Activates the announced root immediately, even if some members do not have it yet.
pub(super) async fn activate(
    State(state): State<GatewayState>,
    actor: AuditActor,
) -> Result<Json<Value>, ApiError> {
    let catalog = state.catalog();
    let staged = catalog
        .cluster()
        .and_then(|cluster| cluster.ca.staged.clone())
        .ok_or(Refusal::RootNotStaged)?;
    propose_change(&state, &actor, ActivateRoot { root_der: staged.root_der }).await?;
    Ok(Json(json!({})))
}

pub(super) async fn drop_root(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(root): PathParam,
) -> Result<Json<Value>, ApiError> {
    let catalog = state.catalog();
    let roots = catalog.cluster().map(|cluster| cluster.ca.roots.as_slice()).unwrap_or_default();
    let wanted = HEXLOWER_PERMISSIVE
        .decode(root.as_bytes())
        .map_err(|error| ApiError::invalid("root", error))?;
    if wanted.len() < 4 {
        return Err(ApiError::invalid(
            "root",
            format!("{root} is too short: use at least 8 of the fingerprint's 64 digits"),
        ));
    }
    let mut found = roots.iter().filter(|der| fingerprint(der).starts_with(&wanted));
    let (Some(root_der), None) = (found.next(), found.next()) else {
        return Err(Refusal::RootUnknown.into());
    };
    propose_change(&state, &actor, DropRoot { root_der: root_der.clone() }).await?;
    Ok(Json(json!({})))
}

pub(super) async fn list_revocations(
    State(state): State<GatewayState>,
) -> Json<Vec<RevocationInfo>> {
    Json(state.catalog().revoked().map(revocation_to_api).collect())
}

fn revocation_to_api(revoked: &RevocationRecord) -> RevocationInfo {
    RevocationInfo {
        subject: revoked.revocation.subject.to_string(),
        issued_before: revoked.revocation.issued_before,
        ends_at: revoked.ends_at,
        by: revoked.by.clone(),
        warnings: Vec::new(),
    }
}

pub(super) async fn revoke(
    State(state): State<GatewayState>,
    actor: AuditActor,
    JsonBody(request): JsonBody<RevokeRequest>,
) -> Result<Json<Vec<RevocationInfo>>, ApiError> {
    let subjects: BTreeSet<RevokedSubject> =
        match (&request.identity, &request.key, &request.workload) {
            (Some(identity), None, None) => [RevokedSubject::Identity(parse_identity(
                &state.node.cluster().trust_domain,
                identity,
            )?)]
            .into(),
            (None, Some(key), None) => [parse_field("key", key)?].into(),
            (None, None, Some(workload)) => {
                workload_keys(&state, parse_field("workload", workload)?)?
            }
            _ => {
                return Err(ApiError::invalid(
                    "revocation",
                    "specify exactly one of identity, key and workload",
                ));
            }
        };
    let ends_at = causeway_runtime::clock::unix_now() + (SVID_TTL + CLOCK_SKEW_MARGIN).as_secs();
    let body = causeway_catalog::Revoke { subjects: subjects.clone(), ends_at };
    let command = crate::state::command(&actor.0, body);
    let (issued_before, by) = (command.at, command.by.clone());
    let named = request.identity.as_deref();
    let warning = named.and_then(|name| {
        NameChecker::new(&state).check(
            NameKind::Identity,
            "identity",
            name,
            UNKNOWN_IDENTITY_EFFECT,
        )
    });
    propose_command(&state, command).await?;
    for subject in &subjects {
        tracing::warn!(target: LOG_TARGET, %subject, by, "certificates revoked");
    }
    // The revocation is committed, so build the response from the command. The local replica may
    // lag.
    let made = |subject| {
        let revocation = causeway_model::Revocation { subject, issued_before };
        let made = revocation_to_api(&RevocationRecord { revocation, ends_at, by: by.clone() });
        RevocationInfo { warnings: warning.iter().cloned().collect(), ..made }
    };
    Ok(Json(subjects.into_iter().map(made).collect()))
}

/// Returns warnings for revoked identities that no workload has.
pub(super) fn unknown_identity_warnings(state: &GatewayState) -> Vec<ApiWarning> {
    let (names, catalog) = (NameChecker::new(state), state.catalog());
    let warn = |revoked: &RevocationRecord| match &revoked.revocation.subject {
        // A revoked gateway identity is expected to be unknown: the gateway was removed.
        RevokedSubject::Identity(identity)
            if matches!(identity.role(), SpiffeRole::Gateway(_) | SpiffeRole::Forwarder(_)) =>
        {
            None
        }
        RevokedSubject::Identity(identity) => names.check(
            NameKind::Identity,
            "identity",
            &identity.to_string(),
            UNKNOWN_IDENTITY_EFFECT,
        ),
        RevokedSubject::Key(_) => None,
    };
    catalog.revoked().filter_map(warn).collect()
}

/// Parses a SPIFFE ID or `NAMESPACE/ACCOUNT`.
pub(super) fn parse_identity(domain: &TrustDomain, identity: &str) -> Result<SpiffeId, ApiError> {
    match identity.split_once('/') {
        Some((namespace, account)) if !identity.contains(':') => Ok(SpiffeId::workload(
            domain,
            &parse_field("namespace", namespace)?,
            &parse_field("account", account)?,
        )),
        _ if identity.contains(':') => parse_field("identity", identity),
        _ => {
            let rule = format!(
                "{identity:?} is not a valid identity: use NAMESPACE/ACCOUNT, for example \
                 shop/payments, or a full SPIFFE ID, for example \
                 spiffe://{domain}/ns/shop/sa/payments"
            );
            Err(ApiError::invalid("identity", rule))
        }
    }
}

/// Returns the keys of a live workload's current SVID and of earlier ones that its connections may
/// still use.
fn workload_keys(
    state: &GatewayState,
    workload: WorkloadId,
) -> Result<BTreeSet<RevokedSubject>, ApiError> {
    let keys = state.soft().presence.svid_keys(workload);
    if keys.is_empty() {
        let message = format!(
            "no live workload {workload} found: list workloads with `causeway workloads`, or \
             revoke its identity"
        );
        return Err(ApiError::new(axum::http::StatusCode::NOT_FOUND, "workload-unknown", message));
    }
    Ok(keys.into_iter().map(RevokedSubject::Key).collect())
}

/// Query parameters of a request to remove a revocation.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReinstateQuery {
    subject: String,
}

pub(super) async fn reinstate(
    State(state): State<GatewayState>,
    actor: AuditActor,
    QueryParams(query): QueryParams<ReinstateQuery>,
) -> Result<Json<Value>, ApiError> {
    let subject = match query.subject.strip_prefix("key:") {
        Some(_) => parse_field("subject", &query.subject)?,
        None => RevokedSubject::Identity(parse_identity(
            &state.node.cluster().trust_domain,
            &query.subject,
        )?),
    };
    propose_change(&state, &actor, Reinstate { subject: subject.clone() }).await?;
    tracing::warn!(target: LOG_TARGET, %subject, by = actor.0, "revocation removed");
    Ok(Json(json!({})))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use causeway_presence::WorkloadRow;

    #[test]
    fn an_identity_may_be_written_short() {
        let domain: TrustDomain = "iad.mesh".parse().unwrap();
        let id = "spiffe://iad.mesh/ns/shop/sa/payments";
        assert_eq!(parse_identity(&domain, "shop/payments").unwrap().to_string(), id);
        assert_eq!(parse_identity(&domain, id).unwrap().to_string(), id);
        for bad in ["payments", "", "Shop/payments", "shop/", "spiffe://iad.mesh:1/x"] {
            assert!(parse_identity(&domain, bad).is_err(), "{bad}");
        }
        let told = parse_identity(&domain, "payments").unwrap_err().problem.message;
        assert!(told.contains("expected NAMESPACE/ACCOUNT") && told.contains(id), "{told}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_workload_is_revoked_with_every_key_that_it_has_and_its_probes_do_not_keep_it() {
        let fixture = Fixture::start().await;
        let state = &fixture.state;
        let row = |workload: u64, keys: [u8; 2]| WorkloadRow {
            workload: WorkloadId(workload),
            identity: format!("spiffe://{}/ns/shop/sa/a", state.node.cluster().trust_domain)
                .parse()
                .unwrap(),
            services: Vec::new(),
            locality: state.node.locality().clone(),
            weight: 1,
            overlay: Vec::new(),
            release: "1.0.0".into(),
            svid_key: [keys[0]; 32],
            older_keys: Box::new([[keys[1]; 32]]),
            seq: 0,
            attached: true,
        };
        // its control connections are with other gateways, and its probes come here; another one
        // shares its oldest key
        for row in [row(7, [2, 1]), row(8, [3, 1])] {
            let workload = row.workload;
            state.attach(row).unwrap();
            state.soft().presence.handle_detach(Instant::now(), workload);
        }
        let asked =
            RevokeRequest { workload: Some(WorkloadId(7).to_string()), ..RevokeRequest::default() };
        let answer = revoke(State(state.clone()), AuditActor("test".into()), JsonBody(asked)).await;
        let Json(made) = answer.unwrap_or_else(|error| panic!("{error:?}"));
        let known = list_revocations(State(state.clone())).await.0;
        assert_eq!(serde_json::to_value(&made).unwrap(), serde_json::to_value(known).unwrap());
        let subjects: Vec<String> = made.into_iter().map(|made| made.subject).collect();
        assert_eq!(subjects, ["01", "02"].map(|byte| format!("key:{}", byte.repeat(32))));
        let began = Instant::now();
        while state.is_alive(WorkloadId(7)) {
            assert!(began.elapsed() < Duration::from_secs(2), "its probes keep it alive");
            state.mark_seen(WorkloadId(7));
            state.mark_seen(WorkloadId(8));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert!(state.is_alive(WorkloadId(8)), "it has a key that is good");
        let asked =
            RevokeRequest { workload: Some(WorkloadId(7).to_string()), ..RevokeRequest::default() };
        let unknown_identity_warnings =
            revoke(State(state.clone()), AuditActor("test".into()), JsonBody(asked))
                .await
                .unwrap_err();
        assert_eq!(unknown_identity_warnings.problem.reason, "workload-unknown");
        fixture.stop().await;
    }
}
