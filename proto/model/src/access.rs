//! Access policy types: who may do what on which service. The policy crate evaluates them.
//!
//! The same types are used in documents and in the registry log, so field names are the document
//! format and field order is the log format. All sizes are bounded, because every sidecar of a
//! service stores its policies and evaluates them for each request.

mod caller;
mod condition;
mod dry_run;
mod external;
mod issuer;
mod keys;
mod list;
mod name;
mod network;
mod operation;
mod path;
mod pattern;
mod selection;
mod stored;
mod tier;

pub use caller::{CallerMatch, SpiffePattern};
pub use condition::{AccessConditions, AccessHeaderName, ClaimName, ValuePattern};
pub use dry_run::DryRunRefusal;
pub use external::ExternalCheck;
pub use issuer::{TokenIssuer, TokenParty};
pub use keys::{IssuerKeys, JwksUri, KeySet};
pub use list::AccessList;
pub use name::{AccessTarget, PolicyName};
pub use network::IpNetwork;
pub use operation::{AccessHostPattern, AccessPort, MethodName, OperationMatch};
pub use path::{GrpcPattern, PathPattern, PathReadings, RequestPath, RequestPathError};
pub use pattern::{AccountPattern, DomainPattern, NamePattern};
pub use selection::ClusterSelection;
pub use tier::{NamespaceSelection, PolicyTier};

use crate::{ParseError, ServiceName, Since};
use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Whether a policy is enforced or only reports what it would deny.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum AccessMode {
    /// The policy is enforced.
    #[default]
    Enforce,
    /// The policy has no effect. Requests that it would deny are logged and counted.
    DryRun,
}

/// The effect of a matching rule.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Display,
    JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum AccessAction {
    /// Allows, unless another rule denies.
    #[display("allow")]
    Allow,
    /// Denies, even if other rules allow.
    #[display("deny")]
    Deny,
    /// Leaves the decision to the other policies. Only for the platform tier.
    #[display("pass")]
    Pass,
}

/// One rule: callers, operations and conditions. An omitted part matches everything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessRule {
    /// The action for matching traffic.
    pub action: AccessAction,
    /// Callers; any one must match. If omitted, all workloads of the mesh match. Unauthenticated
    /// callers are only allowed by their network.
    #[serde(default)]
    pub from: Option<AccessList<CallerMatch, 1, { AccessRule::MAX_ENTRIES }>>,
    /// Operations; any one must match. If omitted, all operations match.
    #[serde(default)]
    pub to: Option<AccessList<OperationMatch, 1, { AccessRule::MAX_ENTRIES }>>,
    /// Additional conditions; all must match.
    #[serde(default)]
    pub when: Option<AccessConditions>,
}

impl AccessRule {
    /// Maximum number of callers or operations in one rule. Evaluation scans them linearly.
    pub const MAX_ENTRIES: usize = 64;
}

/// The specification of an access policy.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema)]
pub struct AccessPolicy(AccessPolicyFields);

type AccessRuleList = AccessList<AccessRule, 0, { AccessPolicy::MAX_RULES }>;
/// The token issuers that a policy trusts.
type TokenIssuerList = AccessList<TokenIssuer, 0, { AccessPolicy::MAX_ISSUERS }>;

/// The document form of a policy, before cross-field validation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AccessPolicyFields {
    /// The service that the policy applies to: SERVICE.NAMESPACE, *.NAMESPACE for all services in
    /// a namespace, or *.* for those of the whole cluster.
    service: AccessTarget,
    /// Whether the policy is enforced, or only logs and counts what it would refuse.
    #[serde(default)]
    mode: AccessMode,
    /// Trusted issuers of end-user tokens (Authorization: Bearer). A request with any other token
    /// gets 401.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    #[schemars(extend("default" = []))]
    jwt: TokenIssuerList,
    /// The rules; an empty list denies everyone.
    #[serde(default)]
    rules: AccessRuleList,
    /// Requests that the rules allow also need the consent of this server. With it, a policy
    /// without rules denies nothing else. A dry run does not ask the server.
    #[serde(default, skip_serializing_if = "Since::<4>::omit")]
    external_auth: Option<ExternalCheck>,
    /// A platform policy is evaluated first. Its first matching rule denies a call, or passes it on
    /// to the other policies; so does no match. On Kubernetes it must be in Causeway's namespace.
    #[serde(default, skip_serializing_if = "Since::<5>::omit")]
    tier: PolicyTier,
    /// Limits a platform policy for *.* to the services of some namespaces.
    #[serde(default, skip_serializing_if = "Since::<5>::omit")]
    namespaces: Option<NamespaceSelection>,
}

