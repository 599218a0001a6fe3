//! The encoding of a policy in formats that are not self-describing: the registry log and wire
//! messages.
//!
//! Fields are positional there. For compatibility with releases without token issuers, issuers are
//! stored in extra variants of the mode.

use super::{
    AccessList, AccessMode, AccessPolicy, AccessPolicyFields, AccessRuleList, AccessTarget,
    TokenIssuerList,
};
use crate::{NamespaceSelection, PolicyTier, Since};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
struct StoredPolicy {
    service: AccessTarget,
    mode: StoredAccessMode,
    rules: AccessRuleList,
    /// As JSON, because its types need a self-describing format.
    #[serde(with = "Since::<4>")]
    external_auth: Option<String>,
    #[serde(with = "Since::<5>")]
    tier: PolicyTier,
    #[serde(with = "Since::<5>")]
    namespaces: Option<NamespaceSelection>,
}

/// The mode and the trusted issuers. The first two variants match [`AccessMode`].
#[derive(Serialize, Deserialize)]
enum StoredAccessMode {
    Enforce,
    DryRun,
    EnforceWithIssuers(TokenIssuerList),
    DryRunWithIssuers(TokenIssuerList),
}

impl TryFrom<AccessPolicyFields> for StoredPolicy {
    type Error = serde_json::Error;

    fn try_from(fields: AccessPolicyFields) -> serde_json::Result<Self> {
        let AccessPolicyFields { service, mode, jwt, rules, external_auth, tier, namespaces } =
            fields;
        let external_auth = external_auth.as_ref().map(serde_json::to_string).transpose()?;
        let mode = match (mode, jwt.is_empty()) {
            (AccessMode::Enforce, true) => StoredAccessMode::Enforce,
            (AccessMode::DryRun, true) => StoredAccessMode::DryRun,
            (AccessMode::Enforce, false) => StoredAccessMode::EnforceWithIssuers(jwt),
            (AccessMode::DryRun, false) => StoredAccessMode::DryRunWithIssuers(jwt),
        };
        Ok(Self { service, mode, rules, external_auth, tier, namespaces })
    }
}

impl TryFrom<StoredPolicy> for AccessPolicyFields {
    type Error = serde_json::Error;

    fn try_from(stored: StoredPolicy) -> serde_json::Result<Self> {
        let StoredPolicy { service, mode, rules, external_auth, tier, namespaces } = stored;
        let external_auth = external_auth.as_deref().map(serde_json::from_str).transpose()?;
        let (mode, jwt) = match mode {
            StoredAccessMode::Enforce => (AccessMode::Enforce, AccessList::default()),
            StoredAccessMode::DryRun => (AccessMode::DryRun, AccessList::default()),
            StoredAccessMode::EnforceWithIssuers(jwt) => (AccessMode::Enforce, jwt),
            StoredAccessMode::DryRunWithIssuers(jwt) => (AccessMode::DryRun, jwt),
        };
        Ok(Self { service, mode, jwt, rules, external_auth, tier, namespaces })
    }
}

impl Serialize for AccessPolicy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.service == AccessTarget::Cluster {
            crate::format::require(4);
        }
        if serializer.is_human_readable() {
            return self.0.serialize(serializer);
        }
        StoredPolicy::try_from(self.0.clone())
            .map_err(serde::ser::Error::custom)?
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for AccessPolicy {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = if deserializer.is_human_readable() {
            AccessPolicyFields::deserialize(deserializer)?
        } else {
            StoredPolicy::deserialize(deserializer)?.try_into().map_err(D::Error::custom)?
        };
        fields.try_into().map_err(D::Error::custom)
    }
}
