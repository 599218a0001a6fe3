//! Every protocol with every misbehaviour of every party. The clients' own records are the oracle.
//!
//! A seed chooses the order, the cluster of each service and the share of bad calls. A sample of
//! the combinations runs by default, and all with `CAUSEWAY_SLOW`. `CAUSEWAY_SEED` repeats a run.

use super::{OF_THIS_MACHINE, apply, diagnose, wait_causes};
use causeway_test_mesh::{Cluster, Mesh, SOON, Sidecar, is_measured, skip, wait_until, within};
use rand::prelude::*;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

const PYTHON: &str = "/usr/bin/python3";
const PROGRAM: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/mesh/diagnosis/outcomes/scenario.py");
const PROTOCOLS: [&str; 4] = ["http1", "http2", "grpc", "tcp"];
/// The number of scenarios that share a mesh.
const BATCH: usize = 8;
/// The responsible party is named within this time.
const NAMED: Duration = Duration::from_secs(15);
/// Findings are judged after this long, so that any further ones have had time to appear.
const SETTLED: Duration = Duration::from_secs(10);

/// The protocol, the party and what it does.
type Combination = [&'static str; 3];

fn combinations() -> Vec<Combination> {
    let mut all = Vec::new();
    for protocol in PROTOCOLS {
        // A proxy cannot tell where a message of an unknown protocol ends, or whether it is valid.
        let (application, client) = match protocol {
            "tcp" => ("hang late reset truncate cancel", "reset truncate slow cancel"),
            _ => (
                "hang late stall reset truncate slow malformed cancel",
                "hang reset truncate slow malformed cancel",
            ),
        };
        all.extend(application.split(' ').map(|what| [protocol, "application", what]));
        all.extend(client.split(' ').map(|what| [protocol, "client", what]));
        all.extend([[protocol, "policy", "deny"], [protocol, "mesh", "freeze"]]);
    }
    all.push(["grpc", "client", "deadline"]);
    all
}

/// A running `scenario.py`.
struct ScenarioProgram(Child, BufReader<ChildStdout>);

impl ScenarioProgram {
    fn start(combination: Combination, percent: u64, seed: u64) -> Self {
        let mut command = Command::new(PYTHON);
        command
            .args(["-B", PROGRAM])
            .args(combination)
            .args([percent, seed].map(|n| n.to_string()));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Self(child, output)
    }

    fn read(&mut self) -> String {
        (&mut self.1).lines().next().expect("the scenario has failed").unwrap()
    }

    fn write(&mut self, line: impl std::fmt::Display) {
        writeln!(self.0.stdin.as_ref().unwrap(), "{line}").unwrap();
    }
}

impl Drop for ScenarioProgram {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// A service, and its client in `iad`.
struct OutcomeScenario {
    combination: Combination,
    service: String,
    cluster: &'static str,
    program: ScenarioProgram,
    server: Sidecar,
    _client: Sidecar,
}

impl OutcomeScenario {
    fn start(mesh: &Mesh, pair: &(Cluster, Cluster), combination: Combination, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let name = combination.join("-");
        let (is_remote, percent) = match combination[1] {
            // only its own cluster knows what became of a sidecar
            "mesh" => (false, 100),
            "network" => (true, 100),
            _ => (rng.random(), *[25, 50, 100].choose(&mut rng).unwrap()),
        };
        let (at, cluster) = if is_remote { (&pair.1, "phx") } else { (&pair.0, "iad") };
        let mut program = ScenarioProgram::start(combination, percent, seed);
        let service = format!("{name}.shop");
        let port = format!("{name}.shop:80");
        let server = mesh.sidecar(at, &name).serve(&port, program.read().parse().unwrap()).start();
        mesh.ok(&["export", &service, "--context", cluster]);
        mesh.wait_offer("iad", &service, cluster, 1);
        let client = mesh.sidecar(&pair.0, &format!("to-{name}")).listen(&port).start();
        program.write(client.addr(&port));
        Self { combination, service, cluster, program, server, _client: client }
    }

    fn misbehave(&mut self, mesh: &Mesh) {
        let Self { service, cluster, .. } = self;
        let rules = "[{ action: deny, from: [{ namespace: test }] }]";
        let policy = format!("{{ service: {service}, mode: enforce, rules: {rules} }}");
        match self.combination[1] {
            "policy" => apply(mesh, cluster, "AccessPolicy", service, &policy),
            "mesh" => self.server.process.signal(Signal::STOP),
            _ => {}
        }
        self.program.write("go");
    }

    /// The causes that are about its service or affect its client.
    fn findings<'a>(&self, causes: &'a [Value]) -> Vec<&'a Value> {
        let is_own = |cause: &&Value| {
            if OF_THIS_MACHINE.contains(&cause["reason"].as_str().unwrap()) {
                return cause["symptoms"].to_string().contains(&self.service);
            }
            cause.to_string().contains(&self.combination.join("-"))
        };
        causes.iter().filter(is_own).collect()
    }

    fn is_diagnosed(&self, causes: &[Value]) -> bool {
        let [_, party, what] = self.combination;
        let severity = if party == "client" || what == "slow" { "warning" } else { "critical" };
        match self.findings(causes)[..] {
            // a slow upload harms nobody
            [] => [party, what] == ["client", "slow"],
            [one] if one["reason"] == "cpu-starvation" => what == "slow" && !is_measured(),
            [one] => one["party"] == party && one["severity"] == severity,
            _ => false,
        }
    }

    /// Compares `stat` with the record of the client, which has been told to stop.
    fn compare(&mut self, mesh: &Mesh) {
        let counts: Vec<f64> = self.program.read().split(' ').map(|n| n.parse().unwrap()).collect();
        let began = Instant::now();
        let expected = 100.0 * counts[0] / counts[1];
        wait_until(2 * within(SOON), "stat agrees with the client", || {
            let stat = mesh.json(&["stat", &self.service, "--window", "1h", "--context", "iad"]);
            let [edges, clusters] =
                ["callers", "clusters"].map(|of| stat[of].as_array().map(Vec::len));
            assert!(edges <= clusters, "an edge is repeated: {}", stat["callers"]);
            let rows = || stat["clusters"].as_array().unwrap().iter().map(|row| &row["traffic"]);
            let sum = |key| rows().map(|row| row[key].as_f64().unwrap()).sum::<f64>();
            let calls = sum("requests") + sum("connections");
            let found =
                100.0 - 100.0 * (sum("failed_requests") + sum("failed_connections")) / calls;
            let line = format!(
                "{} in {}: client {expected:.1} % of {}, stat {found:.1} % of {calls}",
                self.service, self.cluster, counts[1]
            );
            let agrees = (found - expected).abs() <= 1.0 && calls >= 0.98 * counts[1];
            assert!(agrees || began.elapsed() < within(SOON), "{line}: {}", stat["clusters"]);
            agrees.then(|| println!("{line}")).is_some()
        });
    }
}

