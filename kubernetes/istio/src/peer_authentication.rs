//! Converts PeerAuthentications to annotations of namespaces and workloads.
//!
//! They are separate from the documents, because clients in the old mesh need plain connections
//! until the migration ends.

use crate::ConversionContext;
use crate::fields::UnreadFields;
use crate::finding::{ConversionFinding, ObjectFindings};
use crate::inventory::{InventoryPods, LabelMap, has_labels};
use crate::object::{ManifestObject, SECURITY};
use serde_json::{Value, json};

struct PeerMode<'a> {
    namespace: &'a str,
    labels: Option<&'a LabelMap>,
    is_strict: bool,
}

/// The partial objects for a server-side apply.
pub(crate) fn convert(
    objects: &[ManifestObject<'_>],
    context: &ConversionContext<'_>,
    findings: &mut Vec<ConversionFinding>,
) -> Vec<Value> {
    let mut modes = Vec::new();
    let mut patches = Vec::new();
    for object in objects.iter().filter(|object| object.is(SECURITY, "PeerAuthentication")) {
        let mut found = ObjectFindings::of(object);
        modes.extend(read(object, context, &mut found));
        findings.extend(found.list);
    }
    let root = &*context.settings.root_namespace;
    let default_in =
        |name: &str| modes.iter().find(|mode| mode.namespace == name && mode.labels.is_none());
    let is_strict =
        |name: &str| default_in(name).or(default_in(root)).is_some_and(|mode| mode.is_strict);
    let mut namespaces = context.inventory.namespaces();
    namespaces.extend(modes.iter().map(|mode| mode.namespace));
    namespaces.extend(context.inventory.pods.iter().map(|pods| pods.owner.namespace));
    for name in namespaces.into_iter().filter(|name| *name != root && is_strict(name)) {
        let annotations = json!({ "causeway.mesh/config": "inbound.plaintext = \"refuse\"" });
        let metadata = json!({ "name": name, "annotations": annotations });
        patches.push(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata }));
    }
    for pods in &context.inventory.pods {
        let ManifestObject { kind, name, namespace, .. } = pods.owner;
        let own = modes.iter().find(|mode| mode.selects(pods));
        let Some(own) = own.filter(|own| own.is_strict != is_strict(namespace)) else { continue };
        let inbound = if own.is_strict { "refuse" } else { "pass" };
        let template =
            json!({ "metadata": { "annotations": { "causeway.mesh/inbound": inbound } } });
        patches.push(json!({
            "apiVersion": "apps/v1", "kind": kind,
            "metadata": { "name": name, "namespace": namespace }, "spec": { "template": template },
        }));
    }
    patches
}

impl PeerMode<'_> {
    fn selects(&self, pods: &InventoryPods<'_>) -> bool {
        pods.owner.kind != "Pod"
            && pods.owner.namespace == self.namespace
            && self.labels.is_some_and(|labels| has_labels(pods.labels, labels))
    }
}

/// `None` if it inherits its mode.
fn read<'a>(
    object: &ManifestObject<'a>,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Option<PeerMode<'a>> {
    let mut spec = UnreadFields::new(object.spec(), "spec", findings);
    let labels = spec.inner(("selector", "matchLabels"), UnreadFields::labels, findings);
    let name = spec.inner(("mtls", "mode"), UnreadFields::text, findings);
    if let Some(ports) = spec.take("portLevelMtls") {
        let advice = "list the ports for plain connections in the annotation \
            causeway.mesh/exclude-inbound-ports; access policies do not apply to these";
        findings.leave_out("spec.portLevelMtls", ports, advice);
    }
    spec.refuse_rest("unknown field", findings);
    let name = name.filter(|name| *name != "UNSET")?;
    let mode = PeerMode { namespace: object.namespace, labels, is_strict: name == "STRICT" };
    if labels.is_some() && !context.inventory.pods.iter().any(|pods| mode.selects(pods)) {
        let advice = "no workload in the files has these labels: add its Deployment";
        findings.refuse("spec.selector.matchLabels", &labels, advice);
    }
    let later = "apply the output of -o annotations once all clients are migrated";
    match name {
        "STRICT" if labels.is_none() && object.namespace == context.settings.root_namespace => {
            let note = format!(
                "{later}; for namespaces outside the files, set inbound.plaintext = \"refuse\" \
                 in the chart value sidecar.config"
            );
            findings.note("spec.mtls.mode", &name, note);
        }
        "STRICT" => findings.note("spec.mtls.mode", &name, later),
        "PERMISSIVE" | "DISABLE" => {}
        _ => findings.refuse("spec.mtls.mode", &name, "use STRICT, PERMISSIVE, DISABLE or UNSET"),
    }
    (!findings.is_refused()).then_some(mode)
}
