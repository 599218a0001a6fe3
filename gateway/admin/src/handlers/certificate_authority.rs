//! `/v1/ca`: the certificate authority and root rotation.

use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, PathParam};
use crate::join_tokens::addresses;
use crate::propose::propose_change;
use crate::rollback_guard::FORMAT_OF_0_2;
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::{
    CaInfo, CaRootInfo, EmptyResponse, RotateRequest, RotateResponse, SealKeyRotated,
};
use causeway_catalog::{ActivateRoot, CaState, CommandRefusal, DropRoot};
use causeway_gateway_state::ca_rotation::{self, RotationBlocker};
use causeway_gateway_state::{
    ClusterPeers, ClusterReplica, GatewayState, ca_renewal, root_id, seal_rotation,
};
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
    let files = state.replica.node.ca_files();
    Ok(Json(CaInfo {
        trust_domain: cluster.facts.trust_domain.to_string(),
        pin: pin(&state.replica, &cluster.facts, &ca.roots),
        roots: roots.collect(),
        intermediates: ca.chain.iter().map(|der| HEXLOWER.encode(&fingerprint(der))).collect(),
        activated_at: ca.activated_at,
        rotating: ca.staged.is_some() || ca.roots.len() > 1,
        waits_for: waits_for.iter().map(describe_blocker).collect(),
        warning: match state.replica.ca() {
            Ok(ca) => ca.expiry_warning(SystemTime::now()),
            Err(error) => Some(error.to_string()),
        },
        expires_at: ca_rotation::summary(ca)
            .map(|summary| causeway_runtime::clock::unix_secs(summary.expires)),
        file: files.map(|files| files.path().display().to_string()),
        file_problem: files.and_then(|files| ca_renewal::why_unused(files, ca)),
        seal_key_rotated_at: ca.seal_rotation.as_ref().map(|rotation| rotation.at),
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
    let keep = request.keep_seconds.unwrap_or(ca_rotation::default_keep(&state.replica).as_secs());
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
    if own.is_some() {
        actor.rollback.check_format(FORMAT_OF_0_2)?;
    }
    let root = ca_rotation::start_rotation(&state.replica, &actor.name, own, keep)
        .await
        .map_err(|error| ApiError::from_reason(error.reason(), error))?;
    let root = HEXLOWER.encode(&root);
    tracing::warn!(root, by = actor.name, "new root announced");
    Ok(Json(RotateResponse { root }))
}

pub(super) async fn rotate_seal_key(
    State(state): State<GatewayState>,
    Extension(peers): Extension<ClusterPeers>,
    actor: AuditActor,
) -> Result<Json<SealKeyRotated>, ApiError> {
    actor.rollback.check_format(FORMAT_OF_0_2)?;
    let rotated = seal_rotation::rotate(&state.replica, &peers, &actor.name).await;
    let missing = rotated.map_err(|error| ApiError::from_reason(error.reason, error))?;
    tracing::warn!(by = actor.name, "seal key rotated");
    let store = state.replica.node.seal_store();
    let is_updated =
        state.replica.seal_keys().is_ok_and(|keys| store.is_in_key_file(keys.current()));
    let file = if is_updated { store.key_file() } else { store.rotated_file() };
    Ok(Json(SealKeyRotated {
        gateway: state
            .replica
            .node
            .name()
            .map_or_else(|| state.replica.node.id().to_string(), ToString::to_string),
        file: file.display().to_string(),
        pending: missing.iter().map(ToString::to_string).collect(),
    }))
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
