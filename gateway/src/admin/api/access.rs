//! Who may do what: asked before anybody tries, and rehearsed on those who do.

use super::ApiWarning;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// May this caller do that?
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessTestRequest {
    /// Who asks: a SPIFFE ID, or `NAMESPACE/ACCOUNT` of this cluster.
    pub from: String,
    /// `SERVICE.NAMESPACE:PORT`, with `/udp` for a port of datagrams.
    pub to: String,
    /// The request, if it is about one: else about a connection whose bytes nobody reads.
    #[serde(default)]
    pub request: Option<HttpTestRequest>,
}

/// An HTTP request that is asked about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpTestRequest {
    /// Its method.
    pub method: String,
    /// Its path.
    pub path: String,
    /// The host that it names.
    pub host: Option<String>,
    /// Further fields of its header, each with its values.
    pub headers: BTreeMap<String, Vec<String>>,
    /// Claims of the end user's token, each with its values.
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

/// Whether the caller may, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessTestResponse {
    /// The revision of the registry that it is of.
    pub revision: u64,
    /// Who asked.
    pub from: String,
    /// What was asked for.
    pub to: String,
    /// What holds.
    #[serde(flatten)]
    pub ruling: AccessTestDecision,
    /// What would hold if the policies in dry-run mode were enforced, too; nothing when there is none.
    pub dry_run: Option<AccessTestDecision>,
    /// Names in the question that are probably mistaken.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

/// An outcome and what decided it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessTestDecision {
    /// Whether the caller may.
    pub allowed: bool,
    /// A stable word: `allowed`, `denied`, or why it did not come to the policies.
    pub reason: String,
    /// For the operator.
    pub message: String,
    /// The rule that decided, if one did.
    pub rule: Option<AccessRuleRef>,
}

/// A rule of an access policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRuleRef {
    /// The policy.
    pub policy: String,
    /// Its place among the rules, counted from 0.
    pub index: usize,
    /// `allow` or `deny`.
    pub action: String,
}

/// What access policies in dry-run mode would have refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessReport {
    /// The policies in dry-run mode, by name.
    pub policies: Vec<DryRunPolicyInfo>,
    /// Whom they would have refused, by service, rule and caller.
    pub refusals: Vec<DryRunRefusalInfo>,
    /// How many more refusals there were, of which nothing else is known.
    pub others: u64,
    /// Gateways that did not answer: what sidecars told them is missing.
    pub silent: Vec<String>,
}

/// An access policy in dry-run mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DryRunPolicyInfo {
    /// Its name.
    pub policy: String,
    /// The service that it is for, or `*.NAMESPACE`.
    pub service: String,
    /// Since when every refusal by it is in the report, in seconds since 1970: it changed then, or a gateway began to count.
    pub since: u64,
}

/// A caller that access policies in dry-run mode would have refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DryRunRefusalInfo {
    /// The service that was called.
    pub service: String,
    /// The policy whose rule denies; where no rule allows, all of the service's.
    pub policies: Vec<String>,
    /// The place of that rule, counted from 0; nothing where no rule allows.
    pub rule: Option<u16>,
    /// Who called.
    pub caller: String,
    /// How many connections, flows and requests it were.
    pub count: u64,
    /// When the last was, in seconds since 1970.
    pub last_at: u64,
    /// What that one asked for, for example `GET /refunds` or `port 5432`.
    pub last: String,
}
