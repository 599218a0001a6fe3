//! Derives the admin API's external address and certificate names. No I/O.

use causeway_gateway_state::config::AdminName;
use causeway_model::{GatewayFacts, HostPort};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Maximum number of names in the certificate.
const MAX_NAMES: usize = 64;

/// The names and addresses of an admin API.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AdminAddresses {
    /// The address that operators use, if known.
    pub(super) external: Option<HostPort>,
    /// The host names and IP addresses that the certificate covers.
    pub(super) cert_names: Vec<String>,
}

impl AdminAddresses {
    /// Derives them from the listen address `local`, the `configured` names and the advertised
    /// `facts`.
    pub(super) fn new(local: SocketAddr, configured: &[AdminName], facts: &GatewayFacts) -> Self {
        let configured: Vec<HostPort> =
            configured.iter().map(|name| name.addr(local.port())).collect();
        let advertised = facts
            .cluster_addrs
            .iter()
            .chain(&facts.link_addrs)
            .filter(|addr| !addr.is_unspecified());
        let advertised: Vec<HostPort> =
            advertised.map(|addr| addr.clone().with_port(local.port())).collect();
        let own = (!local.ip().is_unspecified()).then(|| HostPort::from(local));
        // An IPv4 socket does not accept IPv6.
        let fits = |addr: &&HostPort| {
            local.is_ipv6() || addr.socket_addr().is_none_or(|addr| addr.is_ipv4())
        };
        let external =
            configured.first().or(own.as_ref()).or_else(|| advertised.iter().find(fits)).cloned();
        let hosts = configured
            .iter()
            .chain(&own)
            .chain(&advertised)
            .map(|addr| addr.host().trim_end_matches('.'));
        // For commands run on the gateway's host.
        let here = ["localhost", "127.0.0.1", "::1"].into_iter();
        let here = here.take(if own.is_some() { 1 } else { 3 });
        let node = format!("{}.gateway.mesh", facts.node);
        let mut seen = BTreeSet::new();
        let all = here.chain([node.as_str()]).chain(hosts).filter(|name| seen.insert(*name));
        let cert_names = all.take(MAX_NAMES).map(str::to_owned).collect();
        Self { external, cert_names }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{GatewayRole, Locality, NodeId};

    fn names(
        local: &str,
        configured: &[&str],
        cluster: &[&str],
        link: &[&str],
    ) -> (String, Vec<String>) {
        let addrs = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
        let facts = GatewayFacts {
            node: NodeId(7),
            role: GatewayRole::Gateway,
            locality: Locality { region: "r".into(), zone: "z".into() },
            cluster_addrs: addrs(cluster),
            link_addrs: addrs(link),
        };
        let configured: Vec<AdminName> =
            configured.iter().map(|name| name.parse().unwrap()).collect();
        let names = AdminAddresses::new(local.parse().unwrap(), &configured, &facts);
        (names.external.map(|addr| addr.to_string()).unwrap_or_default(), names.cert_names)
    }

    #[test]
    fn an_admin_api_on_every_address_is_reached_at_the_advertised_one() {
        let (external, cert_names) = names(
            "0.0.0.0:7444",
            &[],
            &["10.0.0.1:7443"],
            &["10.0.0.1:7443", "gw.example.org:9443"],
        );
        assert_eq!(external, "10.0.0.1:7444");
        let node = "0000000000000007.gateway.mesh";
        assert_eq!(
            cert_names,
            ["localhost", "127.0.0.1", "::1", node, "10.0.0.1", "gw.example.org"]
        );
        let both = ["[2001:db8::1]:7443", "10.0.0.1:7443"];
        assert_eq!(names("[::]:7444", &[], &both, &[]).0, "[2001:db8::1]:7444");
        assert_eq!(names("0.0.0.0:7444", &[], &both, &[]).0, "10.0.0.1:7444");
        assert_eq!(names("0.0.0.0:7444", &[], &both[..1], &[]).0, "");
        assert_eq!(names("0.0.0.0:7444", &[], &["0.0.0.0:7443"], &[]).0, "");
    }

    #[test]
    fn configured_admin_names_take_precedence() {
        let configured = ["admin.example.org", "10.9.9.9:443"];
        let (external, cert_names) = names("10.0.0.1:7444", &configured, &["10.0.0.2:7443"], &[]);
        assert_eq!(external, "admin.example.org:7444");
        assert_eq!(cert_names[2..], ["admin.example.org", "10.9.9.9", "10.0.0.1", "10.0.0.2"]);
        assert_eq!(names("10.0.0.1:7444", &[], &["10.0.0.2:7443"], &[]).0, "10.0.0.1:7444");
    }
}
