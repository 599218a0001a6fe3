//! The metrics by caller and service.

use super::*;
use crate::callers::MAX_LABELED_CALLERS;
use crate::pairs::{IDLE_PAIR_EXPIRY, MAX_LABELED_PAIRS};
use causeway_model::ReasonCode;
use prometheus_client::metrics::histogram::exponential_buckets;
use std::sync::Arc;
use std::time::Instant;

const LABELS: &str =
    r#"direction="outbound",source="spiffe://iad.mesh/ns/front/sa/web",destination="pay.shop""#;

#[test]
fn a_caller_is_resolved_once_and_counted_with_its_outcomes() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let call = ExampleCall::new();
    let reasons = [ReasonCode::Done, ReasonCode::TcpReset, ReasonCode::Done];
    let begun =
        reasons.map(|_| sink.begin(&call.connection().parties, Some(Duration::from_millis(2))));
    assert!(Arc::ptr_eq(&begun[0], &begun[1]));
    for (traffic, reason) in begun.iter().zip(reasons) {
        traffic.to_mesh.inc_by(3);
        traffic.from_mesh.inc_by(4);
        sink.record(&TrafficRecord { begun: Some((traffic, reason)), ..call.connection() });
    }
    for (name, reason, value) in [
        ("connections_total", "", 3.0),
        ("to_mesh_bytes_total", "", 9.0),
        ("from_mesh_bytes_total", "", 12.0),
        ("outcomes_total", ",reason=\"done\"", 2.0),
        ("outcomes_total", ",reason=\"tcp-reset\"", 1.0),
        ("duration_seconds_count", "", 3.0),
        ("duration_seconds_sum", "", 0.09),
        ("connect_seconds_count", "", 3.0),
    ] {
        let name = format!("causeway_sidecar_service_{name}");
        assert_eq!(values(&metrics, &name, &format!("{{{LABELS}{reason}}}")), [value], "{name}");
    }
    // dashboards select buckets by the text of their bounds
    for (name, first, factor, count) in
        [("duration", 0.001, 4.0, 12), ("connect", 0.00025, 2.0, 15)]
    {
        let name = format!("causeway_sidecar_service_{name}_seconds_bucket");
        assert_eq!(values(&metrics, &name, "").len(), usize::from(count) + 1);
        for bound in exponential_buckets(first, factor, count) {
            assert_eq!(values(&metrics, &name, &format!("le=\"{bound}\"")).len(), 1, "{bound}");
        }
    }
}

#[test]
fn a_mirror_counts_only_by_caller() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let call = ExampleCall::new();
    let traffic = sink.begin(&call.request().parties, None);
    sink.record_mirror(&TrafficRecord {
        begun: Some((&traffic, ReasonCode::Done)),
        ..call.request()
    });
    assert_eq!(values(&metrics, "causeway_sidecar_service_request_outcomes_total", LABELS), [1.0]);
    assert!(values(&metrics, "causeway_traffic_requests_total", "").is_empty());
}

#[test]
fn the_number_of_callers_is_bounded() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let call = ExampleCall::new();
    let parties = call.connection().parties;
    for caller in 0..MAX_LABELED_CALLERS + 100 {
        let caller = format!("spiffe://iad.mesh/ns/shop/sa/web{caller}").parse().unwrap();
        let side = ObservedBy::Server;
        sink.begin(&TrafficParties { side, caller: Some(&caller), ..parties }, None);
    }
    sink.begin(&TrafficParties { caller: None, ..parties }, None);
    let counts = |labels| values(&metrics, "causeway_sidecar_service_connections_total", labels);
    assert_eq!(counts("").len(), MAX_LABELED_CALLERS + 2);
    assert_eq!(counts(r#""inbound",source="other",destination="other""#), [100.0]);
    assert_eq!(counts(r#""outbound",source="other",destination="other""#), [1.0]);
    // requests have their own limit
    sink.begin(&call.request().parties, None);
    assert_eq!(values(&metrics, "causeway_sidecar_service_request_begun_total", LABELS), [1.0]);
}

#[test]
fn totals_by_caller_outlast_the_limit_and_the_expiry_of_pairs() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    for number in 0..=MAX_LABELED_PAIRS {
        let call = ExampleCall::to(&format!("s{number}.shop"));
        let traffic = sink.begin(&call.request().parties, None);
        sink.record(&TrafficRecord { begun: Some((&traffic, ReasonCode::Done)), ..call.request() });
    }
    let start = Instant::now();
    sink.take_report(start);
    sink.take_report(start + IDLE_PAIR_EXPIRY);
    assert_eq!(values(&metrics, "causeway_traffic_pairs", ""), [0.0]);
    assert_eq!(values(&metrics, "causeway_traffic_overflow_total", ""), [1.0]);
    let ends = values(&metrics, "causeway_sidecar_service_request_outcomes_total", ".shop");
    assert_eq!(ends, [1.0; MAX_LABELED_PAIRS + 1]);
}

#[test]
fn a_call_ends_in_the_totals_in_which_it_began() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let call = ExampleCall::new();
    let parties = call.request().parties;
    for parties in [
        parties,
        TrafficParties { protocol: Protocol::Grpc, server: None, peer_locality: None, ..parties },
        TrafficParties { is_known_service: false, ..parties },
    ] {
        let traffic = sink.begin(&parties, None);
        sink.record(&TrafficRecord { begun: Some((&traffic, ReasonCode::Done)), ..call.request() });
    }
    let ends = |labels| values(&metrics, "causeway_sidecar_service_request_outcomes_total", labels);
    assert_eq!(ends(LABELS), [2.0]);
    assert_eq!(ends(r#"source="other",destination="other""#), [1.0]);
}
