//! The authoritative zones, and parsing of the names in them. It does not check which services
//! exist.

mod answer;
mod kubernetes;
mod reverse;

pub(crate) use answer::{ZoneAnswerWriter, ZoneLookup};
pub(crate) use kubernetes::KubernetesName;

use crate::config::{clusterset_zone, zone};
use crate::question::wire_len;
use causeway_model::{
    ClusterName, Label, MemberName, PortKey, Protocol, ServiceName, ServicePort, Vip, VipName,
    VipRange,
};
use hickory_proto::rr::Name;
use std::str::FromStr;

/// Maximum number of meaningful labels before the zone: `_http._tcp.pay.shop.at.phx`.
const MAX_LABELS: usize = 6;

/// What a name in an authoritative zone refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ZoneNode {
    /// The zone itself.
    Apex,
    /// A name without records that has names below it (RFC 8020).
    EmptyNonTerminal,
    /// `dns-version.clusterset.local`.
    SchemaVersion,
    /// A service, or some of its ports.
    Service(VipName, Option<SrvPorts>),
    /// A virtual address, in a reverse zone.
    Reverse(Vip),
    /// Such a name cannot exist.
    NonExistent,
}

/// The service ports that an SRV name selects (RFC 2782).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SrvPorts {
    /// True for `_udp`, false for `_tcp`.
    udp: bool,
    selector: SrvPortSelector,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum SrvPortSelector {
    /// `_tcp` alone, an empty non-terminal.
    All,
    /// The name of a port, or its declared protocol.
    ByName(Label),
    ByNumber(u16),
}

impl SrvPorts {
    pub(crate) fn matches(&self, port: ServicePort, names: &[(Label, PortKey)]) -> bool {
        let selector = match &self.selector {
            SrvPortSelector::All => true,
            SrvPortSelector::ByName(name) => {
                names.contains(&(name.clone(), port.key()))
                    || name.as_str().parse() == Ok(port.protocol)
            }
            SrvPortSelector::ByNumber(number) => port.port == *number,
        };
        selector && self.udp == (port.protocol == Protocol::Udp)
    }

    /// Whether the name selects ports, rather than being an empty non-terminal.
    pub(crate) fn is_leaf(&self) -> bool {
        self.selector != SrvPortSelector::All
    }

    /// The number of labels before the service name.
    pub(crate) fn labels(&self) -> usize {
        if self.is_leaf() { 2 } else { 1 }
    }

    /// Parses `_tcp` or `_http._tcp`.
    fn read(labels: &[&[u8]]) -> Option<Self> {
        let (selector, transport) = match labels {
            [transport] => (SrvPortSelector::All, transport),
            [port, transport] => (SrvPortSelector::read(text(&port[1..])?.as_str())?, transport),
            _ => return None,
        };
        let udp = match () {
            () if transport.eq_ignore_ascii_case(b"_tcp") => false,
            () if transport.eq_ignore_ascii_case(b"_udp") => true,
            () => return None,
        };
        Some(Self { udp, selector })
    }
}

impl SrvPortSelector {
    fn read(port: &str) -> Option<Self> {
        let Ok(number) = port.parse::<u16>() else { return port.parse().ok().map(Self::ByName) };
        // Accept only the canonical spelling of a number.
        (number.to_string() == port).then_some(Self::ByNumber(number))
    }
}

