//! Tests of the sink through its public interface.

mod callers;
mod due_times;
mod failures;
mod groups;
mod load;
mod metrics;
mod reports;

use crate::{
    MetricsNaming, ObservingWorkload, TrafficKind, TrafficParties, TrafficRecord, TrafficSink,
};
use causeway_model::{
    ClusterId, Locality, Protocol, ReasonCode, ServiceName, SpiffeId, SpillReason, WorkloadId,
};
use causeway_runtime::Metrics;
use causeway_wire::telemetry::ObservedBy;
use std::collections::BTreeSet;
use std::time::Duration;

fn locality(region: &str, zone: &str) -> Locality {
    Locality { region: region.to_owned(), zone: zone.to_owned() }
}

/// The names that records borrow: `web` in `iad` calls `pay.shop` in `phx`.
struct ExampleCall {
    service: ServiceName,
    caller: SpiffeId,
    server: SpiffeId,
    there: Locality,
}

impl ExampleCall {
    fn new() -> Self {
        Self::to("pay.shop")
    }

    fn to(service: &str) -> Self {
        Self {
            service: service.parse().unwrap(),
            caller: "spiffe://iad.mesh/ns/front/sa/web".parse().unwrap(),
            server: "spiffe://phx.mesh/ns/shop/sa/pay".parse().unwrap(),
            there: locality("west", "w1"),
        }
    }

    /// A successful request, as the client sees it.
    fn request(&self) -> TrafficRecord<'_> {
        let parties = TrafficParties {
            side: ObservedBy::Client,
            kind: TrafficKind::Request,
            protocol: Protocol::Http,
            service: Some(&self.service),
            is_known_service: true,
            caller: Some(&self.caller),
            server: Some(&self.server),
            peer: Some((ClusterId::new(8).unwrap(), WorkloadId(1))),
            peer_locality: Some(&self.there),
            peer_description: None,
            spill_reason: SpillReason::Load,
        };
        TrafficRecord {
            parties,
            port: 80,
            method: Some("GET"),
            path: Some("/cart"),
            status: Some(200),
            grpc_status: None,
            reason: ReasonCode::Done,
            detail: "",
            peer_refusal: None,
            is_aborted_by_server: false,
            missing: None,
            is_idle: false,
            has_sent_first: true,
            route: None,
            upload_time: Duration::ZERO,
            attempts: 1,
            duration: Duration::from_millis(30),
            response_time: Some(Duration::from_millis(10)),
            bytes_to_server: 3,
            bytes_to_client: 100,
            was_opened: false,
            begun: None,
            trace_id: None,
        }
    }

    fn connection(&self) -> TrafficRecord<'_> {
        let mut record = TrafficRecord { method: None, path: None, status: None, ..self.request() };
        (record.parties.kind, record.parties.protocol) = (TrafficKind::Connection, Protocol::Tcp);
        record
    }
}

/// The sink and the metrics of `web` in `iad`.
fn sidecar(naming: MetricsNaming) -> (TrafficSink, Metrics) {
    let sink = TrafficSink::default();
    let metrics = Metrics::new();
    sink.register(&metrics, naming);
    sink.set_workload(ObservingWorkload {
        identity: ExampleCall::new().caller,
        locality: locality("east", "e1"),
        description: sink.description(),
        cluster_name: Box::new(|domain| domain.as_str().strip_suffix(".mesh")?.parse().ok()),
    });
    (sink, metrics)
}

/// The values of the series of `name` that contain `labels`. Panics if any series is repeated,
/// since Prometheus would reject it.
#[track_caller]
fn values(metrics: &Metrics, name: &str, labels: &str) -> Vec<f64> {
    let text = metrics.encode();
    let mut seen = BTreeSet::new();
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    let samples = samples.map(|line| line.rsplit_once(' ').unwrap());
    let wanted = samples.filter(|(series, _)| {
        assert!(seen.insert(*series), "{series} is repeated");
        series.split('{').next() == Some(name) && series.contains(labels)
    });
    wanted.map(|(_, value)| value.parse().unwrap()).collect()
}
