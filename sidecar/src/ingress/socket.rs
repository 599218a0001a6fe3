//! A client's TCP socket, as a stream for TLS and HTTP.

use super::client::IngressClient;
use causeway_http::poll_read_tcp;
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, ErrorKind, IoSlice};
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// How much unsent data the kernel takes for one client.
const MAX_UNSENT_BYTES: u32 = 32 << 10;
/// Finds the clients of silent WebSockets and streams that have disappeared.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Keeps its client within the limits for as long as it exists, also in a WebSocket.
pub(crate) struct ClientSocket(pub(crate) Arc<IngressClient>);

impl ClientSocket {
    /// Makes the kernel close `tcp` if the client takes no data for `timeout`.
    pub(crate) fn limit(tcp: &TcpStream, timeout: Duration) {
        // some emulated kernels lack these options
        let socket = SockRef::from(tcp);
        let results = [
            socket.set_tcp_user_timeout(Some(timeout)),
            socket.set_tcp_notsent_lowat(MAX_UNSENT_BYTES),
            socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE)),
        ];
        for error in results.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "cannot set a limit on the client's socket");
        }
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        poll_read_tcp(&self.0.tcp, cx, buffer).map_ok(drop)
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let tcp = &*self.0.tcp;
        loop {
            ready!(tcp.poll_write_ready(cx))?;
            match tcp.try_io(Interest::WRITABLE, || SockRef::from(tcp).send_vectored(slices)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(SockRef::from(&*self.0.tcp).shutdown(Shutdown::Write))
    }
}
