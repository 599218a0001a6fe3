//! Sidecar startup: from a credential or a saved identity to an attached workload with keys.
//!
//! Runs the preflight checks and the retry loop. Unreachable gateways are retried; a permanent
//! refusal is not. The submodules dial gateways and send the requests.

mod dial;
mod enroll;
mod issued_svid;
mod preflight;
mod restored_state;

pub(crate) use enroll::{AttachOutcome, Enroller, clocks_agree};
pub(crate) use issued_svid::{SvidRequestError, verify_issued};
pub(crate) use restored_state::RestoredState;

use crate::config::WorkloadConfig;
use crate::credential::JoinCredential;
use crate::error::{AttemptError, BootstrapError};
use crate::log_throttle::MessageThrottle;
use crate::state_dir::{SavedState, StateDir, StateSnapshot};
use crate::trust_bundles::trusted_bundles;
use causeway_identity::{BundleStore, KeyPair, Svid, SvidSource, TrustBundle};
use causeway_model::{Backoff, ClusterFacts, ClusterId, TrustDomain};
use causeway_transport::TransportSettings;
use causeway_wire::control::Attached;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Minimum interval between warnings while waiting for a gateway.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum and maximum delay between dial rounds.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// The same while the gateways shed new connections.
const OVERLOADED_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// A sidecar that has an identity and has attached to its cluster.
pub struct JoinedSidecar {
    /// The locality in `config` is a gateway's, because none was configured.
    pub(crate) is_locality_assumed: bool,
    pub(crate) config: WorkloadConfig,
    pub(crate) svid: SvidSource,
    pub(crate) bundles: BundleStore,
    pub(crate) cluster: ClusterFacts,
    pub(crate) attached: Attached,
    pub(crate) restored: RestoredState,
    pub(crate) state: Option<Arc<StateDir>>,
    pub(crate) enroller: Enroller,
}

impl JoinedSidecar {
    /// The sidecar's SVID, including later renewals.
    pub fn svid(&self) -> &SvidSource {
        &self.svid
    }

    /// The trust bundles.
    pub fn bundles(&self) -> &BundleStore {
        &self.bundles
    }

    /// The cluster that the sidecar joined.
    pub fn cluster(&self) -> &ClusterFacts {
        &self.cluster
    }

    /// The attach response: workload id, keys and gateways.
    pub fn attached(&self) -> &Attached {
        &self.attached
    }
}

impl std::fmt::Debug for JoinedSidecar {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinedSidecar")
            .field("id", self.svid.current().id())
            .field("cluster", &self.cluster.name)
            .field("workload", &self.attached.workload)
            .finish_non_exhaustive()
    }
}

/// The cluster to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExpectedCluster {
    pub(crate) id: ClusterId,
    pub(crate) trust_domain: TrustDomain,
}

/// Joins the cluster with the credential, unless a saved identity is still valid, and then
/// attaches.
///
/// Binds a free UDP port on `ip`, the overlay's IP address. Retries and logs for as long as no
/// gateway is reachable; drop the future to give up. Must run on a tokio runtime.
///
/// # Errors
/// A [`BootstrapError`] if retrying would not help.
pub async fn bootstrap(
    config: WorkloadConfig,
    ip: IpAddr,
    settings: &TransportSettings,
) -> Result<JoinedSidecar, BootstrapError> {
    preflight::check_service_count(&config)?;
    let (state, saved) = match &config.state_dir {
        Some(dir) => {
            let (state, saved) = StateDir::open(dir, config.lock.clone())?;
            (Some(Arc::new(state)), saved)
        }
        None => (None, SavedState::default()),
    };
    preflight::check_same_cluster(&config, saved.snapshot.as_ref())?;
    let identity = preflight::usable_identity(&config, &saved, SystemTime::now())?;
    let key = match (&state, &identity) {
        (Some(state), None) => join_key(Some(state))?,
        (state, _) => {
            // a previous start may have exited before removing the key
            state.iter().for_each(|state| state.remove_join_key());
            KeyPair::generate()?
        }
    };
    let enroller = new_enroller(&config, ip, settings, saved.snapshot.as_ref(), key, identity)?;
    let bundles = enroller.bundles().clone();
    let restored = saved.snapshot.map(RestoredState::from).unwrap_or_default();
    let mut start = BootstrapState { config, bundles, restored, state, enroller, revoked: false };
    let (cluster, attached) = start.attach_with_retry().await?;
    start.enroller.close();
    let svid = start.enroller.svid()?;
    let BootstrapState { mut config, bundles, restored, state, enroller, .. } = start;
    // without a locality, every gateway would treat the sidecar as local
    let near = attached.gateways.iter().find(|gateway| Some(gateway.node) == enroller.gateway());
    let is_locality_assumed = config.locality.is_none();
    config.locality = config.locality.or_else(|| near.map(|gateway| gateway.locality.clone()));
    let joined = JoinedSidecar {
        config,
        svid,
        bundles,
        cluster,
        attached,
        restored,
        state,
        enroller,
        is_locality_assumed,
    };
    tracing::info!(
        id = %joined.svid.current().id(),
        cluster = %joined.cluster.name,
        workload = %joined.attached.workload,
        "attached to the cluster"
    );
    Ok(joined)
}

/// Returns the key of an interrupted join, or generates a new one and saves it.
pub(crate) fn join_key(state: Option<&StateDir>) -> Result<KeyPair, BootstrapError> {
    let Some(state) = state else { return Ok(KeyPair::generate()?) };
    if let Some(key) = state.read_join_key()? {
        return Ok(key);
    }
    let key = KeyPair::generate()?;
    state.save_join_key(&key)?;
    Ok(key)
}

