//! The documented metrics are the exposed ones, have true values, and arrive over OTLP.

use crate::dns_names::DnsSidecar;
use crate::traffic::echoes;
use causeway_test_mesh::{Mesh, SOON, Scrape, Service, get, wait_for, wait_until};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::metrics::v1::{metric::Data, number_data_point::Value};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::UdpSocket;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const PAGES: [&str; 3] = [
    include_str!("../../../../docs/reference/metrics.md"),
    include_str!("../../../../docs/reference/sidecar-metrics.md"),
    include_str!("../../../../docs/reference/traffic-metrics.md"),
];

/// Documented metrics that have no series until an event that this test does not cause.
const AFTER_OTHER_EVENTS: &[&str] = &[
    "causeway_attestors_key_fetches_total",
    "causeway_compression_input_bytes_total",
    "causeway_compression_saved_bytes_total",
    "causeway_dns_refused_total",
    "causeway_dns_upstream_failures_total",
    "causeway_evacuation_ratio",
    "causeway_evacuation_rollback_timestamp_seconds",
    "causeway_evacuation_safe_to_stop",
    "causeway_evacuation_services",
    "causeway_rejected_objects",
    "causeway_sidecar_balance_ejections_total",
    "causeway_sidecar_balance_retries_total",
    "causeway_traffic_broken_connections_total",
    "causeway_sidecar_connect_failures_total",
    "causeway_sidecar_key_fetches_total",
    "causeway_sidecar_peers_refused_total",
    "causeway_traffic_cross_zone_bytes_total",
];

/// The names in the first column of the tables of metrics, with the prefix in their heading.
fn documented() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for section in PAGES.iter().flat_map(|page| page.split("\n## ")) {
        let prefix = section.lines().next().and_then(|title| title.split('`').nth(1)).unwrap_or("");
        let tables = section.split("\n\n").filter(|block| block.starts_with("| Metric |"));
        let cells = tables.flat_map(str::lines).filter_map(|row| row.split('|').nth(1));
        let listed = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        names.extend(listed.map(|name| format!("{prefix}{name}")));
    }
    names
}

fn exposed(scrape: &Scrape) -> BTreeSet<String> {
    let name = |line: &str| match line.strip_prefix("# TYPE ")?.split_once(' ')? {
        (name, "counter") => Some(format!("{name}_total")),
        (name, "info") => Some(format!("{name}_info")),
        (name, _) => Some(name.to_owned()),
    };
    scrape.text().lines().filter_map(name).collect()
}

/// Decodes OTLP, and keeps the latest points by `service.name` and metric.
struct MetricsReceiver {
    service: Service,
    received: Arc<Mutex<BTreeMap<(String, String), Data>>>,
}

impl MetricsReceiver {
    fn start() -> Self {
        let received = Arc::<Mutex<BTreeMap<_, _>>>::default();
        let store = Arc::clone(&received);
        let service = Service::tcp(move |stream| {
            let mut reader = BufReader::new(&stream);
            let lines = (&mut reader).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            reader.read_exact(&mut body)?;
            if head.first().is_some_and(|line| line.starts_with("POST /v1/metrics ")) {
                store.lock().unwrap().extend(Self::decode(&body));
            }
            (&stream)
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
        });
        Self { service, received }
    }

    fn decode(body: &[u8]) -> Vec<((String, String), Data)> {
        use opentelemetry_proto::tonic::common::v1::any_value::Value::StringValue;
        let pushed = ExportMetricsServiceRequest::decode(body).unwrap().resource_metrics.remove(0);
        let mut attributes = pushed.resource.unwrap().attributes.into_iter();
        let name = attributes.find(|attribute| attribute.key == "service.name").unwrap();
        let Some(StringValue(name)) = name.value.unwrap().value else { panic!("no name") };
        let metrics = pushed.scope_metrics.into_iter().flat_map(|scope| scope.metrics);
        metrics.map(|metric| ((name.clone(), metric.name), metric.data.unwrap())).collect()
    }

    fn url(&self) -> String {
        format!("http://{}", self.service.addr())
    }

    fn names(&self) -> BTreeSet<String> {
        self.received.lock().unwrap().keys().map(|(_, metric)| metric.clone()).collect()
    }

    fn of_gateway(&self, metric: &str) -> Option<Data> {
        let key = ("causeway-gateway".to_owned(), metric.to_owned());
        self.received.lock().unwrap().get(&key).cloned()
    }
}

