//! The token issuers that a service's access policies trust, with their keys.

use super::{EndUser, RejectedToken};
use causeway_jwks::JwksSubscription;
use causeway_jwt::{Jwks, JwtError, JwtVerifier, LEEWAY_SECS};
use causeway_model::{
    AccessMode, AccessPolicy, IssuerKeys, JwksUri, KeySet, PolicyName, ReasonCode, TokenIssuer,
};
use causeway_policy::flatten_claims;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The trusted issuers of one service. Identical entries of several policies are merged, so each
/// signature is verified once.
pub(super) struct TrustedIssuers(Vec<TrustedIssuer>);

struct TrustedIssuer {
    spec: Arc<TokenIssuer>,
    keys: TrustedIssuerKeys,
    trusting_policies: Vec<PolicyName>,
    /// At least one of the policies is enforced.
    enforced: bool,
}

enum TrustedIssuerKeys {
    /// Keys given in the policy, or their parse error. With an error, no token is valid.
    Inline(Result<Arc<Jwks>, String>),
    Published(Arc<JwksSubscription>),
}

impl TrustedIssuers {
    /// Collects the issuers of `policies`. `published` has an entry for each key URI they use.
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
                    let keys = TrustedIssuerKeys::of(spec, published);
                    let trusting_policies = vec![name.clone()];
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

    /// Verifies `token` at `now` (Unix seconds). `None` if only dry-run policies use tokens and
    /// they reject it. Issuers that already verified it as `before` are not checked again.
    ///
    /// # Errors
    /// Enforced policies use tokens, and none accepts this one.
    pub(super) fn verify(
        &self,
        token: &str,
        now: u64,
        before: Option<&EndUser>,
    ) -> Result<Option<EndUser>, RejectedToken> {
        let mut enforced = false;
        let mut user: Option<EndUser> = None;
        let mut refused: Option<RejectedToken> = None;
        for entry in &self.0 {
            let known = before.filter(|user| entry.has_trusted(user)).map(EndUser::claims_only);
            match known.map_or_else(|| entry.verify(token, now), Ok) {
                Ok(found) => {
                    let user = user.get_or_insert(found);
                    user.trusting_policies.extend(entry.trusting_policies.iter().cloned());
                    user.issuers.push(Arc::clone(&entry.spec));
                    enforced |= entry.enforced;
                }
                // an error from the token's own issuer is more informative than an issuer mismatch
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
    /// A copy without trusting policies or issuers.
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
    /// Whether the token of `user` stays valid for this issuer. Policies that trusted it may
    /// switch to published keys, which may not be fetched yet. Others need the same keys.
    fn has_trusted(&self, user: &EndUser) -> bool {
        let has_switched = matches!(self.keys, TrustedIssuerKeys::Published(_))
            && self.trusting_policies.iter().all(|name| user.trusting_policies.contains(name));
        user.issuers.iter().any(|spec| {
            let same = spec.issuer == self.spec.issuer && spec.audiences == self.spec.audiences;
            same && (spec.keys == self.spec.keys || has_switched)
        })
    }

    /// Verifies `token`. The error also says whether the token is from this issuer.
    fn verify(&self, token: &str, now: u64) -> Result<EndUser, (bool, RejectedToken)> {
        let (keys, source) = match &self.keys {
            TrustedIssuerKeys::Inline(Ok(keys)) => (Arc::clone(keys), None),
            TrustedIssuerKeys::Inline(Err(detail)) => {
                return Err((false, RejectedToken::new(ReasonCode::UnknownKey, detail.clone())));
            }
            TrustedIssuerKeys::Published(source) => {
                let state = source.current();
                (Arc::clone(&state.keys), Some((source, state)))
            }
        };
        let issuer = self.spec.issuer.to_string();
        let audiences =
            self.spec.audiences.iter().flat_map(|all| all.iter()).map(ToString::to_string);
        let issuer = JwtVerifier { issuer, audiences: audiences.collect(), keys };
        match (issuer.verify(token, now), source) {
            (Ok(verified), _) => Ok(EndUser {
                claims: flatten_claims(&verified.claims),
                trusting_policies: Vec::new(),
                issuers: Vec::new(),
                expires_at: verified.expires_at.saturating_add(LEEWAY_SECS),
            }),
            (Err(error @ JwtError::UnknownKey { .. }), Some((source, state))) => {
                let issuer = &issuer.issuer;
                let uri = source.uri();
                let unfetched = || {
                    format!(
                        "the keys of {issuer} could not be fetched from {uri}: see the log for the \
                         cause"
                    )
                };
                let why = if state.loaded {
                    error.into()
                } else {
                    RejectedToken::new(ReasonCode::NoIssuerKeys, unfetched())
                };
                Err((
                    true,
                    RejectedToken { key_refresh: Some(Box::pin(source.refresh(&state))), ..why },
                ))
            }
            (Err(error), _) => Err((!matches!(error, JwtError::WrongIssuer { .. }), error.into())),
        }
    }
}

impl TrustedIssuerKeys {
    fn of(issuer: &TokenIssuer, published: &BTreeMap<JwksUri, Arc<JwksSubscription>>) -> Self {
        let unusable = |why: &dyn std::fmt::Display| {
            format!("cannot verify any token of {}: {why}", issuer.issuer)
        };
        let read = |set: &KeySet| {
            Jwks::parse(set.as_str()).map(Arc::new).map_err(|error| unusable(&error))
        };
        match &issuer.keys {
            IssuerKeys::Written(set) => Self::Inline(read(set)),
            IssuerKeys::Published(uri) => match published.get(uri) {
                Some(keys) => Self::Published(Arc::clone(keys)),
                None => Self::Inline(Err(unusable(&"its keys are not being fetched"))),
            },
        }
    }
}
