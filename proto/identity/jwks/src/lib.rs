//! The keys that issuers of tokens publish, kept up to date for as long as somebody believes them.
//!
//! Issuers change their keys when they like. So they are asked every few minutes, and in between when a token is signed by a key that is not
//! known. While an issuer cannot be reached, its last keys stay in use, but not for ever: whoever can keep us from it may have stolen one. Each
//! place is asked by a task of its own, beside the traffic.

mod fetch;
mod metrics;
#[cfg(test)]
mod tests;

pub use fetch::{JwksFetchError, ServerTrust, parse_certificates};
pub use metrics::JwksMetrics;

use causeway_jwt::Jwks;
use causeway_model::{JwksUri, KeySource};
use causeway_runtime::Tasks;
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

const LOG_TARGET: &str = "causeway_issuers";

/// How often issuers are asked.
#[derive(Clone, Copy, Debug)]
pub struct JwksRefreshConfig {
    /// How long one is left alone, whatever tokens come.
    pub min_interval: Duration,
    /// When it is asked again though nobody needs it: between once and twice this, so that sidecars do not come all at once.
    pub interval: Duration,
    /// The first pause after a failure. Each further one is twice as long, up to `rest`.
    pub initial_backoff: Duration,
    /// How long its last keys stay in use while it cannot be asked.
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

/// How often the keys of issuers have changed.
#[derive(Clone, Debug, Default)]
pub struct JwksGeneration(Arc<AtomicU64>);

impl JwksGeneration {
    /// Counts a change that can be seen already.
    fn increment(&self) {
        self.0.fetch_add(1, Ordering::AcqRel);
    }

    /// How many there were.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

/// Has the keys of issuers fetched.
#[derive(Debug)]
pub struct JwksClient {
    fetcher: Arc<JwksFetcher>,
    refresh: JwksRefreshConfig,
    metrics: JwksMetrics,
    tasks: Tasks,
    /// Where that is done: not where traffic is.
    runtime: Handle,
}

impl JwksClient {
    /// On the current runtime. Servers are known as `trust` says, unless a source has a CA of its own.
    pub fn new(trust: ServerTrust, refresh: JwksRefreshConfig, metrics: &JwksMetrics, tasks: &Tasks) -> Self {
        let (fetcher, runtime) = (Arc::new(JwksFetcher::new(trust)), Handle::current());
        Self { fetcher, refresh, metrics: metrics.clone(), tasks: tasks.clone(), runtime }
    }

    /// The keys at `source`, from now on. What is remembered of tokens is out of date at each of `changes`.
    pub fn subscribe(&self, source: KeySource, generation: &JwksGeneration) -> Arc<JwksSubscription> {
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
            tokio::select! {
                () = end.cancelled() => {}
                () = unused.closed() => {}
                () = reader.run(refresh_requests) => {}
            }
        });
        Arc::new(JwksSubscription { uri, state, requested_fetch })
    }
}

/// The keys at one place. They are fetched until nobody has this any more.
#[derive(Debug)]
pub struct JwksSubscription {
    uri: JwksUri,
    state: watch::Receiver<JwksState>,
    /// The answer that somebody needs, counted as [`JwksState::fetch_count`] is.
    requested_fetch: watch::Sender<u64>,
}

/// What an issuer has told.
#[derive(Clone, Debug, Default)]
pub struct JwksState {
    /// None before its first answer, and when the last one is too old.
    pub keys: Arc<Jwks>,
    /// There was an answer, which is not too old.
    pub loaded: bool,
    /// How often it was asked.
    fetch_count: u64,
    /// It is not asked just now, whoever wants it.
    pub in_cooldown: bool,
    /// Why the last attempt brought no keys; nothing when it did.
    pub last_error: Option<Arc<str>>,
}

impl JwksSubscription {
    /// Where they are.
    pub fn uri(&self) -> &JwksUri {
        &self.uri
    }

    /// They as they are now.
    pub fn current(&self) -> JwksState {
        self.state.borrow().clone()
    }

