//! Runs third-party client and server pairs directly and through the mesh, and compares the
//! results. `clients/pairs.txt` lists one pair per line, and `clients/README.md` explains how to
//! add one. Slow: runs only with `CAUSEWAY_SLOW=1`.

mod outcome;
mod servers;
mod table;
mod tools;

use crate::accounts::{APPLICATION, Account, SIDECAR};
use crate::capture::Capture;
use crate::mesh::{Clusters, Sidecar};
use crate::network;
use causeway_test_mesh::{CommandOutput, Process, SOON, is_measured, skip, wait_for, wait_until};
use outcome::{difference, outcome};
use servers::Servers;
use std::collections::BTreeSet;
use std::time::Instant;
use table::{Pair, Server, pairs, servers};
use tools::Tools;

/// The name under which a missing program is reported as skipped.
const PART: &str = "programs::clients";

/// Servers on one host, and a client on another whose traffic is captured.
struct Bench {
    clusters: Clusters,
    tools: Tools,
    servers: Servers,
    _sidecars: Vec<Sidecar>,
}

impl Bench {
    fn start(name: &str, wanted: &[&Server], programs: &[&str]) -> Option<Self> {
        // Build the tools first, because the namespaces cannot reach package registries.
        let tools = Tools::find(programs);
        let network = network::or_skip(name, &["nft"])?;
        let clusters = Clusters::start(&format!("programs-{name}"), network);
        let servers = Servers::start(&clusters, &tools, wanted);
        let serve = |(nth, flags): (u16, &Vec<String>)| {
            clusters.nth_sidecar(nth, "server", Account::User(SIDECAR), flags)
        };
        let mut sidecars: Vec<Sidecar> = (0..).zip(&servers.flags()).map(serve).collect();
        let services = servers.services();
        clusters.export(&services.iter().map(String::as_str).collect::<Vec<_>>());
        Capture::of(&clusters, "client")
            .install(&format!("--capture redirect --uid {SIDECAR} --unprivileged-ports"));
        sidecars.push(clusters.sidecar(
            "client",
            Account::Raw(SIDECAR),
            &["--capture redirect".to_owned()],
        ));
        Some(Self { clusters, tools, servers, _sidecars: sidecars })
    }

    /// Runs `command` as the application on `host`. `$at` is the mesh name and port of `server`.
    fn run(&self, host: &str, server: &Server, kind: &str, command: &str) -> CommandOutput {
        let home = self.clusters.folder(host, APPLICATION);
        let name = server.name_of(kind);
        let port = server.port;
        let line = format!(
            "export HOME={home} host={name}.mesh port={port} at={name}.mesh:{port} {paths}\n\
             cd \"$(mktemp -d -p {home})\"\n{command}",
            home = home.display(),
            paths = self.servers.paths(),
        );
        CommandOutput {
            line: command.to_owned(),
            ..self.clusters.run(host, Account::User(APPLICATION), &line)
        }
    }

    /// The difference between the direct and meshed outcomes for this kind of port, if any.
    fn compare(&self, pair: &Pair, server: &Server, kind: &str) -> Option<String> {
        // On the server's own host, its name resolves to loopback.
        let [direct, meshed] =
            ["server", "client"].map(|host| outcome(&self.run(host, server, kind, &pair.command)));
        let at = format!("{}.mesh:{}", server.name_of(kind), server.port);
        difference(&direct, &meshed).map(|lines| {
            format!("{} to {at}: {}\n{lines}", pair.client, pair.command.replace("$at", &at))
        })
    }
}

#[test]
fn every_pair_has_the_same_result_directly_and_through_the_mesh() {
    if !is_measured() {
        return skip(PART, "slow: set CAUSEWAY_SLOW=1");
    }
    let only = std::env::var("CAUSEWAY_PAIRS").unwrap_or_default();
    let pairs: Vec<Pair> = pairs().into_iter().filter(|pair| pair.line().contains(&only)).collect();
    let all = servers();
    let wanted: Vec<&Server> =
        all.iter().filter(|server| pairs.iter().any(|pair| pair.server == server.name)).collect();
    let programs: Vec<&str> = pairs
        .iter()
        .map(|pair| pair.client.as_str())
        .chain(wanted.iter().map(|server| server.program.as_str()))
        .collect();
    let Some(bench) = Bench::start("clients", &wanted, &programs) else { return };
    let mut same = 0;
    let mut differences = Vec::new();
    for pair in &pairs {
        let Some(server) = bench.servers.find(&pair.server) else { continue };
        if !bench.tools.has(&pair.client) {
            skip(PART, &format!("{} to {}: there is no {}", pair.client, pair.server, pair.client));
            continue;
        }
        let began = Instant::now();
        let found: Vec<String> =
            server.kinds.iter().filter_map(|kind| bench.compare(pair, server, kind)).collect();
        let verdict = if found.is_empty() { "same" } else { "DIFFERENT" };
        println!("{verdict} in {:.1?}: {}", began.elapsed(), pair.line());
        same += usize::from(found.is_empty());
        differences.extend(found);
    }
    println!("{same} of {} pairs have the same result", pairs.len());
    assert!(
        differences.is_empty(),
        "{} differences:\n\n{}",
        differences.len(),
        differences.join("\n\n")
    );
}

