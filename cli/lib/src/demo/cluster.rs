//! Names, locations and addresses of the demo's clusters. Performs no I/O.

use std::net::{Ipv4Addr, SocketAddr};

/// Port on which a sidecar accepts its workload's connections.
const LISTEN_PORT: u16 = 8080;
/// Port on which a sidecar accepts the tour's load.
const LOAD_LISTEN_PORT: u16 = 8081;

/// One of the clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(super) enum DemoCluster {
    #[display("iad")]
    Iad,
    #[display("phx")]
    Phx,
    #[display("fra")]
    Fra,
}

impl DemoCluster {
    pub(super) const ALL: [Self; 3] = [Self::Iad, Self::Phx, Self::Fra];
    /// The clusters that always run, and that the tour uses.
    pub(super) const BOTH: [Self; 2] = [Self::Iad, Self::Phx];
    /// Last address byte of a cluster's first sidecar. Gateways use the lower values.
    pub(super) const FIRST_SIDECAR_HOST: u8 = 10;

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Iad => "iad",
            Self::Phx => "phx",
            Self::Fra => "fra",
        }
    }

    pub(super) fn region(self) -> &'static str {
        match self {
            Self::Iad => "us-ashburn-1",
            Self::Phx => "us-phoenix-1",
            Self::Fra => "eu-frankfurt-1",
        }
    }

    pub(super) fn zone(self) -> &'static str {
        "AD-1"
    }

    /// The cluster whose exported service [`Self::listen_addr`] proxies to.
    pub(super) fn other(self) -> Self {
        match self {
            Self::Iad | Self::Fra => Self::Phx,
            Self::Phx => Self::Iad,
        }
    }

    /// Local address that proxies to the other cluster's service.
    pub(super) fn listen_addr(self) -> SocketAddr {
        SocketAddr::from((self.host(Self::FIRST_SIDECAR_HOST), LISTEN_PORT))
    }

    /// Like [`Self::listen_addr`], for the tour's load.
    pub(super) fn load_listen_addr(self) -> SocketAddr {
        SocketAddr::from((self.host(Self::FIRST_SIDECAR_HOST), LOAD_LISTEN_PORT))
    }

    pub(super) fn host(self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, 11 + self as u8, host)
    }
}
