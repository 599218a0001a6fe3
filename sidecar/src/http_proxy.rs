//! Requests: each one that an application sends is carried on a stream of its own, to an endpoint chosen for it.
//!
//! `speech` tells which connections bring requests. `connection` and `client` are the caller's side, with `ruled`, `tries` and `hedge` for
//! requests that have a route; `server`, `call` and `voice` are that of the workload that is called. How a request is said on its stream, how
//! applications are spoken to, and what of its fields passes, is `causeway-http`'s.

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

/// How a message ended that was cut short, if the stream or its connection did that.
fn relay_end_of(error: &BodyError) -> Option<RelayEnd> {
    match error {
        BodyError::Reset(code) => Some(RelayEnd::Stream(*code)),
        BodyError::ConnectionLost(reason) => Some(RelayEnd::Connection(reason)),
        _ => None,
    }
}
