//! Finds access rules that give an ingress more access than the pods that it replaces.

use crate::finding::ObjectFindings;
use crate::inventory::InventoryPods;
use crate::object::ManifestObject;
use serde_json::Value;

/// The identities with which outside requests reach the backends of one Gateway.
pub(crate) struct IdentityChange<'a> {
    pub(super) gateway: ManifestObject<'a>,
    /// Empty if they are not in the files.
    pub(super) old_pods: Vec<&'a InventoryPods<'a>>,
}

impl IdentityChange<'_> {
    /// Reports the rules of the converted access policy `spec` that favor the new identity.
    pub(crate) fn check(&self, spec: &Value, findings: &mut ObjectFindings<'_>) {
        let ManifestObject { name, namespace, .. } = self.gateway;
        let account = format!("{name}-causeway");
        for rule in spec["rules"].as_array().into_iter().flatten() {
            let Some(callers) = rule["from"].as_array() else { continue };
            let is_listed = |namespace: &str, account: &str| {
                callers.iter().any(|caller| {
                    matches(&caller["namespace"], namespace)
                        && matches(&caller["serviceAccount"], account)
                })
            };
            let allows = rule["action"] == "allow";
            let favors = |namespace: &str, account: &str| is_listed(namespace, account) == allows;
            // only a pattern for all clients matches the empty name
            let favored_before = match &self.old_pods[..] {
                [] => allows && is_listed("", ""),
                all => all.iter().all(|pods| favors(pods.owner.namespace, pods.account())),
            };
            if favored_before || !favors(namespace, &account) {
                continue;
            }
            let effect = if allows { "allows" } else { "does not deny" };
            let advice = match self.old_pods.is_empty() {
                true => "add the old gateway's Deployment to the files, to compare the two",
                false => "the old gateway had less access: change the rule, or move the Gateway",
            };
            let advice = format!(
                "outside requests through the Gateway {namespace}/{name} get the service account \
                 {namespace}/{account}, which this rule {effect}; {advice}"
            );
            findings.leave_out("spec.rules", callers, advice);
        }
    }
}

/// Whether `name` matches a `pattern` with at most one `*`. A missing pattern matches all names.
fn matches(pattern: &Value, name: &str) -> bool {
    let pattern = pattern.as_str().unwrap_or("*");
    pattern.split_once('*').map_or(pattern == name, |(start, end)| {
        name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end))
    })
}
