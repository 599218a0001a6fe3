//! The cluster selectors of access policies, as a gateway resolves them for sidecars.

use super::{
    AccessAction, AccessPolicy, AccessPolicyFields, AccessRule, ApproxSize, CallerMatch, OVERHEAD,
};
use crate::{ClusterName, ClusterSelector, ParseError, PolicyTier};
use serde::{Deserialize, Serialize};

/// Enough for one bit per linked cluster.
const MAX_BITMAP_BYTES: usize = 128;
/// A valid pattern that matches no valid cluster name.
const NO_CLUSTER: &str = "-";

/// The clusters that a selector matches in rules with one action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSelection {
    /// The action.
    pub action: AccessAction,
    /// The selector.
    pub selector: ClusterSelector,
    /// One bit per known cluster, in the order of their trust domains.
    bitmap: Vec<u8>,
}

impl ClusterSelection {
    /// `matches` has one item per known cluster, in the order of their trust domains.
    pub fn new(action: AccessAction, selector: ClusterSelector, matches: &[bool]) -> Self {
        let byte = |bits: &[bool]| bits.iter().rfold(0, |byte, bit| (byte << 1) | u8::from(*bit));
        Self { action, selector, bitmap: matches.chunks(8).map(byte).collect() }
    }

    /// Whether the cluster at `position` matches, if that is known.
    pub fn contains(&self, position: usize) -> Option<bool> {
        self.bitmap.get(position / 8).map(|byte| (byte >> (position % 8)) & 1 == 1)
    }
}

/// Includes its [`ClusterSelection`], so that policies fit a message with any number of clusters.
impl ApproxSize for ClusterSelector {
    fn approx_size(&self) -> usize {
        2 * (OVERHEAD + self.to_string().len()) + MAX_BITMAP_BYTES
    }
}

impl AccessPolicy {
    /// The cluster selectors, each with the action of its rule.
    pub fn cluster_selectors(&self) -> impl Iterator<Item = (AccessAction, &ClusterSelector)> {
        self.rules().iter().flat_map(|rule| {
            let callers = rule.from.as_deref().unwrap_or_default().iter();
            callers.filter_map(|caller| Some((rule.action, caller.cluster_selector()?)))
        })
    }

    /// A policy with the same `service` and mode that denies every call, for earlier releases.
    #[must_use]
    pub fn denying_all(&self) -> Self {
        let deny = AccessRule { action: AccessAction::Deny, from: None, to: None, when: None };
        let rules = vec![deny].try_into().unwrap_or_default();
        Self(AccessPolicyFields {
            rules,
            external_auth: None,
            tier: PolicyTier::Namespace,
            namespaces: None,
            ..self.0.clone()
        })
    }

    /// The same policy with the names of the `selected` clusters in place of each selector.
    ///
    /// # Errors
    /// The names exceed the limits of a rule or policy.
    pub fn with_cluster_names<'a>(
        &self,
        selected: impl Fn(AccessAction, &ClusterSelector) -> Vec<&'a ClusterName>,
    ) -> Result<Self, ParseError> {
        let mut rules = self.rules().to_vec();
        for rule in &mut rules {
            let Some(from) = &mut rule.from else { continue };
            let mut callers: Vec<CallerMatch> = Vec::new();
            for caller in from.iter() {
                let Some(selector) = caller.cluster_selector() else {
                    callers.push(caller.clone());
                    continue;
                };
                let names = selected(rule.action, selector).into_iter().map(ClusterName::as_str);
                let mut names: Vec<&str> = names.collect();
                names.retain(|name| caller.cluster().is_none_or(|pattern| pattern.matches(name)));
                // The caller stays, because a deny rule also applies to unknown clusters.
                if names.is_empty() {
                    names.push(NO_CLUSTER);
                }
                for name in names {
                    callers.push(caller.in_cluster(name.parse()?));
                }
            }
            *from = callers.try_into()?;
        }
        AccessPolicyFields { rules: rules.try_into()?, ..self.0.clone() }.try_into()
    }
}
