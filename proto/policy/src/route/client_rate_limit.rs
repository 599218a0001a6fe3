//! Per-client rate limiting.

use super::rate_limit::{BucketRate, GcraBucket};
use causeway_model::route::RateLimit;
use causeway_model::{SpiffeId, TrustDomain};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A token bucket for each client identity of a rule.
///
/// Clients with full buckets are evicted. At most [`ClientLimiter::MAX`] clients are tracked per
/// trust domain, and the rest of that domain share one bucket. A linked cluster with many or
/// fabricated clients therefore cannot affect other clusters. Identities are verified, so the
/// number of domains is bounded by the number of links.
#[derive(Clone, Debug)]
pub struct ClientLimiter {
    rate: BucketRate,
    domains: BTreeMap<TrustDomain, DomainClients>,
}

/// The clients of one trust domain.
#[derive(Clone, Debug)]
struct DomainClients {
    clients: BTreeMap<SpiffeId, GcraBucket>,
    overflow: GcraBucket,
    /// Eviction runs once there are this many clients.
    evict_threshold: usize,
    /// The earliest time at which a bucket is full. Eviction is pointless before then.
    next_idle_at: Option<Instant>,
}

impl ClientLimiter {
    /// Maximum number of tracked clients per trust domain, which takes about half a megabyte.
    pub const MAX: usize = 4096;

    /// Creates a limiter without any clients.
    pub fn new(limit: RateLimit) -> Self {
        Self { rate: BucketRate::new(limit), domains: BTreeMap::new() }
    }

    /// Admits a request from `client` at `now`.
    ///
    /// # Errors
    /// If the client exceeds the limit: the time until its next request is admitted.
    pub fn try_acquire(&mut self, client: &SpiffeId, now: Instant) -> Result<(), Duration> {
        if let Some(clients) = self.domains.get_mut(client.trust_domain()) {
            return clients.try_acquire(client, self.rate, now);
        }
        self.domains
            .entry(client.trust_domain().clone())
            .or_default()
            .try_acquire(client, self.rate, now)
    }
}

impl Default for DomainClients {
    fn default() -> Self {
        Self {
            clients: BTreeMap::new(),
            overflow: GcraBucket::default(),
            evict_threshold: Self::MIN_EVICT_THRESHOLD,
            next_idle_at: None,
        }
    }
}

impl DomainClients {
    const MIN_EVICT_THRESHOLD: usize = 64;

    fn try_acquire(
        &mut self,
        client: &SpiffeId,
        rate: BucketRate,
        now: Instant,
    ) -> Result<(), Duration> {
        if let Some(bucket) = self.clients.get_mut(client) {
            return bucket.try_acquire(rate, now);
        }
        if self.clients.len() >= self.evict_threshold
            && self.next_idle_at.is_none_or(|at| at <= now)
        {
            self.evict_idle(now);
        }
        if self.clients.len() >= ClientLimiter::MAX {
            return self.overflow.try_acquire(rate, now);
        }
        self.clients.entry(client.clone()).or_default().try_acquire(rate, now)
    }

    /// Evicts clients whose buckets are full. The next threshold is twice the remaining count, so
    /// the amortized cost per request is constant.
    fn evict_idle(&mut self, now: Instant) {
        self.clients.retain(|_, bucket| bucket.full_at().is_some_and(|at| at > now));
        self.evict_threshold =
            (2 * self.clients.len()).clamp(Self::MIN_EVICT_THRESHOLD, ClientLimiter::MAX);
        self.next_idle_at = self.clients.values().filter_map(|bucket| bucket.full_at()).min();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn limiter(per_second: u32, burst: u32) -> ClientLimiter {
        let limit = json!({ "requestsPerSecond": per_second, "burst": burst, "per": "client" });
        ClientLimiter::new(serde_json::from_value(limit).unwrap())
    }

    fn client(number: usize) -> SpiffeId {
        format!("spiffe://iad.mesh/ns/shop/sa/c{number}").parse().unwrap()
    }

    /// The number of tracked clients.
    fn known(limiter: &ClientLimiter) -> usize {
        limiter.domains.values().map(|domain| domain.clients.len()).sum()
    }

    #[test]
    fn each_client_has_a_rate_of_its_own() {
        let start = Instant::now();
        let mut limiter = limiter(10, 5);
        let mut passed = |number, at| {
            let attempts = (0..100).map(|_| limiter.try_acquire(&client(number), start + at));
            attempts.filter(Result::is_ok).count()
        };
        assert_eq!((passed(1, Duration::ZERO), passed(2, Duration::ZERO)), (5, 5));
        let later = Duration::from_millis(200);
        assert_eq!((passed(1, later), passed(2, later), passed(3, later)), (2, 2, 5));
        assert_eq!(limiter.try_acquire(&client(1), start + later), Err(Duration::from_millis(100)));
    }

    #[test]
    fn idle_clients_are_evicted_without_affecting_limits() {
        let start = Instant::now();
        let mut limiter = limiter(1, 1);
        for number in 0..100_000 {
            // Each client becomes idle one second after its request.
            let now = start + Duration::from_millis(20) * u32::try_from(number).unwrap();
            assert_eq!(limiter.try_acquire(&client(number), now), Ok(()));
            assert!(limiter.try_acquire(&client(number), now).is_err());
            assert!(known(&limiter) <= 128, "{} at {number}", known(&limiter));
        }
    }

    #[test]
    fn clients_beyond_the_cap_share_one_limit_per_trust_domain() {
        let start = Instant::now();
        let mut limiter = limiter(1, 2);
        let passed = (0..2 * ClientLimiter::MAX)
            .filter(|n| limiter.try_acquire(&client(*n), start).is_ok())
            .count();
        assert_eq!((passed, known(&limiter)), (ClientLimiter::MAX + 2, ClientLimiter::MAX));
        assert_eq!(
            limiter.try_acquire(&client(0), start),
            Ok(()),
            "whoever is known keeps its own"
        );
        let foreign: SpiffeId = "spiffe://phx.mesh/ns/shop/sa/web".parse().unwrap();
        let attempts = (0..9).map(|_| limiter.try_acquire(&foreign, start));
        assert_eq!(attempts.filter(Result::is_ok).count(), 2, "its own, too");
        let later = start + Duration::from_secs(2);
        assert_eq!(limiter.try_acquire(&client(ClientLimiter::MAX + 9), later), Ok(()));
        assert_eq!(known(&limiter), 2, "all others of the domain are idle");
    }
}
