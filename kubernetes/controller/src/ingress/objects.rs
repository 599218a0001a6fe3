//! The parts of Kubernetes objects that ingresses depend on.

use crate::kinds::{GATEWAY_API, GRPC_ROUTE, HTTP_ROUTE, SourceKind, gateway_kind};
use crate::object_key::ObjectKey;
use crate::resources::object_status::{ObjectStatus, StatusCondition};
use causeway_identity::PublicCertificate;
use causeway_model::ingress::ACCOUNT_SUFFIX;
use causeway_model::route::HostPattern;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::NodeAddress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The `controllerName` of our GatewayClasses.
pub(super) const CONTROLLER_NAME: &str = "causeway.mesh/ingress";
/// The annotation of a route with further fields for its rules.
pub(super) const RULES: &str = "causeway.mesh/rules";
pub(super) const GATEWAY_CLASS: SourceKind = gateway_kind("GatewayClass", "gatewayclasses");
pub(super) const GATEWAY: SourceKind = gateway_kind("Gateway", "gateways");
pub(super) static ROUTE_KINDS: [SourceKind; 4] = [
    HTTP_ROUTE,
    GRPC_ROUTE,
    gateway_kind("TLSRoute", "tlsroutes"),
    gateway_kind("TCPRoute", "tcproutes"),
];
pub(super) const BACKEND_TLS_POLICY: SourceKind =
    gateway_kind("BackendTLSPolicy", "backendtlspolicies");

/// The field at `path`. It may be missing, but the API's schemas allow no malformed one.
pub(super) fn field<T: DeserializeOwned + Default>(object: &DynamicObject, path: &str) -> T {
    object.data.pointer(path).and_then(|value| T::deserialize(value).ok()).unwrap_or_default()
}

pub(super) struct GatewayObject {
    pub(super) metadata: ObjectMeta,
    pub(super) spec: KubeGatewaySpec,
    /// The JSON of `spec`.
    pub(super) source: Arc<str>,
    pub(super) status: KubeGatewayStatus,
}

