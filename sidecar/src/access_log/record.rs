//! An entry as the record that traffic metrics, reports and taps are made of.

use super::abandonment::EndedRequest;
use super::{AccessLogEntry, AttemptRole, LogEntryKind};
use crate::metrics::TrafficDirection;
use causeway_http::RefusingHop;
use causeway_model::{ClusterId, Protocol, ReasonCode, WorkloadId};
use causeway_telemetry::{
    FailureReason, MissingResponse, TrafficKind, TrafficParties, TrafficRecord,
};
use causeway_wire::telemetry::ObservedBy;
use std::time::Duration;

impl AccessLogEntry {
    /// Whether the service is in the registry. Other names come from the client and must not become
    /// label values.
    pub(super) fn is_known_service(&self) -> bool {
        match self.direction {
            TrafficDirection::Inbound => self.is_served,
            TrafficDirection::Outbound => {
                self.connect_time.is_some() || self.reason != ReasonCode::ServiceUnknown
            }
        }
    }

    /// The other sidecar.
    pub(super) fn peer(&self) -> Option<(ClusterId, WorkloadId)> {
        self.src_instance.or(self.dst)
    }

    pub(super) fn parties(&self) -> TrafficParties<'_> {
        let kind = match (self.role, self.kind) {
            (AttemptRole::Unused, _) => TrafficKind::UnusedAttempt,
            (_, LogEntryKind::Request) => TrafficKind::Request,
            _ => TrafficKind::Connection,
        };
        let protocol = match &self.http {
            Some(http) if http.is_grpc => Protocol::Grpc,
            Some(_) => Protocol::Http,
            None => self.protocol,
        };
        TrafficParties {
            side: match self.direction {
                TrafficDirection::Outbound => ObservedBy::Client,
                TrafficDirection::Inbound => ObservedBy::Server,
            },
            kind,
            protocol,
            service: self.service.as_ref().map(|(service, _)| service),
            is_known_service: self.is_known_service(),
            caller: self.src.as_ref(),
            // a retry that reached no endpoint leaves the identity of the previous one
            server: self.peer().and(self.dst_identity.as_ref()),
            peer: self.peer(),
            peer_locality: self.peer().and(self.peer_locality.as_deref()),
            peer_description: self.peer().and(self.peer_description.as_deref()),
            spill_reason: self.spill_reason,
        }
    }

    /// The record of this entry, which ended after `duration`.
    pub(super) fn to_record(&self, duration: Duration) -> TrafficRecord<'_> {
        let http = self.http.as_ref();
        let (bytes_to_server, bytes_to_client) = self.meter.bytes_to_server_and_client();
        let timeline = if self.is_relayed_tcp() { Some(&self.meter.timeline) } else { None };
        let is_reset_by_caller =
            self.as_request(duration).is_some_and(|request| request.is_reset_by_caller());
        let head_time = http.and_then(|http| http.response_time);
        let outside =
            if self.service.is_none() { self.dst_host.as_deref().zip(self.dst_addr) } else { None };
        TrafficRecord {
            parties: self.parties(),
            port: self
                .service
                .as_ref()
                .map_or(outside.map_or(0, |(_, addr)| addr.port()), |(_, port)| *port),
            method: http.map(|http| http.method.as_str()),
            path: http.map(|http| http.path.as_str()).or(outside.map(|(host, _)| host)),
            status: http.and_then(|http| http.status_code()),
            grpc_status: http.and_then(|http| http.grpc_status),
            reason: if is_reset_by_caller { ReasonCode::CutShort } else { self.reason },
            detail: &self.detail,
            peer_refusal: http.and_then(|http| http.peer_refusal.as_ref()?.known()),
            is_aborted_by_server: http
                .map_or(self.is_reset_by_server, |http| http.is_aborted_by_server),
            missing: self.missing_response(duration),
            is_idle: timeline.is_some_and(|timeline| timeline.is_idle(duration)),
            has_sent_first: self.meter.timeline.has_caller_sent_first(),
            route: http.and_then(|http| http.routed_service.as_ref()).zip(self.rule.as_deref()),
            upload_time: http.map_or(Duration::ZERO, |http| http.wait.upload_time),
            attempts: self.attempts,
            duration,
            response_time: timeline.map_or(head_time, |timeline| timeline.response_time.get()),
            bytes_to_server,
            bytes_to_client,
            was_opened: self.meter.is_open(),
            begun: self.meter.pair.as_deref().map(|pair| (pair, self.reason)),
            trace_id: Some(self.trace.id.0.to_be_bytes()),
        }
    }

    /// Whether it is an accepted TCP connection between two sidecars.
    fn is_relayed_tcp(&self) -> bool {
        self.kind == LogEntryKind::Connection
            && self.protocol != Protocol::Udp
            && self.meter.is_open()
            && self.peer().is_some()
    }

    fn as_request(&self, duration: Duration) -> Option<EndedRequest<'_>> {
        let reason = self.reason;
        let started = self.started;
        let (_, response_bytes) = self.meter.bytes_to_server_and_client();
        Some(EndedRequest {
            http: self.http.as_deref()?,
            reason,
            started,
            duration,
            response_bytes,
        })
    }

    fn missing_response(&self, duration: Duration) -> Option<MissingResponse> {
        if let Some(request) = self.as_request(duration) {
            return request.missing_response();
        }
        let is_closed = matches!(self.reason, ReasonCode::Done | ReasonCode::TcpReset)
            && !self.is_reset_by_server;
        if !is_closed || !self.is_relayed_tcp() {
            return None;
        }
        self.meter.timeline.missing_response(duration)
    }

    /// The time from sending the last attempt to the head of the response that came back.
    pub(super) fn upstream_time(&self) -> Option<Duration> {
        let http = self.http.as_ref().filter(|http| http.hop.is_none())?;
        http.response_time?.checked_sub(http.sent_after?)
    }

    /// Where on the way to the application `failure` happened, as far as this sidecar can tell.
    pub(super) fn failure_hop(&self, failure: FailureReason) -> &'static str {
        let FailureReason::Mesh(reason) = failure else { return "application" };
        let has_peer = self.peer().is_some() || self.direction == TrafficDirection::Inbound;
        let by_peer = if has_peer { RefusingHop::Server } else { RefusingHop::Client };
        match reason {
            ReasonCode::Cancelled => "client",
            ReasonCode::NoResponse => "application",
            ReasonCode::TimedOut
            | ReasonCode::ConnectTimeout
            | ReasonCode::NoGateway
            | ReasonCode::Silent => "network",
            ReasonCode::TcpReset | ReasonCode::RequestTimeout | ReasonCode::DeadlineExceeded
                if has_peer =>
            {
                "application"
            }
            _ if reason.is_upstream_failure() => "application",
            _ => self.http.as_ref().and_then(|http| http.hop).unwrap_or(by_peer).as_str(),
        }
    }
}
