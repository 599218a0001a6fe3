//! Shed calls, calls that leave their zone, and the packets between zones.

use super::*;
use crate::WireTransfer;
use crate::wire_transfers::MAX_WIRE_PEERS;
use causeway_wire::telemetry::{LocalityBoundary, Spill};
use std::time::Instant;

#[test]
fn a_request_is_either_shed_by_the_application_or_failed_by_a_sidecar() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let call = ExampleCall::new();
    let refused = TrafficRecord { status: Some(429), ..call.request() };
    sink.record(&call.request());
    assert_eq!(sink.record(&refused), None);
    assert_eq!(sink.record(&TrafficRecord { grpc_status: Some(8), ..call.request() }), None);
    sink.record(&TrafficRecord { reason: ReasonCode::RateLimited, ..refused });
    sink.record(&TrafficRecord { peer_refusal: Some(ReasonCode::RateLimited), ..refused });
    sink.record(&TrafficRecord { status: Some(503), grpc_status: Some(8), ..refused });
    let row = sink.take_report(Instant::now()).rows.remove(0);
    let path = sink.take_details(Instant::now()).groups.remove(0);
    for counts in [row.counts, path.counts] {
        assert_eq!([counts.requests, counts.shed_requests, counts.failed_requests], [6, 2, 3]);
    }
    assert_eq!(values(&metrics, "causeway_traffic_shed_requests_total", ""), [2.0]);
}

#[test]
fn each_call_that_leaves_its_zone_counts_once_at_the_caller() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    for there in [locality("east", "e1"), locality("east", "e2"), locality("west", "e1")] {
        let call = ExampleCall { there, ..ExampleCall::new() };
        for record in [call.request(), call.connection()] {
            sink.record(&record);
            drop(sink.open(&record.parties));
            sink.record(&TrafficRecord { was_opened: true, ..record });
            let served = TrafficParties { side: ObservedBy::Server, ..record.parties };
            let hedged = TrafficParties { kind: TrafficKind::UnusedAttempt, ..record.parties };
            for parties in [served, hedged] {
                sink.record(&TrafficRecord { parties, ..record });
            }
        }
    }
    let rows = sink.take_report(Instant::now()).rows;
    let spills: Vec<_> = rows.iter().flat_map(|row| row.counts.spills.entries()).copied().collect();
    let four = |boundary| (Spill { boundary, reason: SpillReason::Load }, 4);
    assert_eq!(spills, [LocalityBoundary::Zone, LocalityBoundary::Region].map(four));
    let labels = r#"boundary="zone",reason="load""#;
    assert_eq!(values(&metrics, "causeway_traffic_spilled_calls_total", labels), [2.0, 2.0]);
}

#[test]
fn packets_count_once_per_cluster_in_reports_and_once_in_metrics() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let call = ExampleCall::new();
    let here = locality("east", "e1");
    for (side, peer, peer_locality, sent) in [
        (ObservedBy::Client, &call.server, &call.there, 1),
        (ObservedBy::Client, &call.server, &here, 2),
        (ObservedBy::Server, &call.server, &call.there, 4),
        (ObservedBy::Server, &call.caller, &call.there, 8),
    ] {
        sink.count_wire_bytes(&WireTransfer { side, peer, peer_locality, sent, received: 50 });
    }
    let rows = sink.take_details(Instant::now()).transfers.unwrap().rows;
    assert_eq!(rows.iter().map(|row| row.sent).collect::<Vec<_>>(), [1, 4]);
    assert_eq!(sink.take_details(Instant::now()).transfers, None);
    let bytes = |labels| values(&metrics, "causeway_traffic_wire_bytes_total", labels);
    assert_eq!(bytes(r#"source_namespace="front",destination_namespace="shop""#), [1.0, 50.0]);
    assert_eq!(bytes(r#"from_region="west""#), [50.0]);
}

#[test]
fn packets_beyond_the_limit_keep_their_total_and_their_boundary() {
    let (sink, metrics) = sidecar(MetricsNaming::Causeway);
    let peer = &ExampleCall::new().server;
    for (zone, region) in ["east", "west"].repeat(500).into_iter().enumerate() {
        let peer_locality = &locality(region, &zone.to_string());
        let side = ObservedBy::Client;
        sink.count_wire_bytes(&WireTransfer { side, peer, peer_locality, sent: 1, received: 0 });
    }
    assert_eq!(sink.take_details(Instant::now()).transfers.unwrap().rows.len(), MAX_WIRE_PEERS + 2);
    let bytes = values(&metrics, "causeway_traffic_wire_bytes_total", r#"boundary="zone""#);
    assert_eq!(bytes.iter().sum::<f64>(), 500.0);
}
