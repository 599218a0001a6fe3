//! Converts Istio objects to Causeway documents.
//!
//! Does no I/O: manifests go in, and JSON documents come out with a list of what could not be
//! converted. Each kind has a file with its name; ServiceEntry and Sidecar share `egress.rs`.
//! `inventory.rs` derives the pods and ports of each Service from the manifests.
//!
//! A route is converted exactly or not at all, except for fields that do not affect where requests
//! go. An access policy never allows more than the original policy.

mod authorization_policy;
mod destination_rule;
mod document;
mod duration;
mod egress;
mod fields;
mod finding;
mod gateway;
mod hosts;
mod inventory;
mod mesh_config;
mod object;
mod peer_authentication;
mod subsets;
mod virtual_service;

pub use document::ConvertedDocument;
pub use finding::{ConversionFinding, FindingEffect};

use causeway_model::ServiceName;
use destination_rule::DestinationRules;
use finding::ObjectFindings;
use inventory::ManifestInventory;
use object::{ManifestObject, NETWORKING, SECURITY, objects};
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
    /// Causeway's namespace, which gets the policies for the whole cluster.
    pub install_namespace: String,
    /// The trust domain in `principals` (`meshConfig.trustDomain`).
    pub trust_domain: String,
    /// The cluster of clients that are allowed by namespace or service account, with at most one
    /// `*`. `None` means this cluster and all linked ones.
    pub cluster: Option<String>,
    /// Whether the output may have Services and objects of the Gateway API.
    pub is_for_kubernetes: bool,
}

impl Default for IstioSettings {
    fn default() -> Self {
        Self {
            namespace: "default".to_owned(),
            root_namespace: "istio-system".to_owned(),
            install_namespace: "causeway-system".to_owned(),
            trust_domain: "cluster.local".to_owned(),
            cluster: None,
            is_for_kubernetes: false,
        }
    }
}

/// The result of a conversion.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conversion {
    /// The generated Services, then the documents in the order of their source objects.
    pub documents: Vec<ConvertedDocument>,
    /// Partial namespaces and workloads, with the annotations that refuse plain connections.
    pub annotations: Vec<Value>,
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
    /// Istio's `meshConfig`, or null.
    mesh: Value,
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
    let mesh = mesh_config::read(&all, settings, &mut findings);
    let destinations = DestinationRules::read(&all, &inventory, &mesh, &mut findings);
    let context = ConversionContext {
        settings,
        inventory,
        destinations,
        mesh,
        generated: RefCell::default(),
    };

    let (gateways, mut documents) = gateway::convert(&all, &context, &mut findings);
    let mut routed = BTreeSet::new();
    for object in all.iter().filter(|object| object.is(NETWORKING, "VirtualService")) {
        let mut found = ObjectFindings::of(object);
        documents.extend(virtual_service::convert(
            object,
            &context,
            &gateways,
            &mut routed,
            &mut found,
        ));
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
    let ingresses = gateway::identity_changes(&all, &gateways, &context);
    documents.extend(authorization_policy::convert(&all, &ingresses, &context, &mut findings));
    documents.extend(egress::convert(&all, &context, &mut findings));
    let annotations = peer_authentication::convert(&all, &context, &mut findings);
    findings.extend(all.iter().filter_map(|object| unsupported_kind(object, settings)));
    document::rename_duplicates(&mut documents);
    // Rules are converted once per service or Gateway, which repeats findings.
    let mut seen = BTreeSet::new();
    findings.retain(|finding| seen.insert((finding.index, finding.to_string())));
    findings.sort_by_key(|finding| finding.index);
    let objects = all.iter().filter(|object| is_converted(object)).count();
    Conversion { documents, annotations, findings, objects }
}

fn is_converted(object: &ManifestObject<'_>) -> bool {
    let group = match object.kind {
        "VirtualService" | "DestinationRule" | "Gateway" | "ServiceEntry" | "Sidecar" => NETWORKING,
        "AuthorizationPolicy" | "PeerAuthentication" | "RequestAuthentication" => SECURITY,
        "IstioOperator" => "install.istio.io",
        _ => return false,
    };
    object.group() == group
}

/// The finding for an Istio object of an unsupported kind.
fn unsupported_kind(
    object: &ManifestObject<'_>,
    settings: &IstioSettings,
) -> Option<ConversionFinding> {
    if is_converted(object) || !object.group().ends_with("istio.io") {
        return None;
    }
    let mut findings = ObjectFindings::of(object);
    if object.namespace == settings.root_namespace && is_telemetry_filter(object) {
        findings.note("kind", &object.kind, "Istio installs it for metrics, which are built in");
    } else {
        findings.refuse("kind", &object.kind, "Causeway has no equivalent");
    }
    findings.list.pop()
}

/// Whether it is an EnvoyFilter that older releases of Istio install, such as `stats-filter-1.17`.
fn is_telemetry_filter(object: &ManifestObject<'_>) -> bool {
    let name = object.name.strip_prefix("tcp-").unwrap_or(object.name);
    object.is(NETWORKING, "EnvoyFilter")
        && ["stats-filter-1.", "metadata-exchange-1."].iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests;
