//! The demo's sample applications: where they run and how they call each other. Performs no I/O.

use super::cluster::DemoCluster;
use std::net::SocketAddr;

/// HTTP port of every service.
pub(super) const SERVICE_PORT: u16 = 80;
/// Service port for the tour's load. It is opaque, so that retries cannot hide a failure.
pub(super) const LOAD_PORT: u16 = 81;
/// A sidecar accepts the calls of [`CALLS`] on this port plus the number of the called application.
const FIRST_CALL_PORT: u16 = 8090;

/// A sample application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DemoApp {
    Orders,
    Payments,
    Inventory,
    Web,
    Ledger,
}

impl DemoApp {
    pub(super) const ALL: [Self; 5] =
        [Self::Orders, Self::Payments, Self::Inventory, Self::Web, Self::Ledger];

    /// The application that `cluster` exports.
    pub(super) fn exported_by(cluster: DemoCluster) -> Self {
        match cluster {
            DemoCluster::Iad => Self::Orders,
            DemoCluster::Phx => Self::Payments,
            DemoCluster::Fra => Self::Inventory,
        }
    }

    /// Whether other clusters can call it. The others only run with `--traffic`.
    pub(super) fn is_exported(self) -> bool {
        self == Self::exported_by(self.cluster())
    }

    pub(super) fn cluster(self) -> DemoCluster {
        match self {
            Self::Orders | Self::Web => DemoCluster::Iad,
            Self::Payments | Self::Ledger => DemoCluster::Phx,
            Self::Inventory => DemoCluster::Fra,
        }
    }

    pub(super) fn service(self) -> &'static str {
        match self {
            Self::Orders => "orders.shop",
            Self::Payments => "payments.shop",
            Self::Inventory => "inventory.shop",
            Self::Web => "web.shop",
            Self::Ledger => "ledger.finance",
        }
    }

    pub(super) fn endpoints(self) -> u8 {
        if self == Self::Payments { 2 } else { 1 }
    }

    /// The service with each of its ports, in `--service` syntax.
    pub(super) fn service_specs(self) -> [String; 2] {
        let service = self.service();
        [format!("{service}:{SERVICE_PORT}/http"), format!("{service}:{LOAD_PORT}/opaque")]
    }

    /// Last address byte of its first sidecar. Gateways use the lower values.
    pub(super) fn first_host(self) -> u8 {
        if self.is_exported() { DemoCluster::FIRST_SIDECAR_HOST } else { 20 }
    }
}

/// Steady requests from one application to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DemoCall {
    pub(super) from: DemoApp,
    pub(super) to: DemoApp,
    pub(super) path: &'static str,
    pub(super) per_second: u32,
}

/// The calls of `--traffic`.
pub(super) const CALLS: [DemoCall; 6] = [
    DemoCall { from: DemoApp::Web, to: DemoApp::Orders, path: "/orders", per_second: 10 },
    DemoCall { from: DemoApp::Web, to: DemoApp::Inventory, path: "/items", per_second: 5 },
    DemoCall { from: DemoApp::Orders, to: DemoApp::Payments, path: "/charge", per_second: 30 },
    DemoCall { from: DemoApp::Orders, to: DemoApp::Inventory, path: "/reserve", per_second: 5 },
    DemoCall { from: DemoApp::Inventory, to: DemoApp::Payments, path: "/refund", per_second: 10 },
    DemoCall { from: DemoApp::Payments, to: DemoApp::Ledger, path: "/entries", per_second: 5 },
];

impl DemoCall {
    /// The address at which the caller's first sidecar accepts these requests.
    pub(super) fn listen_addr(self) -> SocketAddr {
        let host = self.from.cluster().host(self.from.first_host());
        SocketAddr::from((host, FIRST_CALL_PORT + self.to as u16))
    }

    /// The value of that sidecar's `--listen`.
    pub(super) fn listener(self) -> String {
        format!("{}={}:{SERVICE_PORT}", self.listen_addr(), self.to.service())
    }
}
