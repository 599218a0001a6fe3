//! The trace of a request or connection: its IDs, the sampling decision, and what is passed on.
//!
//! The client's sidecar sends the trace ID in the stream header, so both access log lines share it
//! without a change to the request. If it records spans, it adds the ID of its span. Only a sidecar
//! that records spans changes HTTP headers, and only those of sampled requests.

mod propagation;
mod tracer;

pub(crate) use tracer::Tracer;

use causeway_otlp::{Sampler, SpanId, TraceContext, TraceId};
use causeway_wire::data::StreamHeader;
use http::HeaderMap;
use propagation::{ReceivedTrace, TraceHeaderSet};

/// The place of one sidecar's record in a trace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordTrace {
    pub(crate) id: TraceId,
    /// The span of the caller or of its sidecar.
    pub(crate) parent: Option<SpanId>,
    /// This sidecar's span, if it records spans and this is an HTTP request.
    pub(crate) span: Option<SpanId>,
    /// Whether head sampling chose the trace.
    pub(crate) is_sampled: bool,
    /// Whether the caller marked the ID as random.
    pub(crate) is_random: bool,
    /// The trace headers that the request came with.
    headers: TraceHeaderSet,
    /// Whether the ID came from the client's sidecar.
    is_from_peer: bool,
}

impl RecordTrace {
    /// Starts a new trace.
    pub(crate) fn new() -> Self {
        Self {
            id: TraceId::random(),
            parent: None,
            span: None,
            is_sampled: false,
            is_random: false,
            headers: TraceHeaderSet::default(),
            is_from_peer: false,
        }
    }

    /// Continues the trace in a peer's stream `header`. Older releases send none.
    pub(crate) fn read_stream_header(&mut self, header: &StreamHeader) {
        let Some((id, span)) = header.trace.filter(|(id, _)| *id != [0; 16]) else { return };
        self.id = TraceId(u128::from_be_bytes(id));
        self.is_from_peer = true;
        self.parent = Some(SpanId(u64::from_be_bytes(span))).filter(|span| span.0 != 0);
    }

    /// The value for the stream header. The span ID is zero if this sidecar records no span.
    pub(crate) fn for_stream_header(&self) -> ([u8; 16], [u8; 8]) {
        (self.id.0.to_be_bytes(), self.span.map_or(0, |span| span.0).to_be_bytes())
    }

    /// Continues the trace in a request's `headers`. Starts a span if there is a `sampler`.
    pub(crate) fn read_headers(&mut self, headers: &HeaderMap, sampler: Option<Sampler>) {
        if self.is_from_peer && sampler.is_none() {
            return;
        }
        let ReceivedTrace { context, sampled, present } = propagation::extract(headers);
        // a client's sidecar with a span has made the decision, and sends headers if it is yes
        let is_undecided = self.parent.is_none();
        if let Some(context) =
            context.filter(|found| !self.is_from_peer || found.trace_id == self.id)
        {
            self.id = context.trace_id;
            self.is_random = context.is_random;
            self.parent.get_or_insert(context.span_id);
        }
        let Some(sampler) = sampler else { return };
        self.is_sampled = sampled.unwrap_or_else(|| is_undecided && sampler.samples(self.id));
        self.span = Some(SpanId::random());
        self.headers = present;
    }

    /// Makes this sidecar's span the parent in `headers`, if it is sampled. Applications would obey
    /// a decision not to sample, or else refer to a parent that is not exported.
    pub(crate) fn write_headers(&self, headers: &mut HeaderMap) {
        if !self.is_sampled {
            return;
        }
        let Some(span_id) = self.span else { return };
        let trace_id = self.id;
        let is_random = self.is_random;
        let context = TraceContext { trace_id, span_id, sampled: Some(true), is_random };
        propagation::inject(headers, self.headers, &context, self.parent);
    }
}

#[cfg(test)]
mod tests;
