//! Classifies errors that occur after an endpoint has accepted a request.

use crate::access_log::AccessLogEntry;
use crate::outbound::error::OutboundError;
use crate::quic_stream::RelayEnd;
use causeway_http::MessageReadError;
use causeway_wire::CloseCode;

/// The close code, if the endpoint accepted the request but delivered none of it to the
/// application.
pub(super) fn undelivered_code(error: &MessageReadError) -> Option<CloseCode> {
    let MessageReadError::Reset(code) = error else { return None };
    CloseCode::from_code(*code).filter(|code| code.is_undelivered())
}

/// Converts an error that occurred after the endpoint accepted the request.
pub(super) fn response_error(error: &MessageReadError, access: &AccessLogEntry) -> OutboundError {
    let endpoint = access.dst.map_or_else(String::new, |(_, instance)| instance.to_string());
    if let MessageReadError::ResetStream(code) = error {
        return OutboundError::ResetStream { endpoint, code: *code };
    }
    if let Some(code) = undelivered_code(error) {
        return OutboundError::Undelivered { endpoint, code };
    }
    OutboundError::Connection { endpoint, reason: error.reason(), text: error.to_string() }
}

/// Maps a body error to a relay end, if the stream or its connection caused it.
pub(super) fn relay_end_of(error: &MessageReadError) -> Option<RelayEnd> {
    match error {
        MessageReadError::Reset(code) => Some(RelayEnd::Stream(*code)),
        MessageReadError::ConnectionLost(reason) => Some(RelayEnd::Connection(*reason)),
        _ => None,
    }
}

/// Tells the balancer if the endpoint's stream or connection failed before the response.
pub(super) fn record_response_failure(error: &MessageReadError, access: &AccessLogEntry) {
    if let (Some(end), Some(pick)) = (relay_end_of(error), access.pick()) {
        pick.record_end(end, access.meter.bytes());
    }
}