/// An authoritative zone.
#[derive(Clone, Debug)]
pub(crate) struct ServedZone {
    pub(crate) apex: Name,
    /// The wire length of `apex`.
    pub(crate) wire_len: usize,
    kind: ServedZoneKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServedZoneKind {
    Mesh,
    ClusterSet,
    Kubernetes,
    Reverse4,
    Reverse6,
}

/// All zones that the server handles.
#[derive(Clone, Debug)]
pub(crate) struct ServedZones {
    own: Vec<ServedZone>,
    /// The domain of a Kubernetes cluster.
    kubernetes: Option<ServedZone>,
}

impl ServedZones {
    pub(crate) fn new(
        mesh: &Name,
        clusterset: bool,
        kubernetes: Option<&Name>,
        vips: VipRange,
    ) -> Self {
        let mut zones = vec![(mesh.clone(), ServedZoneKind::Mesh)];
        if clusterset {
            zones.push((clusterset_zone(), ServedZoneKind::ClusterSet));
        }
        zones.push((reverse::zone_v4(vips), ServedZoneKind::Reverse4));
        zones.push((reverse::zone_v6(), ServedZoneKind::Reverse6));
        let zone = |(apex, kind): (Name, _)| ServedZone { wire_len: wire_len(&apex), apex, kind };
        Self {
            own: zones.into_iter().map(zone).collect(),
            kubernetes: kubernetes.map(|domain| zone((domain.clone(), ServedZoneKind::Kubernetes))),
        }
    }

    /// Whether a Kubernetes cluster domain is configured.
    pub(crate) fn has_kubernetes(&self) -> bool {
        self.kubernetes.is_some()
    }

    /// Finds the authoritative zone that contains `name`, and parses the name.
    pub(crate) fn find(&self, name: &Name) -> Option<(&ServedZone, ZoneNode)> {
        let zone = self.own.iter().find(|zone| zone.apex.zone_of(name))?;
        Some((zone, zone.owner(name)))
    }

    /// Parses `name` if it is in the Kubernetes cluster domain and relevant to the mesh.
    pub(crate) fn find_kubernetes(&self, name: &Name) -> Option<(&ServedZone, KubernetesName)> {
        let zone = self.kubernetes.as_ref().filter(|zone| zone.apex.zone_of(name))?;
        let labels: Vec<&[u8]> =
            name.iter().take(name.iter().len() - zone.apex.iter().len()).collect();
        Some((zone, KubernetesName::read(&labels, self)?))
    }
}

impl ServedZone {
    fn owner(&self, name: &Name) -> ZoneNode {
        let count = name.iter().len() - self.apex.iter().len();
        if matches!(self.kind, ServedZoneKind::Reverse4 | ServedZoneKind::Reverse6) {
            return reverse::owner(self.kind == ServedZoneKind::Reverse4, name.iter().take(count));
        }
        let mut labels: [&[u8]; MAX_LABELS] = [&[]; MAX_LABELS];
        let Some(labels) = labels.get_mut(..count) else { return ZoneNode::NonExistent };
        labels.iter_mut().zip(name.iter()).for_each(|(slot, label)| *slot = label);
        match self.kind {
            ServedZoneKind::ClusterSet => clusterset_owner(labels),
            _ => mesh_owner(labels),
        }
    }
}

/// Namespaces and clusters are empty non-terminals. NXDOMAIN would also deny the services below
/// them (RFC 8020) and stop resolvers that minimize query names (RFC 9156). The server has no list
/// of them, so every valid label exists.
fn mesh_owner(labels: &[&[u8]]) -> ZoneNode {
    let (ports, name) = split_ports(labels);
    match name {
        [] if ports.is_empty() => ZoneNode::Apex,
        [above] if ports.is_empty() => non_terminal(above),
        [service, namespace] => service_owner(ports, service, namespace, None),
        [namespace, at, cluster] if ports.is_empty() && at.eq_ignore_ascii_case(b"at") => {
            match non_terminal(cluster) {
                ZoneNode::EmptyNonTerminal => non_terminal(namespace),
                nothing => nothing,
            }
        }
        [service, namespace, at, cluster] if at.eq_ignore_ascii_case(b"at") => {
            service_owner(ports, service, namespace, Some(cluster))
        }
        [host, service, namespace, at, cluster]
            if ports.is_empty() && at.eq_ignore_ascii_case(b"at") =>
        {
            member_owner(host, cluster, service, namespace)
        }
        _ => ZoneNode::NonExistent,
    }
}

fn non_terminal(label: &[u8]) -> ZoneNode {
    if parse::<Label>(label).is_some() { ZoneNode::EmptyNonTerminal } else { ZoneNode::NonExistent }
}

/// Follows the Kubernetes multi-cluster DNS specification 1.0.0, sections 2.2 and 2.3. There are no
/// per-cluster service names (section 2.3.4).
fn clusterset_owner(labels: &[&[u8]]) -> ZoneNode {
    let (ports, name) = split_ports(labels);
    match name {
        [] if ports.is_empty() => ZoneNode::Apex,
        [svc] if ports.is_empty() && svc.eq_ignore_ascii_case(b"svc") => ZoneNode::EmptyNonTerminal,
        [version] if ports.is_empty() && version.eq_ignore_ascii_case(b"dns-version") => {
            ZoneNode::SchemaVersion
        }
        [namespace, svc] if ports.is_empty() && svc.eq_ignore_ascii_case(b"svc") => {
            non_terminal(namespace)
        }
        [service, namespace, svc] if svc.eq_ignore_ascii_case(b"svc") => {
            match service_owner(ports, service, namespace, None) {
                ZoneNode::Service(name, ports) => {
                    ZoneNode::Service(VipName::clusterset(name.service), ports)
                }
                other => other,
            }
        }
        [host, cluster, service, namespace, svc]
            if ports.is_empty() && svc.eq_ignore_ascii_case(b"svc") =>
        {
            member_owner(host, cluster, service, namespace)
        }
        _ => ZoneNode::NonExistent,
    }
}

fn member_owner(host: &[u8], cluster: &[u8], service: &[u8], namespace: &[u8]) -> ZoneNode {
    let name = || {
        let member = MemberName { host: parse(host)?, cluster: parse(cluster)? };
        Some(VipName::member(ServiceName::new(parse(service)?, parse(namespace)?), &member))
    };
    name().map_or(ZoneNode::NonExistent, |name| ZoneNode::Service(name, None))
}

fn split_ports<'a, 'b>(labels: &'b [&'a [u8]]) -> (&'b [&'a [u8]], &'b [&'a [u8]]) {
    labels.split_at(labels.iter().take_while(|label| label.starts_with(b"_")).count())
}

