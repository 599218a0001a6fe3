//! Pushes all metrics of the registry to the collector.
//!
//! A failed push is not repeated, because the next one has the cumulative values.

use crate::client::CollectorClient;
use crate::conversion::{self, PointTimes, SeriesReader};
use causeway_runtime::Metrics;
use opentelemetry::KeyValue;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::metrics::v1::{Metric, ResourceMetrics, ScopeMetrics};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prometheus_client::metrics::counter::Counter;
use prost::Message;

/// Maximum number of series in a request, which bounds its size and the memory to build it.
const BATCH_SERIES: usize = 64;

/// Pushes the metrics of this process to one collector.
pub(crate) struct MetricsPush {
    pub(crate) client: CollectorClient,
    resource: Resource,
    metrics: Metrics,
    start: u64,
    pub(crate) rejected: Counter,
    pub(crate) failed: Counter,
}

impl MetricsPush {
    pub(crate) fn new(client: CollectorClient, resource: &[KeyValue], metrics: Metrics) -> Self {
        Self {
            client,
            resource: conversion::resource(resource),
            metrics,
            start: unix_nanos(),
            rejected: Counter::default(),
            failed: Counter::default(),
        }
    }

    /// Sends the current values. Blocks, and gives up at the first failed request.
    pub(crate) fn push(&mut self) {
        for body in self.encode_all() {
            let Ok(rejected) = self.client.export(body, 0) else {
                self.failed.inc();
                return;
            };
            self.rejected.inc_by(rejected.min(BATCH_SERIES as u64));
        }
    }

    /// The bodies of all requests. They are a fraction of the text format, which repeats the labels
    /// of a histogram for each bucket.
    fn encode_all(&self) -> Vec<Vec<u8>> {
        let mut reader = SeriesReader::new(PointTimes { start: self.start, now: unix_nanos() });
        let mut bodies = Vec::new();
        let mut batch = Vec::new();
        self.metrics.for_each_text_line(|line| {
            batch.extend(reader.read(line));
            if batch.len() == BATCH_SERIES {
                bodies.push(self.encode(std::mem::take(&mut batch)));
            }
        });
        bodies.extend((!batch.is_empty()).then(|| self.encode(batch)));
        bodies
    }

    fn encode(&self, mut metrics: Vec<Metric>) -> Vec<u8> {
        conversion::merge(&mut metrics);
        let scope = Some(conversion::scope());
        let resource_metrics = vec![ResourceMetrics {
            resource: Some(self.resource.clone()),
            scope_metrics: vec![ScopeMetrics { scope, metrics, ..ScopeMetrics::default() }],
            ..ResourceMetrics::default()
        }];
        ExportMetricsServiceRequest { resource_metrics }.encode_to_vec()
    }
}

fn unix_nanos() -> u64 {
    conversion::nanos(causeway_runtime::clock::since_epoch())
}
