//! The nftables rules for `redirect`. They have their own table, which is replaced as a whole, so
//! installing is idempotent and leaves other rules alone.

mod captured_udp;
mod client_source;
mod closed;
mod inbound;
mod translated_udp;

use crate::config::{CaptureConfig, InboundMode, IpNetworks, RedirectConfig};
use crate::hash::fnv1a;
use causeway_model::{Vip, VipRange};
use ipnet::IpNet;
use std::fmt::{Display, Write as _};
use std::net::{IpAddr, Ipv4Addr};

/// The family and name of the table.
pub const TABLE: &str = "inet causeway";

/// The sidecar cannot read the rules, so it connects here to test whether they close a port to
/// other hosts. With the rule the connection is rejected. Without it, anything that
/// accepts must be listening on the wildcard address.
pub const INBOUND_CHECK: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 7);

/// The conntrack zone for uncaptured traffic; any otherwise unused number.
const ZONE: u16 = 15001;

/// Matches the first packet of a connection. The rules skip established connections, so that
/// installing them breaks nothing.
const SYN_ONLY: &str = "tcp flags & (fin | syn | rst | ack) == syn";

/// A rule and the comment that identifies it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NftRule {
    text: String,
    comment: String,
}

/// A base chain.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NftChain {
    name: &'static str,
    /// The chain type, hook and priority. Priorities are numeric, because not every nft release
    /// accepts every name at every hook.
    hook: &'static str,
    /// The declarations of the named sets that its rules use.
    sets: Vec<String>,
    rules: Vec<NftRule>,
}

impl NftChain {
    fn new(name: &'static str, hook: &'static str) -> Self {
        Self { name, hook, sets: Vec::new(), rules: Vec::new() }
    }

    fn rule(&mut self, comment: impl Into<String>, text: impl Into<String>) {
        self.rules.push(NftRule { text: text.into(), comment: comment.into() });
    }
}

/// Chains that only work together, and that some kernels do not support.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NftFeature {
    chains: Vec<NftChain>,
    warning: &'static str,
}

/// Rules that some kernels do not support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OptionalRules {
    /// For `nft -f -`.
    pub script: String,
    /// What does not work without them.
    pub warning: &'static str,
}

/// All rules of a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NftRuleset {
    chains: Vec<NftChain>,
    optional: Vec<NftFeature>,
}

/// The script that removes the table, if it exists.
pub(super) fn removal_script() -> String {
    format!("add table {TABLE}\ndelete table {TABLE}\n")
}

impl NftRuleset {
    pub(super) fn new(config: &CaptureConfig, redirect: &RedirectConfig) -> Self {
        let mut chains = vec![outbound(config, redirect)];
        let mut optional = vec![NftFeature {
            chains: vec![conntrack_zones(redirect, config.vip_range)],
            warning: "cannot track the sidecar's connections separately from the application's: \
                      DNS queries may occasionally be misrouted",
        }];
        if redirect.capture_udp {
            chains.push(datagrams(config, redirect));
        }
        if redirect.inbound != InboundMode::Pass {
            chains.push(inbound::refusal(redirect));
        }
        if redirect.inbound == InboundMode::Redirect {
            chains.push(inbound::redirection(redirect));
            optional.push(client_source::feature(redirect, config.vip_range));
            optional.push(closed::feature(redirect));
            if !redirect.capture_udp {
                optional.push(translated_udp::feature(config, redirect));
                optional.push(captured_udp::feature(redirect));
            }
        }
        let mut rules = Self { chains, optional };
        let settings = format!("settings {:016x}", fnv1a(rules.script().as_bytes()));
        if let Some(first) = rules.chains.first_mut().and_then(|chain| chain.rules.first_mut()) {
            first.comment = format!("{}; {settings}", first.comment);
        }
        rules
    }

    /// For `nft -f -`.
    pub(super) fn script(&self) -> String {
        removal_script() + &table(&self.chains)
    }

    /// The scripts for the optional rules.
    pub(super) fn optional_rules(&self) -> Vec<OptionalRules> {
        let rules = |feature: &NftFeature| OptionalRules {
            script: table(&feature.chains),
            warning: feature.warning,
        };
        self.optional.iter().map(rules).collect()
    }

    /// The comments of the rules.
    pub(super) fn comments(&self) -> Vec<String> {
        let chains =
            self.chains.iter().chain(self.optional.iter().flat_map(|feature| &feature.chains));
        chains.flat_map(|chain| &chain.rules).map(|rule| rule.comment.clone()).collect()
    }
}

