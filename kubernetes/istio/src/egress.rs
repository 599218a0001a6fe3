//! Converts ServiceEntries and Sidecars to egress policies.
//!
//! In Istio, the most specific Sidecar decides which ServiceEntries a workload sees, and whether it
//! may call other hosts. Egress policies add up, so each has what the wider ones lack.

mod service_entry;
mod sidecar;

use crate::ConversionContext;
use crate::document::ConvertedDocument;
use crate::finding::{ConversionFinding, ObjectFindings};
use crate::mesh_config::ADD_MESH_CONFIG;
use crate::object::{ManifestObject, NETWORKING};
use causeway_model::EgressPolicy;
use serde_json::{Value, json};
use service_entry::IstioServiceEntry;
use sidecar::IstioSidecar;
use std::collections::BTreeSet;

/// The rules of some workloads; `None` if they are not restricted.
type AllowList = Option<Vec<Value>>;

/// Converts those among `objects`.
pub(crate) fn convert(
    objects: &[ManifestObject<'_>],
    context: &ConversionContext<'_>,
    findings: &mut Vec<ConversionFinding>,
) -> Vec<ConvertedDocument> {
    let mut entries = Vec::new();
    let mut sidecars = Vec::new();
    for object in objects {
        let mut found = ObjectFindings::of(object);
        if object.is(NETWORKING, "ServiceEntry") {
            entries.extend(IstioServiceEntry::read(object, &context.mesh, &mut found));
        } else if object.is(NETWORKING, "Sidecar") {
            sidecars.extend(IstioSidecar::read(object, context, &mut found));
        }
        findings.extend(found.list);
    }
    let root = &context.settings.root_namespace;
    let fallback = IstioSidecar::fallback(context);
    let mut conversion =
        EgressConversion { entries: &entries, context, findings, documents: Vec::new() };
    let of_namespace = |name: &str| {
        sidecars.iter().find(|sidecar| sidecar.namespace == name && sidecar.accounts.is_none())
    };
    let default = of_namespace(root).unwrap_or(&fallback);
    let everywhere = conversion.add(default, None, None);
    let mut namespaces: BTreeSet<&str> = sidecars.iter().map(|sidecar| sidecar.namespace).collect();
    namespaces.extend(entries.iter().flat_map(IstioServiceEntry::namespaces));
    for namespace in namespaces {
        let own = of_namespace(namespace).unwrap_or(default);
        let inherited = conversion.add(own, Some(namespace), everywhere.as_deref());
        for sidecar in sidecars
            .iter()
            .filter(|sidecar| sidecar.namespace == namespace && sidecar.accounts.is_some())
        {
            conversion.add(sidecar, Some(namespace), inherited.as_deref());
        }
    }
    conversion.finish()
}

struct EgressConversion<'a> {
    entries: &'a [IstioServiceEntry<'a>],
    context: &'a ConversionContext<'a>,
    findings: &'a mut Vec<ConversionFinding>,
    documents: Vec<ConvertedDocument>,
}

impl EgressConversion<'_> {
    /// Adds the policy for `sidecar` in one or all namespaces. Returns what is then allowed there.
    fn add(
        &mut self,
        sidecar: &IstioSidecar<'_>,
        namespace: Option<&str>,
        inherited: Option<&[Value]>,
    ) -> AllowList {
        let mut rules = match sidecar.is_restricted {
            true => sidecar.rules(self.entries, namespace),
            false => inherited.map(|_| vec![json!({ "cidrs": ["0.0.0.0/0", "::/0"] })])?,
        };
        let own: BTreeSet<String> = rules.iter().map(Value::to_string).collect();
        let inherited = inherited.unwrap_or_default();
        let extra = inherited.iter().find(|rule| !own.contains(&rule.to_string()));
        if let Some((extra, object)) = extra.zip(sidecar.object)
            && sidecar.is_restricted
        {
            let mut found = ObjectFindings::of(object);
            let advice = "a wider egress policy also allows this here, because they add up: \
                replace it with one for each namespace or service account";
            found.leave_out("spec.egress", extra, advice);
            self.findings.extend(found.list);
        }
        let mut known: BTreeSet<String> = inherited.iter().map(Value::to_string).collect();
        rules.retain(|rule| known.insert(rule.to_string()));
        let scope = match &sidecar.accounts {
            Some(accounts) => json!({ "serviceAccounts": accounts }),
            None => json!({}),
        };
        self.write(scope, namespace, &rules);
        Some([inherited, &rules].concat())
    }

    /// Adds as many policies as `rules` need.
    fn write(&mut self, mut spec: Value, namespace: Option<&str>, rules: &[Value]) {
        if namespace.is_none() {
            spec["allNamespaces"] = true.into();
        }
        let namespace = namespace.unwrap_or(&self.context.settings.install_namespace);
        // with room for the fields that are left at their defaults
        let size = |value: &Value| value.to_string().len() + 128;
        let largest = rules.iter().map(size).max().unwrap_or(1);
        for rules in
            rules.chunks((EgressPolicy::MAX_SIZE.saturating_sub(size(&spec)) / largest).max(1))
        {
            spec["allow"] = rules.into();
            let policy = ConvertedDocument::new("EgressPolicy", "outside", namespace, spec.clone());
            self.documents.push(policy);
        }
    }

    /// If nothing is restricted, the ServiceEntries become a dry run.
    fn finish(mut self) -> Vec<ConvertedDocument> {
        if !self.documents.is_empty() {
            return self.documents;
        }
        let Some(first) = self.entries.first() else {
            return self.documents;
        };
        let rules = self.entries.iter().flat_map(|entry| entry.rules(|_| true));
        let rules: Vec<Value> = [sidecar::cluster_rule()].into_iter().chain(rules).collect();
        self.write(json!({ "mode": "dry-run" }), None, &rules);
        let mut found = ObjectFindings::of(first.object);
        let note = format!(
            "nothing in the files sets REGISTRY_ONLY, so the egress policy is a dry run; if your \
             mesh does, {ADD_MESH_CONFIG}"
        );
        found.note("kind", &first.object.kind, note);
        self.findings.extend(found.list);
        self.documents
    }
}