fn run_batch(batch: &[Combination], rng: &mut StdRng) {
    let mesh = Mesh::new("outcomes");
    let pair = mesh.pair(1);
    let start = |one: &Combination| OutcomeScenario::start(&mesh, &pair, *one, rng.random());
    let mut scenarios: Vec<_> = batch.iter().map(start).collect();
    scenarios.iter_mut().for_each(|scenario| drop(scenario.program.read()));
    let began = Instant::now();
    let is_cut = batch[0][1] == "network";
    if is_cut {
        pair.1.gateways[0].process.signal(Signal::STOP);
    }
    scenarios.iter_mut().for_each(|scenario| scenario.misbehave(&mesh));
    wait_causes(&mesh, "iad", NAMED, "one finding with the right party each", |causes| {
        for scenario in &scenarios {
            let findings = scenario.findings(causes);
            let is_critical = findings.iter().any(|cause| cause["severity"] == "critical");
            let is_late = began.elapsed() > within(NAMED) && !scenario.is_diagnosed(causes);
            let is_blamed = scenario.combination[1] == "client" && is_critical;
            assert!(!is_late && !is_blamed, "{}: {}", scenario.service, json!(findings));
        }
        began.elapsed() > SETTLED && scenarios.iter().all(|scenario| scenario.is_diagnosed(causes))
    });
    // The other cluster sees only the server's side or the totals, and must not blame anyone else.
    let there = if is_cut { Vec::new() } else { diagnose(&mesh, "phx") };
    for scenario in &mut scenarios {
        for cause in
            scenario.findings(&there).iter().filter(|finding| finding["severity"] == "critical")
        {
            // from there, a frozen sidecar looks like one that cannot be reached
            let is_silent = scenario.combination[1] == "mesh" && cause["party"] == "network";
            assert!(is_silent || cause["party"] == scenario.combination[1], "{cause:#}");
        }
        scenario.program.0.stdin = None;
    }
    scenarios.iter_mut().for_each(|scenario| scenario.compare(&mesh));
}

#[test]
fn stat_and_diagnose_agree_with_the_clients() {
    let imports = Command::new(PYTHON).args(["-c", "import grpc, h2"]).output();
    if !imports.is_ok_and(|output| output.status.success()) {
        return skip("outcomes", "python3-grpcio or python3-h2 is not installed");
    }
    let default = if is_measured() { rand::random() } else { 1 };
    let seed = std::env::var("CAUSEWAY_SEED").map_or(default, |seed| seed.parse().unwrap());
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut all = combinations();
    all.shuffle(&mut rng);
    all.truncate(if is_measured() { all.len() } else { BATCH / 2 });
    let cut = PROTOCOLS.map(|protocol| [protocol, "network", "cut"]);
    let batches = all.chunks(BATCH).chain(is_measured().then_some(&cut[..]));
    let failed = batches.filter(|batch| {
        let seed = rng.random();
        std::panic::catch_unwind(|| run_batch(batch, &mut StdRng::seed_from_u64(seed))).is_err()
    });
    assert_eq!(failed.count(), 0, "batches failed with seed {seed}");
}
