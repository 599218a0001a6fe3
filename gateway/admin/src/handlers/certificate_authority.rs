//! `/v1/ca`: the certificate authority and root rotation.

use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, PathParam};
use crate::join_tokens::addresses;
use crate::propose::propose_change;
use axum::Json;
use axum::extract::State;
use causeway_api::{CaInfo, CaRootInfo, EmptyResponse, RotateRequest, RotateResponse};
use causeway_catalog::{ActivateRoot, CaState, CommandRefusal, DropRoot};
use causeway_gateway_state::ca_rotation::{self, DEFAULT_KEEP_SECS, RotationBlocker};
use causeway_gateway_state::{ClusterReplica, GatewayState, root_id};
use causeway_identity::{CertificateDer, OperatorCa, certificate_pem, fingerprint, not_after};
use causeway_model::ClusterFacts;
use causeway_wire::join_token::ClusterPin;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use std::time::{Instant, SystemTime};

/// Maximum retention of an old root: 90 days.
const MAX_KEEP_SECS: u64 = 90 * 24 * 3600;

pub(super) async fn show(State(state): State<GatewayState>) -> Result<Json<CaInfo>, ApiError> {
    let catalog = state.replica.catalog();
    let cluster = catalog.cluster().ok_or(CommandRefusal::NotInitialised)?;
    let ca = &cluster.ca;
    let in_use = state.status.roots_in_use(Instant::now());
    let roots = ca.roots.iter().enumerate().map(|(index, der)| {
        let id = fingerprint(der);
        CaRootInfo {
            fingerprint: HEXLOWER.encode(&id),
            state: root_state(ca, index, der).to_owned(),
            in_use: in_use.contains(&root_id(&id)),
            not_after: not_after(&[CertificateDer::from(der.as_slice())])
                .ok()
                .map(causeway_runtime::clock::unix_secs),
            pem: certificate_pem(der),
        }
    });
    let waits_for = ca_rotation::rotation_blockers(&state.status, &catalog, Instant::now());
    Ok(Json(CaInfo {
        trust_domain: cluster.facts.trust_domain.to_string(),
        pin: pin(&state.replica, &cluster.facts, &ca.roots),
        roots: roots.collect(),
        intermediates: ca.chain.iter().map(|der| HEXLOWER.encode(&fingerprint(der))).collect(),
        activated_at: ca.activated_at,
        rotating: ca.staged.is_some() || ca.roots.len() > 1,
        waits_for: waits_for.iter().map(describe_blocker).collect(),
        warning: state.replica.ca().ok().and_then(|ca| ca.expiry_warning(SystemTime::now())),
    }))
}

/// Builds the pin with which a sidecar finds the cluster and verifies its gateways against `roots`.
fn pin(replica: &ClusterReplica, facts: &ClusterFacts, roots: &[Vec<u8>]) -> Option<String> {
    let gateways = addresses(replica.node.id(), &replica.gateways());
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

fn describe_blocker(blocker: &RotationBlocker) -> String {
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
    let root = ca_rotation::start_rotation(&state.replica, &actor.0, own, keep)
        .await
        .map_err(|error| ApiError::from_reason(error.reason(), error))?;
    let root = HEXLOWER.encode(&root);
    tracing::warn!(root, by = actor.0, "new root announced");
    Ok(Json(RotateResponse { root }))
}

/// Activates the announced root immediately, even if some members do not have it yet.
pub(super) async fn activate(
    State(state): State<GatewayState>,
    actor: AuditActor,
) -> Result<Json<EmptyResponse>, ApiError> {
    let catalog = state.replica.catalog();
    let staged = catalog
        .cluster()
        .and_then(|cluster| cluster.ca.staged.clone())
        .ok_or(CommandRefusal::RootNotStaged)?;
    propose_change(&state.replica, &actor, ActivateRoot { root_der: staged.root_der }).await?;
    Ok(Json(EmptyResponse {}))
}

pub(super) async fn drop_root(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(root): PathParam,
) -> Result<Json<EmptyResponse>, ApiError> {
    let catalog = state.replica.catalog();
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
        return Err(CommandRefusal::RootUnknown.into());
    };
    propose_change(&state.replica, &actor, DropRoot { root_der: root_der.clone() }).await?;
    Ok(Json(EmptyResponse {}))
}
