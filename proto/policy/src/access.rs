//! Evaluates the access policies of one service.
//!
//! - The platform tier comes first. In each of its policies, the first matching rule denies the
//!   call or passes it on. The rest of this list is about the other policies.
//! - A deny rule overrides all allow rules.
//! - Once an enforced policy targets the service, anything that no rule allows is denied. A service
//!   without one is open to every caller that can reach it.
//! - An unauthenticated caller is only allowed by its network. It could be any workload, so deny
//!   rules about identities apply to it.
//! - So can the caller behind a [shared proxy](Caller::behind_proxy). Only a rule that names the
//!   proxy's service account allows it.
//! - Dry-run policies never change the outcome. [`AccessDecision::dry_run`] is the outcome if they
//!   were enforced too.
//!
//! **Evaluation fails closed.** Rules can match on things that a connection does not reveal, such
//! as a path or a claim. For [`Operation::Opaque`], an allow rule with such conditions never
//! matches, and a deny rule always does, since opaque bytes could contain the denied request.
//! Ambiguous input is treated the same way: a rule for `/admin` does not allow `/ADMIN`, but does
//! deny it, because some applications ignore case.
//!
//! When a request stream opens, [`Operation::Opening`] checks whether any request from this caller
//! could be allowed. Each request is then checked with [`Operation::Request`].

mod claims;
mod external;
mod matching;
mod pending_headers;
mod request;
mod tristate;

pub use claims::{Claims, flatten_claims};
pub use external::ApplicableCheck;
pub use pending_headers::PendingHeaders;
pub use request::{AccessRequest, Operation};

use causeway_model::{
    AccessAction, AccessMode, AccessPolicy, ClusterName, ClusterSelection, Defaults, IpNetwork,
    PathReadings, PolicyName, PolicyTier, ServiceName, SpiffeId, SpiffeRole, TrustDomain,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use tristate::Tristate;

/// The client of a connection. Create it once per connection.
#[derive(Clone, Debug)]
pub struct Caller {
    id: SpiffeId,
    role: SpiffeRole,
    /// Set if it is unauthenticated.
    address: Option<IpAddr>,
    pub(crate) is_own_ingress: bool,
    /// Whether `id` stands for an unknown caller in its cluster.
    is_proxied: bool,
    /// Set if it says that it is an ingress.
    client: Option<IngressClientAddress>,
}

/// The client for which an ingress calls. Any workload can claim one, so it only counts in deny
/// rules, and where a rule names the ingress.
#[derive(Clone, Copy, Debug)]
struct IngressClientAddress {
    ip: IpAddr,
    defaults: Defaults,
}

impl IngressClientAddress {
    /// Whether a deny rule for `network` means it, without naming the ingress. Before 0.3, rules
    /// for private addresses, or for all, were written to keep out pods without a sidecar.
    fn is_denied_by(self, network: IpNetwork) -> bool {
        let is_private = match self.ip {
            // or shared address space (RFC 6598)
            IpAddr::V4(ip) => ip.is_private() || ip.to_bits() >> 22 == 0x191,
            IpAddr::V6(ip) => ip.is_unique_local(),
        };
        network.contains(self.ip)
            && (self.defaults >= Defaults::V0_3 || !is_private && !network.is_everything())
    }
}

impl Caller {
    /// Creates a caller from the verified identity `id`.
    pub fn new(id: SpiffeId) -> Self {
        let role = id.role();
        Self { id, role, address: None, is_own_ingress: false, is_proxied: false, client: None }
    }

    /// This caller as an ingress that serves the client at `ip`.
    #[must_use]
    pub fn for_client(&self, ip: IpAddr, defaults: Defaults) -> Self {
        let client = IngressClientAddress { ip: ip.to_canonical(), defaults };
        Self { client: Some(client), ..self.clone() }
    }

    /// Creates the caller for an ingress in the same process. It may also call services that the
    /// workload does not serve, as far as their access policies allow.
    pub fn own_ingress(id: SpiffeId) -> Self {
        Self { is_own_ingress: true, ..Self::new(id) }
    }

    /// Creates a caller that connects in plaintext from `ip`.
    pub fn unauthenticated(ip: IpAddr) -> Self {
        Self { address: Some(ip), ..Self::new(SpiffeId::unauthenticated(ip)) }
    }

    /// The unknown pod for which this caller calls, if it is one of the chart's proxies. Their
    /// service account is named after the release. A workload that imitates it only loses access.
    pub(crate) fn behind_proxy(&self) -> Option<Self> {
        let SpiffeRole::Workload { account, .. } = &self.role else { return None };
        let release = account.as_str().strip_suffix("-proxy")?;
        release.contains("causeway").then(|| Self { is_proxied: true, ..self.clone() })
    }

    /// Whether it has proved an identity.
    pub fn is_authenticated(&self) -> bool {
        self.address.is_none()
    }

    /// Its identity.
    pub fn id(&self) -> &SpiffeId {
        &self.id
    }

    /// The role encoded in its identity.
    pub fn role(&self) -> &SpiffeRole {
        &self.role
    }
}

/// The cluster of each trust domain.
pub type ClustersByDomain = BTreeMap<TrustDomain, ClusterName>;

/// Identifies a rule in logs and responses. Displayed as `POLICY rule 0 (deny)`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RuleRef {
    /// The policy.
    pub policy: PolicyName,
    /// The rule's index in the policy, from 0.
    pub index: usize,
    /// The rule's action.
    pub action: AccessAction,
}

