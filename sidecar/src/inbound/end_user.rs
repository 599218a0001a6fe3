//! End-user authentication with bearer tokens (RFC 6750 section 2.1).
//!
//! Tokens are verified only if an access policy of the service trusts token issuers. A verified
//! token is cached until it expires, or until the policies or the issuer's keys change.

mod token_cache;
mod trusted_issuers;

use causeway_jwks::{JwksClient, JwksGeneration, JwksSubscription};
use causeway_jwt::JwtError;
use causeway_model::{
    IssuerKeys, JwksUri, KeyLocation, KeySource, PolicyName, ReasonCode, ServiceName, TokenIssuer,
};
use causeway_policy::{Claims, InboundPolicy};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use token_cache::TokenCache;
use tokio::sync::watch;
use trusted_issuers::TrustedIssuers;

/// The contents of a valid token.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EndUser {
    pub(super) claims: Claims,
    /// The policies that trust the token.
    pub(super) trusting_policies: Vec<PolicyName>,
    /// The issuer entries that verified it.
    issuers: Vec<Arc<TokenIssuer>>,
    /// Expiry, in Unix seconds.
    expires_at: u64,
}

/// A token that failed verification.
pub(super) struct RejectedToken {
    /// The stable reason, sent to the client.
    pub(super) reason: ReasonCode,
    /// Details for the operator.
    pub(super) detail: String,
    /// It is not a JWT of a trusted issuer for a trusted audience.
    pub(super) is_for_someone_else: bool,
    /// Waits for a pending refresh of the issuer's keys, and returns whether new keys arrived.
    key_refresh: Option<KeyRefresh>,
}

type KeyRefresh = Pin<Box<dyn Future<Output = bool> + Send>>;

impl RejectedToken {
    fn new(reason: ReasonCode, detail: String) -> Self {
        Self { reason, detail, is_for_someone_else: false, key_refresh: None }
    }

    /// Merges the rejections by two key sets, and waits for refreshes of both. An error from a set
    /// that verified the signature wins, then a set that is not fetched yet, then any other.
    fn merge(self, later: Self) -> Self {
        let weight = |why: &Self| match why.reason {
            ReasonCode::OtherAudience | ReasonCode::Expired | ReasonCode::NotYetValid => 2,
            ReasonCode::NoIssuerKeys => 1,
            _ => 0,
        };
        let (why, other) =
            if weight(&self) > weight(&later) { (self, later) } else { (later, self) };
        let key_refresh = match (why.key_refresh, other.key_refresh) {
            (Some(one), Some(other)) => Some(Box::pin(async {
                let (one, other) = tokio::join!(one, other);
                one || other
            }) as KeyRefresh),
            (one, other) => one.or(other),
        };
        let is_for_someone_else = why.is_for_someone_else && other.is_for_someone_else;
        Self { is_for_someone_else, key_refresh, ..why }
    }

    /// The reason and text for the response to the client.
    pub(super) fn client_error(&self) -> (ReasonCode, String) {
        match self.reason {
            ReasonCode::NoIssuerKeys => (
                ReasonCode::IssuerUnavailable,
                "the keys of the end user's token issuer are not available".to_owned(),
            ),
            reason => {
                (ReasonCode::InvalidToken, format!("the end user's token is invalid: {reason}"))
            }
        }
    }
}

impl From<JwtError> for RejectedToken {
    fn from(error: JwtError) -> Self {
        let is_for_someone_else = matches!(
            error,
            JwtError::Malformed { .. }
                | JwtError::WrongIssuer { .. }
                | JwtError::WrongAudience { .. }
                | JwtError::Claim { claim: "iss" | "aud", .. }
        );
        Self { is_for_someone_else, ..Self::new(error.reason(), error.to_string()) }
    }
}

/// Verifies the end-user tokens of all inbound requests.
pub(crate) struct EndUserVerifier {
    publishers: JwksClient,
    changes: JwksGeneration,
    cache: Mutex<VerifierCache>,
}

/// Cached state for one version of the policy.
#[derive(Default)]
struct VerifierCache {
    policy: Option<Arc<InboundPolicy>>,
    issuers: BTreeMap<ServiceName, Arc<TrustedIssuers>>,
    published: BTreeMap<JwksUri, Arc<JwksSubscription>>,
    recent: TokenCache,
    /// The key change count for which `recent` is valid.
    changes: u64,
}

impl EndUserVerifier {
    /// Fetches keys through `publishers`.
    pub(crate) fn new(publishers: JwksClient) -> Self {
        Self { publishers, changes: JwksGeneration::default(), cache: Mutex::default() }
    }

    /// Fetches the keys that `policy` needs before any token arrives.
    pub(crate) async fn prefetch_keys(&self, mut policy: watch::Receiver<Arc<InboundPolicy>>) {
        loop {
            let current = Arc::clone(&policy.borrow_and_update());
            drop(self.cache_for(&current));
            if policy.changed().await.is_err() {
                return;
            }
        }
    }