fn table(chains: &[NftChain]) -> String {
    let mut script = format!("table {TABLE} {{\n");
    for NftChain { name, hook, sets, rules } in chains {
        for set in sets {
            let _ = writeln!(script, "\tset {set}");
        }
        let _ = writeln!(script, "\tchain {name} {{\n\t\ttype {hook}; policy accept;");
        for NftRule { text, comment } in rules {
            let _ = writeln!(script, "\t\t{text} comment \"{comment}\"");
        }
        script.push_str("\t}\n");
    }
    script.push_str("}\n");
    script
}

/// Puts uncaptured traffic in its own conntrack zone, before tracking starts. Conntrack identifies
/// flows by address and port, so the NAT decision for an application's flow would otherwise apply
/// to a sidecar flow from the same port, and vice versa. Reply tuples are unique and need no zone.
fn conntrack_zones(redirect: &RedirectConfig, range: VipRange) -> NftChain {
    let mut chain = NftChain::new("apart", "filter hook output priority -300");
    // The last packets of a closed socket have no owner, but still need their connection's NAT.
    for &own in &redirect.addresses {
        let selected = client_source::selected(range, own);
        chain.rule(format!("not tracked apart: to {own}"), format!("{selected} return"));
    }
    for (owner, ids, whose) in [
        ("skuid", &redirect.uids, "the sidecar's own"),
        ("skgid", &redirect.gids, "the sidecar's own, by group"),
        ("skuid", &redirect.exclude_uids, "of users excluded"),
        ("skuid", &redirect.resolver_uids, "of this host's resolver"),
    ] {
        if !ids.is_empty() {
            let text = format!("meta {owner} {} ct original zone set {ZONE}", set(ids));
            chain.rule(format!("tracked apart: {whose}"), text);
        }
    }
    chain
}

/// Redirects the application's TCP and DNS. A NAT chain sees only the first packet of each
/// connection.
fn outbound(config: &CaptureConfig, redirect: &RedirectConfig) -> NftChain {
    let mut chain = NftChain::new("outbound", "nat hook output priority -100");
    let old = SYN_ONLY.replace("==", "!=");
    chain.rule("connections from before", format!("meta l4proto tcp {old} return"));
    for (family, captured) in [("ipv4", config.ipv4), ("ipv6", config.ipv6)] {
        if !captured {
            chain.rule(format!("no {family}"), format!("meta nfproto {family} return"));
        }
    }
    if !redirect.uids.is_empty() {
        chain.rule("the sidecar itself", format!("meta skuid {} return", set(&redirect.uids)));
    }
    if !redirect.gids.is_empty() {
        chain.rule(
            "the sidecar itself, by group",
            format!("meta skgid {} return", set(&redirect.gids)),
        );
    }
    // Virtual addresses work only through the sidecar, so they come before all exclusions.
    for network in vip_networks(config) {
        let to = destination(&network);
        chain.rule(
            format!("TCP to {network}"),
            format!("{to} meta l4proto tcp redirect to :{}", redirect.outbound_port),
        );
        chain.rule(format!("the rest to {network}"), format!("{to} return"));
    }
    if !redirect.exclude_uids.is_empty() {
        chain.rule("users excluded", format!("meta skuid {} return", set(&redirect.exclude_uids)));
    }
    // DNS comes before the network exclusions, which often contain the resolver.
    dns_rules(&mut chain, redirect);
    exclusions(&mut chain, redirect);
    // Covers this host's own addresses as well as 127.0.0.0/8 and ::1.
    chain.rule("this host", "oif \"lo\" return");
    if !redirect.include_ports.is_empty() {
        chain.rule(
            "ports not included",
            format!("tcp dport != {{ {} }} return", redirect.include_ports),
        );
    }
    inclusions(&mut chain, &redirect.include);
    chain.rule("TCP", format!("meta l4proto tcp redirect to :{}", redirect.outbound_port));
    chain
}

/// Adds the rules for excluded networks and ports.
fn exclusions(chain: &mut NftChain, redirect: &RedirectConfig) {
    let IpNetworks { v4, v6 } = &redirect.exclude;
    for (family, keyword, networks) in
        [("ipv4", "ip", selection(v4)), ("ipv6", "ip6", selection(v6))]
    {
        match networks {
            NetworkSelection::None => {}
            NetworkSelection::All => {
                chain.rule(format!("{family} excluded"), format!("meta nfproto {family} return"))
            }
            NetworkSelection::Set(set) => {
                chain.rule(
                    format!("{family} networks excluded"),
                    format!("{keyword} daddr {set} return"),
                );
            }
        }
    }
    if !redirect.exclude_ports.is_empty() {
        chain.rule("ports excluded", format!("tcp dport {{ {} }} return", redirect.exclude_ports));
    }
}