impl fmt::Display for RuleRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rule {} ({})", self.policy, self.index, self.action)
    }
}

/// An outcome and its cause.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AccessOutcome {
    /// Allowed, because no policy targets the service, apart from platform policies that pass it.
    Open,
    /// Allowed by this rule, and denied by none.
    Allowed(RuleRef),
    /// Denied by this rule.
    Denied(RuleRef),
    /// Denied, because these policies target the service and none of their rules allows it.
    NotAllowed(Vec<PolicyName>),
}

impl AccessOutcome {
    /// Whether the operation is allowed.
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Open | Self::Allowed(_))
    }

    /// The message for callers in other clusters. It names the policy but not the rule.
    pub fn external_message(&self) -> String {
        match self {
            Self::Denied(rule) => format!("denied by access policy {}", rule.policy),
            other => other.to_string(),
        }
    }

    /// The rule that decided, if one did.
    pub fn rule(&self) -> Option<&RuleRef> {
        match self {
            Self::Allowed(rule) | Self::Denied(rule) => Some(rule),
            Self::Open | Self::NotAllowed(_) => None,
        }
    }
}

impl fmt::Display for AccessOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open => f.write_str("allowed: no access policy is enforced for the service"),
            Self::Allowed(rule) => write!(f, "allowed by access policy {rule}"),
            Self::Denied(rule) => write!(f, "denied by access policy {rule}"),
            Self::NotAllowed(policies) => {
                let s = if policies.len() == 1 { "access policy" } else { "the access policies" };
                write!(f, "denied: no rule of {s} {} allows it", format_names(policies))
            }
        }
    }
}

/// Lists the first few of `policies` and counts the rest.
fn format_names(policies: &[PolicyName]) -> String {
    const MAX_SHOWN: usize = 8;
    let mut text =
        policies.iter().take(MAX_SHOWN).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if policies.len() > MAX_SHOWN {
        text.push_str(&format!(" and {} more", policies.len() - MAX_SHOWN));
    }
    text
}

/// The result of evaluating a service's policies for one operation.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessDecision {
    /// The enforced outcome.
    pub outcome: AccessOutcome,
    /// The outcome if dry-run policies were enforced too. `None` if there are none.
    pub dry_run: Option<AccessOutcome>,
}

impl AccessDecision {
    /// Whether the operation is allowed.
    pub fn is_allowed(&self) -> bool {
        self.outcome.is_allowed()
    }

    /// The dry-run outcome, if it would deny an operation that is currently allowed.
    pub fn dry_run_denial(&self) -> Option<&AccessOutcome> {
        self.dry_run.as_ref().filter(|dry_run| self.is_allowed() && !dry_run.is_allowed())
    }
}

/// The policies of one service, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRules {
    policies: Vec<(PolicyName, Arc<AccessPolicy>)>,
    clusters: Arc<ClustersByDomain>,
    /// Sorted by action and selector.
    selections: Vec<ClusterSelection>,
    /// The keys of `clusters`, if there are selections.
    domains: Vec<TrustDomain>,
    reads_paths: bool,
    /// Whether an enforced policy has an authorization server.
    pub(crate) has_check: bool,
}

