//! The Services and workload pods found in the manifests.

use crate::object::ManifestObject;
use causeway_model::ServiceName;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) type LabelMap = Map<String, Value>;

/// How many pods of a Service have a set of labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LabelCoverage {
    All,
    None,
    /// Only some do, or the manifests do not show it.
    Unclear,
}

/// A Kubernetes Service.
#[derive(Debug)]
pub(crate) struct InventoryService<'a> {
    pub(crate) spec: &'a Value,
    pub(crate) selector: Option<&'a LabelMap>,
    /// Each port's number and target port. The number is `None` for a headless Service, whose
    /// clients use the pod port.
    ports: Vec<(Option<u16>, &'a Value)>,
    /// Whether every port is declared as HTTP/2.
    pub(crate) is_http2: bool,
}

/// The pod template of a workload.
#[derive(Debug)]
pub(crate) struct InventoryPods<'a> {
    pub(crate) owner: ManifestObject<'a>,
    pub(crate) labels: &'a LabelMap,
    spec: &'a Value,
}

impl<'a> InventoryPods<'a> {
    pub(crate) fn account(&self) -> &'a str {
        self.spec["serviceAccountName"].as_str().unwrap_or("default")
    }
}

/// What the manifests show of the cluster.
#[derive(Debug, Default)]
pub(crate) struct ManifestInventory<'a> {
    pub(crate) services: BTreeMap<ServiceName, InventoryService<'a>>,
    pub(crate) pods: Vec<InventoryPods<'a>>,
    /// The hosts of ServiceEntries.
    external: BTreeSet<&'a str>,
}

impl<'a> ManifestInventory<'a> {
    pub(crate) fn new(objects: &[ManifestObject<'a>]) -> Self {
        let mut inventory = Self::default();
        for object in objects {
            match object.kind {
                "Service" if object.group().is_empty() => {
                    let name = format!("{}.{}", object.name, object.namespace);
                    inventory
                        .services
                        .extend(name.parse().ok().map(|name| (name, service(object.spec()))));
                }
                "ServiceEntry" => {
                    let hosts =
                        object.spec().get("hosts").and_then(Value::as_array).into_iter().flatten();
                    inventory.external.extend(hosts.filter_map(Value::as_str));
                }
                "Pod" | "Deployment" | "StatefulSet" | "DaemonSet" => {
                    inventory.pods.extend(pods(object))
                }
                _ => {}
            }
        }
        inventory
    }

    pub(crate) fn add_service(&mut self, name: ServiceName, spec: &'a Value) {
        self.services.insert(name, service(spec));
    }

    /// The namespaces that have a Service.
    pub(crate) fn namespaces(&self) -> BTreeSet<&str> {
        self.services.keys().map(|name| name.namespace().as_str()).collect()
    }

    /// Resolves `host` as written in `namespace`: `orders`, `orders.shop`,
    /// `orders.shop.svc.cluster.local`.
    pub(crate) fn resolve_host(&self, host: &str, namespace: &str) -> Option<ServiceName> {
        if self.external.contains(host) {
            return None;
        }
        let parts: Vec<&str> = host.trim_end_matches('.').split('.').collect();
        match parts[..] {
            [service] => format!("{service}.{namespace}"),
            [service, namespace] | [service, namespace, "svc", ..] => {
                format!("{service}.{namespace}")
            }
            _ => return None,
        }
        .parse()
        .ok()
    }

    /// The Services that select exactly those pods of `service` that have `labels`.
    pub(crate) fn subset_services(
        &self,
        service: &ServiceName,
        labels: &LabelMap,
    ) -> Vec<&ServiceName> {
        let selector = self.services.get(service).and_then(|known| known.selector);
        let Some(mut wanted) = selector.cloned() else { return Vec::new() };
        wanted.extend(labels.clone());
        let found = self.services.iter().filter(|(name, other)| {
            name.namespace() == service.namespace() && other.selector == Some(&wanted)
        });
        found.map(|(name, _)| name).collect()
    }

    /// How many pods of `service` have `labels`.
    pub(crate) fn coverage(
        &self,
        name: &ServiceName,
        service: &InventoryService<'_>,
        labels: &LabelMap,
    ) -> LabelCoverage {
        let Some(selector) = service.selector else { return LabelCoverage::None };
        if has_labels(selector, labels) {
            return LabelCoverage::All;
        }
        if labels.iter().any(|(key, value)| selector.get(key).is_some_and(|other| other != value)) {
            return LabelCoverage::None;
        }
        let own: Vec<&InventoryPods<'_>> = self.pods_of(name, selector).collect();
        let count = own.iter().filter(|pods| has_labels(pods.labels, labels)).count();
        match count {
            _ if own.is_empty() => LabelCoverage::Unclear,
            0 => LabelCoverage::None,
            _ if count == own.len() => LabelCoverage::All,
            _ => LabelCoverage::Unclear,
        }
    }

    fn pods_of<'s>(
        &'s self,
        name: &ServiceName,
        selector: &'s LabelMap,
    ) -> impl Iterator<Item = &'s InventoryPods<'a>> {
        let namespace = name.namespace().as_str().to_owned();
        self.pods.iter().filter(move |pods| {
            pods.owner.namespace == namespace && has_labels(pods.labels, selector)
        })
    }