impl AccessPolicyFields {
    /// Checks the fields that only one tier has.
    fn check_tier(&self) -> Result<(), ParseError> {
        let is_platform = self.tier == PolicyTier::Platform;
        let has = |action| self.rules.iter().any(|rule| rule.action == action);
        let (field, rule) = if !is_platform && has(AccessAction::Pass) {
            ("action: pass", "only the platform tier passes calls on: use allow, or set the tier")
        } else if self.namespaces.is_some()
            && !(is_platform && self.service == AccessTarget::Cluster)
        {
            ("namespaces", "it needs `tier: platform` and `service: \"*.*\"`")
        } else if !is_platform {
            return Ok(());
        } else if has(AccessAction::Allow) {
            ("action: allow", "the platform tier cannot allow what a namespace denies: use pass")
        } else if self.rules.is_empty() {
            ("rules", "a platform policy without rules denies nothing: add `action: deny`")
        } else if !self.jwt.is_empty()
            || self.external_auth.is_some()
            || self.rules.iter().any(|rule| rule.when.is_some())
        {
            // a namespace's authorization server can change the headers that rules see
            ("jwt, externalAuth or when", "the platform tier has none: use a policy without a tier")
        } else {
            return Ok(());
        };
        Err(ParseError::new("access policy field", field, rule))
    }
}

impl AccessPolicy {
    /// Maximum number of rules in one policy.
    pub const MAX_RULES: usize = 64;
    /// Maximum number of token issuers in one policy.
    pub const MAX_ISSUERS: usize = 8;
    /// Maximum total size of a policy's names, patterns, values and key sets in bytes, including 8
    /// bytes of overhead each. With [`AccessPolicy::MAX_PER_SERVICE`] policies, a service takes
    /// half a megabyte in each of its sidecars.
    pub const MAX_SIZE: usize = 16 * 1024;
    /// Maximum number of policies for one service, including namespace-wide ones, but not those of
    /// the platform tier.
    pub const MAX_PER_SERVICE: usize = 32;

    /// Creates a policy for `service` without token issuers. An enforced policy without rules
    /// denies everyone.
    ///
    /// # Errors
    /// The rules exceed [`AccessPolicy::MAX_SIZE`].
    pub fn new(
        service: AccessTarget,
        mode: AccessMode,
        rules: AccessRuleList,
    ) -> Result<Self, ParseError> {
        let fields = AccessPolicyFields {
            service,
            mode,
            jwt: AccessList::default(),
            rules,
            external_auth: None,
            tier: PolicyTier::Namespace,
            namespaces: None,
        };
        fields.try_into()
    }

    /// Its tier.
    pub fn tier(&self) -> PolicyTier {
        self.0.tier
    }

    /// Whether it applies to `service`.
    pub fn covers(&self, service: &ServiceName) -> bool {
        let selects = |namespaces: &NamespaceSelection| namespaces.selects(service.namespace());
        self.0.service.covers(service) && self.0.namespaces.as_ref().is_none_or(selects)
    }

    /// The services that the policy applies to.
    pub fn service(&self) -> &AccessTarget {
        &self.0.service
    }

    /// The same policy for other services.
    #[must_use]
    pub fn with_service(&self, service: AccessTarget) -> Self {
        Self(AccessPolicyFields { service, ..self.0.clone() })
    }

    /// Whether the policy is enforced or in dry-run mode.
    pub fn mode(&self) -> AccessMode {
        self.0.mode
    }

    /// Whether a rule matches on the caller's cluster, which is not in the caller's certificate.
    pub fn matches_on_cluster(&self) -> bool {
        let callers = self.0.rules.iter().filter_map(|rule| rule.from.as_deref()).flatten();
        callers.into_iter().any(|caller| caller.cluster().is_some())
            || self.cluster_selectors().next().is_some()
    }

    /// Whether a deny rule matches on a [nested](ClaimName::is_nested) claim. Earlier releases
    /// treat such a name literally and would deny no one.
    pub fn denies_by_nested_claims(&self) -> bool {
        self.denied_claims().any(ClaimName::is_nested)
    }

