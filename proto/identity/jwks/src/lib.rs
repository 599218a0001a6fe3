//! Fetches the key sets that JWT issuers publish, and refreshes them while they are in use.
//!
//! Issuers can rotate keys at any time, so keys are refreshed every few minutes, and on demand when
//! a token has an unknown key. While an issuer is unreachable its last keys stay in use, but only
//! for a limited time: an attacker who blocks the issuer may have stolen a key. Each source has its
//! own task, off the data path.

mod error;
mod fetch;
mod metrics;
#[cfg(test)]
mod tests;

pub use error::{CaCertificatesError, JwksFetchError, OidcDiscoveryError};
pub use fetch::{ServerTrust, parse_certificates};
pub use metrics::JwksMetrics;

use causeway_jwt::Jwks;
use causeway_model::{Backoff, JwksUri, KeySource};
use causeway_runtime::{InSpan, Tasks, log_span};
use fetch::{FETCH_TIMEOUT, JwksFetcher};
use prometheus_client::metrics::gauge::Gauge;
use rand::RngExt;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Timing of key set refreshes.
#[derive(Clone, Copy, Debug)]
pub struct JwksRefreshConfig {
    /// Minimum time after a successful fetch, even if tokens with unknown keys arrive.
    pub min_interval: Duration,
    /// Periodic refresh interval. It is jittered to between 1 and 2 times this, so that sidecars do
    /// not refresh together.
    pub interval: Duration,
    /// Backoff after the first failure. Doubles with each failure, up to `min_interval`.
    pub initial_backoff: Duration,
    /// How long the last keys stay in use while fetches fail.
    pub max_staleness: Duration,
}

impl Default for JwksRefreshConfig {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self {
            min_interval: seconds(30),
            interval: seconds(300),
            initial_backoff: seconds(1),
            max_staleness: seconds(24 * 3600),
        }
    }
}

/// Counts key set changes, for cache invalidation.
#[derive(Clone, Debug, Default)]
pub struct JwksGeneration(Arc<AtomicU64>);

impl JwksGeneration {
    /// Call only once the change is visible.
    fn increment(&self) {
        self.0.fetch_add(1, Ordering::AcqRel);
    }

    /// The number of changes so far.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

/// Starts the refresh tasks for key sources.
#[derive(Debug)]
pub struct JwksClient {
    fetcher: Arc<JwksFetcher>,
    refresh: JwksRefreshConfig,
    metrics: JwksMetrics,
    tasks: Tasks,
    /// Runs the refresh tasks, separately from the data path.
    runtime: Handle,
}

impl JwksClient {
    /// Creates a client on the current runtime. `trust` applies to sources without their own CA.
    pub fn new(
        trust: ServerTrust,
        refresh: JwksRefreshConfig,
        metrics: &JwksMetrics,
        tasks: &Tasks,
    ) -> Self {
        let fetcher = Arc::new(JwksFetcher::new(trust));
        let runtime = Handle::current();
        Self { fetcher, refresh, metrics: metrics.clone(), tasks: tasks.clone(), runtime }
    }

    /// Starts fetching the keys at `source`. Each change increments `generation`, which invalidates
    /// cached token results.
    pub fn subscribe(
        &self,
        source: KeySource,
        generation: &JwksGeneration,
    ) -> Arc<JwksSubscription> {
        let (state_tx, state) = watch::channel(JwksState::default());
        let (requested_fetch, refresh_requests) = watch::channel(0);
        let uri = source.location.uri().clone();
        let reader = JwksRefresher {
            source,
            fetcher: Arc::clone(&self.fetcher),
            refresh: self.refresh,
            metrics: self.metrics.clone(),
            generation: generation.clone(),
            state_tx,
        };
        let end = self.tasks.token();
        self.tasks.spawn_on(&self.runtime, format!("keys {uri}"), async move {
            let unused = reader.state_tx.clone();
            let server = reader.source.location.uri().server().clone();
            let span = || log_span!("keys", %server);
            tokio::select! {
                () = end.cancelled() => {}
                () = unused.closed() => {}
                () = reader.run(refresh_requests).in_span(span) => {}
            }
        });
        Arc::new(JwksSubscription { uri, state, requested_fetch })
    }
}

/// The keys of one source. Refreshing stops when this is dropped.
#[derive(Debug)]
pub struct JwksSubscription {
    uri: JwksUri,
    state: watch::Receiver<JwksState>,
    /// The value of `JwksState::fetch_count` that callers are waiting for.
    requested_fetch: watch::Sender<u64>,
}

/// The latest fetch result for an issuer.
#[derive(Clone, Debug, Default)]
pub struct JwksState {
    /// The current keys. Empty before the first successful fetch and after they expire.
    pub keys: Arc<Jwks>,
    /// Whether a fetch has succeeded and its keys have not expired.
    pub loaded: bool,
    /// The number of completed fetch attempts.
    fetch_count: u64,
    /// Whether on-demand refreshes are currently held back.
    pub in_cooldown: bool,
    /// The error of the last attempt, if it failed.
    pub last_error: Option<Arc<str>>,
}

impl JwksSubscription {
    /// The URI of the source.
    pub fn uri(&self) -> &JwksUri {
        &self.uri
    }

    /// The current state.
    pub fn current(&self) -> JwksState {
        self.state.borrow().clone()
    }

