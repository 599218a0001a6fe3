//! The record of one request, connection or UDP flow on one side.
//!
//! When an entry is dropped, it becomes metrics and reports (`record`), a span (`span`) and an
//! access log line (`line`, `combined`), each at most once.

mod abandonment;
mod combined;
mod debug_lines;
mod dry_run;
mod http_fields;
mod line;
mod meter;
mod record;
mod request_wait;
mod span;
mod timeline;

pub(crate) use dry_run::DryRunDenial;
pub(crate) use http_fields::{HttpLogFields, grpc_status};
pub(crate) use meter::{ByteMeter, wait_unchanged};
pub(crate) use request_wait::{AwaitedStep, CallerExit, RequestWait};

use crate::load_balancing::EndpointPick;
use crate::metrics::{DirectionMetrics, FlowCounters, SidecarMetrics, TrafficDirection};
use crate::peer::{PeerTarget, StreamPeer};
use crate::quic_stream::RelayEnd;
use crate::trace::RecordTrace;
use causeway_balance::LoadReport;
use causeway_http::{BodyProgress, HttpRefusal, RefusingHop, ResponseHead, WatchedBody};
use causeway_model::{
    ClusterId, Locality, Protocol, ReasonCode, ServiceName, SpiffeId, SpillReason, WorkloadId,
};
use causeway_runtime::DrainGuard;
use causeway_runtime::logs::{enter_span, is_debug_enabled};
use causeway_runtime::memory::{CallMemoryGuard, count_call};
use causeway_telemetry::FailureReason;
use causeway_wire::CloseCode;
use causeway_wire::data::WorkloadDescription;
use causeway_wire::telemetry::outside::{OutsideCounts, OutsideHost};
use http::{HeaderMap, StatusCode};
use hyper::body::Body;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;

/// What an outbound request means to the application that made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptRole {
    /// The application gets its response.
    Used,
    /// One of two hedged attempts, whose response is not used.
    Unused,
    /// A mirror. It is logged, but is not the application's traffic.
    Mirror,
}

/// What a log entry describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogEntryKind {
    Connection,
    /// A connection whose HTTP requests are logged individually.
    HttpConnection,
    Request,
}

impl LogEntryKind {
    /// The counter of started entries and the gauge of open ones.
    fn counters(self, all: &DirectionMetrics) -> (&Counter, &Gauge) {
        match self {
            Self::Connection | Self::HttpConnection => (&all.connections, &all.open),
            Self::Request => (&all.requests, &all.requests_open),
        }
    }
}

/// The log entry of one connection, request or flow. Dropping it records it everywhere.
#[derive(Debug)]
pub(crate) struct AccessLogEntry {
    direction: TrafficDirection,
    started: Instant,
    metrics: SidecarMetrics,
    /// Byte counts.
    pub(crate) meter: ByteMeter,
    /// The client's identity.
    pub(crate) src: Option<SpiffeId>,
    /// Source address of the client's TCP connection (outbound and plaintext only).
    pub(crate) src_addr: Option<SocketAddr>,
    /// The client instance (inbound only).
    pub(crate) src_instance: Option<(ClusterId, WorkloadId)>,
    /// The destination service and port.
    pub(crate) service: Option<(ServiceName, u16)>,
    /// Whether the workload serves that service (inbound only).
    pub(crate) is_served: bool,
    /// The server instance (outbound only).
    pub(crate) dst: Option<(ClusterId, WorkloadId)>,
    /// The server's identity.
    pub(crate) dst_identity: Option<SpiffeId>,
    /// Where the other sidecar runs.
    pub(crate) peer_locality: Option<Arc<Locality>>,
    /// What it says about its workload.
    pub(crate) peer_description: Option<Arc<WorkloadDescription>>,
    /// Why no nearer endpoint was picked (outbound only).
    pub(crate) spill_reason: SpillReason,
    /// The original destination of an intercepted connection.
    pub(crate) dst_addr: Option<SocketAddr>,
    /// Its name, if it is outside the mesh.
    dst_host: Option<Box<str>>,
    /// The protocol, as far as it is declared.
    pub(crate) protocol: Protocol,
    /// Set if the entry is for an HTTP request. Boxed, to keep idle connections small.
    pub(crate) http: Option<Box<HttpLogFields>>,
    /// The route rule that matched.
    pub(crate) rule: Option<String>,
    kind: LogEntryKind,
    pub(crate) role: AttemptRole,
    pub(crate) trace: RecordTrace,
    /// Datagram counts of a UDP flow: to the mesh, from the mesh, dropped.
    pub(crate) datagrams: Option<[u64; 3]>,
    /// Number of endpoints tried (outbound only).
    pub(crate) attempts: u32,
    /// Time until the connection was accepted.
    connect_time: Option<Duration>,
    /// Why it ended.
    reason: ReasonCode,
    /// Whether the `tcp-reset` of a connection came from the called application.
    is_reset_by_server: bool,
    /// Details about the end for the operator; may be empty.
    detail: String,
    /// Why dry-run access policies would refuse it.
    dry_run: OnceLock<Box<str>>,
    /// The connection's permit from the descriptor budget.
    pub(crate) descriptor: Option<OwnedSemaphorePermit>,
    /// Counts the connection toward the expected memory.
    pub(crate) memory: Option<CallMemoryGuard>,
    _drain_guard: DrainGuard,
}

