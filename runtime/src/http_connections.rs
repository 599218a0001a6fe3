//! Connection limits, timeouts and graceful shutdown for the HTTP and HTTPS servers.

mod limit;
mod preamble;

pub(crate) use limit::ConnectionLimiter;
pub(crate) use preamble::PreambleAcceptor;
pub use preamble::PreambleReader;

use axum_server::{Handle, Server};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Timeout for a client's first request, including the TLS handshake.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for reading request headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// Bytes buffered for a slow client. This also limits the request headers of HTTP/1.1.
const MAX_BUFFER: usize = 64 * 1024;
/// Interval between HTTP/2 keep-alive pings.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// How long requests in flight may continue after shutdown begins.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// Sets a server's timeouts and the handle that [`serve_until_cancelled`] uses to stop it.
pub(crate) fn with_timeouts<A>(
    mut server: Server<SocketAddr, A>,
    handle: &Handle<SocketAddr>,
) -> Server<SocketAddr, A> {
    server.http_builder().http1().header_read_timeout(HEADER_TIMEOUT).max_buf_size(MAX_BUFFER);
    server.http_builder().http2().keep_alive_interval(PING_INTERVAL).max_send_buf_size(MAX_BUFFER);
    server
        .handle(handle.clone())
        .first_request_timeout(FIRST_REQUEST_TIMEOUT)
        .accept_error_handler(|peer, error| tracing::debug!(?peer, %error, "refused a connection"))
}

/// Serves until `token` is cancelled, then lets requests in flight finish within
/// [`SHUTDOWN_GRACE`].
pub(crate) async fn serve_until_cancelled(
    serving: impl Future<Output = io::Result<()>>,
    handle: Handle<SocketAddr>,
    token: CancellationToken,
) -> io::Result<()> {
    let mut serving = pin!(serving);
    tokio::select! {
        end = &mut serving => return end,
        () = token.cancelled() => {}
    }
    handle.graceful_shutdown(Some(SHUTDOWN_GRACE));
    serving.await
}
