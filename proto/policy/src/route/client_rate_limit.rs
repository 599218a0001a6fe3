//! How many requests of each client pass in a time.

use super::rate_limit::{BucketRate, GcraBucket};
use causeway_model::route::RateLimit;
use causeway_model::{SpiffeId, TrustDomain};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A token bucket for each client of a rule, by its identity.
///
/// A client whose bucket is full again is as good as one that never came, and is forgotten. Of those that are not, [`ClientLimiter::MAX`]
/// of each trust domain are told apart; all others of the domain share a bucket. So a linked cluster with very many clients, or one that
/// makes them up, takes nothing from those of other clusters. Identities are proved: there are as many domains as clusters are linked.
#[derive(Clone, Debug)]
pub struct ClientLimiter {
    rate: BucketRate,
    domains: BTreeMap<TrustDomain, DomainClients>,
}

/// Those of one trust domain.
#[derive(Clone, Debug)]
struct DomainClients {
    clients: BTreeMap<SpiffeId, GcraBucket>,
    overflow: GcraBucket,
    /// With so many clients it is time to see who can be forgotten,
    evict_threshold: usize,
    /// but not before this, when nobody can.
    next_idle_at: Option<Instant>,
}

impl ClientLimiter {
    /// The most clients of a trust domain that it tells apart: they take about half a megabyte.
    pub const MAX: usize = 4096;

    /// One that has seen nobody.
    pub fn new(limit: RateLimit) -> Self {
        Self { rate: BucketRate::new(limit), domains: BTreeMap::new() }
    }

    /// Lets a request of `client` pass at `now`.
    ///
    /// # Errors
    /// If it has made too many: how long until its next one passes.
    pub fn try_acquire(&mut self, client: &SpiffeId, now: Instant) -> Result<(), Duration> {
        if let Some(clients) = self.domains.get_mut(client.trust_domain()) {
            return clients.try_acquire(client, self.rate, now);
        }
        self.domains.entry(client.trust_domain().clone()).or_default().try_acquire(client, self.rate, now)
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
    /// With fewer than this nobody need be forgotten.
    const MIN_EVICT_THRESHOLD: usize = 64;

    fn try_acquire(&mut self, client: &SpiffeId, rate: BucketRate, now: Instant) -> Result<(), Duration> {
        if let Some(bucket) = self.clients.get_mut(client) {
            return bucket.try_acquire(rate, now);
        }
        if self.clients.len() >= self.evict_threshold && self.next_idle_at.is_none_or(|at| at <= now) {
            self.evict_idle(now);
        }
        if self.clients.len() >= ClientLimiter::MAX {
            return self.overflow.try_acquire(rate, now);
        }
        self.clients.entry(client.clone()).or_default().try_acquire(rate, now)
    }

    /// Forgets whoever made no request for so long that it may make as many as at first. The crowd is then twice those that are left, so
    /// that a request costs the same on average however many clients there are.
    fn evict_idle(&mut self, now: Instant) {
        self.clients.retain(|_, bucket| bucket.full_at().is_some_and(|at| at > now));
        self.evict_threshold = (2 * self.clients.len()).clamp(Self::MIN_EVICT_THRESHOLD, ClientLimiter::MAX);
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

    /// How many are remembered.
    fn known(limiter: &ClientLimiter) -> usize {
        limiter.domains.values().map(|domain| domain.clients.len()).sum()
    }

    #[test]
    fn each_client_has_a_rate_of_its_own() {
        let (start, mut limiter) = (Instant::now(), limiter(10, 5));
        let mut passed = |number, at| {
            (0..100).filter(|_| limiter.try_acquire(&client(number), start + at).is_ok()).count()
        };
        assert_eq!((passed(1, Duration::ZERO), passed(2, Duration::ZERO)), (5, 5));
        let later = Duration::from_millis(200);
        assert_eq!((passed(1, later), passed(2, later), passed(3, later)), (2, 2, 5));
        assert_eq!(limiter.try_acquire(&client(1), start + later), Err(Duration::from_millis(100)));
    }

    #[test]
    fn those_that_are_idle_are_forgotten_and_lose_nothing() {
        let (start, mut limiter) = (Instant::now(), limiter(1, 1));
        for number in 0..100_000 {
            // each is idle a second after its request
            let now = start + Duration::from_millis(20) * u32::try_from(number).unwrap();
            assert_eq!(limiter.try_acquire(&client(number), now), Ok(()));
            assert!(limiter.try_acquire(&client(number), now).is_err());
            assert!(known(&limiter) <= 128, "{} at {number}", known(&limiter));
        }
    }

    #[test]
    fn beyond_the_most_clients_all_others_of_a_domain_share_one_rate() {
        let (start, mut limiter) = (Instant::now(), limiter(1, 2));
        let passed =
            (0..2 * ClientLimiter::MAX).filter(|n| limiter.try_acquire(&client(*n), start).is_ok()).count();
        assert_eq!((passed, known(&limiter)), (ClientLimiter::MAX + 2, ClientLimiter::MAX));
        assert_eq!(limiter.try_acquire(&client(0), start), Ok(()), "whoever is known keeps its own");
        let foreign: SpiffeId = "spiffe://phx.mesh/ns/shop/sa/web".parse().unwrap();
        assert_eq!(
            (0..9).filter(|_| limiter.try_acquire(&foreign, start).is_ok()).count(),
            2,
            "its own, too"
        );
        let later = start + Duration::from_secs(2);
        assert_eq!(limiter.try_acquire(&client(ClientLimiter::MAX + 9), later), Ok(()));
        assert_eq!(known(&limiter), 2, "all others of the domain are idle");
    }
}
