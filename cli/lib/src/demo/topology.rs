//! Names, addresses and command lines of the demo's processes. Performs no I/O.

use super::apps::{CALLS, DemoApp, DemoCall, LOAD_PORT, SERVICE_PORT};
use super::cluster::DemoCluster;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

/// The overlay's UDP port.
const OVERLAY_PORT: u16 = 7443;
/// The admin API's port.
const ADMIN_PORT: u16 = 7444;
/// Port for metrics and readiness.
pub(super) const TELEMETRY_PORT: u16 = 7445;

/// Which processes the demo runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct DemoPlan {
    pub(super) cluster_count: u8,
    pub(super) gateways_per_cluster: u8,
    pub(super) has_traffic: bool,
}

impl DemoPlan {
    pub(super) fn clusters(self) -> impl Iterator<Item = DemoCluster> {
        DemoCluster::ALL.into_iter().take(self.cluster_count.into())
    }

    pub(super) fn apps(self) -> impl Iterator<Item = DemoApp> {
        DemoApp::ALL.into_iter().filter(move |app| self.runs(*app))
    }

    fn runs(self, app: DemoApp) -> bool {
        self.clusters().any(|cluster| cluster == app.cluster())
            && (self.has_traffic || app.is_exported())
    }

    pub(super) fn calls(self) -> impl Iterator<Item = DemoCall> {
        let runs = move |call: &DemoCall| self.runs(call.from) && self.runs(call.to);
        CALLS.into_iter().filter(move |call| self.has_traffic && runs(call))
    }

    /// All gateways, iad first.
    pub(super) fn gateways(self) -> Vec<DemoGateway> {
        let numbers = 1..=self.gateways_per_cluster;
        let of = |cluster| numbers.clone().map(move |number| DemoGateway { cluster, number });
        self.clusters().flat_map(of).collect()
    }

    /// All sidecars, those of exported services first.
    pub(super) fn sidecars(self) -> Vec<DemoSidecar> {
        self.apps().flat_map(DemoSidecar::all_of).collect()
    }
}

/// A gateway. The first in each cluster is the voter, the others are learners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DemoGateway {
    pub(super) cluster: DemoCluster,
    /// Starts at 1.
    pub(super) number: u8,
}

impl DemoGateway {
    pub(super) fn name(self) -> String {
        format!("{}-{}", self.cluster, self.number)
    }

    /// Name of the gateway's CLI context. The first gateway uses the cluster's name.
    pub(super) fn context(self) -> String {
        if self.is_voter() { self.cluster.to_string() } else { self.name() }
    }

    pub(super) fn is_voter(self) -> bool {
        self.number == 1
    }

    pub(super) fn overlay(self) -> SocketAddr {
        self.addr(OVERLAY_PORT)
    }

    pub(super) fn admin(self) -> SocketAddr {
        self.addr(ADMIN_PORT)
    }

    pub(super) fn telemetry(self) -> SocketAddr {
        self.addr(TELEMETRY_PORT)
    }

    fn addr(self, port: u16) -> SocketAddr {
        SocketAddr::from((self.cluster.host(self.number), port))
    }

    /// Command line arguments. The data directory is a subdirectory of `dir`.
    pub(super) fn args(self, dir: &Path, join: Option<&str>) -> Vec<String> {
        let mut args = strings(&["gateway", "--cluster", self.cluster.name()]);
        let data = dir.join(self.name()).display().to_string();
        let [overlay, admin, telemetry] =
            [self.overlay(), self.admin(), self.telemetry()].map(|addr| addr.to_string());
        args.extend(strings(&["--region", self.cluster.region(), "--zone", self.cluster.zone()]));
        args.extend(strings(&["--data-dir", &data, "--listen", &overlay, "--admin", &admin]));
        // Limit threads: on a large machine most would be idle.
        args.extend(strings(&["--telemetry", &telemetry, "--threads", "2", "--drain", "2s"]));
        args.extend(strings(&["--name", &self.name(), "--defaults", "0.3"]));
        if !self.is_voter() {
            args.extend(strings(&["--context", &self.context()]));
        }
        if let Some(token) = join {
            args.extend(strings(&["--join", token]));
        }
        args
    }
}

