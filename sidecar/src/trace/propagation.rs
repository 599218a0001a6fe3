//! Reads and writes the HTTP headers of W3C Trace Context and B3.

use causeway_otlp::{SpanId, TraceContext, b3_sampled};
use http::{HeaderMap, HeaderName, HeaderValue};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
const B3: HeaderName = HeaderName::from_static("b3");
const B3_TRACE: HeaderName = HeaderName::from_static("x-b3-traceid");
const B3_SPAN: HeaderName = HeaderName::from_static("x-b3-spanid");
const B3_PARENT: HeaderName = HeaderName::from_static("x-b3-parentspanid");
const B3_SAMPLED: HeaderName = HeaderName::from_static("x-b3-sampled");
const B3_FLAGS: HeaderName = HeaderName::from_static("x-b3-flags");
/// A request with more headers is left unchanged, so that it stays within the limit of 256.
const MAX_HEADERS: usize = 250;

/// The formats in which a request has trace headers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TraceHeaderSet {
    w3c: bool,
    /// `tracestate` belongs to a valid `traceparent`, or is absent.
    is_state_valid: bool,
    b3_single: bool,
    /// The decision in `b3` is `d`, which forces sampling.
    is_single_debug: bool,
    b3_multi: bool,
    /// `x-b3-traceid` is the trace's ID, perhaps in the 64-bit form, which must be kept.
    is_multi_id_used: bool,
}

/// What the headers of a request say about its trace.
#[derive(Debug, Default)]
pub(super) struct ReceivedTrace {
    pub(super) context: Option<TraceContext>,
    /// The caller's sampling decision. B3 can have one without a context.
    pub(super) sampled: Option<bool>,
    pub(super) present: TraceHeaderSet,
}

/// Reads the first valid context of `traceparent`, `b3` and `x-b3-*`.
pub(super) fn extract(headers: &HeaderMap) -> ReceivedTrace {
    // one pass over the names is cheaper than hashing each of the wanted ones
    let [mut w3c, mut state, mut single, mut trace, mut span, mut sampled] = [None; 6];
    for (name, value) in headers {
        let slot = match name.as_str() {
            "traceparent" => &mut w3c,
            "tracestate" => &mut state,
            "b3" => &mut single,
            "x-b3-traceid" => &mut trace,
            "x-b3-spanid" => &mut span,
            "x-b3-sampled" => &mut sampled,
            // the debug flag implies sampling
            "x-b3-flags" if value == "1" => &mut sampled,
            _ => continue,
        };
        slot.get_or_insert(value.as_bytes());
    }
    let from_w3c = w3c.and_then(TraceContext::from_traceparent);
    let multi =
        trace.zip(span).and_then(|(id, span)| TraceContext::from_b3_multi(id, span, sampled));
    let context = from_w3c.or_else(|| single.and_then(TraceContext::from_b3)).or(multi);
    let decided = || single.and_then(b3_sampled).or_else(|| sampled.and_then(b3_sampled));
    let present = TraceHeaderSet {
        w3c: w3c.is_some(),
        is_state_valid: from_w3c.is_some() || state.is_none(),
        b3_single: single.is_some(),
        is_single_debug: single
            .is_some_and(|value| value.split(|byte| *byte == b'-').any(|field| field == b"d")),
        b3_multi: trace.or(span).or(sampled).is_some(),
        is_multi_id_used: multi.zip(context).is_some_and(|(a, b)| a.trace_id == b.trace_id),
    };
    let sampled = context.and_then(|context| context.sampled).or_else(decided);
    ReceivedTrace { context, sampled, present }
}

/// Writes a sampled `context` in the formats that are `present`, or else as `traceparent`. `parent`
/// is the parent of the context's span.
pub(super) fn inject(
    headers: &mut HeaderMap,
    present: TraceHeaderSet,
    context: &TraceContext,
    parent: Option<SpanId>,
) {
    if headers.len() > MAX_HEADERS {
        return;
    }
    if present.w3c || !(present.b3_single || present.b3_multi) {
        set(headers, TRACEPARENT, &context.traceparent());
        if !present.is_state_valid {
            // W3C Trace Context, section 4.3
            headers.remove(TRACESTATE);
        }
    }
    if present.b3_single {
        let mut value = context.b3();
        if present.is_single_debug {
            value[value.len() - 1] = b'd';
        }
        set(headers, B3, &value);
    }
    if present.b3_multi {
        if !present.is_multi_id_used {
            set(headers, B3_TRACE, &context.trace_id.hex());
        }
        set(headers, B3_SPAN, &context.span_id.hex());
        match parent {
            Some(parent) => set(headers, B3_PARENT, &parent.hex()),
            None => drop(headers.remove(B3_PARENT)),
        }
        if headers.get(B3_FLAGS).is_none_or(|flags| flags != "1") {
            set(headers, B3_SAMPLED, b"1");
        }
    }
}

fn set(headers: &mut HeaderMap, name: HeaderName, value: &[u8]) {
    if let Ok(value) = HeaderValue::from_bytes(value) {
        headers.insert(name, value);
    }
}
