//! Types for testing access policies and for dry-run reports.

use crate::error::ApiWarning;
use causeway_model::{MaybeKnown, ReasonCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Request to evaluate access for a caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessTestRequest {
    /// The caller: a SPIFFE ID, `NAMESPACE/ACCOUNT` in this cluster, or the IP address of an
    /// unauthenticated caller.
    pub from: String,
    /// If the caller is an ingress, the IP address of its client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// `SERVICE.NAMESPACE:PORT`, with `/udp` for a UDP port.
    pub to: String,
    /// The HTTP request to evaluate. Without one, an opaque connection is evaluated.
    pub request: Option<HttpTestRequest>,
}

/// The HTTP request of an access test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HttpTestRequest {
    /// Request method.
    pub method: String,
    /// Request path.
    pub path: String,
    /// Value of the `Host` header.
    pub host: Option<String>,
    /// Other headers and their values.
    pub headers: BTreeMap<String, Vec<String>>,
    /// Claims of the end user's token and their values.
    pub claims: BTreeMap<String, Vec<String>>,
}

impl Default for HttpTestRequest {
    fn default() -> Self {
        Self {
            method: "GET".to_owned(),
            path: "/".to_owned(),
            host: None,
            headers: BTreeMap::new(),
            claims: BTreeMap::new(),
        }
    }
}

/// Result of an access test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessTestResponse {
    /// Registry revision used for the evaluation.
    pub revision: u64,
    /// The caller's SPIFFE ID or IP address.
    pub from: String,
    /// The destination service and port.
    pub to: String,
    /// The decision of the enforced policies.
    #[serde(flatten)]
    pub ruling: AccessTestDecision,
    /// The decision if dry-run policies were enforced too; `None` if there are none.
    pub dry_run: Option<AccessTestDecision>,
    /// Warnings about names in the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

/// An access decision and its cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessTestDecision {
    /// Whether access is allowed.
    pub allowed: bool,
    /// Stable code: `allowed`, `denied`, or the reason for a refusal before policies were
    /// evaluated.
    pub reason: MaybeKnown<ReasonCode>,
    /// Explanation for the operator.
    pub message: String,
    /// The deciding rule, if any.
    pub rule: Option<AccessRuleRef>,
    /// The tier that decided, `platform` or `namespace`, if the service has a platform policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tier: Option<String>,
}

/// A rule of an access policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessRuleRef {
    /// The policy.
    pub policy: String,
    /// Zero-based index of the rule.
    pub index: usize,
    /// `allow` or `deny`.
    pub action: String,
}

/// What dry-run access policies would have refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessReport {
    /// Dry-run policies, ordered by name.
    pub policies: Vec<DryRunPolicyInfo>,
    /// Would-be refusals, grouped by service, rule and caller.
    pub refusals: Vec<DryRunRefusalInfo>,
    /// Number of additional refusals for which no details were kept.
    pub others: u64,
    /// Gateways that did not reply. Their sidecars' counts are missing.
    pub silent: Vec<String>,
}

/// An access policy in dry-run mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DryRunPolicyInfo {
    /// Policy name.
    pub policy: String,
    /// The service it applies to, or `*.NAMESPACE`.
    pub service: String,
    /// Start of the period with complete counts, in Unix seconds: when the policy last changed or a
    /// gateway started counting.
    pub since: u64,
}

/// A caller that dry-run access policies would have refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DryRunRefusalInfo {
    /// The service that was called.
    pub service: String,
    /// The policy with the denying rule, or all dry-run policies of the service if no rule allowed
    /// the caller.
    pub policies: Vec<String>,
    /// Zero-based index of the denying rule; `None` if no rule allowed the caller.
    pub rule: Option<u16>,
    /// The caller's identity, or its IP address if it is unauthenticated.
    pub caller: String,
    /// Number of connections, flows and requests.
    pub count: u64,
    /// Time of the last refusal, in Unix seconds.
    pub last_at: u64,
    /// The last refused operation, such as `GET /refunds` or `port 5432`.
    pub last: String,
}
