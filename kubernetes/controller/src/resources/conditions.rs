//! Builds an object's status conditions as its API defines them.

use super::gateway_api::is_parent;
use super::object_status::{CONTROLLER_NAME, ObjectStatus, RouteParentStatus, StatusCondition};
use super::references::UnresolvedRefs;
use super::translate::ObjectRejection;
use crate::kinds::SourceForm;
use causeway_api::ApiWarning;
use serde_json::Value;

/// The result of applying an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObjectOutcome {
    /// Why it was not applied.
    pub(crate) rejection: Option<ObjectRejection>,
    /// Names in it that refer to nothing.
    pub(crate) warnings: Vec<ApiWarning>,
    /// What it is still waiting for.
    pub(crate) pending: Option<String>,
    /// Which calls escape an access policy.
    pub(crate) unenforced: Option<String>,
    /// Conflicts with other clusters' exports of the same service.
    pub(crate) conflicts: Vec<&'static str>,
    /// The references that were left out of a route.
    pub(crate) unresolved: UnresolvedRefs,
}

impl From<ObjectRejection> for ObjectOutcome {
    fn from(rejection: ObjectRejection) -> Self {
        Self { rejection: Some(rejection), ..Self::default() }
    }
}

impl ObjectOutcome {
    /// Whether nothing is left to do or to wait for.
    pub(crate) fn is_settled(&self) -> bool {
        self.rejection.is_none() && self.warnings.is_empty() && self.pending.is_none()
    }
}

/// The new status for `outcome`; `None` if the current status `before` is up to date.
pub(super) fn status(
    form: SourceForm,
    spec: &Value,
    before: &ObjectStatus,
    outcome: &ObjectOutcome,
    generation: Option<i64>,
    now: &str,
) -> Option<ObjectStatus> {
    if form != SourceForm::GatewayRoute {
        let wanted = conditions(form, outcome);
        let conditions = Some(merged(before.conditions.clone(), wanted, generation, now));
        return (conditions != before.conditions)
            .then_some(ObjectStatus { conditions, parents: None });
    }
    let refs =
        spec["parentRefs"].as_array().into_iter().flatten().filter(|parent| is_parent(parent));
    let wanted = refs.enumerate().map(|(at, parent)| (parent, conditions_at_parent(outcome, at)));
    route_status(CONTROLLER_NAME, before, wanted, generation, now)
}

/// Whether a Gateway API route has or had a service as a parent.
pub(super) fn concerns_mesh(route: &Value) -> bool {
    let list = |path| route.pointer(path).and_then(Value::as_array).into_iter().flatten();
    list("/spec/parentRefs").any(is_parent)
        || list("/status/parents").any(|entry| entry["controllerName"] == CONTROLLER_NAME)
}

/// Like [`status`], for a route. Each `controller` writes its own entry for each parent.
pub(crate) fn route_status<'a>(
    controller: &str,
    before: &ObjectStatus,
    wanted: impl Iterator<Item = (&'a Value, Vec<StatusCondition>)>,
    generation: Option<i64>,
    now: &str,
) -> Option<ObjectStatus> {
    let known = before.parents.iter().flatten().cloned();
    let (own, others): (Vec<_>, Vec<_>) =
        known.partition(|parent| parent.controller_name == controller);
    let entry = |(parent, wanted): (&Value, _)| {
        let known = own.iter().find(|known| known.parent_ref == *parent);
        let known = known.cloned().unwrap_or_default();
        RouteParentStatus {
            parent_ref: parent.clone(),
            controller_name: controller.to_owned(),
            conditions: Some(merged(known.conditions, wanted, generation, now)),
            unknown: known.unknown,
        }
    };
    let wanted: Vec<_> = wanted.map(entry).collect();
    // The order does not count, because other controllers may sort the entries.
    let is_current = wanted.len() == own.len() && wanted.iter().all(|entry| own.contains(entry));
    (!is_current)
        .then(|| ObjectStatus { conditions: None, parents: Some([others, wanted].concat()) })
}

