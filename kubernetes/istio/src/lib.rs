//! Converts objects of Istio to documents of Causeway.
//!
//! Pure: manifests go in and documents come out as JSON, with a list of what could not be converted. Each kind has a file:
//! `virtual_service.rs`, `destination_rule.rs` and `authorization_policy.rs`. Which pods a Service selects and which ports it has is in
//! `inventory.rs`, by the Services and workloads among the manifests.
//!
//! A route is converted exactly or not at all, but for fields without an influence on where requests go. An access policy never allows
//! more than the policy that it was made of.

mod authorization_policy;
mod destination_rule;
mod document;
mod duration;
mod fields;
mod finding;
mod inventory;
mod object;
mod virtual_service;

pub use document::ConvertedDocument;
pub use finding::{ConversionFinding, FindingEffect};
pub use object::ObjectLocation;

use destination_rule::DestinationRules;
use finding::ObjectFindings;
use inventory::ManifestInventory;
use object::{ManifestObject, objects};
use serde_json::Value;
use std::collections::BTreeSet;

/// What the manifests do not say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IstioSettings {
    /// The namespace of objects that do not say one.
    pub namespace: String,
    /// The namespace whose policies Istio applies to the whole mesh (`meshConfig.rootNamespace`).
    pub root_namespace: String,
    /// The trust domain in `principals` (`meshConfig.trustDomain`).
    pub trust_domain: String,
    /// The cluster of the callers that policies allow by namespace or service account, with at most one `*`; without it, this one and every
    /// linked one.
    pub cluster: Option<String>,
}

impl Default for IstioSettings {
    fn default() -> Self {
        Self {
            namespace: "default".to_owned(),
            root_namespace: "istio-system".to_owned(),
            trust_domain: "cluster.local".to_owned(),
            cluster: None,
        }
    }
}

/// What became of the manifests.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conversion {
    /// The documents, in the order of the objects that they were made of.
    pub documents: Vec<ConvertedDocument>,
    /// What is to be said of the objects, in their order.
    pub findings: Vec<ConversionFinding>,
    /// How many objects there are of the kinds that are converted.
    pub objects: usize,
}

/// What all objects are converted by.
struct ConversionContext<'a> {
    settings: &'a IstioSettings,
    inventory: ManifestInventory<'a>,
    destinations: DestinationRules,
}

/// Converts the objects of Istio among `manifests`. Services and workloads among them tell what a selector or a subset means; other objects
/// of Kubernetes are not looked at.
pub fn convert(manifests: &[Value], settings: &IstioSettings) -> Conversion {
    let all = objects(manifests, &settings.namespace);
    let inventory = ManifestInventory::new(&all);
    let mut findings = Vec::new();
    let destinations = DestinationRules::read(&all, &inventory, &mut findings);
    let context = ConversionContext { settings, inventory, destinations };

    let mut documents = Vec::new();
    let mut routed = BTreeSet::new();
    for object in all.iter().filter(|object| object.is("networking.istio.io", "VirtualService")) {
        let mut found = ObjectFindings::of(object);
        documents.extend(virtual_service::convert(object, &context, &mut routed, &mut found));
        findings.extend(found.list);
    }
    documents.extend(context.destinations.documents(&routed));
    documents.extend(authorization_policy::convert(&all, &context, &mut findings));
    findings.extend(all.iter().filter_map(unsupported_kind));
    document::rename_duplicates(&mut documents);
    findings.sort_by_key(|finding| finding.location);
    let objects = all.iter().filter(|object| is_converted(object)).count();
    Conversion { documents, findings, objects }
}

fn is_converted(object: &ManifestObject<'_>) -> bool {
    matches!(object.kind, "VirtualService" | "DestinationRule" | "AuthorizationPolicy")
        && object.group().ends_with("istio.io")
}

/// What is to be said of an object of Istio of a kind that is not converted.
fn unsupported_kind(object: &ManifestObject<'_>) -> Option<ConversionFinding> {
    if is_converted(object) || !object.group().ends_with("istio.io") {
        return None;
    }
    let advice = match object.kind {
        // authorization_policy.rs reads it
        "RequestAuthentication" => return None,
        "PeerAuthentication" => {
            "the mesh always uses mutual TLS; for `STRICT` annotate the pods with causeway.mesh/inbound: refuse"
        }
        "Gateway" => {
            "the mesh has no ingress: keep this one, or use an ingress controller whose pods have a sidecar"
        }
        "ServiceEntry" => "calls to hosts outside of the mesh are not changed and need no entry",
        "Sidecar" => "sidecars are told only of the services that they use, which needs no object",
        _ => "there is no counterpart",
    };
    let mut findings = ObjectFindings::of(object);
    findings.refuse("kind", &Value::from(object.kind), advice);
    findings.list.pop()
}

#[cfg(test)]
mod tests;
