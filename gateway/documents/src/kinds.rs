//! The table of resource kinds. Each kind implements [`ResourceKind`](crate::kind::ResourceKind) in
//! its own file.

mod access_policy;
mod attestor;
mod egress_policy;
mod export;
mod federation;
mod link;
mod route;
mod service;

pub use export::{ALL_CLUSTERS, target_clusters};

use crate::kind::{DynResourceKind, KindAdapter, StoredKind};
use causeway_api::KindInfo;
use causeway_runtime::suggest::{closest_key, did_you_mean};

/// The kinds in apply order. Dependencies come first, and access policies take effect before a
/// service is exported.
pub(crate) static KINDS: &[&dyn DynResourceKind] = &[
    &KindAdapter::<service::ServiceKind>::NEW,
    &KindAdapter::<causeway_model::AccessPolicy>::NEW,
    &KindAdapter::<causeway_model::Route>::NEW,
    &KindAdapter::<export::ExportKind>::NEW,
    &KindAdapter::<link::LinkKind>::NEW,
    &KindAdapter::<federation::FederationKind>::NEW,
    &KindAdapter::<causeway_model::Attestor>::NEW,
    &KindAdapter::<causeway_model::EgressPolicy>::NEW,
];

/// Returns the resource kinds in apply order.
pub fn kinds() -> Vec<KindInfo> {
    KINDS.iter().map(|kind| kind.info()).collect()
}

/// Finds a kind by singular or plural name, ignoring case.
pub fn stored_kind(name: &str) -> Option<&'static dyn StoredKind> {
    Some(find_kind(name)?.1)
}

/// Iterates over the kinds in apply order.
pub fn stored_kinds() -> impl Iterator<Item = &'static dyn StoredKind> {
    KINDS.iter().map(|kind| *kind as &dyn StoredKind)
}

/// Finds a kind and its table index by singular or plural name, ignoring case.
pub(crate) fn find_kind(name: &str) -> Option<(usize, &'static dyn DynResourceKind)> {
    let same = |known: &str| known.eq_ignore_ascii_case(name);
    KINDS.iter().copied().enumerate().find(|(_, kind)| same(kind.name()) || same(kind.plural()))
}

/// Error message for an unknown kind, listing the valid ones.
pub fn unknown_kind_message(name: &str) -> String {
    let known: Vec<&str> = KINDS.iter().map(|kind| kind.name()).collect();
    let name: String = name.chars().take(64).collect();
    format!(
        "unknown kind {name:?}{}: valid kinds are {}",
        did_you_mean(closest_key(&name, known.iter().copied())),
        known.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_kind_is_found_by_any_of_its_names() {
        for name in ["Export", "export", "exports", "EXPORTS"] {
            assert_eq!(find_kind(name).map(|(_, kind)| kind.name()), Some("Export"), "{name}");
        }
        assert!(unknown_kind_message("Exprot").contains("did you mean \"Export\"?"));
    }

    #[test]
    fn schemas_are_closed_and_describe_every_field() {
        for kind in kinds() {
            let spec = &kind.schema["properties"]["spec"];
            assert_eq!(spec["additionalProperties"], json!(false), "{}: {spec:#}", kind.name);
            for (field, schema) in spec["properties"].as_object().unwrap() {
                assert!(schema["description"].is_string(), "{} {field}: {schema:#}", kind.name);
            }
            assert!(kind.example.contains(&format!("kind: {}\n", kind.name)), "{}", kind.example);
            assert!(!kind.schema.to_string().contains("$ref"), "{:#}", kind.schema);
        }
        let link = kinds().into_iter().find(|kind| kind.name == "Link").unwrap();
        let link = &link.schema["properties"]["spec"]["properties"];
        assert_eq!(
            (&link["mergeNamespaces"]["default"], &link["paused"]["default"]),
            (&json!("*"), &json!(false))
        );
        assert_eq!(link["token"]["writeOnly"], json!(true));
    }
}
