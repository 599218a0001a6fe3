//! Converts Gateways to those of the Gateway API, with one listener for each server and host.

mod annotations;
mod exposure;
mod identity;
mod listener;

use crate::ConversionContext;
use crate::document::ConvertedDocument;
use crate::fields::UnreadFields;
use crate::finding::{ConversionFinding, ObjectFindings};
use crate::inventory::{LabelMap, has_labels};
use crate::object::{ManifestObject, NETWORKING};
use exposure::GatewayPods;
pub(crate) use identity::IdentityChange;
pub(crate) use listener::{IstioListener, ListenerUse};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The limits of the Gateway API.
const MAX_LISTENERS: usize = 64;
pub(crate) const MAX_PARENTS: usize = 32;

/// The listeners of the converted Gateways, by namespace and name.
pub(crate) type IstioGateways<'a> = BTreeMap<(&'a str, &'a str), Vec<IstioListener<'a>>>;

/// Converts the Gateways among `objects`.
pub(crate) fn convert<'a>(
    objects: &[ManifestObject<'a>],
    context: &ConversionContext<'_>,
    findings: &mut Vec<ConversionFinding>,
) -> (IstioGateways<'a>, Vec<ConvertedDocument>) {
    let mut gateways = IstioGateways::new();
    let mut converted = Vec::new();
    for object in objects.iter().filter(|object| object.is(NETWORKING, "Gateway")) {
        let mut found = ObjectFindings::of(object);
        let pods = GatewayPods::find(object, objects, context);
        pods.check_restrictions(objects, context, &mut found);
        let listeners = listeners(object, &pods, &mut found);
        let annotations = annotations::copied(pods.service, &mut found);
        if !context.settings.is_for_kubernetes {
            found.refuse("kind", &object.kind, "it becomes a Kubernetes object: use -o kubernetes");
        }
        if !found.is_refused() {
            let note = format!(
                "it gets its own address and the service account {}-causeway: update DNS, and the \
                 policies that name the old gateway",
                object.name
            );
            found.note("metadata.name", &object.name, note);
            converted.extend(documents(object, &listeners, &pods, annotations));
            gateways.insert((object.namespace, object.name), listeners);
        }
        findings.extend(found.list);
    }
    (gateways, converted)
}

/// The old and new identities of the converted `gateways`.
pub(crate) fn identity_changes<'a>(
    objects: &[ManifestObject<'a>],
    gateways: &IstioGateways<'_>,
    context: &'a ConversionContext<'_>,
) -> Vec<IdentityChange<'a>> {
    let change = |gateway: &ManifestObject<'a>| {
        let selector = gateway.labels("/selector");
        let pods = context.inventory.pods.iter();
        let pods =
            pods.filter(|pods| selector.is_some_and(|selector| has_labels(pods.labels, selector)));
        IdentityChange { gateway: *gateway, old_pods: pods.collect() }
    };
    let all = objects.iter().filter(|object| object.is(NETWORKING, "Gateway"));
    all.filter(|object| gateways.contains_key(&(object.namespace, object.name)))
        .map(change)
        .collect()
}

fn listeners<'a>(
    object: &ManifestObject<'a>,
    pods: &GatewayPods<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<IstioListener<'a>> {
    let mut spec = UnreadFields::new(object.spec(), "spec", findings);
    spec.labels("selector", findings);
    let mut all = Vec::new();
    let mut seen = BTreeSet::new();
    for (path, server) in spec.items("servers", findings) {
        let server = UnreadFields::new(server, &path, findings);
        for mut listener in listener::read(server, object.namespace, findings) {
            listener.port = pods.service_port(listener.server_port);
            listener.name = format!("port-{}-{}", listener.port, all.len() + 1);
            if !seen.insert((listener.port, listener.host)) {
                let advice = "a listener already has this host and port: list it once";
                findings.refuse(&format!("{path}.hosts"), &listener.host, advice);
            }
            all.push(listener);
        }
    }
    spec.refuse_rest("unknown field", findings);
    if !(1..=MAX_LISTENERS).contains(&all.len()) && !findings.is_refused() {
        let advice = format!("a Gateway has 1 to {MAX_LISTENERS} pairs of host and port");
        findings.refuse("spec.servers", &all.len(), advice);
    }
    all
}

/// The Gateway, the grants for its Secrets, and the routes for its redirects.
fn documents(
    object: &ManifestObject<'_>,
    listeners: &[IstioListener<'_>],
    pods: &GatewayPods<'_>,
    annotations: LabelMap,
) -> Vec<ConvertedDocument> {
    let &ManifestObject { name, namespace, .. } = object;
    let list: Vec<Value> =
        listeners.iter().map(|listener| listener.to_json(pods.namespace)).collect();
    let spec = json!({ "gatewayClassName": "causeway", "listeners": list });
    let mut gateway = ConvertedDocument::new("Gateway", name, namespace, spec);
    // routes refer to it by this name
    name.clone_into(&mut gateway.name);
    pods.copy_service_type(&mut gateway);
    if !annotations.is_empty() {
        gateway.spec["infrastructure"]["annotations"] = annotations.into();
    }

    let mut grants = Vec::new();
    if pods.namespace != namespace {
        let secrets = listeners.iter().flat_map(|listener| &listener.secrets);
        grants.extend(secrets.map(|secret| {
            ConvertedDocument::grant(("Gateway", namespace), ("Secret", secret), pods.namespace)
        }));
    }
    let redirecting = listeners.iter().filter(|listener| listener.usage == ListenerUse::Redirect);
    let parents: Vec<_> =
        redirecting.map(|listener| json!({ "name": name, "sectionName": listener.name })).collect();
    let redirects = parents.chunks(MAX_PARENTS).map(|parents| {
        let redirect = json!({ "scheme": "https", "statusCode": 301 });
        let filter = json!({ "type": "RequestRedirect", "requestRedirect": redirect });
        let spec = json!({ "parentRefs": parents, "rules": [{ "filters": [filter] }] });
        ConvertedDocument::new("HTTPRoute", &format!("{name}-redirect"), namespace, spec)
    });
    [gateway].into_iter().chain(grants).chain(redirects).collect()
}
