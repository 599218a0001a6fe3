//! Three real gateways with thousands of sidecars: a cold start, steady replacement, and the loss
//! of the registry's leader, while real sidecars carry requests.

mod population;
mod usage;

use crate::args::Args;
use crate::latencies::Latencies;
use crate::results::Figures;
use crate::simulated::SimulatedNetwork;
use causeway_model::Health;
use causeway_test_chaos::{Admin, Requests};
use causeway_test_mesh::{Cluster, Mesh, SOON, Service, get, wait_until};
use population::SidecarPopulation;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};
use usage::GatewayUsage;

const START_TIMEOUT: Duration = Duration::from_secs(600);
/// How long usage settles, and how long idle gateways are measured.
const QUIET: Duration = Duration::from_secs(10);
/// The pause before each change of the service that all sidecars use.
const COMMON_CHANGE_INTERVAL: Duration = Duration::from_secs(3);
const CHANGE_GOAL_MS: f64 = 1000.0;
const REATTACH_GOAL_S: f64 = 10.0;
const REAL_SERVICE: &str = "real.shop:80";

/// Runs once for each number of sidecars.
pub(crate) fn run(args: &Args, figures: &mut Figures) {
    for &count in &args.sidecars {
        one(args, count as usize, figures);
    }
}

fn one(args: &Args, count: usize, figures: &mut Figures) {
    let mesh = Mesh::new("scale-sidecars");
    let cluster = mesh.cluster("iad").gateways(3).flag("--log", "warn").start();
    mesh.wait_voters("iad", 3);
    let application = Service::http("real");
    let real = |name| mesh.sidecar(&cluster, name).flag("--log", "warn");
    let served = format!("{REAL_SERVICE}/http");
    let _servers = ["one", "two"].map(|name| real(name).serve(&served, application.addr()).start());
    let client = real("web").listen(REAL_SERVICE).start();
    let addr = client.addr(REAL_SERVICE);
    wait_until(SOON, "the first response", || {
        get(addr, "/").is_ok_and(|response| response.status == 200)
    });
    let admin = Admin::of("iad", &mesh.path("contexts/iad.toml")).within(SOON);
    // With one thread, the simulation cannot take more than a core from the gateways.
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let network = runtime.block_on(async { SimulatedNetwork::start(&cluster) });
    let all = SidecarPopulation::new(&admin, count, network);
    let of = format!("{count} sidecars");
    let phase = Duration::from_secs(args.churn_seconds);
    let mut run = SidecarScenario { runtime, cluster, all, phase, of, figures };

    // Requests pause while usage is measured, because their bytes would count.
    let mut requests = Requests::start(addr, 1);
    run.cold_start(args.starting as usize);
    let first = requests.end();
    run.measure_idle();
    run.measure_churn("churn");
    let mut requests = Requests::start(addr, 1);
    run.time_changes();
    run.kill_leader();
    let second = requests.end();
    run.measure_churn("churn, one gateway down");
    let lost = run.all.network.lost_sessions.load(Relaxed);
    run.expect_none("sessions lost with running gateways", lost as f64);
    let gone = run.all.network.declared_gone.load(Relaxed);
    run.expect_none("running sidecars declared gone", gone as f64);
    let failures = [first.failures, second.failures].concat();
    failures.iter().take(10).for_each(|failure| eprintln!("a request failed {failure}"));
    run.record("requests of real sidecars, answered", (first.done + second.done) as f64, "");
    run.expect_none("requests of real sidecars, failed", failures.len() as f64);
}

struct SidecarScenario<'a> {
    runtime: Runtime,
    /// The gateways that are running.
    cluster: Cluster,
    all: Arc<SidecarPopulation>,
    phase: Duration,
    /// The prefix of all figures.
    of: String,
    figures: &'a mut Figures,
}

impl SidecarScenario<'_> {
    fn cold_start(&mut self, at_once: usize) {
        let begun = Instant::now();
        self.runtime.block_on(async {
            let mut starting = std::pin::pin!(self.all.start_all(at_once));
            while timeout(QUIET, &mut starting).await.is_err() {
                eprintln!("{} of {} are attached", self.all.attached(), self.of);
                assert!(begun.elapsed() < START_TIMEOUT, "not all sidecars attached in time");
            }
        });
        self.record("cold start: until all have two sessions", begun.elapsed().as_secs_f64(), "s");
        let shed = self.cluster.gateways.iter().map(|gateway| gateway.scrape());
        let shed = shed.map(|metrics| metrics.sum("causeway_handshakes_shed_total", "")).sum();
        self.record("cold start: handshakes shed", shed, "");
    }

    fn measure_idle(&mut self) {
        std::thread::sleep(QUIET);
        let usage = GatewayUsage::start(&self.cluster);
        std::thread::sleep(QUIET);
        usage.record(self.figures, &format!("{}: idle", self.of));
    }

    fn measure_churn(&mut self, name: &str) {
        let usage = GatewayUsage::start(&self.cluster);
        self.churn();
        usage.record(self.figures, &format!("{}: {name}", self.of));
    }

    fn churn(&self) {
        self.runtime.block_on(self.all.replace_during(async { sleep(self.phase).await }));
    }

    fn time_changes(&mut self) {
        self.churn();
        let delays = self.all.delays.lock().unwrap().clone();
        self.record_delays("a replaced endpoint reaches all its subscribers", &delays);
        let delays = self.runtime.block_on(self.all.replace_during(async {
            let begun = Instant::now();
            let mut delays = Latencies::default();
            while begun.elapsed() < self.phase {
                for health in [Health::Unhealthy, Health::Healthy] {
                    sleep(COMMON_CHANGE_INTERVAL).await;
                    delays.add(self.all.change_common_service(health).await);
                }
            }
            delays
        }));
        self.record_delays("a change reaches every sidecar", &delays);
    }

    fn kill_leader(&mut self) {
        let leader = self.cluster.leader("iad");
        let mut gateway = self.cluster.gateways.remove(leader);
        let begun = Instant::now();
        gateway.process.kill();
        let took = begun.elapsed()
            + self.runtime.block_on(self.all.replace_during(self.all.time_reattachment(leader)));
        let what = format!("{}: leader killed: until all have two sessions again", self.of);
        self.figures.record_with_goal(what, took.as_secs_f64(), "s", REATTACH_GOAL_S);
        // The dead gateway's presence expires only now, which must not fail requests either.
        std::thread::sleep(QUIET);
    }

    fn record_delays(&mut self, what: &str, delays: &Latencies) {
        self.record(&format!("{what}, samples"), delays.len() as f64, "");
        self.record(&format!("{what}, p50"), delays.quantile(0.5), "ms");
        let what = format!("{}: {what}, p99", self.of);
        self.figures.record_with_goal(what, delays.quantile(0.99), "ms", CHANGE_GOAL_MS);
    }

    fn record(&mut self, what: &str, value: f64, unit: &str) {
        self.figures.record(format!("{}: {what}", self.of), value, unit);
    }

    fn expect_none(&mut self, what: &str, count: f64) {
        self.figures.record_with_goal(format!("{}: {what}", self.of), count, "", 1.0);
    }
}