#[test]
fn the_documented_metrics_are_exposed_and_pushed_and_no_others() {
    let mesh = Mesh::new("metric-names");
    let receiver = MetricsReceiver::start();
    let url = receiver.url();
    let every = "--otlp-interval";
    let iad = mesh.cluster("iad").flag("--otlp-endpoint", &url).flag(every, "1s").start();
    let phx = mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    let http = Service::http("orders");
    let echo = Service::echo();
    let datagrams = UdpSocket::bind("127.0.0.1:0").unwrap();
    let sidecar = |cluster, name| {
        let builder = mesh.sidecar(cluster, name).flag("--metrics-naming", "istio");
        builder.flag("--otlp-endpoint", &url).flag(every, "1s")
    };
    let server = sidecar(&phx, "orders")
        .serve("orders.shop:80/http", http.addr())
        .serve("echo.shop:7", echo.addr())
        .serve("log.shop:514/udp", datagrams.local_addr().unwrap())
        .flag("--health", "orders.shop=tcp")
        .start();
    let mut client = sidecar(&iad, "web");
    for service in ["orders.shop:80", "echo.shop:7", "log.shop:514/udp"] {
        mesh.ok(&["export", service.split(':').next().unwrap(), "--context", "phx"]);
        client = client.listen(service);
    }
    let client = DnsSidecar::start(client);
    let addr = |service| client.sidecar.addr(service);
    wait_until(SOON, "TCP is served", || echoes(addr("echo.shop:7")));
    client.vip("echo.shop.mesh.");

    let later: BTreeSet<String> = AFTER_OTHER_EVENTS.iter().map(ToString::to_string).collect();
    let expected = &documented() - &later;
    let start = Instant::now();
    let (found, _) = wait_for(2 * SOON, "the metrics appear", || {
        let _ = get(addr("orders.shop:80"), "/");
        datagrams.send_to(b"line", addr("log.shop:514/udp")).unwrap();
        let scrapes = [iad.gateways[0].scrape(), server.scrape(), client.sidecar.scrape()];
        let found: BTreeSet<String> = scrapes.iter().flat_map(exposed).collect();
        (expected.is_subset(&found) || start.elapsed() > SOON).then_some(found)
    });
    let undocumented = &found - &documented();
    let missing = &expected - &found;
    assert!(undocumented.is_empty(), "add these to docs/reference: {undocumented:#?}");
    assert!(missing.is_empty(), "documented, but not exposed: {missing:#?}");
    assert!(later.is_subset(&documented()));

    wait_until(SOON, "every metric is pushed", || expected.is_subset(&receiver.names()));
    let Some(Data::Gauge(voters)) = receiver.of_gateway("causeway_registry_voters") else {
        panic!("not a gauge");
    };
    assert_eq!(voters.data_points[0].value, Some(Value::AsDouble(1.0)));
    let packets = receiver.of_gateway("causeway_forwarder_packets_received_total");
    assert!(matches!(packets, Some(Data::Sum(sum)) if sum.is_monotonic));
    assert_link_is_measured(&iad.gateways[0].scrape());
}

/// The tests of the rules supply their own series, so they cannot find a wrong name.
#[test]
fn rules_and_alerts_use_documented_metrics() {
    let rules = include_str!("../../../../deploy/prometheus/rules.yaml");
    let alerts = include_str!("../../../../deploy/prometheus/alerts.yaml");
    let documented = documented();
    let in_name = |char: char| char.is_ascii_alphanumeric() || "_:".contains(char);
    for word in [rules, alerts].iter().flat_map(|text| text.split(|char| !in_name(char))) {
        if word.starts_with("causeway_") || word.starts_with("process_") {
            assert!(documented.contains(word.trim_end_matches("_bucket")), "{word}");
        }
    }
}

fn assert_link_is_measured(scrape: &Scrape) {
    let of_phx = |name: &str| scrape.sum(&format!("causeway_{name}"), "cluster=\"phx\"");
    assert!((1200.0..=1452.0).contains(&of_phx("link_pair_mtu_bytes")), "{}", scrape.text());
    assert!(of_phx("link_pair_congestion_window_bytes") >= 2400.0, "{}", scrape.text());
    assert!(of_phx("link_pair_heartbeat_age_seconds") < SOON.as_secs_f64(), "{}", scrape.text());
    let now = causeway_runtime::clock::since_epoch().as_secs_f64();
    let left = |label| scrape.sum("causeway_certificate_expiry_timestamp_seconds", label) - now;
    let day = Duration::from_hours(24).as_secs_f64();
    assert!((0.0..30.0 * day).contains(&left("certificate=\"gateway\"")), "{}", scrape.text());
    assert!(left("certificate=\"root\",cluster=\"phx\"") > 30.0 * day, "{}", scrape.text());
}

#[test]
fn a_gateway_reports_dead_siblings_and_the_loss_of_quorum() {
    let mesh = Mesh::new("metric-quorum");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    mesh.wait_voters("iad", 3);
    let telemetry = iad.gateways[0].telemetry();
    let names = ["registry_voters_alive", "registry_has_quorum", "gateway_path_up"];
    for (alive, expected) in [(3, [3.0, 1.0, 2.0]), (2, [2.0, 1.0, 1.0]), (1, [1.0, 0.0, 0.0])] {
        if let Some(gateway) = iad.gateways.get_mut(alive) {
            gateway.process.kill();
        }
        wait_until(SOON, &format!("{names:?} are {expected:?}"), || {
            let scrape = Scrape::of(telemetry);
            names.map(|name| scrape.sum(&format!("causeway_{name}"), "")) == expected
        });
    }
    wait_until(SOON, "no leader is known", || {
        Scrape::of(telemetry).sum("causeway_registry_has_leader", "") == 0.0
    });
}
