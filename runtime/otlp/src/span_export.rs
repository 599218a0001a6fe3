//! Sends batches of spans with `opentelemetry-otlp`, which retries temporary failures.

use crate::client::{CollectorClient, EXPORT_TIMEOUT};
use crate::error::OtlpError;
use crate::span_queue::FinishedSpan;
use futures_util::FutureExt;
use opentelemetry::trace::{SpanContext, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use prometheus_client::metrics::counter::Counter;
use std::collections::BTreeMap;

/// Exports spans to one collector.
pub(crate) struct SpanExport {
    exporter: SpanExporter,
    resource: Vec<KeyValue>,
    pub(crate) exported: Counter,
    pub(crate) failed: Counter,
}

impl SpanExport {
    pub(crate) fn new(
        client: CollectorClient,
        endpoint: &str,
        resource: Vec<KeyValue>,
    ) -> Result<Self, OtlpError> {
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(client)
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(format!("{endpoint}/v1/traces"))
            .with_timeout(EXPORT_TIMEOUT)
            .build()
            .map_err(|error| OtlpError::Start(error.to_string()))?;
        Ok(Self { exporter, resource, exported: Counter::default(), failed: Counter::default() })
    }

    /// Sends one request for each service in `batch`. Blocks.
    pub(crate) fn export(&mut self, batch: Vec<FinishedSpan>) {
        let mut by_service: BTreeMap<Option<String>, Vec<SpanData>> = BTreeMap::new();
        for mut span in batch {
            by_service.entry(span.service.take()).or_default().push(span_data(span));
        }
        for (service, spans) in by_service {
            let name = service.map(|name| KeyValue::new("service.name", name));
            let attributes = self.resource.iter().cloned().chain(name);
            let resource = Resource::builder_empty().with_attributes(attributes).build();
            self.exporter.set_resource(&resource);
            let count = spans.len() as u64;
            // outside a runtime, the client and the delays between retries block
            match self.exporter.export(spans).now_or_never() {
                Some(Ok(())) => self.exported.inc_by(count),
                _ => self.failed.inc_by(count),
            };
        }
    }
}

fn span_data(span: FinishedSpan) -> SpanData {
    SpanData {
        span_context: SpanContext::new(
            span.trace_id.0.into(),
            span.span_id.0.into(),
            TraceFlags::SAMPLED,
            false,
            TraceState::NONE,
        ),
        parent_span_id: span.parent.map_or(0, |parent| parent.0).into(),
        parent_span_is_remote: span.parent.is_some(),
        span_kind: span.kind,
        name: span.name.into(),
        start_time: span.start,
        end_time: span.start.checked_add(span.duration).unwrap_or(span.start),
        attributes: span.attributes,
        dropped_attributes_count: 0,
        events: Default::default(),
        links: Default::default(),
        status: span.error.map_or(Status::Unset, Status::error),
        instrumentation_scope: InstrumentationScope::builder("causeway").build(),
    }
}
