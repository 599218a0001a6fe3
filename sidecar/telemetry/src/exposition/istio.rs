//! Istio's standard metrics, as in <https://istio.io/latest/docs/reference/config/metrics>.
//!
//! Istio has no labels for zones and fewer for failures, so series with equal labels are added up.

use super::labels::{PartyLabels, missing, text_or};
use super::{SeriesLabels, encode_histograms, encode_values};
use crate::histogram::{ISTIO_BYTES, ISTIO_MILLISECONDS};
use crate::pair_slots::LabeledPair;
use crate::pairs::{IstioHistograms, OTHER, PairCounts, TrafficOutcome, UNKNOWN};
use crate::tables::{ObservingWorkload, SharedTables};
use causeway_model::{ReasonCode, ServiceName};
use causeway_wire::telemetry::{FailureReason, ObservedBy};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Counter;
use std::collections::BTreeMap;
use std::fmt;

/// The response flags of something that the mesh did not interfere with.
const NO_FLAGS: &str = "-";

#[derive(Debug)]
pub(crate) struct IstioCollector(pub(crate) SharedTables);

impl Collector for IstioCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (local, pairs) = {
            let tables = self.0.lock();
            (tables.local.clone(), tables.pairs.snapshot())
        };
        let Some(local) = local else { return Ok(()) };
        encode_requests(&mut encoder, &request_series(&pairs, &local))?;
        encode_connections(&mut encoder, &connection_series(&pairs, &local))
    }
}

fn labels(pair: &LabeledPair, local: &ObservingWorkload) -> SeriesLabels {
    let [source, destination] = PartyLabels::of_pair(pair, local);
    // as in Istio, only the server states that the connection was secure
    let (reporter, security) = match pair.side {
        ObservedBy::Client => ("source", UNKNOWN),
        ObservedBy::Server => ("destination", "mutual_tls"),
    };
    let service = pair.service.as_ref();
    let missing = missing(pair);
    let host = service.map(|service| format!("{service}.svc.cluster.local"));
    vec![
        ("reporter", reporter.to_owned()),
        ("source_workload", known_or(&source.owner, &source.workload)),
        ("source_workload_namespace", source.namespace),
        ("source_principal", source.identity),
        ("source_app", source.workload.clone()),
        ("source_version", known_or(&source.version, UNKNOWN)),
        ("source_canonical_service", source.workload),
        ("source_canonical_revision", known_or(&source.version, "latest")),
        ("source_cluster", source.cluster),
        ("destination_workload", known_or(&destination.owner, &destination.workload)),
        ("destination_workload_namespace", destination.namespace),
        ("destination_principal", destination.identity),
        ("destination_app", destination.workload.clone()),
        ("destination_version", known_or(&destination.version, UNKNOWN)),
        ("destination_canonical_service", destination.workload),
        ("destination_canonical_revision", known_or(&destination.version, "latest")),
        ("destination_cluster", destination.cluster),
        ("destination_service", text_or(host, missing)),
        ("destination_service_name", text_or(service.map(ServiceName::service), missing)),
        ("destination_service_namespace", text_or(service.map(ServiceName::namespace), missing)),
        ("request_protocol", pair.protocol.to_owned()),
        ("connection_security_policy", security.to_owned()),
    ]
}

fn known_or(value: &str, fallback: &str) -> String {
    if value.is_empty() { fallback } else { value }.to_owned()
}

/// Envoy's closest response flag.
fn response_flags(outcome: &TrafficOutcome) -> &'static str {
    let Some(FailureReason::Mesh(reason)) = outcome.failure else { return NO_FLAGS };
    match reason {
        ReasonCode::NoEndpoint => "UH",
        ReasonCode::NoRoute | ReasonCode::ServiceUnknown | ReasonCode::PortUnknown => "NR",
        ReasonCode::UpstreamRefused
        | ReasonCode::UpstreamTimeout
        | ReasonCode::UpstreamUnreachable
        | ReasonCode::ConnectTimeout
        | ReasonCode::NoGateway => "UF",
        ReasonCode::RequestTimeout | ReasonCode::DeadlineExceeded => "UT",
        ReasonCode::Overloaded
        | ReasonCode::CircuitOpen
        | ReasonCode::MaxRequests
        | ReasonCode::MaxConnections
        | ReasonCode::ConcurrencyLimit => "UO",
        ReasonCode::RateLimited => "RL",
        ReasonCode::UpstreamClosed
        | ReasonCode::StreamClosed
        | ReasonCode::TimedOut
        | ReasonCode::InstanceGone => "UC",
        ReasonCode::StreamReset | ReasonCode::TcpReset => "UR",
        ReasonCode::Cancelled | ReasonCode::NoResponse => "DC",
        ReasonCode::UpstreamInvalid => "UPE",
        ReasonCode::BadRequest | ReasonCode::HeadTooLarge => "DPE",
        _ => NO_FLAGS,
    }
}

