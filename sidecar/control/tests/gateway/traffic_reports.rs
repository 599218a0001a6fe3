//! Traffic and status are reported once, to one gateway.

use super::*;
use causeway_model::{Protocol, ReasonCode};
use causeway_telemetry::{TrafficKind, TrafficParties, TrafficRecord, TrafficSink};
use causeway_wire::control::own_version;
use causeway_wire::telemetry::{ObservedBy, SidecarProblem, TapFilter, Taps, TrafficReport};

/// Records one refused connection to `service`.
fn refuse(traffic: &TrafficSink, service: &str) {
    let service = name(service);
    let parties = TrafficParties {
        side: ObservedBy::Client,
        kind: TrafficKind::Connection,
        protocol: Protocol::Tcp,
        service: Some(&service),
        is_known_service: true,
        caller: None,
        server: None,
        peer: None,
        peer_description: None,
        peer_locality: None,
        spill_reason: Default::default(),
    };
    traffic.record(&TrafficRecord {
        parties,
        port: 80,
        method: None,
        path: None,
        status: None,
        grpc_status: None,
        reason: ReasonCode::NoEndpoint,
        detail: "",
        peer_refusal: None,
        is_aborted_by_server: false,
        missing: None,
        is_idle: false,
        has_sent_first: true,
        route: None,
        upload_time: std::time::Duration::ZERO,
        attempts: 0,
        duration: Duration::ZERO,
        response_time: None,
        bytes_to_server: 0,
        bytes_to_client: 0,
        was_opened: false,
        begun: None,
        trace_id: None,
    });
}

/// The reports that the gateways received, in order.
fn reports(world: &World) -> Vec<(NodeId, TrafficReport)> {
    let heard = world.heard.lock().unwrap();
    let reports = heard.iter().filter_map(|(node, message)| match message {
        ToGateway::Traffic(report) => Some((*node, report.clone())),
        _ => None,
    });
    reports.collect()
}

/// The gateway that received each reported connection to `service`.
fn receivers(world: &World, service: &str) -> Vec<NodeId> {
    let mut receivers = Vec::new();
    for (node, report) in reports(world) {
        for row in report.rows.iter().filter(|row| row.key.service == name(service)) {
            receivers.extend((0..row.counts.connections).map(|_| node));
        }
    }
    receivers
}

async fn start(world: &Arc<World>, gateway: &FakeGateway, traffic: &TrafficSink) -> Sidecar {
    let joined = join(config(Some(world.token(&[gateway.addr], &["web.shop"])), None)).await;
    let config = ControlConfig { traffic: traffic.clone(), ..ControlConfig::default() };
    Sidecar::configured(joined.unwrap(), config)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traffic_is_reported_once_including_at_shutdown() {
    let world = World::new("iad.mesh");
    let traffic = TrafficSink::default();
    *world.version.lock().unwrap() = own_version();
    let gateways = three(&world);
    let sidecar = start(&world, &gateways[0], &traffic).await;
    sidecar.connected(2).await;
    until("the status is reported", || !reports(&world).is_empty()).await;
    let status = reports(&world)[0].1.status.clone().unwrap();
    assert!(!status.host.is_empty() && !status.uses_tcp && status.gateway_rtt_us.is_some());
    assert!((3000..=3600).contains(&(status.svid_expires_at - status.unix_time)), "{status:?}");

    refuse(&traffic, "first.shop");
    until("the traffic is reported", || !receivers(&world, "first.shop").is_empty()).await;
    refuse(&traffic, "last.shop");
    sidecar.control.deregister().await;
    until("the rest is reported", || !receivers(&world, "last.shop").is_empty()).await;
    sidecar.stop().await;
    assert_eq!(["first.shop", "last.shop"].map(|name| receivers(&world, name).len()), [1, 1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn problems_and_tapped_records_reach_another_gateway_after_a_crash() {
    let world = World::new("iad.mesh");
    let traffic = TrafficSink::default();
    *world.version.lock().unwrap() = own_version();
    let gateways = three(&world);
    let sidecar = start(&world, &gateways[0], &traffic).await;
    sidecar.connected(2).await;
    until("the status is reported", || !reports(&world).is_empty()).await;
    let first = reports(&world)[0].0;
    gateways.iter().find(|gateway| gateway.node == first).unwrap().crash();
    let reason = ReasonCode::DnsLoop.into();
    let text = "3 queries".to_owned();
    traffic.set_problems(ReasonCode::DnsLoop, vec![SidecarProblem { reason, service: None, text }]);
    let has_report = |is_wanted: fn(&TrafficReport) -> bool| {
        reports(&world).iter().any(|(node, report)| *node != first && is_wanted(report))
    };
    until("another gateway gets the problem and an event", || {
        world.tell(None, Taps { filters: vec![TapFilter::default()] });
        refuse(&traffic, "pay.shop");
        has_report(|report| report.status.as_ref().is_some_and(|of| of.problems.len() == 1))
            && has_report(|report| !report.events.is_empty())
    })
    .await;
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traffic_is_discarded_while_no_gateway_supports_reports() {
    let world = World::new("iad.mesh");
    let traffic = TrafficSink::default();
    let metrics = causeway_runtime::Metrics::new();
    traffic.register(&metrics, causeway_telemetry::MetricsNaming::Causeway);
    let gateways = three(&world);
    let sidecar = start(&world, &gateways[0], &traffic).await;
    sidecar.connected(2).await;
    refuse(&traffic, "pay.shop");
    let is_discarded = || metrics.encode().contains("\ncauseway_traffic_unreported_total 1\n");
    until("the report is discarded", is_discarded).await;
    deregister(&world, &sidecar, 2).await;
    assert_eq!(reports(&world), []);
    sidecar.stop().await;
}