/// A sidecar and its workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DemoSidecar {
    pub(super) app: DemoApp,
    /// Starts at 1.
    pub(super) number: u8,
}

impl DemoSidecar {
    /// All sidecars of an application, one per endpoint.
    pub(super) fn all_of(app: DemoApp) -> impl Iterator<Item = Self> {
        (1..=app.endpoints()).map(move |number| Self { app, number })
    }

    pub(super) fn cluster(self) -> DemoCluster {
        self.app.cluster()
    }

    /// Each endpoint of an application has its own zone. The first is in that of the gateways.
    pub(super) fn zone(self) -> String {
        format!("AD-{}", self.number)
    }

    /// The service that [`Self::listen`] proxies to.
    pub(super) fn remote_service(self) -> &'static str {
        DemoApp::exported_by(self.cluster().other()).service()
    }

    /// The name, such as `payments-2`. The workload includes it in its responses.
    pub(super) fn name(self) -> String {
        let service = self.app.service();
        format!("{}-{}", service.split('.').next().unwrap_or(service), self.number)
    }

    pub(super) fn telemetry(self) -> SocketAddr {
        SocketAddr::from((self.host(), TELEMETRY_PORT))
    }

    /// Local addresses that proxy to the other cluster's service. Only a cluster's first sidecar
    /// has them.
    pub(super) fn listen(self) -> Option<[SocketAddr; 2]> {
        let addrs = [self.cluster().listen_addr(), self.cluster().load_listen_addr()];
        (self.number == 1 && self.app.is_exported()).then_some(addrs)
    }

    fn host(self) -> Ipv4Addr {
        self.cluster().host(self.app.first_host() + self.number - 1)
    }

    /// Command line arguments, except the token. `upstream` is the workload's address.
    pub(super) fn args(self, dir: &Path, upstream: SocketAddr) -> Vec<String> {
        let state = dir.join(self.name()).display().to_string();
        let overlay = format!("{}:0", self.host());
        let telemetry = self.telemetry().to_string();
        let remote_service = self.remote_service();
        let mut args = strings(&["sidecar", "--state-dir", &state, "--overlay", &overlay]);
        let serve = self.app.service_specs().map(|port| format!("{port}={upstream}"));
        args.extend(serve.iter().flat_map(|serve| strings(&["--serve", serve])));
        args.extend(strings(&["--telemetry", &telemetry, "--drain", "2s"]));
        if self.zone() != self.cluster().zone() {
            args.extend(strings(&["--region", self.cluster().region(), "--zone", &self.zone()]));
        }
        for (addr, port) in self.listen().into_iter().flatten().zip([SERVICE_PORT, LOAD_PORT]) {
            args.extend(strings(&["--listen", &format!("{addr}={remote_service}:{port}")]));
        }
        args
    }
}

/// The ingress of iad, which leads to the service of phx.
pub(super) struct DemoIngress;

impl DemoIngress {
    pub(super) const NAME: &str = "ingress";
    pub(super) const CLUSTER: DemoCluster = DemoCluster::Iad;
    pub(super) const APP: DemoApp = DemoApp::Payments;
    const HOST: u8 = 19;

    pub(super) fn addr() -> SocketAddr {
        (Self::CLUSTER.host(Self::HOST), 8080).into()
    }

    pub(super) fn telemetry() -> SocketAddr {
        (Self::addr().ip(), TELEMETRY_PORT).into()
    }

    /// Command line arguments, except the token.
    pub(super) fn args() -> Vec<String> {
        let addr = Self::addr();
        let service = Self::APP.service();
        let telemetry = Self::telemetry();
        let http = format!("{addr}={service}:{SERVICE_PORT}");
        let overlay = format!("{}:0", addr.ip());
        let mut args = strings(&["ingress", "--http", &http, "--overlay", &overlay]);
        args.extend(strings(&["--telemetry", &telemetry.to_string(), "--drain", "2s"]));
        args
    }
}

