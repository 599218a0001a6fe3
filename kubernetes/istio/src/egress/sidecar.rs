//! Reads what a Sidecar lets its workloads call.

use super::service_entry::IstioServiceEntry;
use crate::ConversionContext;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use crate::hosts::covers;
use crate::inventory::{LabelMap, has_labels};
use crate::object::ManifestObject;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(super) struct IstioSidecar<'a> {
    pub(super) object: Option<&'a ManifestObject<'a>>,
    pub(super) namespace: &'a str,
    /// `None` for the whole namespace.
    pub(super) accounts: Option<BTreeSet<&'a str>>,
    pub(super) is_restricted: bool,
    /// As `NAMESPACE/HOST`. Empty for all.
    hosts: Vec<&'a str>,
}

/// Istio's registry includes the Services outside the mesh. Pods call the API server by address,
/// which only an exact name covers.
pub(super) fn cluster_rule() -> Value {
    json!({ "hosts": ["*.svc.cluster.local", "kubernetes.default.svc.cluster.local"] })
}

impl<'a> IstioSidecar<'a> {
    /// What applies without a Sidecar.
    pub(super) fn fallback(context: &ConversionContext<'_>) -> Self {
        let policy = &context.mesh["outboundTrafficPolicy"];
        let is_restricted = !policy.is_null() && policy["mode"] != "ALLOW_ANY";
        Self { object: None, namespace: "", accounts: None, is_restricted, hosts: Vec::new() }
    }

    pub(super) fn read(
        object: &'a ManifestObject<'a>,
        context: &'a ConversionContext<'_>,
        findings: &mut ObjectFindings<'_>,
    ) -> Option<Self> {
        let mut sidecar =
            Self { object: Some(object), namespace: object.namespace, ..Self::fallback(context) };
        let mut spec = UnreadFields::new(object.spec(), "spec", findings);
        match spec.inner(("outboundTrafficPolicy", "mode"), UnreadFields::text, findings) {
            None if object.spec()["outboundTrafficPolicy"].is_null() => {}
            Some("ALLOW_ANY") => sidecar.is_restricted = false,
            None | Some("REGISTRY_ONLY") => sidecar.is_restricted = true,
            Some(other) => findings.refuse(
                "spec.outboundTrafficPolicy.mode",
                &other,
                "use REGISTRY_ONLY or ALLOW_ANY",
            ),
        }
        for (path, listener) in spec.items("egress", findings) {
            let mut listener = UnreadFields::new(listener, &path, findings);
            sidecar.hosts.extend(listener.texts("hosts", findings).unwrap_or_default());
            listener.leave_out_rest("its hosts are allowed on all their ports", findings);
        }
        let labels = spec.inner(("workloadSelector", "labels"), UnreadFields::labels, findings);
        spec.refuse_rest("only egress and outboundTrafficPolicy are supported", findings);
        sidecar.accounts = labels.map(|labels| sidecar.accounts_with(labels, context, findings));
        sidecar.report_services(context, findings);
        (!findings.is_refused()).then_some(sidecar)
    }

    fn accounts_with(
        &self,
        labels: &LabelMap,
        context: &'a ConversionContext<'_>,
        findings: &mut ObjectFindings<'_>,
    ) -> BTreeSet<&'a str> {
        let pods =
            context.inventory.pods.iter().filter(|pods| pods.owner.namespace == self.namespace);
        let (own, others): (Vec<_>, Vec<_>) =
            pods.partition(|pods| has_labels(pods.labels, labels));
        let accounts: BTreeSet<&str> = own.iter().map(|pods| pods.account()).collect();
        if accounts.is_empty() || others.iter().any(|pods| accounts.contains(pods.account())) {
            let advice = "egress policies apply to service accounts: give these pods their own, \
                and add their Deployments to the files";
            findings.refuse("spec.workloadSelector.labels", labels, advice);
        }
        accounts
    }

    fn report_services(&self, context: &ConversionContext<'_>, findings: &mut ObjectFindings<'_>) {
        let hidden = context.inventory.services.keys().find(|service| {
            let host = format!("{service}.svc.cluster.local");
            !self.imports(Some(self.namespace), service.namespace().as_str(), &host)
        });
        let advice = "Services stay reachable: restrict their clients with access policies";
        match hidden {
            Some(service) if self.is_restricted => {
                findings.leave_out(
                    "spec.egress",
                    &self.hosts,
                    format!("{service} and other {advice}"),
                );
            }
            _ if self.hosts.is_empty() || self.hosts.contains(&"*/*") => {}
            _ => findings.note("spec.egress", &self.hosts, format!("other {advice}")),
        }
    }

    /// Whether workloads in the namespace `own` see `host` of `namespace`.
    fn imports(&self, own: Option<&str>, namespace: &str, host: &str) -> bool {
        let matches = |(from, pattern): (&str, &str)| {
            (from == "*" || from == namespace || from == "." && own == Some(namespace))
                && covers(pattern, host)
        };
        self.hosts.is_empty()
            || self.hosts.iter().filter_map(|listed| listed.split_once('/')).any(matches)
    }

    /// What it allows in one or all namespaces.
    pub(super) fn rules(
        &self,
        entries: &[IstioServiceEntry<'_>],
        namespace: Option<&str>,
    ) -> Vec<Value> {
        let visible = entries.iter().filter(|entry| entry.is_exported_to(namespace));
        let rules = visible.flat_map(|entry| {
            entry.rules(|host| self.imports(namespace, entry.object.namespace, host))
        });
        [cluster_rule()].into_iter().chain(rules).collect()
    }
}
