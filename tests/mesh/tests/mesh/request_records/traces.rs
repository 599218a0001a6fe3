//! A request produces nested spans and two access log lines with its trace ID.

use super::span_receiver::{ReceivedSpan, SpanReceiver};
use crate::http_fixtures::{Answer, Client, Web};
use causeway_test_mesh::{Mesh, SOON, SidecarBuilder, wait_until};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use prost::Message;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER: &str = "00f067aa0ba902b7";

/// The header `name` as the application received it.
fn received(answer: &Answer, name: &str) -> Option<String> {
    let value = |line: &str| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned());
    answer.body.to_ascii_lowercase().lines().find_map(value)
}

#[track_caller]
fn assert_attributes(span: &ReceivedSpan, expected: &[(&str, &str)]) {
    for (key, value) in expected {
        assert_eq!(span.get(key), *value, "{key} in {span:?}");
    }
}

#[test]
fn a_request_across_regions_is_one_nested_trace_with_two_log_lines() {
    let mesh = Mesh::new("traces");
    let receiver = SpanReceiver::start();
    let app = Web::start("phx");
    let (iad, phx) = mesh.pair(1);
    let start = |sidecar: SidecarBuilder| {
        let sidecar = sidecar.flag("--otlp-endpoint", &receiver.url());
        sidecar.flag("--trace-sampling", "1").flag("--trace-slow", "1h").start()
    };
    let server = start(mesh.sidecar(&phx, "orders").serve("orders.shop:80", app.addr()));
    mesh.ok(&["export", "orders.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "orders.shop", "phx", 1);
    let web = start(mesh.sidecar(&iad, "web").listen("orders.shop:80"));
    let mut client = Client::new(web.addr("orders.shop:80"));

    let parent = format!("00-{TRACE}-{CALLER}-03");
    let answer = client.ask("GET /steady?a=b", &[("traceparent", &parent), ("tracestate", "k=v")]);
    let [outer, inner] = receiver.wait_pair("/steady");
    let [trace, outer_id, outer_parent] = outer.ids();
    let [same, inner_id, inner_parent] = inner.ids();
    assert_eq!([&trace, &same, &outer_parent, &inner_parent], [TRACE, TRACE, CALLER, &outer_id]);
    assert_eq!(received(&answer, "traceparent"), Some(format!("00-{TRACE}-{inner_id}-03")));
    assert_eq!(received(&answer, "tracestate").as_deref(), Some("k=v"));
    assert!(outer.0.start_time_unix_nano < inner.0.start_time_unix_nano, "{outer:?} {inner:?}");
    let upstream = |span: &ReceivedSpan| span.get("causeway.time.upstream_us").parse::<u64>();
    assert!(upstream(&outer).unwrap() > upstream(&inner).unwrap(), "{outer:?} {inner:?}");
    for (span, service, peer, region) in [
        (&outer, "web.test", "phx", "us-phoenix-1"),
        (&inner, "orders.shop", "iad", "us-ashburn-1"),
    ] {
        assert_eq!(span.0.name, "GET orders.shop");
        assert_attributes(span, &[("service.name", service), ("causeway.peer.cluster", peer)]);
        assert_attributes(span, &[("causeway.peer.region", region), ("causeway.path", "gateway")]);
        assert_attributes(span, &[("http.response.status_code", "200"), ("error.type", "")]);
    }
    assert_attributes(&outer, &[("causeway.attempts", "1")]);
    for (sidecar, direction) in [(&web, "outbound"), (&server, "inbound")] {
        let line = sidecar.process.wait_access("the trace", |line| line["trace_id"] == TRACE);
        assert!(line["direction"] == direction && line["http.path"] == "/steady", "{line}");
        assert!(line["upstream_ms"].as_u64() > Some(0) && line["failure"].is_null(), "{line}");
    }

    // Without a context, the client's sidecar starts the trace.
    client.ask("GET /root", &[]);
    let [outer, inner] = receiver.wait_pair("/root").map(|span| span.ids());
    assert_eq!([&outer[0], &outer[1], &outer[2]], [&inner[0], &inner[2], ""]);
}

#[test]
fn failed_and_slow_requests_are_exported_without_being_sampled() {
    let mesh = Mesh::new("kept-spans");
    let receiver = SpanReceiver::start();
    let app = Web::start("a");
    let iad = mesh.cluster("iad").start();
    let start = |sidecar: SidecarBuilder, slow| {
        let sidecar = sidecar.flag("--otlp-endpoint", &receiver.url());
        sidecar.flag("--trace-sampling", "0").flag("--trace-slow", slow).start()
    };
    let _server = start(mesh.sidecar(&iad, "orders").serve("orders.shop:80", app.addr()), "1ms");
    let mut web = start(mesh.sidecar(&iad, "web").listen("orders.shop:80"), "1h");
    let mut client = Client::new(web.addr("orders.shop:80"));

    let answer = client.ask("GET /steady", &[("b3", &format!("{TRACE}-{CALLER}-0"))]);
    assert_eq!(client.ask("GET /fail", &[]).status, 503);
    let [outer, inner] = receiver.wait_pair("/fail");
    assert_eq!(outer.ids()[1], inner.ids()[2]);
    for span in [outer, inner] {
        assert_eq!(span.0.status.as_ref().map(|status| status.code()), Some(StatusCode::Error));
        assert_attributes(
            &span,
            &[("error.type", "http-503"), ("causeway.export_cause", "failed")],
        );
    }
    // Only the server's sidecar finds the first request slow.
    let [slow] = &receiver.spans("/steady")[..] else { panic!("expected one span") };
    assert_attributes(slow, &[("service.name", "orders.shop"), ("causeway.export_cause", "slow")]);
    assert_eq!(received(&answer, "b3"), Some(format!("{TRACE}-{CALLER}-0")));
    assert_eq!(received(&answer, "traceparent"), None);

    // An unsampled context would turn off the application's own tracing.
    assert_eq!(received(&client.ask("GET /steady", &[]), "traceparent"), None);

    // A sidecar that stops exports its last spans.
    client.ask("GET /last", &[("b3", &format!("{TRACE}-{CALLER}-1"))]);
    drop(client);
    assert!(web.process.terminate(SOON).success());
    receiver.wait_pair("/last");
}

#[test]
fn both_signals_send_the_environments_headers_and_report_rejections() {
    let error_message = "over\u{202e}quota".to_owned();
    let partial_success = Some(ExportTracePartialSuccess { rejected_spans: 1, error_message });
    let receiver =
        SpanReceiver::answering(ExportTraceServiceResponse { partial_success }.encode_to_vec());
    let mesh = Mesh::new("rejected-spans");
    let app = Web::start("a");
    let iad = mesh.cluster("iad").start();
    let _server = mesh.sidecar(&iad, "orders").serve("orders.shop:80", app.addr()).start();
    let mesh = mesh.with_env("OTEL_EXPORTER_OTLP_HEADERS", "key=a%20b,tenant=other,hunter2");
    let web = mesh.sidecar(&iad, "web").listen("orders.shop:80").flag("--trace-sampling", "1");
    let web = web.flag("--otlp-endpoint", &receiver.url()).flag("--otlp-interval", "1s");
    let mut web = web.flag("--otlp-header", "tenant=own").start();

    let count = |name| web.scrape().sum(&format!("causeway_otlp_{name}_total"), "");
    for sent in [1.0, 2.0] {
        Client::new(web.addr("orders.shop:80")).ask("GET /steady", &[]);
        wait_until(SOON, "the rejections are counted", || {
            count("rejected_spans") == sent && count("rejected_points") >= sent
        });
    }
    assert_eq!(count("exported_spans"), 0.0);
    for path in ["/v1/traces", "/v1/metrics"] {
        let head = &receiver.heads(path)[0];
        let has = |expected| head.iter().any(|line| line == expected);
        assert!(has("key: a b") && has("tenant: own") && !has("tenant: other"), "{head:?}");
    }
    assert!(web.process.terminate(SOON).success());
    let log = web.process.log();
    assert_eq!(log.matches("over?quota").count(), 2, "one line for each signal: {log}");
    assert!(log.contains("ignoring an invalid header") && !log.contains("hunter2"), "{log}");
}
