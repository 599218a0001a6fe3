//! `/v1/ca` and `/v1/revocations`: whom the cluster trusts.

use super::api::{
    ApiWarning, CaInfo, CaRootInfo, RevocationInfo, RevokeRequest, RotateRequest, RotateResponse,
};
use super::error::ApiError;
use super::extract::{AuditActor, JsonBody, PathParam, QueryParams, parse_field};
use super::name_check::{NameChecker, NameKind};
use super::{propose_change, propose_command};
use crate::ca_rotation::{self, DEFAULT_KEEP_SECS, RotationBlocker};
use crate::join_tokens::addresses;
use crate::state::{GatewayState, root_id};
use axum::Json;
use axum::extract::State;
use causeway_catalog::{ActivateRoot, CaState, DropRoot, Refusal, Reinstate, RevocationRecord};
use causeway_identity::{CertificateDer, OperatorCa, SVID_TTL, certificate_pem, fingerprint, not_after};
use causeway_model::{ClusterFacts, RevokedSubject, SpiffeId, SpiffeRole, TrustDomain, WorkloadId};
use causeway_wire::join_token::ClusterPin;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

const LOG_TARGET: &str = "causeway_gateway::admin::authority";

/// For how much longer than an SVID lives a revocation is kept: clocks differ.
const CLOCK_SKEW_MARGIN: Duration = Duration::from_secs(3600);
/// The longest time that an older root may be kept, in seconds: 90 days.
const MAX_KEEP_SECS: u64 = 90 * 24 * 3600;

/// What the revocation of an unknown identity has for a consequence.
const UNKNOWN_IDENTITY_EFFECT: &str = "nobody who runs, serves or has a token loses access by the revocation";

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
            not_after: not_after(&[CertificateDer::from(der.as_slice())]).ok().map(super::status::unix_secs),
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

/// What a sidecar needs to find the cluster `facts` and to know its gateways by any of `roots`.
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
            "gateways of this cluster, and their sidecars, to take the announced root".to_owned()
        }
        RotationBlocker::Cluster(name) => format!("everybody in cluster {name} to take the announced root"),
        RotationBlocker::Renewals => {
            "gateways and sidecars to renew what an older root has signed".to_owned()
        }
        RotationBlocker::Time(until) => {
            format!("the end of the time that the older root is kept, unix time {until}")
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
            format!("{keep} is more than {MAX_KEEP_SECS}, which is 90 days"),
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
                "a certificate authority of your own needs both its certificates and its key",
            ));
        }
    };
    let root = ca_rotation::start_rotation(&state, &actor.0, own, keep)
        .await
        .map_err(|error| ApiError::from_reason(error.reason(), error))?;
    let root = HEXLOWER.encode(&root);
    tracing::warn!(target: LOG_TARGET, root, by = actor.0, "a new root is announced");
    Ok(Json(RotateResponse { root }))
}

/// Ends the announcement at once, though not everybody has the root.
pub(super) async fn activate(
    State(state): State<GatewayState>,
    actor: AuditActor,
) -> Result<Json<Value>, ApiError> {
    let catalog = state.catalog();
    let staged =
        catalog.cluster().and_then(|cluster| cluster.ca.staged.clone()).ok_or(Refusal::RootNotStaged)?;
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
    let wanted =
        HEXLOWER_PERMISSIVE.decode(root.as_bytes()).map_err(|error| ApiError::invalid("root", error))?;
    if wanted.len() < 4 {
        return Err(ApiError::invalid(
            "root",
            format!("{root} is too short: give 8 digits of the fingerprint, or all 64"),
        ));
    }
    let mut found = roots.iter().filter(|der| fingerprint(der).starts_with(&wanted));
    let (Some(root_der), None) = (found.next(), found.next()) else {
        return Err(Refusal::RootUnknown.into());
    };
    propose_change(&state, &actor, DropRoot { root_der: root_der.clone() }).await?;
    Ok(Json(json!({})))
}