    /// The service ports that map to the pod port `target`; `None` if unknown.
    pub(crate) fn ports_to(&self, name: &ServiceName, target: u16) -> Option<Vec<u16>> {
        let service = self.services.get(name)?;
        let mut found = Vec::new();
        for (port, target_port) in &service.ports {
            if self.target(name, service, target_port)? == target {
                found.push(port.unwrap_or(target));
            }
        }
        Some(found)
    }

    /// The ports of `service`, if they are known.
    pub(crate) fn ports(&self, name: &ServiceName) -> Option<Vec<u16>> {
        let service = self.services.get(name)?;
        let number = |(port, target_port): &(Option<u16>, &Value)| {
            port.or_else(|| self.target(name, service, target_port))
        };
        service.ports.iter().map(number).collect()
    }

    /// Resolves a `targetPort`, given by number or name.
    fn target(
        &self,
        name: &ServiceName,
        service: &InventoryService<'_>,
        target_port: &Value,
    ) -> Option<u16> {
        let number = match target_port {
            Value::String(text) => self
                .pods_of(name, service.selector?)
                .find_map(|pods| named_port(pods.spec, text))?,
            number => number.as_u64()?,
        };
        u16::try_from(number).ok()
    }

    /// The services of `namespace`, or of all for `*`.
    pub(crate) fn services_in(&self, namespace: &str) -> impl Iterator<Item = &ServiceName> {
        self.services
            .keys()
            .filter(move |name| ["*", name.namespace().as_str()].contains(&namespace))
    }
}

/// Whether `labels` has all of `wanted`.
pub(crate) fn has_labels(labels: &LabelMap, wanted: &LabelMap) -> bool {
    wanted.iter().all(|(key, value)| labels.get(key) == Some(value))
}

fn service(spec: &Value) -> InventoryService<'_> {
    let ports = || spec.get("ports").and_then(Value::as_array).into_iter().flatten();
    let headless = spec.get("clusterIP").is_some_and(|address| address == "None");
    let numbers = ports().filter_map(|port| {
        let number = port.get("port")?;
        let is_set = |target: &&Value| !target.is_null() && **target != 0 && **target != "";
        let target = port.get("targetPort").filter(is_set).unwrap_or(number);
        let number = number.as_u64()?;
        let number = if headless { None } else { u16::try_from(number).ok() };
        Some((number, target))
    });
    let selector =
        spec.get("selector").and_then(Value::as_object).filter(|selector| !selector.is_empty());
    InventoryService {
        spec,
        selector,
        ports: numbers.collect(),
        is_http2: ports().next().is_some() && ports().all(is_http2),
    }
}

fn is_http2(port: &Value) -> bool {
    let text = |key: &str| port.get(key).and_then(Value::as_str);
    let name = text("name").map(|name| name.split('-').next().unwrap_or_default());
    matches!(text("appProtocol").or(name), Some("grpc" | "http2" | "h2c" | "kubernetes.io/h2c"))
}

fn pods<'a>(object: &ManifestObject<'a>) -> Option<InventoryPods<'a>> {
    let template =
        if object.kind == "Pod" { object.value } else { object.value.pointer("/spec/template")? };
    let labels = template.pointer("/metadata/labels")?.as_object()?;
    Some(InventoryPods { owner: *object, labels, spec: template.get("spec")? })
}

