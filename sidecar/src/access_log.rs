//! The access log: one line per proxied or refused connection, and the matching metrics.
//!
//! A line is written exactly once, when its entry is dropped. Lines use the log target `access`, so
//! a filter can select them.

use crate::load_balancing::EndpointPick;
use crate::metrics::{
    DirectionMetrics, FlowCounters, PairMetrics, SidecarMetrics, TrafficDirection,
};
use crate::peer::{PeerConnection, PeerTarget};
use crate::quic_stream::RelayEnd;
use causeway_http::{HttpRefusal, RefusingHop, RequestHead};
use causeway_model::{ClusterId, DryRunRefusal, Protocol, ServiceName, SpiffeId, WorkloadId};
use causeway_policy::AccessOutcome;
use causeway_runtime::DrainGuard;
use causeway_wire::CloseCode;
use http::header::HOST;
use http::uri::{Authority, PathAndQuery};
use http::{Method, Request, StatusCode};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

/// Number of checks per idle timeout. A connection ends at most one check interval late.
const IDLE_CHECKS: u32 = 8;

/// Counts the bytes of one connection and adds them to the totals of its direction.
#[derive(Debug)]
pub(crate) struct ByteMeter {
    to_mesh: AtomicU64,
    from_mesh: AtomicU64,
    totals: Arc<DirectionMetrics>,
    /// Metrics for the source and destination, set once the connection is proxied.
    pair: Option<Arc<PairMetrics>>,
    /// The most recently picked endpoint (outbound only).
    pick: Option<EndpointPick>,
}

impl ByteMeter {
    fn new(totals: Arc<DirectionMetrics>) -> Self {
        Self {
            to_mesh: AtomicU64::new(0),
            from_mesh: AtomicU64::new(0),
            totals,
            pair: None,
            pick: None,
        }
    }

    /// Bytes so far: to the mesh and from the mesh.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        (self.to_mesh.load(Relaxed), self.from_mesh.load(Relaxed))
    }

    /// Resolves after `limit` without traffic, up to an eighth of it late. Zero disables it.
    pub(crate) async fn idle(&self, limit: Duration) {
        wait_unchanged(limit, || self.bytes()).await;
    }

    /// Counts bytes sent from the application to the mesh.
    pub(crate) fn add_to_mesh(&self, count: usize) {
        let before = self.to_mesh.fetch_add(count as u64, Relaxed);
        if let Some(pick) = &self.pick {
            if before == 0 && count > 0 {
                pick.first_byte_sent();
            }
            pick.record_progress(before, before + count as u64);
        }
        self.totals.bytes_to_mesh.inc_by(count as u64);
        if let Some(pair) = &self.pair {
            pair.to_mesh.inc_by(count as u64);
        }
    }

    /// Counts bytes delivered from the mesh to the application.
    pub(crate) fn add_from_mesh(&self, count: usize) {
        let before = self.from_mesh.fetch_add(count as u64, Relaxed);
        if let Some(pick) = &self.pick {
            if before == 0 && count > 0 {
                pick.record_response();
            }
            pick.record_progress(before, before + count as u64);
        }
        self.totals.bytes_from_mesh.inc_by(count as u64);
        if let Some(pair) = &self.pair {
            pair.from_mesh.inc_by(count as u64);
        }
    }

    /// Adds the new bytes of a UDP flow. They are batched, because each addition updates several
    /// metrics.
    pub(crate) fn add_flow(&self, flow: &FlowCounters) {
        let [to_mesh, from_mesh] = flow.take_unreported();
        self.add_to_mesh(to_mesh);
        self.add_from_mesh(from_mesh);
    }

    /// Records that the peer finished sending before the application did.
    pub(crate) fn peer_finished_first(&self) {
        if let Some(pick) = &self.pick {
            pick.peer_finished_first();
        }
    }
}