fn new_enroller(
    config: &WorkloadConfig,
    ip: IpAddr,
    settings: &TransportSettings,
    snapshot: Option<&StateSnapshot>,
    key: KeyPair,
    identity: Option<Svid>,
) -> Result<Enroller, BootstrapError> {
    let bundles = BundleStore::new();
    let saved_bundles: Vec<TrustBundle> =
        snapshot.iter().flat_map(|snapshot| snapshot.bundles.clone()).collect();
    bundles.replace_all(saved_bundles)?;
    let expected = preflight::expected_cluster(config, snapshot)?;
    let gateways = snapshot.map_or(&[][..], |snapshot| &snapshot.gateways);
    let pin = config.credential.as_ref().map(JoinCredential::pin);
    let hosts = dial::hosts(gateways, pin.as_ref());
    if let (true, Some(credential), Some(pin)) = (hosts.is_empty(), &config.credential, pin) {
        let with = credential.to_string();
        let command = credential.create_command();
        return Err(BootstrapError::NoGateway { with, cluster: pin.cluster, command });
    }
    let svid = identity.map(SvidSource::new);
    Ok(Enroller::new(expected, config, hosts, key, svid, bundles, ip, settings.clone()))
}

/// State of a bootstrap in progress.
struct BootstrapState {
    config: WorkloadConfig,
    bundles: BundleStore,
    restored: RestoredState,
    state: Option<Arc<StateDir>>,
    enroller: Enroller,
    /// The saved identity was refused as revoked and has been discarded.
    revoked: bool,
}

impl BootstrapState {
    async fn attach_with_retry(&mut self) -> Result<(ClusterFacts, Attached), BootstrapError> {
        let mut backoff = Backoff::new(RETRY_BACKOFF.0, RETRY_BACKOFF.1);
        let mut overloaded = Backoff::new(OVERLOADED_BACKOFF.0, OVERLOADED_BACKOFF.1);
        let mut shed_at: Option<Instant> = None;
        let mut log_throttle = MessageThrottle::new(LOG_INTERVAL);
        loop {
            let cause = match self.try_attach().await {
                Ok(done) => return Ok(done),
                Err(AttemptError::Fatal(error)) => return Err(error),
                Err(AttemptError::Retry(cause)) => cause,
                Err(AttemptError::Overloaded(cause)) => {
                    shed_at = Some(Instant::now());
                    cause
                }
            };
            // a timeout soon after a refusal probably has the same cause
            let is_overloaded = shed_at.is_some_and(|at| at.elapsed() < OVERLOADED_BACKOFF.1);
            let backoff = if is_overloaded { &mut overloaded } else { &mut backoff };
            if log_throttle.allow(Instant::now()) {
                tracing::warn!(
                    cluster = %self.enroller.expected().trust_domain,
                    cause,
                    "cannot attach to a gateway yet, retrying"
                );
            }
            tokio::time::sleep(backoff.next_delay(rand::random())).await;
        }
    }

    async fn try_attach(&mut self) -> Result<(ClusterFacts, Attached), AttemptError> {
        if self.enroller.needs_to_join() {
            preflight::check_token_expiry(&self.config, SystemTime::now())?;
        }
        if let Some(member) =
            self.enroller.join_if_needed(&self.restored.store.incarnations).await?
        {
            if !member.trusted_before {
                self.restored.store.trust.forget_version();
            }
            self.save(&member.cluster)?;
            if let Some(state) = &self.state {
                state
                    .save_identity(&self.enroller.svid()?.current())
                    .map_err(BootstrapError::from)?;
                state.remove_join_key();
            }
        }
        let store = &self.restored.store;
        let attached =
            self.enroller.attach(None, &store.incarnations, store.trust_revision()).await;
        if let Err(AttemptError::Fatal(BootstrapError::Revoked { cause })) = &attached {
            self.discard_revoked_identity(cause)?;
            return Err(AttemptError::Retry("the saved identity was revoked".to_owned()));
        }
        let AttachOutcome { cluster, origin, attached } = attached?;
        self.restored.attach(&origin, &attached)?;
        self.save(&cluster)?;
        Ok((cluster, attached))
    }

    /// Discards a revoked identity so that the next attempt joins with the credential. Allowed only
    /// once.
    fn discard_revoked_identity(&mut self, cause: &str) -> Result<(), BootstrapError> {
        let credential = if self.revoked { None } else { self.config.credential.as_ref() };
        let Some(credential) = credential else {
            return Err(BootstrapError::Revoked { cause: cause.to_owned() });
        };
        preflight::check_token_scope(credential, &self.config)?;
        tracing::warn!(
            cause, with = %credential,
            "this workload's SVID was revoked, joining again"
        );
        self.revoked = true;
        self.enroller.forget_identity(join_key(self.state.as_deref())?);
        Ok(())
    }

    fn save(&self, cluster: &ClusterFacts) -> Result<(), BootstrapError> {
        let Some(state) = &self.state else { return Ok(()) };
        let RestoredState { store, lookups } = &self.restored;
        let bundles = trusted_bundles(&self.bundles);
        let snapshot = StateSnapshot::new(cluster.clone(), bundles, store, lookups.clone());
        Ok(state.save_snapshot(&snapshot)?)
    }
}

#[cfg(test)]
mod tests;
