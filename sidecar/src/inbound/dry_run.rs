//! Dry-run refusals of opaque connections.

use crate::access_log::{AccessLogEntry, DryRunDenial};
use crate::peer::StreamPeer;
use crate::quic_stream::{RelayEnd, RelayStream};
use crate::relay::{FirstSender, RelayContext, RelayPrelude, reset_tcp, wait_first_sender};
use causeway_wire::CloseCode;
use std::time::Duration;
use tokio::net::TcpStream;

/// Records the dry-run `decision` once either side sends data. Before that, the client may abandon
/// the stream and send HTTP requests, which are evaluated individually.
pub(super) async fn record_dry_run_on_data(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    decision: &DryRunDenial,
    access: &mut AccessLogEntry,
    peer: &StreamPeer,
    idle: Duration,
) -> Result<Option<Box<RelayPrelude>>, RelayEnd> {
    let mut byte = [0];
    let context = RelayContext { meter: &access.meter, readers: peer.readers() };
    let first = wait_first_sender(tcp, tcp.peek(&mut byte), stream, context, idle).await;
    let data = match &first {
        FirstSender::Tcp(count) => *count > 0,
        FirstSender::Stream(Ok(None)) => !stream.is_abandoned().await,
        FirstSender::Stream(received) => received.is_ok(),
        FirstSender::Neither(_) => false,
    };
    if data {
        access.record_dry_run_refusal(decision);
    }
    match first {
        FirstSender::Tcp(_) => Ok(None),
        FirstSender::Stream(received) => {
            Ok(Some(Box::new(RelayPrelude { received: Some(received), ..RelayPrelude::default() })))
        }
        FirstSender::Neither(end) => {
            stream.abort(CloseCode::TcpReset);
            reset_tcp(tcp);
            Err(end)
        }
    }
}
