//! Evaluates network policies. A call needs the consent of both sides: the egress rules of the
//! client and the ingress rules of the server.

use crate::inventory::{Inventory, NamedInstance};
use causeway_model::network_policy::{
    AllowedPorts, LabelRequirement, LabelSet, NetworkPeer, NetworkPort, NetworkRule, NetworkRules,
    PortInterval,
};
use causeway_model::{AccessMode, Label, PortKey, SpiffeId, SpiffeRole, Transport};
use causeway_wire::addresses::CallerAccess;
use std::net::IpAddr;

/// One side of a connection, as far as it is known.
#[derive(Clone, Copy, Default)]
struct ConnectionSide<'a> {
    namespace: Option<&'a Label>,
    labels: Option<&'a LabelSet>,
    addresses: &'a [IpAddr],
    named_ports: &'a [(String, PortKey)],
}

impl<'a> From<&'a NamedInstance> for ConnectionSide<'a> {
    fn from(NamedInstance { platform, .. }: &'a NamedInstance) -> Self {
        Self {
            namespace: Some(&platform.namespace),
            labels: Some(&platform.labels),
            addresses: &platform.addresses,
            named_ports: &platform.named_ports,
        }
    }
}

#[derive(Clone, Copy)]
enum RuleDirection {
    Ingress,
    Egress,
}

/// Unknown labels meet no requirement, not even a negated one.
fn selects(requirements: &[LabelRequirement], labels: Option<&LabelSet>) -> bool {
    requirements.iter().all(|one| labels.is_some_and(|labels| one.is_met_by(labels)))
}

/// What network policies allow to and from one instance.
#[derive(Clone, Copy, Debug)]
pub struct NetworkAccess<'a> {
    /// Where the policies are.
    pub inventory: &'a Inventory,
    /// The instance.
    pub instance: &'a NamedInstance,
}

impl<'a> NetworkAccess<'a> {
    /// How policies apply to its callers; `None` if none can restrict them.
    pub fn inbound_mode(self) -> Option<AccessMode> {
        let is_restricted = self.rules(RuleDirection::Ingress).next().is_some()
            || !self.inventory.restricting_egress.is_empty();
        if !is_restricted {
            return None;
        }
        self.inventory.network.as_ref().map(|network| network.mode)
    }

    /// Whether an enforced policy restricts what it may call.
    pub fn is_egress_enforced(self) -> bool {
        self.inventory.enforces_network_policies()
            && self.rules(RuleDirection::Egress).next().is_some()
    }

    /// What a client in this cluster may call, if it has `identity` and claims to have `ip`.
    pub fn caller(self, identity: &SpiffeId, ip: Option<IpAddr>) -> CallerAccess {
        if let Some(client) = self.inventory.confirm(identity, ip) {
            let ports = Self { instance: client, ..self }.to_instance(self.instance);
            let addresses = client.platform.addresses.clone();
            return CallerAccess { addresses, is_pending: false, ports };
        }
        // The first instance with its identity may not be listed yet, and must not pass as a host.
        let has_egress_rules = self.inventory.has_egress_rules(identity);
        let is_pending = has_egress_rules || self.inventory.identities.contains_key(identity);
        let ports = match identity.role() {
            // It could be any instance of its namespace.
            SpiffeRole::Workload { namespace, .. } if is_pending => {
                let client = ConnectionSide { namespace: Some(&namespace), ..Default::default() };
                match has_egress_rules {
                    true => AllowedPorts::default(),
                    false => self.allowed(RuleDirection::Ingress, client),
                }
            }
            _ => {
                let host = ConnectionSide { addresses: ip.as_slice(), ..Default::default() };
                self.allowed(RuleDirection::Ingress, host)
            }
        };
        CallerAccess { addresses: Vec::new(), is_pending, ports }
    }

    /// What workloads of other clusters may call.
    pub fn remote_callers(self) -> AllowedPorts {
        self.allowed(RuleDirection::Ingress, self.remote())
    }