impl AccessLogEntry {
    /// Starts an entry for a connection. Its reason is `cut-short` until another is set.
    pub(crate) fn for_connection(
        direction: TrafficDirection,
        metrics: &SidecarMetrics,
        drain_guard: DrainGuard,
    ) -> Self {
        let mut entry = Self::new(LogEntryKind::Connection, direction, metrics, drain_guard);
        entry.meter.timed_from = Some(entry.started);
        entry
    }

    /// Starts an entry for a request.
    pub(crate) fn for_request(
        direction: TrafficDirection,
        metrics: &SidecarMetrics,
        drain_guard: DrainGuard,
    ) -> Self {
        Self::new(LogEntryKind::Request, direction, metrics, drain_guard)
    }

    /// Starts an entry for a hedge of this request.
    pub(crate) fn for_hedge(&self, drain_guard: DrainGuard) -> Self {
        let mut other = Self::new(self.kind, self.direction, &self.metrics, drain_guard);
        other.started = self.started;
        other.src = self.src.clone();
        other.src_addr = self.src_addr;
        other.service = self.service.clone();
        other.dst_addr = self.dst_addr;
        other.http = self.http.clone();
        other.rule = self.rule.clone();
        other.role = AttemptRole::Unused;
        other.trace = self.trace;
        other
    }

    fn new(
        kind: LogEntryKind,
        direction: TrafficDirection,
        metrics: &SidecarMetrics,
        drain_guard: DrainGuard,
    ) -> Self {
        let all = metrics.direction(direction);
        let (begun, open) = kind.counters(&all);
        begun.inc();
        open.inc();
        Self {
            http: None,
            rule: None,
            kind,
            role: AttemptRole::Used,
            trace: RecordTrace::new(),
            direction,
            started: Instant::now(),
            metrics: metrics.clone(),
            meter: ByteMeter::new(direction, all),
            src: None,
            src_addr: None,
            src_instance: None,
            service: None,
            is_served: false,
            dst: None,
            dst_identity: None,
            peer_locality: None,
            peer_description: None,
            spill_reason: SpillReason::default(),
            is_reset_by_server: false,
            dst_addr: None,
            dst_host: None,
            protocol: Protocol::default(),
            datagrams: None,
            attempts: 0,
            connect_time: None,
            reason: ReasonCode::CutShort,
            detail: String::new(),
            dry_run: OnceLock::new(),
            descriptor: None,
            memory: matches!(kind, LogEntryKind::Connection).then(count_call).flatten(),
            _drain_guard: drain_guard,
        }
    }

    /// Marks it as accepted and starts counting it by source and destination.
    pub(crate) fn mark_connected(&mut self) {
        self.mark_accepted();
        if let (TrafficDirection::Inbound, Some(http)) = (self.direction, &mut self.http) {
            http.sent_after = self.connect_time;
        }
        match self.kind {
            LogEntryKind::Request => self.start_pair_metrics(),
            _ => self.mark_relaying(),
        }
    }

