//! What the status of an object says, in the terms of its API.

use super::gateway_api::is_parent;
use super::references::UnresolvedRefs;
use super::sources::Form;
use super::translate::Rejection;
use causeway_gateway::admin::api::Warning;
use serde_json::{Value, json};

/// By which name routes of the Gateway API know this controller.
const CONTROLLER: &str = "causeway.mesh/controller";

/// What has become of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// Why the registry does not have it.
    pub(crate) rejection: Option<Rejection>,
    /// Names in it that nothing has.
    pub(crate) warnings: Vec<Warning>,
    /// What it still waits for.
    pub(crate) pending: Option<String>,
    /// In what other clusters export the same service differently.
    pub(crate) conflicts: Vec<&'static str>,
    /// The references that were left out of a route.
    pub(crate) unresolved: UnresolvedRefs,
}

impl Outcome {
    /// Whether nothing is left to do or to wait for.
    pub(crate) fn is_settled(&self) -> bool {
        self.rejection.is_none() && self.warnings.is_empty() && self.pending.is_none()
    }
}

/// A condition of a status.
struct Condition {
    name: &'static str,
    is_true: bool,
    reason: String,
    message: String,
}

impl Condition {
    fn yes(name: &'static str, reason: &str) -> Self {
        Self { name, is_true: true, reason: reason.to_owned(), message: String::new() }
    }

    fn no(name: &'static str, reason: &str, message: &str) -> Self {
        Self { name, is_true: false, reason: camel(reason), message: message.to_owned() }
    }
}

/// A reason as conditions write it: `name-unknown` is `NameUnknown`.
fn camel(reason: &str) -> String {
    let mut camel = String::new();
    for word in reason.split('-') {
        let mut letters = word.chars();
        camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel.push_str(letters.as_str());
    }
    camel
}

/// The status of an object with `before`, once it says `outcome`; nothing if it does already. `spec` is
/// the object's.
pub(crate) fn status(
    form: Form,
    spec: &Value,
    before: &Value,
    outcome: &Outcome,
    generation: Option<i64>,
    now: &str,
) -> Option<Value> {
    if form != Form::GatewayRoute {
        let merged = merged(&before["conditions"], &conditions(form, outcome), generation, now);
        return merged.map(|conditions| json!({ "conditions": conditions }));
    }
    // each parent has a status of its own from everybody who is concerned
    let known = before["parents"].as_array().cloned().unwrap_or_default();
    let (own, mut parents): (Vec<Value>, Vec<Value>) =
        known.into_iter().partition(|parent| parent["controllerName"] == CONTROLLER);
    let mut is_new = false;
    let refs = spec["parentRefs"].as_array().into_iter().flatten().filter(|parent| is_parent(parent));
    let mut count = 0;
    for parent in refs {
        let wanted = conditions_at_parent(outcome, count);
        count += 1;
        let known = own.iter().find(|known| known["parentRef"] == *parent);
        let conditions = known.map_or(&Value::Null, |known| &known["conditions"]);
        let conditions = match merged(conditions, &wanted, generation, now) {
            Some(conditions) => {
                is_new = true;
                conditions
            }
            None => conditions.clone(),
        };
        parents.push(json!({ "parentRef": parent, "controllerName": CONTROLLER, "conditions": conditions }));
    }
    (is_new || count != own.len()).then(|| json!({ "parents": parents }))
}

fn conditions(form: Form, outcome: &Outcome) -> Vec<Condition> {
    let (rejection, warning) = (outcome.rejection.as_ref(), outcome.warnings.first());
    let refused = |name, reason: Option<&str>| {
        let refusal = |rejection: &Rejection| {
            Condition::no(name, reason.unwrap_or(&rejection.reason), &rejection.message)
        };
        rejection.map(refusal)
    };
    let resolved = || match (&outcome.unresolved.backend, warning) {
        (Some(problem), _) => Condition::no("ResolvedRefs", &problem.reason, &problem.message),
        (None, Some(warning)) => Condition::no("ResolvedRefs", &warning.reason, &warning.message),
        (None, None) => Condition::yes("ResolvedRefs", "ResolvedRefs"),
    };
    match form {
        Form::Document => {
            let accepted =
                refused("Accepted", None).unwrap_or_else(|| Condition::yes("Accepted", "Accepted"));
            let programmed = match (rejection, &outcome.pending) {
                (Some(_), _) => {
                    Condition::no("Programmed", "Invalid", "what was accepted last stays in effect")
                }
                (None, Some(pending)) => Condition::no("Programmed", "Pending", pending),
                (None, None) => Condition::yes("Programmed", "Programmed"),
            };
            vec![accepted, programmed, resolved()]
        }
        Form::ServiceExport => {
            let valid = refused("Valid", None).unwrap_or_else(|| Condition::yes("Valid", "Valid"));
            let ready = match (rejection, &outcome.pending, warning) {
                (Some(_), ..) => Condition::no("Ready", "Failed", ""),
                (None, Some(pending), _) => Condition::no("Ready", "Pending", pending),
                (None, None, Some(warning)) => Condition::no("Ready", "Pending", &warning.message),
                (None, None, None) => Condition::yes("Ready", "Exported"),
            };
            let conflict = match outcome.conflicts.as_slice() {
                [] => Condition::no("Conflict", "NoConflicts", ""),
                all => Condition {
                    message: "clusters export this service differently: the first export counts".to_owned(),
                    ..Condition::yes("Conflict", &all.join(","))
                },
            };
            vec![valid, ready, conflict]
        }
        Form::Service | Form::GatewayRoute => Vec::new(),
    }
}

