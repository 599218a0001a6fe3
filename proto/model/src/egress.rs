//! The `EgressPolicy` kind: what workloads may connect to outside the mesh.

use crate::route::{HostPattern, validate::checked};
use crate::{AccessMode, AccountPattern, BoundedVec, IpNetwork, Label, ServiceName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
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

checked!(EgressPolicy);
checked!(EgressRule);

impl EgressPolicy {
    /// Maximum size as JSON, in bytes.
    pub const MAX_SIZE: usize = 16 * 1024;
    /// Maximum number of policies for a namespace, so that they fit in one message to a sidecar.
    pub const MAX_PER_NAMESPACE: usize = 48;

    /// Whether it restricts `account` of its namespace.
    pub fn selects(&self, account: &Label) -> bool {
        let matches = |pattern: &AccountPattern| pattern.matches(account.as_str()) != Some(false);
        self.service_accounts.as_ref().is_none_or(|all| all.iter().any(matches))
    }

    fn validation_errors(&self) -> Vec<String> {
        let size = serde_json::to_vec(self).map_or(0, |json| json.len());
        let limit = Self::MAX_SIZE;
        Vec::from_iter((size > limit).then(|| {
            format!(
                "it takes {size} bytes as JSON: split it into policies of at most {limit} bytes"
            )
        }))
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