/// Redirects DNS, including queries to a stub resolver on loopback. That resolver's own queries are
/// exempt, or they would loop.
fn dns_rules(chain: &mut NftChain, redirect: &RedirectConfig) {
    if redirect.exclude_ports.contains(53) {
        return;
    }
    for protocol in ["udp", "tcp"] {
        if !redirect.resolver_uids.is_empty() {
            chain.rule(
                format!("this host's resolver over {protocol}"),
                format!("{protocol} dport 53 meta skuid {} return", set(&redirect.resolver_uids)),
            );
        }
        chain.rule(
            format!("DNS over {protocol}"),
            format!("{protocol} dport 53 redirect to :{}", redirect.dns_port),
        );
    }
}

fn inclusions(chain: &mut NftChain, include: &IpNetworks) {
    if include.is_empty() {
        return;
    }
    for (family, keyword, networks) in
        [("ipv4", "ip", selection(&include.v4)), ("ipv6", "ip6", selection(&include.v6))]
    {
        match networks {
            NetworkSelection::All => {}
            NetworkSelection::None => {
                chain.rule(
                    format!("{family} not included"),
                    format!("meta nfproto {family} return"),
                );
            }
            NetworkSelection::Set(set) => {
                chain.rule(
                    format!("{family} networks not included"),
                    format!("{keyword} daddr != {set} return"),
                );
            }
        }
    }
}

/// Captures UDP to virtual addresses, which a local route sends to loopback. TPROXY preserves
/// source and destination.
fn datagrams(config: &CaptureConfig, redirect: &RedirectConfig) -> NftChain {
    let mut chain = NftChain::new("datagrams", "filter hook prerouting priority -150");
    for network in vip_networks(config) {
        let to = destination(&network);
        let port = redirect.outbound_port;
        let socket = match network {
            IpNet::V4(_) => format!("ip to 127.0.0.1:{port}"),
            IpNet::V6(_) => format!("ip6 to [::1]:{port}"),
        };
        chain.rule(
            format!("UDP to {network}"),
            format!("iif \"lo\" {to} meta l4proto udp tproxy {socket} accept"),
        );
    }
    chain
}

/// The networks of virtual addresses that are captured.
fn vip_networks(config: &CaptureConfig) -> Vec<IpNet> {
    let of = |(ip, length): (IpAddr, u8)| IpNet::new(ip, length).ok();
    let v4 = config
        .ipv4
        .then(|| of((config.vip_range.network().into(), VipRange::PREFIX_LEN)))
        .flatten();
    let v6 = config.ipv6.then(|| of((Vip::V6_NET.0.into(), Vip::V6_NET.1))).flatten();
    v4.into_iter().chain(v6).collect()
}

fn destination(network: &IpNet) -> String {
    match network {
        IpNet::V4(network) => format!("ip daddr {network}"),
        IpNet::V6(network) => format!("ip6 daddr {network}"),
    }
}

/// The nft keyword for the family of `ip`.
fn family_keyword(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "ip" } else { "ip6" }
}

/// Matches packets from sockets that do not belong to the sidecar.
fn not_sidecar(redirect: &RedirectConfig) -> String {
    let owners = [("skuid", &redirect.uids), ("skgid", &redirect.gids)];
    let given = owners.into_iter().filter(|(_, ids)| !ids.is_empty());
    given.map(|(owner, ids)| format!("meta {owner} != {}", set(ids))).collect::<Vec<_>>().join(" ")
}

/// The networks of one address family in a list.
enum NetworkSelection {
    None,
    /// A /0 prefix, which some nft releases reject as a set element.
    All,
    Set(String),
}

fn selection<N: Into<IpNet> + Copy + Display>(networks: &[N]) -> NetworkSelection {
    if networks.is_empty() {
        return NetworkSelection::None;
    }
    if networks.iter().any(|&network| network.into().prefix_len() == 0) {
        return NetworkSelection::All;
    }
    NetworkSelection::Set(set(networks))
}

fn set<T: Display>(members: &[T]) -> String {
    let members: Vec<_> = members.iter().map(ToString::to_string).collect();
    format!("{{ {} }}", members.join(", "))
}
