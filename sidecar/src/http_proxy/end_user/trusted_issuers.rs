//! The issuers that the access policies of one service believe, with their keys.

use super::{EndUser, NO_KEYS, RejectedToken};
use causeway_jwks::JwksSubscription;
use causeway_jwt::{Jwks, JwtError, JwtVerifier, LEEWAY_SECS};
use causeway_model::{AccessMode, AccessPolicy, IssuerKeys, JwksUri, KeySet, PolicyName, TokenIssuer};
use causeway_policy::flatten_claims;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The issuers of one service. An issuer that several policies name in the same words is there once, so that its signatures are checked
/// once.
pub(super) struct TrustedIssuers(Vec<TrustedIssuer>);

struct TrustedIssuer {
    spec: Arc<TokenIssuer>,
    keys: TrustedIssuerKeys,
    trusting_policies: Vec<PolicyName>,
    /// One of the policies decides.
    enforced: bool,
}

enum TrustedIssuerKeys {
    /// Those in the policy, or why they cannot be read. Then the issuer has signed nothing.
    Inline(Result<Arc<Jwks>, String>),
    Published(Arc<JwksSubscription>),
}

impl TrustedIssuers {
    /// The issuers of `policies`; `published` has the keys at every place that one names.
    pub(super) fn new<'a>(
        policies: impl Iterator<Item = (&'a PolicyName, &'a AccessPolicy)>,
        published: &BTreeMap<JwksUri, Arc<JwksSubscription>>,
    ) -> Self {
        let mut all: Vec<TrustedIssuer> = Vec::new();
        for (name, policy) in policies {
            let enforced = policy.mode() == AccessMode::Enforce;
            for spec in policy.issuers() {
                if let Some(entry) = all.iter_mut().find(|entry| *entry.spec == *spec) {
                    entry.trusting_policies.push(name.clone());
                    entry.enforced |= enforced;
                } else {
                    let (keys, trusting_policies) =
                        (TrustedIssuerKeys::of(spec, published), vec![name.clone()]);
                    all.push(TrustedIssuer {
                        spec: Arc::new(spec.clone()),
                        keys,
                        trusting_policies,
                        enforced,
                    });
                }
            }
        }
        Self(all)
    }

    /// Who `token` is of, `now` seconds after 1970; nothing if only policies in dry-run mode ask, and they do not believe it. It was of `before`
    /// then: who vouched for that is not asked again.
    ///
    /// # Errors
    /// Policies that are enforced ask for tokens, and none believes this one.
    pub(super) fn verify(
        &self,
        token: &str,
        now: u64,
        before: Option<&EndUser>,
    ) -> Result<Option<EndUser>, RejectedToken> {
        let mut enforced = false;
        let (mut user, mut refused): (Option<EndUser>, Option<RejectedToken>) = (None, None);
        for entry in &self.0 {
            let known = before
                .filter(|user| user.issuers.iter().any(|spec| entry.matches(spec)))
                .map(EndUser::claims_only);
            match known.map_or_else(|| entry.verify(token, now), Ok) {
                Ok(found) => {
                    let user = user.get_or_insert(found);
                    user.trusting_policies.extend(entry.trusting_policies.iter().cloned());
                    user.issuers.push(Arc::clone(&entry.spec));
                    enforced |= entry.enforced;
                }
                // what the issuer says that the token names tells more than that another did not issue it
                Err((theirs, error)) if entry.enforced && (theirs || refused.is_none()) => {
                    refused = Some(match refused {
                        Some(earlier) => earlier.merge(error),
                        None => error,
                    });
                }
                Err(_) => {}
            }
        }
        match refused {
            Some(error) if !enforced => Err(error),
            _ => Ok(user),
        }
    }
}

impl EndUser {
    /// The same, whom nobody believes yet.
    fn claims_only(&self) -> Self {
        Self {
            claims: self.claims.clone(),
            trusting_policies: Vec::new(),
            issuers: Vec::new(),
            expires_at: self.expires_at,
        }
    }
}

impl TrustedIssuer {
    /// Whether what `named` has vouched for goes on with this one. One that publishes its keys may change them meanwhile, and may not have told
    /// them yet.
    fn matches(&self, spec: &TokenIssuer) -> bool {
        let same = spec.issuer == self.spec.issuer && spec.audiences == self.spec.audiences;
        same && (spec.keys == self.spec.keys || matches!(self.keys, TrustedIssuerKeys::Published(_)))
    }

    /// Who `token` is of; else why not, and whether it is of this issuer.
    fn verify(&self, token: &str, now: u64) -> Result<EndUser, (bool, RejectedToken)> {
        let (keys, source) = match &self.keys {
            TrustedIssuerKeys::Inline(Ok(keys)) => (Arc::clone(keys), None),
            TrustedIssuerKeys::Inline(Err(detail)) => {
                return Err((false, RejectedToken::new("unknown-key", detail.clone())));
            }
            TrustedIssuerKeys::Published(source) => {
                let state = source.current();
                (Arc::clone(&state.keys), Some((source, state)))
            }
        };
        let issuer = self.spec.issuer.to_string();
        let audiences = self.spec.audiences.iter().flat_map(|all| all.iter()).map(ToString::to_string);
        let issuer = JwtVerifier { issuer, audiences: audiences.collect(), keys };
        match (issuer.verify(token, now), source) {
            (Ok(verified), _) => Ok(EndUser {
                claims: flatten_claims(&verified.claims),
                trusting_policies: Vec::new(),
                issuers: Vec::new(),
                expires_at: verified.expires_at.saturating_add(LEEWAY_SECS),
            }),
            (Err(error @ JwtError::UnknownKey { .. }), Some((source, state))) => {
                let (issuer, uri) = (&issuer.issuer, source.uri());
                let unfetched =
                    || format!("the keys of {issuer} were not fetched from {uri}: the log says why");
                let why = if state.loaded { error.into() } else { RejectedToken::new(NO_KEYS, unfetched()) };
                Err((true, RejectedToken { key_refresh: Some(Box::pin(source.refresh(&state))), ..why }))
            }
            (Err(error), _) => Err((!matches!(error, JwtError::WrongIssuer { .. }), error.into())),
        }
    }
}

impl TrustedIssuerKeys {
    fn of(issuer: &TokenIssuer, published: &BTreeMap<JwksUri, Arc<JwksSubscription>>) -> Self {
        let unread = |why: &dyn std::fmt::Display| format!("no token of {} counts: {why}", issuer.issuer);
        let read = |set: &KeySet| Jwks::parse(set.as_str()).map(Arc::new).map_err(|error| unread(&error));
        match &issuer.keys {
            IssuerKeys::Written(set) => Self::Inline(read(set)),
            IssuerKeys::Published(uri) => match published.get(uri) {
                Some(keys) => Self::Published(Arc::clone(keys)),
                None => Self::Inline(Err(unread(&"nobody fetches its keys"))),
            },
        }
    }
}
