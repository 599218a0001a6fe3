//! Checks that Services target ports that their meshed pods declare.

use super::super::finding::{CheckBuilder, abbreviate_list};
use crate::kube::{items, label, text};
use causeway_api::CheckResult;
use causeway_inject::SIDECAR;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// How a Service's target port fails to match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PortMismatchKind {
    /// No container declares a port with this name.
    Unknown,
    /// No container declares this number, although every pod declares other ports.
    Undeclared,
}

/// A Service port that its pods do not declare.
struct PortMismatch {
    kind: PortMismatchKind,
    /// The Service: `orders in namespace shop`.
    service: String,
    /// The `targetPort`, as a name or a number.
    target: String,
    /// The port names or numbers that its pods declare.
    declared: BTreeSet<String>,
}

/// A port that a container declares.
struct DeclaredPort<'a> {
    name: &'a str,
    protocol: &'a str,
    number: Option<u64>,
    /// Whether it belongs to the sidecar container.
    is_sidecar: bool,
}

/// Checks the Services that select any of `pods`.
pub(super) fn check(services: &[Value], pods: &[Value]) -> Vec<CheckResult> {
    let finding = CheckBuilder::new("ports of Services");
    let found = mismatches(services, pods);
    let of = |kind: PortMismatchKind| {
        let mut those = found.iter().filter(move |one| one.kind == kind).peekable();
        let PortMismatch { service, target, declared, .. } = *those.peek()?;
        let declared: Vec<&String> = declared.iter().collect();
        let declared = if declared.is_empty() {
            "nothing".to_owned()
        } else {
            format!("only {}", abbreviate_list(&declared))
        };
        let cause = format!("{service} has targetPort {target}, but its pods declare {declared}");
        Some((abbreviate_list(&those.map(|one| &one.service).collect::<Vec<_>>()), cause))
    };
    let unknown = of(PortMismatchKind::Unknown).map(|(services, cause)| {
        let fix = "correct the Service's targetPort, or name the port in the pod template";
        finding.failed(format!("unknown target port name: {services}"), cause, fix)
    });
    let undeclared = of(PortMismatchKind::Undeclared).map(|(services, cause)| {
        let fix = "none needed if the application listens on that port; otherwise correct the \
            Service's targetPort";
        finding.note(format!("target port not declared by any pod: {services}"), cause, fix)
    });
    let checks: Vec<CheckResult> = unknown.into_iter().chain(undeclared).collect();
    if checks.is_empty() { vec![finding.ok("all target ports match their pods")] } else { checks }
}

fn mismatches(services: &[Value], pods: &[Value]) -> Vec<PortMismatch> {
    let mut by_namespace: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| label(pod, SIDECAR) == "true") {
        by_namespace.entry(text(pod, "/metadata/namespace")).or_default().push(pod);
    }
    let mut found = Vec::new();
    // Clients of a headless Service connect to pod addresses on any port they choose.
    for service in services.iter().filter(|service| text(service, "/spec/clusterIP") != "None") {
        let namespace = text(service, "/metadata/namespace");
        let candidates = by_namespace.get(namespace).map(Vec::as_slice).unwrap_or_default();
        let selected: Vec<Vec<DeclaredPort<'_>>> = candidates
            .iter()
            .filter(|pod| selects(service, pod))
            .map(|pod| declared(pod))
            .collect();
        let name = format!("{} in namespace {namespace}", text(service, "/metadata/name"));
        found.extend(
            items(service, "/spec/ports")
                .filter_map(|port| PortMismatch::find(&name, port, &selected)),
        );
    }
    found
}

impl PortMismatch {
    /// Compares a port of `service` with the ports that each of its pods declares.
    fn find(service: &str, port: &Value, pods: &[Vec<DeclaredPort<'_>>]) -> Option<Self> {
        let (protocol, target) = (protocol(port), port.get("targetPort").unwrap_or(&port["port"]));
        let is_target = |one: &DeclaredPort<'_>| match target {
            Value::String(name) => one.name == name,
            number => one.number == number.as_u64(),
        };
        if pods.is_empty()
            || pods.iter().flatten().any(|one| one.protocol == protocol && is_target(one))
        {
            return None;
        }
        let kind = if target.is_string() {
            PortMismatchKind::Unknown
        } else {
            PortMismatchKind::Undeclared
        };
        let declares_nothing =
            |pod: &Vec<DeclaredPort<'_>>| application_ports(pod, protocol).next().is_none();
        if kind == PortMismatchKind::Undeclared && pods.iter().any(declares_nothing) {
            return None;
        }
        let declared = pods.iter().flat_map(|pod| application_ports(pod, protocol)).filter_map(
            |one| match kind {
                PortMismatchKind::Unknown => {
                    Some(one.name.to_owned()).filter(|name| !name.is_empty())
                }
                PortMismatchKind::Undeclared => one.number.map(|number| number.to_string()),
            },
        );
        let (service, declared) = (service.to_owned(), declared.collect());
        let target = target.as_str().map_or_else(|| target.to_string(), str::to_owned);
        Some(Self { kind, service, target, declared })
    }
}

