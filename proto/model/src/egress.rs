//! The `EgressPolicy` kind: what workloads may connect to outside the mesh.

use crate::route::{HostPattern, validate::checked};
use crate::{
    AccessMode, AccountPattern, BoundedVec, IpNetwork, Label, NamespaceSelection, PolicyTier,
    ServiceName, Since,
};
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::num::NonZeroU16;

/// The specification of an `EgressPolicy` document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", deny_unknown_fields, rename_all = "camelCase")]
#[schemars(!remote)]
pub struct EgressPolicy {
    /// The workloads that it restricts, in the policy's namespace. Defaults to all of them.
    #[serde(default)]
    pub service_accounts: Option<BoundedVec<AccountPattern, 1, 64>>,
    /// Makes it apply in every namespace of the cluster. On Kubernetes, such a policy must be in
    /// Causeway's own namespace.
    #[serde(default)]
    pub all_namespaces: bool,
    /// With dry-run, connections are only reported, by `causeway egress list`.
    #[serde(default)]
    pub mode: AccessMode,
    /// The allowed destinations. The policies of a workload add up, and other TCP connections that
    /// leave the mesh are refused.
    #[serde(default)]
    pub allow: BoundedVec<EgressRule, 0, 256>,
    /// A connection must be allowed by each tier that has a policy for the workload, so namespaces
    /// can only narrow the platform's list. The platform tier needs allNamespaces.
    #[serde(default, skip_serializing_if = "Since::<5>::omit")]
    pub tier: PolicyTier,
    /// Limits a platform policy to the workloads of some namespaces.
    #[serde(default, skip_serializing_if = "Since::<5>::omit")]
    pub namespaces: Option<NamespaceSelection>,
}

/// The encoding in the registry log and in messages, where fields cannot be skipped.
#[derive(Serialize, Deserialize)]
#[serde(remote = "EgressPolicy")]
struct StoredEgressPolicy {
    service_accounts: Option<BoundedVec<AccountPattern, 1, 64>>,
    all_namespaces: bool,
    mode: AccessMode,
    allow: BoundedVec<EgressRule, 0, 256>,
    #[serde(with = "Since::<5>")]
    tier: PolicyTier,
    #[serde(with = "Since::<5>")]
    namespaces: Option<NamespaceSelection>,
}

impl Serialize for EgressPolicy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => Self::serialize(self, serializer),
            false => StoredEgressPolicy::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for EgressPolicy {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let policy = match deserializer.is_human_readable() {
            true => Self::deserialize(deserializer)?,
            false => StoredEgressPolicy::deserialize(deserializer)?,
        };
        policy.validation_error().map_or(Ok(policy), |error| Err(D::Error::custom(error)))
    }
}

/// Destinations outside the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
#[schemars(!remote)]
pub struct EgressRule {
    /// The addresses that DNS returns for these names; *.a.b matches all subdomains of a.b.
    #[serde(default)]
    pub hosts: Option<BoundedVec<HostPattern, 1, 256>>,
    /// These networks, under any name.
    #[serde(default)]
    pub cidrs: Option<BoundedVec<IpNetwork, 1, 256>>,
    /// Their TCP ports. Defaults to all.
    #[serde(default)]
    pub ports: Option<BoundedVec<NonZeroU16, 1, 64>>,
    /// Sends the connections to the same port of this service, which exit proxies serve.
    #[serde(default)]
    pub via: Option<ServiceName>,
}

checked!(EgressRule);

impl EgressPolicy {
    /// Maximum size as JSON, in bytes.
    pub const MAX_SIZE: usize = 16 * 1024;
    /// Maximum number of policies for a namespace, without the platform tier.
    pub const MAX_PER_NAMESPACE: usize = 48;
    /// The same with it. They fit in one message to a sidecar.
    pub const MAX_PER_WORKLOAD: usize = Self::MAX_PER_NAMESPACE + PolicyTier::MAX_PLATFORM_POLICIES;

    /// Whether it applies in `namespace`, if its own name is in `own`.
    pub fn covers(&self, own: &Label, namespace: &Label) -> bool {
        (self.all_namespaces || own == namespace)
            && self.namespaces.as_ref().is_none_or(|namespaces| namespaces.selects(namespace))
    }

    /// Whether it restricts `account` of its namespace.
    pub fn selects(&self, account: &Label) -> bool {
        let matches = |pattern: &AccountPattern| pattern.matches(account.as_str()) != Some(false);
        self.service_accounts.as_ref().is_none_or(|all| all.iter().any(matches))
    }

    fn validation_error(&self) -> Option<String> {
        let is_platform = self.tier == PolicyTier::Platform;
        if is_platform && !self.all_namespaces {
            let error = "the platform tier needs `allNamespaces: true`: limit it with `namespaces`";
            return Some(error.to_owned());
        }
        if !is_platform && self.namespaces.is_some() {
            return Some("`namespaces` needs `tier: platform`".to_owned());
        }
        let size = serde_json::to_vec(self).map_or(0, |json| json.len());
        let limit = Self::MAX_SIZE;
        (size > limit).then(|| {
            format!(
                "it takes {size} bytes as JSON: split it into policies of at most {limit} bytes"
            )
        })
    }
}

impl EgressRule {
    fn validation_errors(&self) -> Vec<&'static str> {
        let is_empty = self.hosts.is_none() && self.cidrs.is_none();
        let error =
            "it has no destination: set hosts or cidrs; 0.0.0.0/0 and ::/0 are all addresses";
        Vec::from_iter(is_empty.then_some(error))
    }
}
