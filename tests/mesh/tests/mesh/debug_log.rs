//! After `causeway log-level`, one trace ID selects the decisions about a call on both sidecars.

use crate::http_fixtures::{Client, Web};
use causeway_test_mesh::{Cluster, Mesh, Process, SOON, Service, Sidecar, wait_for, wait_until};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};

const PORT: &str = "orders.shop:80";
const SECRET: &str = "s3cr3t";
const ROUTE: &str = "
apiVersion: causeway/v1
kind: Route
metadata: { name: orders.shop }
spec:
  parentRefs: [{ name: orders.shop }]
  rules:
    - retry: { attempts: 1, on: [5xx] }
";

/// Two linked clusters, of which `phx` serves the `orders` and `iad` has a route for them.
struct Shop {
    web: Sidecar,
    orders: Sidecar,
    iad: Cluster,
    phx: Cluster,
    app: Web,
    _echo: Service,
    udp: UdpSocket,
    mesh: Mesh,
}

impl Shop {
    fn start(name: &str, format: &str) -> Self {
        let mesh = Mesh::new(name);
        let (iad, phx) = mesh.pair(1);
        let app = Web::start("orders");
        let echo = Service::echo();
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let token = mesh.ok(&["token", "create", "--service", "orders.shop", "--context", "phx"]);
        let orders = mesh
            .sidecar(&phx, "orders")
            .token(&token)
            .serve("orders.shop:80/http", app.addr())
            .serve("orders.shop:81", echo.addr())
            .serve("orders.shop:82/udp", udp.local_addr().unwrap())
            .flag("--log-format", format)
            .start();
        mesh.ok(&["export", "orders.shop", "--context", "phx"]);
        mesh.wait_offer("iad", "orders.shop", "phx", 1);
        let route = mesh.path("route.yaml");
        std::fs::write(&route, ROUTE).unwrap();
        mesh.ok(&["apply", "-f", route.to_str().unwrap(), "--context", "iad"]);
        let web = mesh
            .sidecar(&iad, "web")
            .serve("web.shop:80", app.addr())
            .listen(PORT)
            .listen("orders.shop:81")
            .listen("orders.shop:82/udp")
            .flag("--log-format", format)
            .start();
        Self { web, orders, iad, phx, app, _echo: echo, udp, mesh }
    }

    /// Sets the filter of both sidecars, and waits until they use it.
    fn set_filter(&self, filter: &str) {
        for (service, cluster) in [("web.shop", "iad"), ("orders.shop", "phx")] {
            wait_until(SOON, "the gateway has the sidecar's first status", || {
                let told = self.mesh.run(&["log-level", service, filter, "--context", cluster]);
                told.stdout.starts_with("the log filter is")
            });
        }
        for cluster in ["iad", "phx"] {
            wait_until(SOON, "the sidecar reports the filter", || {
                self.filter_in(cluster) == filter
            });
        }
    }

    /// The filter of the only sidecar in `cluster`.
    fn filter_in(&self, cluster: &str) -> Value {
        let file = self.mesh.path("bundle.json");
        self.mesh.ok(&["support-bundle", "--file", file.to_str().unwrap(), "--context", cluster]);
        let bundle: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        std::fs::remove_file(file).unwrap();
        bundle["parts"]["sidecars"][0]["log_filter"].clone()
    }
}

/// Waits for a line with all of `parts`.
#[track_caller]
fn wait_line(process: &Process, parts: &[&str]) -> String {
    let find = || {
        let log = process.log();
        let mut lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.find(|line| parts.iter().all(|part| line.contains(part))).map(str::to_owned)
    };
    wait_for(SOON, &format!("{} logs {parts:?}", process.name()), find).0
}

/// The trace ID in a text or JSON line.
fn trace_id(line: &str) -> String {
    let (_, rest) = line.split_once("trace_id").unwrap();
    rest.trim_start_matches(['=', ':', '"'])[..32].to_owned()
}

/// Waits until the lines with `id` contain the `steps` in this order. Prints and returns them.
#[track_caller]
fn wait_steps(process: &Process, id: &str, steps: &[&str]) -> Vec<String> {
    let select = || {
        let log = process.log();
        let lines: Vec<_> = log.lines().filter(|line| line.contains(id)).collect();
        let mut rest = lines.iter();
        let is_complete = steps.iter().all(|step| rest.any(|line| line.contains(step)));
        is_complete.then(|| lines.into_iter().map(str::to_owned).collect::<Vec<_>>())
    };
    let (lines, _) = wait_for(SOON, &format!("{} logs {steps:?}", process.name()), select);
    println!("$ grep {id} {}.log\n{}", process.name(), lines.join("\n"));
    lines
}

