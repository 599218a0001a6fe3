//! The validated capture configuration. `options` builds it from flags. Nothing here changes the
//! host.

mod host_info;
mod options;
mod ports;

pub use causeway_model::capture::{CaptureMode, DNS_PORT, INBOUND_PORT, OUTBOUND_PORT};
pub use host_info::{HostInfo, LocalHost, interface_addresses};
pub use options::{CaptureOptions, vip_range_conflict};
pub use ports::PortRanges;

use causeway_model::VipRange;
use ipnet::{Ipv4Net, Ipv6Net};
use std::net::IpAddr;
use std::path::PathBuf;

/// How to treat plain traffic from other hosts to a port that the workload serves in the mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum InboundMode {
    /// Let it reach the application.
    #[default]
    Pass,
    /// New connections are reset, and datagrams get ICMP port unreachable.
    #[value(help = "Reset connections")]
    Refuse,
    /// Send connections to the sidecar's port 15006, and refuse UDP.
    Redirect,
}

/// What to capture, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaptureConfig {
    /// Whether IPv4 is captured.
    pub ipv4: bool,
    /// Whether IPv6 is captured.
    pub ipv6: bool,
    /// The range of virtual addresses.
    pub vip_range: VipRange,
    /// Whether to let unprivileged processes bind ports below 1024.
    pub unprivileged_ports: bool,
    /// The capture method.
    pub method: CaptureMethod,
}

/// A capture method with its specific settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CaptureMethod {
    /// nftables rules.
    Redirect(Box<RedirectConfig>),
    /// Local routes.
    Vip(Option<ResolvConfOverride>),
    /// Nothing is installed.
    Listen,
}

/// Settings of the redirect rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedirectConfig {
    /// The sidecar's users, whose traffic is not captured.
    pub uids: Vec<u32>,
    /// The sidecar's groups, whose traffic is not captured.
    pub gids: Vec<u32>,
    /// Users whose traffic is captured only if it goes to a virtual address.
    pub exclude_uids: Vec<u32>,
    /// The users of local resolvers, whose DNS queries are not captured.
    pub resolver_uids: Vec<u32>,
    /// The loopback port for captured TCP and UDP.
    pub outbound_port: u16,
    /// The loopback port for captured DNS queries.
    pub dns_port: u16,
    /// Whether to capture UDP to virtual addresses, which needs TPROXY.
    pub capture_udp: bool,
    /// Destination ports to capture TCP for; empty means all.
    pub include_ports: PortRanges,
    /// Destination ports to exclude; 53 also disables DNS capture.
    pub exclude_ports: PortRanges,
    /// Destination networks to capture TCP for.
    pub include: IpNetworks,
    /// Destination networks to exclude for TCP. DNS is still captured, because the resolver is
    /// often in such a network and mesh names only resolve through the sidecar.
    pub exclude: IpNetworks,
    /// How to treat plain traffic to served ports.
    pub inbound: InboundMode,
    /// Sources whose plain traffic to served ports is always allowed.
    pub inbound_from: IpNetworks,
    /// The addresses of this host, with [`InboundMode::Redirect`].
    pub addresses: Vec<IpAddr>,
    /// The TCP ports that the workload serves.
    pub served_tcp: PortRanges,
    /// The UDP ports that the workload serves.
    pub served_udp: PortRanges,
}

/// Aggregated IP networks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IpNetworks {
    /// IPv4 networks.
    pub v4: Vec<Ipv4Net>,
    /// IPv6 networks.
    pub v6: Vec<Ipv6Net>,
}

impl IpNetworks {
    /// Whether there are no networks.
    pub fn is_empty(&self) -> bool {
        self.v4.is_empty() && self.v6.is_empty()
    }
}

/// A `resolv.conf` to point at the sidecar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvConfOverride {
    /// The file.
    pub path: PathBuf,
    /// The address where the sidecar serves DNS on port 53.
    pub dns: IpAddr,
}

impl CaptureConfig {
    /// The capture mode.
    pub fn mode(&self) -> CaptureMode {
        match self.method {
            CaptureMethod::Redirect(_) => CaptureMode::Redirect,
            CaptureMethod::Vip(_) => CaptureMode::Vip,
            CaptureMethod::Listen => CaptureMode::Listen,
        }
    }
}
