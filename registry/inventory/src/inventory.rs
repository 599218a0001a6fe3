//! The platform's objects, indexed by address, and the summary of those addresses.

use crate::index::OwnerIndex;
use causeway_model::inventory::{
    HostPortMapping, InventoryUpdate, NetworkSettings, PlatformInstance, PlatformNamespace,
    PlatformNode, PlatformService,
};
use causeway_model::{
    AccessMode, Label, ServiceName, SpiffeId, SpiffeRole, TrustDomain, interleave,
};
use causeway_wire::addresses::{
    AddressFlags, AddressListing, AddressSummary, MAX_RESTRICTED_UDP, RestrictedUdp,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// What the mesh has for a service, whatever the platform says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshOffers {
    /// A workload of this cluster serves it.
    pub local: bool,
    /// It may have a healthy endpoint that the platform has not reported.
    pub may_be_served: bool,
    /// Calls can go elsewhere: to another cluster, or by a route to another service.
    pub elsewhere: bool,
    /// Its UDP ports that access policies close to plaintext.
    pub restricted_udp: Vec<u16>,
}

/// An instance and its name.
#[derive(Debug, PartialEq, Eq)]
pub struct NamedInstance {
    /// The `--instance` value of its sidecar.
    pub name: Arc<str>,
    /// The identity of its sidecar.
    pub identity: SpiffeId,
    /// What the platform reports.
    pub platform: PlatformInstance,
}