/// Runs the HTTP/2 conformance suite against the sidecar's listener. The port has no declared
/// protocol, because one case sends an invalid preface, to which an HTTP port responds in HTTP/1.1.
#[test]
fn h2spec_passes() {
    if !is_measured() {
        return skip("programs::clients::h2spec", "slow: set CAUSEWAY_SLOW=1");
    }
    let all = servers();
    let server = all.iter().find(|server| server.name == "nginx-h2").expect("a server of HTTP/2");
    let Some(bench) = Bench::start("h2spec", &[server], &["nginx", "h2spec"]) else { return };
    if !bench.tools.has("h2spec") || bench.servers.find(&server.name).is_none() {
        return skip("programs::clients::h2spec", "there is no h2spec or no nginx");
    }
    let ran = bench.run(
        "client",
        server,
        "auto",
        "\"$tools/h2spec\" -h $host -p $port -P /small.txt -o 5",
    );
    println!("{}", ran.stdout);
    assert_eq!(ran.code, Some(0), "{}", ran.stdout);
}

/// Programs query systemd-resolved, whose upstream queries are captured.
#[test]
fn systemd_resolved_finds_services() {
    const NAME: &str = "programs::clients::resolved";
    if !is_measured() {
        return skip(NAME, "slow: set CAUSEWAY_SLOW=1");
    }
    let all = servers();
    let server = all.iter().find(|server| server.name == "nginx").expect("a web server");
    let programs = ["nginx", "systemd-resolved", "dig", "curl"];
    let Some(bench) = Bench::start("resolved", &[server], &programs) else { return };
    if let Some(missing) = programs.iter().find(|program| !bench.tools.has(program)) {
        return skip(NAME, &format!("there is no {missing}"));
    }
    let prefix = Account::Root.prefix(&bench.clusters.network.hosts.name("client"));
    let start = |settings: &str| {
        let variables = format!("{} settings='{settings}'", bench.servers.paths());
        let line = format!("export {variables}; exec {prefix} sh \"$files/resolved.sh\"");
        Process::shell(bench.clusters.mesh.dir(), "resolved", &line)
    };
    // Queries from other users are captured and would not reach systemd-resolved.
    let ask = |name: &str| {
        let line = format!("dig +tries=1 +time=2 +short @127.0.0.53 {name}");
        bench.clusters.run("client", Account::User(SIDECAR), &line).stdout
    };
    let service = server.name_of("auto");
    let mut resolved = start("");
    let (address, _) = wait_for(SOON, "systemd-resolved knows a service", || {
        resolved.assert_running();
        Some(ask(&format!("{service}.mesh"))).filter(|address| address.starts_with("240."))
    });
    let application = |command: &str| bench.run("client", server, "auto", command).ok();
    assert_eq!(application("dig +short $host"), address.trim());
    assert_eq!(
        application(&format!("curl -s http://{}:$port/small.txt", address.trim())).len(),
        99
    );
    drop(resolved);
    // the settings from docs/capture-and-dns.md
    let mut resolved = start("DNS=127.0.0.1:15053\nDomains=~mesh ~clusterset.local");
    wait_until(SOON, "systemd-resolved knows a service by its name under .local", || {
        resolved.assert_running();
        ask(&format!("{service}.svc.clusterset.local")) == address
    });
}

/// Validates the tables without running any program.
#[test]
fn pair_and_server_tables_are_consistent() {
    let pairs = pairs();
    let servers = servers();
    let different: BTreeSet<_> = pairs.iter().map(|pair| (&pair.client, &pair.server)).collect();
    assert!(different.len() >= 60, "{} pairs", different.len());
    for pair in &pairs {
        assert!(
            servers.iter().any(|server| server.name == pair.server),
            "no server: {}",
            pair.line()
        );
    }
    for server in &servers {
        assert!(pairs.iter().any(|pair| pair.server == server.name), "no client: {}", server.name);
        let same_port = servers.iter().filter(|other| other.port == server.port).count();
        assert_eq!(same_port, 1, "the port of {}", server.name);
    }
}
