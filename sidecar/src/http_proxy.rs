//! The HTTP proxy. Each request gets its own stream and its own endpoint pick.
//!
//! `protocol_detection` decides which connections are HTTP. The client side is `connection` and
//! `outbound_request`, with `route_filters`, `retry` and `hedge` for routed requests. The server
//! side is `inbound_request`, `upstream_request` and `responder`. Framing, HTTP codecs and header
//! filtering are in `causeway-http`.

mod authorization;
pub(crate) mod connection;
mod deadline;
mod denied;
mod end_user;
mod half_close;
mod hedge;
mod idle;
pub(crate) mod inbound_request;
mod interim;
mod mesh_body;
mod mirror;
mod outbound_request;
pub(crate) mod protocol_detection;
mod request_stream;
mod responder;
mod response_body;
mod retry;
mod route_filters;
mod tunnel;
mod upstream_error;
mod upstream_request;

pub(crate) use end_user::EndUserVerifier;

use crate::relay::RelayEnd;
use causeway_http::BodyError;

/// Maps a body error to a relay end, if the stream or its connection caused it.
fn relay_end_of(error: &BodyError) -> Option<RelayEnd> {
    match error {
        BodyError::Reset(code) => Some(RelayEnd::Stream(*code)),
        BodyError::ConnectionLost(reason) => Some(RelayEnd::Connection(reason)),
        _ => None,
    }
}
