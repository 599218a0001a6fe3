//! `stat`, `diagnose` and the dashboard in a cluster whose services all have endpoints and traffic.
//!
//! With `CAUSEWAY_SLOW=1` there are 10,000 services, and otherwise 200. `CAUSEWAY_SERVICES` sets
//! another multiple of 50. The gateways are real, and the sidecars are simulated.

mod calls;
mod reporter;

use calls::{CALLERS, FAILING, REPLICAS, SLOW, TEAM_SIZE, name, services_of};
use causeway_test_mesh::{
    Cluster, CommandOutput, Mesh, SOON, StoredIdentity, binary, is_measured, skip, wait_until,
    within,
};
use causeway_wire::Message;
use causeway_wire::telemetry::TrafficCounts;
use reporter::ReportingSidecar;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// The report is encoded once, because the simulation shares the cores with the gateway.
type SidecarWithReport = (ReportingSidecar, Vec<u8>);

fn start_sidecars(
    mesh: &Mesh,
    iad: &Cluster,
    runtime: &Runtime,
    all: &[TrafficCounts],
) -> Vec<SidecarWithReport> {
    let gateway = &iad.gateways[0];
    let teams = all.len() / TEAM_SIZE;
    let mut sidecars = Vec::new();
    let cluster = StoredIdentity::from_gateway(&gateway.data_dir).cluster;
    let tokens = (0..teams).map(|team| {
        let served = services_of(team).map(|n| format!(" --service {}:80/http", name(n)));
        let served: String = served.collect();
        run(mesh, &format!("token create --context iad --account app --uses {REPLICAS}{served}"))
    });
    let tokens: Vec<_> = tokens.map(|output| output.ok().parse().unwrap()).collect();
    export_all(mesh, all.len());
    for (number, ip) in (0..teams * REPLICAS).zip(Ipv4Addr::new(127, 19, 0, 1).to_bits()..) {
        let team = number / REPLICAS;
        let ip = Ipv4Addr::from_bits(ip).into();
        let served = services_of(team).map(name).collect();
        let sidecar = ReportingSidecar::start(ip, gateway.overlay(), &tokens[team], served);
        let called = (1..=CALLERS).flat_map(|next| services_of((team + next) % teams));
        let called: Vec<_> = called.skip(number % REPLICAS).step_by(REPLICAS).collect();
        let frames =
            calls::report(&cluster, all, team, &called).map(|report| report.to_frame().unwrap());
        sidecars.push((runtime.block_on(sidecar), frames.concat()));
    }
    sidecars
}

fn export_all(mesh: &Mesh, services: usize) {
    let exports = (0..services).map(|n| {
        let metadata = json!({ "name": name(n) });
        let spec = json!({ "to": ["phx"] });
        json!({ "apiVersion": "causeway/v1", "kind": "Export", "metadata": metadata, "spec": spec })
    });
    let exports: Vec<_> = exports.map(|export| export.to_string()).collect();
    let file = mesh.path("exports.yaml");
    std::fs::write(&file, exports.join("\n---\n")).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
}

/// Sends each report once per second and counts these rounds, until nobody reads the count.
async fn report(
    mut sidecars: Vec<SidecarWithReport>,
    rounds: watch::Sender<u64>,
) -> (u64, Vec<SidecarWithReport>) {
    let pause = Duration::from_secs(1) / u32::try_from(sidecars.len()).unwrap();
    let mut turn = tokio::time::interval(pause);
    while !rounds.is_closed() {
        for (sidecar, frames) in &mut sidecars {
            turn.tick().await;
            sidecar.send_frames(frames).await;
        }
        rounds.send_modify(|rounds| *rounds += 1);
    }
    (*rounds.borrow(), sidecars)
}

fn run(mesh: &Mesh, line: &str) -> CommandOutput {
    mesh.run(&line.split(' ').collect::<Vec<_>>())
}

/// The number of services whose endpoints and requests `context` shows exactly as they were sent.
fn exact_services(mesh: &Mesh, context: &str, all: &[TrafficCounts], rounds: u64) -> usize {
    let stats = mesh.json(&["stat", "--window", "1h", "--context", context]);
    let rows = stats["services"].as_array().unwrap().iter();
    let rows: BTreeMap<_, _> = rows.map(|row| (row["service"].as_str().unwrap(), row)).collect();
    let reports = rounds * CALLERS as u64;
    let exact = all.iter().enumerate().filter(|(number, sent)| {
        rows.get(&*name(*number).to_string()).is_some_and(|row| {
            row["healthy_endpoints"] == REPLICAS
                && row["traffic"]["requests"] == reports * sent.requests
                && row["traffic"]["failed_requests"] == reports * sent.failed_requests
        })
    });
    let count = exact.count();
    println!("{context} has exact figures for {count} of {} services", all.len());
    count
}