/// The first matching deny rule and the first matching allow rule so far.
#[derive(Default)]
struct RuleMatches<'a> {
    has_policy: bool,
    platform_denies: Option<(&'a PolicyName, usize)>,
    denies: Option<(&'a PolicyName, usize)>,
    allows: Option<(&'a PolicyName, usize)>,
}

impl AccessRules {
    /// Selects the `policies` that target `service`. If a caller's trust domain is not in
    /// `clusters`, cluster conditions match in deny rules but not in allow rules.
    pub fn for_service<'a>(
        service: &ServiceName,
        policies: impl IntoIterator<Item = (&'a PolicyName, &'a Arc<AccessPolicy>)>,
        clusters: Arc<ClustersByDomain>,
    ) -> Self {
        let own = policies.into_iter().filter(|(_, policy)| policy.covers(service));
        let mut policies: Vec<_> =
            own.map(|(name, policy)| (name.clone(), Arc::clone(policy))).collect();
        policies.sort_by(|(a, _), (b, _)| a.cmp(b));
        // A dry run must have no effect, so it must not trigger path normalization either.
        let enforced = policies.iter().filter(|(_, policy)| policy.mode() == AccessMode::Enforce);
        let has_check = enforced.clone().any(|(_, policy)| policy.external_check().is_some());
        let rules = enforced.flat_map(|(_, policy)| policy.rules());
        let mut operations = rules.filter_map(|rule| rule.to.as_deref()).flatten();
        let reads_paths =
            has_check || operations.any(|to| to.paths().is_some() || to.grpc().is_some());
        Self {
            policies,
            clusters,
            reads_paths,
            has_check,
            selections: Vec::new(),
            domains: Vec::new(),
        }
    }

    /// Sets the clusters that the policies' selectors match. A selector without a selection matches
    /// in deny rules but not in allow rules.
    #[must_use]
    pub fn with_selections(self, mut selections: Vec<ClusterSelection>) -> Self {
        if selections.is_empty() {
            return self;
        }
        selections.sort_by(|a, b| (a.action, &a.selector).cmp(&(b.action, &b.selector)));
        Self { selections, domains: self.clusters.keys().cloned().collect(), ..self }
    }

    /// Whether an enforced rule matches on paths. If not, the original path is always kept, since
    /// applications may depend on it.
    pub fn reads_paths(&self) -> bool {
        self.reads_paths
    }

    /// Whether the enforced policies could treat one of `readings` differently from the normal
    /// form. The request must then be forwarded with [`AccessRequest::path`].
    pub fn distinguishes(&self, readings: &PathReadings) -> bool {
        let policies = self.policies.iter().map(|(_, policy)| policy);
        let enforced = policies.filter(|policy| policy.mode() == AccessMode::Enforce);
        let mut operations = enforced.flat_map(|policy| {
            let rules = policy.rules().iter().filter_map(|rule| rule.to.as_deref());
            let check = policy.external_check().into_iter();
            let lists = check.flat_map(|check| [check.to.as_deref(), check.except.as_deref()]);
            rules.chain(lists.flatten()).flatten()
        });
        self.has_check && readings.has_traversal()
            || operations.any(|operation| matching::distinguishes(operation, readings))
    }

    /// Whether a rule names both an ingress and the addresses of its clients.
    pub fn reads_client_addresses(&self) -> bool {
        let rules = self.policies.iter().flat_map(|(_, policy)| policy.rules());
        let mut callers = rules.filter_map(|rule| rule.from.as_deref()).flatten();
        callers.any(|caller| caller.cidr().is_some() && caller.has_identity())
    }

    /// The policies that have token issuers, including dry-run policies.
    pub fn jwt_policies(&self) -> impl Iterator<Item = (&PolicyName, &AccessPolicy)> {
        let has_issuers =
            |(_, policy): &&(PolicyName, Arc<AccessPolicy>)| !policy.issuers().is_empty();
        self.policies.iter().filter(has_issuers).map(|(name, policy)| (name, &**policy))
    }

    /// Whether a policy is enforced.
    pub fn is_enforced(&self) -> bool {
        self.policies.iter().any(|(_, policy)| policy.mode() == AccessMode::Enforce)
    }

    /// Whether no policy targets the service, not even in dry-run mode.
    pub fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// Decides whether `caller` may perform `operation`.
    pub fn decide(&self, caller: &Caller, operation: &Operation<'_>) -> AccessDecision {
        let mut enforced = RuleMatches::default();
        let mut all = RuleMatches::default();
        let cluster = &matching::CallerCluster {
            name: self.clusters.get(caller.id.trust_domain()),
            position: self.domains.binary_search(caller.id.trust_domain()).ok(),
            selections: &self.selections,
        };
        let mut has_dry_run = false;
        for (name, policy) in &self.policies {
            let is_enforced = policy.mode() == AccessMode::Enforce;
            has_dry_run |= !is_enforced;
            all.has_policy |= policy.denies_by_default();
            enforced.has_policy |= is_enforced && policy.denies_by_default();
            let matching = policy.rules().iter().enumerate().filter(|(_, rule)| {
                let truth = matching::rule(name, rule, (caller, cluster), operation);
                applies(rule.action, truth, operation)
            });
            let tier = policy.tier();
            let counted = if tier == PolicyTier::Platform { 1 } else { usize::MAX };
            for (index, rule) in matching.take(counted) {
                all.add(tier, rule.action, name, index);
                if is_enforced {
                    enforced.add(tier, rule.action, name, index);
                }
            }
        }
        AccessDecision {
            outcome: enforced.outcome(|| self.names(|policy| policy.mode() == AccessMode::Enforce)),
            dry_run: has_dry_run.then(|| all.outcome(|| self.names(|_| true))),
        }
    }

    /// The names of the policies outside the platform tier for which `counts` is true.
    fn names(&self, counts: impl Fn(&AccessPolicy) -> bool) -> Vec<PolicyName> {
        let counted = self
            .policies
            .iter()
            .filter(|(_, policy)| policy.tier() == PolicyTier::Namespace && counts(policy));
        counted.map(|(name, _)| name.clone()).collect()
    }
}

/// Whether a rule applies, given how certain its match is.
fn applies(action: AccessAction, truth: Tristate, operation: &Operation<'_>) -> bool {
    match (action, operation) {
        // A matching request may still arrive on this stream.
        (AccessAction::Allow | AccessAction::Pass, Operation::Opening { .. })
        | (AccessAction::Deny, Operation::Opaque { .. } | Operation::Request { .. }) => {
            truth >= Tristate::Maybe
        }
        (AccessAction::Deny, Operation::Opening { .. })
        | (AccessAction::Allow | AccessAction::Pass, _) => truth == Tristate::Yes,
    }
}

impl<'a> RuleMatches<'a> {
    fn add(
        &mut self,
        tier: PolicyTier,
        action: AccessAction,
        policy: &'a PolicyName,
        index: usize,
    ) {
        let first = match (tier, action) {
            (PolicyTier::Platform, AccessAction::Deny) => &mut self.platform_denies,
            (PolicyTier::Platform, _) | (_, AccessAction::Pass) => return,
            (PolicyTier::Namespace, AccessAction::Allow) => &mut self.allows,
            (PolicyTier::Namespace, AccessAction::Deny) => &mut self.denies,
        };
        first.get_or_insert((policy, index));
    }

    /// The resulting outcome. `policies` lists the evaluated policies.
    fn outcome(&self, policies: impl FnOnce() -> Vec<PolicyName>) -> AccessOutcome {
        let rule = |(policy, index): (&PolicyName, usize), action| RuleRef {
            policy: policy.clone(),
            index,
            action,
        };
        if let Some(first) = self.platform_denies {
            return AccessOutcome::Denied(rule(first, AccessAction::Deny));
        }
        match (self.denies, self.allows) {
            _ if !self.has_policy => AccessOutcome::Open,
            (Some(first), _) => AccessOutcome::Denied(rule(first, AccessAction::Deny)),
            (None, Some(first)) => AccessOutcome::Allowed(rule(first, AccessAction::Allow)),
            (None, None) => AccessOutcome::NotAllowed(policies()),
        }
    }
}
