//! The record of one request or connection.

use crate::open::CallerTraffic;
use causeway_model::{
    ClusterId, Locality, Protocol, ReasonCode, ServiceName, SpiffeId, SpillReason, WorkloadId,
};
use causeway_wire::data::WorkloadDescription;
use causeway_wire::telemetry::{FailureReason, LocalityBoundary, ObservedBy, Spill};
use std::time::Duration;

/// What a record describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficKind {
    /// An HTTP or gRPC request.
    Request,
    /// A TCP connection or UDP flow that carries no HTTP.
    Connection,
    /// The attempt of a hedged request whose response was not used. It counts as a retry.
    UnusedAttempt,
}

/// Who talks to whom, as one sidecar sees it.
#[derive(Clone, Copy, Debug)]
pub struct TrafficParties<'a> {
    /// This sidecar's side.
    pub side: ObservedBy,
    /// What they exchange.
    pub kind: TrafficKind,
    /// The protocol. Only `Grpc` matters for a request, and only `Udp` for a connection.
    pub protocol: Protocol,
    /// The called service. `None` for traffic that leaves the mesh.
    pub service: Option<&'a ServiceName>,
    /// Whether the server serves it, or the client found it in the registry. Other names come
    /// from the caller and never become labels.
    pub is_known_service: bool,
    /// The caller's identity, which is this sidecar's own if it is the client.
    pub caller: Option<&'a SpiffeId>,
    /// The server's identity, which is this sidecar's own if it is the server.
    pub server: Option<&'a SpiffeId>,
    /// The other sidecar.
    pub peer: Option<(ClusterId, WorkloadId)>,
    /// Where the other sidecar runs.
    pub peer_locality: Option<&'a Locality>,
    /// What the other sidecar says about its workload.
    pub peer_description: Option<&'a WorkloadDescription>,
    /// Why a client chose no nearer endpoint. It has no meaning within a zone.
    pub spill_reason: SpillReason,
}

impl<'a> TrafficParties<'a> {
    /// The identity of the other sidecar.
    pub(crate) fn peer_identity(&self) -> Option<&'a SpiffeId> {
        match self.side {
            ObservedBy::Client => self.server,
            ObservedBy::Server => self.caller,
        }
    }

    /// The owner and the version of the other workload; empty if unknown.
    pub(crate) fn peer_owner_and_version(&self) -> (&'a str, &'a str) {
        self.peer_description.map_or(("", ""), |peer| (&peer.owner, &peer.version))
    }

    /// Whether the other side has a sidecar in the same cluster.
    pub(crate) fn is_within_cluster(&self) -> bool {
        self.caller.zip(self.server).is_some_and(|(a, b)| a.trust_domain() == b.trust_domain())
    }

    /// Set if this sidecar, which runs `here`, sent the call to another zone.
    pub(crate) fn spill(&self, here: &Locality) -> Option<Spill> {
        if self.side == ObservedBy::Server {
            return None;
        }
        let boundary = LocalityBoundary::between(here, self.peer_locality?)?;
        Some(Spill { boundary, reason: self.spill_reason })
    }

    /// The service, unless the caller made up its name.
    pub(crate) fn known_service(&self) -> Option<&'a ServiceName> {
        if self.is_known_service { self.service } else { None }
    }

    /// The service in reports. A client also reports unknown ones, which helps to find typos.
    pub(crate) fn reported_service(&self) -> Option<&'a ServiceName> {
        if self.is_known_service || self.side == ObservedBy::Client { self.service } else { None }
    }

    /// `http`, `grpc`, `tcp` or `udp`.
    pub(crate) fn protocol_name(&self) -> &'static str {
        match (self.kind, self.protocol) {
            (TrafficKind::Connection, Protocol::Udp) => "udp",
            (TrafficKind::Connection, _) => "tcp",
            (_, Protocol::Grpc) => "grpc",
            _ => "http",
        }
    }
}

