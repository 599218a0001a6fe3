//! Maps a Service's ports to pod ports and protocols.

use crate::pod_manifest::{PodManifest, PortReference};
use crate::unset_fields::namespace_of;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The parts of a Kubernetes Service that injection needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceManifest {
    name: String,
    namespace: String,
    selector: Map<String, Value>,
    ports: Vec<ServiceManifestPort>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ServiceManifestPort {
    port: u64,
    target: PortReference,
    protocol: &'static str,
}

impl ServiceManifest {
    /// Parses a manifest, defaulting to `namespace`. Returns `None` unless it is a Service with a
    /// selector.
    pub fn read(manifest: &Value, namespace: &str) -> Option<Self> {
        if manifest.get("kind")?.as_str()? != "Service"
            || manifest.get("apiVersion")?.as_str()? != "v1"
        {
            return None;
        }
        let selector = manifest.pointer("/spec/selector")?.as_object()?.clone();
        let ports = manifest.pointer("/spec/ports")?.as_array()?;
        Some(Self {
            name: manifest.pointer("/metadata/name")?.as_str()?.to_owned(),
            namespace: namespace_of(manifest, namespace).to_owned(),
            selector,
            ports: ports.iter().filter_map(port).collect(),
        })
        .filter(|service| !service.selector.is_empty())
    }

    fn selects(&self, namespace: &str, pod: &PodManifest) -> bool {
        self.namespace == namespace
            && self.selector.iter().all(|(name, value)| pod.labels.get(name) == Some(value))
    }

    /// The Service's TCP ports, each with its target on `pod` in `namespace`. Empty if it does not
    /// select the pod.
    pub fn tcp_targets(&self, pod: &Value, namespace: &str) -> BTreeMap<u16, u16> {
        let pod = PodManifest::read(pod);
        if !self.selects(namespace, &pod) {
            return BTreeMap::new();
        }
        let with_target = |port: &ServiceManifestPort| {
            let target = port.target.resolve(pod.all_containers())?;
            Some((port.port.try_into().ok()?, target.try_into().ok()?))
        };
        self.ports.iter().filter(|port| port.protocol != "/udp").filter_map(with_target).collect()
    }

    /// The `causeway sidecar --serve` values for `pod`.
    pub(crate) fn served(&self, namespace: &str, pod: &PodManifest) -> Vec<String> {
        if !self.selects(namespace, pod) {
            return Vec::new();
        }
        let serve = |port: &ServiceManifestPort| {
            let target = port.target.resolve(pod.all_containers())?;
            Some(format!(
                "{}.{}:{}{}=127.0.0.1:{target}",
                self.name, self.namespace, port.port, port.protocol
            ))
        };
        self.ports.iter().filter_map(serve).collect()
    }
}

fn port(port: &Value) -> Option<ServiceManifestPort> {
    let number = port.get("port")?;
    let is_set = |target: &&Value| !target.is_null() && **target != 0 && **target != "";
    let target = PortReference::read(port.get("targetPort").filter(is_set).unwrap_or(number))?;
    Some(ServiceManifestPort { port: number.as_u64()?, target, protocol: protocol(port)? })
}

fn protocol(port: &Value) -> Option<&'static str> {
    let text = |key: &str| port.get(key).and_then(Value::as_str).unwrap_or_default();
    port_protocol(text("protocol"), text("appProtocol"), text("name"))
}

/// The mesh protocol suffix for a Service port, from its `protocol`, `appProtocol` and `name`
/// fields. An empty suffix enables protocol detection. Returns `None` for SCTP.
pub fn port_protocol(transport: &str, app_protocol: &str, name: &str) -> Option<&'static str> {
    match transport {
        "" | "TCP" => {}
        "UDP" => return Some("/udp"),
        _ => return None,
    }
    let declared = match app_protocol {
        "" => name.split('-').next().unwrap_or_default(),
        declared => declared,
    };
    Some(match declared.to_ascii_lowercase().as_str() {
        "http" | "http2" | "h2c" | "ws" | "kubernetes.io/h2c" | "kubernetes.io/ws" => "/http",
        "grpc" => "/grpc",
        "https" | "tls" | "wss" | "kubernetes.io/wss" | "tcp" | "mysql" | "mongo" | "redis" => {
            "/opaque"
        }
        _ => "",
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn served(port: &Value) -> Vec<String> {
        let manifest = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": { "name": "orders" },
            "spec": { "selector": { "app": "orders" }, "ports": [port] },
        });
        let spec =
            json!({ "containers": [{ "ports": [{ "name": "web", "containerPort": 8080 }] }] });
        let labels = json!({ "app": "orders", "tier": "1" });
        let pod = PodManifest::read(&json!({ "metadata": { "labels": labels }, "spec": spec }));
        ServiceManifest::read(&manifest, "shop").unwrap().served("shop", &pod)
    }

    #[test]
    fn ports_have_their_targets_and_protocols() {
        for (port, expected) in [
            (json!({ "port": 80 }), "orders.shop:80=127.0.0.1:80"),
            (
                json!({ "port": 80, "targetPort": "web", "name": "http" }),
                "orders.shop:80/http=127.0.0.1:8080",
            ),
            (
                json!({ "port": 90, "targetPort": 9, "name": "grpc-api" }),
                "orders.shop:90/grpc=127.0.0.1:9",
            ),
            (
                json!({ "port": 90, "appProtocol": "kubernetes.io/h2c", "name": "tcp" }),
                "orders.shop:90/http=127.0.0.1:90",
            ),
            (json!({ "port": 53, "protocol": "UDP" }), "orders.shop:53/udp=127.0.0.1:53"),
            (json!({ "port": 443, "name": "https" }), "orders.shop:443/opaque=127.0.0.1:443"),
        ] {
            assert_eq!(served(&port), [expected]);
        }
        assert!(served(&json!({ "port": 80, "targetPort": "nobody" })).is_empty());
        assert!(served(&json!({ "port": 80, "protocol": "SCTP" })).is_empty());
    }

    #[test]
    fn a_service_selects_pods_only_in_its_namespace() {
        let manifest = |selector: Value| {
            json!({
                "apiVersion": "v1", "kind": "Service",
                "metadata": { "name": "orders", "namespace": "shop" },
                "spec": { "selector": selector, "ports": [{ "port": 80 }] },
            })
        };
        let service =
            ServiceManifest::read(&manifest(json!({ "app": "orders" })), "default").unwrap();
        let serves = |namespace, app| {
            let pod = PodManifest::read(&json!({ "metadata": { "labels": { "app": app } } }));
            !service.served(namespace, &pod).is_empty()
        };
        assert!(serves("shop", "orders") && !serves("bank", "orders") && !serves("shop", "web"));
        assert_eq!(
            ServiceManifest::read(&manifest(json!({})), "shop"),
            None,
            "somebody else says where it leads"
        );
    }
}
