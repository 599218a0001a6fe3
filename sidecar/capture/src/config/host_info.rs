//! Host lookups that a configuration depends on: users, groups, addresses and default gateways.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::process::Command;

/// The host information that a configuration needs.
pub trait HostInfo {
    /// The id of user `name`.
    fn uid(&self, name: &str) -> Option<u32>;
    /// The id of group `name`.
    fn gid(&self, name: &str) -> Option<u32>;
    /// Whether loopback has an IPv6 address.
    fn has_ipv6(&self) -> bool;
    /// The default gateway of each address family. In a Kubernetes pod this is usually the node.
    fn gateways(&self) -> Vec<IpAddr> {
        Vec::new()
    }
    /// The [`interface_addresses`].
    fn addresses(&self) -> BTreeSet<IpAddr> {
        BTreeSet::new()
    }
}

/// This host, as the calling thread sees it.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalHost;

impl HostInfo for LocalHost {
    fn uid(&self, name: &str) -> Option<u32> {
        look_up("passwd", name)
    }

    fn gid(&self, name: &str) -> Option<u32> {
        look_up("group", name)
    }

    fn has_ipv6(&self) -> bool {
        causeway_runtime::bind::loopback_has_ipv6()
    }

    fn gateways(&self) -> Vec<IpAddr> {
        let read = |name: &str| read_or_empty(&Path::new("/proc/thread-self/net").join(name));
        let v4 = default_gateway(&read("route")).map(IpAddr::from);
        v4.into_iter().chain(default_gateway_v6(&read("ipv6_route")).map(IpAddr::from)).collect()
    }

    fn addresses(&self) -> BTreeSet<IpAddr> {
        interface_addresses(Path::new("/proc/thread-self/net"))
    }
}

/// The addresses of the network namespace with the files under `net` (proc_net(5)), except for
/// loopback and IPv6 link-local ones.
pub fn interface_addresses(net: &Path) -> BTreeSet<IpAddr> {
    let read = |name| read_or_empty(&net.join(name));
    let mut addresses = BTreeSet::new();
    let mut leaf: Option<IpAddr> = None;
    for line in read("fib_trie").lines().map(str::trim) {
        if let Some(ip) = line.strip_prefix("|-- ") {
            leaf = ip.parse().ok();
        } else if line == "/32 host LOCAL" {
            addresses.extend(leaf);
        }
    }
    for digits in read("if_inet6").lines().filter_map(|line| line.get(..32)) {
        let ip = u128::from_str_radix(digits, 16).ok().map(Ipv6Addr::from);
        addresses.extend(ip.filter(|ip| !ip.is_unicast_link_local()).map(IpAddr::from));
    }
    addresses.retain(|ip| !ip.is_loopback());
    addresses
}

fn read_or_empty(path: &Path) -> String {
    std::fs::read_to_string(path)
        .inspect_err(|error| {
            tracing::debug!(?path, %error, "treating a file as empty");
        })
        .unwrap_or_default()
}

fn look_up(database: &str, name: &str) -> Option<u32> {
    let file = read_or_empty(&Path::new("/etc").join(database));
    find_id(&file, name).or_else(|| {
        // systemd's dynamic users and directory service users are not in the file.
        let output = Command::new("getent")
            .args([database, "--", name])
            .output()
            .inspect_err(|error| {
                tracing::debug!(%error, "cannot run getent");
            })
            .ok()?;
        find_id(&String::from_utf8_lossy(&output.stdout), name)
    })
}

/// Parses the default gateway from /proc/net/route, where addresses are in host byte order.
fn default_gateway(lines: &str) -> Option<Ipv4Addr> {
    lines.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let network = fields.next()?;
        let gateway = fields.next()?;
        let mask = fields.nth(4)?;
        let number = |text| u32::from_str_radix(text, 16).ok();
        let is_default = number(network)? == 0 && number(mask)? == 0;
        let gateway = Ipv4Addr::from(number(gateway)?.to_ne_bytes());
        (is_default && !gateway.is_unspecified()).then_some(gateway)
    })
}

/// Parses the default gateway from /proc/net/ipv6_route. The columns are network, prefix length,
/// source network, prefix length and gateway.
fn default_gateway_v6(lines: &str) -> Option<Ipv6Addr> {
    lines.lines().find_map(|line| {
        let mut fields = line.split_whitespace();
        let network = fields.next()?;
        let length = fields.next()?;
        let gateway = fields.nth(2)?;
        let number = |text| u128::from_str_radix(text, 16).ok();
        let is_default = number(network)? == 0 && number(length)? == 0;
        let gateway = Ipv6Addr::from(number(gateway)?);
        (is_default && !gateway.is_unspecified()).then_some(gateway)
    })
}

/// Finds the id of `name` in passwd(5) or group(5) lines.
fn find_id(lines: &str, name: &str) -> Option<u32> {
    lines.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next() == Some(name)).then(|| fields.nth(1)?.parse().ok()).flatten()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_read_from_the_third_field() {
        let passwd =
            "root:x:0:0:root:/root:/bin/sh\ncauseway:x:991:990::/:/sbin/nologin\nbad:x:y:\nshort";
        assert_eq!(find_id(passwd, "root"), Some(0));
        assert_eq!(find_id(passwd, "causeway"), Some(991));
        for name in ["bad", "short", "cause", ""] {
            assert_eq!(find_id(passwd, name), None, "{name}");
        }
    }

    #[test]
    fn the_default_gateway_comes_from_the_default_route() {
        let head =
            "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n";
        let number = |ip: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(ip));
        let route = |network, gateway, mask| {
            format!(
                "eth0\t{}\t{}\t0003\t0\t0\t0\t{}\t0\t0\t0\n",
                number(network),
                number(gateway),
                number(mask)
            )
        };
        let local = route([10, 244, 1, 0], [0; 4], [255, 255, 255, 0]);
        let default = route([0; 4], [10, 244, 1, 1], [0; 4]);
        assert_eq!(
            default_gateway(&format!("{head}{local}{default}")),
            Some([10, 244, 1, 1].into())
        );
        assert_eq!(default_gateway(&format!("{head}{local}")), None);
        assert_eq!(default_gateway(""), None);
    }

    #[test]
    fn the_ipv6_default_gateway_is_found() {
        let none = "0".repeat(32);
        let route = |network: &str, length: &str, gateway: &str| {
            format!(
                "{network} {length} {none} 00 {gateway} 00000400 00000001 00000000 00000003 eth0\n"
            )
        };
        let gateway = "fd110001000100000000000000000001";
        let local = route("fd110001000100000000000000000000", "40", &none);
        let refused = route(&none, "00", &none);
        let default = route(&none, "00", gateway);
        let found = default_gateway_v6(&format!("{local}{refused}{default}"));
        assert_eq!(found, Some("fd11:1:1::1".parse().unwrap()));
        assert_eq!(default_gateway_v6(&format!("{local}{refused}")), None);
    }

    #[test]
    fn root_is_resolved_on_the_local_host() {
        assert_eq!((LocalHost.uid("root"), LocalHost.gid("root")), (Some(0), Some(0)));
        assert_eq!(LocalHost.uid("nobody-has-this-name"), None);
    }
}
