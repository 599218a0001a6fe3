//! Encodes batches of spans, sends them, and counts what becomes of them.

use crate::client::CollectorClient;
use crate::context::{RANDOM, SAMPLED};
use crate::conversion;
use crate::span_queue::FinishedSpan;
use opentelemetry::KeyValue;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, SpanFlags, Status};
use prometheus_client::metrics::counter::Counter;
use prost::Message;
use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

/// How often a batch is sent again after temporary failures.
const RETRIES: u32 = 3;

/// Exports spans to one collector.
pub(crate) struct SpanExport {
    pub(crate) client: CollectorClient,
    resource: Vec<KeyValue>,
    pub(crate) exported: Counter,
    pub(crate) rejected: Counter,
    pub(crate) failed: Counter,
}

impl SpanExport {
    pub(crate) fn new(client: CollectorClient, resource: Vec<KeyValue>) -> Self {
        let (exported, rejected, failed) = Default::default();
        Self { client, resource, exported, rejected, failed }
    }

    /// Sends `batch`, unless it is empty. Blocks.
    pub(crate) fn export(&mut self, batch: Vec<FinishedSpan>) {
        if batch.is_empty() {
            return;
        }
        let count = batch.len() as u64;
        let message = self.encode(batch);
        match self.client.export(message, RETRIES) {
            Ok(rejected) => {
                self.rejected.inc_by(rejected.min(count));
                self.exported.inc_by(count.saturating_sub(rejected))
            }
            Err(_) => self.failed.inc_by(count),
        };
    }

    fn encode(&self, batch: Vec<FinishedSpan>) -> Vec<u8> {
        let mut by_service: BTreeMap<Option<String>, Vec<Span>> = BTreeMap::new();
        for mut span in batch {
            by_service.entry(span.service.take()).or_default().push(convert(span));
        }
        let groups = by_service.into_iter().map(|(service, spans)| self.group(service, spans));
        ExportTraceServiceRequest { resource_spans: groups.collect() }.encode_to_vec()
    }

    fn group(&self, service: Option<String>, spans: Vec<Span>) -> ResourceSpans {
        let mut resource = self.resource.clone();
        if let Some(name) = service {
            resource.retain(|pair| pair.key.as_str() != "service.name");
            resource.push(KeyValue::new("service.name", name));
        }
        let scope = Some(conversion::scope());
        ResourceSpans {
            resource: Some(conversion::resource(&resource)),
            scope_spans: vec![ScopeSpans { scope, spans, ..ScopeSpans::default() }],
            ..ResourceSpans::default()
        }
    }
}

fn convert(span: FinishedSpan) -> Span {
    let start = span.start.duration_since(UNIX_EPOCH).unwrap_or_default();
    let random = if span.is_random { RANDOM } else { 0 };
    let remote_parent = span.parent.map_or(0, |_| SpanFlags::ContextIsRemoteMask as u32);
    let attribute = |pair: KeyValue| conversion::attribute(pair.key.as_str(), pair.value);
    let error = span.error.map(|message| Status { message, code: StatusCode::Error.into() });
    Span {
        trace_id: span.trace_id.0.to_be_bytes().into(),
        span_id: span.span_id.0.to_be_bytes().into(),
        parent_span_id: span.parent.map_or_else(Vec::new, |parent| parent.0.to_be_bytes().into()),
        flags: SAMPLED | random | SpanFlags::ContextHasIsRemoteMask as u32 | remote_parent,
        name: span.name,
        kind: SpanKind::from(span.kind).into(),
        start_time_unix_nano: conversion::nanos(start),
        end_time_unix_nano: conversion::nanos(start.saturating_add(span.duration)),
        attributes: span.attributes.into_iter().map(attribute).collect(),
        status: Some(error.unwrap_or_default()),
        ..Span::default()
    }
}