    /// Starts counting an accepted connection that carries no HTTP.
    pub(crate) fn mark_relaying(&mut self) {
        self.start_pair_metrics();
        self.count_while_open();
    }

    /// Counts its bytes as traffic from now on, instead of at its end.
    pub(crate) fn count_while_open(&self) {
        self.meter.open_with(|| self.metrics.traffic.open(&self.parties()));
    }

    /// Records that an attempt is sent to the peer `at` this time.
    pub(crate) fn mark_sent(&mut self, at: Instant) {
        if let Some(http) = &mut self.http {
            http.sent_after = Some(at.saturating_duration_since(self.started));
        }
    }

    /// What the caller of a request is waiting for.
    pub(crate) fn wait(&mut self) -> Option<&mut RequestWait> {
        self.http.as_mut().map(|http| &mut http.wait)
    }

    /// Records the next step of a request, unless its caller has left.
    pub(crate) fn await_step(&mut self, step: AwaitedStep) {
        if let Some(wait) = self.wait().filter(|wait| wait.exit_time().is_none()) {
            wait.step = step;
        }
    }

    /// Counts a request as waiting until its response head.
    pub(crate) fn mark_waiting(&mut self) {
        if self.role != AttemptRole::Used {
            return;
        }
        let Some(http) = self.http.as_ref() else {
            return;
        };
        let is_sent = http.wait.request_body.as_ref().is_none_or(|body| body.state().is_complete);
        let guard = self.metrics.traffic.wait(&self.to_record(self.age()), self.started, is_sent);
        if let Some(wait) = self.wait() {
            wait.guard = Some(guard);
        }
    }

    /// Observes whether the request's `body` keeps the application waiting.
    pub(crate) fn watch_upload<B: Body>(&mut self, body: B) -> WatchedBody<B, Arc<BodyProgress>> {
        let wait = if body.is_end_stream() { None } else { self.wait() };
        let progress = wait.map(|wait| Arc::clone(wait.request_body.get_or_insert_default()));
        WatchedBody { body, progress }
    }

    /// Observes whether the response's `body` keeps the caller waiting.
    pub(crate) fn watch_download<B>(&self, body: B) -> WatchedBody<B, &BodyProgress> {
        WatchedBody { body, progress: self.http.as_ref().map(|http| &http.wait.response_body) }
    }

    /// How long the application has had to wait for the request body.
    pub(crate) fn upload_time(&self) -> Duration {
        self.http.as_ref().map_or(Duration::ZERO, |http| http.wait.upload_time_so_far(http.is_grpc))
    }

    /// Time since it started.
    pub(crate) fn age(&self) -> Duration {
        self.started.elapsed()
    }

    /// Marks it as accepted. It may still turn out to be an HTTP connection.
    pub(crate) fn mark_accepted(&mut self) {
        self.connect_time = Some(self.started.elapsed());
    }

    /// Starts counting it by source and destination.
    fn start_pair_metrics(&mut self) {
        let pair = self.metrics.traffic.begin(&self.parties(), self.connect_time);
        let (to_mesh, from_mesh) = self.meter.bytes();
        pair.to_mesh.inc_by(to_mesh);
        pair.from_mesh.inc_by(from_mesh);
        self.meter.pair = Some(pair);
    }

    /// Replaces the endpoint pick, releasing the previous one.
    pub(crate) fn set_pick(&mut self, pick: EndpointPick) {
        // release the old pick first
        self.meter.pick = None;
        self.meter.pick = Some(pick);
    }

    /// The most recently picked endpoint.
    pub(crate) fn pick(&self) -> Option<&EndpointPick> {
        self.meter.pick.as_ref()
    }

    /// The endpoint that it was last sent to.
    pub(crate) fn endpoint(&self) -> Option<PeerTarget> {
        self.dst.map(|(cluster, instance)| PeerTarget::Endpoint(cluster, instance))
    }

