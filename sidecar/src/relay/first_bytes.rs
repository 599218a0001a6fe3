//! Waits for the first data on a connection, from either side.

use super::RelayContext;
use super::idle::wait_idle;
use crate::quic_stream::{ChunksResult, RelayEnd, RelayStream, read_ready};
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;

/// Which side sent first.
pub(crate) enum FirstSender<T> {
    /// The TCP side. No bytes were consumed.
    Tcp(T),
    /// The stream, with its data or its end.
    Stream(ChunksResult),
    /// The connection ended before either side sent.
    Neither(RelayEnd),
}

/// Waits up to `idle` (zero disables it) for data on `stream`, or for `tcp_data` to resolve.
pub(crate) async fn wait_first_sender<T>(
    tcp: &TcpStream,
    tcp_data: impl Future<Output = io::Result<T>>,
    stream: &mut RelayStream,
    context: RelayContext<'_>,
    idle: Duration,
) -> FirstSender<T> {
    let id = stream.halves().0.id();
    tokio::select! {
        // stream data must reach the TCP side even if both send at once
        biased;
        received = read_ready(stream.halves().1) => FirstSender::Stream(received),
        tcp_data = tcp_data => tcp_data.map_or(
            FirstSender::Neither(RelayEnd::TcpReset), FirstSender::Tcp
        ),
        () = wait_idle(tcp, id, context, idle) => FirstSender::Neither(RelayEnd::Idle),
    }
}
