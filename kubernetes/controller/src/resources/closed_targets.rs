//! Builds the documents that close what a rejected policy was meant to protect. Pure.

use super::route_spec::label_within;
use super::translate::DocumentId;
use causeway_model::{AccountPattern, Label};
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The start of their names. Denials show it.
const NAME: &str = "causeway-rejected-policy";
/// Beyond this many services or accounts, the whole namespace is closed.
const MAX_TARGETS: usize = 16;
const ALL: &str = "*";

pub(super) type ClosingDocuments = BTreeMap<DocumentId, Map<String, Value>>;

/// `rejected` has the kind of each object.
pub(super) fn documents<'a>(
    rejected: impl Iterator<Item = (&'static str, &'a DynamicObject)>,
) -> ClosingDocuments {
    let mut targets: BTreeMap<(&str, String), BTreeSet<&str>> = BTreeMap::new();
    for (kind, object) in rejected {
        let spec = &object.data["spec"];
        let namespace = object.namespace().unwrap_or_default();
        let found = match kind {
            _ if spec["mode"] == "dry-run" => continue,
            "AccessPolicy" => Vec::from_iter(service(spec, &namespace)),
            "EgressPolicy" => accounts(spec),
            _ => continue,
        };
        targets.entry((kind, namespace)).or_default().extend(found);
    }
    let mut documents = ClosingDocuments::new();
    for ((kind, namespace), mut targets) in targets {
        if targets.len() > MAX_TARGETS || targets.contains(ALL) {
            targets = BTreeSet::from([ALL]);
        }
        let mut add = |name: &str, spec: Value| {
            let name = format!("{}.{namespace}", label_within(name, 63));
            let spec = spec.as_object().cloned().unwrap_or_default();
            documents.insert(DocumentId { kind: kind.to_owned(), name }, spec);
        };
        if kind == "AccessPolicy" {
            for service in targets {
                let name = if service == ALL { NAME.into() } else { format!("{NAME}-{service}") };
                let service = format!("{service}.{namespace}");
                add(&name, json!({ "service": service, "rules": [{ "action": "deny" }] }));
            }
        } else if !targets.is_empty() {
            add(NAME, json!({ "serviceAccounts": targets, "allow": [] }));
        }
    }
    documents
}

/// The service of an access policy, or `*`, if it is in `namespace`.
fn service<'a>(spec: &'a Value, namespace: &str) -> Option<&'a str> {
    let target = spec["service"].as_str()?;
    let mut labels = target.split('.');
    let service = labels.next()?;
    let is_own = labels.next().is_none_or(|named| named == namespace);
    (is_own && (service == ALL || service.parse::<Label>().is_ok())).then_some(service)
}

/// The patterns for the service accounts of an egress policy that is only for its namespace.
fn accounts(spec: &Value) -> Vec<&str> {
    if spec["allNamespaces"] == true {
        return Vec::new();
    }
    let Some(listed) = spec["serviceAccounts"].as_array() else { return vec![ALL] };
    let names = listed.iter().filter_map(Value::as_str);
    names.filter(|name| name.parse::<AccountPattern>().is_ok()).collect()
}
