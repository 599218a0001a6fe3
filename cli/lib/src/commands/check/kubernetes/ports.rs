//! Checks that Services target ports that their meshed pods declare.

use super::super::finding::{CheckBuilder, abbreviate_list};
use crate::kube::object::{containers, label, name_of, namespace_of, text};
use causeway_api::CheckResult;
use causeway_inject::SIDECAR;
use k8s_openapi::api::core::v1::{Container, ContainerPort, Pod, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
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

/// Checks the Services that select any of `pods`.
pub(super) fn check(services: &[Service], pods: &[Pod]) -> Vec<CheckResult> {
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

fn mismatches(services: &[Service], pods: &[Pod]) -> Vec<PortMismatch> {
    let mut by_namespace: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| label(pod, SIDECAR) == "true") {
        by_namespace.entry(namespace_of(pod)).or_default().push(pod);
    }
    let mut found = Vec::new();
    for service in services {
        // Clients of a headless Service connect to pod addresses on any port they choose.
        let spec = service.spec.as_ref().filter(|spec| text(&spec.cluster_ip) != "None");
        let (Some(spec), namespace) = (spec, namespace_of(service)) else { continue };
        let mut pods = by_namespace.get(namespace).cloned().unwrap_or_default();
        pods.retain(|pod| spec.selector.as_ref().is_some_and(|selector| selects(selector, pod)));
        let name = format!("{} in namespace {namespace}", name_of(service));
        let ports = spec.ports.iter().flatten();
        found.extend(ports.filter_map(|port| PortMismatch::find(&name, port, &pods)));
    }
    found
}

impl PortMismatch {
    /// Compares a port of `service` with the ports that each of its pods declares.
    fn find(service: &str, port: &ServicePort, pods: &[&Pod]) -> Option<Self> {
        let (kind, target) = match port.target_port.clone().unwrap_or(IntOrString::Int(port.port)) {
            IntOrString::String(name) => (PortMismatchKind::Unknown, name),
            IntOrString::Int(number) => (PortMismatchKind::Undeclared, number.to_string()),
        };
        let name_or_number = |one: &ContainerPort| match kind {
            PortMismatchKind::Unknown => one.name.clone(),
            PortMismatchKind::Undeclared => Some(one.container_port.to_string()),
        };
        let declared_by = |container: &Container| -> Vec<String> {
            let ports = container.ports.iter().flatten();
            let ports = ports.filter(|one| protocol(&one.protocol) == protocol(&port.protocol));
            ports.filter_map(name_or_number).collect()
        };
        let mut declared = BTreeSet::new();
        for pod in pods {
            // The sidecar's ports can be targeted, but say nothing about the application.
            let application = containers(pod).filter(|one| one.name != "causeway");
            let ports: Vec<String> = application.flat_map(declared_by).collect();
            let may_have_any = kind == PortMismatchKind::Undeclared && ports.is_empty();
            if may_have_any || containers(pod).any(|one| declared_by(one).contains(&target)) {
                return None;
            }
            declared.extend(ports);
        }
        (!pods.is_empty()).then(|| Self { kind, service: service.to_owned(), target, declared })
    }
}

/// Whether a Service's selector matches a pod in its namespace.
fn selects(selector: &BTreeMap<String, String>, pod: &Pod) -> bool {
    !selector.is_empty() && selector.iter().all(|(key, value)| pod.labels().get(key) == Some(value))
}

fn protocol(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or("TCP")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::object::typed;
    use serde_json::{Value, json};

    fn pod(ports: &Value) -> Pod {
        typed(&json!({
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
        }))
    }

    fn service(port: &Value, cluster_ip: &str) -> Service {
        typed(&json!({
            "metadata": { "name": "orders", "namespace": "shop" },
            "spec": { "clusterIP": cluster_ip, "selector": { "app": "orders" }, "ports": [port] },
        }))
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
        without_selector.spec.as_mut().unwrap().selector = None;
        let mut elsewhere = service(&wrong, "10.96.0.9");
        elsewhere.metadata.namespace = Some("bank".into());
        let checks = check(&[headless, without_selector, elsewhere], &[pod(&json!(null))]);
        assert_eq!((checks.len(), checks[0].state.as_str()), (1, "ok"));
    }
}