/// Runs `dashboard/tests/large.spec.ts`, and returns whether it did not fail.
fn open_dashboard(mesh: &Mesh, services: usize) -> bool {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../dashboard");
    if !directory.join("node_modules").exists() {
        skip("the dashboard with many services", "run .ci/dashboard first");
        return true;
    }
    let mut npm = Command::new("npm");
    npm.args(["test", "--silent", "--", "large.spec.ts"]).current_dir(directory);
    npm.env("CAUSEWAY_BIN", binary()).env("CAUSEWAY_CONTEXT_DIR", mesh.path("contexts"));
    npm.env("LARGE_CLUSTER_SERVICES", services.to_string()).status().unwrap().success()
}

fn service_causes(diagnosis: &str) -> Vec<Value> {
    let diagnosis: Value = serde_json::from_str(diagnosis).unwrap();
    let causes = diagnosis["causes"].as_array().unwrap().iter();
    let causes = causes.filter(|cause| cause["location"]["service"].is_string());
    causes.map(|cause| json!([cause["reason"], cause["location"]["name"]])).collect()
}

#[test]
fn every_service_is_counted_and_its_faults_are_found_within_two_seconds() {
    // At full size, the default window of a minute fills first.
    let (services, warm_up) = if is_measured() { (10_000, 60) } else { (200, 4) };
    let services =
        std::env::var("CAUSEWAY_SERVICES").map_or(services, |count| count.parse().unwrap());
    let all: Vec<_> = (0..services).map(calls::counts).collect();
    let mesh = Mesh::new("many-services");
    let (iad, _phx) = mesh.pair(1);
    let fra = mesh.cluster("fra").start();
    mesh.link(&iad, &fra);
    let runtime = Runtime::new().unwrap();
    let (sender, mut rounds) = watch::channel(0);
    let reporting = runtime.spawn(report(start_sidecars(&mesh, &iad, &runtime, &all), sender));
    runtime.block_on(rounds.wait_for(|round| *round >= warm_up)).unwrap();

    let mut slowest = Duration::ZERO;
    let mut timed_after = |before: &dyn Fn(), line: &str| {
        // Gateways reuse sums for 2 s.
        let later = *rounds.borrow() + if is_measured() { 3 } else { 0 };
        runtime.block_on(rounds.wait_for(|round| *round >= later)).unwrap();
        before();
        let began = Instant::now();
        let output = run(&mesh, line);
        println!("{:>5} ms  {}", began.elapsed().as_millis(), output.line);
        slowest = slowest.max(began.elapsed());
        output
    };
    let mut timed = |line: &str| timed_after(&|| (), line);
    assert_eq!(timed("stat --context iad").ok().lines().count(), 1 + services);
    assert_eq!(timed("stat --context phx").ok().lines().count(), 1 + services);
    assert!(timed(&format!("stat {} --context iad", name(SLOW))).ok().contains("GET /items"));
    let causes = service_causes(&timed("diagnose --context iad -o json").stdout);
    let edges = run(&mesh, "edges --context iad").ok().lines().count() - 1;
    println!("{edges} edges; causes: {}", json!(causes));
    let is_dashboard_usable = !is_measured() || open_dashboard(&mesh, services);
    println!("fra stops answering");
    let freeze = || fra.gateways[0].process.signal(Signal::STOP);
    let worst = timed_after(&freeze, "stat --context iad --window 30s --limit 2");
    let diagnosis = timed_after(&freeze, "diagnose --context iad");
    print!("{}{}{}", worst.stdout, worst.stderr, diagnosis.stdout);
    println!("the gateway took at most {} MiB", iad.gateways[0].process.peak_resident() >> 20);

    drop(rounds);
    let (rounds, _sidecars) = runtime.block_on(reporting).unwrap();
    for context in ["iad", "phx"] {
        let is_exact = || exact_services(&mesh, context, &all, rounds) == services;
        wait_until(SOON, "every call is counted", is_exact);
    }
    let expected = json!([["failing-service", name(FAILING)], ["slow-service", name(SLOW)]]);
    assert_eq!((json!(causes), edges), (expected, services * CALLERS));
    let summary = format!("# {services} services: 1 failing, 1 slow, {} ok", services - 2);
    assert!(worst.stderr.contains(&summary) && worst.stderr.contains("the figures for fra"));
    assert_eq!(worst.ok().lines().count(), 3);
    assert!(is_dashboard_usable && slowest < within(Duration::from_secs(2)), "{slowest:?}");
}