fn request_series(
    pairs: &[PairCounts],
    local: &ObservingWorkload,
) -> BTreeMap<SeriesLabels, IstioHistograms> {
    let mut series = BTreeMap::<_, IstioHistograms>::new();
    for pair in pairs {
        for counts in &pair.outcomes {
            let (Some(more), outcome) = (&counts.istio, &counts.outcome) else { continue };
            let mut labels = labels(&pair.key, local);
            let no_code = if outcome.is_overflow { OTHER } else { "0" };
            labels.extend([
                ("response_code", text_or(outcome.status, no_code)),
                ("grpc_response_status", text_or(outcome.grpc_status, "")),
                ("response_flags", response_flags(outcome).to_owned()),
            ]);
            let total = series.entry(labels).or_default();
            total.duration.add(&more.duration);
            total.request_bytes.add(&more.request_bytes);
            total.response_bytes.add(&more.response_bytes);
        }
    }
    series
}

fn encode_requests(
    encoder: &mut DescriptorEncoder<'_>,
    series: &BTreeMap<SeriesLabels, IstioHistograms>,
) -> fmt::Result {
    let all = || series.iter().map(|(labels, of)| (labels.as_slice(), of));
    let counts = all().map(|(labels, of)| (labels, of.duration.count()));
    encode_values(encoder, ("istio_requests", "HTTP and gRPC requests."), Counter, counts)?;
    let heading = ("istio_request_duration_milliseconds", "Duration of requests.");
    let durations = all().map(|(labels, of)| (labels, &of.duration));
    encode_histograms(encoder, heading, &ISTIO_MILLISECONDS, durations)?;
    let heading = ("istio_request_bytes", "Size of request bodies.");
    let sizes = all().map(|(labels, of)| (labels, &of.request_bytes));
    encode_histograms(encoder, heading, &ISTIO_BYTES, sizes)?;
    let heading = ("istio_response_bytes", "Size of response bodies.");
    let sizes = all().map(|(labels, of)| (labels, &of.response_bytes));
    encode_histograms(encoder, heading, &ISTIO_BYTES, sizes)
}

/// The values of each series, in the order of the headings in [`encode_connections`].
fn connection_series(
    pairs: &[PairCounts],
    local: &ObservingWorkload,
) -> BTreeMap<SeriesLabels, [u64; 4]> {
    let mut series = BTreeMap::<_, [u64; 4]>::new();
    for pair in pairs.iter().filter(|pair| pair.key.protocol == "tcp") {
        for counts in &pair.outcomes {
            let mut labels = labels(&pair.key, local);
            labels.push(("response_flags", response_flags(&counts.outcome).to_owned()));
            let mut more = [counts.count, counts.count, 0, 0];
            if counts.outcome.failure.is_none() {
                let [received, sent] = pair.live.bytes();
                let closed = counts.count.saturating_sub(pair.open_connections());
                more = [counts.count, closed, received, sent];
            }
            let totals = series.entry(labels).or_default();
            totals.iter_mut().zip(more).for_each(|(total, more)| *total += more);
        }
    }
    series
}

fn encode_connections(
    encoder: &mut DescriptorEncoder<'_>,
    series: &BTreeMap<SeriesLabels, [u64; 4]>,
) -> fmt::Result {
    let headings = [
        ("istio_tcp_connections_opened", "Opened TCP connections."),
        ("istio_tcp_connections_closed", "Closed TCP connections."),
        ("istio_tcp_received_bytes", "Bytes from the source to the destination."),
        ("istio_tcp_sent_bytes", "Bytes from the destination to the source."),
    ];
    for (at, heading) in headings.into_iter().enumerate() {
        let values = series.iter().map(|(labels, values)| (labels.as_slice(), values[at]));
        encode_values(encoder, heading, Counter, values)?;
    }
    Ok(())
}
