//! The thread that exports spans and metrics, so that a slow collector delays nothing else.

use crate::client::CollectorClient;
use crate::config::OtlpConfig;
use crate::context::TraceId;
use crate::destination::{ExportDestination, OtlpSignal};
use crate::error::OtlpError;
use crate::metrics_push::MetricsPush;
use crate::roots;
use crate::span_export::SpanExport;
use crate::span_queue::SpanSender;
use causeway_runtime::Metrics;
use opentelemetry::KeyValue;
use parking_lot::Mutex;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

/// How long a span waits for its batch to fill.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// A running exporter. Dropping it ends the thread after a last export, without waiting for it.
#[derive(Debug)]
pub struct OtlpExporter {
    spans: SpanSender,
    /// Disconnects when the thread ends.
    ended: Mutex<Receiver<()>>,
}

impl OtlpExporter {
    /// Starts exporting, if `config` has an endpoint. `resource` describes this process; a missing
    /// `service.version` or `service.instance.id` is added.
    ///
    /// # Errors
    /// The root certificates cannot be loaded, or the thread cannot be started.
    pub fn start(
        config: &OtlpConfig,
        resource: Vec<KeyValue>,
        metrics: &Metrics,
    ) -> Result<Option<Self>, OtlpError> {
        let Some(endpoint) = &config.endpoint else { return Ok(None) };
        let resource = with_defaults(resource);
        let tls = endpoint.starts_with("https:").then_some(config.ca_file.as_deref());
        let tls = tls.map(roots::tls_config).transpose()?;
        let client = |signal| {
            let environment = |name: &str| std::env::var(name).ok();
            let destination = ExportDestination::new(config, endpoint, signal, environment);
            CollectorClient::new(destination, tls.clone())
        };
        let push = MetricsPush::new(client(OtlpSignal::METRICS), &resource, metrics.clone());
        let export = SpanExport::new(client(OtlpSignal::TRACES), resource);
        let spans = SpanSender::default();
        metrics.sub("otlp", |registry| {
            let mut add = |name, help, counter| registry.register(name, help, counter);
            add("exported_spans", "Spans that the collector accepted", export.exported.clone());
            add("rejected_spans", "Spans that the collector rejected", export.rejected.clone());
            add(
                "rejected_points",
                "Data points that the collector rejected",
                push.rejected.clone(),
            );
            add("failed_spans", "Spans lost in failed requests", export.failed.clone());
            add("dropped_spans", "Spans dropped because the queue was full", spans.dropped());
            add("failed_pushes", "Pushes of the metrics that failed", push.failed.clone());
        });
        let (running, ended) = sync_channel(0);
        let queue = spans.clone();
        let interval = config.interval;
        let thread = std::thread::Builder::new().name("otlp".to_owned()).spawn(move || {
            run(&queue, export, push, interval);
            drop(running);
        });
        thread.map_err(|error| OtlpError::Start(error.to_string()))?;
        Ok(Some(Self { spans, ended: Mutex::new(ended) }))
    }

    /// A handle to queue spans with.
    pub fn spans(&self) -> SpanSender {
        self.spans.clone()
    }

    /// Exports the queued spans and the final metrics. Blocks for at most `timeout`.
    pub fn shutdown(&self, timeout: Duration) {
        self.spans.close();
        let _ = self.ended.lock().recv_timeout(timeout);
    }
}

impl Drop for OtlpExporter {
    fn drop(&mut self) {
        self.spans.close();
    }
}

fn run(queue: &SpanSender, mut export: SpanExport, mut push: MetricsPush, interval: Duration) {
    let mut pushed = Instant::now();
    while let Some(batch) = queue.next_batch(BATCH_DELAY) {
        export.client.close_if_idle();
        push.client.close_if_idle();
        export.export(batch);
        if !interval.is_zero() && pushed.elapsed() >= interval {
            pushed = Instant::now();
            push.push();
        }
    }
    if !interval.is_zero() {
        push.push();
    }
}

fn with_defaults(mut resource: Vec<KeyValue>) -> Vec<KeyValue> {
    for default in [
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        // without it, the series of replicas would overwrite each other
        KeyValue::new("service.instance.id", TraceId::random().to_string()),
    ] {
        if resource.iter().all(|given| given.key != default.key) {
            resource.push(default);
        }
    }
    resource
}
