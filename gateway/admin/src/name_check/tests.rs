//! Checks that every document field that holds a name warns about unknown names. The schemas list
//! the fields.

use super::*;
use crate::fixture::Fixture;
use crate::handlers::tests::{declare, link};
use causeway_documents::kinds;
use serde_json::json;
use std::collections::BTreeMap;

/// Schema titles of string fields that do not refer to mesh objects.
const NON_NAME_TITLES: &[&str] = &[
    "HTTP method",
    "JSON Web Key Set",
    "NAME: list of values",
    "audience",
    "certificates",
    "cookie name",
    "duration",
    "gRPC method",
    "gRPC service",
    "gRPC status",
    "header name",
    "parameter name",
    "host",
    "network",
    "host name",
    "https URI",
    "id or name",
    "issuer",
    "method",
    "origin",
    "name in logs",
    "path",
    "port",
    "token",
    "value",
];

/// Collects the paths of the string fields in a schema, with their titles.
fn string_fields(schema: &Value, path: &str, found: &mut BTreeMap<String, BTreeSet<String>>) {
    let title = schema["title"].as_str().unwrap_or_default();
    let is = |kind: &str| {
        schema["type"] == kind
            || schema["type"].as_array().is_some_and(|all| all.contains(&json!(kind)))
    };
    for alternative in ["anyOf", "oneOf"].iter().filter_map(|key| schema[*key].as_array()).flatten()
    {
        string_fields(alternative, path, found);
    }
    // An enumerated value is not a name.
    let is_free = schema["enum"].is_null() && schema["const"].is_null();
    if is("string") && is_free || schema["additionalProperties"].is_object() {
        found.entry(path.to_owned()).or_default().insert(title.to_owned());
    }
    if is("array") {
        string_fields(&schema["items"], &format!("{path}[]"), found);
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        string_fields(field, &format!("{path}.{name}"), found);
    }
}

#[test]
fn every_string_field_is_classified() {
    for kind in kinds() {
        let mut found = BTreeMap::new();
        string_fields(&kind.schema["properties"]["spec"], "spec", &mut found);
        let listed: BTreeSet<&str> =
            FIELDS.iter().filter(|field| field.kind == kind.name).map(|field| field.path).collect();
        for (path, titles) in &found {
            let is_value = !titles.is_empty()
                && titles.iter().all(|title| NON_NAME_TITLES.contains(&title.as_str()));
            assert!(
                listed.contains(path.as_str()) != is_value,
                "{} {path} ({titles:?}) needs either a row in FIELDS, which says what it names, or \
                 a title that NON_NAME_TITLES has",
                kind.name
            );
        }
        for path in listed.into_iter().filter(|path| *path != "metadata.name") {
            assert!(found.contains_key(path), "{} has no field {path}", kind.name);
        }
    }
}

/// Wraps `value` so that it is at `path`.
fn at(path: &str, value: &Value) -> Value {
    if let Some(rest) = path.strip_suffix("[]") {
        return at(rest, &json!([value]));
    }
    match path.rsplit_once('.') {
        Some((above, field)) => at(above, &json!({ field: value })),
        None => json!({ path: value }),
    }
}

#[test]
fn strings_are_visited_with_their_path_and_parent() {
    let spec = at("rules[].from[].cluster", &json!("phz"));
    assert_eq!(spec, json!({ "rules": [{ "from": [{ "cluster": "phz" }] }] }));
    let mut found = Vec::new();
    visit_strings(&spec, "rules[].from[].cluster", "spec", None, &mut |path, text, parent| {
        found.push((path.to_owned(), text.to_owned(), parent.cloned()));
    });
    let parent = Some(json!({ "cluster": "phz" }));
    assert_eq!(found, [("spec.rules[0].from[0].cluster".to_owned(), "phz".to_owned(), parent)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_name_field_warns_about_unknown_names() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop:80").await;
    link(&fixture, "phx").await;
    let names = NameChecker::new(&fixture.state);
    let domain = fixture.state.replica.node.cluster().trust_domain.to_string();
    let [oders, orders] =
        ["oders", "orders"].map(|account| format!("spiffe://{domain}/ns/shop/sa/{account}"));
    for field in FIELDS.iter().filter(|field| field.name_kind != NameKind::New) {
        let (wrong, right) = match field.name_kind {
            NameKind::Service | NameKind::LocalService => ("orders.shpo", "orders.shop"),
            NameKind::Cluster => ("phz", "phx"),
            NameKind::Namespace | NameKind::CallerNamespace => ("shpo", "shop"),
            NameKind::Account => ("oders", "orders"),
            NameKind::Identity => (oders.as_str(), orders.as_str()),
            NameKind::TrustDomain => ("phx.mehs", "phx.mesh"),
            // Labels need a federation: see `cluster_labels` in tests/mesh.
            NameKind::Selector => continue,
            other => panic!("{other:?} is no field of a document"),
        };
        let look = |text: &str| match field.path.strip_prefix("spec.") {
            Some(path) => names.check_document(field.kind, "a.b", &at(path, &json!(text))),
            None => names.check_document(field.kind, text, &json!({})),
        };
        // An export has its service's name, so select the warning by name.
        let of_field = |text: &str| look(text).into_iter().find(|warning| warning.name == text);
        let warning = of_field(wrong).unwrap_or_else(|| panic!("{field:?} takes {wrong}"));
        assert_eq!(warning.path.replace("[0]", "[]"), field.path);
        assert_eq!(
            (warning.reason.as_str(), warning.closest.as_deref()),
            ("name-unknown", Some(right)),
            "{field:?}"
        );
        assert!(warning.message.contains(field.effect), "{}", warning.message);
        assert_eq!(of_field(right), None, "{field:?}");
    }
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_in_other_clusters_cause_no_warning() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop:80").await;
    link(&fixture, "phx").await;
    let names = NameChecker::new(&fixture.state);
    let below = format!("spiffe://{}/ns/shop/*", fixture.state.replica.node.cluster().trust_domain);
    for caller in [
        json!({ "cluster": "phx", "serviceAccount": "oders" }),
        json!({ "trustDomain": "phx.*", "namespace": "shpo" }),
        json!({ "spiffeId": "spiffe://phx.mesh/ns/shop/sa/oders" }),
        // It may be a caller in phx, since no local name is similar.
        json!({ "serviceAccount": "checkout" }),
        json!({ "cluster": "ia*", "namespace": "sh*", "serviceAccount": "*" }),
        json!({ "spiffeId": below }),
    ] {
        let spec = json!({ "service": "*.shop", "rules": [{ "from": [caller] }] });
        assert_eq!(names.check_document("AccessPolicy", "a.b", &spec), [], "{spec}");
    }
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_for_a_port_that_its_service_lacks_gets_a_warning() {
    let fixture = Fixture::start().await;
    declare(&fixture, "db.shop:80,53/udp").await;
    let warned = |ports: Value| {
        let rules = json!([{ "action": "deny", "to": [{ "ports": ports }] }]);
        let spec = json!({ "service": "db.shop", "rules": rules });
        let found =
            NameChecker::new(&fixture.state).check_document("AccessPolicy", "a.shop", &spec);
        Vec::from_iter(found.into_iter().map(|warning| warning.name))
    };
    assert_eq!(warned(json!([80, "53/udp"])), [""; 0]);
    assert_eq!(warned(json!([80, 8080])), ["8080"]);
    fixture.stop().await;
}