/// What is said of a route of the Gateway API at one of its parents, by its place among those that are Services.
fn conditions_at_parent(outcome: &Outcome, place: usize) -> Vec<Condition> {
    // The registry numbers only the parents that it was given.
    let left_out = &outcome.unresolved.parents;
    let own = format!("spec.parentRefs[{}].", place - left_out.range(..place).count());
    let unknown = outcome.warnings.iter().find(|warning| warning.path.starts_with(&own));
    let unknown = left_out.get(&place).or(unknown.map(|warning| &warning.message));
    let backend = outcome.warnings.iter().find(|warning| !warning.path.starts_with("spec.parentRefs["));
    let accepted = match (&outcome.rejection, unknown) {
        (Some(rejection), _) => Condition::no("Accepted", "UnsupportedValue", &rejection.message),
        (None, Some(message)) => Condition::no("Accepted", "NoMatchingParent", message),
        (None, None) => Condition::yes("Accepted", "Accepted"),
    };
    let resolved = match (&outcome.unresolved.backend, backend) {
        (Some(problem), _) => Condition::no("ResolvedRefs", &problem.reason, &problem.message),
        (None, Some(warning)) => Condition::no("ResolvedRefs", "BackendNotFound", &warning.message),
        (None, None) => Condition::yes("ResolvedRefs", "ResolvedRefs"),
    };
    vec![accepted, resolved]
}

/// `known` conditions with those that are `wanted`; nothing if they are there already.
fn merged(known: &Value, wanted: &[Condition], generation: Option<i64>, now: &str) -> Option<Value> {
    let known = known.as_array().map_or(&[][..], Vec::as_slice);
    let mut merged: Vec<Value> = known
        .iter()
        .filter(|known| wanted.iter().all(|wanted| known["type"] != wanted.name))
        .cloned()
        .collect();
    let mut is_new = false;
    for Condition { name, is_true, reason, message } in wanted {
        let status = if *is_true { "True" } else { "False" };
        let before = known.iter().find(|known| known["type"] == *name);
        let since = before.filter(|before| before["status"] == status);
        let since = since.and_then(|before| before["lastTransitionTime"].as_str()).unwrap_or(now);
        let condition = json!({
            "type": name, "status": status, "reason": reason, "message": message, "lastTransitionTime": since,
            "observedGeneration": generation,
        });
        is_new |= before != Some(&condition);
        merged.push(condition);
    }
    is_new.then(|| merged.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find<'a>(status: &'a Value, name: &str) -> &'a Value {
        status["conditions"].as_array().unwrap().iter().find(|condition| condition["type"] == name).unwrap()
    }

    #[test]
    fn a_status_is_written_once_and_keeps_when_something_became_so() {
        let spec = json!({});
        let good = Outcome::default();
        let first = status(Form::Document, &spec, &Value::Null, &good, Some(1), "monday").unwrap();
        assert_eq!(find(&first, "Accepted")["status"], "True");
        assert_eq!(status(Form::Document, &spec, &first, &good, Some(1), "tuesday"), None);
        let rejection = Some(Rejection::new("name-unknown", "no".to_owned()));
        let bad = Outcome { rejection, ..Outcome::default() };
        let second = status(Form::Document, &spec, &first, &bad, Some(2), "tuesday").unwrap();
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
    fn the_status_of_a_route_is_beside_that_of_others() {
        let service = json!({ "group": "", "kind": "Service", "name": "orders" });
        let gateway = json!({ "group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "public" });
        let spec = json!({ "parentRefs": [gateway, service] });
        let other = json!({ "parentRef": gateway, "controllerName": "example.com/other", "conditions": [] });
        let before = json!({ "parents": [other] });
        let first =
            status(Form::GatewayRoute, &spec, &before, &Outcome::default(), Some(1), "monday").unwrap();
        assert_eq!((&first["parents"][0], &first["parents"][1]["parentRef"]), (&other, &service));
        assert_eq!(status(Form::GatewayRoute, &spec, &first, &Outcome::default(), Some(1), "tuesday"), None);
        // each parent is told of what concerns it
        let missing = json!({ "group": "", "kind": "Service", "name": "ordres" });
        let both = json!({ "parentRefs": [service, gateway, missing] });
        let warning = |path: &str| Warning {
            reason: "name-unknown".to_owned(),
            path: path.to_owned(),
            name: String::new(),
            closest: None,
            message: path.to_owned(),
        };
        let warnings = vec![warning("spec.parentRefs[1].name"), warning("spec.rules[0].backendRefs[0].name")];
        let outcome = Outcome { warnings, ..Outcome::default() };
        let told = status(Form::GatewayRoute, &both, &Value::Null, &outcome, Some(1), "monday").unwrap();
        let reasons = |at: usize| {
            ["Accepted", "ResolvedRefs"].map(|name| find(&told["parents"][at], name)["reason"].clone())
        };
        assert_eq!(reasons(0), ["Accepted", "BackendNotFound"]);
        assert_eq!(reasons(1), ["NoMatchingParent", "BackendNotFound"]);
        // the same warnings, after the first of three parents was left out
        let mut outcome = outcome;
        outcome.unresolved.parents.insert(0, "no such port".to_owned());
        let three = json!({ "parentRefs": [service, service, missing] });
        let told = status(Form::GatewayRoute, &three, &Value::Null, &outcome, None, "").unwrap();
        let messages = [0, 1, 2].map(|at| find(&told["parents"][at], "Accepted")["message"].clone());
        assert_eq!(messages, ["no such port", "", "spec.parentRefs[1].name"]);
        // a parent that is not one any more loses its status
        let spec = json!({ "parentRefs": [gateway] });
        let last =
            status(Form::GatewayRoute, &spec, &first, &Outcome::default(), Some(2), "tuesday").unwrap();
        assert_eq!(last, before);
    }
}