#[test]
fn one_failing_request_between_clusters_can_be_followed_on_both_sidecars() {
    let shop = Shop::start("debug-request", "text");
    // all connections are open before the level is raised
    let mut client = Client::new(shop.web.addr(PORT));
    let mut other = Client::new(shop.web.addr(PORT));
    assert_eq!(client.ask("GET /before", &[]).status, 200);
    assert!(!shop.web.process.log().contains("DEBUG"));
    shop.set_filter("debug");

    let slow = std::thread::spawn(move || other.ask("GET /slow", &[]).status);
    wait_until(SOON, "another request is in flight", || shop.app.asked("/slow") == 1);
    let headers = [("Authorization", SECRET), ("Cookie", SECRET)];
    assert_eq!(client.ask(&format!("GET /fail?key={SECRET}"), &headers).status, 503);
    assert_eq!(client.ask("GET /after\u{202e}", &[]).status, 200);
    assert_eq!(slow.join().unwrap(), 200);

    let id = trace_id(&wait_line(&shop.web.process, &[" INFO access: ", "http.status=503"]));
    let attempt = ["chose an endpoint", "opening a stream", "response head status=503"];
    let outbound = [
        &["received a request", "matched a route rule", "the rule chose a backend"][..],
        &attempt,
        &[": retrying causes=[Status(503)]"],
        &attempt,
        &["retry.attempts limit is reached", "ended status=503", " INFO access: "],
    ];
    let served = ["accepted a stream", "received a request", "authorized", "head status=503"];
    // the first attempt may end after the second has begun
    let inbound = [&served[..], &served, &["ended status=503", " INFO access: "]];
    for (sidecar, span, steps) in
        [(&shop.web, "outbound", outbound.concat()), (&shop.orders, "inbound", inbound.concat())]
    {
        let lines = wait_steps(&sidecar.process, &id, &steps);
        assert_eq!(lines.iter().filter(|line| line.contains("response head")).count(), 2);
        for line in lines {
            let is_in_span = line.contains(&format!(" DEBUG {span}{{trace_id={id}}}: "));
            assert!(is_in_span || line.contains(" INFO access: "), "{line}");
            assert!(!line.contains("status=200"), "of another request: {line}");
        }
        wait_line(&sidecar.process, &[" INFO access: ", "/slow"]);
        let log = sidecar.process.log();
        assert!(!log.contains(SECRET) && !log.contains('\u{202e}'), "{log}");
        for line in log.lines().filter(|line| line.contains(" DEBUG ")) {
            assert!(line.contains(" causeway_"), "of a library: {line}");
        }
    }
}

#[test]
fn a_filter_with_a_trace_id_logs_only_that_request() {
    let shop = Shop::start("debug-trace-id", "json");
    let id = "4bf92f3577b34da6a3ce929d0e0e4736";
    shop.set_filter(&format!("info,[{{trace_id={id}}}]=debug"));
    let mut client = Client::new(shop.web.addr(PORT));
    client.ask("GET /other", &[]);
    client.ask("GET /", &[("traceparent", &format!("00-{id}-00f067aa0ba902b7-00"))]);
    for sidecar in [&shop.web, &shop.orders] {
        wait_steps(&sidecar.process, id, &["received a request", "ended", "\"access\""]);
        for line in sidecar.process.records() {
            assert_eq!(line["level"] == "DEBUG", line["span"]["trace_id"] == id, "{line}");
        }
    }
}

#[test]
fn tcp_connections_and_udp_flows_have_one_trace_id_on_both_sidecars() {
    let shop = Shop::start("debug-tcp-udp", "json");
    shop.set_filter("info,causeway_sidecar=debug");
    let mut tcp = TcpStream::connect(shop.web.addr("orders.shop:81")).unwrap();
    tcp.set_read_timeout(Some(SOON)).unwrap();
    tcp.write_all(b"ping").unwrap();
    tcp.read_exact(&mut [0; 4]).unwrap();
    drop(tcp);
    shop.udp.send_to(b"ping", shop.web.addr("orders.shop:82/udp")).unwrap();
    for steps in [
        &["accepted a connection", "proxying as TCP", "opening a stream", "ended"][..],
        &["started a UDP flow", "chose an endpoint", "opening a stream"],
    ] {
        let id = trace_id(&wait_line(&shop.web.process, &steps[..1]));
        wait_steps(&shop.web.process, &id, steps);
        wait_steps(&shop.orders.process, &id, &["accepted a stream"]);
    }
}

#[test]
fn gateway_lines_name_their_admin_request_join_session_or_link() {
    let shop = Shop::start("debug-gateway", "json");
    let gateway = &shop.iad.gateways[0].process;
    shop.mesh.ok(&["log-level", "gateways", "debug", "--context", "iad"]);
    let token = shop.mesh.ok(&["token", "create", "--service", "web.shop", "--context", "iad"]);
    let second = shop.mesh.sidecar(&shop.iad, "second").token(&token);
    let _second = second.serve("web.shop:80", shop.app.addr()).start();
    shop.mesh.ok(&["export", "web.shop", "--context", "iad"]);
    let _caller = shop.mesh.sidecar(&shop.phx, "caller").listen("web.shop:80").start();
    for (span, message) in [
        ("admin{id=", "committed a change"),
        (":join:", "verified the evidence"),
        ("session{workload=", "registering"),
        // the link was up before the level was raised
        ("link{cluster=phx", "sending endpoints"),
    ] {
        print!("{}", wait_line(gateway, &[span, message]));
    }
    assert!(!gateway.log().contains(token.trim()));
}
