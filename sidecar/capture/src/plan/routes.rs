//! Local routes that make all virtual addresses local, so that connecting and listening work
//! without packets leaving the host.
//!
//! `redirect` needs them too. A connect is routed before any rule sees it, so it would fail without
//! a default route (common for IPv6 in containers). Locally delivered datagrams also reach the
//! TPROXY rule without a mark or policy routing.

use crate::config::CaptureConfig;
use causeway_model::Vip;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The route protocol number (`proto` in ip-route(8)) that identifies our routes, so that only
/// these are removed. It has no other known user.
const PROTOCOL: &str = "243";

/// A route for the virtual addresses of one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalRoute {
    /// `-4` or `-6`.
    family: &'static str,
    network: (IpAddr, u8),
    /// The source address for connections. The kernel would pick the destination, which is
    /// uninformative and lets a socket connect to itself.
    source: IpAddr,
}

const V4: LocalRoute = LocalRoute {
    family: "-4",
    network: (IpAddr::V4(Vip::V4_NET.0), Vip::V4_NET.1),
    source: IpAddr::V4(Ipv4Addr::LOCALHOST),
};
const V6: LocalRoute = LocalRoute {
    family: "-6",
    network: (IpAddr::V6(Vip::V6_NET.0), Vip::V6_NET.1),
    source: IpAddr::V6(Ipv6Addr::LOCALHOST),
};

/// The routes that `config` needs.
pub(super) fn required(config: &CaptureConfig) -> Vec<LocalRoute> {
    let wanted = [(config.ipv4, V4), (config.ipv6, V6)];
    wanted.into_iter().filter_map(|(wanted, route)| wanted.then_some(route)).collect()
}

impl LocalRoute {
    /// All possible routes.
    pub const ALL: [Self; 2] = [V4, V6];

    /// The destination network.
    pub fn network(&self) -> String {
        format!("{}/{}", self.network.0, self.network.1)
    }

    /// The command that adds the route; idempotent.
    pub fn add_command(&self) -> Vec<String> {
        let line = format!(
            "ip {} route replace local {} dev lo proto {PROTOCOL} src {}",
            self.family,
            self.network(),
            self.source
        );
        words(&line)
    }

    /// The command that removes it; it fails if there is none.
    pub fn delete_command(&self) -> Vec<String> {
        words(&format!(
            "ip {} route del local {} dev lo proto {PROTOCOL}",
            self.family,
            self.network()
        ))
    }

    /// The command that prints the route if it exists.
    pub fn show_command(&self) -> Vec<String> {
        let line = format!(
            "ip {} route show table local exact {} proto {PROTOCOL}",
            self.family,
            self.network()
        );
        words(&line)
    }
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}
