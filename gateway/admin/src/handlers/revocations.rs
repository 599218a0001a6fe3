//! `/v1/revocations`: certificate revocation.

use crate::authorize::AdminPrincipal;
use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, QueryParams, parse_field, parse_identity};
use crate::name_check::NameChecker;
use crate::propose::{propose_change, propose_command};
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::{EmptyResponse, ReinstateQuery, RevocationInfo, RevokeRequest};
use causeway_catalog::{OperatorRole, Reinstate, RevocationRecord};
use causeway_gateway_state::ca_rotation::{RotateCaError, is_trust_domain, requires_named_signers};
use causeway_gateway_state::{GatewayState, LiveWorkloads};
use causeway_model::{ReasonCode, RevokedSubject, WorkloadId};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a revocation is kept beyond the SVID lifetime, to allow for clock skew.
pub(super) const CLOCK_SKEW_MARGIN: Duration = Duration::from_secs(3600);

pub(super) async fn list(State(state): State<GatewayState>) -> Json<Vec<RevocationInfo>> {
    Json(state.replica.catalog().revoked().map(revocation_to_api).collect())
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
                &state.replica.node.cluster().trust_domain,
                identity,
            )?)]
            .into(),
            (None, Some(key), None) => [parse_field("key", key)?].into(),
            (None, None, Some(workload)) => {
                workload_keys(&state.workloads, parse_field("workload", workload)?)?
            }
            _ => {
                return Err(ApiError::invalid(
                    "revocation",
                    "specify exactly one of identity, key and workload",
                ));
            }
        };
    if subjects.iter().any(is_trust_domain) {
        let cause = "it names the whole trust domain: name a workload, or use `causeway ca rotate`";
        return Err(ApiError::invalid("identity", cause));
    }
    // The key may be that of an earlier intermediate, whose expiry is unknown.
    let lifetime = match request.key.is_some() && requires_named_signers(&state.replica.catalog()) {
        true => causeway_identity::ROOT_TTL,
        false => state.replica.longest_lifetime() + CLOCK_SKEW_MARGIN,
    };
    let ends_at = causeway_runtime::clock::unix_now() + lifetime.as_secs();
    let body = causeway_catalog::Revoke { subjects: subjects.clone(), ends_at };
    let command = causeway_gateway_state::command(&actor.name, body);
    let issued_before = command.at;
    let by = command.by.clone();
    let named = request.identity.as_deref();
    let warning = named.and_then(|name| NameChecker::new(&state).check_revoked_identity(name));
    propose_command(&state.replica, command).await?;
    for subject in &subjects {
        tracing::warn!(%subject, by, "certificates revoked");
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

/// Returns the keys of a live workload's current SVID and of earlier ones that its connections may
/// still use.
fn workload_keys(
    workloads: &LiveWorkloads,
    workload: WorkloadId,
) -> Result<BTreeSet<RevokedSubject>, ApiError> {
    let keys = workloads.read().presence.svid_keys(workload);
    if keys.is_empty() {
        let message = format!(
            "no live workload {workload} found: list workloads with `causeway workloads`, or \
             revoke its identity"
        );
        return Err(ApiError::new(
            axum::http::StatusCode::NOT_FOUND,
            ReasonCode::WorkloadUnknown,
            message,
        ));
    }
    Ok(keys.into_iter().map(RevokedSubject::Key).collect())
}

pub(super) async fn reinstate(
    State(state): State<GatewayState>,
    actor: AuditActor,
    Extension(operator): Extension<AdminPrincipal>,
    QueryParams(query): QueryParams<ReinstateQuery>,
) -> Result<Json<EmptyResponse>, ApiError> {
    let subject = match query.subject.strip_prefix("key:") {
        Some(_) => parse_field("subject", &query.subject)?,
        None => RevokedSubject::Identity(parse_identity(
            &state.replica.node.cluster().trust_domain,
            &query.subject,
        )?),
    };
    if is_trust_domain(&subject) {
        operator.require_role(OperatorRole::Admin, "trusting all CAs under the root")?;
        if let Some(files) = state.replica.node.ca_files() {
            let error = RotateCaError::FromFiles(files.path().to_owned());
            return Err(ApiError::from_reason(error.reason(), error));
        }
    }
    propose_change(&state.replica, &actor, Reinstate { subject: subject.clone() }).await?;
    tracing::warn!(%subject, by = actor.name, "revocation removed");
    Ok(Json(EmptyResponse {}))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use causeway_presence::WorkloadRow;
    use std::time::Instant;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn revoking_a_workload_revokes_all_its_keys_despite_its_probes() {
        let fixture = Fixture::start().await;
        let state = &fixture.state;
        let row = |workload: u64, keys: [u8; 2]| WorkloadRow {
            workload: WorkloadId(workload),
            identity: format!(
                "spiffe://{}/ns/shop/sa/a",
                state.replica.node.cluster().trust_domain
            )
            .parse()
            .unwrap(),
            services: Vec::new(),
            locality: state.replica.node.locality().clone(),
            weight: 1,
            overlay: Vec::new(),
            release: "1.0.0".into(),
            svid_key: [keys[0]; 32],
            older_keys: Box::new([[keys[1]; 32]]),
            seq: 0,
            attached: true,
            member: None,
            closed_ports: Default::default(),
            instance: None,
        };
        // The workload's control connections go to other gateways, but it sends probes to this one.
        // Another workload shares its oldest key.
        for row in [row(7, [2, 1]), row(8, [3, 1])] {
            let workload = row.workload;
            state.workloads.attach(row).unwrap();
            state
                .workloads
                .update_presence(|presence| presence.handle_detach(Instant::now(), workload));
        }
        let request =
            RevokeRequest { workload: Some(WorkloadId(7).to_string()), ..RevokeRequest::default() };
        let response =
            revoke(State(state.clone()), AuditActor::named("test"), JsonBody(request)).await;
        let Json(made) = response.unwrap_or_else(|error| panic!("{error:?}"));
        let known = list(State(state.clone())).await.0;
        assert_eq!(serde_json::to_value(&made).unwrap(), serde_json::to_value(known).unwrap());
        let subjects: Vec<String> = made.into_iter().map(|made| made.subject).collect();
        assert_eq!(subjects, ["01", "02"].map(|byte| format!("key:{}", byte.repeat(32))));
        let began = Instant::now();
        while state.workloads.is_alive(WorkloadId(7)) {
            assert!(began.elapsed() < Duration::from_secs(2), "its probes keep it alive");
            state.workloads.mark_seen(WorkloadId(7));
            state.workloads.mark_seen(WorkloadId(8));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert!(state.workloads.is_alive(WorkloadId(8)), "it has a key that is good");
        let request =
            RevokeRequest { workload: Some(WorkloadId(7).to_string()), ..RevokeRequest::default() };
        let error = revoke(State(state.clone()), AuditActor::named("test"), JsonBody(request))
            .await
            .unwrap_err();
        assert_eq!(error.problem.reason.as_str(), "workload-unknown");
        fixture.stop().await;
    }
}
