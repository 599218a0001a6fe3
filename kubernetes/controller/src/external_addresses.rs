//! Finds the addresses at which linked clusters reach the gateway in this pod.

use crate::admin::GatewayAdminApi;
use crate::error_chain::with_causes;
use crate::install_scope::InstallScope;
use causeway_api::AdvertiseRequest;
use http::Method;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, Service, ServicePort};
use kube::{Api, Client};
use serde_json::Value;
use std::time::Duration;

/// Interval between checks for address changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How gateways are reached from outside the Kubernetes cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum GatewayExposure {
    /// Through the node port of a per-gateway Service.
    NodePort,
    /// Through the overlay port on the pod's node.
    HostPort,
    /// Through the load balancer of a per-gateway Service.
    LoadBalancer,
    /// Not reachable from outside.
    None,
}

/// The type of node address to advertise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum NodeAddressType {
    /// `ExternalIP`
    External,
    /// `InternalIP`
    Internal,
}

/// Why the external addresses are unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExternalAddressError {
    #[error("reading {kind} {name}")]
    Read { kind: &'static str, name: String, source: kube::Error },
    #[error("the Service {0} has no node port yet")]
    NoNodePort(String),
}

/// Looks up the gateway's external addresses.
#[derive(Clone)]
pub(crate) struct ExternalAddresses {
    pub(crate) client: Client,
    pub(crate) install: InstallScope,
    pub(crate) exposure: GatewayExposure,
    /// The node of this pod.
    pub(crate) node: String,
    /// The overlay port on the node, for [`GatewayExposure::HostPort`].
    pub(crate) host_port: u16,
    /// The type of node address to use; `None` prefers external addresses.
    pub(crate) node_address: Option<NodeAddressType>,
}

impl ExternalAddresses {
    /// Returns each address as `HOST:PORT`. Empty until one is assigned.
    pub(crate) async fn addresses(&self) -> Result<Vec<String>, ExternalAddressError> {
        match self.exposure {
            GatewayExposure::None => Ok(Vec::new()),
            GatewayExposure::HostPort => {
                let node = self.node().await?;
                Ok(node_addresses(&node, self.node_address)
                    .map(|host| host_and_port(host, self.host_port))
                    .collect())
            }
            GatewayExposure::NodePort => {
                let service = self.service().await?;
                let port = overlay(&service).and_then(|port| u16::try_from(port.node_port?).ok());
                let port =
                    port.ok_or_else(|| ExternalAddressError::NoNodePort(self.install.pod.clone()))?;
                let node = self.node().await?;
                let served = node_addresses(&node, self.node_address)
                    .filter(|host| supports_family(&service, host));
                Ok(served.map(|host| host_and_port(host, port)).collect())
            }
            GatewayExposure::LoadBalancer => Ok(load_balancer_addresses(&self.service().await?)),
        }
    }

    async fn node(&self) -> Result<Node, ExternalAddressError> {
        let node = Api::<Node>::all(self.client.clone()).get(&self.node).await;
        node.map_err(|source| ExternalAddressError::Read {
            kind: "node",
            name: self.node.clone(),
            source,
        })
    }

    /// Each gateway has a Service with the name of its pod.
    async fn service(&self) -> Result<Service, ExternalAddressError> {
        let service = self.install.api::<Service>(&self.client).get(&self.install.pod).await;
        service.map_err(|source| ExternalAddressError::Read {
            kind: "Service",
            name: self.install.pod.clone(),
            source,
        })
    }

