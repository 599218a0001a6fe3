//! An entry as a span. Attribute names follow OpenTelemetry's HTTP conventions where they exist.

use super::{AccessLogEntry, AttemptRole};
use crate::metrics::TrafficDirection;
use crate::trace::Tracer;
use causeway_otlp::{FinishedSpan, KeyValue, SpanKind};
use causeway_telemetry::FailureReason;
use causeway_wire::telemetry::bounded_text;
use std::fmt::Display;
use std::time::{Duration, SystemTime};

/// Collects the attributes that have a value.
#[derive(Default)]
struct SpanAttributes(Vec<KeyValue>);

impl SpanAttributes {
    fn text(&mut self, key: &'static str, value: Option<impl Display>) {
        self.0.extend(value.map(|value| KeyValue::new(key, bounded_text(&value.to_string()))));
    }

    fn number(&mut self, key: &'static str, value: Option<impl TryInto<i64>>) {
        self.0.extend(value.and_then(|value| Some(KeyValue::new(key, value.try_into().ok()?))));
    }

    fn micros(&mut self, key: &'static str, value: Option<Duration>) {
        self.number(key, value.map(|time| time.as_micros()));
    }
}

impl AccessLogEntry {
    /// Exports the span of this entry, which ended after `duration`, if it is wanted.
    pub(super) fn export_span(&self, failure: Option<FailureReason>, duration: Duration) {
        let Some((span_id, tracer)) = self.trace.span.zip(self.metrics.tracer.get()) else {
            return;
        };
        if self.role != AttemptRole::Used {
            return;
        }
        let Some(http) = self.http.as_ref() else {
            return;
        };
        let latency = http.response_time.unwrap_or(duration);
        let now = self.started + duration;
        let Some(cause) = tracer.select(&self.trace, failure.is_some(), latency, now) else {
            return;
        };
        let mut attributes = SpanAttributes::default();
        attributes.text("causeway.export_cause", Some(cause));
        self.add_request(&mut attributes, failure);
        self.add_peer(&mut attributes, tracer);
        attributes.micros("causeway.time.before_send_us", http.sent_after);
        attributes.micros("causeway.time.upstream_us", self.upstream_time());
        let body_time = http.response_time.map(|head| duration.saturating_sub(head));
        attributes.micros("causeway.time.response_body_us", body_time);
        let service = if self.is_known_service() { self.service.as_ref() } else { None };
        let service = service.map(|(service, _)| service.to_string());
        let is_server = self.direction == TrafficDirection::Inbound;
        let name = format!("{} {}", http.method, service.as_deref().unwrap_or("unknown"));
        tracer.spans.send(FinishedSpan {
            trace_id: self.trace.id,
            is_random: self.trace.is_random,
            span_id,
            parent: self.trace.parent,
            name: bounded_text(&name),
            kind: if is_server { SpanKind::Server } else { SpanKind::Client },
            start: self.start_time(),
            duration,
            error: failure.map(|failure| match self.detail.is_empty() {
                true => failure.to_string(),
                false => bounded_text(&format!("{failure}: {}", self.detail)),
            }),
            attributes: attributes.0,
            service: if is_server { service } else { None },
        });
    }

    /// When it started, by the system clock.
    pub(super) fn start_time(&self) -> SystemTime {
        SystemTime::now().checked_sub(self.age()).unwrap_or(SystemTime::UNIX_EPOCH)
    }

    fn add_request(&self, attributes: &mut SpanAttributes, failure: Option<FailureReason>) {
        let Some(http) = &self.http else { return };
        let (request_bytes, response_bytes) = self.meter.bytes_to_server_and_client();
        attributes.text("http.request.method", Some(&http.method));
        attributes.text("url.path", Some(&http.path));
        attributes.text("server.address", self.service.as_ref().map(|(service, _)| service));
        attributes.number("server.port", self.service.as_ref().map(|(_, port)| *port));
        attributes.number("http.response.status_code", http.status_code());
        attributes.number("rpc.grpc.status_code", http.grpc_status);
        attributes.number("http.request.body.size", Some(request_bytes));
        attributes.number("http.response.body.size", Some(response_bytes));
        attributes.text("error.type", failure);
        attributes.text("causeway.failure_hop", failure.map(|failure| self.failure_hop(failure)));
        attributes.text("causeway.party", failure.map(|failure| failure.party().as_str()));
        attributes.text("causeway.route", self.rule.as_ref());
        attributes.number("causeway.attempts", Some(self.attempts).filter(|count| *count > 0));
    }

    fn add_peer(&self, attributes: &mut SpanAttributes, tracer: &Tracer) {
        let Some(peer) = self.peer() else { return };
        let identity = match self.direction {
            TrafficDirection::Outbound => self.dst_identity.as_ref(),
            TrafficDirection::Inbound => self.src.as_ref(),
        };
        let locality = self.peer_locality.as_deref();
        attributes.text("causeway.peer.identity", identity);
        let cluster = self.cluster_name(identity).map(|name| name.to_string());
        let domain = || Some(identity?.trust_domain().to_string());
        attributes.text("causeway.peer.cluster", cluster.or_else(domain));
        attributes.text("causeway.peer.endpoint", Some(peer.1));
        attributes.text("causeway.peer.region", locality.map(|locality| &locality.region));
        attributes.text("causeway.peer.zone", locality.map(|locality| &locality.zone));
        attributes.text("causeway.path", Some(tracer.path_to(peer)));
    }
}
