//! Translates a NetworkPolicy. A peer or port that cannot be translated allows nothing.

use causeway_model::Transport;
use causeway_model::network_policy::{
    LabelRequirement, NetworkPeer, NetworkPort, NetworkRule, NetworkRules, PortInterval,
};
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// The API server always fills in `policyTypes`.
pub(super) fn translate(spec: &NetworkPolicySpec) -> NetworkRules {
    let restricts = |kind: &str| spec.policy_types.iter().flatten().any(|listed| listed == kind);
    let ingress =
        spec.ingress.iter().flatten().map(|one| rule(one.from.as_deref(), one.ports.as_deref()));
    let egress =
        spec.egress.iter().flatten().map(|one| rule(one.to.as_deref(), one.ports.as_deref()));
    NetworkRules {
        instances: spec.pod_selector.iter().flat_map(requirements).collect(),
        ingress: restricts("Ingress").then(|| ingress.collect()),
        egress: restricts("Egress").then(|| egress.collect()),
    }
}

/// An empty list means the same as none: everything.
fn rule(peers: Option<&[NetworkPolicyPeer]>, ports: Option<&[NetworkPolicyPort]>) -> NetworkRule {
    let peers = peers.unwrap_or_default();
    let ports = ports.unwrap_or_default();
    NetworkRule {
        peers: (!peers.is_empty()).then(|| peers.iter().filter_map(peer).collect()),
        ports: (!ports.is_empty()).then(|| ports.iter().filter_map(port).collect()),
    }
}

fn peer(peer: &NetworkPolicyPeer) -> Option<NetworkPeer> {
    if let Some(block) = &peer.ip_block {
        let except = block.except.iter().flatten().map(|network| network.parse().ok());
        let except = except.collect::<Option<_>>()?;
        return Some(NetworkPeer::Addresses { network: block.cidr.parse().ok()?, except });
    }
    peer.namespace_selector.as_ref().or(peer.pod_selector.as_ref())?;
    Some(NetworkPeer::Instances {
        namespaces: peer.namespace_selector.as_ref().map(requirements),
        labels: peer.pod_selector.iter().flat_map(requirements).collect(),
    })
}

fn port(port: &NetworkPolicyPort) -> Option<NetworkPort> {
    let transport = transport(port.protocol.as_deref())?;
    Some(match &port.port {
        None => NetworkPort::Range(PortInterval::all(transport)),
        Some(IntOrString::String(name)) => NetworkPort::Named(transport, name.clone()),
        Some(IntOrString::Int(first)) => NetworkPort::Range(PortInterval {
            transport,
            first: (*first).try_into().ok()?,
            last: port.end_port.unwrap_or(*first).try_into().ok()?,
        }),
    })
}

/// The transport of a Kubernetes protocol; `None` for SCTP.
pub(super) fn transport(protocol: Option<&str>) -> Option<Transport> {
    match protocol {
        None | Some("TCP") => Some(Transport::Tcp),
        Some("UDP") => Some(Transport::Udp),
        Some(_) => None,
    }
}

pub(crate) fn requirements(selector: &LabelSelector) -> Vec<LabelRequirement> {
    let labels = selector.match_labels.iter().flatten().map(|(key, value)| LabelRequirement {
        key: key.clone(),
        values: Some(vec![value.clone()]),
        negated: false,
    });
    let expressions = selector.match_expressions.iter().flatten().map(|expression| {
        let operator = expression.operator.as_str();
        let has_values = !matches!(operator, "Exists" | "DoesNotExist");
        LabelRequirement {
            key: expression.key.clone(),
            values: has_values.then(|| expression.values.clone().unwrap_or_default()),
            negated: matches!(operator, "NotIn" | "DoesNotExist"),
        }
    });
    labels.chain(expressions).collect()
}