    /// Has them fetched again as soon as that may be: what was `seen` was not enough. What is returned waits for it, and says whether there
    /// may be others now. An issuer that was asked a moment ago is left alone, and nobody waits for that.
    pub fn refresh(&self, seen: &JwksState) -> impl Future<Output = bool> + Send + use<> {
        let (mut state, fetch_count) = (self.state.clone(), seen.fetch_count);
        self.requested_fetch.send_if_modified(|requested_fetch| {
            let before = std::mem::replace(requested_fetch, (fetch_count + 1).max(*requested_fetch));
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

/// Asks one issuer.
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
        // its last answer, and when that came
        let mut last: Option<(_, Instant)> = None;
        let (mut backoff, mut failing) = (self.refresh.initial_backoff, None);
        loop {
            let fetched = self.fetcher.fetch(&self.source).await;
            self.metrics.record_fetch(fetched.as_ref().map_or_else(JwksFetchError::reason, |_| "done"));
            let cooldown = match fetched {
                Ok((text, keys)) => {
                    if failing.take().is_some() {
                        tracing::info!(target: LOG_TARGET, uri = %self.source.location.uri(), "the keys of a token issuer can be fetched again");
                    }
                    let digest = Sha256::digest(&text);
                    let changed = last.as_ref().is_none_or(|(known, _)| *known != digest);
                    if changed && keys.is_empty() {
                        tracing::warn!(target: LOG_TARGET, uri = %self.source.location.uri(), "a token issuer publishes no usable key: all its tokens are refused");
                    }
                    self.publish_result(Ok(changed.then_some(keys)));
                    (last, backoff) = (Some((digest, Instant::now())), self.refresh.initial_backoff);
                    self.refresh.min_interval
                }
                Err(error) => {
                    failing.get_or_insert_with(|| self.report_failure(&error));
                    self.publish_result(Err(&error));
                    if last
                        .take_if(|(_, fetched_at)| fetched_at.elapsed() >= self.refresh.max_staleness)
                        .is_some()
                    {
                        self.expire_keys();
                    }
                    let cooldown = backoff;
                    backoff = (backoff * 2).min(self.refresh.min_interval);
                    cooldown.mul_f64(rand::rng().random_range(0.5..=1.0))
                }
            };
            sleep(cooldown).await;
            self.state_tx.send_modify(|state| state.in_cooldown = false);
            if failing.is_none() {
                let interval = self.refresh.interval.mul_f64(rand::rng().random_range(1.0..=2.0));
                let fetch_count = self.state_tx.borrow().fetch_count;
                // a wish that came meanwhile counts
                let _ = timeout(
                    interval.saturating_sub(cooldown),
                    requested_fetch.wait_for(|&requested_fetch| requested_fetch > fetch_count),
                )
                .await;
            }
        }
    }

    /// The issuer was asked, and has keys that it had not before, if any; or it could not be asked.
    fn publish_result(&self, publish_result: Result<Option<Jwks>, &JwksFetchError>) {
        let failure = publish_result.as_ref().err().map(|error| Arc::from(error.to_string()));
        let keys = publish_result.ok().flatten();
        let changed = keys.is_some();
        self.state_tx.send_modify(|state| {
            (state.fetch_count, state.in_cooldown, state.last_error) = (state.fetch_count + 1, true, failure);
            if let Some(keys) = keys {
                (state.keys, state.loaded) = (Arc::new(keys), true);
            }
        });
        if changed {
            self.generation.increment();
        }
    }

    /// Its last keys are too old to be believed.
    fn expire_keys(&self) {
        tracing::warn!(target: LOG_TARGET, uri = %self.source.location.uri(), after = ?self.refresh.max_staleness, "the last keys of an issuer of tokens are too old: its tokens are refused until it answers");
        self.state_tx.send_modify(|state| (state.keys, state.loaded) = (Arc::default(), false));
        self.generation.increment();
    }

    /// Says that the issuer cannot be asked; what is returned counts it until it can.
    fn report_failure(&self, error: &JwksFetchError) -> FailingIssuerGuard {
        let (uri, reason) = (self.source.location.uri(), error.reason());
        if self.state_tx.borrow().loaded {
            tracing::warn!(target: LOG_TARGET, %uri, reason, %error, "cannot fetch the keys of an issuer of tokens: those that it had stay in use");
        } else {
            tracing::warn!(target: LOG_TARGET, %uri, reason, %error, "cannot fetch the keys of an issuer of tokens: its tokens are refused until then");
        }
        FailingIssuerGuard::new(&self.metrics.failing)
    }
}

/// Counts an issuer until it is dropped.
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
