//! The connection of an HTTP/1.1 peer: plain TCP, or a layer such as TLS on top of it.

use bytes::BufMut;
use causeway_runtime::tcp::try_read_draining;
use parking_lot::Mutex;
use socket2::SockRef;
use std::fmt;
use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;

trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// Reads and writes in place of the TCP socket.
pub(super) struct SocketLayer(Mutex<Box<dyn Duplex>>);

/// Shows whether a client has sent a request before it had the previous response.
#[derive(Clone, Debug, Default)]
pub struct PipeliningFlag(Arc<AtomicBool>);

impl PipeliningFlag {
    /// Whether data has followed the end of a request. It is known once that body has been read.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A connection. Its reader, writer and tunnel each have a clone.
#[derive(Clone)]
pub struct Http1Socket {
    pub(super) tcp: Arc<TcpStream>,
    pub(super) layer: Option<Arc<SocketLayer>>,
    pub(super) pipelining: Option<PipeliningFlag>,
}

impl Http1Socket {
    /// A connection whose data passes through `layer`, which uses `tcp`.
    pub fn layered(
        tcp: Arc<TcpStream>,
        layer: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Self {
        let layer = Arc::new(SocketLayer(Mutex::new(Box::new(layer))));
        Self { tcp, layer: Some(layer), pipelining: None }
    }

    /// Sets `flag` when the client pipelines requests.
    #[must_use]
    pub fn with_pipelining_flag(self, flag: PipeliningFlag) -> Self {
        Self { pipelining: Some(flag), ..self }
    }

    pub(super) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut impl BufMut,
    ) -> Poll<io::Result<usize>> {
        if let Some(layer) = &self.layer {
            let mut layer = layer.0.lock();
            return pin!(layer.read_buf(buffer)).poll(cx);
        }
        poll_read_tcp(&self.tcp, cx, buffer)
    }

    /// Shuts down the write half. An error would mean that the connection is already closed.
    pub(super) fn finish(&self) {
        if let Some(layer) = &self.layer {
            // All data is flushed, so only a full socket can lose TLS's closing alert.
            let _ = Pin::new(&mut *layer.0.lock())
                .poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
        let _ = SockRef::from(&*self.tcp).shutdown(Shutdown::Write);
    }
}

/// Reads from a socket that others may write to. Returns the number of bytes, or 0 at the end.
pub fn poll_read_tcp(
    tcp: &TcpStream,
    cx: &mut Context<'_>,
    buffer: &mut impl BufMut,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(tcp.poll_read_ready(cx))?;
        match try_read_draining(tcp, buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            read => return Poll::Ready(read),
        }
    }
}

impl SocketLayer {
    pub(super) fn poll_write(
        &self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(cx, slices)
    }

    pub(super) fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_flush(cx)
    }
}

impl From<Arc<TcpStream>> for Http1Socket {
    fn from(tcp: Arc<TcpStream>) -> Self {
        Self { tcp, layer: None, pipelining: None }
    }
}

impl From<TcpStream> for Http1Socket {
    fn from(tcp: TcpStream) -> Self {
        Arc::new(tcp).into()
    }
}

impl fmt::Debug for Http1Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tcp.fmt(f)
    }
}
