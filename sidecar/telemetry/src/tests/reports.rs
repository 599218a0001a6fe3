//! Report rows, taps and status.

use super::*;
use crate::rows::{MAX_DETAILED_ROWS, MAX_UNKNOWN_ROWS};
use causeway_model::ReasonCode;
use causeway_wire::telemetry::{
    MAX_ROWS, MAX_TAP_EVENTS, MAX_TAPS, MAX_TEXT, SidecarProblem, TAP_LEASE, TapFilter, Taps,
    TrafficReport,
};
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Instant;

fn take(sink: &TrafficSink) -> TrafficReport {
    sink.take_report(Instant::now())
}

fn is_ready(future: impl Future) -> bool {
    pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn a_report_has_the_traffic_since_the_previous_one() {
    let sink = TrafficSink::default();
    let call = ExampleCall::new();
    assert!(!is_ready(sink.has_traffic()));
    sink.record(&call.request());
    sink.record(&TrafficRecord { status: Some(500), attempts: 2, ..call.request() });
    sink.record(&TrafficRecord {
        reason: ReasonCode::Denied,
        detail: "by policy a",
        ..call.connection()
    });
    assert!(is_ready(sink.has_traffic()));
    let [row] = take(&sink).rows.try_into().unwrap();
    assert_eq!((&row.key.caller, row.key.endpoint), (&None, Some(WorkloadId(1))));
    let counts = row.counts;
    assert_eq!((counts.requests, counts.failed_requests, counts.retries), (2, 1, 1));
    assert_eq!((counts.connections, counts.failed_connections), (1, 1));
    assert_eq!((counts.bytes_to_server, counts.bytes_to_client), (9, 300));
    assert_eq!(counts.latency.count(), 2);
    assert!((9..=10).contains(&counts.latency.percentile(50).unwrap().as_millis()));
    let failures = counts.failures.iter().map(|of| (&*of.reason, of.count, &*of.example));
    assert!(failures.eq([("http-500", 1, "GET /cart"), ("denied", 1, "by policy a")]));
    assert!(!is_ready(sink.has_traffic()));
    assert_eq!(take(&sink), TrafficReport::default());
}

#[test]
fn an_open_connection_is_reported_once_and_its_bytes_as_they_flow() {
    let sink = TrafficSink::default();
    let call = ExampleCall::new();
    let counts = || {
        let rows = take(&sink).rows;
        rows.iter().map(|row| (row.counts.connections, row.counts.bytes_to_server)).next()
    };
    let open = sink.open(&call.connection().parties);
    assert_eq!([counts(), counts(), counts()], [Some((1, 0)), None, None]);
    assert!(!is_ready(sink.has_traffic()));
    open.add_to_server(5);
    assert!(is_ready(sink.has_traffic()));
    sink.record(&TrafficRecord { was_opened: true, ..call.connection() });
    drop(open);
    assert_eq!([counts(), counts()], [Some((0, 5)), None]);
}

#[test]
fn a_server_reports_its_callers_and_only_the_services_that_it_serves() {
    let sink = TrafficSink::default();
    let call = ExampleCall::new();
    let mut record = call.request();
    (record.parties.side, record.parties.is_known_service) = (ObservedBy::Server, false);
    sink.record(&record);
    assert_eq!(take(&sink).rows, []);
    record.parties.is_known_service = true;
    sink.record(&record);
    let [row] = take(&sink).rows.try_into().unwrap();
    assert_eq!((row.key.caller, row.key.endpoint), (Some(call.caller), None));
}

#[test]
fn a_crowded_report_loses_details_before_counts() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let call = ExampleCall::new();
    for number in 0..100 {
        let call = ExampleCall::to(&format!("made-up-{number}.shop"));
        let mut record = call.request();
        record.parties.is_known_service = false;
        sink.record(&record);
    }
    for endpoint in 0..1000 {
        let mut record = call.request();
        record.parties.peer = Some((ClusterId::new(8).unwrap(), WorkloadId(endpoint)));
        sink.record(&record);
    }
    let rows = take(&sink).rows;
    assert_eq!(rows.len(), MAX_DETAILED_ROWS + 1);
    let requests: u64 = rows.iter().map(|row| row.counts.requests).sum();
    assert_eq!(requests, 1000 + MAX_UNKNOWN_ROWS as u64);
    let unreported = values(&metrics, "causeway_traffic_unreported_total", "");
    assert_eq!(unreported, [(100 - MAX_UNKNOWN_ROWS) as f64]);
    take(&sink);
    (0..1000).for_each(|n| _ = sink.record(&ExampleCall::to(&format!("s{n}.shop")).request()));
    assert_eq!(take(&sink).rows.len(), MAX_ROWS);
}