/// The number of the container port called `name`.
fn named_port(spec: &Value, name: &str) -> Option<u64> {
    let containers = spec.get("containers")?.as_array()?.iter();
    let mut ports = containers.filter_map(|container| container.get("ports")?.as_array()).flatten();
    ports
        .find(|port| port.get("name").and_then(Value::as_str) == Some(name))?
        .get("containerPort")?
        .as_u64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::objects;
    use serde_json::json;

    fn service(name: &str, selector: &Value, ports: &Value) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": name, "namespace": "shop" },
            "spec": { "selector": selector, "ports": ports },
        })
    }

    fn manifests() -> Vec<Value> {
        let container = json!({ "ports": [{ "name": "web", "containerPort": 8080 }] });
        let template = json!({
            "metadata": { "labels": { "app": "orders", "version": "v1" } },
            "spec": { "containers": [container] },
        });
        let ports = json!([
            { "port": 80, "targetPort": "web" }, { "port": 81, "targetPort": 0 },
            { "port": 82, "targetPort": 8080 }
        ]);
        vec![
            service("orders", &json!({ "app": "orders" }), &ports),
            service(
                "orders-v1",
                &json!({ "app": "orders", "version": "v1" }),
                &json!([{ "port": 80, "name": "grpc-api" }]),
            ),
            service("pay", &json!({ "app": "pay" }), &json!([{ "port": 80, "targetPort": "web" }])),
            json!({
                "apiVersion": "v1", "kind": "Service",
                "metadata": { "name": "db", "namespace": "shop" },
                "spec": { "clusterIP": "None", "ports": [{ "port": 80, "targetPort": 5432 }] },
            }),
            json!({
                "apiVersion": "apps/v1", "kind": "Deployment",
                "metadata": { "name": "orders", "namespace": "shop" },
                "spec": { "template": template },
            }),
            json!({
                "apiVersion": "networking.istio.io/v1", "kind": "ServiceEntry", "metadata": {},
                "spec": { "hosts": ["a.org"] }
            }),
        ]
    }

    #[test]
    fn hosts_name_services_in_each_form() {
        let manifests = manifests();
        let inventory = ManifestInventory::new(&objects(&manifests, "default"));
        let rows = [
            ("orders", Some("orders.shop")),
            ("orders.bank", Some("orders.bank")),
            ("orders.bank.svc", Some("orders.bank")),
            ("orders.bank.svc.cluster.local", Some("orders.bank")),
            ("orders.bank.svc.cluster.local.", Some("orders.bank")),
            ("a.org", None),
            ("www.a.org", None),
            ("*", None),
            ("*.shop.svc.cluster.local", None),
            ("", None),
        ];
        for (host, expected) in rows {
            let service = inventory.resolve_host(host, "shop").map(|name| name.to_string());
            assert_eq!(service.as_deref(), expected, "{host}");
        }
    }

    #[test]
    fn selectors_are_resolved_to_services() {
        let manifests = manifests();
        let inventory = ManifestInventory::new(&objects(&manifests, "default"));
        let share = |service: &str, labels: Value| {
            let name = service.parse().unwrap();
            inventory.coverage(&name, &inventory.services[&name], labels.as_object().unwrap())
        };
        assert_eq!(share("orders.shop", json!({ "app": "orders" })), LabelCoverage::All);
        assert_eq!(share("orders.shop", json!({ "app": "pay" })), LabelCoverage::None);
        // Known from the Deployment's pod template.
        assert_eq!(share("orders.shop", json!({ "version": "v1" })), LabelCoverage::All);
        assert_eq!(share("orders.shop", json!({ "version": "v2" })), LabelCoverage::None);
        assert_eq!(share("pay.shop", json!({ "version": "v1" })), LabelCoverage::Unclear);

        let orders = "orders.shop".parse().unwrap();
        let subset = |version: &str| {
            let labels = json!({ "version": version });
            inventory
                .subset_services(&orders, labels.as_object().unwrap())
                .pop()
                .map(|name| name.to_string())
        };
        assert_eq!((subset("v1"), subset("v2")), (Some("orders-v1.shop".to_owned()), None));
    }

    #[test]
    fn ports_of_pods_are_found_by_number_and_name() {
        let manifests = manifests();
        let inventory = ManifestInventory::new(&objects(&manifests, "default"));
        let ports = |service: &str, target| inventory.ports_to(&service.parse().unwrap(), target);
        assert_eq!(ports("orders.shop", 8080), Some(vec![80, 82]));
        assert_eq!(ports("orders.shop", 81), Some(vec![81]));
        assert_eq!(ports("orders.shop", 80), Some(vec![]));
        assert_eq!(ports("db.shop", 5432), Some(vec![5432]));
        // The target port is unknown.
        assert_eq!(ports("pay.shop", 8080), None);
        assert_eq!(ports("unknown.shop", 80), None);
        let http2 = |service: &str| inventory.services[&service.parse().unwrap()].is_http2;
        assert!(http2("orders-v1.shop") && !http2("orders.shop"));
    }
}
