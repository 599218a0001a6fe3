//! Who speaks first on a connection on which nobody has said anything.

use super::{ChunksResult, RelayEnd, RelayStream, read_ready};
use crate::access_log::ByteMeter;
use std::io;
use std::time::Duration;

/// Whose word was the first.
pub(crate) enum FirstSender<T> {
    /// The TCP side's. Nothing was taken of it.
    Tcp(T),
    /// The stream's, or its end.
    Stream(ChunksResult),
    /// Nobody's: the connection ended so.
    Neither(RelayEnd),
}

/// Waits for the first word on `stream`, or until `said` resolves, which is when the TCP side has said one; for `idle` at most (zero is for
/// ever).
pub(crate) async fn wait_first_sender<T>(
    tcp_data: impl Future<Output = io::Result<T>>,
    stream: &mut RelayStream,
    meter: &ByteMeter,
    idle: Duration,
) -> FirstSender<T> {
    tokio::select! {
        // what the stream said is the TCP side's, whatever that says at the same time
        biased;
        received = read_ready(stream.halves().1) => FirstSender::Stream(received),
        tcp_data = tcp_data => tcp_data.map_or(FirstSender::Neither(RelayEnd::TcpReset), FirstSender::Tcp),
        () = meter.idle(idle) => FirstSender::Neither(RelayEnd::Idle),
    }
}
