//! What counts as a failure.

use super::*;
use crate::{FailureReason, MissingResponse};
use causeway_model::ReasonCode;

#[track_caller]
fn check(record: &TrafficRecord<'_>, expected: &str) {
    let failure = record.failure().map(|failure| failure.to_string());
    assert_eq!(failure.unwrap_or_default(), expected, "{record:?}");
}

#[test]
fn the_application_fails_with_server_errors_only() {
    let call = ExampleCall::new();
    for (status, grpc_status, expected) in [
        (200, None, ""),
        (404, None, ""),
        (429, None, ""),
        (500, None, "http-500"),
        (503, Some(14), "http-503"),
        (200, Some(0), ""),
        (200, Some(1), ""),
        (200, Some(5), ""),
        (200, Some(13), "grpc-13"),
    ] {
        check(&TrafficRecord { status: Some(status), grpc_status, ..call.request() }, expected);
    }
}

#[test]
fn refusals_by_the_mesh_fail_whatever_their_status() {
    let call = ExampleCall::new();
    for (reason, status) in [
        (ReasonCode::Denied, 403),
        (ReasonCode::RateLimited, 429),
        (ReasonCode::UpstreamClosed, 502),
    ] {
        let record = TrafficRecord { status: Some(status), ..call.request() };
        check(&TrafficRecord { reason, ..record }, reason.as_str());
        check(&TrafficRecord { peer_refusal: Some(reason), ..record }, reason.as_str());
    }
    check(
        &TrafficRecord { reason: ReasonCode::Redirected, status: Some(301), ..call.request() },
        "",
    );
    check(&TrafficRecord { reason: ReasonCode::Cors, ..call.request() }, "");
    check(&TrafficRecord { peer_refusal: Some(ReasonCode::NoQuorum), ..call.request() }, "");
    check(&TrafficRecord { reason: ReasonCode::NoEndpoint, ..call.connection() }, "no-endpoint");
}

#[test]
fn a_caller_that_leaves_a_stream_is_not_a_failure() {
    let call = ExampleCall::new();
    for reason in [ReasonCode::CutShort, ReasonCode::TcpReset, ReasonCode::IdleTimeout] {
        check(&TrafficRecord { reason, status: None, ..call.request() }, "");
    }
    let reset = TrafficRecord { reason: ReasonCode::TcpReset, ..call.request() };
    check(&TrafficRecord { status: Some(500), ..reset }, "http-500");
    check(&TrafficRecord { is_aborted_by_server: true, ..reset }, "tcp-reset");
    for reason in [ReasonCode::StreamReset, ReasonCode::TimedOut, ReasonCode::InstanceGone] {
        let mut record = TrafficRecord { reason, ..call.request() };
        check(&record, reason.as_str());
        record.parties.side = ObservedBy::Server;
        check(&record, "");
    }
}

#[test]
fn a_caller_is_responsible_if_it_gives_up_before_a_response_is_due() {
    let call = ExampleCall::new();
    for (usual_ms, waited_ms, is_expected, party) in [
        (None, 100, true, "client"),
        (None, 200, true, "application"),
        (Some(1), 20, true, "client"),
        (Some(1), 50, true, "application"),
        (Some(30_000), 20_000, true, "client"),
        (Some(800), 2000, true, "application"),
        // a protocol without responses, such as syslog
        (None, 60_000, false, ""),
        (Some(1), 500, false, "application"),
    ] {
        let sink = TrafficSink::default();
        let response_time = usual_ms.map(Duration::from_millis);
        sink.record(&TrafficRecord { response_time, ..call.request() });
        sink.record(&TrafficRecord { path: Some("/unrelated"), ..call.request() });
        let gave_up_after = Some(Duration::from_millis(waited_ms));
        let failure = FailureReason::Mesh(ReasonCode::NoResponse);
        let missing = Some(MissingResponse { failure, gave_up_after, is_expected });
        let failure = sink.record(&TrafficRecord { missing, ..call.request() });
        let blamed = failure.map_or("", |failure| failure.party().as_str());
        assert_eq!(blamed, party, "{usual_ms:?} {waited_ms}");
    }
}

#[test]
fn the_loss_of_an_idle_connection_is_not_a_failure() {
    let call = ExampleCall::new();
    let lost = TrafficRecord { reason: ReasonCode::GoingAway, ..call.connection() };
    check(&lost, "going-away");
    check(&TrafficRecord { is_idle: true, ..lost }, "");
    check(&TrafficRecord { is_idle: true, reason: ReasonCode::Denied, ..lost }, "denied");
}