/// A call that ended while its caller was waiting for the response, or for more of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingResponse {
    /// The failure, unless the caller gave up before a response was due.
    pub failure: FailureReason,
    /// How long the caller had waited, if it was the one that gave up.
    pub gave_up_after: Option<Duration>,
    /// Whether the protocol has a response. Otherwise only earlier connections can show that.
    pub is_expected: bool,
}

/// A finished request or connection.
#[derive(Clone, Copy, Debug)]
pub struct TrafficRecord<'a> {
    /// Who talked to whom.
    pub parties: TrafficParties<'a>,
    /// The service's port.
    pub port: u16,
    /// The HTTP method.
    pub method: Option<&'a str>,
    /// The HTTP path, without the query. For a connection that leaves the mesh, its host.
    pub path: Option<&'a str>,
    /// The HTTP status, if there was a response.
    pub status: Option<u16>,
    /// The gRPC status.
    pub grpc_status: Option<u8>,
    /// Why it ended, as in the access log.
    pub reason: ReasonCode,
    /// Details about the end; may be empty.
    pub detail: &'a str,
    /// The `causeway-reason` of a response that the server's sidecar generated.
    pub peer_refusal: Option<ReasonCode>,
    /// Whether the server broke off its response. Otherwise `tcp-reset` means that the caller
    /// cancelled.
    pub is_aborted_by_server: bool,
    /// Set if the caller was still waiting at the end.
    pub missing: Option<MissingResponse>,
    /// Whether a connection had long been unused, so that its end interrupted nothing.
    pub is_idle: bool,
    /// Whether the caller sent data on a connection before the server did.
    pub has_sent_first: bool,
    /// The service that the caller named, and its route rule that matched.
    pub route: Option<(&'a ServiceName, &'a str)>,
    /// The part of the response time that was spent waiting for the request body.
    pub upload_time: Duration,
    /// The number of endpoints tried.
    pub attempts: u32,
    /// The time from its start to its end.
    pub duration: Duration,
    /// The time until the response head, or until a connection's first response.
    pub response_time: Option<Duration>,
    /// Application bytes, in total.
    pub bytes_to_server: u64,
    /// Application bytes, in total.
    pub bytes_to_client: u64,
    /// Whether it has an [`OpenTraffic`](crate::OpenTraffic), which has counted all its bytes.
    pub was_opened: bool,
    /// The result of [`begin`](crate::TrafficSink::begin), and the reason to count it with there.
    pub begun: Option<(&'a CallerTraffic, ReasonCode)>,
    /// Its trace ID.
    pub trace_id: Option<[u8; 16]>,
}

impl TrafficRecord<'_> {
    /// Attempts after the first.
    pub(crate) fn retries(&self) -> u64 {
        match self.parties.kind {
            TrafficKind::UnusedAttempt => 1,
            _ => self.attempts.saturating_sub(1).into(),
        }
    }

    /// Its spill, unless that was counted when the connection opened.
    pub(crate) fn uncounted_spill(&self, here: &Locality) -> Option<Spill> {
        match self.parties.kind {
            TrafficKind::UnusedAttempt => None,
            TrafficKind::Connection if self.was_opened => None,
            TrafficKind::Connection | TrafficKind::Request => self.parties.spill(here),
        }
    }

    /// The bytes that no open handle has counted: to the server and to the client.
    pub(crate) fn uncounted_bytes(&self) -> [u64; 2] {
        if self.was_opened { [0, 0] } else { [self.bytes_to_server, self.bytes_to_client] }
    }

    /// The time that the caller waited for a response.
    pub(crate) fn latency(&self) -> Duration {
        let gave_up_after = || self.missing?.gave_up_after;
        self.response_time.or_else(gave_up_after).unwrap_or(self.duration)
    }

    /// The same without the time that the caller took to send the request.
    pub(crate) fn service_time(&self) -> Duration {
        self.latency().saturating_sub(self.upload_time)
    }
}

/// `time` in microseconds.
pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
