//! Captures UDP to virtual addresses for a sidecar without the capability that TPROXY needs.
//!
//! NAT replaces only the port, and the packet's mark tells the sidecar the original one.

use super::{NftChain, NftFeature, destination, family_keyword, vip_networks};
use crate::config::{CaptureConfig, RedirectConfig};

/// The first four bytes of the UDP header end with the destination port.
pub(super) const PORT_TO_MARK: &str = "meta mark set @th,0,32 & 0xffff";

pub(super) fn feature(config: &CaptureConfig, redirect: &RedirectConfig) -> NftFeature {
    let mut marks = NftChain::new("udp_marks", "filter hook output priority -140");
    let mut ports = NftChain::new("udp_ports", "nat hook output priority -105");
    for network in vip_networks(config) {
        let udp = format!("{} meta l4proto udp", destination(&network));
        let ip = family_keyword(network.addr());
        marks.rule(format!("the UDP port of {network}"), format!("{udp} {PORT_TO_MARK}"));
        ports.rule(
            format!("UDP to {network}"),
            format!("{udp} dnat {ip} to {ip} daddr : {}", redirect.outbound_port),
        );
    }
    NftFeature {
        chains: vec![marks, ports],
        warning: "cannot translate UDP ports: datagrams to virtual addresses stay on this host",
    }
}
