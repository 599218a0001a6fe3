//! Who is blamed for a timeout while response times change.

use super::*;
use crate::{FailureReason, MissingResponse};
use causeway_wire::telemetry::ResponsibleParty::{self, Application, Client};
use std::iter::repeat_n;
use std::time::Instant;

fn respond(sink: &TrafficSink, millis: impl IntoIterator<Item = u64>) {
    let call = ExampleCall::new();
    for time in millis {
        let response_time = Some(Duration::from_millis(time));
        sink.record(&TrafficRecord { response_time, ..call.request() });
    }
}

fn missing_after(millis: u64) -> MissingResponse {
    MissingResponse {
        failure: FailureReason::Mesh(ReasonCode::NoResponse),
        gave_up_after: Some(Duration::from_millis(millis)),
        is_expected: true,
    }
}

fn give_up(sink: &TrafficSink, millis: u64) -> ResponsibleParty {
    let missing = Some(missing_after(millis));
    sink.record(&TrafficRecord { missing, ..ExampleCall::new().request() }).unwrap().party()
}

#[test]
fn a_growing_queue_does_not_postpone_the_due_time() {
    for earlier in [0, 5000] {
        for step in [1, 7, 100] {
            let sink = TrafficSink::default();
            respond(&sink, repeat_n(50, earlier));
            // other callers are more patient
            respond(&sink, (50..10_000).step_by(step).chain(repeat_n(10_000, 2000)));
            assert_eq!(give_up(&sink, 1000), Application, "{earlier} {step}");
            assert_eq!(give_up(&sink, 40), Client, "{earlier} {step}");
        }
    }
}

#[test]
fn a_queue_that_is_older_than_the_caller_or_at_one_endpoint_is_not_its_fault() {
    for times in [[900, 1002], [20, 1002]] {
        let sink = TrafficSink::default();
        respond(&sink, times.repeat(100));
        assert_eq!(give_up(&sink, 1000), Application, "{times:?}");
    }
}

#[test]
fn shed_requests_do_not_hide_a_queue() {
    let sink = TrafficSink::default();
    let call = ExampleCall::new();
    for time in (50..5000).step_by(10) {
        respond(&sink, [time]);
        sink.record(&TrafficRecord { status: Some(429), ..call.request() });
    }
    assert_eq!(give_up(&sink, 1000), Application);
}

#[test]
fn long_polls_and_cache_misses_are_usual() {
    let polls = TrafficSink::default();
    respond(&polls, [2].into_iter().chain(repeat_n(30_000, 100)));
    assert_eq!(give_up(&polls, 20_000), Client);
    let cache = TrafficSink::default();
    respond(&cache, [2, 2, 900].repeat(100));
    assert_eq!(give_up(&cache, 500), Client);
}

#[test]
fn slower_responses_become_usual_only_without_timeouts() {
    for (has_timeouts, expected) in [(true, Application), (false, Client)] {
        let sink = TrafficSink::default();
        let start = Instant::now();
        respond(&sink, repeat_n(10, 2000));
        for minute in 0..15 {
            respond(&sink, repeat_n(2000, 10));
            if has_timeouts {
                give_up(&sink, 1000);
            }
            sink.take_details(start + Duration::from_secs(60 * minute));
        }
        assert_eq!(give_up(&sink, 1000), expected);
    }
}

#[test]
fn a_timeout_may_be_a_long_poll_if_many_responses_took_as_long() {
    for (polls, waited, expected) in [(100, 20_000, true), (100, 50_000, false), (0, 200, false)] {
        let sink = TrafficSink::default();
        respond(&sink, repeat_n(2, 100).chain(repeat_n(30_000, polls)));
        assert_eq!(give_up(&sink, waited), Application);
        let call = ExampleCall::new();
        let record = TrafficRecord { missing: Some(missing_after(waited)), ..call.request() };
        assert_eq!(sink.may_be_long_poll(&record), expected, "{polls} {waited}");
    }
}
