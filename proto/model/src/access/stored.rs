//! The encoding of a policy in formats that are not self-describing: the registry log and wire
//! messages.
//!
//! Fields are positional there. For compatibility with releases without token issuers, issuers are
//! stored in extra variants of the mode.

use super::{
    AccessList, AccessMode, AccessPolicy, AccessPolicyFields, AccessRuleList, AccessTarget,
    TokenIssuerList,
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
    EnforceWithIssuers(TokenIssuerList),
    DryRunWithIssuers(TokenIssuerList),
}

impl From<AccessPolicyFields> for StoredPolicy {
    fn from(AccessPolicyFields { service, mode, jwt, rules }: AccessPolicyFields) -> Self {
        let mode = match (mode, jwt.is_empty()) {
            (AccessMode::Enforce, true) => StoredAccessMode::Enforce,
            (AccessMode::DryRun, true) => StoredAccessMode::DryRun,
            (AccessMode::Enforce, false) => StoredAccessMode::EnforceWithIssuers(jwt),
            (AccessMode::DryRun, false) => StoredAccessMode::DryRunWithIssuers(jwt),
        };
        Self { service, mode, rules }
    }
}

impl From<StoredPolicy> for AccessPolicyFields {
    fn from(StoredPolicy { service, mode, rules }: StoredPolicy) -> Self {
        let (mode, jwt) = match mode {
            StoredAccessMode::Enforce => (AccessMode::Enforce, AccessList::default()),
            StoredAccessMode::DryRun => (AccessMode::DryRun, AccessList::default()),
            StoredAccessMode::EnforceWithIssuers(jwt) => (AccessMode::Enforce, jwt),
            StoredAccessMode::DryRunWithIssuers(jwt) => (AccessMode::DryRun, jwt),
        };
        Self { service, mode, jwt, rules }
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
