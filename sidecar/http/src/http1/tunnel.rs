//! A connection that changed to another protocol, whose bytes are passed on as they are.

use super::reader::Http1Reader;
use super::writer::write;
use bytes::Bytes;
use socket2::SockRef;
use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

/// A connection that changed to another protocol.
#[derive(Debug)]
pub struct Http1Tunnel(Http1Reader);

/// Its reading half.
#[derive(Debug)]
pub struct TunnelReader(Http1Reader);

/// Its writing half.
#[derive(Debug)]
pub struct TunnelWriter(Arc<TcpStream>);

/// Resolves to the connection of a request once its application has read that it changes.
#[derive(Debug)]
pub struct PendingUpgrade(pub(super) oneshot::Receiver<Http1Tunnel>);

impl Http1Tunnel {
    pub(super) fn new(reader: Http1Reader) -> Self {
        Self(reader)
    }

    /// Both halves.
    pub fn split(self) -> (TunnelReader, TunnelWriter) {
        let tcp = Arc::clone(&self.0.tcp);
        (TunnelReader(self.0), TunnelWriter(tcp))
    }
}

impl TunnelReader {
    /// The next bytes, empty at the end.
    ///
    /// # Errors
    /// The connection failed.
    pub async fn read(&mut self) -> io::Result<Bytes> {
        if self.0.buffer.is_empty() {
            self.0.fill().await?;
        }
        Ok(self.0.buffer.split().freeze())
    }
}

impl TunnelWriter {
    /// Writes `bytes`.
    ///
    /// # Errors
    /// The connection failed.
    pub async fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        write(&self.0, &mut vec![bytes]).await
    }

    /// Says that nothing follows.
    pub fn finish(self) {
        // an error means that the connection is gone, which the other half is told
        let _ = SockRef::from(&*self.0).shutdown(Shutdown::Write);
    }
}

impl PendingUpgrade {
    /// The connection; `None` if it ended.
    pub async fn wait(self) -> Option<Http1Tunnel> {
        self.0.await.ok()
    }
}
