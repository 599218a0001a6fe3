//! Why a connection of the application was not carried to its service.

use crate::descriptors::DescriptorLimitError;
use crate::routing::BackendLimitError;
use causeway_model::{ServiceName, SpiffeId};
use causeway_wire::CloseCode;
use std::net::SocketAddr;
use std::time::Duration;

/// Why an attempt, or all attempts, to reach a service failed. The text is for the operator of this sidecar; its reason is
/// shared by log and metrics.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OutboundError {
    /// No gateway has said anything about the service, or nobody offers it.
    #[error(
        "no cluster offers service {service}: check its name, that a workload serves it, and that it is exported"
    )]
    ServiceUnknown {
        /// The service.
        service: ServiceName,
    },
    /// The service is offered, without this port.
    #[error(
        "service {service} has no port {port}: check the port, or declare it where the service is served"
    )]
    PortUnknown {
        /// The service.
        service: ServiceName,
        /// The port that was asked for.
        port: u16,
    },
    /// It is offered, and no endpoint takes requests.
    #[error("no endpoint of {service} takes requests: of {total} none is healthy")]
    NoEndpoint {
        /// The service.
        service: ServiceName,
        /// How many endpoints there are.
        total: u32,
    },
    /// No gateway of this cluster answers.
    #[error("no gateway answers, and no endpoint of {service} could be reached without one")]
    NoGateway {
        /// The service.
        service: ServiceName,
    },
    /// A peer is not one of those that may serve the service.
    #[error("{endpoint} is {identity}, which may not serve {service}")]
    WrongIdentity {
        /// The peer.
        endpoint: String,
        /// Who it is.
        identity: SpiffeId,
        /// The service.
        service: ServiceName,
    },
    /// A QUIC connection could not be made, or ended.
    #[error("{endpoint}: {text}")]
    Connection {
        /// The peer.
        endpoint: String,
        /// The stable word.
        reason: &'static str,
        /// What happened.
        text: String,
    },
    /// The application reset the request with an error code of HTTP/2.
    #[error("the application at {endpoint} reset the request with code {code} of HTTP/2")]
    ResetStream {
        /// The peer.
        endpoint: String,
        /// The code (RFC 9113 section 7).
        code: u32,
    },
    /// Nothing at all is heard of a peer whose connection stands.
    #[error("nothing is heard of {endpoint} on the connection to it, another one is tried")]
    Unresponsive {
        /// The peer.
        endpoint: String,
    },
    /// The peer refused the stream.
    #[error("{endpoint} refused: {}", refusal_text(*code))]
    Refused {
        /// The peer.
        endpoint: String,
        /// A [`CloseCode`], perhaps of a later release.
        code: u64,
    },
    /// The peer took the request, and then could not connect to the application.
    #[error("the application behind {endpoint} no longer accepts connections")]
    Undelivered {
        /// The peer.
        endpoint: String,
        /// What was in the way.
        code: CloseCode,
    },
    /// The peer allows no further stream.
    #[error(
        "{endpoint} has as many streams open as it allows one peer: raise limits.max-streams-per-peer there, or add endpoints"
    )]
    StreamLimit {
        /// The peer.
        endpoint: String,
    },
    /// Time ran out.
    #[error("{what} within {:?}", rounded(*limit))]
    Timeout {
        /// What did not happen.
        what: &'static str,
        /// How long it was waited for.
        limit: Duration,
    },
    /// The time that a route gives a request, or its caller, is over.
    #[error("there was no answer within {:?}, which is all that the route or the caller allows", rounded(*after))]
    RequestTimeout {
        /// How long the last try took.
        after: Duration,
    },
    /// A route holds the request back.
    #[error(transparent)]
    BackendLimit(#[from] BackendLimitError),
    /// A connection came to the port for captured ones, and was not captured.
    #[error(
        "not captured: {error}; applications connect to where they mean to go, not to the sidecar's port"
    )]
    NotCaptured {
        /// What the system says.
        error: String,
    },
    /// A virtual address that nothing has.
    #[error(
        "nothing in the mesh has the address {addr}: its service is gone, or was never asked for by name here"
    )]
    VipUnknown {
        /// The address.
        addr: SocketAddr,
    },
    /// Nobody could say now what a virtual address stands for.
    #[error("what {addr} stands for cannot be found out now: {why}")]
    VipUnavailable {
        /// The address.
        addr: SocketAddr,
        /// Why.
        why: String,
    },
    /// The destination is outside the mesh, where nothing may go.
    #[error("{addr} is outside the mesh, and the setting outside refuses that")]
    OutsideMesh {
        /// The destination.
        addr: SocketAddr,
    },
    /// The destination outside the mesh could not be connected to.
    #[error("{addr}, outside the mesh, cannot be reached: {error}")]
    OutsideUnreachable {
        /// The destination.
        addr: SocketAddr,
        /// What the system says.
        error: String,
    },
    /// The application went away before there was an answer.
    #[error("the application reset its connection before the service answered")]
    ClientGone,
    /// No descriptor is left for another connection.
    #[error(transparent)]
    Descriptors(#[from] DescriptorLimitError),
    /// Too many connections are open.
    #[error("{limit} connections are open, which is the limit: raise limits.max-connections")]
    Overloaded {
        /// The limit.
        limit: u32,
    },
}

