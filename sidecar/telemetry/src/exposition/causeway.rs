//! The `causeway_traffic_*` metrics.

use super::labels::{PartyLabels, direction, missing, text_or};
use super::{SeriesLabels, encode_histograms, encode_values};
use crate::histogram::RESPONSE_SECONDS;
use crate::pair_slots::LabeledPair;
use crate::pairs::{OTHER, PairCounts, TrafficOutcome};
use crate::tables::{ObservingWorkload, SharedTables};
use crate::transfers::TransferTable;
use crate::waiting;
use crate::wire_transfers::{WireTransferTable, namespace_of};
use causeway_model::{Label, Locality, ReasonCode};
use causeway_wire::telemetry::{FailureReason, LocalityBoundary, ObservedBy};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use std::time::Instant;

#[derive(Debug)]
pub(crate) struct TrafficCollector(pub(crate) SharedTables);

/// A pair with its labels.
type PairSeries<'a> = (SeriesLabels, &'a PairCounts);

impl Collector for TrafficCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_limits(&mut encoder)?;
        let (local, pairs, transfers, wire) = {
            let tables = self.0.lock();
            (
                tables.local.clone(),
                tables.pairs.snapshot(),
                tables.transfers.clone(),
                tables.wire.clone(),
            )
        };
        let Some(local) = local else { return Ok(()) };
        let series: Vec<_> = pairs.iter().map(|pair| (labels(&pair.key, &local), pair)).collect();
        encode_requests(&mut encoder, &series)?;
        encode_waiting(&mut encoder, &series)?;
        encode_connections(&mut encoder, &series)?;
        encode_totals(&mut encoder, &series)?;
        encode_spills(&mut encoder, &series)?;
        encode_wire_bytes(&mut encoder, &local, &wire)?;
        encode_transfers(&mut encoder, &local.locality, &transfers)
    }
}

impl TrafficCollector {
    fn encode_limits(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let (pairs, overflowed, unreported) = {
            let tables = self.0.lock();
            let unreported = tables.rows.skipped + tables.discarded;
            (tables.pairs.labeled_pairs(), tables.pairs.overflowed(), unreported)
        };
        let help = "Pairs of source and destination with their own labels.";
        let pairs = ConstGauge::new(i64::try_from(pairs).unwrap_or(i64::MAX));
        pairs.encode(encoder.encode_descriptor("pairs", help, None, Gauge)?)?;
        for (name, help, count) in [
            ("overflow", "Records counted as other because of the limit on pairs.", overflowed),
            ("unreported", "Records that are missing from the gateways' statistics.", unreported),
        ] {
            ConstCounter::new(count)
                .encode(encoder.encode_descriptor(name, help, None, Counter)?)?;
        }
        Ok(())
    }
}

fn labels(pair: &LabeledPair, local: &ObservingWorkload) -> SeriesLabels {
    let [source, destination] = PartyLabels::of_pair(pair, local);
    vec![
        direction(pair.side),
        ("protocol", pair.protocol.to_owned()),
        ("source_identity", source.identity),
        ("source_workload", source.workload),
        ("source_namespace", source.namespace),
        ("source_cluster", source.cluster),
        ("source_region", source.region),
        ("source_zone", source.zone),
        ("destination_service", text_or(pair.service.as_ref(), missing(pair))),
        ("destination_identity", destination.identity),
        ("destination_workload", destination.workload),
        ("destination_namespace", destination.namespace),
        ("destination_cluster", destination.cluster),
        ("destination_region", destination.region),
        ("destination_zone", destination.zone),
        ("source_owner", source.owner),
        ("source_version", source.version),
        ("destination_owner", destination.owner),
        ("destination_version", destination.version),
    ]
}

fn failure_labels(failure: Option<FailureReason>) -> [(&'static str, String); 2] {
    let party = failure.map(|failure| match failure {
        FailureReason::Mesh(ReasonCode::Other) => OTHER,
        _ => failure.party().as_str(),
    });
    [("failure", text_or(failure, "")), ("party", text_or(party, ""))]
}

fn status_labels(outcome: &TrafficOutcome) -> [(&'static str, String); 5] {
    let [failure, party] = failure_labels(outcome.failure);
    let [no_class, no_code] = if outcome.is_overflow { [OTHER, OTHER] } else { ["none", ""] };
    let class = outcome.status.map(|status| format!("{}xx", status / 100));
    [
        ("status_class", text_or(class, no_class)),
        ("status_code", text_or(outcome.status, no_code)),
        ("grpc_status", text_or(outcome.grpc_status, "")),
        failure,
        party,
    ]
}

fn encode_requests(encoder: &mut DescriptorEncoder<'_>, all: &[PairSeries<'_>]) -> fmt::Result {
    let pairs = || all.iter().filter(|(_, pair)| pair.key.has_requests());
    let requests = pairs().flat_map(|(labels, pair)| {
        pair.outcomes.iter().map(|of| ((labels.as_slice(), status_labels(&of.outcome)), of.count))
    });
    encode_values(encoder, ("requests", "Finished HTTP and gRPC requests."), Counter, requests)?;
    let shed = pairs().map(|(labels, pair)| (labels.as_slice(), pair.shed));
    let heading = ("shed_requests", "Requests that got 429 or RESOURCE_EXHAUSTED.");
    encode_values(encoder, heading, Counter, shed)?;
    let times = pairs().map(|(labels, pair)| (labels.as_slice(), &pair.response_time));
    let heading = ("response_seconds", "Time until the response head of a request.");
    encode_histograms(encoder, heading, &RESPONSE_SECONDS, times)
}

fn encode_waiting(encoder: &mut DescriptorEncoder<'_>, all: &[PairSeries<'_>]) -> fmt::Result {
    let pairs = all.iter().filter(|(_, pair)| pair.key.has_requests());
    let now = Instant::now();
    let pairs: Vec<_> = pairs
        .map(|(labels, pair)| (labels.as_slice(), waiting::summarize(&pair.live, now)))
        .collect();
    let counts = pairs.iter().map(|(labels, waiting)| (*labels, waiting.count.into()));
    let heading = ("waiting_requests", "Requests that are waiting for their response.");
    encode_values(encoder, heading, Gauge, counts)?;
    let ages = pairs.iter().map(|(labels, waiting)| (*labels, (waiting.oldest_ms / 1000).into()));
    encode_values(encoder, ("oldest_waiting_seconds", "Age of the oldest of them."), Gauge, ages)
}

