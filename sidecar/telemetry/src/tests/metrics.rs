//! Names, labels, values and limits of the metrics.

use super::*;
use crate::pairs::{
    IDLE_PAIR_EXPIRY, IstioHistograms, MAX_LABELED_PAIRS, MAX_OUTCOMES, MAX_OUTCOMES_PER_PAIR,
    OutcomeCounts, PairCounts,
};
use crate::transfers::MAX_ZONES;
use causeway_model::ReasonCode;
use std::time::Instant;

const REQUESTS: &str = "causeway_traffic_requests_total";

#[test]
fn requests_are_counted_with_both_ends_and_their_outcome() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let call = ExampleCall::new();
    sink.record(&call.request());
    sink.record(&call.request());
    sink.record(&TrafficRecord { status: Some(500), attempts: 3, ..call.request() });
    let mut hedge =
        TrafficRecord { reason: ReasonCode::Outrun, bytes_to_client: 0, ..call.request() };
    hedge.parties.kind = TrafficKind::UnusedAttempt;
    sink.record(&hedge);
    let pair = "{direction=\"outbound\",protocol=\"http\",\
        source_identity=\"spiffe://iad.mesh/ns/front/sa/web\",source_workload=\"web\",\
        source_namespace=\"front\",source_cluster=\"iad\",source_region=\"east\",\
        source_zone=\"e1\",destination_service=\"pay.shop\",\
        destination_identity=\"spiffe://phx.mesh/ns/shop/sa/pay\",destination_workload=\"pay\",\
        destination_namespace=\"shop\",destination_cluster=\"phx\",destination_region=\"west\",\
        destination_zone=\"w1\",source_owner=\"\",source_version=\"\",\
        destination_owner=\"\",destination_version=\"\"";
    for (name, labels, value) in [
        ("requests_total", r#",status_class="2xx",status_code="200",grpc_status="","#, 2.0),
        ("requests_total", r#",status_class="5xx",status_code="500""#, 1.0),
        ("retries_total", "}", 3.0),
        ("request_bytes_total", "}", 12.0),
        ("response_bytes_total", "}", 300.0),
        ("response_seconds_sum", "}", 0.03),
    ] {
        let name = format!("causeway_traffic_{name}");
        assert_eq!(values(&metrics, &name, &format!("{pair}{labels}")), [value], "{name}");
    }
    assert_eq!(values(&metrics, REQUESTS, r#"failure="http-500""#), [1.0]);
    for (bound, count) in [("0.005", 0.0), ("0.01", 3.0), ("+Inf", 3.0)] {
        let name = "causeway_traffic_response_seconds_bucket";
        assert_eq!(values(&metrics, name, &format!("le=\"{bound}\"")), [count], "{bound}");
    }
    assert!(!metrics.encode().contains("istio"));
}

#[test]
fn connections_and_their_bytes_are_counted_while_they_are_open() {
    let (sink, metrics) = sidecar(MetricsNaming::Istio);
    let call = ExampleCall::new();
    sink.record(&TrafficRecord {
        reason: ReasonCode::NoEndpoint,
        bytes_to_client: 0,
        ..call.connection()
    });
    let open = sink.open(&call.connection().parties);
    open.add_to_client(7);
    let check = |open_connections: f64| {
        for (name, labels, value) in [
            ("causeway_traffic_connections_total", r#"failure="""#, 1.0),
            ("causeway_traffic_connections_total", r#"failure="no-endpoint""#, 1.0),
            ("causeway_traffic_open_connections", "", open_connections),
            ("causeway_traffic_response_bytes_total", r#"protocol="tcp""#, 7.0),
            ("causeway_traffic_cross_region_bytes_total", r#"from_region="west""#, 7.0),
            ("istio_tcp_connections_opened_total", r#"flags="-""#, 1.0),
            ("istio_tcp_connections_closed_total", r#"flags="-""#, 1.0 - open_connections),
            ("istio_tcp_connections_closed_total", r#"flags="UH""#, 1.0),
            ("istio_tcp_sent_bytes_total", r#"flags="-""#, 7.0),
        ] {
            assert_eq!(values(&metrics, name, labels), [value], "{name} {labels}");
        }
    };
    check(1.0);
    sink.record(&TrafficRecord { was_opened: true, ..call.connection() });
    drop(open);
    check(0.0);
}

#[test]
fn only_the_client_counts_bytes_between_zones_and_regions() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    for (region, zone) in [("east", "e1"), ("east", "e2"), ("west", "e1")] {
        let call = ExampleCall { there: locality(region, zone), ..ExampleCall::new() };
        let mut record = call.request();
        sink.record(&record);
        record.parties.side = ObservedBy::Server;
        sink.record(&record);
    }
    let zones = "causeway_traffic_cross_zone_bytes_total";
    let regions = "causeway_traffic_cross_region_bytes_total";
    assert_eq!(values(&metrics, zones, ""), [3.0, 100.0]);
    assert_eq!(values(&metrics, zones, r#"to_region="east",to_zone="e2""#), [3.0]);
    assert_eq!(values(&metrics, regions, ""), [3.0, 100.0]);
    for zone in 0..MAX_ZONES + 8 {
        let there = locality("east", &format!("z{zone}"));
        sink.record(&ExampleCall { there, ..ExampleCall::new() }.request());
    }
    assert_eq!(values(&metrics, zones, r#"to_region="east",to_zone="other""#), [30.0]);
}

#[test]
fn istio_series_are_added_up_over_zones() {
    let (sink, metrics) = sidecar(MetricsNaming::Istio);
    for zone in ["w1", "w2"] {
        let call = ExampleCall { there: locality("west", zone), ..ExampleCall::new() };
        let mut record = TrafficRecord { grpc_status: Some(14), ..call.request() };
        record.parties.protocol = Protocol::Grpc;
        sink.record(&record);
    }
    for labels in [
        r#"reporter="source",source_workload="web",source_workload_namespace="front""#,
        r#"destination_service="pay.shop.svc.cluster.local",destination_service_name="pay""#,
        r#"request_protocol="grpc""#,
        r#"response_code="200",grpc_response_status="14",response_flags="-""#,
    ] {
        assert_eq!(values(&metrics, "istio_requests_total", labels), [2.0], "{labels}");
    }
    assert_eq!(values(&metrics, "istio_request_duration_milliseconds_sum", ""), [60.0]);
    assert_eq!(values(&metrics, "istio_request_bytes_sum", ""), [6.0]);
    assert_eq!(values(&metrics, "istio_response_bytes_bucket", r#"le="50.0""#), [0.0]);
    assert_eq!(values(&metrics, "istio_response_bytes_bucket", r#"le="100.0""#), [2.0]);
}

#[test]
fn text_from_peers_cannot_forge_or_repeat_series() {
    let (sink, metrics) = sidecar(MetricsNaming::Istio);
    let too_long = "z".repeat(Locality::MAX_LEN + 1);
    for (region, zone) in [("a\"} 1\nb\\", "z"), ("unknown", "unknown"), ("west", &too_long)] {
        let call = ExampleCall { there: locality(region, zone), ..ExampleCall::new() };
        sink.record(&call.request());
    }
    assert_eq!(values(&metrics, REQUESTS, r#"destination_region="a\"} 1\nb\\","#), [1.0]);
    assert_eq!(values(&metrics, REQUESTS, r#"destination_region="unknown""#), [2.0]);
    for number in 0..1000 {
        let call = ExampleCall::to(&format!("made-up-{number}.shop"));
        let mut record = TrafficRecord { reason: ReasonCode::ServiceUnknown, ..call.request() };
        record.parties.is_known_service = false;
        sink.record(&record);
    }
    assert_eq!(values(&metrics, REQUESTS, r#"destination_service="unknown""#), [1000.0]);
    assert!(!metrics.encode().contains("made-up"));
}

#[test]
fn pairs_beyond_the_limit_count_as_other_until_idle_ones_expire() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let start = Instant::now();
    let call = |number: usize| ExampleCall::to(&format!("s{number}.shop"));
    let _open = sink.open(&call(0).connection().parties);
    (1..MAX_LABELED_PAIRS + 10).for_each(|number| _ = sink.record(&call(number).request()));
    let count = |name| values(&metrics, &format!("causeway_traffic_{name}"), "");
    assert_eq!(count("pairs"), [MAX_LABELED_PAIRS as f64]);
    assert_eq!(count("overflow_total"), [10.0]);
    assert_eq!(values(&metrics, REQUESTS, r#"destination_service="other""#), [10.0]);
    sink.take_report(start);
    sink.record(&call(1).request());
    sink.take_report(start + IDLE_PAIR_EXPIRY);
    assert_eq!(count("pairs"), [2.0], "the open connection and the pair in use");
    sink.record(&call(MAX_LABELED_PAIRS).request());
    (2..5).for_each(|times| drop(sink.take_report(start + times * IDLE_PAIR_EXPIRY)));
    assert_eq!(count("pairs"), [3.0], "nothing expires while there is room");
    assert_eq!(values(&metrics, REQUESTS, r#"destination_service="s1.shop""#), [2.0]);
}

#[test]
fn outcomes_beyond_the_limits_keep_their_count_and_whether_they_failed() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    for service in 0..30 {
        let call = ExampleCall::to(&format!("s{service}.shop"));
        for status in 400..600 {
            sink.record(&TrafficRecord { status: Some(status), ..call.request() });
        }
    }
    assert_eq!(values(&metrics, REQUESTS, "\"s0.shop").len(), MAX_OUTCOMES_PER_PAIR + 2);
    let all = values(&metrics, REQUESTS, "");
    assert!(all.len() <= MAX_OUTCOMES + 2 * 30, "{}", all.len());
    assert_eq!(all.iter().sum::<f64>(), 6000.0);
    assert_eq!(values(&metrics, REQUESTS, r#"failure="other""#), [100.0; 30]);
}

#[test]
fn a_full_table_takes_less_than_a_mebibyte() {
    // vectors may have twice the capacity that they need
    let outcome = 2 * size_of::<OutcomeCounts>() + size_of::<IstioHistograms>();
    let outcomes = MAX_OUTCOMES + 2 * MAX_LABELED_PAIRS;
    let pair = size_of::<PairCounts>() + 2 * Locality::MAX_LEN + 64;
    let total = outcomes * outcome + MAX_LABELED_PAIRS * pair;
    assert!(total < 1 << 20, "{total}");
}
