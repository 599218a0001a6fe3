//! The encoding of a policy in formats that are not self-describing: the registry log and wire
//! messages.
//!
//! Fields are positional there. For compatibility with releases without token issuers, issuers are
//! stored in extra variants of the mode. An issuer's keys are a single string: a release without
//! URI support reads a URI as an invalid key set and trusts no token.

use super::issuer::Audiences;
use super::{
    AccessList, AccessMode, AccessPolicy, AccessPolicyFields, AccessRuleList, AccessTarget,
    IssuerKeys, TokenIssuer, TokenIssuerList, TokenParty,
};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
struct StoredPolicy {
    service: AccessTarget,
    mode: StoredAccessMode,
    rules: AccessRuleList,
}

/// The mode and the trusted issuers. The first two variants match [`AccessMode`].
#[derive(Serialize, Deserialize)]
enum StoredAccessMode {
    Enforce,
    DryRun,
    EnforceBelieving(TokenIssuerList),
    DryRunBelieving(TokenIssuerList),
}

impl From<AccessPolicyFields> for StoredPolicy {
    fn from(AccessPolicyFields { service, mode, jwt, rules }: AccessPolicyFields) -> Self {
        let mode = match (mode, jwt.is_empty()) {
            (AccessMode::Enforce, true) => StoredAccessMode::Enforce,
            (AccessMode::DryRun, true) => StoredAccessMode::DryRun,
            (AccessMode::Enforce, false) => StoredAccessMode::EnforceBelieving(jwt),
            (AccessMode::DryRun, false) => StoredAccessMode::DryRunBelieving(jwt),
        };
        Self { service, mode, rules }
    }
}

impl From<StoredPolicy> for AccessPolicyFields {
    fn from(StoredPolicy { service, mode, rules }: StoredPolicy) -> Self {
        let (mode, jwt) = match mode {
            StoredAccessMode::Enforce => (AccessMode::Enforce, AccessList::default()),
            StoredAccessMode::DryRun => (AccessMode::DryRun, AccessList::default()),
            StoredAccessMode::EnforceBelieving(jwt) => (AccessMode::Enforce, jwt),
            StoredAccessMode::DryRunBelieving(jwt) => (AccessMode::DryRun, jwt),
        };
        Self { service, mode, jwt, rules }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredIssuer {
    issuer: TokenParty,
    audiences: Option<Audiences>,
    keys: IssuerKeys,
}

impl From<TokenIssuer> for StoredIssuer {
    fn from(TokenIssuer { issuer, audiences, keys }: TokenIssuer) -> Self {
        Self { issuer, audiences, keys }
    }
}

impl From<StoredIssuer> for TokenIssuer {
    fn from(StoredIssuer { issuer, audiences, keys }: StoredIssuer) -> Self {
        Self { issuer, audiences, keys }
    }
}

impl Serialize for AccessPolicy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return self.0.serialize(serializer);
        }
        StoredPolicy::from(self.0.clone()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for AccessPolicy {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = if deserializer.is_human_readable() {
            AccessPolicyFields::deserialize(deserializer)?
        } else {
            StoredPolicy::deserialize(deserializer)?.into()
        };
        fields.try_into().map_err(D::Error::custom)
    }
}
