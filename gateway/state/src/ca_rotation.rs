//! Root CA rotation, driven step by step by the registry leader.
//!
//! First the new root is *announced*: it is in every trust bundle but signs nothing. It starts
//! signing once every gateway and sidecar of this cluster has it and every linked cluster has
//! confirmed the same.
//!
//! While it is *signing*, gateways reissue their own SVIDs and sidecars are asked to renew theirs,
//! spread over time.
//!
//! Once no connected process uses the old root, that root is *kept* for the period the operator
//! chose, for workloads that are offline, and then dropped.

use crate::node::NodeError;
use crate::sibling_status::SettleTimer;
use crate::state::{GatewayState, RootId, root_id};
use crate::{ClusterReplica, OwnStatus};
use causeway_catalog::{ActivateRoot, CaState, Catalog, DropRoot, LinkRecord, StageRoot};
use causeway_identity::{CaSummary, ClusterCa, IdentityError, OperatorCa, fingerprint};
use causeway_model::{ReasonCode, RevokedSubject, TrustDomain};
use causeway_runtime::clock::next_tick;
use causeway_store::ProposeError;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

/// How often the leader checks whether the next step is possible.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// SVIDs per second that a gateway signs when all its sidecars renew.
const SIGN_RATE: u32 = 200;
/// Minimum period over which sidecars spread their renewals.
const MIN_RENEWAL_SPREAD: Duration = Duration::from_millis(500);
/// By default, an old root stays trusted for this much longer than a stopped workload's SVID.
const KEEP_MARGIN: Duration = Duration::from_secs(3600);

/// Why a rotation could not start.
#[derive(Debug, thiserror::Error)]
pub enum RotateCaError {
    /// The new key cannot be sealed.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The new root cannot be created, or the supplied one is invalid.
    #[error("cannot set up the new certificate authority: {0}")]
    Identity(#[from] IdentityError),
    /// The registry refused the change or is unavailable.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The gateway would go back to the CA in its files.
    #[error(
        "the gateways take their certificate authority from {0}: have its issuer renew that, or \
         remove ca-certificate-file from all gateways first"
    )]
    FromFiles(PathBuf),
    /// Every peer would refuse the new CA.
    #[error(
        "the certificates do not name the trust domain: reissue the intermediate with the URI name \
         spiffe://{0}, or trust all CAs under its root with `causeway reinstate spiffe://{0}`"
    )]
    Unnamed(TrustDomain),
}

impl RotateCaError {
    /// Stable reason code.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Node(_) => ReasonCode::CannotSign,
            Self::FromFiles(_) => ReasonCode::CaFromFiles,
            Self::Unnamed(_) => ReasonCode::BadCaChain,
            Self::Identity(error) => error.reason(),
            Self::Propose(error) => error.reason(),
        }
    }
}

/// How long an old root stays trusted by default.
pub fn default_keep(replica: &ClusterReplica) -> Duration {
    replica.longest_lifetime() + KEEP_MARGIN
}

/// The validity and scope of the active CA.
pub fn summary(ca: &CaState) -> Option<CaSummary> {
    CaSummary::of(&ca.chain, ca.active_root_der()?)
}

/// Whether `subject` is a trust domain's own ID, which stands for the CAs that do not name it.
pub fn is_trust_domain(subject: &RevokedSubject) -> bool {
    matches!(subject, RevokedSubject::Identity(id) if id.path().is_empty())
}

/// Whether only CAs that name the trust domain may sign for it.
pub fn requires_named_signers(catalog: &Catalog) -> bool {
    catalog.revoked().any(|revoked| is_trust_domain(&revoked.revocation.subject))
}

/// Announces a new root, either generated here or supplied by the operator.
pub async fn start_rotation(
    replica: &ClusterReplica,
    by: &str,
    own: Option<OperatorCa>,
    keep_secs: u64,
) -> Result<[u8; 32], RotateCaError> {
    if let Some(files) = replica.node.ca_files() {
        return Err(RotateCaError::FromFiles(files.path().to_owned()));
    }
    let domain = &replica.node.cluster().trust_domain;
    let now = SystemTime::now();
    let ca = match own {
        Some(own) => own.for_trust_domain(domain, now)?,
        None => ClusterCa::create(domain, now)?,
    };
    let is_named = ca.summary().is_some_and(|summary| summary.trust_domain.is_some());
    if !is_named && requires_named_signers(&replica.catalog()) {
        return Err(RotateCaError::Unnamed(domain.clone()));
    }
    stage(replica, by, &ca, keep_secs).await?;
    Ok(ca.root_fingerprint())
}

/// Announces `ca`. The leader activates it.
pub(crate) async fn stage(
    replica: &ClusterReplica,
    by: &str,
    ca: &ClusterCa,
    keep_secs: u64,
) -> Result<(), RotateCaError> {
    let command = StageRoot {
        root_der: ca.root_der().to_vec(),
        chain: ca.intermediates().iter().map(|der| der.to_vec()).collect(),
        sealed_key: replica.seal_keys()?.seal_ca_key(&ca.export_key())?,
        keep_secs,
        has_rsa_key: ca.key().is_rsa(),
        has_complex_subject: ca.has_complex_subject(),
    };
    Ok(replica.propose(by, command).await.map(drop)?)
}

/// What a rotation is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RotationBlocker {
    /// A gateway or sidecar of this cluster lacks the announced root, or did until just now.
    Members,
    /// A linked cluster has not confirmed the announced root.
    Cluster(String),
    /// A connected process still has a certificate from an older root.
    Renewals,
    /// The older root is kept until this time, in seconds since the Unix epoch.
    Time(u64),
}