/// Resolves once `count` has not changed for `limit`, up to an eighth of it late. Zero disables it.
pub(crate) async fn wait_unchanged<T: PartialEq>(limit: Duration, count: impl Fn() -> T) {
    if limit.is_zero() {
        return std::future::pending().await;
    }
    let (mut before, mut checks) = (count(), 0);
    while checks < IDLE_CHECKS {
        sleep(limit / IDLE_CHECKS).await;
        let now = count();
        checks = if now == before { checks + 1 } else { 0 };
        before = now;
    }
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

/// The logged fields of an HTTP request.
#[derive(Clone, Debug)]
pub(crate) struct HttpLogFields {
    method: Method,
    host: Option<String>,
    /// Excludes the query, which may contain secrets.
    path: String,
    status: Option<StatusCode>,
    /// The hop that generated the response, if the mesh did.
    hop: Option<RefusingHop>,
}

impl HttpLogFields {
    /// Fields of a request from the application.
    pub(crate) fn from_request<B>(request: &Request<B>) -> Self {
        let host = request.uri().authority().map(Authority::as_str);
        let host = host.or_else(|| request.headers().get(HOST)?.to_str().ok()).map(str::to_owned);
        let path = request.uri().path().to_owned();
        Self { method: request.method().clone(), host, path, status: None, hop: None }
    }

    /// Fields of a request head from a peer.
    pub(crate) fn from_head(head: &RequestHead) -> Self {
        let host = head.authority.as_ref().map(ToString::to_string);
        let path = head.path.as_ref().map_or("", PathAndQuery::path).to_owned();
        Self { method: head.method.clone(), host, path, status: None, hop: None }
    }
}

/// The log entry of one connection, request or flow. Dropping it writes the line.
#[derive(Debug)]
pub(crate) struct AccessLogEntry {
    direction: TrafficDirection,
    started: Instant,
    metrics: SidecarMetrics,
    /// Byte counts.
    pub(crate) meter: ByteMeter,
    /// The client's identity.
    pub(crate) src: Option<SpiffeId>,
    /// Source address of the client's TCP connection (outbound only).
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
    /// The original destination of an intercepted connection.
    pub(crate) dst_addr: Option<SocketAddr>,
    /// The protocol, as far as it is declared.
    pub(crate) protocol: Protocol,
    /// Set if the entry is for an HTTP request.
    pub(crate) http: Option<HttpLogFields>,
    /// The route rule that matched.
    pub(crate) rule: Option<String>,
    kind: LogEntryKind,
    /// Datagram counts of a UDP flow: to the mesh, from the mesh, dropped.
    pub(crate) datagrams: Option<[u64; 3]>,
    /// Number of endpoints tried (outbound only).
    pub(crate) attempts: u32,
    /// Time until the connection was accepted.
    connect_time: Option<Duration>,
    /// Why it ended.
    reason: &'static str,
    /// Details about the end for the operator; may be empty.
    detail: String,
    /// Why dry-run access policies would refuse it; empty if they would not.
    dry_run: String,
    /// The connection's permit from the descriptor budget.
    pub(crate) descriptor: Option<OwnedSemaphorePermit>,
    _drain_guard: DrainGuard,
}

impl AccessLogEntry {
    /// Starts an entry for a connection. Its reason is `cut-short` until another is set.
    pub(crate) fn for_connection(
        direction: TrafficDirection,
        metrics: &SidecarMetrics,
        drain_guard: DrainGuard,
    ) -> Self {
        Self::new(LogEntryKind::Connection, direction, metrics, drain_guard)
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
        (other.started, other.src, other.src_addr) =
            (self.started, self.src.clone(), self.src_addr);
        (other.service, other.dst_addr) = (self.service.clone(), self.dst_addr);
        (other.http, other.rule) = (self.http.clone(), self.rule.clone());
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
            direction,
            started: Instant::now(),
            metrics: metrics.clone(),
            meter: ByteMeter::new(all),
            src: None,
            src_addr: None,
            src_instance: None,
            service: None,
            is_served: false,
            dst: None,
            dst_identity: None,
            dst_addr: None,
            protocol: Protocol::default(),
            datagrams: None,
            attempts: 0,
            connect_time: None,
            reason: "cut-short",
            detail: String::new(),
            dry_run: String::new(),
            descriptor: None,
            _drain_guard: drain_guard,
        }
    }

    /// Marks it as accepted and starts counting it by source and destination.
    pub(crate) fn mark_connected(&mut self) {
        self.mark_accepted();
        self.start_pair_metrics();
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
    pub(crate) fn start_pair_metrics(&mut self) {
        // unknown service names come from the client and must not become label values
        let unknown = match self.direction {
            TrafficDirection::Inbound => !self.is_served,
            TrafficDirection::Outbound => {
                self.connect_time.is_none() && self.reason == CloseCode::ServiceUnknown.reason()
            }
        };
        let destination = self.service.as_ref().map(|(service, _)| service).filter(|_| !unknown);
        let pairs = match self.kind {
            LogEntryKind::Request => &self.metrics.request_pairs,
            _ => &self.metrics.pairs,
        };
        let pair = pairs.get(self.direction, self.src.as_ref(), destination);
        pair.record_start(self.meter.bytes(), self.connect_time);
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

    /// Sets why it ended.
    pub(crate) fn set_reason(&mut self, reason: &'static str) {
        self.reason = reason;
    }

    /// Records how the relay to `peer` ended. If this side closed the QUIC connection, logs that
    /// cause instead.
    pub(crate) fn record_relay_end(&mut self, end: RelayEnd, peer: &PeerConnection) {
        if let Some(pick) = self.pick() {
            pick.record_end(end, self.meter.bytes());
        }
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
        self.set_reason(CloseCode::Done.reason());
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
        self.meter.totals.requests.inc();
    }

    /// Records that the endpoint responded with `status`.
    pub(crate) fn record_response(&mut self, status: StatusCode) {
        self.set_status(status);
        if let Some(pick) = self.pick() {
            pick.record_response();
        }
    }

    /// Sets the response status.
    pub(crate) fn set_status(&mut self, status: StatusCode) {
        if let Some(http) = &mut self.http {
            http.status = Some(status);
        }
    }

    /// Records a response generated by the mesh.
    pub(crate) fn record_refusal(&mut self, refusal: &HttpRefusal, hop: RefusingHop) {
        self.set_status(refusal.status());
        if let Some(http) = &mut self.http {
            http.hop = Some(hop);
        }
        self.record_failure(refusal.reason, &refusal.text);
    }

    /// Records that dry-run access policies would refuse it.
    pub(crate) fn record_dry_run_refusal(&mut self, decision: &AccessOutcome) {
        self.dry_run = decision.to_string();
        self.metrics.dry_run_refusals.inc();
        let (Some(caller), Some((service, port))) = (&self.src, &self.service) else { return };
        let last = match &self.http {
            Some(http) => format!("{} {}", http.method, http.path),
            None if self.protocol == Protocol::Udp => format!("port {port}/udp"),
            None => format!("port {port}"),
        };
        let rule = decision
            .rule()
            .map(|rule| (rule.policy.clone(), u16::try_from(rule.index).unwrap_or(u16::MAX)));
        let (service, caller) = (service.clone(), caller.clone());
        self.metrics.dry_runs.add(DryRunRefusal {
            service,
            rule,
            caller,
            count: 1,
            ago_ms: 0,
            last,
        });
    }

    /// Records why it failed.
    pub(crate) fn record_failure(&mut self, reason: &'static str, detail: &impl ToString) {
        self.reason = reason;
        self.detail = detail.to_string();
    }
}

impl Drop for AccessLogEntry {
    fn drop(&mut self) {
        self.kind.counters(&self.meter.totals).1.dec();
        if self.kind == LogEntryKind::HttpConnection {
            return;
        }
        if self.kind == LogEntryKind::Connection {
            self.metrics.record_outcome(self.direction, self.reason);
        }
        if self.meter.pair.is_none() {
            self.start_pair_metrics();
        }
        if let Some(pair) = &self.meter.pair {
            pair.record_end(self.reason, self.started.elapsed());
        }
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let instance =
            |of: &Option<(ClusterId, WorkloadId)>| of.map(|(_, instance)| instance.to_string());
        let cluster = |of: &Option<(ClusterId, WorkloadId)>| of.map(|(cluster, _)| cluster.get());
        let cluster_name = |of: &Option<SpiffeId>| {
            let name = self.metrics.cluster_names.get(of.as_ref()?.trust_domain());
            name.map(|name| name.to_string())
        };
        tracing::info!(
            target: "access",
            direction = self.direction.as_str(),
            src.identity = self.src.as_ref().map(tracing::field::display),
            src.addr = self.src_addr.map(canonical).map(tracing::field::display),
            src.cluster = cluster(&self.src_instance),
            src.cluster_name = cluster_name(&self.src),
            src.endpoint = instance(&self.src_instance),
            dst.service = self.service.as_ref().map(
                |(service, _)| tracing::field::display(service)
            ),
            dst.port = self.service.as_ref().map(|(_, port)| *port),
            dst.addr = self.dst_addr.map(canonical).map(tracing::field::display),
            dst.identity = self.dst_identity.as_ref().map(tracing::field::display),
            dst.cluster = cluster(&self.dst),
            dst.cluster_name = cluster_name(&self.dst_identity),
            dst.endpoint = instance(&self.dst),
            protocol = %self.protocol,
            http.method = self.http.as_ref().map(|http| http.method.as_str()),
            http.host = self.http.as_ref().and_then(|http| http.host.as_deref()),
            http.path = self.http.as_ref().map(|http| http.path.as_str()),
            http.status = self.http.as_ref().and_then(|http| http.status).map(
                |status| status.as_u16()
            ),
            route = self.rule.as_deref(),
            hop = self.http.as_ref().and_then(|http| http.hop).map(RefusingHop::as_str),
            attempts = (self.attempts > 0).then_some(self.attempts),
            connect_ms = self.connect_time.map(millis),
            bytes.to_mesh = self.meter.to_mesh.load(Relaxed),
            bytes.from_mesh = self.meter.from_mesh.load(Relaxed),
            datagrams.to_mesh = self.datagrams.map(|[to_mesh, _, _]| to_mesh),
            datagrams.from_mesh = self.datagrams.map(|[_, from_mesh, _]| from_mesh),
            datagrams.dropped = self.datagrams.map(|[_, _, dropped]| dropped),
            duration_ms = millis(self.started.elapsed()),
            reason = self.reason,
            detail = (!self.detail.is_empty()).then_some(self.detail.as_str()),
            dry_run = (!self.dry_run.is_empty()).then_some(self.dry_run.as_str()),
        );
    }
}

/// Converts an IPv4-mapped IPv6 address to plain IPv4.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_runtime::{Drain, Metrics};

    #[test]
    fn ipv4_mapped_addresses_are_logged_as_ipv4() {
        for (addr, written) in [
            ("[::ffff:10.0.0.1]:80", "10.0.0.1:80"),
            ("10.0.0.1:80", "10.0.0.1:80"),
            ("[fd00::1]:80", "[fd00::1]:80"),
        ] {
            assert_eq!(canonical(addr.parse().unwrap()).to_string(), written);
        }
    }

    #[test]
    fn unknown_service_names_do_not_become_labels() {
        let (metrics, all, (_trigger, drain)) =
            (SidecarMetrics::default(), Metrics::new(), Drain::new());
        all.registry(|registry| metrics.register(registry));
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
