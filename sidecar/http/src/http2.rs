//! HTTP/2 (RFC 9113) toward applications, as client and server.
//!
//! It uses `h2` directly, because hyper exposes neither interim responses nor reset codes, and
//! sends all requests on one connection regardless of its stream limit.

mod body;
mod cancellations;
mod client;
mod connection;
mod limits;
mod paced_reads;
mod request_queue;
mod server;
mod window_tuner;
mod writer;

pub use connection::Http2StreamPermit;
pub(crate) use connection::{Http2ConnectError, Http2Connection};
pub use limits::Http2Limits;
pub use server::{ResetStream, serve};

/// The connection window. It exceeds the sum of the stream windows, so that a slow reader cannot
/// block other streams.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// Maximum size of a header list in bytes.
const MAX_HEADER_LIST_SIZE: u32 = 64 << 10;
