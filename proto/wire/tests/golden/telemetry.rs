//! Traffic reports, taps, and the questions between linked gateways.

use crate::messages::Examples;
use crate::values::*;
use causeway_model::{Locality, PortKey, SpillReason, WorkloadId, format};
use causeway_wire::Message;
use causeway_wire::codec::from_slice;
use causeway_wire::control::ToGateway;
use causeway_wire::evacuation::*;
use causeway_wire::telemetry::details::*;
use causeway_wire::telemetry::links::*;
use causeway_wire::telemetry::siblings::*;
use causeway_wire::telemetry::*;
use std::time::Duration;

const CALLER: &str = "spiffe://iad.mesh/ns/shop/sa/web";

fn counts() -> TrafficCounts {
    let mut counts = TrafficCounts {
        requests: 300,
        failed_requests: 2,
        connections: 3,
        failed_connections: 1,
        retries: 4,
        bytes_to_server: 70_000,
        bytes_to_client: 1 << 40,
        ..TrafficCounts::default()
    };
    for micros in [0, 100, 2_000, 2_001, 1_000_000, u64::MAX] {
        counts.latency.record(Duration::from_micros(micros));
    }
    counts.add_failure("http-500", 2, "GET /pay");
    counts
}

pub(crate) fn report() -> TrafficReport {
    let key = TrafficKey {
        side: ObservedBy::Server,
        service: parsed("payments.shop"),
        caller: Some(parsed(CALLER)),
        peer_cluster: Some(cluster_id(7)),
        endpoint: Some(WorkloadId(9)),
    };
    let rows = vec![TrafficRow { key, counts: counts() }];
    TrafficReport { rows, events: vec![event()], events_skipped: 5, status: Some(status()) }
}

pub(crate) fn details() -> TrafficDetails {
    let key = report().rows.remove(0).key;
    let side = key.side;
    let service = key.service.clone();
    let name = "GET /pay/{id}".into();
    let waiting = WaitingRequests { count: 3, overdue: 2, oldest_ms: 9000 };
    TrafficDetails {
        peers: vec![PeerRow { key, waiting, host: "pay-0".into() }],
        groups: vec![GroupRow { side, service, by: GroupedBy::Path, name, counts: counts() }],
        transfers: None,
    }
}

pub(crate) fn report_with_load() -> TrafficReport {
    let mut report = report();
    let counts = &mut report.rows[0].counts;
    counts.shed_requests = 70;
    for &reason in SpillReason::ALL {
        let calls = reason.as_str().bytes().map(u64::from).sum();
        counts.spills.record(Spill { boundary: LocalityBoundary::Region, reason }, calls);
    }
    report.status = Some(SidecarStatus { open_calls: Some(6), ..status() });
    report
}

pub(crate) fn details_with_transfers() -> TrafficDetails {
    let row = TransferRow {
        side: ObservedBy::Client,
        peer_namespace: Some(parsed("shop")),
        peer_locality: Locality { region: "west".into(), zone: "AD-2".into() },
        sent: 70_000,
        received: 1 << 40,
    };
    let locality = Locality { region: "east".into(), zone: "AD-1".into() };
    TrafficDetails { transfers: Some(TransferReport { locality, rows: vec![row] }), ..details() }
}

pub(crate) fn relayed_reports_with_load() -> RelayedReports {
    let report = report_with_load();
    let sent = AttributedReport { workload: WorkloadId(8), identity: parsed(CALLER), report };
    RelayedReports { reports: sent.to_entries().unwrap() }
}

#[test]
fn an_earlier_gateway_gets_a_report_without_the_newer_fields() {
    let sent = ToGateway::from(report_with_load()).to_frame_in(format::BASELINE);
    assert_eq!(sent, ToGateway::from(report()).to_frame());
    let sent = ToGateway::from(details_with_transfers()).to_frame_in(format::BASELINE);
    assert_eq!(sent, ToGateway::from(details()).to_frame());
}

#[test]
fn every_release_reads_a_relayed_report_once() {
    let read = |relayed: &RelayedReports| -> Vec<TrafficReport> {
        relayed.decode().map(|sent| sent.unwrap().report).collect()
    };
    let mut relayed = relayed_reports_with_load();
    relayed.reports.extend(relayed_reports().reports);
    assert_eq!(read(&relayed), [report_with_load(), report()]);

    let by_earlier_release: Vec<TrafficReport> = format::in_version(4, || {
        let sent = relayed.reports.iter().flat_map(|entry| from_slice::<AttributedReport>(entry));
        sent.map(|sent| sent.report).collect()
    });
    assert_eq!(by_earlier_release, [report(), report()]);

    relayed.reports[0][1..3].copy_from_slice(&(format::LATEST + 1).to_be_bytes());
    assert_eq!(read(&relayed), [report(), report()], "from a later release");
}

pub(crate) fn relayed_details() -> RelayedDetails {
    let sent =
        AttributedReport { workload: WorkloadId(8), identity: parsed(CALLER), report: details() };
    RelayedDetails(RelayedReports { reports: sent.to_entries().unwrap() })
}

