//! The rules behind [`crate::ClosedSet`].

use super::inbound::exempt_sources;
use super::{NftChain, NftFeature, SYN_ONLY, not_sidecar};
use crate::closed_set::{
    ADD_ADDRESS, ADD_PORT, ADD_SILENT_PORT, ADD_SOCKET_TTL, DELETE_ADDRESS, DELETE_PORT,
    DELETE_SILENT_PORT, DELETE_SOCKET_TTL, MARKER_TTL,
};
use crate::config::RedirectConfig;

/// Elements never expire, but the kernel frees deleted ones only in sets with `timeout`.
pub(super) const SET_OPTIONS: &str = "flags dynamic, timeout; gc-interval 30s;";
/// The action, the set and the destination port of each marker for a whole address.
const ADDRESS_MARKERS: [(&str, &str, u16); 4] = [
    ("add", "closed", ADD_PORT),
    ("delete", "closed", DELETE_PORT),
    ("add", "silent", ADD_SILENT_PORT),
    ("delete", "silent", DELETE_SILENT_PORT),
];

pub(super) fn feature(redirect: &RedirectConfig) -> NftFeature {
    // Runs before NAT replaces the destination.
    let mut chain = NftChain::new("closed", "filter hook output priority -150");
    let others = not_sidecar(redirect);
    let families = [("ipv4", "ip", "ttl"), ("ipv6", "ip6", "hoplimit")];
    for (family, ip, _) in families {
        chain.sets.push(format!("closed_{family} {{ type {family}_addr; {SET_OPTIONS} }}"));
        chain.rule(
            format!("closed {family} addresses"),
            format!("{SYN_ONLY} {ip} daddr @closed_{family} {others} reject with tcp reset"),
        );
        let set = format!("closed_{family}_ports");
        chain.sets.push(format!("{set} {{ type {family}_addr . inet_service; {SET_OPTIONS} }}"));
        chain.rule(
            format!("closed {family} ports"),
            format!("{SYN_ONLY} {ip} daddr . tcp dport @{set} {others} reject with tcp reset"),
        );
        chain.sets.push(format!("silent_{family} {{ type {family}_addr; {SET_OPTIONS} }}"));
        chain.rule(
            format!("silent {family} addresses"),
            format!("{SYN_ONLY} {ip} daddr @silent_{family} {others} drop"),
        );
    }
    chain.rule("markers are the sidecar's", format!("{others} return"));
    chain.sets.push(format!("closed_udp {{ type inet_service; {SET_OPTIONS} }}"));
    for (action, to) in [("add", ADD_ADDRESS), ("delete", DELETE_ADDRESS)] {
        chain.rule(
            format!("{action} a closed UDP port"),
            format!("ip daddr {to} ip ttl {MARKER_TTL} {action} @closed_udp {{ udp dport }}"),
        );
        chain.rule(format!("markers to {to}"), format!("ip daddr {to} ip ttl {MARKER_TTL} drop"));
    }
    for (family, ip, ttl) in families {
        let marker = format!("{ip} {ttl} {MARKER_TTL} udp dport");
        for (action, set, port) in ADDRESS_MARKERS {
            chain.rule(
                format!("{action} a {set} {family} address"),
                format!("{marker} {port} {action} @{set}_{family} {{ {ip} daddr }}"),
            );
        }
        // A rule of its own, because a rule ends early if its set is full.
        chain.rule(
            format!("{family} markers"),
            format!("{marker} {ADD_PORT}-{DELETE_SILENT_PORT} drop"),
        );
        for (action, value) in [("add", ADD_SOCKET_TTL), ("delete", DELETE_SOCKET_TTL)] {
            let marker = format!("{ip} {ttl} {value} meta l4proto udp");
            chain.rule(
                format!("{action} a closed {family} port"),
                format!("{marker} {action} @closed_{family}_ports {{ {ip} daddr . udp dport }}"),
            );
            chain.rule(format!("{family} markers to {action} ports"), format!("{marker} drop"));
        }
    }
    NftFeature {
        chains: vec![chain, udp_ports(redirect)],
        warning: "cannot use dynamic sets: the ports of services without endpoints will look \
                  open, and access policies will not close UDP ports",
    }
}

/// Refuses every datagram of a flow that another host began, also if it began earlier.
fn udp_ports(redirect: &RedirectConfig) -> NftChain {
    let mut chain = NftChain::new("closed_ports", "filter hook input priority 0");
    exempt_sources(&mut chain, &redirect.inbound_from, "not closed: ");
    chain.rule(
        "closed UDP ports",
        "iif != \"lo\" udp dport @closed_udp ct direction original reject",
    );
    chain
}