    /// Keeps the gateway's advertised addresses up to date.
    pub(crate) async fn advertise(self, admin: GatewayAdminApi) {
        if self.exposure == GatewayExposure::None {
            return;
        }
        let mut is_missing = false;
        let mut failed = false;
        loop {
            match self.addresses().await {
                Ok(link) => {
                    let is_empty = link.is_empty();
                    let request = AdvertiseRequest { link };
                    match admin.call::<Value>(Method::PUT, "/v1/advertised", &request).await {
                        Ok(_) => {
                            if is_empty && !is_missing {
                                tracing::warn!(
                                    at = self.install.pod.as_str(),
                                    "this gateway has no external address yet: other clusters \
                                     cannot reach it"
                                );
                            }
                            is_missing = is_empty;
                            failed = false;
                        }
                        // A starting gateway has no context yet.
                        Err(error) => tracing::debug!(
                            "cannot send the external addresses to the gateway: {error}"
                        ),
                    }
                }
                Err(error) if !std::mem::replace(&mut failed, true) => tracing::warn!(
                    "cannot determine this gateway's external addresses, retrying: {}",
                    with_causes(&error)
                ),
                Err(error) => {
                    tracing::debug!(cause = with_causes(&error), "still no external addresses")
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

fn overlay(service: &Service) -> Option<ServicePort> {
    let ports = service.spec.as_ref()?.ports.as_ref()?;
    ports.iter().find(|port| port.protocol.as_deref() == Some("UDP")).cloned()
}

/// The node's addresses of the `wanted` type. Defaults to external addresses, or else internal
/// ones.
fn node_addresses(node: &Node, wanted: Option<NodeAddressType>) -> impl Iterator<Item = &str> {
    let addresses =
        node.status.as_ref().and_then(|status| status.addresses.as_deref()).unwrap_or_default();
    let has = |kind: &str| addresses.iter().any(|address| address.type_ == kind);
    let kind = match wanted {
        Some(NodeAddressType::External) => "ExternalIP",
        None if has("ExternalIP") => "ExternalIP",
        Some(NodeAddressType::Internal) | None => "InternalIP",
    };
    addresses
        .iter()
        .filter(move |address| address.type_ == kind)
        .map(|address| address.address.as_str())
}

/// Whether a Service's node ports are open on this node address. A Service may be single-stack.
fn supports_family(service: &Service, host: &str) -> bool {
    let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
    let family = if host.contains(':') { "IPv6" } else { "IPv4" };
    families.is_none_or(|families| families.iter().any(|known| known == family))
}

fn load_balancer_addresses(service: &Service) -> Vec<String> {
    let port = overlay(service).and_then(|port| u16::try_from(port.port).ok()).unwrap_or_default();
    let ingress =
        service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let address = |ingress: &LoadBalancerIngress| {
        let host = ingress.ip.as_deref().or(ingress.hostname.as_deref())?;
        Some(host_and_port(host, port))
    };
    ingress.into_iter().flatten().filter_map(address).collect()
}

fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn public_addresses_of_a_node_come_first() {
        let node = |addresses: &[(&str, &str)]| -> Node {
            let addresses: Vec<Value> = addresses
                .iter()
                .map(|(kind, address)| json!({ "type": kind, "address": address }))
                .collect();
            serde_json::from_value(json!({ "metadata": {}, "status": { "addresses": addresses } }))
                .unwrap()
        };
        let of_node = |node: &Node, wanted| {
            super::node_addresses(node, wanted).map(str::to_owned).collect::<Vec<_>>()
        };
        let private =
            [("InternalIP", "10.0.0.1"), ("InternalIP", "fd00::1"), ("Hostname", "node-1")];
        assert_eq!(of_node(&node(&private), None), ["10.0.0.1", "fd00::1"]);
        assert!(of_node(&node(&private), Some(NodeAddressType::External)).is_empty());
        let public = [("InternalIP", "10.0.0.1"), ("ExternalIP", "192.0.2.1")];
        assert_eq!(of_node(&node(&public), None), ["192.0.2.1"]);
        assert_eq!(of_node(&node(&public), Some(NodeAddressType::Internal)), ["10.0.0.1"]);
        assert_eq!(
            (host_and_port("10.0.0.1", 7), host_and_port("fd00::1", 7)),
            ("10.0.0.1:7".into(), "[fd00::1]:7".into())
        );
    }

    #[test]
    fn node_ports_use_only_the_ip_families_of_their_service() {
        let service = |families: Value| -> Service {
            serde_json::from_value(json!({ "metadata": {}, "spec": { "ipFamilies": families } }))
                .unwrap()
        };
        let open =
            |service: &Service| ["10.0.0.1", "fd00::1"].map(|host| supports_family(service, host));
        assert_eq!(open(&service(json!(["IPv4"]))), [true, false]);
        assert_eq!(open(&service(json!(["IPv6"]))), [false, true]);
        assert_eq!(open(&service(json!(["IPv4", "IPv6"]))), [true, true]);
    }

    #[test]
    fn a_load_balancer_has_an_address_once_it_is_provisioned() {
        let service = |ingress: Value| -> Service {
            let ports =
                json!([{ "port": 7443, "protocol": "TCP" }, { "port": 7443, "protocol": "UDP" }]);
            serde_json::from_value(json!({
                "metadata": {}, "spec": { "ports": ports },
                "status": { "loadBalancer": { "ingress": ingress } }
            }))
            .unwrap()
        };
        assert!(load_balancer_addresses(&service(json!([]))).is_empty());
        assert_eq!(
            load_balancer_addresses(&service(json!([{ "hostname": "lb.example" }]))),
            ["lb.example:7443"]
        );
    }
}
