//! Converts a VirtualService to the HTTPRoutes and TLSRoutes for one Gateway.

use super::audience::RouteAudience;
use super::backend::backends;
use super::gateway_api::GatewayRuleWriter;
use super::http_rule::{IstioHttpRule, http_rules};
use crate::ConversionContext;
use crate::document::ConvertedDocument;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use crate::gateway::{IstioListener, ListenerUse, MAX_PARENTS};
use crate::hosts::overlap;
use crate::mesh_config::{VIRTUAL_SERVICE_EXPORT, export_to};
use causeway_model::route::{HostPattern, Route};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The limit of the Gateway API.
const MAX_HOSTS: usize = 16;

pub(super) struct IngressRoute<'a> {
    pub(super) name: &'a str,
    pub(super) audience: RouteAudience<'a>,
    pub(super) listeners: &'a [IstioListener<'a>],
    pub(super) context: &'a ConversionContext<'a>,
}

impl IngressRoute<'_> {
    pub(super) fn convert(
        &self,
        mut spec: UnreadFields<'_>,
        findings: &mut ObjectFindings<'_>,
    ) -> Vec<ConvertedDocument> {
        let hosts = spec.texts("hosts", findings).unwrap_or_default();
        let http = http_rules(&mut spec, self.audience, self.context, findings);
        let mut documents = self.http_routes(&http, &hosts, findings);
        for (path, rule) in spec.items("tls", findings) {
            if self.audience.uses_rule(rule) {
                documents
                    .extend(self.tls_routes(UnreadFields::new(rule, &path, findings), findings));
            }
        }
        let default = &self.context.mesh[VIRTUAL_SERVICE_EXPORT];
        if let Some(visible) = export_to(&mut spec, default, findings) {
            findings.leave_out(
                "spec.exportTo",
                &visible,
                "check that the Gateway may use this route",
            );
        }
        spec.leave_out_rest("an ingress serves only HTTP, HTTPS and TLS passthrough", findings);
        if documents.is_empty() && !findings.is_refused() {
            let advice = "no server of the Gateway accepts these hosts with these rules";
            findings.refuse("spec.hosts", &hosts, advice);
        }
        if findings.is_refused() { Vec::new() } else { documents }
    }

    fn accepting(&self, usage: ListenerUse, hosts: &[&str]) -> Vec<&IstioListener<'_>> {
        let accepts = |listener: &&IstioListener<'_>| {
            listener.usage == usage
                && ["*", self.audience.namespace].contains(&listener.namespace)
                && hosts.iter().any(|host| overlap(host, listener.host))
        };
        self.listeners.iter().filter(accepts).collect()
    }

    /// Each port that a rule matches on gets its own routes.
    fn http_routes(
        &self,
        http: &[IstioHttpRule],
        hosts: &[&str],
        findings: &mut ObjectFindings<'_>,
    ) -> Vec<ConvertedDocument> {
        let conditions = http.iter().flat_map(|rule| &rule.conditions);
        let named: BTreeSet<u16> = conditions.filter_map(|condition| condition.port).collect();
        let mut by_port = BTreeMap::<_, Vec<_>>::new();
        let mut documents = Vec::new();
        for listener in self.accepting(ListenerUse::Http, hosts) {
            by_port.entry(named.get(&listener.server_port).copied()).or_default().push(listener);
        }
        for (port, listeners) in by_port {
            let rules = super::rules(http, port, findings);
            documents.extend(self.documents("HTTPRoute", &listeners, hosts, rules, findings));
        }
        documents
    }

    fn tls_routes(
        &self,
        mut rule: UnreadFields<'_>,
        findings: &mut ObjectFindings<'_>,
    ) -> Vec<ConvertedDocument> {
        let backends = backends(&mut rule, self.audience.namespace, self.context, findings);
        let mut action = Value::from(backends.policy);
        let mut documents = Vec::new();
        action["backendRefs"] = backends.refs.into();
        let matches = rule.items("match", findings).into_iter();
        for (path, condition) in
            matches.filter(|(_, condition)| self.audience.uses_match(condition))
        {
            let mut condition = UnreadFields::new(condition, &path, findings);
            let hosts = condition.texts("sniHosts", findings).unwrap_or_default();
            let port = condition.port("port", findings);
            condition.texts("gateways", findings);
            condition.refuse_rest("a TLSRoute matches only on the host and the port", findings);
            if hosts.contains(&"*") {
                findings.refuse(&path, &hosts, "a TLSRoute needs host names: list them");
            }
            let mut listeners = self.accepting(ListenerUse::Passthrough, &hosts);
            listeners.retain(|listener| port.is_none_or(|port| port == listener.server_port));
            documents.extend(self.documents(
                "TLSRoute",
                &listeners,
                &hosts,
                vec![action.clone()],
                findings,
            ));
        }
        rule.refuse_rest("unknown field", findings);
        documents
    }

    /// As many routes as the limits of the API require, and the grants for their backends.
    fn documents(
        &self,
        kind: &'static str,
        listeners: &[&IstioListener<'_>],
        hosts: &[&str],
        rules: Vec<Value>,
        findings: &mut ObjectFindings<'_>,
    ) -> Vec<ConvertedDocument> {
        if rules.is_empty() {
            return Vec::new();
        }
        let Some((namespace, name)) = self.audience.gateway else {
            return Vec::new();
        };
        findings.validate::<Route>(
            "route",
            &json!({ "parentRefs": [{ "name": "a.b" }], "rules": rules }),
        );
        let parent =
            |section| json!({ "name": name, "namespace": namespace, "sectionName": section });
        let parents: Vec<Value> = listeners.iter().map(|listener| parent(&listener.name)).collect();
        let mut writer = GatewayRuleWriter::new(kind, self.audience.namespace, self.context);
        let routes = writer.routes(self.name, rules).unwrap_or_else(|advice| {
            findings.refuse("spec", &Value::Null, advice);
            Vec::new()
        });
        let mut documents = writer.grants;
        for hosts in host_lists(hosts, findings) {
            for parents in parents.chunks(MAX_PARENTS) {
                documents.extend(routes.iter().cloned().map(|mut route| {
                    route.spec["parentRefs"] = parents.into();
                    route.spec["hostnames"] = json!(hosts);
                    route
                }));
            }
        }
        documents
    }
}

/// An empty list means all hosts.
fn host_lists(hosts: &[&str], findings: &mut ObjectFindings<'_>) -> Vec<Vec<HostPattern>> {
    if hosts.contains(&"*") {
        return vec![Vec::new()];
    }
    let parse = |host: &&str| {
        let parsed = host.parse::<HostPattern>();
        parsed.map_err(|error| findings.refuse("spec.hosts", host, error.to_string())).ok()
    };
    Vec::from_iter(hosts.iter().filter_map(parse)).chunks(MAX_HOSTS).map(<[_]>::to_vec).collect()
}
