//! HTTP/1.1 (RFC 9112) with applications, on both sides of the mesh.
//!
//! hyper is made for the ends of a connection: it answers what is for the application behind a proxy (`100 Continue`), refuses targets that
//! applications understand, and leaves out trailers that nobody has announced. So this is on `httparse`, and passes on what it reads.

mod body;
mod chunk;
mod client;
mod head;
mod reader;
mod server;
mod target;
mod tunnel;
mod writer;

pub use body::Http1Body;
pub use client::HalfCloseHandle;
pub(crate) use client::Http1Connection;
pub use head::Http1ParseError;
pub(crate) use head::RawTarget;
pub use head::ReasonPhrase;
pub use server::{Http1Requester, serve};
pub(crate) use target::{forwarded_target, normalize_target, with_path};
pub use tunnel::{Http1Tunnel, PendingUpgrade, TunnelReader, TunnelWriter};

use std::time::Duration;

/// The most fields of a header section, and of trailers.
pub(crate) const MAX_HEADER_COUNT: usize = 256;
/// The longest header section, and the longest trailers, in bytes.
const MAX_HEAD: usize = 64 << 10;

/// How long the rest of a request may take whose response is over. A connection that is closed before that is reset, which can cost whoever
/// made the request the response.
const LINGER: Duration = Duration::from_secs(30);

/// How the end of a body is told (RFC 9112 section 6.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyFraming {
    /// There is none.
    Empty,
    /// It has so many bytes.
    Length(u64),
    /// It comes in chunks, of which the last one is empty.
    Chunked,
    /// It goes on until the connection ends.
    UntilClose,
}