fn conditions(form: SourceForm, outcome: &ObjectOutcome) -> Vec<StatusCondition> {
    let rejection = outcome.rejection.as_ref();
    let warning = outcome.warnings.first();
    let accepted = |name| match rejection {
        Some(rejection) => StatusCondition::unmet(name, &rejection.reason, &rejection.message),
        None => StatusCondition::met(name, name),
    };
    let resolved = || match (&outcome.unresolved.backend, warning) {
        (Some(problem), _) => {
            StatusCondition::unmet("ResolvedRefs", &problem.reason, &problem.message)
        }
        (None, Some(warning)) => {
            StatusCondition::unmet("ResolvedRefs", &warning.reason, &warning.message)
        }
        (None, None) => StatusCondition::met("ResolvedRefs", "ResolvedRefs"),
    };
    match form {
        SourceForm::Document => {
            let programmed = match (rejection, &outcome.pending, &outcome.unenforced) {
                (Some(_), ..) => {
                    StatusCondition::unmet("Programmed", "Invalid", "see the condition Accepted")
                }
                (_, Some(pending), _) => StatusCondition::unmet("Programmed", "Pending", pending),
                (.., Some(why)) => StatusCondition::unmet("Programmed", "NotEnforced", why),
                (None, None, None) => StatusCondition::met("Programmed", "Programmed"),
            };
            vec![accepted("Accepted"), programmed, resolved()]
        }
        SourceForm::ServiceExport => {
            let ready = match (rejection, &outcome.pending, warning) {
                (Some(_), ..) => StatusCondition::unmet("Ready", "Failed", ""),
                (None, Some(pending), _) => StatusCondition::unmet("Ready", "Pending", pending),
                (None, None, Some(warning)) => {
                    StatusCondition::unmet("Ready", "Pending", &warning.message)
                }
                (None, None, None) => StatusCondition::met("Ready", "Exported"),
            };
            let conflict = match outcome.conflicts.as_slice() {
                [] => StatusCondition::unmet("Conflict", "NoConflicts", ""),
                all => StatusCondition {
                    message: "clusters export this service differently: the oldest export takes \
                        precedence"
                        .to_owned(),
                    ..StatusCondition::met("Conflict", &all.join(","))
                },
            };
            vec![accepted("Valid"), ready, conflict]
        }
        SourceForm::Service | SourceForm::GatewayRoute => Vec::new(),
    }
}

/// The conditions of a Gateway API route for one parent, given its index among the Service parents.
fn conditions_at_parent(outcome: &ObjectOutcome, index: usize) -> Vec<StatusCondition> {
    // The registry numbers only the parents that it was given.
    let left_out = &outcome.unresolved.parents;
    let own = format!("spec.parentRefs[{}].", index - left_out.range(..index).count());
    let unknown = outcome.warnings.iter().find(|warning| warning.path.starts_with(&own));
    let unknown = left_out.get(&index).or(unknown.map(|warning| &warning.message));
    let backend =
        outcome.warnings.iter().find(|warning| !warning.path.starts_with("spec.parentRefs["));
    let accepted = match (&outcome.rejection, unknown) {
        (Some(rejection), _) => {
            StatusCondition::unmet("Accepted", "UnsupportedValue", &rejection.message)
        }
        (None, Some(message)) => StatusCondition::unmet("Accepted", "NoMatchingParent", message),
        (None, None) => StatusCondition::met("Accepted", "Accepted"),
    };
    let resolved = match (&outcome.unresolved.backend, backend) {
        (Some(problem), _) => {
            StatusCondition::unmet("ResolvedRefs", &problem.reason, &problem.message)
        }
        (None, Some(warning)) => {
            StatusCondition::unmet("ResolvedRefs", "BackendNotFound", &warning.message)
        }
        (None, None) => StatusCondition::met("ResolvedRefs", "ResolvedRefs"),
    };
    vec![accepted, resolved]
}