    /// Records the final counts of a UDP flow.
    pub(crate) fn record_flow_counts(&mut self, flow: &FlowCounters) {
        self.meter.add_flow(flow);
        self.datagrams = Some(flow.datagrams());
    }

    /// Names a destination outside the mesh. `dry_run` is why policies would refuse it.
    pub(crate) fn record_outside(&mut self, host: &str, dry_run: Option<String>) {
        self.dst_host = Some(host.into());
        self.dry_run = dry_run.map(|why| why.into_boxed_str().into()).unwrap_or_default();
    }

    /// Counts a connection that leaves the mesh.
    pub(crate) fn count_outside(&self, to: OutsideHost, counts: OutsideCounts) {
        self.metrics.traffic.count_outside(to, counts);
    }

    /// Sets why it ended.
    pub(crate) fn set_reason(&mut self, reason: ReasonCode) {
        self.reason = reason;
    }

    /// Records how the relay to `peer` ended. If this side closed the QUIC connection, logs that
    /// cause instead.
    pub(crate) fn record_relay_end(&mut self, end: RelayEnd, peer: &StreamPeer) {
        if let Some(pick) = self.pick() {
            pick.record_end(end, self.meter.bytes());
        }
        self.is_reset_by_server = match self.direction {
            TrafficDirection::Outbound => {
                end == RelayEnd::Stream(CloseCode::TcpReset.code().into())
            }
            TrafficDirection::Inbound => end == RelayEnd::TcpReset,
        };
        match (end, peer.local_close()) {
            (RelayEnd::Connection(_), Some(close)) => {
                self.record_failure(close.code.reason(), &close.text)
            }
            _ => self.set_reason(end.reason()),
        }
    }

    /// Marks it as an HTTP connection: each request gets its own line and metrics.
    pub(crate) fn mark_http_connection(&mut self) {
        self.connect_time = Some(self.started.elapsed());
        // an endpoint may have been picked before the first request arrived
        self.meter.pick = None;
        self.kind = LogEntryKind::HttpConnection;
        self.set_reason(ReasonCode::Done);
    }

    /// Records an unparsable request on an HTTP connection, which then gets a log line of its own.
    pub(crate) fn record_bad_request(&mut self, refusal: &HttpRefusal) {
        self.kind = LogEntryKind::Connection;
        self.record_failure(refusal.reason, &refusal.text);
    }

    /// Turns a connection entry into a request entry.
    pub(crate) fn convert_to_request(&mut self) {
        for (kind, step) in [(self.kind, -1), (LogEntryKind::Request, 1)] {
            kind.counters(&self.meter.totals).1.inc_by(step);
        }
        self.kind = LogEntryKind::Request;
        self.meter.timed_from = None;
        self.meter.totals.requests.inc();
    }

    /// Records the request, and continues the trace in its `headers`.
    pub(crate) fn record_request(&mut self, mut http: HttpLogFields, headers: &HeaderMap) {
        http.read_request(headers, self.metrics.access_log.is_combined());
        self.http = Some(Box::new(http));
        self.trace.read_headers(headers, self.metrics.tracer.get().map(|tracer| tracer.sampler));
        if is_debug_enabled() {
            self.debug_request();
        }
    }

    /// Records the response head from the endpoint or the application.
    pub(crate) fn record_response(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.record_head(status, headers, None);
    }

    /// Records a response head from the endpoint, with its load report.
    pub(crate) fn record_peer_response(&mut self, head: &ResponseHead) {
        self.record_head(head.status, &head.headers, head.load.as_ref().map(LoadReport::decode));
    }

    fn record_head(&mut self, status: StatusCode, headers: &HeaderMap, load: Option<LoadReport>) {
        if is_debug_enabled() {
            self.debug_response(status, headers);
        }
        if let Some(http) = &mut self.http {
            http.read_response(status, headers);
            http.response_time = Some(self.started.elapsed());
            let RequestWait { length, timeout, .. } = http.wait;
            let may_be_endless =
                length.is_none() && timeout.is_none() && http.peer_refusal.is_none();
            if let Some(pick) = &self.meter.pick {
                pick.record_head(http.outcome(), load, may_be_endless);
            }
        }
    }

