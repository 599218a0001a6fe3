//! Errors of outbound connections and requests.

use crate::descriptors::DescriptorLimitError;
use crate::load_balancing::connection_fault;
use crate::peer::StreamPeer;
use crate::routing::BackendLimitError;
use causeway_balance::EndpointFault;
use causeway_model::{ReasonCode, ServiceName, SpiffeId};
use causeway_runtime::memory::MemoryLimitError;
use causeway_wire::CloseCode;
use std::net::SocketAddr;
use std::time::Duration;

/// Why one or all attempts to reach a service failed. The message is for this sidecar's operator;
/// the reason is used in logs and metrics.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OutboundError {
    /// No gateway has reported the service, or no cluster offers it.
    #[error(
        "no cluster offers service {service}: check its name, that a workload serves it, and that \
         it is exported"
    )]
    ServiceUnknown {
        /// The service.
        service: ServiceName,
    },
    /// The service exists but lacks this port.
    #[error(
        "service {service} has no port {port}: check the port, or declare it where the service is \
         served"
    )]
    PortUnknown {
        /// The service.
        service: ServiceName,
        /// The requested port.
        port: u16,
    },
    /// The service has no healthy endpoint.
    #[error("no healthy endpoint for {service} ({total} in total)")]
    NoEndpoint {
        /// The service.
        service: ServiceName,
        /// The number of endpoints.
        total: u32,
    },
    /// No gateway of this cluster is reachable.
    #[error("no gateway is reachable, and no endpoint of {service} could be reached directly")]
    NoGateway {
        /// The service.
        service: ServiceName,
    },
    /// The peer's identity is not allowed to serve the service.
    #[error("{endpoint} has identity {identity}, which may not serve {service}")]
    WrongIdentity {
        /// The peer.
        endpoint: String,
        /// Its identity.
        identity: SpiffeId,
        /// The service.
        service: ServiceName,
    },
    /// A QUIC connection failed or closed.
    #[error("{endpoint}: {text}")]
    Connection {
        /// The peer.
        endpoint: String,
        /// The stable reason.
        reason: ReasonCode,
        /// What happened.
        text: String,
    },
    /// The application reset the request with an HTTP/2 error code.
    #[error("the application at {endpoint} reset the request with HTTP/2 error code {code}")]
    ResetStream {
        /// The peer.
        endpoint: String,
        /// The code (RFC 9113 section 7).
        code: u32,
    },
    /// Nothing is being received on an open connection to the peer.
    #[error("the connection to {endpoint} is unresponsive, trying another")]
    Unresponsive {
        /// The peer.
        endpoint: String,
    },
    /// The peer refused the stream.
    #[error("{endpoint} refused: {}", refusal_text(*code))]
    Refused {
        /// The peer.
        endpoint: String,
        /// A [`CloseCode`], possibly from a newer release.
        code: u64,
    },
    /// The peer accepted the request but could not connect to the application.
    #[error("the application behind {endpoint} no longer accepts connections")]
    Undelivered {
        /// The peer.
        endpoint: String,
        /// The cause.
        code: CloseCode,
    },
    /// The peer's stream limit is reached.
    #[error(
        "{endpoint} has reached its stream limit for this peer: raise limits.max-streams-per-peer \
         there, or add endpoints"
    )]
    StreamLimit {
        /// The peer.
        endpoint: String,
    },
    /// The peer delays new streams, and the call cannot wait any longer.
    #[error(
        "{endpoint} lacks the memory or CPU for more calls: raise the limits of its sidecar, or \
         add endpoints"
    )]
    Backlog {
        /// The peer.
        endpoint: String,
    },
    /// A connect timeout expired.
    #[error("{what} within {:?}", rounded(*limit))]
    Timeout {
        /// What did not happen.
        what: &'static str,
        /// The timeout.
        limit: Duration,
    },
    /// The route's or the client's deadline expired.
    #[error("no response within {:?}, the timeout set by the route or the client", rounded(*after))]
    RequestTimeout {
        /// Duration of the last attempt.
        after: Duration,
    },
    /// A backend limit of the route rejected the request.
    #[error(transparent)]
    BackendLimit(#[from] BackendLimitError),
    /// A client connected directly to the capture port.
    #[error(
        "not captured: {error}; applications must connect to their destination, not to the \
         sidecar's port"
    )]
    NotCaptured {
        /// The system error.
        error: String,
    },
    /// The virtual address is not assigned.
    #[error(
        "nothing in the mesh has the address {addr}: its service was removed, or its name was \
         never resolved here"
    )]
    VipUnknown {
        /// The address.
        addr: SocketAddr,
    },
    /// The virtual address could not be resolved.
    #[error("cannot resolve {addr}: {why}")]
    VipUnavailable {
        /// The address.
        addr: SocketAddr,
        /// The cause.
        why: String,
    },
    /// It is unknown where a connection to an address of the platform belongs.
    #[error(
        "cannot look up {addr}, which may be in the mesh, so nothing was sent: {why}; run \
         `causeway check`"
    )]
    AddressUnresolved {
        /// The address.
        addr: SocketAddr,
        /// The cause.
        why: &'static str,
    },
    /// The client's network policies exclude all usable endpoints.
    #[error(
        "the network policies of this pod allow no available endpoint of {service}: add an egress \
         rule for the other cluster or host"
    )]
    EgressDenied {
        /// The service.
        service: ServiceName,
    },
    /// The destination is outside the mesh, and such traffic is refused.
    #[error("{addr} is outside the mesh, and outside is set to refuse")]
    OutsideMesh {
        /// The destination.
        addr: SocketAddr,
    },
    /// Egress policies do not allow the destination.
    #[error("{0}")]
    OutsideDenied(String),
    /// Only requests can be sent to an authorization server.
    #[error("a route of this port has externalAuth, so it accepts only HTTP")]
    NeedsAuthorization,
    /// The destination outside the mesh is unreachable.
    #[error("cannot reach {addr} outside the mesh: {error}")]
    OutsideUnreachable {
        /// The destination.
        addr: SocketAddr,
        /// The system error.
        error: String,
    },
    /// The application disconnected before the service responded.
    #[error("the application reset its connection before the service responded")]
    ClientGone,
    /// No descriptor is left for another connection.
    #[error(transparent)]
    Descriptors(#[from] DescriptorLimitError),
    /// The connection cannot wait for memory.
    #[error(transparent)]
    Memory(#[from] MemoryLimitError),
    /// Too many connections are open.
    #[error("the limit of {limit} open connections is reached: raise limits.max-connections")]
    Overloaded {
        /// The limit.
        limit: u32,
    },
}

fn refusal_text(code: u64) -> String {
    match CloseCode::from_code(code) {
        // only the service's operators may learn which rule matched
        Some(CloseCode::Denied) => {
            format!(
                "{}, or a NetworkPolicy does; the server's access log says which, and `causeway \
                 policy test` in its cluster names the rule",
                CloseCode::Denied.meaning()
            )
        }
        Some(code) => code.meaning().to_owned(),
        None => format!("unknown reason from a newer release (code {code})"),
    }
}

impl OutboundError {
    /// The stable reason for logs and metrics; the close code's reason where one applies.
    pub(crate) fn reason(&self) -> ReasonCode {
        match self {
            Self::ServiceUnknown { .. } => ReasonCode::ServiceUnknown,
            Self::PortUnknown { .. } => ReasonCode::PortUnknown,
            Self::NoEndpoint { .. } => ReasonCode::NoEndpoint,
            Self::NoGateway { .. } => ReasonCode::NoGateway,
            Self::WrongIdentity { .. } => ReasonCode::WrongIdentity,
            Self::Connection { reason, .. } => *reason,
            Self::Refused { code, .. } => {
                CloseCode::from_code(*code).map_or(ReasonCode::Refused, CloseCode::reason)
            }
            Self::Undelivered { code, .. } => code.reason(),
            Self::ResetStream { .. } => ReasonCode::UpstreamClosed,
            Self::Unresponsive { .. } => ReasonCode::Silent,
            Self::NotCaptured { .. } => ReasonCode::NotCaptured,
            Self::VipUnknown { .. } => ReasonCode::VipUnknown,
            Self::VipUnavailable { .. } => ReasonCode::VipUnavailable,
            Self::AddressUnresolved { .. } => ReasonCode::AddressUnresolved,
            Self::EgressDenied { .. } => ReasonCode::Denied,
            Self::OutsideMesh { .. } => ReasonCode::OutsideMesh,
            Self::OutsideDenied(_) => ReasonCode::EgressDenied,
            Self::NeedsAuthorization => ReasonCode::AuthDenied,
            Self::OutsideUnreachable { .. } => ReasonCode::OutsideUnreachable,
            Self::Timeout { .. } => ReasonCode::ConnectTimeout,
            Self::RequestTimeout { .. } => ReasonCode::RequestTimeout,
            Self::BackendLimit(closed) => closed.reason(),
            Self::Descriptors(_) => ReasonCode::NoDescriptors,
            Self::ClientGone => ReasonCode::TcpReset,
            Self::StreamLimit { .. }
            | Self::Backlog { .. }
            | Self::Overloaded { .. }
            | Self::Memory(_) => ReasonCode::Overloaded,
        }
    }
}

/// Rounds `time` for display. The remainder of a timeout has nanosecond precision.
fn rounded(time: Duration) -> Duration {
    let step = if time < Duration::from_secs(1) { 1 } else { 100 };
    let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    if millis == 0 {
        time
    } else {
        Duration::from_millis(millis.saturating_add(step / 2) / step * step)
    }
}

/// A failed attempt.
#[derive(Debug)]
pub(crate) struct OpenAttemptError {
    pub(crate) failure: OutboundError,
    /// Whether it is safe to try another endpoint.
    pub(crate) retryable: bool,
}

/// Whether a refusal with `code` can be retried elsewhere, because it is not about the client.
/// Nothing was delivered, regardless of what was sent.
pub(crate) fn is_retryable_refusal(code: u64) -> bool {
    !matches!(CloseCode::from_code(code), Some(CloseCode::Denied | CloseCode::NotAWorkload))
}

pub(crate) fn client_gone() -> OpenAttemptError {
    OpenAttemptError { failure: OutboundError::ClientGone, retryable: false }
}

pub(crate) fn connection_lost(
    peer: &StreamPeer,
    reason: ReasonCode,
    text: String,
) -> OutboundError {
    let (reason, text) = match peer.local_close() {
        Some(close) => (close.code.reason(), close.text.clone()),
        None => (reason, text),
    };
    OutboundError::Connection { endpoint: peer.to_string(), reason, text }
}

pub(super) fn unresponsive(peer: &impl ToString) -> OpenAttemptError {
    OpenAttemptError {
        failure: OutboundError::Unresponsive { endpoint: peer.to_string() },
        retryable: true,
    }
}

/// The endpoint's fault in a failed attempt; `None` if the path, a gateway or the client caused it.
pub(crate) fn endpoint_fault(failure: &OutboundError) -> Option<EndpointFault> {
    match failure {
        OutboundError::Refused { code, .. } => {
            // the client sets the deadline, and a protocol violation means this side sent something
            // unsupported
            let ours = matches!(
                CloseCode::from_code(*code),
                Some(CloseCode::DeadlineExceeded | CloseCode::ProtocolViolation)
            );
            (is_retryable_refusal(*code) && !ours).then_some(EndpointFault::Refused)
        }
        OutboundError::WrongIdentity { .. } => Some(EndpointFault::Refused),
        OutboundError::Connection { reason, .. } => connection_fault(*reason),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_message_explains_its_code() {
        for &code in CloseCode::ALL {
            let failure = OutboundError::Refused {
                endpoint: "payments.shop:80".into(),
                code: code.code().into(),
            };
            let text = failure.to_string();
            assert_eq!(failure.reason(), code.reason());
            assert!(!text.ends_with(&format!("refused: {}", code.reason())), "{text}");
        }
        let refused = refusal_text(CloseCode::UpstreamRefused.code().into());
        assert!(
            refused.starts_with("nothing is listening on the endpoint's application port"),
            "{refused}"
        );
    }

    #[test]
    fn durations_are_rounded_for_display() {
        let time = Duration::from_nanos(2_967_640_185);
        let timeout = OutboundError::Timeout { what: "no answer", limit: time }.to_string();
        assert_eq!(timeout, "no answer within 3s");
        let late = OutboundError::RequestTimeout { after: time }.to_string();
        assert!(late.starts_with("no response within 3s,"), "{late}");
    }
}