#[test]
fn taps_select_a_bounded_number_of_records_until_their_lease_ends() {
    let sink = TrafficSink::default();
    let call = ExampleCall::new();
    let path = format!("/\u{1b}{}", "é".repeat(MAX_TEXT));
    let failed = TrafficRecord { status: Some(503), path: Some(&path), ..call.request() };
    let taps = || Taps { filters: vec![TapFilter { only_failed: true, ..TapFilter::default() }] };
    sink.lease_taps(taps(), Instant::now() - TAP_LEASE);
    sink.record(&failed);
    assert_eq!(take(&sink).events, []);
    sink.lease_taps(taps(), Instant::now());
    for _ in 0..MAX_TAP_EVENTS + 5 {
        sink.record(&call.request());
        sink.record(&failed);
    }
    let report = take(&sink);
    assert_eq!((report.events.len(), report.events_skipped), (MAX_TAP_EVENTS, 5));
    let event = &report.events[0];
    assert_eq!((event.failure.as_deref(), event.duration_us), (Some("http-503"), 30_000));
    assert!(event.path.as_ref().is_some_and(|p| p.starts_with("/?é") && p.len() == MAX_TEXT));
    let other = |n| TapFilter { method: Some(format!("M{n}")), ..TapFilter::default() };
    sink.lease_taps(Taps { filters: (0..MAX_TAPS).map(other).collect() }, Instant::now());
    sink.record(&failed);
    assert_eq!(take(&sink).events, [], "the oldest tap has made room");
}

#[test]
fn paths_can_be_kept_from_gateways() {
    let sink = TrafficSink::default();
    let call = ExampleCall::new();
    sink.set_report_paths(false);
    let failed =
        TrafficRecord { reason: ReasonCode::Denied, detail: "GET /cart", ..call.request() };
    let tap = |filter| {
        sink.lease_taps(Taps { filters: vec![filter] }, Instant::now());
        sink.record(&failed);
        take(&sink)
    };
    let guess = TapFilter { path_prefix: Some("/c".to_owned()), ..TapFilter::default() };
    assert_eq!(tap(guess).events, [], "a filter must not reveal the path either");
    let report = tap(TapFilter::default());
    assert_eq!((report.events.len(), report.rows[0].counts.failed_requests), (1, 1));
    let text = format!("{report:?}");
    assert!(!text.contains("GET") && !text.contains("cart"), "{text}");
}

#[test]
fn a_problem_is_announced_when_it_starts_or_ends() {
    let sink = TrafficSink::default();
    sink.set_status_source(|status| status.cpu_wait_percent = 40);
    let set = |texts: &[&str]| {
        let problem = |text: &&str| SidecarProblem {
            reason: ReasonCode::DnsLoop.into(),
            service: None,
            text: (*text).to_owned(),
        };
        sink.set_problems(ReasonCode::DnsLoop, texts.iter().map(problem).collect());
        is_ready(sink.problems_changed())
    };
    assert_eq!([set(&[]), set(&["1 query"]), set(&["2 queries"])], [false, true, false]);
    let status = sink.status();
    assert_eq!((status.cpu_wait_percent, &*status.problems[0].text), (40, "2 queries"));
    assert!(set(&[]) && sink.status().problems.is_empty());
}
