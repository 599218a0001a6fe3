//! An entry in the debug log: its span, and the lines for its request, response and end.
//!
//! The span has the trace ID, which both sidecars and their access log lines share.

use super::{AccessLogEntry, AttemptRole, HttpLogFields, grpc_status};
use crate::metrics::TrafficDirection;
use causeway_otlp::TraceId;
use causeway_runtime::log_span;
use causeway_runtime::logs::enter_span;
use causeway_telemetry::FailureReason;
use http::{HeaderMap, StatusCode};
use std::time::Duration;
use tracing::Span;

impl AccessLogEntry {
    /// Creates the span of this call. Take it after reading the stream header or the request, which
    /// set the trace ID. It has no parent, so that a line never has the IDs of two calls.
    pub(crate) fn log_span(&self) -> impl Fn() -> Span + Copy + Send + Sync + use<> {
        let direction = self.direction;
        // bytes need no padding in a future
        let id = self.trace.id.0.to_ne_bytes();
        move || {
            let trace_id = TraceId(u128::from_ne_bytes(id));
            match direction {
                TrafficDirection::Outbound => log_span!(parent: None, "outbound", %trace_id),
                TrafficDirection::Inbound => log_span!(parent: None, "inbound", %trace_id),
            }
        }
    }

    #[cold]
    pub(super) fn debug_request(&self) {
        let Some(http) = &self.http else { return };
        let _span = enter_span(&self.log_span());
        tracing::debug!(
            method = http.method.as_str(),
            path = http.path,
            version = ?http.version,
            service = self.service.as_ref().map(|(service, _)| display(service)),
            client = self.src_addr.map(display),
            "received a request"
        );
    }

    #[cold]
    pub(super) fn debug_response(&self, status: StatusCode, headers: &HeaderMap) {
        let Some(http) = &self.http else { return };
        // the head of a routed request's last attempt is recorded again when it is relayed
        if http.response_time > http.sent_after {
            return;
        }
        let _span = enter_span(&self.log_span());
        tracing::debug!(
            status = status.as_u16(),
            grpc_status = grpc_status(headers),
            "received the response head"
        );
    }

    #[cold]
    pub(super) fn debug_end(&self, failure: Option<FailureReason>, duration: Duration) {
        let _span = enter_span(&self.log_span());
        tracing::debug!(
            status = self.http.as_deref().and_then(HttpLogFields::status_code),
            reason = %self.reason,
            detail = (!self.detail.is_empty()).then_some(self.detail.as_str()),
            failure = failure.map(display),
            party = failure.map(|failure| display(failure.party().as_str())),
            role = (self.role != AttemptRole::Used).then_some(debug(self.role)),
            ?duration,
            "ended"
        );
    }
}
