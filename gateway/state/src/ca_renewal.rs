//! Brings this gateway's CA settings into the registry: its intermediate, and long lifetimes.
//!
//! Each gateway may have other files, or get the same ones at another time. So the intermediate
//! that was issued last wins, and all gateways sign with it.

use crate::ClusterReplica;
use crate::ca_rotation::{RotateCaError, default_keep, requires_named_signers, stage, summary};
use crate::node::{CaFiles, NodeError};
use causeway_catalog::{AllowLifetime, CaState, Catalog, ClusterState, DropRoot, Revoke};
use causeway_identity::{CaSummary, ClusterCa, ROOT_TTL};
use causeway_runtime::clock::{next_tick, unix_now, unix_secs};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after the registry has not taken a change. Each refusal is an audit entry.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The actor in the audit log.
const ACTOR: &str = "CA settings";

/// Runs for as long as there may be something to do.
pub async fn run(replica: Arc<ClusterReplica>) {
    tokio::join!(announce_lifetime(&replica), async {
        if let Some(files) = replica.node.ca_files() {
            follow(&replica, files).await;
        }
    });
}

async fn announce_lifetime(replica: &ClusterReplica) {
    let settings = replica.node.ca_settings();
    let mut is_logged = false;
    let wanted = settings.workload_lifetime.max(settings.gateway_lifetime).as_secs();
    while wanted > replica.longest_lifetime().as_secs() {
        if let Err(error) = replica.propose(ACTOR, AllowLifetime { secs: wanted }).await
            && !std::mem::replace(&mut is_logged, true)
        {
            tracing::warn!(%error, "longer certificate lifetimes do not apply yet; retrying");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn follow(replica: &ClusterReplica, files: &CaFiles) {
    let mut has_failed = false;
    let mut named_since = Instant::now();
    loop {
        let result = reconcile(replica, &mut named_since).await;
        // The key and the certificate may be written one after the other.
        let is_repeated = std::mem::replace(&mut has_failed, result.is_err());
        let error = if is_repeated { result.err() } else { None };
        let problem = error.as_ref().map(ToString::to_string);
        match (files.set_problem(problem.clone()), problem) {
            (None, Some(cause)) => {
                tracing::warn!(cause, "the CA files are not used; keeping the current CA")
            }
            (Some(_), None) => tracing::info!("the CA files are valid again"),
            _ => {}
        }
        match error {
            Some(RotateCaError::Propose(_)) => tokio::time::sleep(RETRY_INTERVAL).await,
            _ => next_tick(POLL_INTERVAL).await,
        }
    }
}

/// The active CA has named the trust domain at least since `named_since`.
async fn reconcile(
    replica: &ClusterReplica,
    named_since: &mut Instant,
) -> Result<(), RotateCaError> {
    let catalog = replica.catalog();
    let Some(cluster) = catalog.cluster() else { return Ok(()) };
    if !is_named(&cluster.ca) {
        *named_since = Instant::now();
    }
    let node = replica.node.clone();
    let load = move || node.ca_files().map(|files| files.load(Some(&node.cluster().trust_domain)));
    let Ok(Some(loaded)) = tokio::task::spawn_blocking(load).await else { return Ok(()) };
    let given = loaded.map_err(|error| NodeError::CaFile(Box::new(error)))?;
    // a full revocation list must not stop renewals
    let refused = refuse_unnamed_signers(replica, &catalog, *named_since).await;
    if is_replacement(&given, &cluster.ca) {
        replace(replica, &given).await?;
    }
    refused
}

/// Revokes the CAs that name no trust domain, once no valid SVID can be from one.
async fn refuse_unnamed_signers(
    replica: &ClusterReplica,
    local: &Catalog,
    named_since: Instant,
) -> Result<(), RotateCaError> {
    let have_expired = named_since.elapsed() > default_keep(replica);
    let is_due = |catalog: &Catalog| {
        let cluster = catalog.cluster().filter(|cluster| is_named(&cluster.ca));
        !requires_named_signers(catalog)
            && cluster.is_some_and(|cluster| have_expired || has_no_unnamed_signers(cluster))
    };
    // A replica that is catching up may not have the rotation to such a CA yet.
    if is_due(local) && is_due(&*replica.registry.current().await?) {
        let domain = &replica.node.cluster().trust_domain;
        let subjects = format!("spiffe://{domain}").parse().into_iter().collect();
        let ends_at = unix_now() + 10 * ROOT_TTL.as_secs();
        replica.propose(ACTOR, Revoke { subjects, ends_at }).await?;
    }
    Ok(())
}

fn is_named(ca: &CaState) -> bool {
    summary(ca).is_some_and(|summary| summary.trust_domain.is_some())
}

/// Whether a cluster whose CA names the trust domain cannot have SVIDs from one that does not.
fn has_no_unnamed_signers(cluster: &ClusterState) -> bool {
    let named = |root: &Vec<u8>| CaSummary::of(&[] as &[Vec<u8>], root)?.trust_domain;
    cluster.ca.activated_at == cluster.created_at
        || cluster.ca.roots.iter().all(|root| named(root).is_some())
}

/// Why this gateway's files are not what the cluster signs with, or is about to.
pub fn why_unused(files: &CaFiles, ca: &CaState) -> Option<String> {
    let chain = ca.staged.as_ref().map_or(&ca.chain, |staged| &staged.chain);
    let is_older = files.last_valid().is_some_and(|given| {
        let signer = given.intermediates().first().map(|der| der.to_vec());
        signer.as_ref() != chain.first() && !is_replacement(&given, ca)
    });
    files.problem().or(is_older.then(|| "it is not newer than the cluster's signer".to_owned()))
}

/// Whether `given` should replace the staged CA, or else the active one.
fn is_replacement(given: &ClusterCa, ca: &CaState) -> bool {
    let (chain, root) = match &ca.staged {
        Some(staged) => (&staged.chain, &staged.root_der[..]),
        None => (&ca.chain, ca.active_root_der().unwrap_or_default()),
    };
    let rank = |summary: Option<CaSummary>, intermediates: usize| {
        let usable = summary.filter(|summary| {
            summary.trust_domain.is_some() && SystemTime::now() < summary.expires
        });
        // a root that the gateways have generated may be younger than the intermediate
        usable.map(|summary| (intermediates > 0, summary.not_before, summary.expires))
    };
    rank(given.summary(), given.intermediates().len())
        > rank(CaSummary::of(chain, root), chain.len())
}

async fn replace(replica: &ClusterReplica, given: &ClusterCa) -> Result<(), RotateCaError> {
    // The leader goes first, so that gateways with the same files do not compete.
    if !replica.is_leader() {
        tokio::time::sleep(POLL_INTERVAL.mul_f64(1.0 + rand::random::<f64>())).await;
    }
    let catalog = replica.registry.current().await?;
    let ca = catalog.cluster().map(|cluster| &cluster.ca);
    let Some(ca) = ca.filter(|ca| is_replacement(given, ca)) else { return Ok(()) };
    if let Some(staged) = &ca.staged {
        replica.propose(ACTOR, DropRoot { root_der: staged.root_der.clone() }).await?;
    }
    let keep_secs = if ca.active_root_der() == Some(given.root_der()) {
        // frequent renewals must not keep an old root forever
        ca.activated_at.saturating_add(ca.keep_secs).saturating_sub(unix_now())
    } else {
        default_keep(replica).as_secs()
    };
    stage(replica, ACTOR, given, keep_secs).await?;
    tracing::info!(expires_at = unix_secs(given.expires()), "new CA certificate announced");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use causeway_catalog::{ActivateRoot, StageRoot};

    #[tokio::test]
    async fn a_replica_that_is_catching_up_does_not_revoke_the_signer() {
        for has_rotated in [false, true] {
            let gateway = Fixture::start().await;
            let replica = &gateway.state.replica;
            let local = gateway.state.replica.catalog();
            if has_rotated {
                let unnamed = StageRoot {
                    root_der: vec![1],
                    chain: Vec::new(),
                    sealed_key: vec![2],
                    keep_secs: 0,
                    has_rsa_key: false,
                    has_complex_subject: false,
                };
                replica.propose("test", unnamed).await.unwrap();
                replica.propose("test", ActivateRoot { root_der: vec![1] }).await.unwrap();
            }
            refuse_unnamed_signers(replica, &local, Instant::now()).await.unwrap();
            assert_eq!(requires_named_signers(&replica.catalog()), !has_rotated);
        }
    }
}