    /// What it may call in other clusters.
    pub fn to_remote(self) -> AllowedPorts {
        self.allowed(RuleDirection::Egress, self.remote())
    }

    /// What it may call on a workload of this cluster that runs outside the platform.
    pub fn to_host(self, addresses: &[IpAddr]) -> AllowedPorts {
        self.allowed(RuleDirection::Egress, ConnectionSide { addresses, ..Default::default() })
    }

    fn to_instance(self, server: &'a NamedInstance) -> AllowedPorts {
        if server.name == self.instance.name {
            return AllowedPorts::all();
        }
        let ingress =
            Self { instance: server, ..self }.allowed(RuleDirection::Ingress, self.instance.into());
        self.allowed(RuleDirection::Egress, server.into()).intersection(&ingress)
    }

    fn remote(self) -> ConnectionSide<'a> {
        let network = self.inventory.network.as_ref();
        ConnectionSide {
            namespace: network.map(|network| &network.remote_namespace),
            labels: network.map(|network| &network.remote_labels),
            ..Default::default()
        }
    }

    /// The rules of each policy that restricts the instance in `direction`.
    fn rules(self, direction: RuleDirection) -> impl Iterator<Item = &'a Vec<NetworkRule>> {
        let own = &self.instance.platform;
        let namespace = self.inventory.namespaces.get(&own.namespace);
        let policies = namespace.into_iter().flat_map(|namespace| &namespace.policies);
        let applies = |policy: &&NetworkRules| selects(&policy.instances, Some(&own.labels));
        policies.filter(applies).filter_map(move |policy| match direction {
            RuleDirection::Ingress => policy.ingress.as_ref(),
            RuleDirection::Egress => policy.egress.as_ref(),
        })
    }

    fn allowed(self, direction: RuleDirection, other: ConnectionSide<'_>) -> AllowedPorts {
        let mut rules = self.rules(direction).peekable();
        if rules.peek().is_none() {
            return AllowedPorts::all();
        }
        let named_ports = match direction {
            RuleDirection::Ingress => &self.instance.platform.named_ports,
            RuleDirection::Egress => other.named_ports,
        };
        let has_peer = |peers: &Vec<_>| peers.iter().any(|peer| self.matches(peer, other));
        let matching = rules.flatten().filter(|rule| rule.peers.as_ref().is_none_or(has_peer));
        matching.flat_map(|rule| ports_of(rule, named_ports)).collect()
    }

    fn matches(self, peer: &NetworkPeer, other: ConnectionSide<'_>) -> bool {
        match peer {
            NetworkPeer::Instances { namespaces, labels } => {
                let Some(name) = other.namespace else { return false };
                let namespace = self.inventory.namespaces.get(name);
                let is_in_namespace = match namespaces {
                    Some(wanted) => selects(wanted, namespace.map(|namespace| &namespace.labels)),
                    None => *name == self.instance.platform.namespace,
                };
                is_in_namespace && selects(labels, other.labels)
            }
            NetworkPeer::Addresses { network, except } if other.addresses.is_empty() => {
                network.prefix_len() == 0 && except.is_empty()
            }
            NetworkPeer::Addresses { network, except } => other
                .addresses
                .iter()
                .any(|ip| network.contains(ip) && !except.iter().any(|part| part.contains(ip))),
        }
    }
}

fn ports_of(rule: &NetworkRule, named_ports: &[(String, PortKey)]) -> Vec<PortInterval> {
    let Some(ports) = &rule.ports else {
        return [Transport::Tcp, Transport::Udp].map(PortInterval::all).into();
    };
    let resolve = |port: &NetworkPort| match port {
        NetworkPort::Range(interval) => Some(*interval),
        NetworkPort::Named(transport, wanted) => named_ports
            .iter()
            .find(|(name, key)| name == wanted && key.transport == *transport)
            .map(|(_, key)| PortInterval {
                transport: *transport,
                first: key.port,
                last: key.port,
            }),
    };
    ports.iter().filter_map(resolve).collect()
}
