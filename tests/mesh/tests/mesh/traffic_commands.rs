//! The commands that observe traffic, against two linked clusters.

mod dashboard;
mod outcomes;
mod support_bundle;

use causeway_test_mesh::{
    Cluster, Mesh, Process, SOON, Service, Sidecar, get, wait_for, wait_until,
};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::time::Duration;

const PAYMENTS: &str = "payments.shop:80";

/// orders.shop in iad, which calls payments.shop in phx.
struct ShopMesh {
    orders: Sidecar,
    _payments: Sidecar,
    iad: Cluster,
    phx: Cluster,
    _application: Service,
    mesh: Mesh,
}

impl ShopMesh {
    fn start(name: &str) -> Self {
        let mesh = Mesh::new(name);
        let (iad, phx) = mesh.pair(1);
        let application = application();
        let payments = mesh.sidecar(&phx, "payments");
        let payments = payments.serve("payments.shop:80/http", application.addr()).start();
        mesh.ok(&["export", "payments.shop", "--context", "phx"]);
        mesh.wait_offer("iad", "payments.shop", "phx", 1);
        let orders = mesh.sidecar(&iad, "orders").serve("orders.shop:80/http", application.addr());
        let orders = orders.listen(PAYMENTS).start();
        Self { orders, _payments: payments, iad, phx, _application: application, mesh }
    }

    fn call(&self, path: &str) -> u16 {
        get(self.orders.addr(PAYMENTS), path).unwrap().status
    }

    fn run(&self, line: &str) -> causeway_test_mesh::CommandOutput {
        self.mesh.run(&words(&format!("{line} --context iad")))
    }

    fn json(&self, line: &str) -> Value {
        self.mesh.json(&words(&format!("{line} --context iad")))
    }

    /// The log filter that the sidecar of orders.shop last reported.
    fn log_filter(&self) -> Value {
        let file = self.mesh.path("bundle.json");
        self.run(&format!("support-bundle --file {}", file.display())).ok();
        let bundle: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        std::fs::remove_file(file).unwrap();
        bundle["parts"]["sidecars"][0]["log_filter"].clone()
    }

    fn spawn(&self, name: &str, line: &str) -> Process {
        spawn(&self.mesh, name, &format!("{line} --context iad"))
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn spawn(mesh: &Mesh, name: &str, line: &str) -> Process {
    mesh.process(name, &words(line).into_iter().map(str::to_owned).collect::<Vec<_>>())
}

/// The cells of the first line of `text` that starts with `first`.
#[track_caller]
fn row<'a>(text: &'a str, first: &str) -> Vec<&'a str> {
    let line = text.lines().find(|line| line.starts_with(first));
    words(line.unwrap_or_else(|| panic!("no row {first} in\n{text}")))
}

/// Fails `/fail`, takes a second for `/slow`, and never answers `/?hang`.
fn application() -> Service {
    Service::tcp(|mut stream| {
        let mut request = String::new();
        for line in BufReader::new(stream.try_clone()?).lines() {
            let line = line?;
            request.push_str(&line);
            if line.is_empty() && !request.starts_with("GET /?hang") {
                if request.starts_with("GET /slow") {
                    std::thread::sleep(Duration::from_secs(1));
                }
                let status = if request.starts_with("GET /fail") { 500 } else { 200 };
                stream.write_all(
                    format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").as_bytes(),
                )?;
                request.clear();
            }
        }
        Ok(())
    })
}

