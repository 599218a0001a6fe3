//! Upgraded connections, whose bytes are relayed unchanged.

use super::Http1Socket;
use super::reader::Http1Reader;
use super::writer::write;
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

/// A connection after an upgrade or `CONNECT`.
#[derive(Debug)]
pub struct Http1Tunnel(Http1Reader);

/// The read half of a tunnel.
#[derive(Debug)]
pub struct TunnelReader(Http1Reader);

/// The write half of a tunnel.
#[derive(Debug)]
pub struct TunnelWriter(Http1Socket);

/// Resolves to the tunnel once the response that accepts the upgrade is written.
#[derive(Debug)]
pub struct PendingUpgrade(pub(super) oneshot::Receiver<Http1Tunnel>);

impl Http1Tunnel {
    pub(super) fn new(reader: Http1Reader) -> Self {
        Self(reader)
    }

    /// The TCP connection that carries it.
    pub fn tcp(&self) -> Arc<TcpStream> {
        Arc::clone(&self.0.socket.tcp)
    }

    /// Splits the tunnel into its halves.
    pub fn split(self) -> (TunnelReader, TunnelWriter) {
        let socket = self.0.socket.clone();
        (TunnelReader(self.0), TunnelWriter(socket))
    }
}

impl TunnelReader {
    /// Reads the next bytes; empty at the end.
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

    /// Shuts down the write half.
    pub fn finish(self) {
        self.0.finish();
    }
}

impl PendingUpgrade {
    /// Waits for the tunnel; `None` if the connection closed.
    pub async fn wait(self) -> Option<Http1Tunnel> {
        self.0.await.ok()
    }
}
