//! The bounded queue between the threads that finish spans and the exporter's thread.

use crate::context::{SpanId, TraceId};
use opentelemetry::KeyValue;
use opentelemetry::trace::SpanKind;
use parking_lot::{Condvar, Mutex};
use prometheus_client::metrics::counter::Counter;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Maximum number of queued spans: about 1.5 MiB with 20 attributes each.
pub const MAX_QUEUED_SPANS: usize = 1024;
/// Maximum number of spans in a request. This many wake the exporter early.
const BATCH_SPANS: usize = 128;

/// A span to export.
#[derive(Clone, Debug)]
pub struct FinishedSpan {
    /// The trace that it belongs to.
    pub trace_id: TraceId,
    /// Whether the trace has the W3C random flag.
    pub is_random: bool,
    /// Its own id.
    pub span_id: SpanId,
    /// The span of the process that sent the request.
    pub parent: Option<SpanId>,
    /// The operation.
    pub name: String,
    /// The side of the request.
    pub kind: SpanKind,
    /// When it started.
    pub start: SystemTime,
    /// How long it took.
    pub duration: Duration,
    /// Why it failed.
    pub error: Option<String>,
    /// Its attributes.
    pub attributes: Vec<KeyValue>,
    /// Replaces the `service.name` of the process.
    pub service: Option<String>,
}

/// A handle to the queue.
#[derive(Clone, Debug, Default)]
pub struct SpanSender {
    shared: Arc<SharedSpanQueue>,
}

#[derive(Debug, Default)]
struct SharedSpanQueue {
    /// Never held during I/O.
    queue: Mutex<QueuedSpans>,
    wake: Condvar,
    dropped: Counter,
}

#[derive(Debug, Default)]
struct QueuedSpans {
    spans: VecDeque<FinishedSpan>,
    closed: bool,
}

impl SpanSender {
    /// Queues a span. Drops and counts it if the queue is full or the exporter has stopped.
    pub fn send(&self, span: FinishedSpan) {
        let mut queue = self.shared.queue.lock();
        if queue.closed || queue.spans.len() >= MAX_QUEUED_SPANS {
            self.shared.dropped.inc();
            return;
        }
        queue.spans.push_back(span);
        if queue.spans.len() == BATCH_SPANS {
            self.shared.wake.notify_one();
        }
    }

    /// Waits up to `delay` for a full batch, then takes what there is. `None` once the queue is
    /// closed and empty.
    pub(crate) fn next_batch(&self, delay: Duration) -> Option<Vec<FinishedSpan>> {
        let waits = |queue: &mut QueuedSpans| !queue.closed && queue.spans.len() < BATCH_SPANS;
        let mut queue = self.shared.queue.lock();
        self.shared.wake.wait_while_for(&mut queue, waits, delay);
        let count = queue.spans.len().min(BATCH_SPANS);
        (count > 0 || !queue.closed).then(|| queue.spans.drain(..count).collect())
    }

    pub(crate) fn close(&self) {
        self.shared.queue.lock().closed = true;
        self.shared.wake.notify_one();
    }

    pub(crate) fn dropped(&self) -> Counter {
        self.shared.dropped.clone()
    }
}
