//! Warns about cluster selectors that probably do not match what was meant.

use super::{NameChecker, NameKind, warning};
use causeway_api::ApiWarning;
use causeway_api::text::join_limited;
use causeway_model::{AccessAction, AccessPolicy, ClusterSelector};
use causeway_runtime::suggest::did_you_mean;
use serde::Deserialize;
use serde_json::Value;

impl NameChecker {
    /// Warns if the selector `text` matches no cluster, or has a label that no cluster has. After
    /// `!=`, a misspelled label matches too many.
    pub(super) fn check_selector(
        &self,
        path: &str,
        text: &str,
        effect: &str,
    ) -> Option<ApiWarning> {
        let is_used = |text: &str| {
            let selector = text.parse::<ClusterSelector>();
            selector.is_ok_and(|one| self.known.cluster_labels().any(|all| one.matches(all)))
        };
        let selector: ClusterSelector = text.parse().ok()?;
        let unknown = selector.mentioned_labels().find(|label| !is_used(label));
        let closest = unknown.as_ref().and_then(|label| self.closest(NameKind::Selector, label));
        let hint = did_you_mean(closest.as_deref());
        let message = if is_used(text) {
            let label = unknown?;
            format!("no cluster has the label {label:?}{hint}: check the selector {text:?}")
        } else {
            format!("no cluster matches the selector {text:?}{hint}: {effect}")
        };
        Some(warning("name-unknown", path, text, closest, message))
    }

    /// Warns if a policy denies by label, and its services are exported outside the federation.
    pub(super) fn check_denied_outsiders(&self, spec: &Value) -> Option<ApiWarning> {
        let mut has_selector = false;
        let path = "rules[].from[].clusterSelector";
        super::visit_strings(spec, path, "spec", None, &mut |_, _, _| has_selector = true);
        let policy = has_selector.then(|| AccessPolicy::deserialize(spec))?.ok()?;
        let (_, selector) = policy.cluster_selectors().find(|one| one.0 == AccessAction::Deny)?;
        let catalog = self.state.replica.catalog();
        let outsiders: Vec<String> = (catalog.links().map(|link| &link.peer.name))
            .filter(|name| catalog.cluster_labels(name).is_none())
            .filter(|name| catalog.exports_to(name).any(|to| policy.covers(&to.service)))
            .map(ToString::to_string)
            .collect();
        let names = (!outsiders.is_empty()).then(|| join_limited(outsiders.iter(), 5, ", "))?;
        let message = format!(
            "the deny rule for {selector} also applies to linked clusters outside the federation \
             ({names}), whose labels are unknown: to admit them, select labels in allow rules only"
        );
        Some(warning("labels-unknown", "spec.rules", &selector.to_string(), None, message))
    }
}
