//! Whom a request speaks for: the end user whose token it brings (`Authorization: Bearer`, RFC 6750 section 2.1).
//!
//! Tokens are looked at where an access policy of the service believes their issuers; elsewhere they are the application's business alone.
//! Their signatures are checked once: what a token says is remembered until it expires, or the policies or the keys of an issuer change.

#[cfg(test)]
mod tests;
mod token_cache;
mod trusted_issuers;

use causeway_jwks::{JwksClient, JwksGeneration, JwksSubscription};
use causeway_jwt::JwtError;
use causeway_model::{IssuerKeys, JwksUri, KeyLocation, KeySource, PolicyName, ServiceName, TokenIssuer};
use causeway_policy::{Claims, InboundPolicy};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use token_cache::TokenCache;
use tokio::sync::watch;
use trusted_issuers::TrustedIssuers;

/// What a token says that is valid.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EndUser {
    pub(super) claims: Claims,
    /// The policies that believe it.
    pub(super) trusting_policies: Vec<PolicyName>,
    /// By whose word, as these policies name them.
    issuers: Vec<Arc<TokenIssuer>>,
    /// When it is no longer valid, in seconds since 1970.
    expires_at: u64,
}

/// A token that does not count.
pub(super) struct RejectedToken {
    /// Why, in a word for the caller.
    pub(super) reason: &'static str,
    /// For the operator.
    pub(super) detail: String,
    /// Waits for newer keys of its issuer, if these are under way; whether they came.
    key_refresh: Option<KeyRefresh>,
}

type KeyRefresh = Pin<Box<dyn Future<Output = bool> + Send>>;

/// The [reason](BadToken::reason) while an issuer has not told its keys yet.
const NO_KEYS: &str = "no-issuer-keys";

impl RejectedToken {
    fn new(reason: &'static str, detail: String) -> Self {
        Self { reason, detail, key_refresh: None }
    }

    /// This and `later` as one, for a token that counts by neither of two sets of keys: newer ones of both are waited for. While one set is
    /// not there yet, what the other lacks says nothing; but if a key of it signed the token, what is wrong with that is known.
    fn merge(self, later: Self) -> Self {
        let weight = |why: &Self| match why.reason {
            "other-audience" | "expired" | "not-yet-valid" => 2,
            NO_KEYS => 1,
            _ => 0,
        };
        let (why, other) = if weight(&self) > weight(&later) { (self, later) } else { (later, self) };
        let key_refresh = match (why.key_refresh, other.key_refresh) {
            (Some(one), Some(other)) => Some(Box::pin(async {
                let (one, other) = tokio::join!(one, other);
                one || other
            }) as KeyRefresh),
            (one, other) => one.or(other),
        };
        Self { key_refresh, ..why }
    }

    /// What its request is answered: the reason, and a text for the caller.
    pub(super) fn client_error(&self) -> (&'static str, String) {
        match self.reason {
            NO_KEYS => ("issuer-unavailable", "the keys of the end user's issuer are not known".to_owned()),
            reason => ("invalid-token", format!("the end user's token does not count: {reason}")),
        }
    }
}

impl From<JwtError> for RejectedToken {
    fn from(error: JwtError) -> Self {
        Self::new(error.reason(), error.to_string())
    }
}

/// The end users of all requests to this workload.
pub(crate) struct EndUserVerifier {
    publishers: JwksClient,
    changes: JwksGeneration,
    cache: Mutex<VerifierCache>,
}

/// What is known under one policy.
#[derive(Default)]
struct VerifierCache {
    policy: Option<Arc<InboundPolicy>>,
    issuers: BTreeMap<ServiceName, Arc<TrustedIssuers>>,
    published: BTreeMap<JwksUri, Arc<JwksSubscription>>,
    recent: TokenCache,
    /// The changes of keys that `recent` knows.
    changes: u64,
}

impl EndUserVerifier {
    /// Has keys fetched by `publishers`.
    pub(crate) fn new(publishers: JwksClient) -> Self {
        Self { publishers, changes: JwksGeneration::default(), cache: Mutex::default() }
    }

    /// Has the keys fetched that `policy` asks for, before a token comes.
    pub(crate) async fn prefetch_keys(&self, mut policy: watch::Receiver<Arc<InboundPolicy>>) {
        loop {
            let current = Arc::clone(&policy.borrow_and_update());
            drop(self.cache_for(&current));
            if policy.changed().await.is_err() {
                return;
            }
        }
    }

    /// [`EndUserVerifier::verify`] a request that has just come. If its issuer may have signed it
    /// with a new key, it waits until that is fetched.
    pub(super) async fn authenticate(
        &self,
        policy: &watch::Receiver<Arc<InboundPolicy>>,
        service: &ServiceName,
        fields: &HeaderMap,
        now: u64,
    ) -> Result<Option<Arc<EndUser>>, RejectedToken> {
        let ask = || {
            // keeping the policy borrowed would hold its changes up
            let policy = Arc::clone(&policy.borrow());
            self.verify(&policy, service, fields, now)
        };
        let mut found = ask();
        if let Err(why) = &mut found
            && let Some(key_refresh) = why.key_refresh.take()
            && key_refresh.await
        {
            return ask();
        }
        found
    }

