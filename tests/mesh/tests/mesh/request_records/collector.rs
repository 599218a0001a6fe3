//! The OpenTelemetry Collector accepts spans and metrics. `tests/monitoring/collector` builds it.

use crate::http_fixtures::{Client, Web};
use causeway_test_mesh::{
    Mesh, Process, SOON, Scrape, SidecarBuilder, loopback, skip, wait_for, wait_until,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER: &str = "00f067aa0ba902b7";

/// A collector that writes spans to a file, and serves metrics to Prometheus.
struct OtelCollector {
    process: Process,
    url: String,
    prometheus: SocketAddr,
    spans: PathBuf,
}

impl OtelCollector {
    fn start(mesh: &Mesh, binary: &str, protocol: &str) -> Self {
        let ip = loopback();
        let spans = mesh.path("spans.json");
        let [otlp, prometheus] = [4318, 8889].map(|port| SocketAddr::from((ip, port)));
        let receiver = protocol.trim_end_matches("/protobuf");
        let config = json!({
            "receivers": { "otlp": { "protocols": { receiver: { "endpoint": otlp } } } },
            "exporters": { "file": { "path": spans }, "prometheus": { "endpoint": prometheus } },
            "service": {
                "telemetry": { "metrics": { "level": "none" } },
                "pipelines": {
                    "traces": { "receivers": ["otlp"], "exporters": ["file"] },
                    "metrics": { "receivers": ["otlp"], "exporters": ["prometheus"] },
                },
            },
        });
        let path = mesh.path("collector.json");
        fs::write(&path, config.to_string()).unwrap();
        let line = format!("exec '{binary}' --config '{}'", path.display());
        let mut process = Process::shell(mesh.dir(), "collector", &line);
        wait_until(SOON, "the collector listens", || {
            process.assert_running();
            [otlp, prometheus].iter().all(|addr| TcpStream::connect(addr).is_ok())
        });
        Self { process, url: format!("http://{otlp}"), prometheus, spans }
    }

    /// The span of [`TRACE`] under `parent`.
    fn wait_child(&self, parent: &Value) -> Value {
        let items = |of: &Value, key: &str| of[key].as_array().cloned().unwrap_or_default();
        let (span, _) = wait_for(SOON, &format!("a span under {parent}"), || {
            let text = fs::read_to_string(&self.spans).ok()?;
            text.lines()
                .filter_map(|line| serde_json::from_str(line).ok())
                .flat_map(|request: Value| items(&request, "resourceSpans"))
                .flat_map(|resource| items(&resource, "scopeSpans"))
                .flat_map(|scope| items(&scope, "spans"))
                .find(|span| span["traceId"] == TRACE && span["parentSpanId"] == *parent)
        });
        span
    }
}

/// The names of all samples.
fn names(scrape: &Scrape) -> BTreeSet<String> {
    let samples = scrape.text().lines().filter(|line| !line.starts_with('#'));
    samples.filter_map(|line| line.split(['{', ' ']).next()).map(str::to_owned).collect()
}

#[test]
fn the_collector_gets_a_nested_trace_and_every_metric_under_its_name() {
    export_with("http/protobuf");
}

#[test]
fn the_collector_gets_the_same_over_grpc() {
    export_with("grpc");
}

/// Gateways get the `protocol` as a flag, and sidecars from their environment.
fn export_with(protocol: &str) {
    let Ok(binary) = std::env::var("CAUSEWAY_COLLECTOR") else {
        let why = "set CAUSEWAY_COLLECTOR to the output of tests/monitoring/collector";
        return skip("request_records::collector", why);
    };
    let mesh = Mesh::new("collector");
    let app = Web::start("phx");
    let collector = OtelCollector::start(&mesh, &binary, protocol);
    let cluster = |name| {
        let cluster = mesh.cluster(name).flag("--otlp-endpoint", &collector.url);
        cluster.flag("--otlp-interval", "1s").flag("--otlp-protocol", protocol).start()
    };
    let iad = cluster("iad");
    let phx = cluster("phx");
    mesh.link(&iad, &phx);
    let start = |sidecar: SidecarBuilder| {
        let sidecar =
            sidecar.flag("--otlp-endpoint", &collector.url).flag("--otlp-protocol", protocol);
        sidecar.flag("--otlp-interval", "1s").flag("--metrics-naming", "istio").start()
    };
    let server = start(mesh.sidecar(&phx, "orders").serve("orders.shop:80", app.addr()));
    mesh.ok(&["export", "orders.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "orders.shop", "phx", 1);
    let web = start(mesh.sidecar(&iad, "web").listen("orders.shop:80"));

    let parent = format!("00-{TRACE}-{CALLER}-01");
    Client::new(web.addr("orders.shop:80")).ask("GET /steady", &[("traceparent", &parent)]);
    let outer = collector.wait_child(&CALLER.into());
    let inner = collector.wait_child(&outer["spanId"]);
    // SPAN_KIND_CLIENT and SPAN_KIND_SERVER
    assert_eq!([&outer["kind"], &inner["kind"]], [3, 2]);

    // The alerts and dashboards must also work for metrics that arrive through a collector.
    let scrapes = [web.scrape(), server.scrape(), iad.gateways[0].scrape()];
    let exposed: BTreeSet<_> = scrapes.iter().flat_map(names).collect();
    let counts_both_sides = |scrape: &Scrape| scrape.sum("istio_requests_total", "") >= 2.0;
    let mut missing = Vec::new();
    wait_until(SOON, "the collector has every metric", || {
        let collected = Scrape::of(collector.prometheus);
        let now: Vec<_> = exposed.difference(&names(&collected)).cloned().collect();
        if now != missing {
            println!("missing: {now:?}");
            missing = now;
        }
        missing.is_empty() && counts_both_sides(&collected)
    });
    println!("the collector has all {} metric names", exposed.len());
    let log = collector.process.log();
    // It reports a conflict if gateways and sidecars describe one metric differently.
    assert!(!["\terror\t", "\twarn\t", "conflict"].iter().any(|bad| log.contains(bad)), "{log}");
}