fn service_owner(
    ports: &[&[u8]],
    service: &[u8],
    namespace: &[u8],
    cluster: Option<&[u8]>,
) -> ZoneNode {
    let name = || {
        let service = ServiceName::new(parse::<Label>(service)?, parse::<Label>(namespace)?);
        let cluster = match cluster {
            Some(cluster) => Some(parse::<ClusterName>(cluster)?),
            None => None,
        };
        Some(VipName { service, cluster })
    };
    match (ports, name()) {
        (_, None) => ZoneNode::NonExistent,
        ([], Some(name)) => ZoneNode::Service(name, None),
        (ports, Some(name)) => match SrvPorts::read(ports) {
            Some(ports) => ZoneNode::Service(name, Some(ports)),
            None => ZoneNode::NonExistent,
        },
    }
}

/// Lowercases an ASCII label (RFC 4343).
fn text(label: &[u8]) -> Option<String> {
    label
        .is_ascii()
        .then(|| label.iter().map(|byte| char::from(byte.to_ascii_lowercase())).collect())
}

fn parse<T: FromStr>(label: &[u8]) -> Option<T> {
    match std::str::from_utf8(label) {
        Ok(label) if !label.bytes().any(|byte| byte.is_ascii_uppercase()) => label.parse().ok(),
        _ => text(label)?.parse().ok(),
    }
}

/// The name of `member`, below the clusterset name of its `service`.
fn member_name(member: &MemberName, service: &Name) -> Option<Name> {
    zone([member.host.as_str(), member.cluster.as_str()]).append_domain(service).ok()
}