    /// The end user of a request to `service` with these `fields`, as of `now` in seconds since 1970; nothing if it brings no token, or
    /// nobody asks for one.
    ///
    /// # Errors
    /// It brings a token that no enforced policy believes, though some believe others.
    pub(super) fn verify(
        &self,
        policy: &Arc<InboundPolicy>,
        service: &ServiceName,
        fields: &HeaderMap,
        now: u64,
    ) -> Result<Option<Arc<EndUser>>, RejectedToken> {
        let Some(token) = token_for(policy, service, fields)? else { return Ok(None) };
        let key = token_cache::key(service, token);
        let (issuers, changes) = {
            let mut cache = self.cache_for(policy);
            if let Some(user) = cache.recent.get(&key, now) {
                return Ok(Some(user));
            }
            (cache.issuers_of(service), cache.changes)
        };
        let user = issuers.verify(token, now, None)?.map(Arc::new);
        if let Some(user) = &user {
            let mut cache = self.lock();
            // else nobody may believe it any more
            if cache.is_for(policy) && self.changes.get() == changes {
                cache.recent.put(key, user);
            }
        }
        Ok(user)
    }

    /// [`EndUserVerifier::verify`] a request that began `then`, when its end user was `user`. A key
    /// that its issuer has changed since takes nothing back: only another policy does.
    pub(super) fn reverify(
        &self,
        policy: &Arc<InboundPolicy>,
        service: &ServiceName,
        fields: &HeaderMap,
        (user, then): (Option<&EndUser>, u64),
    ) -> Result<Option<EndUser>, RejectedToken> {
        let Some(token) = token_for(policy, service, fields)? else { return Ok(None) };
        let issuers = self.cache_for(policy).issuers_of(service);
        issuers.verify(token, then, user)
    }

    fn lock(&self) -> MutexGuard<'_, VerifierCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is known under `policy`: what was known under another one is forgotten, but for keys that both name the place of.
    fn cache_for(&self, policy: &Arc<InboundPolicy>) -> MutexGuard<'_, VerifierCache> {
        let mut cache = self.lock();
        if !cache.is_for(policy) {
            let published = self.published(policy, std::mem::take(&mut cache.published));
            *cache =
                VerifierCache { policy: Some(Arc::clone(policy)), published, ..VerifierCache::default() };
        }
        let changes = self.changes.get();
        if cache.changes != changes {
            (cache.recent, cache.changes) = (TokenCache::default(), changes);
        }
        cache
    }

    /// The keys that `policy` names the place of; those of `before` go on.
    fn published(
        &self,
        policy: &InboundPolicy,
        mut before: BTreeMap<JwksUri, Arc<JwksSubscription>>,
    ) -> BTreeMap<JwksUri, Arc<JwksSubscription>> {
        let mut all = BTreeMap::new();
        for issuer in policy.issuers() {
            if let IssuerKeys::Published(uri) = &issuer.keys {
                let source = || KeySource { location: KeyLocation::Keys(uri.clone()), authority: None };
                let follow = || self.publishers.subscribe(source(), &self.changes);
                all.entry(uri.clone()).or_insert_with(|| before.remove(uri).unwrap_or_else(follow));
            }
        }
        all
    }
}

impl VerifierCache {
    fn is_for(&self, policy: &Arc<InboundPolicy>) -> bool {
        self.policy.as_ref().is_some_and(|cache| Arc::ptr_eq(cache, policy))
    }

    fn issuers_of(&mut self, service: &ServiceName) -> Arc<TrustedIssuers> {
        if let Some(issuers) = self.issuers.get(service) {
            return Arc::clone(issuers);
        }
        let trusting_policies = self.policy.iter().flat_map(|policy| policy.jwt_policies(service));
        let issuers = Arc::new(TrustedIssuers::new(trusting_policies, &self.published));
        self.issuers.insert(service.clone(), Arc::clone(&issuers));
        issuers
    }
}

/// The token that a request to `service` brings, if it does and a policy asks for it.
fn token_for<'a>(
    policy: &InboundPolicy,
    service: &ServiceName,
    fields: &'a HeaderMap,
) -> Result<Option<&'a str>, RejectedToken> {
    if policy.jwt_policies(service).next().is_none() { Ok(None) } else { bearer(fields) }
}

/// The token that a request brings, if it does.
///
/// # Errors
/// It stands beside another authorization, of which an application might look at either; or it is no text.
fn bearer(fields: &HeaderMap) -> Result<Option<&str>, RejectedToken> {
    let bad = |detail: &str| RejectedToken::new("no-token", detail.to_owned());
    let all: Vec<Option<&[u8]>> = fields.get_all(AUTHORIZATION).iter().map(token).collect();
    match all[..] {
        [Some(token)] => {
            str::from_utf8(token).map(Some).map_err(|_| bad("the request's Authorization is no text"))
        }
        _ if all.iter().any(Option::is_some) => Err(bad("the request has more than one Authorization")),
        _ => Ok(None),
    }
}

/// What follows on `Bearer` (RFC 9110 section 11.1: case does not matter); nothing in an authorization of another kind. Whatever stands
/// before and after the word does not hide it: applications that read it generously would find a token that nobody has looked at.
fn token(authorization: &HeaderValue) -> Option<&[u8]> {
    let named = |byte: &&u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte);
    let all = authorization.as_bytes();
    let (_, all) = all.split_at(all.iter().take_while(|byte| !named(byte)).count());
    let (scheme, rest) = all.split_at(all.iter().take_while(named).count());
    scheme.eq_ignore_ascii_case(b"bearer").then(|| rest.trim_ascii())
}