#[test]
fn a_failing_and_slow_service_is_named_with_its_caller() {
    let shop = ShopMesh::start("commands-stat");
    for number in 0..100 {
        let path = if number % 10 == 9 {
            "/fail"
        } else if number % 50 == 0 {
            "/slow"
        } else {
            "/"
        };
        assert_eq!(shop.call(path), if path == "/fail" { 500 } else { 200 });
    }
    let (diagnosis, _) = wait_for(SOON, "diagnose names payments.shop", || {
        let ran = shop.run("diagnose");
        ran.stdout.contains("reason:  failing-service").then_some(ran)
    });
    assert_eq!(diagnosis.code, Some(1));
    assert_eq!(
        row(&diagnosis.stdout, "   where:")[1..5],
        ["service", "payments.shop", "in", "phx"]
    );
    assert_eq!(row(&diagnosis.stdout, "   affects:")[1..], ["orders.shop", "in", "iad"]);

    wait_until(SOON, "both sides have reported all requests", || {
        shop.json("stat --window 1h")["services"][0]["traffic"]["requests"] == 100
            && shop.json("edges --window 1h")["edges"][0]["traffic"]["requests"] == 100
    });
    let table = shop.run("stat --window 1h").ok();
    let cells = words(table.lines().nth(1).unwrap());
    let shown = [0, 1, 2, 4, 8, 10].map(|column| cells[column]);
    assert_eq!(shown, ["payments.shop", "phx", "1/1", "90.0%", "failing,slow", "http-500"]);
    assert_eq!(row(&table, "orders.shop")[8], "idle");
    assert!(!table.contains('\u{1b}'), "colours without a terminal: {table}");
    assert_eq!(shop.json("stat --sort name")["services"][0]["service"], "orders.shop");
    assert_eq!(shop.json("stat --cluster iad")["services"].as_array().unwrap().len(), 1);

    let details = shop.run("stat payments.shop --window 1h").ok();
    assert_eq!(
        row(&details, "http-500"),
        ["http-500", "phx", "10/100", "application", "GET", "/fail"]
    );
    for text in [details, shop.run("edges payments.shop --window 1h").ok()] {
        let cells = row(&text, "orders.shop");
        assert_eq!((&cells[1..4], cells[5]), (&["iad", "payments.shop", "phx"][..], "90.0%"));
    }
    let lines = shop.run("top --count 2 --interval 1s --window 1h -o json").ok();
    let failed = lines.lines().map(|line| {
        let stats: Value = serde_json::from_str(line).unwrap();
        stats["services"][0]["traffic"]["failed_requests"].clone()
    });
    assert_eq!(failed.collect::<Vec<_>>(), [10, 10]);
}

#[test]
fn tap_prints_only_matching_requests_and_survives_a_restart() {
    let mut shop = ShopMesh::start("commands-tap");
    let mut counted = shop.spawn("counted", "tap payments.shop --status 5xx --count 3 -o json");
    let mut endless = shop.spawn("endless", "tap --from orders.shop --method get --path /pay");
    wait_until(SOON, "both taps see requests", || {
        assert_eq!(["/pay?key=secret", "/fail"].map(|path| shop.call(path)), [200, 500]);
        counted.exit().is_some() && endless.log().contains("GET /pay")
    });
    assert!(counted.wait_exit(SOON).success());
    let seen = counted.records().into_iter().map(|event| {
        json!([event["caller_name"], event["cluster"], event["path"], event["failure"]])
    });
    assert_eq!(
        seen.collect::<Vec<_>>(),
        vec![json!(["orders.shop", "phx", "/fail", "http-500"]); 3]
    );

    shop.iad.gateways[0].process.kill();
    endless.wait_log("the tap was interrupted");
    shop.iad.gateways[0].restart();
    wait_until(SOON, "the tap resumes", || {
        shop.call("/pay/again");
        endless.log().contains("GET /pay/again")
    });
    assert!(endless.terminate(SOON).success());
    let log = endless.log();
    assert!(!log.contains("/fail") && !log.contains("secret"), "{log}");
}

#[test]
fn paths_links_and_log_filters_are_examined_and_changed() {
    let shop = ShopMesh::start("commands-paths");
    assert_eq!(shop.call("/"), 200);
    let trace = shop.run("trace-path orders.shop payments.shop").ok();
    let hops = [["client", "iad"], ["gateway", "iad"], ["gateway", "phx"], ["server", "phx"]];
    for (number, [kind, cluster]) in ["1", "2", "3", "4"].into_iter().zip(hops) {
        assert!(
            row(&trace, number)[1] == kind && row(&trace, number).contains(&cluster),
            "{trace}"
        );
    }

    let bench = shop.json("link bench phx --duration 1s");
    assert!(bench["cluster"] == "phx" && bench["bytes"].as_u64() > Some(0), "{bench}");

    let filter = "info,causeway_client=debug";
    let told = shop.run(&format!("log-level orders.shop {filter} --duration 2m")).ok();
    assert!(told.starts_with(&format!("the log filter is {filter} for 2m on ")), "{told}");
    wait_until(SOON, "the sidecar reports the filter", || shop.log_filter() == filter);
    assert_eq!(
        shop.json("log-level orders.shop --reset")["processes"].as_array().unwrap().len(),
        1
    );
    wait_until(SOON, "the configured filter is back", || shop.log_filter() == "info");
    shop.run("log-level gateways info,a=loud").refused(&["a=loud"]);
    wait_until(SOON, "the only gateway has a packet rate", || {
        shop.json("gateways")[0]["packets_per_second"].is_u64()
    });

    let policy = shop.mesh.path("deny.yaml");
    let deny = "{apiVersion: causeway/v1, kind: AccessPolicy, metadata: {name: nobody.shop}, \
        spec: {service: payments.shop, rules: []}}";
    std::fs::write(&policy, deny).unwrap();
    shop.mesh.ok(&["apply", "-f", policy.to_str().unwrap(), "--context", "phx"]);
    let denied = shop.run("trace-path orders.shop payments.shop:80");
    assert!(denied.code == Some(1) && denied.stdout.contains("hop 4 fails: "), "{denied:?}");
}