fn strings(strings: &[&str]) -> Vec<String> {
    strings.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::CausewayCli;
    use clap::Parser;
    use std::collections::BTreeSet;

    const IAD_2: DemoGateway = DemoGateway { cluster: DemoCluster::Iad, number: 2 };
    const PHX_1: DemoSidecar = DemoSidecar { app: DemoApp::Payments, number: 1 };
    const DEFAULT: DemoPlan =
        DemoPlan { cluster_count: 2, gateways_per_cluster: 1, has_traffic: false };
    const LARGEST: DemoPlan =
        DemoPlan { cluster_count: 3, gateways_per_cluster: 5, has_traffic: true };

    #[test]
    fn addresses_are_unique_and_on_loopback() {
        let mut seen = BTreeSet::new();
        for gateway in LARGEST.gateways() {
            for addr in [gateway.overlay(), gateway.admin(), gateway.telemetry()] {
                assert!(addr.ip().is_loopback() && seen.insert(addr), "{addr}");
            }
        }
        for sidecar in LARGEST.sidecars() {
            for addr in sidecar.listen().into_iter().flatten().chain([sidecar.telemetry()]) {
                assert!(addr.ip().is_loopback() && seen.insert(addr), "{addr}");
            }
        }
        seen.extend(LARGEST.calls().map(DemoCall::listen_addr));
        assert_eq!(seen.len(), 5 * 3 * 3 + 6 + 3 * 2 + CALLS.len());
        assert_eq!(DEFAULT.calls().count(), 0);
        assert_eq!(DemoCluster::Iad.listen_addr().to_string(), "127.0.11.10:8080");
        assert_eq!(IAD_2.overlay().to_string(), "127.0.11.2:7443");
    }

    #[test]
    fn the_first_gateway_creates_the_cluster_and_the_others_join() {
        let dir = Path::new("/d");
        let first = DemoGateway { cluster: DemoCluster::Iad, number: 1 }.args(dir, None).join(" ");
        assert_eq!(
            first,
            "gateway --cluster iad --region us-ashburn-1 --zone AD-1 --data-dir /d/iad-1 --listen \
             127.0.11.1:7443 --admin 127.0.11.1:7444 --telemetry 127.0.11.1:7445 --threads 2 \
             --drain 2s --name iad-1 --defaults 0.3"
        );
        let second = IAD_2.args(dir, Some("cwj1_x")).join(" ");
        assert!(second.ends_with("--context iad-2 --join cwj1_x"), "{second}");
        assert_eq!(
            (DEFAULT.gateways()[1].context(), IAD_2.context()),
            ("phx".to_owned(), "iad-2".to_owned())
        );
    }

    #[test]
    fn a_sidecar_serves_its_local_service_and_proxies_the_remote_one() {
        let args = PHX_1.args(Path::new("/d"), "127.0.0.1:9000".parse().unwrap()).join(" ");
        assert_eq!(
            args,
            "sidecar --state-dir /d/payments-1 --overlay 127.0.12.10:0 --serve \
             payments.shop:80/http=127.0.0.1:9000 --serve payments.shop:81/opaque=127.0.0.1:9000 \
             --telemetry 127.0.12.10:7445 --drain 2s --listen 127.0.12.10:8080=orders.shop:80 \
             --listen 127.0.12.10:8081=orders.shop:81"
        );
        let names: Vec<_> = DEFAULT.sidecars().into_iter().map(DemoSidecar::name).collect();
        assert_eq!(names, ["orders-1", "payments-1", "payments-2"]);
    }

    #[test]
    fn the_generated_command_lines_parse() {
        let dir = Path::new("/d");
        let lines = LARGEST.gateways().into_iter().map(|gateway| gateway.args(dir, Some("cwj1_x")));
        let upstream: SocketAddr = "127.0.0.1:9000".parse().unwrap();
        for args in
            lines.chain(LARGEST.sidecars().into_iter().map(|sidecar| sidecar.args(dir, upstream)))
        {
            let line = std::iter::once("causeway".to_owned()).chain(args.clone());
            assert!(CausewayCli::try_parse_from(line).is_ok(), "{args:?}");
        }
    }
}
