//! Propagation delay from one cluster to a sidecar of another, through two real gateways.

use crate::args::Args;
use crate::latencies::Latencies;
use crate::results::Figures;
use crate::simulated::{
    ReceivedOfferSummary, SimulatedNetwork, SimulatedSidecar, SimulatedWorkload, token,
};
use causeway_model::{Health, ServiceName};
use causeway_test_chaos::Admin;
use causeway_test_mesh::{Cluster, Mesh, loopback};
use causeway_wan::{Impairment, Relay};
use rand::RngExt;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::{Handle, Runtime};
use tokio::time::timeout;

/// Services whose endpoints change, in turn.
const SERVICES: usize = 10;
/// The one-way WAN delay, half the round trip.
const DELAY: Duration = Duration::from_millis(40);
/// The propagation goal, in milliseconds.
const GOAL: f64 = 1000.0;
const PATIENCE: Duration = Duration::from_secs(20);
/// The pause between changes, in milliseconds.
const PAUSE: std::ops::Range<u64> = 50..200;

/// Measures with and without WAN delay.
pub(crate) fn run(args: &Args, figures: &mut Figures) {
    one(args, DELAY, "80 ms RTT", figures);
    one(args, Duration::ZERO, "no delay", figures);
}

fn one(args: &Args, delay: Duration, of: &str, figures: &mut Figures) {
    let mesh = Mesh::new("scale-visibility");
    let runtime = Runtime::new().unwrap();
    let path = Impairment::CLEAR.with_delay(delay);
    let mut relays = Vec::new();
    let [iad, phx] = ["iad", "phx"].map(|name| {
        let ip = loopback();
        // Traffic from other clusters passes through this relay.
        let relay = Relay::start((loopback(), 7443).into(), (ip, 7443).into(), path, path, 1)
            .expect("a relay starts");
        let [far, near] = [format!("link={}", relay.local_addr()), format!("cluster={ip}:7443")];
        relays.push(relay);
        mesh.cluster(name)
            .at(&[ip])
            .flag("--advertise", &far)
            .flag("--advertise", &near)
            .flag("--log", "warn")
            .start()
    });
    mesh.link(&iad, &phx);
    let [near, far] =
        ["iad", "phx"].map(|name| Admin::of(name, &mesh.path(&format!("contexts/{name}.toml"))));
    let world = World::start(&runtime, &iad, &near, &phx, &far);
    world.health(args).record(figures, &format!("{of}: health of a workload"), Some(GOAL));
    let (exports, withdrawals) = world.exports(args, &near);
    exports.record(figures, &format!("{of}: a new export"), Some(GOAL));
    withdrawals.record(figures, &format!("{of}: an export withdrawn"), Some(GOAL));
}

/// Workloads in one cluster, and a sidecar in the other one that uses their services.
struct World {
    services: Vec<ServiceName>,
    /// The service that is exported and withdrawn.
    coming: ServiceName,
    /// One of two sidecars that serve everything. Its health changes.
    server: Arc<SimulatedSidecar>,
    client: Arc<SimulatedSidecar>,
    runtime: Handle,
}

impl World {
    fn start(runtime: &Runtime, iad: &Cluster, near: &Admin, phx: &Cluster, far: &Admin) -> Self {
        let services: Vec<ServiceName> =
            (0..SERVICES).map(|number| format!("pay{number}.shop").parse().unwrap()).collect();
        let coming: ServiceName = "coming.shop".parse().unwrap();
        let all: Vec<ServiceName> = services.iter().chain([&coming]).cloned().collect();
        let serving = SimulatedWorkload {
            token: token(near, &all, "pay"),
            serves: all.clone(),
            uses: vec![],
        };
        let using = SimulatedWorkload { token: token(far, &[], "web"), serves: vec![], uses: all };
        let (server, client) = runtime.block_on(async {
            let [here, there] = [iad, phx].map(SimulatedNetwork::start);
            SimulatedSidecar::start(&here, &serving).await;
            let server = SimulatedSidecar::start(&here, &serving).await;
            (server, SimulatedSidecar::start(&there, &using).await)
        });
        for service in &services {
            near.put(&format!("/v1/exports/{service}"), &json!({})).done();
        }
        let world = Self { services, coming, server, client, runtime: runtime.handle().clone() };
        for service in world.services.clone() {
            world.wait(&service, Instant::now(), |view| offered(view) == Some((2, 2)));
        }
        world
    }

    /// Waits until the sidecar's view of a service satisfies `wanted`. Returns the time from
    /// `since` to that update.
    fn wait(
        &self,
        service: &ServiceName,
        since: Instant,
        wanted: impl Fn(Option<&ReceivedOfferSummary>) -> bool,
    ) -> Duration {
        let seen = async { timeout(PATIENCE, self.client.wait_seen(service, wanted)).await };
        let at = self.runtime.block_on(seen).ok().flatten();
        at.unwrap_or_else(|| panic!("no update in time for {service}")) - since
    }

    /// Times how long a health change takes to show in the sidecar's offer and endpoints.
    fn health(&self, args: &Args) -> Latencies {
        let mut times = Latencies::default();
        for round in 0..args.changes as usize {
            let service = self.services[round % SERVICES].clone();
            let is_even = (round / SERVICES).is_multiple_of(2);
            let (health, want) =
                if is_even { (Health::Unhealthy, 1) } else { (Health::Healthy, 2) };
            pause();
            let begun = Instant::now();
            self.server.report_health(&service, health);
            times.add(self.wait(&service, begun, |view| offered(view) == Some((want, want))));
        }
        times
    }

    /// Times exporting and withdrawing a service.
    fn exports(&self, args: &Args, near: &Admin) -> (Latencies, Latencies) {
        let mut exports = Latencies::default();
        let mut withdrawals = Latencies::default();
        let service = self.coming.clone();
        let path = format!("/v1/exports/{}", self.coming);
        for _ in 0..args.changes.div_ceil(2) {
            pause();
            let begun = Instant::now();
            near.put(&path, &json!({})).done();
            exports.add(self.wait(&service, begun, |view| {
                offered(view).is_some_and(|(healthy, _)| healthy == 2)
            }));
            pause();
            let begun = Instant::now();
            near.delete(&path).done();
            withdrawals.add(self.wait(&service, begun, |view| offered(view).is_none()));
        }
        (exports, withdrawals)
    }
}

fn pause() {
    std::thread::sleep(Duration::from_millis(rand::rng().random_range(PAUSE)));
}

/// The healthy count that the other cluster reports, and the number of healthy endpoints listed.
fn offered(offer: Option<&ReceivedOfferSummary>) -> Option<(u32, u32)> {
    let offer = offer?;
    let known = offer.endpoints.iter().filter(|(_, health)| *health == Health::Healthy).count();
    Some((offer.healthy, u32::try_from(known).expect("few")))
}
