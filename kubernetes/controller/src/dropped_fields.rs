//! Finds the fields without a value that an update has lost on its way.
//!
//! `kubectl apply` and Helm 3 update an object with a merge patch, from which the API server
//! removes null fields before any webhook sees them.

use causeway_documents::{UNSET_FIELD_RULE, first_unset_field};
use serde_json::Value;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Why the update from `old` to `new` may allow more than its author has written.
pub(crate) fn check_update(old: &Value, new: &Value) -> Result<(), String> {
    let manifest = |object: &Value| {
        object["metadata"]["annotations"][LAST_APPLIED].as_str()?.parse::<Value>().ok()
    };
    let kind = new["kind"].as_str().unwrap_or_default();
    if let Some(written) = manifest(new).filter(|written| Some(written) != manifest(old).as_ref()) {
        let path = first_unset_field(kind, &written["spec"]);
        return path.map_or(Ok(()), |path| Err(format!("{path}: {UNSET_FIELD_RULE}")));
    }
    let rules = |object: &Value| object["spec"]["rules"].as_array().cloned().unwrap_or_default();
    let before = rules(old);
    let is_opened = |rule: &Value| {
        let is_same_with_callers = |earlier: &Value| {
            let mut earlier = earlier.clone();
            earlier.as_object_mut().and_then(|fields| fields.remove("from")).is_some()
                && earlier == *rule
        };
        (rule["action"] == "allow" || rule["action"] == "pass")
            && !before.contains(rule)
            && before.iter().any(is_same_with_callers)
    };
    rules(new).iter().position(is_opened).map_or(Ok(()), |index| {
        Err(format!(
            "spec.rules[{index}].from: it has become empty or was removed, which would admit \
             every workload: remove the rule, or write `from: [{{ trustDomain: \"*\" }}]`"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn policy(rule: &Value, applied_rule: Option<&Value>) -> Value {
        let applied = applied_rule.map(|rule| json!({ "spec": { "rules": [rule] } }).to_string());
        let metadata = json!({ "annotations": { LAST_APPLIED: applied } });
        json!({ "kind": "AccessPolicy", "metadata": metadata, "spec": { "rules": [rule] } })
    }

    #[test]
    fn a_rule_loses_its_callers_only_if_the_manifest_shows_that_this_is_meant() {
        let closed = json!({ "action": "allow", "from": [{ "namespace": "shop" }] });
        let open = json!({ "action": "allow" });
        let empty = json!({ "action": "allow", "from": null });
        let old = policy(&closed, Some(&closed));
        for (applied, is_valid) in
            [(Some(&open), true), (Some(&empty), false), (Some(&closed), false), (None, false)]
        {
            let checked = check_update(&old, &policy(&open, applied));
            assert_eq!(checked.is_ok(), is_valid, "{applied:?}: {checked:?}");
        }
        let stored_earlier = policy(&open, Some(&empty));
        assert_eq!(check_update(&stored_earlier, &stored_earlier), Ok(()));
        assert_eq!(check_update(&Value::Null, &policy(&open, None)), Ok(()));
    }
}