/// Merges `wanted` into the `known` conditions.
pub(crate) fn merged(
    known: Option<Vec<StatusCondition>>,
    wanted: Vec<StatusCondition>,
    generation: Option<i64>,
    now: &str,
) -> Vec<StatusCondition> {
    let mut merged = known.unwrap_or_default();
    for mut condition in wanted {
        let before = merged.iter_mut().find(|known| known.name == condition.name);
        let unchanged = before.as_ref().filter(|before| before.status == condition.status);
        let since = unchanged.and_then(|before| before.last_transition_time.as_deref());
        condition.last_transition_time = Some(since.unwrap_or(now).to_owned());
        condition.observed_generation = generation;
        match before {
            Some(before) => *before = condition,
            None => merged.push(condition),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// [`super::status`] in the form that the API server stores.
    fn status(
        form: SourceForm,
        spec: &Value,
        before: &Value,
        outcome: &ObjectOutcome,
        generation: Option<i64>,
        now: &str,
    ) -> Option<Value> {
        let before: Option<_> = serde_json::from_value(before.clone()).unwrap();
        super::status(form, spec, &before.unwrap_or_default(), outcome, generation, now)
            .map(|status| json!(status))
    }

    fn find<'a>(status: &'a Value, name: &str) -> &'a Value {
        status["conditions"]
            .as_array()
            .unwrap()
            .iter()
            .find(|condition| condition["type"] == name)
            .unwrap()
    }

    #[test]
    fn a_status_is_written_once_and_keeps_transition_times() {
        let spec = json!({});
        let good = ObjectOutcome::default();
        let first =
            status(SourceForm::Document, &spec, &Value::Null, &good, Some(1), "monday").unwrap();
        assert_eq!(find(&first, "Accepted")["status"], "True");
        assert_eq!(status(SourceForm::Document, &spec, &first, &good, Some(1), "tuesday"), None);
        let rejection = Some(ObjectRejection::new("name-unknown", "no".to_owned()));
        let bad = ObjectOutcome { rejection, ..ObjectOutcome::default() };
        let second = status(SourceForm::Document, &spec, &first, &bad, Some(2), "tuesday").unwrap();
        let accepted = find(&second, "Accepted");
        assert_eq!(
            (&accepted["status"], &accepted["reason"], &accepted["lastTransitionTime"]),
            (&json!("False"), &json!("NameUnknown"), &json!("tuesday"))
        );
        let resolved = find(&second, "ResolvedRefs");
        assert_eq!(
            (&resolved["lastTransitionTime"], &resolved["observedGeneration"]),
            (&json!("monday"), &json!(2))
        );
    }

    #[test]
    fn route_status_keeps_the_entries_of_other_controllers() {
        let service = json!({ "group": "", "kind": "Service", "name": "orders" });
        let gateway =
            json!({ "group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "public" });
        let spec = json!({ "parentRefs": [gateway, service] });
        let other = json!({
            "parentRef": gateway, "controllerName": "example.com/other", "conditions": [],
            "laterField": 1
        });
        let before = json!({ "parents": [other] });
        let first = status(
            SourceForm::GatewayRoute,
            &spec,
            &before,
            &ObjectOutcome::default(),
            Some(1),
            "monday",
        )
        .unwrap();
        assert_eq!((&first["parents"][0], &first["parents"][1]["parentRef"]), (&other, &service));
        assert_eq!(
            status(
                SourceForm::GatewayRoute,
                &spec,
                &first,
                &ObjectOutcome::default(),
                Some(1),
                "tuesday"
            ),
            None
        );
        // Each parent gets only its own warnings.
        let missing = json!({ "group": "", "kind": "Service", "name": "ordres" });
        let both = json!({ "parentRefs": [service, gateway, missing] });
        let warning = |path: &str| ApiWarning {
            reason: "name-unknown".to_owned(),
            path: path.to_owned(),
            name: String::new(),
            closest: None,
            message: path.to_owned(),
        };
        let warnings =
            vec![warning("spec.parentRefs[1].name"), warning("spec.rules[0].backendRefs[0].name")];
        let outcome = ObjectOutcome { warnings, ..ObjectOutcome::default() };
        let reported =
            status(SourceForm::GatewayRoute, &both, &Value::Null, &outcome, Some(1), "monday")
                .unwrap();
        let reasons = |at: usize| {
            ["Accepted", "ResolvedRefs"]
                .map(|name| find(&reported["parents"][at], name)["reason"].clone())
        };
        assert_eq!(reasons(0), ["Accepted", "BackendNotFound"]);
        assert_eq!(reasons(1), ["NoMatchingParent", "BackendNotFound"]);
        // The same warnings, with the first of three parents omitted from the document.
        let mut outcome = outcome;
        outcome.unresolved.parents.insert(0, "no such port".to_owned());
        let three = json!({ "parentRefs": [service, service, missing] });
        let reported =
            status(SourceForm::GatewayRoute, &three, &Value::Null, &outcome, None, "").unwrap();
        let messages =
            [0, 1, 2].map(|at| find(&reported["parents"][at], "Accepted")["message"].clone());
        assert_eq!(messages, ["no such port", "", "spec.parentRefs[1].name"]);
        // A removed parent loses its status.
        let spec = json!({ "parentRefs": [gateway] });
        let last = status(
            SourceForm::GatewayRoute,
            &spec,
            &first,
            &ObjectOutcome::default(),
            Some(2),
            "tuesday",
        )
        .unwrap();
        assert_eq!(last, before);
    }
}
