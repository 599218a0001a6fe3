//! The rules behind [`crate::CapturedUdpSockets`].

use super::closed::SET_OPTIONS;
use super::translated_udp::PORT_TO_MARK;
use super::{NftChain, NftFeature, ZONE, exclusions, inclusions, not_sidecar, set};
use crate::captured_udp::{ALIAS_MASK, ALIAS_NET_V4, ALIAS_NET_V6, CAPTURE_TTL, RELEASE_TTL};
use crate::config::RedirectConfig;
use std::net::{Ipv4Addr, Ipv6Addr};

/// NAT decides once per flow. In another conntrack zone, an open socket has a new flow.
const CAPTURED_ZONE: u16 = ZONE + 1;

pub(super) fn feature(redirect: &RedirectConfig) -> NftFeature {
    let mut markers = NftChain::new("udp_markers", "filter hook output priority -295");
    let mut zone = NftChain::new("udp_zone", "filter hook output priority -290");
    let mut aliases = NftChain::new("udp_aliases", "nat hook output priority -106");
    let others = not_sidecar(redirect);
    markers.rule("UDP markers are the sidecar's", format!("{others} return"));
    zone.rule("only UDP has aliases", "meta l4proto != udp return");
    if !redirect.exclude_uids.is_empty() {
        let users = set(&redirect.exclude_uids);
        zone.rule("no aliases for users excluded", format!("meta skuid {users} return"));
    }
    exclusions(&mut zone, redirect);
    inclusions(&mut zone, &redirect.include);
    let v4 = format!("{} | {ALIAS_NET_V4}", Ipv4Addr::from(ALIAS_MASK));
    let v6 = format!("{} | {ALIAS_NET_V6}", Ipv6Addr::from(u128::from(ALIAS_MASK)));
    for (family, ip, ttl, alias) in [("ipv4", "ip", "ttl", v4), ("ipv6", "ip6", "hoplimit", v6)] {
        let name = format!("captured_{family}_udp");
        let key = format!("{ip} daddr . udp dport");
        markers.sets.push(format!("{name} {{ type {family}_addr . inet_service; {SET_OPTIONS} }}"));
        for (action, value) in [("add", CAPTURE_TTL), ("delete", RELEASE_TTL)] {
            let marker = format!("{ip} {ttl} {value} meta l4proto udp");
            markers.rule(
                format!("{action} a captured {family} UDP port"),
                format!("{marker} {action} @{name} {{ {key} }}"),
            );
            markers.rule(format!("{family} UDP markers to {action}"), format!("{marker} drop"));
        }
        zone.rule(
            format!("captured {family} UDP ports"),
            format!("{key} @{name} {others} ct original zone set {CAPTURED_ZONE} {PORT_TO_MARK}"),
        );
        let port = redirect.outbound_port;
        aliases.rule(
            format!("{family} aliases"),
            format!(
                "meta l4proto udp ct original zone {CAPTURED_ZONE} \
                 dnat {ip} to {ip} daddr & {alias} : {port}"
            ),
        );
    }
    NftFeature {
        chains: vec![markers, zone, aliases],
        warning: "cannot capture UDP to ClusterIPs: a port that an access policy restricts is \
                  only reachable by its .mesh name",
    }
}
