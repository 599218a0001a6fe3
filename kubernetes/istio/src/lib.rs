//! Converts Istio objects to Causeway documents.
//!
//! Does no I/O: manifests go in, and JSON documents come out with a list of what could not be
//! converted. Each kind has a file: `virtual_service.rs`, `destination_rule.rs` and
//! `authorization_policy.rs`. `inventory.rs` derives the pods and ports of each Service from the
//! manifests.
//!
//! A route is converted exactly or not at all, except for fields that do not affect where requests
//! go. An access policy never allows more than the original policy.

mod authorization_policy;
mod destination_rule;
mod document;
mod duration;
mod fields;
mod finding;
mod inventory;
mod object;
mod subsets;
mod virtual_service;

pub use document::ConvertedDocument;
pub use finding::{ConversionFinding, FindingEffect};

use causeway_model::ServiceName;
use destination_rule::DestinationRules;
use finding::ObjectFindings;
use inventory::ManifestInventory;
use object::{ManifestObject, objects};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Settings that the manifests do not contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IstioSettings {
    /// The default namespace of objects.
    pub namespace: String,
    /// The namespace whose policies Istio applies to the whole mesh (`meshConfig.rootNamespace`).
    pub root_namespace: String,
    /// The trust domain in `principals` (`meshConfig.trustDomain`).
    pub trust_domain: String,
    /// The cluster of clients that are allowed by namespace or service account, with at most one
    /// `*`. `None` means this cluster and all linked ones.
    pub cluster: Option<String>,
    /// Whether the output may have Kubernetes Services, for subsets that lack one.
    pub generates_services: bool,
}

impl Default for IstioSettings {
    fn default() -> Self {
        Self {
            namespace: "default".to_owned(),
            root_namespace: "istio-system".to_owned(),
            trust_domain: "cluster.local".to_owned(),
            cluster: None,
            generates_services: false,
        }
    }
}

/// The result of a conversion.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conversion {
    /// The generated Services, then the documents in the order of their source objects.
    pub documents: Vec<ConvertedDocument>,
    /// The findings, in the order of their objects.
    pub findings: Vec<ConversionFinding>,
    /// The number of objects of convertible kinds.
    pub objects: usize,
}

/// Context shared by the conversion of all objects.
struct ConversionContext<'a> {
    settings: &'a IstioSettings,
    inventory: ManifestInventory<'a>,
    destinations: DestinationRules,
    /// The Services generated for subsets.
    generated: RefCell<BTreeMap<ServiceName, ConvertedDocument>>,
}

/// Converts the Istio objects in `manifests`. Services and workloads are used to resolve selectors
/// and subsets; other Kubernetes objects are ignored. The caller unpacks lists, and checks the
/// types of names, labels and ports.
pub fn convert(manifests: &[Value], settings: &IstioSettings) -> Conversion {
    let all = objects(manifests, &settings.namespace);
    let inventory = ManifestInventory::new(&all);
    let mut findings = Vec::new();
    let destinations = DestinationRules::read(&all, &inventory, &mut findings);
    let context =
        ConversionContext { settings, inventory, destinations, generated: RefCell::default() };

    let mut documents = Vec::new();
    let mut routed = BTreeSet::new();
    for object in all.iter().filter(|object| object.is("networking.istio.io", "VirtualService")) {
        let mut found = ObjectFindings::of(object);
        documents.extend(virtual_service::convert(object, &context, &mut routed, &mut found));
        findings.extend(found.list);
    }
    documents.extend(context.destinations.documents(&routed));
    // Policies must cover the generated Services, or these would be a way around them.
    let generated = context.generated.take();
    let mut context = context;
    for (name, service) in &generated {
        context.inventory.add_service(name.clone(), &service.spec);
    }
    documents.splice(..0, generated.values().cloned());
    documents.extend(authorization_policy::convert(&all, &context, &mut findings));
    findings.extend(all.iter().filter_map(unsupported_kind));
    document::rename_duplicates(&mut documents);
    findings.sort_by_key(|finding| finding.index);
    let objects = all.iter().filter(|object| is_converted(object)).count();
    Conversion { documents, findings, objects }
}

fn is_converted(object: &ManifestObject<'_>) -> bool {
    matches!(object.kind, "VirtualService" | "DestinationRule" | "AuthorizationPolicy")
        && object.group().ends_with("istio.io")
}

/// The finding for an Istio object of an unsupported kind.
fn unsupported_kind(object: &ManifestObject<'_>) -> Option<ConversionFinding> {
    if is_converted(object) || !object.group().ends_with("istio.io") {
        return None;
    }
    let advice = match object.kind {
        // Read by authorization_policy.rs.
        "RequestAuthentication" => return None,
        "PeerAuthentication" => {
            "the mesh always uses mutual TLS; for `STRICT` annotate the pods with \
             causeway.mesh/inbound: refuse"
        }
        "Gateway" => {
            "the chart has no ingress: keep this gateway, or use an ingress controller whose pods \
             have a sidecar"
        }
        "ServiceEntry" => {
            "all outside hosts are reachable: if this is an allow list, enforce it with a firewall"
        }
        "Sidecar" => "sidecars automatically receive only the services that they use",
        _ => "Causeway has no equivalent",
    };
    let mut findings = ObjectFindings::of(object);
    findings.refuse("kind", &object.kind, advice);
    findings.list.pop()
}

#[cfg(test)]
mod tests;
