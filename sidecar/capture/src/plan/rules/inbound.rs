//! The rules for plain traffic from other hosts.

use super::{INBOUND_CHECK, NftChain, SYN_ONLY, family_keyword, set};
use crate::config::{INBOUND_PORT, InboundMode, IpNetworks, RedirectConfig};
use std::net::SocketAddr;

/// Sends connections to served ports to the sidecar. [`refusal`] resets those that it misses.
///
/// The rules name this host's addresses to leave forwarded traffic alone; `fib` would need another
/// kernel module.
pub(super) fn redirection(redirect: &RedirectConfig) -> NftChain {
    let mut chain = NftChain::new("plaintext", "nat hook prerouting priority -90");
    let ports = &redirect.served_tcp;
    if ports.is_empty() {
        return chain;
    }
    exempt_sources(&mut chain, &redirect.inbound_from, "not redirected: ");
    for &own in &redirect.addresses {
        let ip = family_keyword(own);
        let sidecar = SocketAddr::new(own, INBOUND_PORT);
        chain.rule(
            format!("plain TCP to {own}"),
            format!("{ip} daddr {own} tcp dport {{ {ports} }} {SYN_ONLY} dnat {ip} to {sidecar}"),
        );
    }
    chain
}

/// Rejects plain traffic from other hosts to served ports. The sidecar delivers over loopback.
pub(super) fn refusal(redirect: &RedirectConfig) -> NftChain {
    let mut chain = NftChain::new("inbound", "filter hook input priority 0");
    if !redirect.served_tcp.is_empty() {
        // Lets the sidecar detect these rules, which it cannot read.
        chain.rule(
            "for the sidecar to see",
            format!(
                "ip daddr {INBOUND_CHECK} tcp dport {{ {} }} reject with icmp type \
                 admin-prohibited",
                redirect.served_tcp
            ),
        );
    }
    chain.rule("from this host", "iif \"lo\" accept");
    if redirect.inbound == InboundMode::Redirect {
        let to = format!("tcp dport {INBOUND_PORT}");
        chain.rule("redirected to the sidecar", format!("{to} ct status dnat accept"));
        chain.rule("directly to the sidecar", format!("{to} {SYN_ONLY} reject with tcp reset"));
    }
    exempt_sources(&mut chain, &redirect.inbound_from, "");
    if !redirect.served_tcp.is_empty() {
        chain.rule(
            "plain TCP to served ports",
            format!("tcp dport {{ {} }} {SYN_ONLY} reject with tcp reset", redirect.served_tcp),
        );
    }
    if !redirect.served_udp.is_empty() {
        // Replies to the workload's own datagrams from such a port are not `new`, so they pass.
        chain.rule(
            "plain UDP to served ports",
            format!("udp dport {{ {} }} ct state new reject", redirect.served_udp),
        );
    }
    chain
}

pub(super) fn exempt_sources(chain: &mut NftChain, sources: &IpNetworks, comment_prefix: &str) {
    let IpNetworks { v4, v6 } = sources;
    let comment = |family| format!("{comment_prefix}from {family} networks that may");
    if !v4.is_empty() {
        chain.rule(comment("ipv4"), format!("ip saddr {} accept", set(v4)));
    }
    if !v6.is_empty() {
        chain.rule(comment("ipv6"), format!("ip6 saddr {} accept", set(v6)));
    }
}
