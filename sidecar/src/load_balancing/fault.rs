//! Decides whether a failure is the endpoint's fault or the network path's.

use crate::quic_stream::RelayEnd;
use causeway_balance::EndpointFault;
use causeway_model::ReasonCode;
use causeway_wire::CloseCode;

/// The endpoint's fault when a relay ended with `end` before the endpoint's first byte.
pub(crate) fn relay_end_fault(end: RelayEnd) -> Option<EndpointFault> {
    match end {
        RelayEnd::Connection(reason) => connection_fault(reason).map(|_| EndpointFault::Broken),
        RelayEnd::Stream(code) => match CloseCode::from_code(code) {
            Some(CloseCode::TcpReset | CloseCode::Internal | CloseCode::Overloaded) => {
                Some(EndpointFault::Broken)
            }
            _ => None,
        },
        _ => None,
    }
}

/// The endpoint's fault if its connection failed or closed for `reason`.
pub(crate) fn connection_fault(reason: ReasonCode) -> Option<EndpointFault> {
    match CloseCode::from_reason(reason) {
        // the connection was replaced, or this side closed it
        Some(
            CloseCode::Done | CloseCode::Superseded | CloseCode::Revoked | CloseCode::LinkRemoved,
        ) => None,
        Some(
            CloseCode::GoingAway
            | CloseCode::WrongIdentity
            | CloseCode::WrongRole
            | CloseCode::InstanceGone
            | CloseCode::Draining
            | CloseCode::Overloaded,
        ) => Some(EndpointFault::Refused),
        Some(_) => Some(EndpointFault::Broken),
        // assume that a timeout is caused by the path
        None if reason == ReasonCode::TimedOut => None,
        None => Some(EndpointFault::Broken),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::{OutboundError, endpoint_fault};
    use std::time::Duration;

    fn refused(code: CloseCode) -> OutboundError {
        OutboundError::Refused { endpoint: "x".into(), code: code.code().into() }
    }

    fn lost(reason: ReasonCode) -> OutboundError {
        OutboundError::Connection { endpoint: "x".into(), reason, text: String::new() }
    }

    #[test]
    fn path_and_client_failures_are_not_endpoint_faults() {
        for failure in [
            refused(CloseCode::Denied),
            refused(CloseCode::DeadlineExceeded),
            refused(CloseCode::ProtocolViolation),
            lost(ReasonCode::TimedOut),
            lost(ReasonCode::Superseded),
            OutboundError::Unresponsive { endpoint: "x".into() },
            OutboundError::StreamLimit { endpoint: "x".into() },
            OutboundError::Timeout { what: "x", limit: Duration::ZERO },
            OutboundError::NoGateway { service: "a.b".parse().unwrap() },
            OutboundError::ClientGone,
        ] {
            assert_eq!(endpoint_fault(&failure), None, "{failure}");
        }
        for end in [
            RelayEnd::Done,
            RelayEnd::TcpReset,
            RelayEnd::Connection(ReasonCode::TimedOut),
            RelayEnd::Stream(39),
            RelayEnd::Stream(1 << 40),
        ] {
            assert_eq!(relay_end_fault(end), None, "{end:?}");
        }
    }

    #[test]
    fn refusals_and_broken_connections_are_different_faults() {
        for code in [CloseCode::UpstreamRefused, CloseCode::Draining, CloseCode::PortUnknown] {
            assert_eq!(endpoint_fault(&refused(code)), Some(EndpointFault::Refused));
        }
        assert_eq!(endpoint_fault(&lost(ReasonCode::GoingAway)), Some(EndpointFault::Refused));
        assert_eq!(
            endpoint_fault(&lost(ReasonCode::ProtocolViolation)),
            Some(EndpointFault::Broken)
        );
        assert_eq!(endpoint_fault(&lost(ReasonCode::StreamClosed)), Some(EndpointFault::Broken));
        assert_eq!(relay_end_fault(RelayEnd::Stream(32)), Some(EndpointFault::Broken));
        assert_eq!(
            relay_end_fault(RelayEnd::Connection(ReasonCode::GoingAway)),
            Some(EndpointFault::Broken)
        );
    }
}
