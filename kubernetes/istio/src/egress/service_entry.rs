//! Reads the destinations of a ServiceEntry.

use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use crate::mesh_config::{SERVICE_EXPORT, export_to};
use crate::object::ManifestObject;
use causeway_model::EgressRule;
use serde_json::{Value, json};
use std::net::IpAddr;

const NO_REDIRECT: &str = "an egress policy allows destinations, but does not change them: serve \
    these through exit proxies, or give them sidecars";

pub(super) struct IstioServiceEntry<'a> {
    pub(super) object: &'a ManifestObject<'a>,
    hosts: Vec<&'a str>,
    networks: Vec<String>,
    ports: Vec<u16>,
    /// The namespaces that see it, or `*`.
    export_to: Vec<&'a str>,
}

impl<'a> IstioServiceEntry<'a> {
    pub(super) fn read(
        object: &'a ManifestObject<'a>,
        mesh: &'a Value,
        findings: &mut ObjectFindings<'_>,
    ) -> Option<Self> {
        let mut spec = UnreadFields::new(object.spec(), "spec", findings);
        let hosts = spec.texts("hosts", findings).unwrap_or_default();
        let addresses = spec.texts("addresses", findings).unwrap_or_default();
        let mut networks: Vec<String> = addresses.iter().copied().map(network).collect();
        let ports = ports(&mut spec, findings);
        let own = |name| if name == "." { object.namespace } else { name };
        let export_to =
            export_to(&mut spec, &mesh[SERVICE_EXPORT], findings).unwrap_or_else(|| vec!["*"]);
        let export_to = export_to.into_iter().filter(|name| *name != "~").map(own).collect();
        if let Some(location) =
            spec.text("location", findings).filter(|location| *location != "MESH_EXTERNAL")
        {
            findings.refuse(
                "spec.location",
                &location,
                "give its hosts sidecars, which register them",
            );
        }
        if spec.text("resolution", findings).is_some_and(|resolution| resolution.contains("DNS"))
            && !addresses.is_empty()
        {
            findings.leave_out("spec.addresses", &addresses, NO_REDIRECT);
            networks.clear();
        }
        for (path, endpoint) in spec.items("endpoints", findings) {
            let address = endpoint["address"].as_str().unwrap_or_default();
            let is_listed = hosts.contains(&address) || networks.contains(&network(address));
            if !is_listed || endpoint.get("ports").is_some() {
                findings.refuse(&path, endpoint, NO_REDIRECT);
            }
        }
        spec.refuse_rest("an egress policy has only hosts, networks and ports", findings);
        if hosts.is_empty() || ports.is_empty() {
            findings.refuse("spec", object.spec(), "specify hosts and ports");
        }
        let entry = Self { object, hosts, networks, ports, export_to };
        for rule in entry.rules(|_| true) {
            findings.validate::<EgressRule>("egress policy", &rule);
        }
        (!findings.is_refused()).then_some(entry)
    }

    /// The namespaces that may see more of it than others.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &'a str> {
        self.export_to.iter().copied().filter(|name| *name != "*").chain([self.object.namespace])
    }

    /// Whether one or all namespaces see it.
    pub(super) fn is_exported_to(&self, namespace: Option<&str>) -> bool {
        self.export_to.iter().any(|name| *name == "*" || Some(*name) == namespace)
    }

    /// One rule for each host that `is_visible`, so that lists can be compared.
    pub(super) fn rules(&self, is_visible: impl Fn(&str) -> bool) -> Vec<Value> {
        let hosts = self.hosts.iter().filter(|host| is_visible(host));
        let mut rules: Vec<_> =
            hosts.map(|host| json!({ "hosts": [host], "ports": self.ports })).collect();
        if !rules.is_empty() && !self.networks.is_empty() {
            rules.push(json!({ "cidrs": self.networks, "ports": self.ports }));
        }
        rules
    }
}

fn network(address: &str) -> String {
    match address.parse() {
        Ok(IpAddr::V4(ip)) => format!("{ip}/32"),
        Ok(IpAddr::V6(ip)) => format!("{ip}/128"),
        Err(_) => address.to_owned(),
    }
}

fn ports(spec: &mut UnreadFields<'_>, findings: &mut ObjectFindings<'_>) -> Vec<u16> {
    let mut numbers = Vec::new();
    for (path, port) in spec.items("ports", findings) {
        let mut port = UnreadFields::new(port, &path, findings);
        let number = port.port("number", findings);
        match port.port("targetPort", findings).filter(|target| Some(*target) != number) {
            // This usually adds TLS, so the port must not be allowed without it.
            Some(target) => findings.leave_out(&port.path_of("targetPort"), &target, NO_REDIRECT),
            None => numbers.extend(number),
        }
        port.take("name");
        port.take("protocol");
        port.refuse_rest("unknown field", findings);
    }
    numbers
}