pub(super) async fn list_revocations(State(state): State<GatewayState>) -> Json<Vec<RevocationInfo>> {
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
    let subjects: BTreeSet<RevokedSubject> = match (&request.identity, &request.key, &request.workload) {
        (Some(identity), None, None) => {
            [RevokedSubject::Identity(parse_identity(&state.node.cluster().trust_domain, identity)?)].into()
        }
        (None, Some(key), None) => [parse_field("key", key)?].into(),
        (None, None, Some(workload)) => workload_keys(&state, parse_field("workload", workload)?)?,
        _ => return Err(ApiError::invalid("revocation", "name one of identity, key and workload")),
    };
    let ends_at = causeway_runtime::clock::unix_now() + (SVID_TTL + CLOCK_SKEW_MARGIN).as_secs();
    let body = causeway_catalog::Revoke { subjects: subjects.clone(), ends_at };
    let command = crate::state::command(&actor.0, body);
    let (issued_before, by) = (command.at, command.by.clone());
    let named = request.identity.as_deref();
    let warning = named.and_then(|name| {
        NameChecker::new(&state).check(NameKind::Identity, "identity", name, UNKNOWN_IDENTITY_EFFECT)
    });
    propose_command(&state, command).await?;
    for subject in &subjects {
        tracing::warn!(target: LOG_TARGET, %subject, by, "certificates are revoked");
    }
    // not what this replica has, which may lag behind: the revocation stands, and nobody needs to be asked whether it does
    let made = |subject| {
        let revocation = causeway_model::Revocation { subject, issued_before };
        let made = revocation_to_api(&RevocationRecord { revocation, ends_at, by: by.clone() });
        RevocationInfo { warnings: warning.iter().cloned().collect(), ..made }
    };
    Ok(Json(subjects.into_iter().map(made).collect()))
}

/// What there is to say of revoked identities that nobody has.
pub(super) fn unknown_identity_warnings(state: &GatewayState) -> Vec<ApiWarning> {
    let (names, catalog) = (NameChecker::new(state), state.catalog());
    let warn = |revoked: &RevocationRecord| match &revoked.revocation.subject {
        // that of a gateway stands because it is gone
        RevokedSubject::Identity(identity)
            if matches!(identity.role(), SpiffeRole::Gateway(_) | SpiffeRole::Forwarder(_)) =>
        {
            None
        }
        RevokedSubject::Identity(identity) => {
            names.check(NameKind::Identity, "identity", &identity.to_string(), UNKNOWN_IDENTITY_EFFECT)
        }
        RevokedSubject::Key(_) => None,
    };
    catalog.revoked().filter_map(warn).collect()
}

/// An identity as a SPIFFE ID, or as NAMESPACE/ACCOUNT.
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
                "{identity:?} is no identity: write NAMESPACE/ACCOUNT, for example shop/payments, or the whole SPIFFE ID, for example \
                 spiffe://{domain}/ns/shop/sa/payments"
            );
            Err(ApiError::invalid("identity", rule))
        }
    }
}

/// The keys of the SVIDs that a live workload has: that of the newest, and of those before, with which its connections may have been made.
fn workload_keys(state: &GatewayState, workload: WorkloadId) -> Result<BTreeSet<RevokedSubject>, ApiError> {
    let keys = state.soft().presence.svid_keys(workload);
    if keys.is_empty() {
        let message = format!(
            "no live workload {workload} is known here: list them with `causeway workloads`, or revoke its identity"
        );
        return Err(ApiError::new(axum::http::StatusCode::NOT_FOUND, "workload-unknown", message));
    }
    Ok(keys.into_iter().map(RevokedSubject::Key).collect())
}

/// What a request to take back a revocation names.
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
        None => RevokedSubject::Identity(parse_identity(&state.node.cluster().trust_domain, &query.subject)?),
    };
    propose_change(&state, &actor, Reinstate { subject: subject.clone() }).await?;
    tracing::warn!(target: LOG_TARGET, %subject, by = actor.0, "a revocation is taken back");
    Ok(Json(json!({})))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::fixture::Fixture;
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
        assert!(told.contains("write NAMESPACE/ACCOUNT") && told.contains(id), "{told}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_workload_is_revoked_with_every_key_that_it_has_and_its_probes_do_not_keep_it() {
        let fixture = Fixture::start().await;
        let state = &fixture.state;
        let row = |workload: u64, keys: [u8; 2]| WorkloadRow {
            workload: WorkloadId(workload),
            identity: format!("spiffe://{}/ns/shop/sa/a", state.node.cluster().trust_domain).parse().unwrap(),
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
        // its control connections are with other gateways, and its probes come here; another one shares its oldest key
        for row in [row(7, [2, 1]), row(8, [3, 1])] {
            let workload = row.workload;
            state.attach(row).unwrap();
            state.soft().presence.handle_detach(Instant::now(), workload);
        }
        let asked = RevokeRequest { workload: Some(WorkloadId(7).to_string()), ..RevokeRequest::default() };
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
        let asked = RevokeRequest { workload: Some(WorkloadId(7).to_string()), ..RevokeRequest::default() };
        let unknown_identity_warnings =
            revoke(State(state.clone()), AuditActor("test".into()), JsonBody(asked)).await.unwrap_err();
        assert_eq!(unknown_identity_warnings.problem.reason, "workload-unknown");
        fixture.stop().await;
    }
}
