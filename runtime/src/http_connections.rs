//! How the HTTP servers of a process treat connections: how many at once, how long a client may take, how they end.
//! Plain and TLS servers share it; what is served is theirs.

mod limit;

pub(crate) use limit::ConnectionLimiter;

use axum_server::{Handle, Server};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const LOG_TARGET: &str = "causeway_runtime::connections";

/// How long a client may take until its first request is there, a TLS handshake included.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client may take to send the headers of a request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// How often an HTTP/2 client is asked whether it is still there.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// How long requests in flight may take after shutdown began.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// Sets a server's timeouts and the handle by which [`serve_until_cancelled`] stops it.
pub(crate) fn with_timeouts<A>(
    mut server: Server<SocketAddr, A>,
    handle: &Handle<SocketAddr>,
) -> Server<SocketAddr, A> {
    server.http_builder().http1().header_read_timeout(HEADER_TIMEOUT);
    server.http_builder().http2().keep_alive_interval(PING_INTERVAL);
    server.handle(handle.clone()).first_request_timeout(FIRST_REQUEST_TIMEOUT).accept_error_handler(
        |peer, error| tracing::debug!(target: LOG_TARGET, ?peer, %error, "a connection was refused"),
    )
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