impl GatewayObject {
    pub(super) fn of(object: DynamicObject) -> Self {
        Self {
            spec: field(&object, "/spec"),
            source: object.data["spec"].to_string().into(),
            status: field(&object, "/status"),
            metadata: object.metadata,
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubeGatewaySpec {
    pub(super) gateway_class_name: String,
    pub(super) listeners: Vec<KubeListener>,
    pub(super) addresses: Vec<Value>,
    pub(super) infrastructure: Value,
    pub(super) tls: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubeListener {
    pub(super) name: String,
    pub(super) hostname: Option<String>,
    pub(super) port: u16,
    pub(super) protocol: String,
    pub(super) tls: ListenerTls,
    pub(super) allowed_routes: AllowedRoutes,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ListenerTls {
    pub(super) mode: String,
    pub(super) certificate_refs: Vec<KubeReference>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct AllowedRoutes {
    pub(super) namespaces: RouteNamespaces,
    pub(super) kinds: Vec<KubeReference>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RouteNamespaces {
    pub(super) from: String,
    pub(super) selector: Option<LabelSelector>,
}

/// The API server fills in the default group and kind.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubeReference {
    pub(super) group: String,
    pub(super) kind: String,
    pub(super) namespace: Option<String>,
    pub(super) name: String,
    pub(super) section_name: Option<String>,
    pub(super) port: Option<u16>,
}

impl KubeReference {
    /// Its target, for an object in the namespace `own`.
    pub(super) fn key(&self, own: &str) -> ObjectKey {
        ObjectKey::new(self.namespace.as_deref().unwrap_or(own), &self.name)
    }
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KubeGatewayStatus {
    pub(super) addresses: Vec<Value>,
    pub(super) conditions: Vec<StatusCondition>,
    pub(super) listeners: Vec<ListenerStatus>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ListenerStatus {
    pub(super) name: String,
    pub(super) supported_kinds: Vec<Value>,
    pub(super) attached_routes: usize,
    pub(super) conditions: Vec<StatusCondition>,
}

/// A route of any kind.
pub(super) struct RouteObject {
    pub(super) metadata: ObjectMeta,
    /// The Gateways among its parents, each with the original reference.
    pub(super) parents: Vec<(KubeReference, Value)>,
    pub(super) hostnames: Vec<HostPattern>,
    /// The JSON of what is translated. As a `Value`, it would take ten times the memory.
    pub(super) source: Arc<str>,
    pub(super) status: ObjectStatus,
}

impl RouteObject {
    pub(super) fn of(object: DynamicObject) -> Self {
        let parent = |original: Value| {
            let parent = KubeReference::deserialize(&original).ok()?;
            (parent.group == GATEWAY_API && parent.kind == GATEWAY.kind)
                .then_some((parent, original))
        };
        let spec = &object.data["spec"];
        let extensions = object.annotations().get(RULES);
        let source =
            json!({ "hostnames": spec["hostnames"], "rules": spec["rules"], RULES: extensions });
        Self {
            parents: field::<Vec<_>>(&object, "/spec/parentRefs")
                .into_iter()
                .filter_map(parent)
                .collect(),
            hostnames: field(&object, "/spec/hostnames"),
            source: source.to_string().into(),
            status: field(&object, "/status"),
            metadata: ObjectMeta {
                annotations: None,
                labels: None,
                managed_fields: None,
                ..object.metadata
            },
        }
    }
}

/// The chain and key of a TLS Secret as PEM, or why they are invalid.
pub(super) fn certificate(secret: &DynamicObject) -> Result<Arc<str>, String> {
    let mut data: BTreeMap<String, ByteString> = field(secret, "/data");
    let files = ["tls.crt", "tls.key"].map(|name| data.remove(name).unwrap_or_default().0);
    let pem = String::from_utf8_lossy(&files.join(&b'\n')).into_owned();
    PublicCertificate::from_pem(&pem, &pem).map(|_| pem.into()).map_err(|error| error.to_string())
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct NamedPort {
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) protocol: String,
    pub(super) app_protocol: String,
}

pub(super) struct ServiceObject {
    pub(super) ports: Vec<NamedPort>,
    /// `None` as text if it is headless, and empty for the type ExternalName.
    pub(super) cluster_ip: String,
    /// The IP addresses or host names at which clients reach it.
    pub(super) addresses: Vec<String>,
    pub(super) is_node_port: bool,
}

impl ServiceObject {
    pub(super) fn of(object: &DynamicObject) -> Self {
        let balancers: Vec<Value> = field(object, "/status/loadBalancer/ingress");
        let balancers = balancers
            .iter()
            .filter_map(|balancer| balancer["ip"].as_str().or(balancer["hostname"].as_str()));
        let addresses = match object.data["spec"]["type"] == "LoadBalancer" {
            true => balancers.map(String::from).collect(),
            false => field(object, "/spec/clusterIPs"),
        };
        Self {
            ports: field(object, "/spec/ports"),
            cluster_ip: field(object, "/spec/clusterIP"),
            addresses,
            is_node_port: object.data["spec"]["type"] == "NodePort",
        }
    }
}

pub(super) struct SliceObject {
    pub(super) service: String,
    pub(super) ports: Vec<NamedPort>,
    pub(super) ready: Vec<std::net::IpAddr>,
    /// The nodes of those, if the Service belongs to a Gateway.
    pub(super) nodes: Vec<String>,
}

impl SliceObject {
    pub(super) fn of(object: &DynamicObject) -> Self {
        let endpoints = object.data["endpoints"].as_array().into_iter().flatten();
        let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false);
        let service = object.labels().get(crate::labels::SERVICE_NAME).cloned().unwrap_or_default();
        let nodes = ready.clone().filter_map(|endpoint| endpoint["nodeName"].as_str());
        Self {
            nodes: match service.ends_with(ACCOUNT_SUFFIX) {
                true => nodes.map(str::to_owned).collect(),
                false => Vec::new(),
            },
            service,
            ports: field(object, "/ports"),
            ready: ready
                .filter_map(|endpoint| endpoint["addresses"][0].as_str()?.parse().ok())
                .collect(),
        }
    }
}

/// The addresses at which clients outside the cluster reach a node.
pub(super) fn node_addresses(node: &DynamicObject) -> Vec<String> {
    let all: Vec<NodeAddress> = field(node, "/status/addresses");
    let has_external = all.iter().any(|address| address.type_ == "ExternalIP");
    let wanted = if has_external { "ExternalIP" } else { "InternalIP" };
    all.into_iter().filter(|address| address.type_ == wanted).map(|one| one.address).collect()
}