/// The PTR target for `name`.
pub(crate) fn forward_name(mesh: &Name, name: &VipName) -> Option<Name> {
    let service = [name.service.service().as_str(), name.service.namespace().as_str()];
    if name.is_clusterset() {
        return zone(service.into_iter().chain(["svc"])).append_domain(&clusterset_zone()).ok();
    }
    let cluster = name.cluster.as_ref().map(|cluster| ["at", cluster.as_str()]);
    zone(service.into_iter().chain(cluster.into_iter().flatten())).append_domain(mesh).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn owner(name: &str) -> Option<ZoneNode> {
        let zones = ServedZones::new(&zone(["mesh"]), true, None, VipRange::default());
        zones.find(&Name::from_ascii(name).unwrap()).map(|(_, owner)| owner)
    }

    fn service(name: &str) -> Option<ZoneNode> {
        Some(ZoneNode::Service(name.parse().unwrap(), None))
    }

    fn ports(name: &str, udp: bool, selector: SrvPortSelector) -> Option<ZoneNode> {
        Some(ZoneNode::Service(name.parse().unwrap(), Some(SrvPorts { udp, selector })))
    }

    #[test]
    fn service_names_are_case_insensitive() {
        assert_eq!(owner("pay.shop.mesh."), service("pay.shop"));
        assert_eq!(owner("PAY.Shop.MESH."), service("pay.shop"));
        assert_eq!(owner("pay.shop.at.phx.mesh."), service("pay.shop@phx"));
        assert_eq!(owner("pay.shop.AT.PHX.mesh."), service("pay.shop@phx"));
        assert_eq!(
            owner("pay.shop.svc.clusterset.local."),
            service("pay.shop@causeway-clusterset")
        );
        // Labels such as `svc` and `at` are valid service, namespace and cluster names.
        assert_eq!(owner("svc.at.mesh."), service("svc.at"));
        assert_eq!(owner("at.at.at.at.mesh."), service("at.at@at"));
    }

    #[test]
    fn underscore_labels_select_ports() {
        let http = SrvPortSelector::ByName("http".parse().unwrap());
        assert_eq!(owner("_http._tcp.pay.shop.mesh."), ports("pay.shop", false, http.clone()));
        assert_eq!(owner("_HTTP._TCP.pay.shop.mesh."), ports("pay.shop", false, http.clone()));
        assert_eq!(
            owner("_http._tcp.pay.shop.at.phx.mesh."),
            ports("pay.shop@phx", false, http.clone())
        );
        assert_eq!(
            owner("_http._tcp.pay.shop.svc.clusterset.local."),
            ports("pay.shop@causeway-clusterset", false, http)
        );
        assert_eq!(
            owner("_53._udp.pay.shop.mesh."),
            ports("pay.shop", true, SrvPortSelector::ByNumber(53))
        );
        assert_eq!(owner("_udp.pay.shop.mesh."), ports("pay.shop", true, SrvPortSelector::All));
        for nothing in ["_http.pay.shop.mesh.", "_053._udp.pay.shop.mesh.", "_tcp.mesh."] {
            assert_eq!(owner(nothing), Some(ZoneNode::NonExistent), "{nothing}");
        }
        assert_eq!(owner("_a._http._tcp.pay.shop.mesh."), Some(ZoneNode::NonExistent));
    }

    #[test]
    fn non_service_names_are_classified_and_other_zones_not_served() {
        assert_eq!(owner("mesh."), Some(ZoneNode::Apex));
        assert_eq!(owner("clusterset.local."), Some(ZoneNode::Apex));
        assert_eq!(owner("svc.clusterset.local."), Some(ZoneNode::EmptyNonTerminal));
        assert_eq!(owner("dns-version.clusterset.local."), Some(ZoneNode::SchemaVersion));
        for between in ["shop.mesh.", "shop.at.phx.mesh.", "shop.svc.clusterset.local."] {
            assert_eq!(owner(between), Some(ZoneNode::EmptyNonTerminal), "{between}");
        }
        for nothing in [
            "_tcp.shop.at.phx.mesh.",
            "*.mesh.",
            "a.b.c.mesh.",
            "www.example.com.mesh.",
            "a.b.c.d.e.f.g.mesh.",
            "*.shop.mesh.",
            "pay_.shop.mesh.",
            "phx.pay.shop.svc.clusterset.local.",
            "pay.shop.clusterset.local.",
        ] {
            assert_eq!(owner(nothing), Some(ZoneNode::NonExistent), "{nothing}");
        }
        for other in
            ["pay.shop.", ".", "pay.shop.default.svc.cluster.local.", "mesh.example.", "notmesh."]
        {
            assert_eq!(owner(other), None, "{other}");
        }
    }

    #[test]
    fn the_clusterset_zone_is_not_served_when_disabled() {
        let zones = ServedZones::new(&zone(["mesh", "internal"]), false, None, VipRange::default());
        let name = |name| Name::from_ascii(name).unwrap();
        assert!(zones.find(&name("pay.shop.svc.clusterset.local.")).is_none());
        assert!(zones.find(&name("pay.shop.mesh.")).is_none());
        assert!(zones.find(&name("pay.shop.mesh.internal.")).is_some());
    }

    #[test]
    fn kubernetes_names_are_classified_as_service_pod_or_nonexistent() {
        let zones = ServedZones::new(
            &zone(["mesh"]),
            true,
            Some(&zone(["cluster", "local"])),
            VipRange::default(),
        );
        let find = |name: &str| {
            zones.find_kubernetes(&Name::from_ascii(name).unwrap()).map(|(_, name)| name)
        };
        let service = KubernetesName::Service("pay.shop".parse().unwrap());
        assert_eq!(find("Pay.shop.svc.cluster.local."), Some(service));
        // Search list expansions of `pay.shop.mesh` and `pay.shop.svc.clusterset.local`.
        for nothing in [
            "pay.shop.mesh.web.svc.cluster.local.",
            "pay.shop.mesh.cluster.local.",
            "pay.shop.svc.clusterset.local.web.svc.cluster.local.",
            "pay.shop.svc.clusterset.local.svc.cluster.local.",
            "pay.shop.svc.clusterset.local.cluster.local.",
        ] {
            assert_eq!(find(nothing), Some(KubernetesName::NonExistent), "{nothing}");
        }
        for (pod, of) in [
            ("pay-0.pay.shop.svc.cluster.local.", "pay.shop"),
            ("10-0-0-1.pay.mesh.svc.cluster.local.", "pay.mesh"),
            ("example.org.web.svc.cluster.local.", "org.web"),
        ] {
            assert_eq!(find(pod), Some(KubernetesName::Pod(of.parse().unwrap())), "{pod}");
        }
        for theirs in [
            "_http._tcp.pay.shop.svc.cluster.local.",
            "_http._tcp.pay.mesh.svc.cluster.local.",
            "_http._tcp.mesh.shop.svc.cluster.local.",
            "10-0-0-1.shop.pod.cluster.local.",
            "shop.svc.cluster.local.",
            "cluster.local.",
            "pay.shop.mesh.",
        ] {
            assert_eq!(find(theirs), None, "{theirs}");
        }
    }

    #[test]
    fn a_ptr_target_parses_back_to_its_service() {
        for name in ["pay.shop", "pay.shop@phx"] {
            let forward = forward_name(&zone(["mesh"]), &name.parse().unwrap()).unwrap();
            assert_eq!(owner(&forward.to_ascii()), service(name));
        }
    }

    proptest! {
        #[test]
        fn labels_never_panic(
            labels in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 1..12), 0..9)
        ) {
            let zones = ServedZones::new(&zone(["mesh"]), true, None, VipRange::default());
            for apex in zones.own.iter().map(|zone| &zone.apex) {
                let name = Name::from_labels(labels.iter().map(Vec::as_slice)).unwrap();
                prop_assert!(zones.find(&name.append_domain(apex).unwrap()).is_some());
            }
        }
    }
}