/// What a destination belongs to.
#[derive(Debug, PartialEq, Eq)]
pub enum AddressOwners<'a> {
    /// This port of a service in the mesh.
    Service(&'a ServiceName, u16),
    /// These ports of instances, oldest first. None if it is outside the mesh.
    Instances(Vec<(&'a NamedInstance, u16)>),
}

/// What a change may have affected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InventoryChange {
    /// The changed blocks of the summary.
    pub blocks: BTreeSet<IpAddr>,
    /// Whether the summary's node ports or restricted UDP ports changed.
    pub has_ports: bool,
    /// Whether the summary's service networks changed.
    pub has_service_networks: bool,
    /// Whether ports of instances have been closed or opened.
    pub has_closed_sockets: bool,
    /// Answers about these addresses.
    pub addresses: BTreeSet<IpAddr>,
    /// Answers about these ports of nodes.
    pub ports: BTreeSet<u16>,
    /// Every answer and view for these instances.
    pub instances: BTreeSet<String>,
    /// Every answer and view for all instances.
    pub is_global: bool,
}

#[derive(Debug)]
struct ListedService {
    platform: PlatformService,
    offers: MeshOffers,
}

impl ListedService {
    fn is_meshed(&self) -> bool {
        let Self { platform, offers } = self;
        platform.meshed || offers.local || offers.elsewhere && !platform.has_endpoints
    }

    fn is_closed(&self) -> bool {
        !(self.platform.has_endpoints || self.offers.may_be_served || self.offers.elsewhere)
    }

    fn listing(&self) -> AddressListing {
        match (self.is_meshed(), self.is_closed()) {
            (true, _) => AddressListing::Meshed,
            (false, true) => AddressListing::Closed,
            (false, false) => AddressListing::Outside,
        }
    }
}

/// All addresses and node ports of a service.
fn frontends(service: Option<&ListedService>) -> (Vec<IpAddr>, Vec<u16>) {
    let Some(ListedService { platform, .. }) = service else { return Default::default() };
    let addresses = platform.addresses.iter().chain(&platform.shared_addresses);
    (addresses.copied().collect(), platform.ports.values().flatten().copied().collect())
}

fn host_ports(instance: Option<&PlatformInstance>) -> Vec<u16> {
    instance.iter().flat_map(|one| &one.host_ports).map(|mapping| mapping.port).collect()
}

/// Sets or removes an entry, and returns the previous one.
fn replace<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

/// Everything that the platform has reported.
#[derive(Debug)]
pub struct Inventory {
    trust_domain: TrustDomain,
    services: BTreeMap<ServiceName, ListedService>,
    /// Boxed, because inserting in order leaves the nodes of the map half empty.
    instances: BTreeMap<Arc<str>, Box<NamedInstance>>,
    nodes: BTreeMap<String, PlatformNode>,
    pub(crate) namespaces: BTreeMap<Label, PlatformNamespace>,
    /// The namespaces with a policy that restricts egress.
    pub(crate) restricting_egress: BTreeSet<Label>,
    pub(crate) network: Option<NetworkSettings>,
    /// The number of instances with each identity.
    pub(crate) identities: BTreeMap<SpiffeId, usize>,
    service_addresses: OwnerIndex<IpAddr, ServiceName>,
    node_ports: OwnerIndex<u16, ServiceName>,
    instance_addresses: OwnerIndex<IpAddr, Arc<str>>,
    host_ports: OwnerIndex<u16, Arc<str>>,
    node_addresses: OwnerIndex<IpAddr, String>,
    /// The services in which each instance is a member.
    memberships: BTreeMap<String, BTreeSet<ServiceName>>,
    /// The instances whose sidecar does not run.
    stopped: BTreeSet<Arc<str>>,
    /// The services with restricted UDP ports.
    restricting_udp: BTreeSet<ServiceName>,
    /// Whether one of those has changed since the last summary.
    has_udp_changes: bool,
    summary: AddressSummary,
}

impl Inventory {
    /// An empty inventory for the cluster with `trust_domain`.
    pub fn new(trust_domain: TrustDomain) -> Self {
        Self {
            trust_domain,
            services: BTreeMap::new(),
            instances: BTreeMap::new(),
            nodes: BTreeMap::new(),
            namespaces: BTreeMap::new(),
            restricting_egress: BTreeSet::new(),
            network: None,
            identities: BTreeMap::new(),
            service_addresses: OwnerIndex::default(),
            node_ports: OwnerIndex::default(),
            instance_addresses: OwnerIndex::default(),
            host_ports: OwnerIndex::default(),
            node_addresses: OwnerIndex::default(),
            memberships: BTreeMap::new(),
            stopped: BTreeSet::new(),
            restricting_udp: BTreeSet::new(),
            has_udp_changes: false,
            summary: AddressSummary::default(),
        }
    }

    /// Applies what the platform reports.
    pub fn apply(
        &mut self,
        update: InventoryUpdate,
        offers: impl Fn(&ServiceName) -> MeshOffers,
    ) -> InventoryChange {
        let mut change = InventoryChange::default();
        for (name, service) in update.services {
            let service = service.map(|platform| ListedService { platform, offers: offers(&name) });
            self.set_service(&name, service, &mut change);
        }
        for (name, instance) in update.instances {
            self.set_instance(name, instance, &mut change);
        }
        for (name, node) in update.nodes {
            self.set_node(&name, node, &mut change);
        }
        for (name, namespace) in update.namespaces {
            self.set_namespace(name, namespace, &mut change);
        }
        if let Some(network) = update.network {
            change.is_global |= self.network.replace(network) != self.network;
        }
        if let Some(networks) = update.service_networks {
            change.has_service_networks = self.summary.set_service_networks(networks);
        }
        self.summarize(change)
    }

    /// Records what the mesh now has for the services in `names`.
    pub fn refresh(
        &mut self,
        names: &[ServiceName],
        offers: impl Fn(&ServiceName) -> MeshOffers,
    ) -> InventoryChange {
        let mut change = InventoryChange::default();
        for name in names {
            let Some(service) = self.services.get_mut(name) else { continue };
            if std::mem::replace(&mut service.offers, offers(name)) != service.offers {
                let (addresses, ports) = frontends(Some(service));
                change.addresses.extend(addresses);
                change.ports.extend(ports);
                self.index_udp(name);
            }
        }
        self.summarize(change)
    }

    fn set_service(
        &mut self,
        name: &ServiceName,
        service: Option<ListedService>,
        change: &mut InventoryChange,
    ) {
        let (addresses, ports) = frontends(service.as_ref());
        self.index_members(name, service.as_ref(), change);
        let before = replace(&mut self.services, name.clone(), service);
        let (old_addresses, old_ports) = frontends(before.as_ref());
        self.service_addresses.update(name, &old_addresses, &addresses);
        self.node_ports.update(name, &old_ports, &ports);
        change.addresses.extend(old_addresses.into_iter().chain(addresses));
        change.ports.extend(old_ports.into_iter().chain(ports));
        self.index_udp(name);
    }

    fn index_udp(&mut self, name: &ServiceName) {
        self.has_udp_changes |= self.restricting_udp.remove(name);
        let service = self.services.get(name);
        if service.is_some_and(|one| one.is_meshed() && !one.offers.restricted_udp.is_empty()) {
            self.restricting_udp.insert(name.clone());
            self.has_udp_changes = true;
        }
    }

    fn restricted_udp(&self) -> RestrictedUdp {
        let mut entries = Vec::new();
        for name in &self.restricting_udp {
            let Some(ListedService { platform, offers }) = self.services.get(name) else {
                continue;
            };
            for &port in &offers.restricted_udp {
                let sockets = platform.addresses.iter().map(|ip| SocketAddr::new(*ip, port));
                entries.extend(sockets.map(|socket| (socket, name)));
            }
        }
        let admitted = interleave(entries, |(_, name)| name.namespace().as_str());
        admitted
            .into_iter()
            .take(MAX_RESTRICTED_UDP)
            .map(|(socket, name)| (socket, name.clone()))
            .collect()
    }

    fn index_members(
        &mut self,
        name: &ServiceName,
        service: Option<&ListedService>,
        change: &mut InventoryChange,
    ) {
        let instances = |service: Option<&ListedService>| -> BTreeSet<String> {
            let members = service.into_iter().flat_map(|service| service.platform.members.values());
            members.map(|member| member.instance.clone()).collect()
        };
        let after = instances(service);
        for instance in &instances(self.services.get(name)) ^ &after {
            let services = self.memberships.entry(instance.clone()).or_default();
            if after.contains(&instance) {
                services.insert(name.clone());
            } else if services.remove(name) && services.is_empty() {
                self.memberships.remove(&instance);
            }
            change.instances.insert(instance);
        }
    }

    /// The services in which `instance` has a name of its own.
    pub fn memberships(&self, instance: &str) -> impl Iterator<Item = &ServiceName> {
        self.memberships.get(instance).into_iter().flatten()
    }

    fn set_instance(
        &mut self,
        name: String,
        instance: Option<PlatformInstance>,
        change: &mut InventoryChange,
    ) {
        let key = Arc::<str>::from(name.as_str());
        let mut before = Vec::new();
        let mut after = Vec::new();
        let old_ports = host_ports(self.instances.get(&key).map(|old| &old.platform));
        let ports = host_ports(instance.as_ref());
        let is_unused = |index: &OwnerIndex<_, _>, port| index.get(port).is_empty();
        change.ports.extend(ports.iter().filter(|port| is_unused(&self.host_ports, **port)));
        self.host_ports.update(&key, &old_ports, &ports);
        change.ports.extend(old_ports.iter().filter(|port| is_unused(&self.host_ports, **port)));
        if instance.as_ref().is_some_and(|instance| instance.is_stopped) {
            self.stopped.insert(Arc::clone(&key));
        } else {
            self.stopped.remove(&key);
        }
        if let Some(old) = self.instances.remove(&key) {
            change.addresses.extend(self.addresses_of(&old));
            let others = self.identities.get(&old.identity).map(|count| count - 1);
            replace(&mut self.identities, old.identity, others.filter(|count| *count > 0));
            before = old.platform.addresses;
        }
        if let Some(platform) = instance {
            let identity =
                SpiffeId::workload(&self.trust_domain, &platform.namespace, &platform.account);
            *self.identities.entry(identity.clone()).or_default() += 1;
            after.clone_from(&platform.addresses);
            let named = NamedInstance { name: Arc::clone(&key), identity, platform };
            change.addresses.extend(self.addresses_of(&named));
            self.instances.insert(Arc::clone(&key), Box::new(named));
        }
        self.instance_addresses.update(&key, &before, &after);
        change.instances.insert(name);
    }

    fn set_node(
        &mut self,
        name: &String,
        node: Option<PlatformNode>,
        change: &mut InventoryChange,
    ) {
        let after = node.clone().unwrap_or_default();
        let before = replace(&mut self.nodes, name.clone(), node).unwrap_or_default();
        self.node_addresses.update(name, &before.addresses, &after.addresses);
        change.is_global |= before.zone != after.zone;
        change.addresses.extend(before.addresses.into_iter().chain(after.addresses));
    }

    fn set_namespace(
        &mut self,
        name: Label,
        namespace: Option<PlatformNamespace>,
        change: &mut InventoryChange,
    ) {
        if namespace.iter().flat_map(|one| &one.policies).any(|policy| policy.egress.is_some()) {
            self.restricting_egress.insert(name.clone());
        } else {
            self.restricting_egress.remove(&name);
        }
        change.is_global |= self.namespaces.get(&name) != namespace.as_ref();
        replace(&mut self.namespaces, name, namespace);
    }

    /// Updates the summary for the addresses and ports in `change`.
    fn summarize(&mut self, mut change: InventoryChange) -> InventoryChange {
        for &ip in &change.addresses {
            let services = || self.listed(self.service_addresses.get(ip)).map(|(_, one)| one);
            let flags = AddressFlags {
                meshed: !self.instance_addresses.get(ip).is_empty()
                    || services().any(ListedService::is_meshed),
                closed: services().any(|one| one.platform.addresses.contains(&ip))
                    && services().all(ListedService::is_closed),
                node: !self.node_addresses.get(ip).is_empty(),
                service: services().next().is_some(),
            };
            change.blocks.extend(self.summary.set(ip, flags));
        }
        if !change.ports.is_empty() {
            let of_service = |port| {
                let services = self.listed(self.node_ports.get(port));
                Some((port, services.map(|(_, one)| one.listing()).max()?))
            };
            let mut ports: BTreeMap<_, _> = self.node_ports.keys().filter_map(of_service).collect();
            ports.extend(self.host_ports.keys().map(|port| (port, AddressListing::Meshed)));
            change.has_ports = self.summary.set_node_ports(ports);
        }
        if std::mem::take(&mut self.has_udp_changes) {
            change.has_ports |= self.summary.set_restricted_udp(self.restricted_udp());
        }
        change
    }

    fn listed<'a>(
        &'a self,
        names: &'a [ServiceName],
    ) -> impl Iterator<Item = (&'a ServiceName, &'a ListedService)> {
        names.iter().filter_map(|name| self.services.get_key_value(name))
    }

    /// What a TCP connection to `addr` reaches. A service cannot take over the address of another
    /// service or of an instance by listing it as shared.
    pub fn owners(&self, addr: SocketAddr) -> AddressOwners<'_> {
        let ip = addr.ip();
        let port = addr.port();
        let instances: Vec<_> = self.instances_at(ip).map(|one| (one, port)).collect();
        let services = || self.listed(self.service_addresses.get(ip));
        let own = services().filter(|(_, one)| one.platform.addresses.contains(&ip)).last();
        let has_port = |(_, one): &(_, &ListedService)| one.platform.ports.contains_key(&port);
        let found = match own {
            Some(own) => Some(own).filter(has_port).map(|found| (found, port)),
            None if !instances.is_empty() => None,
            None => self.at_node_port(addr).or_else(|| Some((services().find(has_port)?, port))),
        };
        match found {
            Some(((name, service), port)) if service.is_meshed() => {
                AddressOwners::Service(name, port)
            }
            None if instances.is_empty() => AddressOwners::Instances(self.at_host_port(addr)),
            _ => AddressOwners::Instances(instances),
        }
    }

    fn at_node_port(&self, addr: SocketAddr) -> Option<((&ServiceName, &ListedService), u16)> {
        self.node_addresses.get(addr.ip()).first()?;
        let (name, service) = self.listed(self.node_ports.get(addr.port())).last()?;
        let mut ports = service.platform.ports.iter();
        let (port, _) = ports.find(|(_, node_port)| **node_port == Some(addr.port()))?;
        Some(((name, service), *port))
    }

    fn at_host_port(&self, addr: SocketAddr) -> Vec<(&NamedInstance, u16)> {
        let nodes = self.node_addresses.get(addr.ip());
        let leads_there = |mapping: &&HostPortMapping| {
            mapping.port == addr.port() && mapping.address.is_none_or(|ip| ip == addr.ip())
        };
        let all = self.host_ports.get(addr.port()).iter().filter_map(|name| self.instance(name));
        all.filter(|one| nodes.contains(&one.platform.node))
            .filter_map(|one| Some((one, one.platform.host_ports.iter().find(leads_there)?.target)))
            .collect()
    }

    /// The addresses that lead to `instance`: its own, and with a host port those of its node.
    pub fn addresses_of<'a>(&'a self, instance: &'a NamedInstance) -> impl Iterator<Item = IpAddr> {
        let own = &instance.platform;
        let node = if own.host_ports.is_empty() { None } else { self.nodes.get(&own.node) };
        own.addresses.iter().chain(node.into_iter().flat_map(|node| &node.addresses)).copied()
    }

    /// The instances that have `ip`, oldest first.
    pub fn instances_at(&self, ip: IpAddr) -> impl Iterator<Item = &NamedInstance> {
        self.instance_addresses.get(ip).iter().filter_map(|name| self.instance(name))
    }

    /// The instances whose sidecar does not run, according to the platform.
    pub fn stopped_instances(&self) -> impl Iterator<Item = &NamedInstance> {
        self.stopped.iter().filter_map(|name| self.instance(name))
    }

    /// The instance of a sidecar with `identity` that claims to have `addresses`.
    pub fn confirm(
        &self,
        identity: &SpiffeId,
        addresses: impl IntoIterator<Item = IpAddr>,
    ) -> Option<&NamedInstance> {
        let all = addresses.into_iter().flat_map(|ip| self.instances_at(ip));
        all.filter(|instance| instance.identity == *identity).last()
    }

    /// The instance called `name`.
    pub fn instance(&self, name: &str) -> Option<&NamedInstance> {
        self.instances.get(name).map(Box::as_ref)
    }

    /// The zone of the node of `instance`.
    pub fn zone(&self, instance: &NamedInstance) -> Option<&str> {
        self.nodes.get(&instance.platform.node)?.zone.as_deref()
    }

    /// The platform's service called `name`.
    pub fn service(&self, name: &ServiceName) -> Option<&PlatformService> {
        self.services.get(name).map(|service| &service.platform)
    }

    /// Whether calls that network policies deny are refused.
    pub fn enforces_network_policies(&self) -> bool {
        self.network.as_ref().is_some_and(|network| network.mode == AccessMode::Enforce)
    }

    /// Whether a network policy may restrict the calls of an instance with `identity`.
    pub fn has_egress_rules(&self, identity: &SpiffeId) -> bool {
        let SpiffeRole::Workload { namespace, .. } = identity.role() else { return false };
        self.restricting_egress.contains(&namespace)
    }

    /// The names of all services.
    pub fn service_names(&self) -> Vec<ServiceName> {
        self.services.keys().cloned().collect()
    }

    /// The number of objects of all kinds.
    pub fn object_count(&self) -> usize {
        self.services.len() + self.instances.len() + self.nodes.len() + self.namespaces.len()
    }

    /// Which addresses are in the mesh.
    pub fn summary(&self) -> &AddressSummary {
        &self.summary
    }
}
