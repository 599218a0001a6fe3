//! HTTP/2 (RFC 9113) with applications, on both sides of the mesh.
//!
//! It stands on `h2` itself, for hyper tells neither of interim responses nor of the codes of resets, and sends all requests on one connection,
//! however few that may carry.

mod body;
mod client;
mod server;
mod writer;

pub use body::Http2Body;
pub(crate) use client::{Http2ConnectError, Http2Connection, Http2StreamPermit};
pub use server::{ResetStream, serve};

use h2::Reason;

/// How many bytes of a body may arrive before they are passed on. With applications on the same host this limits no throughput, and it bounds
/// the memory that a body takes whose reader is slow.
const STREAM_WINDOW: u32 = 256 << 10;
/// The same for all bodies of a connection: more than they can have together, so that none waits for the reader of another one.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// The longest header section, in bytes.
const MAX_HEADER_LIST_SIZE: u32 = 64 << 10;

/// An error by which a body ends, and the code that the other end is told.
pub trait ResetCode {
    /// The error code (RFC 9113 section 7).
    fn reset_code(&self) -> u32 {
        Reason::INTERNAL_ERROR.into()
    }
}
