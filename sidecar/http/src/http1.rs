//! HTTP/1.1 (RFC 9112) toward applications, as client and server.
//!
//! hyper is designed for endpoints, not proxies: it sends `100 Continue` itself, rejects targets
//! that applications accept, and drops undeclared trailers. This module uses `httparse` directly
//! and forwards what it reads.

mod client;
mod reader;
mod server;
mod socket;
mod tunnel;
mod writer;

pub use client::{HalfCloseHandle, Http1Connection};
pub use server::{Http1Requester, serve};
pub use socket::{Http1Socket, PipeliningFlag, poll_read_tcp};
pub use tunnel::{Http1Tunnel, PendingUpgrade, TunnelReader, TunnelWriter};

use std::time::Duration;

/// How long to wait for the rest of a request after its response is complete. Closing earlier
/// resets the connection, which can make the client lose the response.
const LINGER: Duration = Duration::from_secs(30);

/// How the end of a body is delimited (RFC 9112 section 6.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyFraming {
    /// There is no body.
    Empty,
    /// The body has this many bytes.
    Length(u64),
    /// Chunked encoding.
    Chunked,
    /// The body ends when the connection closes.
    UntilClose,
}