    /// Requests a refresh because the keys in `seen` were not enough. The future waits for the next
    /// fetch and returns whether the keys may have changed. During the cooldown it returns `false`
    /// immediately.
    pub fn refresh(&self, seen: &JwksState) -> impl Future<Output = bool> + Send + use<> {
        let mut state = self.state.clone();
        let fetch_count = seen.fetch_count;
        self.requested_fetch.send_if_modified(|requested_fetch| {
            let before =
                std::mem::replace(requested_fetch, (fetch_count + 1).max(*requested_fetch));
            before != *requested_fetch
        });
        async move {
            let newer = |state: &JwksState| state.fetch_count != fetch_count;
            let idle = {
                let state = state.borrow();
                state.in_cooldown && !newer(&state)
            };
            !idle && matches!(timeout(FETCH_TIMEOUT, state.wait_for(newer)).await, Ok(Ok(_)))
        }
    }
}

/// The refresh task of one issuer.
struct JwksRefresher {
    source: KeySource,
    fetcher: Arc<JwksFetcher>,
    refresh: JwksRefreshConfig,
    metrics: JwksMetrics,
    generation: JwksGeneration,
    state_tx: watch::Sender<JwksState>,
}

impl JwksRefresher {
    async fn run(self, mut requested_fetch: watch::Receiver<u64>) {
        // Digest and time of the last successful response.
        let mut last: Option<(_, Instant)> = None;
        let mut backoff = Backoff::new(self.refresh.initial_backoff, self.refresh.min_interval);
        let mut failing = None;
        loop {
            let fetched = self.fetcher.fetch(&self.source).await;
            self.metrics
                .record_fetch(fetched.as_ref().map_or_else(JwksFetchError::reason, |_| "done"));
            let cooldown = match fetched {
                Ok((text, keys)) => {
                    if failing.take().is_some() {
                        tracing::info!(
                            uri = %self.source.location.uri(),
                            "fetching the keys of a token issuer works again"
                        );
                    }
                    let digest = Sha256::digest(&text);
                    let changed = last.as_ref().is_none_or(|(known, _)| *known != digest);
                    if changed && keys.is_empty() {
                        tracing::warn!(
                            uri = %self.source.location.uri(),
                            "a token issuer publishes no usable keys: all its tokens are refused"
                        );
                    }
                    self.publish_result(Ok(changed.then_some(keys)));
                    tracing::debug!(changed, bytes = text.len(), "fetched the keys");
                    last = Some((digest, Instant::now()));
                    backoff.reset();
                    self.refresh.min_interval
                }
                Err(error) => {
                    failing.get_or_insert_with(|| self.report_failure(&error));
                    self.publish_result(Err(&error));
                    if last
                        .take_if(|(_, fetched_at)| {
                            fetched_at.elapsed() >= self.refresh.max_staleness
                        })
                        .is_some()
                    {
                        self.expire_keys();
                    }
                    let delay =
                        Backoff::jitter(backoff.next_exact_delay(), 0.5..=1.0, rand::random());
                    log_retry(&error, delay);
                    delay
                }
            };
            sleep(cooldown).await;
            self.state_tx.send_modify(|state| state.in_cooldown = false);
            if failing.is_none() {
                let interval = self.refresh.interval.mul_f64(rand::rng().random_range(1.0..=2.0));
                let fetch_count = self.state_tx.borrow().fetch_count;
                // A refresh requested during the cooldown ends this wait at once.
                let requested = requested_fetch.wait_for(|&requested| requested > fetch_count);
                let on_demand = timeout(interval.saturating_sub(cooldown), requested).await.is_ok();
                tracing::debug!(on_demand, "refreshing the keys");
            }
        }
    }

    /// Publishes the result of a fetch. `Ok(None)` means that the keys are unchanged.
    fn publish_result(&self, publish_result: Result<Option<Jwks>, &JwksFetchError>) {
        let failure = publish_result.as_ref().err().map(|error| Arc::from(error.to_string()));
        let keys = publish_result.ok().flatten();
        let changed = keys.is_some();
        self.state_tx.send_modify(|state| {
            state.fetch_count += 1;
            state.in_cooldown = true;
            state.last_error = failure;
            if let Some(keys) = keys {
                state.keys = Arc::new(keys);
                state.loaded = true;
            }
        });
        if changed {
            self.generation.increment();
        }
    }

    /// Drops keys that are too stale to trust.
    fn expire_keys(&self) {
        tracing::warn!(
            uri = %self.source.location.uri(),
            after = ?self.refresh.max_staleness,
            "the cached keys of a token issuer expired: its tokens are refused until a fetch \
             succeeds"
        );
        self.state_tx.send_modify(|state| (state.keys, state.loaded) = (Arc::default(), false));
        self.generation.increment();
    }

    /// Logs the failure. The returned guard counts the issuer as failing until it is dropped.
    fn report_failure(&self, error: &JwksFetchError) -> FailingIssuerGuard {
        let uri = self.source.location.uri();
        let reason = error.reason();
        if self.state_tx.borrow().loaded {
            tracing::warn!(
                %uri, reason, %error,
                "cannot fetch the keys of a token issuer: using the cached keys"
            );
        } else {
            tracing::warn!(
                %uri, reason, %error,
                "cannot fetch the keys of a token issuer: its tokens are refused until a fetch \
                 succeeds"
            );
        }
        FailingIssuerGuard::new(&self.metrics.failing)
    }
}

/// Logs every failure, unlike the warning. It omits URLs, whose query may be secret.
fn log_retry(error: &JwksFetchError, delay: Duration) {
    let cause = match error {
        JwksFetchError::Status { status, .. } => status.to_string(),
        JwksFetchError::Discovery { cause, .. } => cause.to_string(),
        other => other.to_string(),
    };
    tracing::debug!(reason = error.reason(), cause, ?delay, "cannot fetch the keys, retrying");
}

/// Keeps the gauge incremented until dropped.
struct FailingIssuerGuard(Gauge);

impl FailingIssuerGuard {
    fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for FailingIssuerGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}
