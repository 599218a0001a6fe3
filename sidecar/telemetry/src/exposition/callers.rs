//! The `causeway_sidecar_service_*` metrics.

use super::labels::{direction, text_or};
use super::{encode_histograms, encode_values};
use crate::histogram::{CONNECT_SECONDS, DURATION_SECONDS};
use crate::pair_slots::LabeledPair;
use crate::pairs::OTHER;
use crate::tables::SharedTables;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Counter;
use std::fmt;

/// Encodes either the requests or the connections.
#[derive(Debug)]
pub(crate) struct CallerCollector {
    pub(crate) tables: SharedTables,
    pub(crate) has_requests: bool,
}

impl Collector for CallerCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let entries = self.tables.lock().pairs.caller_snapshot(self.has_requests);
        let encoder = &mut encoder;
        let labels: Vec<_> = entries.iter().map(|entry| labels(&entry.key)).collect();
        let all = || labels.iter().map(|labels| labels.as_slice()).zip(&entries);
        let (name, what) = if self.has_requests {
            ("begun", "HTTP requests")
        } else {
            ("connections", "Connections")
        };
        let by = "by source and destination service";

        let begun = all().map(|(labels, entry)| (labels, entry.begun));
        encode_values(encoder, (name, &format!("{what} {by}.")), Counter, begun)?;
        let help = format!("Bytes sent to the mesh {by}.");
        let bytes = all().map(|(labels, entry)| (labels, entry.traffic.to_mesh.get()));
        encode_values(encoder, ("to_mesh_bytes", &help), Counter, bytes)?;
        let help = format!("Bytes received from the mesh {by}.");
        let bytes = all().map(|(labels, entry)| (labels, entry.traffic.from_mesh.get()));
        encode_values(encoder, ("from_mesh_bytes", &help), Counter, bytes)?;
        let help = format!("{what}: duration {by}.");
        let times = all().map(|(labels, entry)| (labels, &entry.duration));
        encode_histograms(encoder, ("duration_seconds", &help), &DURATION_SECONDS, times)?;
        let help = format!("{what}: time until an endpoint accepted, {by}.");
        let times = all().map(|(labels, entry)| (labels, &entry.connect_time));
        encode_histograms(encoder, ("connect_seconds", &help), &CONNECT_SECONDS, times)?;
        let ends = all().flat_map(|(labels, entry)| {
            entry
                .outcomes
                .iter()
                .map(move |(why, count)| ((labels, [("reason", why.as_str())]), *count))
        });
        encode_values(encoder, ("outcomes", &format!("{what} {by} and outcome.")), Counter, ends)
    }
}

fn labels(key: &LabeledPair) -> [(&'static str, String); 3] {
    [
        direction(key.side),
        ("source", text_or(key.peer.as_ref(), OTHER)),
        ("destination", text_or(key.service.as_ref(), OTHER)),
    ]
}
