//! Access policies, compiled for one service and decided.
//!
//! - A rule that denies wins over every rule that allows.
//! - Once an enforced policy names the service, what no rule allows is refused. A service without
//!   one is open to all that may reach it.
//! - Policies in dry-run mode never change the outcome; [`AccessDecision::dry_run`] says what it
//!   would be if they were enforced, too.
//!
//! **What is not known decides against the caller.** A rule asks for more than a connection tells:
//! the path of a request, a claim of its end user. Where no request is known
//! ([`Operation::Opaque`]), a rule that allows only some requests allows nothing, and one that
//! denies some requests denies everything that it could be about: they cannot be ruled out in bytes
//! that nobody reads. The same holds for what applications read in different ways: `/ADMIN` is not
//! `/admin`, so that a rule for `/admin` does not allow it; but some applications take one for the
//! other, so that such a rule denies it.
//!
//! When a stream for requests opens, [`Operation::Opening`] asks whether any request of this caller
//! could be allowed. Each request is then asked about on its own, with [`Operation::Request`].

mod claims;
mod matching;
mod request;
mod tristate;

pub use claims::{Claims, flatten_claims};
pub use request::{AccessRequest, Operation};

use causeway_model::{
    AccessAction, AccessMode, AccessPolicy, ClusterName, PolicyName, ServiceName, SpiffeId, SpiffeRole,
    TrustDomain,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use tristate::Tristate;

/// Who calls, by the certificate of the connection. Make it once for each connection.
#[derive(Clone, Debug)]
pub struct Caller {
    id: SpiffeId,
    role: SpiffeRole,
}

impl Caller {
    /// The caller with the proved identity `id`.
    pub fn new(id: SpiffeId) -> Self {
        let role = id.role();
        Self { id, role }
    }

    /// Its identity.
    pub fn id(&self) -> &SpiffeId {
        &self.id
    }

    /// What its identity says that it is.
    pub fn role(&self) -> &SpiffeRole {
        &self.role
    }
}

/// The cluster of each trust domain.
pub type ClustersByDomain = BTreeMap<TrustDomain, ClusterName>;

/// A rule of a policy, for logs and answers: shown as `POLICY rule 0 (deny)`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RuleRef {
    /// The policy.
    pub policy: PolicyName,
    /// Its place among the policy's rules, counted from 0.
    pub index: usize,
    /// What it does.
    pub action: AccessAction,
}

impl fmt::Display for RuleRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rule {} ({})", self.policy, self.index, self.action)
    }
}

/// An outcome and what decided it.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AccessOutcome {
    /// No policy names the service: everybody may.
    Open,
    /// This rule allows it, and none denies.
    Allowed(RuleRef),
    /// This rule denies it.
    Denied(RuleRef),
    /// These policies name the service, and no rule of theirs allows it.
    NotAllowed(Vec<PolicyName>),
}

impl AccessOutcome {
    /// Whether the caller may.
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Open | Self::Allowed(_))
    }

    /// What callers of other clusters are told: the policy, but not what is in it.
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

/// The first few of `policies`, and how many more there are.
fn format_names(policies: &[PolicyName]) -> String {
    const MAX_SHOWN: usize = 8;
    let mut text = policies.iter().take(MAX_SHOWN).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if policies.len() > MAX_SHOWN {
        text.push_str(&format!(" and {} more", policies.len() - MAX_SHOWN));
    }
    text
}

/// What the policies of a service say to one operation of one caller.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessDecision {
    /// What holds.
    pub outcome: AccessOutcome,
    /// What would hold if the policies in dry-run mode were enforced, too; nothing when there is none.
    pub dry_run: Option<AccessOutcome>,
}

impl AccessDecision {
    /// Whether the caller may.
    pub fn is_allowed(&self) -> bool {
        self.outcome.is_allowed()
    }

    /// How a dry run ends that would refuse what is allowed.
    pub fn dry_run_denial(&self) -> Option<&AccessOutcome> {
        self.dry_run.as_ref().filter(|dry_run| self.is_allowed() && !dry_run.is_allowed())
    }
}

/// The policies of one service, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRules {
    policies: Vec<(PolicyName, Arc<AccessPolicy>)>,
    clusters: Arc<ClustersByDomain>,
    reads_paths: bool,
}