fn encode_connections(encoder: &mut DescriptorEncoder<'_>, all: &[PairSeries<'_>]) -> fmt::Result {
    let pairs = || all.iter().filter(|(_, pair)| !pair.key.has_requests());
    let connections = pairs().flat_map(|(labels, pair)| {
        pair.outcomes
            .iter()
            .map(|of| ((labels.as_slice(), failure_labels(of.outcome.failure)), of.count))
    });
    let heading = ("connections", "Accepted and refused TCP connections and UDP flows.");
    encode_values(encoder, heading, Counter, connections)?;
    let broken = pairs().flat_map(|(labels, pair)| {
        let counts = pair.broken.iter();
        counts.map(|(failure, count)| ((labels.as_slice(), failure_labels(Some(*failure))), *count))
    });
    let heading = ("broken_connections", "Accepted TCP connections that failed later.");
    encode_values(encoder, heading, Counter, broken)?;
    let open = pairs().map(|(labels, pair)| (labels.as_slice(), pair.open_connections()));
    encode_values(encoder, ("open_connections", "Open TCP connections and UDP flows."), Gauge, open)
}

fn encode_totals(encoder: &mut DescriptorEncoder<'_>, all: &[PairSeries<'_>]) -> fmt::Result {
    let clients = all.iter().filter(|(_, pair)| pair.key.side == ObservedBy::Client);
    let retries = clients.map(|(labels, pair)| (labels.as_slice(), pair.retries));
    encode_values(encoder, ("retries", "Attempts after the first."), Counter, retries)?;
    let headings = [
        ("request_bytes", "Application bytes from the source to the destination."),
        ("response_bytes", "Application bytes from the destination to the source."),
    ];
    for (at, heading) in headings.into_iter().enumerate() {
        let bytes = all.iter().map(|(labels, pair)| (labels.as_slice(), pair.live.bytes()[at]));
        encode_values(encoder, heading, Counter, bytes)?;
    }
    Ok(())
}

fn encode_spills(encoder: &mut DescriptorEncoder<'_>, all: &[PairSeries<'_>]) -> fmt::Result {
    let spills = all.iter().flat_map(|(labels, pair)| {
        pair.spills.entries().iter().map(|(spill, calls)| {
            let why = [("boundary", spill.boundary.as_str()), ("reason", spill.reason.as_str())];
            ((labels.as_slice(), why), *calls)
        })
    });
    let heading = ("spilled_calls", "Requests and connections that left their zone or region.");
    encode_values(encoder, heading, Counter, spills)
}

fn encode_wire_bytes(
    encoder: &mut DescriptorEncoder<'_>,
    local: &ObservingWorkload,
    wire: &WireTransferTable,
) -> fmt::Result {
    let here = &local.locality;
    let own = namespace_of(&local.identity);
    let mut series = Vec::new();
    for (peers, totals) in wire.outbound() {
        let there = &peers.locality;
        let Some(boundary) = LocalityBoundary::between(here, there) else { continue };
        let labels = [
            ("boundary", boundary.as_str()),
            ("source_namespace", own.as_ref().map_or("", Label::as_str)),
            ("destination_namespace", peers.namespace.as_ref().map_or("", Label::as_str)),
        ];
        series.push(((labels, transfer_labels(here, there)), totals.sent));
        series.push(((labels, transfer_labels(there, here)), totals.received));
    }
    let heading = ("wire_bytes", "Bytes of IP packets between zones and regions.");
    encode_values(encoder, heading, Counter, series)
}

fn encode_transfers(
    encoder: &mut DescriptorEncoder<'_>,
    here: &Locality,
    transfers: &TransferTable,
) -> fmt::Result {
    let headings = [
        ("cross_zone_bytes", "Application bytes between zones of one region."),
        ("cross_region_bytes", "Application bytes between regions."),
    ];
    for (distance, heading) in (1..).zip(headings) {
        let totals = transfers.totals().filter(|(there, _)| here.distance(there) == distance);
        let series = totals.flat_map(|(there, [sent, received])| {
            [(transfer_labels(here, there), sent), (transfer_labels(there, here), received)]
        });
        encode_values(encoder, heading, Counter, series)?;
    }
    Ok(())
}

fn transfer_labels<'a>(from: &'a Locality, to: &'a Locality) -> [(&'static str, &'a str); 4] {
    [
        ("from_region", &from.region),
        ("from_zone", &from.zone),
        ("to_region", &to.region),
        ("to_zone", &to.zone),
    ]
}