    /// Counts a piece of the response body with `count` bytes.
    pub(crate) fn record_response_piece(&self, count: usize) {
        if self.meter.add_response_piece(count) {
            self.count_while_open();
        }
    }

    /// Records the [`grpc_status`] of the response's trailers.
    pub(crate) fn record_trailer_status(&mut self, status: Option<u8>) {
        let Some(http) = &mut self.http else { return };
        http.set_trailer_status(status);
        if let Some(pick) = &self.meter.pick
            && status.is_some()
            && http.outcome().is_error()
        {
            pick.record_late_error(http.outcome());
        }
    }

    /// Records that the response ended early, and not because the caller cancelled.
    pub(crate) fn mark_aborted_by_server(&mut self) {
        self.http.iter_mut().for_each(|http| http.is_aborted_by_server = true);
    }

    /// Sets the response status.
    pub(crate) fn set_status(&mut self, status: StatusCode) {
        if let Some(http) = &mut self.http {
            http.status = Some(status);
        }
    }

    /// Records a response generated by the mesh.
    pub(crate) fn record_refusal(&mut self, refusal: &HttpRefusal, hop: RefusingHop) {
        if let Some(http) = &mut self.http {
            http.read_refusal(refusal, hop);
            http.response_time = Some(self.started.elapsed());
        }
        self.record_failure(refusal.reason, &refusal.text);
    }

    /// Records why it failed.
    pub(crate) fn record_failure(&mut self, reason: ReasonCode, detail: &impl ToString) {
        self.reason = reason;
        self.detail = detail.to_string();
    }
}

impl Drop for AccessLogEntry {
    fn drop(&mut self) {
        self.kind.counters(&self.meter.totals).1.dec();
        if self.kind == LogEntryKind::HttpConnection {
            if is_debug_enabled() {
                self.debug_end(None, self.age());
            }
            return;
        }
        if self.kind == LogEntryKind::Connection {
            self.metrics.record_outcome(self.direction, self.reason);
        }
        if self.meter.pair.is_none() {
            self.start_pair_metrics();
        }
        let duration = self.started.elapsed();
        let record = self.to_record(duration);
        let failure = match self.role {
            AttemptRole::Mirror => self.metrics.traffic.record_mirror(&record),
            AttemptRole::Used | AttemptRole::Unused => self.metrics.traffic.record(&record),
        };
        // an entry may be dropped anywhere, and its outcome may eject the endpoint
        let _span = enter_span(&|| self.log_span()());
        if let Some(pick) = self.pick()
            && record.parties.protocol != Protocol::Udp
        {
            if failure.is_some_and(FailureReason::is_response_timeout)
                && self.role != AttemptRole::Mirror
                && self.metrics.traffic.may_be_long_poll(&record)
            {
                pick.record_possible_long_poll();
            } else {
                pick.record_outcome(failure, self.reason == ReasonCode::Done);
            }
        }
        if is_debug_enabled() {
            self.debug_end(failure, duration);
        }
        self.export_span(failure, duration);
        self.write_line(failure, duration);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_runtime::{Drain, Metrics};

    #[test]
    fn unknown_service_names_do_not_become_labels() {
        let metrics = SidecarMetrics::default();
        let all = Metrics::new();
        let (_trigger, drain) = Drain::new();
        metrics.traffic.register(&all, causeway_telemetry::MetricsNaming::Causeway);
        let call = |name: &str, serves| {
            let mut access =
                AccessLogEntry::for_connection(TrafficDirection::Inbound, &metrics, drain.guard());
            access.src = Some("spiffe://phx.mesh/ns/shop/sa/web".parse().unwrap());
            access.service = Some((name.parse().unwrap(), 80));
            access.is_served = serves;
            access.record_failure(CloseCode::NotExported.reason(), &"");
        };
        (0..1000).for_each(|n| call(&format!("made-up-{n}.shop"), false));
        call("pay.shop", true);
        let text = all.encode();
        assert!(text.contains("destination=\"pay.shop\"") && !text.contains("made-up"), "{text}");
    }
}