/// What the rules of some policies have said so far: the first that denies, and the first that allows.
#[derive(Default)]
struct RuleMatches<'a> {
    has_policy: bool,
    denies: Option<(&'a PolicyName, usize)>,
    allows: Option<(&'a PolicyName, usize)>,
}

impl AccessRules {
    /// Those of `policies` that are for `service`. Callers of a trust domain that `clusters` does not have are of an unknown cluster:
    /// rules that ask for it do not allow them, and deny them.
    pub fn for_service<'a>(
        service: &ServiceName,
        policies: impl IntoIterator<Item = (&'a PolicyName, &'a Arc<AccessPolicy>)>,
        clusters: Arc<ClustersByDomain>,
    ) -> Self {
        let own = policies.into_iter().filter(|(_, policy)| policy.service().covers(service));
        let mut policies: Vec<_> = own.map(|(name, policy)| (name.clone(), Arc::clone(policy))).collect();
        policies.sort_by(|(a, _), (b, _)| a.cmp(b));
        // a dry run changes nothing, so it does not change paths either
        let enforced = policies.iter().filter(|(_, policy)| policy.mode() == AccessMode::Enforce);
        let rules = enforced.flat_map(|(_, policy)| policy.rules());
        let mut operations = rules.filter_map(|rule| rule.to.as_deref()).flatten();
        let reads_paths = operations.any(|to| to.paths().is_some() || to.grpc().is_some());
        Self { policies, clusters, reads_paths }
    }

    /// Whether a rule that is enforced names paths. Requests are then to be forwarded with [`Request::path`]; else with what the caller
    /// wrote, for applications may need it letter by letter.
    pub fn reads_paths(&self) -> bool {
        self.reads_paths
    }

    /// The policies that believe issuers of tokens, those in dry-run mode included.
    pub fn jwt_policies(&self) -> impl Iterator<Item = (&PolicyName, &AccessPolicy)> {
        let has_issuers = |(_, policy): &&(PolicyName, Arc<AccessPolicy>)| !policy.issuers().is_empty();
        self.policies.iter().filter(has_issuers).map(|(name, policy)| (name, &**policy))
    }

    /// Whether no policy is for the service, not even in dry-run mode.
    pub fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// May `caller` do `operation`?
    pub fn decide(&self, caller: &Caller, operation: &Operation<'_>) -> AccessDecision {
        let (mut enforced, mut all) = (RuleMatches::default(), RuleMatches::default());
        let cluster = self.clusters.get(caller.id.trust_domain());
        let mut has_dry_run = false;
        for (name, policy) in &self.policies {
            let is_enforced = policy.mode() == AccessMode::Enforce;
            has_dry_run |= !is_enforced;
            all.has_policy = true;
            enforced.has_policy |= is_enforced;
            for (index, rule) in policy.rules().iter().enumerate() {
                if !applies(
                    rule.action,
                    matching::rule((name, rule), (caller, cluster), operation),
                    operation,
                ) {
                    continue;
                }
                all.add(rule.action, name, index);
                if is_enforced {
                    enforced.add(rule.action, name, index);
                }
            }
        }
        AccessDecision {
            outcome: enforced.outcome(|| self.names(|policy| policy.mode() == AccessMode::Enforce)),
            dry_run: has_dry_run.then(|| all.outcome(|| self.names(|_| true))),
        }
    }

    /// The names of the policies that `counts` is true for.
    fn names(&self, counts: impl Fn(&AccessPolicy) -> bool) -> Vec<PolicyName> {
        let counted = self.policies.iter().filter(|(_, policy)| counts(policy));
        counted.map(|(name, _)| name.clone()).collect()
    }
}

/// Whether a rule counts that matches as far as `truth` says.
fn applies(action: AccessAction, truth: Tristate, operation: &Operation<'_>) -> bool {
    match (action, operation) {
        // what the rule is about may still come
        (AccessAction::Allow, Operation::Opening { .. })
        | (AccessAction::Deny, Operation::Opaque { .. } | Operation::Request { .. }) => {
            truth >= Tristate::Maybe
        }
        (AccessAction::Deny, Operation::Opening { .. }) | (AccessAction::Allow, _) => truth == Tristate::Yes,
    }
}

impl<'a> RuleMatches<'a> {
    fn add(&mut self, action: AccessAction, policy: &'a PolicyName, index: usize) {
        let first = match action {
            AccessAction::Allow => &mut self.allows,
            AccessAction::Deny => &mut self.denies,
        };
        first.get_or_insert((policy, index));
    }

    /// What follows; `policies` are those that were asked.
    fn outcome(&self, policies: impl FnOnce() -> Vec<PolicyName>) -> AccessOutcome {
        let rule =
            |(policy, index): (&PolicyName, usize), action| RuleRef { policy: policy.clone(), index, action };
        match (self.denies, self.allows) {
            _ if !self.has_policy => AccessOutcome::Open,
            (Some(first), _) => AccessOutcome::Denied(rule(first, AccessAction::Deny)),
            (None, Some(first)) => AccessOutcome::Allowed(rule(first, AccessAction::Allow)),
            (None, None) => AccessOutcome::NotAllowed(policies()),
        }
    }
}