fn refusal_text(code: u64) -> String {
    match CloseCode::from_code(code) {
        // which rule it was is told to the operators of the service, not to its callers
        Some(CloseCode::Denied) => {
            format!("{}; `causeway policy test` in its cluster names the rule", CloseCode::Denied.meaning())
        }
        Some(code) => code.meaning().to_owned(),
        None => format!("for a reason of a later release (code {code})"),
    }
}

impl OutboundError {
    /// The stable word for logs and metrics: the close codes' own where there is one.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::ServiceUnknown { .. } => CloseCode::ServiceUnknown.reason(),
            Self::PortUnknown { .. } => CloseCode::PortUnknown.reason(),
            Self::NoEndpoint { .. } => "no-endpoint",
            Self::NoGateway { .. } => "no-gateway",
            Self::WrongIdentity { .. } => CloseCode::WrongIdentity.reason(),
            Self::Connection { reason, .. } => reason,
            Self::Refused { code, .. } => CloseCode::from_code(*code).map_or("refused", CloseCode::reason),
            Self::Undelivered { code, .. } => code.reason(),
            Self::ResetStream { .. } => "upstream-closed",
            Self::Unresponsive { .. } => "silent",
            Self::NotCaptured { .. } => "not-captured",
            Self::VipUnknown { .. } => "vip-unknown",
            Self::VipUnavailable { .. } => "vip-unavailable",
            Self::OutsideMesh { .. } => "outside-mesh",
            Self::OutsideUnreachable { .. } => "outside-unreachable",
            Self::Timeout { .. } => "connect-timeout",
            Self::RequestTimeout { .. } => "request-timeout",
            Self::BackendLimit(closed) => closed.reason(),
            Self::Descriptors(_) => DescriptorLimitError::REASON,
            Self::ClientGone => CloseCode::TcpReset.reason(),
            Self::StreamLimit { .. } | Self::Overloaded { .. } => CloseCode::Overloaded.reason(),
        }
    }
}

/// `time` with as many digits as tell something: what is left of a time limit has nanoseconds.
fn rounded(time: Duration) -> Duration {
    let step = if time < Duration::from_secs(1) { 1 } else { 100 };
    let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    if millis == 0 { time } else { Duration::from_millis(millis.saturating_add(step / 2) / step * step) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_more_than_its_reason() {
        for &code in CloseCode::ALL {
            let failure =
                OutboundError::Refused { endpoint: "payments.shop:80".into(), code: code.code().into() };
            let text = failure.to_string();
            assert_eq!(failure.reason(), code.reason());
            assert!(!text.ends_with(&format!("refused: {}", code.reason())), "{text}");
        }
        let refused = refusal_text(CloseCode::UpstreamRefused.code().into());
        assert!(refused.starts_with("nobody listens at the port of the application"), "{refused}");
    }

    #[test]
    fn times_have_no_more_digits_than_tell_something() {
        let time = Duration::from_nanos(2_967_640_185);
        let timeout = OutboundError::Timeout { what: "no answer", limit: time }.to_string();
        assert_eq!(timeout, "no answer within 3s");
        let late = OutboundError::RequestTimeout { after: time }.to_string();
        assert!(late.starts_with("there was no answer within 3s, "), "{late}");
    }
}