/// What the current rotation is waiting for. Empty if none is in progress.
pub fn rotation_blockers(
    status: &OwnStatus,
    catalog: &Catalog,
    now: Instant,
) -> Vec<RotationBlocker> {
    let Some(ca) = catalog.cluster().map(|cluster| &cluster.ca) else { return Vec::new() };
    if let Some(staged) = &ca.staged {
        // Certificates carry their intermediate, so nobody has to learn of a new one.
        if ca.active_root_der() == Some(&staged.root_der) {
            return Vec::new();
        }
        let members =
            (!status.is_trust_applied(now, ca.roots_changed)).then_some(RotationBlocker::Members);
        let clusters = unconfirmed_links(catalog, ca)
            .map(|link| RotationBlocker::Cluster(link.peer.name.to_string()));
        return members.into_iter().chain(clusters).collect();
    }
    if ca.roots.len() < 2 {
        return Vec::new();
    }
    let renewals = !is_only_active_root_used(ca, &status.roots_in_use(now));
    let until = ca.activated_at.saturating_add(ca.keep_secs);
    let time =
        (until > causeway_runtime::clock::unix_now()).then_some(RotationBlocker::Time(until));
    renewals.then_some(RotationBlocker::Renewals).into_iter().chain(time).collect()
}

/// Links whose cluster has not confirmed the current roots. A member that refuses this cluster
/// gets them through the federation instead.
fn unconfirmed_links<'a>(
    catalog: &'a Catalog,
    ca: &'a CaState,
) -> impl Iterator<Item = &'a LinkRecord> {
    catalog.links().filter(|link| link.confirmed < ca.roots_changed && !catalog.is_refused_by(link))
}

/// Whether the active root is the only one in use.
fn is_only_active_root_used(ca: &CaState, in_use: &BTreeSet<RootId>) -> bool {
    let active = ca.active_root_der().map(|root| root_id(&fingerprint(root)));
    in_use.iter().all(|root| Some(*root) == active)
}

/// Advances rotations until shutdown.
pub async fn run(state: GatewayState) {
    let stop = state.tasks.token();
    let mut announced = SettleTimer::default();
    let mut unused = SettleTimer::default();
    loop {
        tokio::select! {
            () = next_tick(POLL_INTERVAL) => {}
            () = stop.cancelled() => return,
        }
        let catalog = state.replica.catalog();
        if !state.replica.is_leader() {
            continue;
        }
        let Some(ca) = catalog.cluster().map(|cluster| &cluster.ca) else {
            continue;
        };
        let blockers = rotation_blockers(&state.status, &catalog, Instant::now());
        let now = Instant::now();
        let ready = blockers.is_empty();
        let stepped = match &ca.staged {
            Some(staged) if announced.observe(now, ready) => {
                tracing::info!(
                    "all gateways, sidecars and linked clusters have the announced root: \
                     activating it"
                );
                announced = SettleTimer::default();
                state
                    .replica
                    .propose("rotation", ActivateRoot { root_der: staged.root_der.clone() })
                    .await
            }
            None if unused.observe(now, ready && ca.roots.len() > 1) => {
                let Some(old) = inactive_root(ca) else { continue };
                tracing::info!("the old root is no longer in use: dropping it");
                unused = SettleTimer::default();
                state.replica.propose("rotation", DropRoot { root_der: old }).await
            }
            _ => continue,
        };
        if let Err(error) = stepped {
            tracing::warn!(reason = error.reason().as_str(), "root rotation is stalled: {error}");
        }
    }
}

/// A root other than the active one.
fn inactive_root(ca: &CaState) -> Option<Vec<u8>> {
    ca.roots
        .iter()
        .enumerate()
        .find(|(index, _)| *index != ca.active_root)
        .map(|(_, root)| root.clone())
}

/// The active root, if a certificate issued under `root` must be renewed.
pub fn renewal_root(catalog: &Catalog, root: RootId) -> Option<RootId> {
    let active = root_id(&fingerprint(catalog.cluster()?.ca.active_root_der()?));
    (active != root).then_some(active)
}

/// The period over which this many sidecars spread their renewals.
pub fn renewal_spread(sidecars: usize) -> Duration {
    let seconds = u32::try_from(sidecars).unwrap_or(u32::MAX) / SIGN_RATE;
    MIN_RENEWAL_SPREAD.max(Duration::from_secs(seconds.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ca(roots: &[&[u8]], active_root: usize) -> CaState {
        CaState {
            roots: roots.iter().map(|root| root.to_vec()).collect(),
            active_root,
            chain: Vec::new(),
            sealed_key: Vec::new(),
            staged: None,
            roots_changed: Default::default(),
            activated: Default::default(),
            activated_at: 0,
            keep_secs: 0,
            seal_rotation: None,
            longest_lifetime_secs: 0,
        }
    }

    #[test]
    fn an_old_root_is_dropped_only_when_no_certificate_uses_it() {
        let ca = ca(&[b"new", b"old"], 0);
        let id = |root: &[u8]| root_id(&fingerprint(root));
        assert!(is_only_active_root_used(&ca, &[id(b"new")].into()));
        assert!(!is_only_active_root_used(&ca, &[id(b"new"), id(b"old")].into()));
        assert!(
            !is_only_active_root_used(&ca, &[[0; 8]].into()),
            "of whom it is not known counts as old"
        );
        assert_eq!(inactive_root(&ca), Some(b"old".to_vec()));
    }

    #[test]
    fn the_renewal_spread_grows_with_the_number_of_sidecars() {
        assert_eq!(renewal_spread(0), Duration::from_millis(500));
        assert_eq!(renewal_spread(50_000), Duration::from_secs(250));
    }
}
