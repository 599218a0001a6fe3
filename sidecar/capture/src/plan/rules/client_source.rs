//! The rules behind [`crate::SourceSelector`].

use super::{NftChain, NftFeature, family_keyword, not_sidecar};
use crate::config::RedirectConfig;
use crate::source_selector::selector_address;
use causeway_model::VipRange;
use std::net::IpAddr;

/// Matches TCP from the selector for the address `own`.
pub(super) fn selected(range: VipRange, own: IpAddr) -> String {
    format!("{} saddr {} meta l4proto tcp", family_keyword(own), selector_address(range, own))
}

pub(super) fn feature(redirect: &RedirectConfig, range: VipRange) -> NftFeature {
    let mut owner = NftChain::new("source_owner", "filter hook output priority -160");
    let mut dnat = NftChain::new("source_dnat", "nat hook output priority -110");
    let mut leaks = NftChain::new("source_leaks", "filter hook postrouting priority 0");
    let mut snat = NftChain::new("source_snat", "nat hook postrouting priority 90");
    let others = not_sidecar(redirect);
    for &own in &redirect.addresses {
        let ip = family_keyword(own);
        let selected = selected(range, own);
        for (chain, comment, action) in [
            (&mut owner, "only the sidecar", format!("{others} reject with tcp reset")),
            (&mut dnat, "destination", format!("dnat {ip} to {own}")),
            (&mut leaks, "stays on this host", "oif != \"lo\" drop".to_owned()),
            (&mut snat, "source", format!("snat {ip} to ct original {ip} daddr")),
        ] {
            chain.rule(format!("for a client to {own}: {comment}"), format!("{selected} {action}"));
        }
    }
    if !redirect.served_tcp.is_empty() {
        // Once conntrack has forgotten a connection, the application's data would go to the real
        // client, in plaintext.
        let ports = &redirect.served_tcp;
        leaks.rule(
            "untracked responses",
            format!(
                "oif != \"lo\" {others} tcp sport {{ {ports} }} tcp flags & (syn | rst) == 0 \
                 ct state invalid,new drop"
            ),
        );
    }
    NftFeature {
        chains: vec![owner, dnat, leaks, snat],
        warning: "cannot translate source addresses: the application will not see its clients'",
    }
}