    /// Runs [`Self::verify`] on a new request. If the token may use a new key, waits for the key
    /// refresh and retries.
    pub(super) async fn authenticate(
        &self,
        policy: &watch::Receiver<Arc<InboundPolicy>>,
        service: &ServiceName,
        headers: &HeaderMap,
        now: u64,
    ) -> Result<Option<Arc<EndUser>>, RejectedToken> {
        let verify = || {
            // holding the borrow would block policy updates
            let policy = Arc::clone(&policy.borrow());
            self.verify(&policy, service, headers, now)
        };
        let mut found = verify();
        if let Err(why) = &mut found
            && let Some(key_refresh) = why.key_refresh.take()
            && key_refresh.await
        {
            return verify();
        }
        found
    }

    /// Returns the end user of a request at `now` (Unix seconds). `None` if it has no token or no
    /// policy uses tokens.
    ///
    /// # Errors
    /// Enforced policies trust some issuers, but none accepts this token.
    pub(super) fn verify(
        &self,
        policy: &Arc<InboundPolicy>,
        service: &ServiceName,
        headers: &HeaderMap,
        now: u64,
    ) -> Result<Option<Arc<EndUser>>, RejectedToken> {
        let Some(token) = token_for(policy, service, headers)? else { return Ok(None) };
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
            // do not cache if the policy or keys changed during verification
            if cache.is_for(policy) && self.changes.get() == changes {
                cache.recent.put(key, user);
            }
        }
        Ok(user)
    }

    /// Re-verifies a request that started at `then` with `user`. Only a policy change can
    /// invalidate the token; a key rotation cannot.
    pub(super) fn reverify(
        &self,
        policy: &Arc<InboundPolicy>,
        service: &ServiceName,
        headers: &HeaderMap,
        user: Option<&EndUser>,
        then: u64,
    ) -> Result<Option<EndUser>, RejectedToken> {
        let Some(token) = token_for(policy, service, headers)? else { return Ok(None) };
        let issuers = self.cache_for(policy).issuers_of(service);
        issuers.verify(token, then, user)
    }

    fn lock(&self) -> MutexGuard<'_, VerifierCache> {
        self.cache.lock()
    }

    /// Locks the cache, resetting it if `policy` changed. Key sources used by both versions are
    /// kept.
    fn cache_for(&self, policy: &Arc<InboundPolicy>) -> MutexGuard<'_, VerifierCache> {
        let mut cache = self.lock();
        if !cache.is_for(policy) {
            let published = self.published(policy, std::mem::take(&mut cache.published));
            *cache = VerifierCache {
                policy: Some(Arc::clone(policy)),
                published,
                ..VerifierCache::default()
            };
        }
        let changes = self.changes.get();
        if cache.changes != changes {
            cache.recent = TokenCache::default();
            cache.changes = changes;
        }
        cache
    }

    /// The key sources of `policy`, reusing those in `before`.
    fn published(
        &self,
        policy: &InboundPolicy,
        mut before: BTreeMap<JwksUri, Arc<JwksSubscription>>,
    ) -> BTreeMap<JwksUri, Arc<JwksSubscription>> {
        let mut all = BTreeMap::new();
        for issuer in policy.issuers() {
            if let IssuerKeys::Published(uri) = &issuer.keys {
                let source =
                    || KeySource { location: KeyLocation::Keys(uri.clone()), authority: None };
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

/// The request's token, if it has one and a policy of `service` uses tokens.
fn token_for<'a>(
    policy: &InboundPolicy,
    service: &ServiceName,
    headers: &'a HeaderMap,
) -> Result<Option<&'a str>, RejectedToken> {
    if policy.reads_tokens(service) { bearer(headers) } else { Ok(None) }
}

/// The request's bearer token, if any.
///
/// # Errors
/// The token is not UTF-8, or there is a second `Authorization` header that the application might
/// use instead.
pub(super) fn bearer(headers: &HeaderMap) -> Result<Option<&str>, RejectedToken> {
    let invalid = |detail: &str| RejectedToken::new(ReasonCode::NoToken, detail.to_owned());
    let all: Vec<Option<&[u8]>> = headers.get_all(AUTHORIZATION).iter().map(token).collect();
    match all[..] {
        [Some(token)] => str::from_utf8(token)
            .map(Some)
            .map_err(|_| invalid("the request's Authorization header is not valid UTF-8")),
        _ if all.iter().any(Option::is_some) => {
            Err(invalid("the request has more than one Authorization header"))
        }
        _ => Ok(None),
    }
}

/// The value after `Bearer` (case-insensitive, RFC 9110 section 11.1); `None` for other schemes.
/// Parsing is lenient, because a lenient application would otherwise see an unverified token.
fn token(authorization: &HeaderValue) -> Option<&[u8]> {
    let named = |byte: &&u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte);
    let all = authorization.as_bytes();
    let (_, all) = all.split_at(all.iter().take_while(|byte| !named(byte)).count());
    let (scheme, rest) = all.split_at(all.iter().take_while(named).count());
    scheme.eq_ignore_ascii_case(b"bearer").then(|| rest.trim_ascii())
}

#[cfg(test)]
mod tests;