pub(crate) fn outside() -> outside::OutsideReport {
    let counts = outside::OutsideCounts { connections: 9, refused: 1, would_refuse: 2, failed: 3 };
    let rows = vec![(outside::OutsideHost { host: "a.test".into(), port: 443 }, counts)];
    outside::OutsideReport { rows, omitted: 4 }
}

pub(crate) fn relayed_outside() -> outside::RelayedOutside {
    let sent =
        AttributedReport { workload: WorkloadId(8), identity: parsed(CALLER), report: outside() };
    outside::RelayedOutside(RelayedReports { reports: sent.to_entries().unwrap() })
}

fn event() -> TapEvent {
    TapEvent {
        unix_ms: 1_700_000_000_123,
        side: ObservedBy::Client,
        caller: Some(parsed(CALLER)),
        service: Some(parsed("payments.shop")),
        port: 8443,
        peer: Some((cluster_id(7), WorkloadId(9))),
        protocol: "grpc".into(),
        method: Some("POST".into()),
        path: Some("/shop.Pay/Charge".into()),
        status: Some(200),
        grpc_status: Some(14),
        duration_us: 80_000,
        bytes_to_server: 1,
        bytes_to_client: 2,
        failure: Some("grpc-14".into()),
        trace_id: Some([0x0a; 16]),
    }
}

fn status() -> SidecarStatus {
    let path = PeerPathStatus {
        cluster: cluster_id(7),
        endpoint: WorkloadId(9),
        is_direct: false,
        rtt_us: 80_000,
        loss_per_mille: 10,
        congestion_window: 1 << 20,
        mtu: 1452,
        peer_expires_at: 1_700_000_002,
    };
    let service = Some(parsed("payments.shop"));
    let problem = SidecarProblem { reason: "wrong-local-port".into(), service, text: "81".into() };
    SidecarStatus {
        host: "web-0".into(),
        unix_time: 1_700_000_000,
        svid_expires_at: 1_700_000_001,
        cpu_wait_percent: 3,
        gateway_rtt_us: Some(300),
        uses_tcp: true,
        log_filter: "info".into(),
        paths: vec![path],
        problems: vec![problem],
        open_calls: None,
        is_ingress: false,
        route_parents: Default::default(),
    }
}

pub(crate) fn taps() -> Taps {
    let filter = TapFilter {
        service: Some(parsed("payments.shop")),
        caller: Some("/ns/shop/sa/web".into()),
        method: Some("GET".into()),
        path_prefix: Some("/pay".into()),
        status: Some((500, 599)),
        min_duration_us: 1000,
        only_failed: true,
    };
    Taps { filters: vec![filter, TapFilter::default()] }
}

pub(crate) fn log_filter() -> SetLogFilter {
    SetLogFilter { filter: "debug".into(), seconds: 900 }
}

pub(crate) fn relayed_reports() -> RelayedReports {
    let sent =
        AttributedReport { workload: WorkloadId(8), identity: parsed(CALLER), report: report() };
    RelayedReports { reports: sent.to_entries().unwrap() }
}

pub(crate) fn link_queries() -> Examples<LinkQuery> {
    let call = AskCall {
        caller: parsed(CALLER),
        service: parsed("payments.shop"),
        port: PortKey::tcp(8443),
        request: Some(("GET".into(), "/pay".into())),
        endpoint: Some(WorkloadId(9)),
    };
    let endpoint = Some(TracedEndpoint {
        workload: WorkloadId(9),
        identity: parsed("spiffe://phx.mesh/ns/shop/sa/payments"),
        is_healthy: true,
        svid_expires_at: Some(1_700_000_000),
        gateway_rtt_us: Some(300),
        uses_tcp: false,
    });
    let services = vec![(parsed("payments.shop"), counts())];
    let outcomes = ServiceOutcomes {
        callers: CallOutcomes { calls: 300, failed: 20, failed_elsewhere: 10 },
        servers: CallOutcomes { calls: 9, failed: 2, failed_elsewhere: 1 },
        other_copy: OtherCopy::Available,
        is_pinned: true,
        elsewhere: CallSample::default(),
    };
    let elsewhere = CallSample { calls: 200, failed: 10, shed: 30, p50_ms: 12, p90_ms: 3400 };
    let sampled = vec![(parsed("pay.shop"), ServiceOutcomes { elsewhere, ..outcomes })];
    let ask = AskEvacuationReport { leaves_asker: true, zone: Some("AD-1".into()), seconds: 20 };
    Examples::of("link-query")
        .with("evacuation-samples", EvacuationReport { services: sampled })
        .with("ask-evacuation", ask)
        .with("evacuation", EvacuationReport { services: vec![(parsed("pay.shop"), outcomes)] })
        .with("refused", refusal())
        .with("ask-stats", AskStats { seconds: 3600 })
        .with("stats", ExportStats { seconds: 60, services })
        .with("ask-call", call)
        .with("call", CallTrace { is_allowed: true, decision: "allowed".into(), endpoint })
        .with("start-bench", StartBench {})
        .with("bench-progress", BenchProgress { bytes: 1 << 40, elapsed_us: 100_000 })
}
