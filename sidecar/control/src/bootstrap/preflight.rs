//! Checks that run before anything is sent. Pure: time is an argument.

use super::ExpectedCluster;
use crate::config::WorkloadConfig;
use crate::credential::JoinCredential;
use crate::error::BootstrapError;
use crate::state_dir::{SavedState, StateSnapshot};
use causeway_identity::Svid;
use causeway_runtime::clock::unix_secs;
use causeway_wire::control::MAX_SERVED;
use causeway_wire::join_token::JoinScope;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// An SVID with less remaining lifetime counts as expired: it might not outlast startup.
const MIN_SVID_LIFETIME: Duration = Duration::from_secs(10);

pub(super) fn check_service_count(config: &WorkloadConfig) -> Result<(), BootstrapError> {
    let count = config.serve.len();
    if count > MAX_SERVED { Err(BootstrapError::TooManyServices { count }) } else { Ok(()) }
}

/// Checks that the saved state belongs to the cluster of the credential.
pub(super) fn check_same_cluster(
    config: &WorkloadConfig,
    known: Option<&StateSnapshot>,
) -> Result<(), BootstrapError> {
    let (Some(credential), Some(known), Some(dir)) = (&config.credential, known, &config.state_dir)
    else {
        return Ok(());
    };
    let pin = credential.pin();
    let saved = &known.cluster;
    if pin.cluster_id == saved.id && pin.trust_domain == saved.trust_domain {
        return Ok(());
    }
    Err(BootstrapError::OtherCluster {
        state_dir: dir.clone(),
        saved: saved.name.clone(),
        saved_domain: saved.trust_domain.clone(),
        with: credential.to_string(),
        joins: pin.cluster,
        joins_domain: pin.trust_domain,
    })
}

/// Returns the saved identity if it is still valid at `now`. Otherwise checks that the credential
/// is usable.
pub(super) fn usable_identity(
    config: &WorkloadConfig,
    saved: &SavedState,
    now: SystemTime,
) -> Result<Option<Svid>, BootstrapError> {
    // an identity is unusable without the saved cluster, for example if state.json was lost
    let complete = saved.identity.as_ref().filter(|svid| {
        saved
            .snapshot
            .as_ref()
            .is_some_and(|known| known.cluster.trust_domain == *svid.id().trust_domain())
    });
    if let Some(svid) = complete.filter(|svid| svid.expires_in(now) > MIN_SVID_LIFETIME) {
        return Ok(Some(svid.clone()));
    }
    let Some(credential) = &config.credential else {
        let state_dir = config.state_dir.clone();
        return Err(match complete {
            Some(svid) => svid_expired_error(svid, state_dir),
            None => BootstrapError::NoToken { state_dir },
        });
    };
    check_token_scope(credential, config)?;
    check_token_expiry(config, now)?;
    Ok(None)
}

/// The error for an expired SVID that cannot be replaced.
pub(super) fn svid_expired_error(svid: &Svid, state_dir: Option<PathBuf>) -> BootstrapError {
    BootstrapError::SvidExpired {
        id: svid.id().to_string(),
        state_dir,
        expired_at: unix_secs(svid.not_after()),
    }
}

/// Checks that a token is for a sidecar and allows all configured services. Only gateways can check
/// platform credentials.
pub(super) fn check_token_scope(
    credential: &JoinCredential,
    config: &WorkloadConfig,
) -> Result<(), BootstrapError> {
    let JoinCredential::Token(token) = credential else { return Ok(()) };
    let id = token.core.id_text();
    let cluster = token.core.cluster.clone();
    let allowed = match &token.join {
        JoinScope::Workload(allowed) => allowed,
        JoinScope::Gateway(role) => {
            return Err(BootstrapError::TokenRole { token: id, cluster, role: role.to_string() });
        }
    };
    match config.serve.iter().find(|served| !allowed.contains(&served.name)) {
        None => Ok(()),
        Some(served) => Err(BootstrapError::TokenService {
            token: id,
            cluster,
            service: served.name.clone(),
            allowed: allowed.clone(),
        }),
    }
}

/// Checks that the token has not expired. Platform evidence is only read when it
/// is sent.
pub(super) fn check_token_expiry(
    config: &WorkloadConfig,
    now: SystemTime,
) -> Result<(), BootstrapError> {
    let Some(JoinCredential::Token(token)) = &config.credential else {
        return Ok(());
    };
    let now = unix_secs(now);
    if token.core.expires_at > now {
        return Ok(());
    }
    Err(BootstrapError::TokenExpired {
        token: token.core.id_text(),
        cluster: token.core.cluster.clone(),
        expired_at: token.core.expires_at,
        now,
    })
}

/// The cluster to join, from the credential or the saved state. If both exist, they match.
pub(super) fn expected_cluster(
    config: &WorkloadConfig,
    known: Option<&StateSnapshot>,
) -> Result<ExpectedCluster, BootstrapError> {
    let pin = config.credential.as_ref().map(JoinCredential::pin);
    let from_pin =
        pin.map(|pin| ExpectedCluster { id: pin.cluster_id, trust_domain: pin.trust_domain });
    let from_state = || {
        known.map(|known| ExpectedCluster {
            id: known.cluster.id,
            trust_domain: known.cluster.trust_domain.clone(),
        })
    };
    from_pin
        .or_else(from_state)
        .ok_or_else(|| BootstrapError::NoToken { state_dir: config.state_dir.clone() })
}