    /// The claims that deny rules match on.
    pub fn denied_claims(&self) -> impl Iterator<Item = &ClaimName> {
        let denying = self.0.rules.iter().filter(|rule| rule.action == AccessAction::Deny);
        denying
            .filter_map(|rule| rule.when.as_ref())
            .flat_map(AccessConditions::claims)
            .map(|(name, _)| name)
    }

    /// The trusted issuers of end-user tokens, without duplicates. Rules see only claims from these
    /// issuers.
    pub fn issuers(&self) -> &[TokenIssuer] {
        &self.0.jwt
    }

    /// The rules, in index order.
    pub fn rules(&self) -> &[AccessRule] {
        &self.0.rules
    }

    /// Its authorization server.
    pub fn external_check(&self) -> Option<&ExternalCheck> {
        self.0.external_auth.as_ref()
    }

    /// Whether it denies what no rule allows.
    pub fn denies_by_default(&self) -> bool {
        self.0.tier == PolicyTier::Namespace
            && (self.0.external_auth.is_none() || !self.0.rules.is_empty())
    }
}

impl TryFrom<AccessPolicyFields> for AccessPolicy {
    type Error = ParseError;

    fn try_from(fields: AccessPolicyFields) -> Result<Self, ParseError> {
        fields.check_tier()?;
        let size = fields.jwt.approx_size()
            + fields.namespaces.approx_size()
            + fields.rules.approx_size()
            + fields.external_auth.approx_size();
        if size > Self::MAX_SIZE {
            let rule = "the rules and key sets of one policy may take at most 16384 bytes in \
                total: split the policy, use wildcards or larger networks, or remove certificates \
                (x5c) from key sets";
            return Err(ParseError::new("access policy", &format!("{size} bytes"), rule));
        }
        if fields.external_auth.as_ref().is_some_and(|check| check.server.forward_body.is_some()) {
            let rule = "only routes can send the body: remove it";
            return Err(ParseError::new("externalAuth.server", "forwardBody", rule));
        }
        let mut seen = BTreeSet::new();
        if let Some(duplicate) = fields.jwt.iter().find(|one| !seen.insert(&one.issuer)) {
            let rule = "it is listed twice: put all its keys in one key set";
            return Err(ParseError::new("issuer", duplicate.issuer.as_str(), rule));
        }
        Ok(Self(fields))
    }
}

/// Bytes counted for each item in addition to its text.
const OVERHEAD: usize = 8;

/// The approximate size of a part of a policy, in bytes.
trait ApproxSize {
    fn approx_size(&self) -> usize;
}

impl<T: ApproxSize, const MIN: usize, const MAX: usize> ApproxSize for AccessList<T, MIN, MAX> {
    fn approx_size(&self) -> usize {
        self.iter().map(ApproxSize::approx_size).sum()
    }
}

impl<T: ApproxSize> ApproxSize for Option<T> {
    fn approx_size(&self) -> usize {
        self.as_ref().map_or(0, ApproxSize::approx_size)
    }
}

impl ApproxSize for AccessRule {
    fn approx_size(&self) -> usize {
        OVERHEAD + self.from.approx_size() + self.to.approx_size() + self.when.approx_size()
    }
}

impl ApproxSize for NamespaceSelection {
    fn approx_size(&self) -> usize {
        self.include.approx_size() + self.exclude.approx_size()
    }
}

/// Returns `text` if it is `valid`, or else a [`ParseError`] for `what`.
fn checked_text(
    what: &'static str,
    text: &str,
    rule: &'static str,
    valid: bool,
) -> Result<Box<str>, ParseError> {
    if valid { Ok(text.into()) } else { Err(ParseError::new(what, text, rule)) }
}

/// Implements `ApproxSize` for the parts that are written as text.
macro_rules! text_size {
    ($($name:ident),*) => {$(
        impl ApproxSize for $name {
            fn approx_size(&self) -> usize {
                OVERHEAD + self.to_string().len()
            }
        }
    )*};
}

text_size!(SpiffePattern, DomainPattern, NamePattern, AccountPattern);
text_size!(AccessHostPattern, MethodName, PathPattern, GrpcPattern);
text_size!(ClaimName, AccessHeaderName, ValuePattern, TokenParty, IssuerKeys);

#[cfg(test)]
mod tests;
