//! Decides which ports a service offers while its endpoints differ, as in a rolling update that
//! adds or removes a port.

use causeway_catalog::ServiceRecord;
use causeway_model::{Health, PortSet, Protocol, ServicePort};
use causeway_presence::PresenceTracker;

/// How many endpoints may lack an offered port. A client sidecar tries three endpoints
/// (`balance.attempts`), so it finds one that has it, and one misconfigured endpoint cannot
/// withdraw the port.
const MAX_ENDPOINTS_WITHOUT_PORT: usize = 2;

/// The ports of `service` that are offered to clients.
pub(super) fn offered_ports(presence: &PresenceTracker, service: &ServiceRecord) -> PortSet {
    let healthy = presence.endpoints(&service.name).filter_map(|row| row.service(&service.name));
    let healthy =
        healthy.filter(|served| served.health == Health::Healthy && !served.ports.is_empty());
    select(&service.ports, healthy.map(|served| &served.ports))
}

/// The `declared` ports that are usable given what each endpoint serves. All of them if there are
/// no endpoints.
fn select<'a>(declared: &PortSet, served: impl Iterator<Item = &'a PortSet>) -> PortSet {
    let mut count = 0;
    let mut others = Vec::new();
    for ports in served {
        count += 1;
        if ports != declared {
            others.push(ports);
        }
    }
    if others.is_empty() {
        return declared.clone();
    }
    let select = |port: ServicePort| {
        let found = || others.iter().filter_map(|ports| ports.protocol(port.key()));
        let lacking = others.len() - found().count();
        // An endpoint with an opaque port does not accept HTTP requests.
        let opaque =
            port.protocol.may_carry_http() && found().any(|protocol| protocol == Protocol::Opaque);
        let protocol = if opaque { Protocol::Opaque } else { port.protocol };
        (lacking < count && lacking <= MAX_ENDPOINTS_WITHOUT_PORT)
            .then_some(ServicePort { protocol, ..port })
    };
    PortSet::try_from(declared.iter().filter_map(select).collect::<Vec<_>>()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(text: &str) -> PortSet {
        let ports = text.split_whitespace().map(|port| port.parse().unwrap());
        ports.collect::<Vec<_>>().try_into().unwrap()
    }

    #[test]
    fn a_port_is_offered_only_if_every_client_can_reach_it() {
        let old = "80/http";
        let new = "80/http 9090/grpc";
        for (declared, served, offered_ports) in [
            (new, vec![], new),
            (new, vec![new; 5], new),
            // A rollout adds a port: one new endpoint, two old ones left, one old one left.
            (new, vec![old, old, old, new], old),
            (new, vec![old, old, new, new, new], new),
            (new, vec![old, new], new),
            (new, vec![old, old], old),
            // A rollout removes a port.
            (old, vec![new, new, old], old),
            // The declared protocol overrides the reported ones, provided that the endpoints
            // support it.
            ("80/http", vec!["80/tcp", "80/http"], "80/http"),
            ("80/http", vec!["80/opaque", "80/http"], "80/opaque"),
            ("80/opaque", vec!["80/tcp"], "80/opaque"),
        ] {
            let all: Vec<PortSet> = served.iter().map(|text| ports(text)).collect();
            assert_eq!(
                select(&ports(declared), all.iter()),
                ports(offered_ports),
                "{declared} where {served:?} is served"
            );
        }
    }
}
