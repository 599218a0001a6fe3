//! HTTP between sidecars. Each request has its own QUIC stream. Its head, body and trailers follow
//! the stream header as frames, and the response returns in the same way.
//!
//! This crate owns the framing, header filtering, the responses that the mesh generates, and
//! HTTP/1.1 and HTTP/2 toward applications. It does not select endpoints or authorize requests.

mod admission_class;
mod app_error;
mod body_progress;
mod connection_auth;
mod frame;
mod head;
mod headers;
mod http1;
mod http2;
mod interim;
mod pool;
mod refusal;
mod replay;
mod request_target;
mod send_queue;
mod stream;
mod stream_error;

/// Timeout for a request head, from its first byte.
pub const HEADER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

pub use app_error::{
    AppError, Delivery, Http1ParseError, ResponseAbortCause, ResponseBodyError, SendRequestError,
};
pub use body_progress::{BodyProgress, BodyProgressState, WatchedBody};
pub use connection_auth::binds_connection;
pub use frame::{HeadCodec, data, encode_reset, frame, part};
pub use head::{
    EncodedLoad, ReasonPhrase, RequestHead, ResponseHead, join_cookies, sanitize_from_outside,
    sanitize_from_peer,
};
pub use headers::{
    AUTH_DEPTH, CLOSED, HEDGED, HOP, IDENTITY, PINNED_CONNECTION, REASON, SESSION, content_length,
    is_grpc,
};
pub use http1::{
    HalfCloseHandle, Http1Connection, Http1Requester, Http1Socket, Http1Tunnel, PendingUpgrade,
    PipeliningFlag, TunnelReader, TunnelWriter, poll_read_tcp, serve as serve_http1,
};
pub use http2::{Http2Limits, Http2StreamPermit, ResetStream, serve as serve_http2};
pub use interim::{InterimResponses, InterimSender, MAX_INTERIM};
pub use pool::{AppConnectionPool, AppHttpVersion, AppPoolError, AppSender};
pub use refusal::{
    HttpRefusal, RefusingHop, WithholdResponse, is_denied, is_rate_limited, refusal_reason,
};
pub use replay::ReplayBody;
pub use request_target::encode_fragment;
pub use send_queue::unsent_bytes;
pub use stream::{
    ChunkSource, MeshBody, MessageReader, MessageWriter, PeerBody, StallTracker, TunnelSource,
};
pub use stream_error::{HeadError, HttpFrameError, MessageReadError, MessageWriteError};

/// The body of a message that an application sends, over either HTTP version.
pub type AppBody = http_body_util::combinators::BoxBody<bytes::Bytes, AppError>;