/// Asserts that calls to payments.shop fail with `reason` as their only cause.
fn assert_link_is_the_cause(shop: &ShopMesh, reason: &str, healthy: &str) {
    let (critical, _) = wait_for(SOON, "the link is the reason for failing calls", || {
        let _ = get(shop.orders.addr(PAYMENTS), "/");
        let diagnosis: Value = serde_json::from_str(&shop.run("diagnose -o json").stdout).unwrap();
        let mut causes = diagnosis["causes"].as_array().unwrap().clone();
        causes.retain(|cause| cause["severity"] == "critical");
        let detail = causes.first()?["detail"].as_str()?;
        detail.contains("calls to payments.shop fail").then(|| causes.clone())
    });
    assert!(critical.len() == 1 && critical[0]["reason"] == reason, "{critical:#?}");
    let stat = shop.run("stat").stdout;
    let check = shop.run("check").stdout;
    let payments = row(&stat, "payments.shop");
    assert!(payments[1..3] == ["phx", healthy] && payments.contains(&"unreachable"), "{stat}");
    assert_eq!(stat.matches("payments.shop").count(), 1, "{stat}");
    assert!(check.contains(reason) && !check.contains("payments.shop in phx"), "{check}");
}

#[test]
fn a_cluster_without_gateways_is_one_cause_and_its_services_are_unreachable() {
    let mut shop = ShopMesh::start("commands-link-down");
    assert_eq!(shop.call("/"), 200);
    shop.phx.gateways[0].process.kill();
    assert_link_is_the_cause(&shop, "link-down", "?/1");
}

#[test]
fn a_paused_link_is_one_cause_and_its_services_are_unreachable() {
    let shop = ShopMesh::start("commands-link-paused");
    assert_eq!(shop.call("/"), 200);
    assert_eq!(shop.run("link pause phx").code, Some(0));
    assert_link_is_the_cause(&shop, "link-paused", "?");
}

#[test]
fn top_restores_the_terminal() {
    let mesh = Mesh::new("commands-top");
    let _iad = mesh.cluster("iad").start();
    for (name, key) in [("q", "q"), ("interrupt", "\\003")] {
        let line = format!(
            "(until grep -qs SUCCESS {name}.screen; do sleep 0.1; done; printf '{key}') | \
             SHELL=/bin/sh TERM=xterm NO_COLOR= script -qefc 'trap : INT; stty -g > {name}.before; \
             causeway top && stty -g > {name}.after' {name}.screen"
        );
        let mut terminal = Process::shell(mesh.dir(), name, &line);
        assert!(terminal.wait_exit(SOON).success(), "{}", terminal.tail());
        let read = |end| std::fs::read_to_string(mesh.path(&format!("{name}.{end}"))).unwrap();
        assert_eq!(read("before"), read("after"));
        let screen = terminal.log();
        assert!(screen.contains("\u{1b}[1mSERVICE"), "{screen:?}");
        assert!(screen.ends_with("\u{1b}[?25h\u{1b}[?1049l"), "{screen:?}");
    }
}

#[test]
fn bad_input_is_refused_with_what_is_expected() {
    let mesh = Mesh::new("commands-input");
    for (line, expected) in [
        ("stat --window 2h", "from 2s to 1h"),
        ("stat --window 60", "with a unit"),
        ("stat payments", "SERVICE.NAMESPACE"),
        ("top --interval 100ms", "from 1s to 1h"),
        ("tap --status 6xx", "a class from 1xx to 5xx"),
        ("tap --path pay", "starts with /"),
        ("log-level gateways", "<FILTER>"),
        ("log-level gateways debgu", "did you mean \"debug\"?"),
        ("log-level gateways debug --reset", "cannot be used with"),
        ("link bench phx --duration 1m", "from 1s to 20s"),
        ("dashboard --port 70000", "from 0 to 65535"),
        ("demo --clusters 4", "from 2 to 3"),
        ("demo --check --traffic", "cannot be used with"),
    ] {
        let ran = mesh.run(&words(line));
        assert_eq!(ran.code, Some(2), "{ran:?}");
        ran.refused(&[expected]);
    }
}
