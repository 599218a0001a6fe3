//! Requests by path and route, and those that are waiting.

use super::*;
use crate::groups::{MAX_GROUPS_PER_SERVICE, MAX_PER_DIRECTORY};
use causeway_wire::telemetry::WaitingRequests;
use causeway_wire::telemetry::details::MAX_GROUP_ROWS;
use std::collections::BTreeMap;
use std::time::Instant;

fn groups(sink: &TrafficSink) -> BTreeMap<String, u64> {
    let rows = sink.take_details(Instant::now()).groups.into_iter();
    rows.map(|row| (row.name, row.counts.requests)).collect()
}

#[test]
fn ids_in_paths_are_replaced() {
    let sink = TrafficSink::default();
    let call = ExampleCall::new();
    for (path, pattern) in [
        ("/", "GET /"),
        ("/v1beta1/oauth2/7/", "GET /v1beta1/oauth2/{id}/"),
        ("/a/6ba7b810-9dad-11d1-80b4-00c04fd430c8/ann@example.com", "GET /a/{id}/{id}"),
        ("/a/b/c/d/e/f/g/h", "GET /a/b/c/d/e/f/*"),
    ] {
        sink.record(&TrafficRecord { path: Some(path), ..call.request() });
        assert_eq!(groups(&sink), [(pattern.to_owned(), 1)].into());
    }
}

#[test]
fn the_number_of_groups_is_bounded_and_no_request_is_lost() {
    let sink = TrafficSink::default();
    let call = ExampleCall::new();
    let send = |call: &ExampleCall, template: &str, status| {
        for number in 0..100 {
            let path = template.replace('#', &format!("n{number}"));
            sink.record(&TrafficRecord { path: Some(&path), status, ..call.request() });
        }
    };
    send(&call, "/#", Some(404));
    assert_eq!(groups(&sink), [("other".to_owned(), 100)].into());
    send(&call, "/users/#", Some(200));
    assert_eq!(groups(&sink)["GET /users/*"], 100 - MAX_PER_DIRECTORY as u64);
    send(&call, "/#/posts", Some(200));
    let found = groups(&sink);
    assert!(found.len() < MAX_GROUPS_PER_SERVICE && found.values().sum::<u64>() == 100);
    (0..400).for_each(|n| send(&ExampleCall::to(&format!("s{n}.shop")), "/#/a", Some(200)));
    assert!(sink.take_details(Instant::now()).groups.len() <= MAX_GROUP_ROWS);
}

#[test]
fn unknown_grpc_methods_get_no_group() {
    let sink = TrafficSink::default();
    let call = ExampleCall::new();
    let mut record = TrafficRecord { method: Some("POST"), ..call.request() };
    record.parties.protocol = Protocol::Grpc;
    // UNIMPLEMENTED, and NOT_FOUND from a method that exists
    for (path, status) in [("/shop.Pay/Guess", 12), ("/shop.Pay/Refund", 5)] {
        sink.record(&TrafficRecord { path: Some(path), grpc_status: Some(status), ..record });
    }
    let mut found = groups(&sink);
    assert_eq!(found.remove("other"), Some(1));
    assert!(found.len() == 1 && found.keys().all(|name| name.ends_with("/Refund")), "{found:?}");
}

#[test]
fn hidden_paths_leave_the_routes() {
    let sink = TrafficSink::default();
    let call = ExampleCall::new();
    sink.set_report_paths(false);
    sink.record(&TrafficRecord { route: Some((&call.service, "canary")), ..call.request() });
    assert_eq!(groups(&sink), [("canary".to_owned(), 1)].into());
}

#[test]
fn only_requests_for_paths_that_respond_sooner_become_overdue() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let call = ExampleCall::new();
    let start = Instant::now();
    let poll = TrafficRecord { path: Some("/poll"), ..call.request() };
    sink.record(&call.request());
    let guards = [(call.request(), true), (call.request(), false), (poll, true)]
        .map(|(record, is_sent)| sink.wait(&record, start, is_sent));
    let later = start + Duration::from_secs(6);
    let waiting = sink.take_details(later).peers[0].waiting;
    assert_eq!(waiting, WaitingRequests { count: 3, overdue: 1, oldest_ms: 6000 });
    assert_eq!(values(&metrics, "causeway_traffic_waiting_requests", ""), [3.0]);
    drop(guards);
    assert_eq!(sink.take_details(later).peers, []);
}