/// A pod's declared ports, excluding the sidecar's.
fn application_ports<'p>(
    pod: &'p [DeclaredPort<'p>],
    protocol: &'p str,
) -> impl Iterator<Item = &'p DeclaredPort<'p>> {
    pod.iter().filter(move |one| one.protocol == protocol && !one.is_sidecar)
}

/// Whether a Service selects a pod in its namespace.
fn selects(service: &Value, pod: &Value) -> bool {
    let selector = service.pointer("/spec/selector").and_then(Value::as_object);
    selector.is_some_and(|selector| {
        !selector.is_empty()
            && selector.iter().all(|(name, value)| &pod["metadata"]["labels"][name] == value)
    })
}

/// The ports of a pod's containers and native sidecars, which Services can target by name.
fn declared(pod: &Value) -> Vec<DeclaredPort<'_>> {
    let native_sidecars =
        items(pod, "/spec/initContainers").filter(|one| one["restartPolicy"] == "Always");
    let containers = items(pod, "/spec/containers").chain(native_sidecars);
    let ports = containers.flat_map(|container| {
        let is_sidecar = container["name"] == "causeway";
        items(container, "/ports").map(move |port| DeclaredPort {
            name: text(port, "/name"),
            protocol: protocol(port),
            number: port["containerPort"].as_u64(),
            is_sidecar,
        })
    });
    ports.collect()
}

fn protocol(port: &Value) -> &str {
    port["protocol"].as_str().unwrap_or("TCP")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(ports: &Value) -> Value {
        json!({
            "metadata": {
                "name": "orders-0", "namespace": "shop",
                "labels": { "app": "orders", SIDECAR: "true" },
            },
            "spec": {
                "initContainers": [{
                    "name": "causeway", "restartPolicy": "Always",
                    "ports": [{ "name": "causeway", "containerPort": 7446, "protocol": "TCP" }],
                }],
                "containers": [{ "name": "app", "ports": ports }],
            },
        })
    }

    fn service(port: &Value, cluster_ip: &str) -> Value {
        json!({
            "metadata": { "name": "orders", "namespace": "shop" },
            "spec": { "clusterIP": cluster_ip, "selector": { "app": "orders" }, "ports": [port] },
        })
    }

    fn states(port: &Value, ports: &Value) -> Vec<String> {
        let checks = check(&[service(port, "10.96.0.7")], &[pod(ports)]);
        checks
            .into_iter()
            .map(|check| format!("{} {}", check.state, check.cause.unwrap_or_default()))
            .collect()
    }

    #[test]
    fn an_undeclared_port_name_is_a_failure() {
        let ports = json!([{ "name": "http", "containerPort": 8080, "protocol": "TCP" }]);
        let named = |name: &str| {
            states(&json!({ "port": 80, "targetPort": name, "protocol": "TCP" }), &ports)
        };
        assert_eq!(named("http"), ["ok "]);
        let expected =
            "failed orders in namespace shop has targetPort web, but its pods declare only http";
        assert_eq!(named("web"), [expected]);
        let datagrams = json!({ "port": 80, "targetPort": "http", "protocol": "UDP" });
        assert!(states(&datagrams, &ports)[0].starts_with("failed"), "the protocol is part of it");
    }

    #[test]
    fn an_undeclared_port_number_is_noted_if_other_ports_are_declared() {
        let port = json!({ "port": 80, "targetPort": 9090, "protocol": "TCP" });
        let other = json!([{ "containerPort": 8080, "protocol": "TCP" }]);
        let expected =
            "ok orders in namespace shop has targetPort 9090, but its pods declare only 8080";
        assert_eq!(states(&port, &other), [expected]);
        assert_eq!(states(&port, &json!(null)), ["ok "], "most applications declare nothing");
        assert_eq!(states(&port, &json!([{ "containerPort": 9090 }])), ["ok "]);
    }

    #[test]
    fn services_that_proxy_to_no_meshed_pod_are_skipped() {
        let wrong = json!({ "port": 80, "targetPort": "web" });
        let headless = service(&wrong, "None");
        let mut without_selector = service(&wrong, "10.96.0.8");
        without_selector["spec"]["selector"] = json!(null);
        let mut elsewhere = service(&wrong, "10.96.0.9");
        elsewhere["metadata"]["namespace"] = "bank".into();
        let checks = check(&[headless, without_selector, elsewhere], &[pod(&json!(null))]);
        assert_eq!((checks.len(), checks[0].state.as_str()), (1, "ok"));
    }
}
