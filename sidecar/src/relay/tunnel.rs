//! Tunnels after a protocol upgrade. The bytes travel as the request and response bodies.

use crate::access_log::ByteMeter;
use crate::peer::StreamPeer;
use causeway_http::{
    Http1Tunnel, MessageReadError, MessageWriteError, MessageWriter, PeerBody, StallTracker,
    TunnelReader, TunnelWriter, data,
};
use causeway_model::ReasonCode;
use causeway_transport::DataRecvStream;
use http_body_util::BodyExt;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

/// How long the last bytes of an end that has closed may take to pass.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a tunnel ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TunnelError {
    /// Reading from the application failed.
    #[error("cannot read from the local application: {0}")]
    ApplicationRead(io::Error),
    /// Writing to it failed.
    #[error("cannot write to the local application: {0}")]
    ApplicationWrite(io::Error),
    /// Receiving from the peer failed.
    #[error(transparent)]
    Receive(#[from] MessageReadError),
    /// Sending to the peer failed.
    #[error(transparent)]
    Send(#[from] MessageWriteError<io::Error>),
}

impl TunnelError {
    /// The stable reason for logs and metrics.
    pub(crate) fn reason(&self) -> ReasonCode {
        match self {
            Self::ApplicationRead(_) | Self::ApplicationWrite(_) => ReasonCode::TcpReset,
            Self::Receive(error) => error.reason(),
            Self::Send(error) => error.reason(),
        }
    }
}

/// Relays bytes in both directions until both ends have finished.
pub(crate) async fn relay_tunnel(
    tunnel: Http1Tunnel,
    writer: &mut MessageWriter,
    body: PeerBody<DataRecvStream>,
    meter: &ByteMeter,
    peer: &StreamPeer,
) -> Result<(), TunnelError> {
    let (read, write) = tunnel.split();
    let mut sending = pin!(copy_to_peer(read, writer, meter));
    let mut receiving = pin!(copy_from_peer(body, write, meter, peer));
    tokio::select! {
        sent = &mut sending => finish_other_direction(sent, receiving).await,
        received = &mut receiving => finish_other_direction(received, sending).await,
    }
}

/// A write can fail before the last bytes of the end that has closed are read, such as the close
/// frame of a WebSocket.
async fn finish_other_direction(
    first: Result<(), TunnelError>,
    other: impl Future<Output = Result<(), TunnelError>>,
) -> Result<(), TunnelError> {
    match first {
        Ok(()) => other.await,
        Err(TunnelError::Send(_) | TunnelError::ApplicationWrite(_)) => {
            Box::pin(timeout(LAST_BYTES_TIMEOUT, other)).await.unwrap_or(Ok(())).and(first)
        }
        Err(_) => first,
    }
}

async fn copy_to_peer(
    mut from: TunnelReader,
    writer: &mut MessageWriter,
    meter: &ByteMeter,
) -> Result<(), TunnelError> {
    loop {
        let bytes = match from.read().await {
            Ok(bytes) => bytes,
            Err(error) => {
                writer.break_off().await;
                return Err(TunnelError::ApplicationRead(error));
            }
        };
        if bytes.is_empty() {
            writer.finish();
            return Ok(());
        }
        let count = bytes.len();
        writer.write_all(data(bytes)).await.map_err(MessageWriteError::from)?;
        meter.add_to_mesh(count);
    }
}

async fn copy_from_peer(
    mut body: PeerBody<DataRecvStream>,
    mut to: TunnelWriter,
    meter: &ByteMeter,
    peer: &StreamPeer,
) -> Result<(), TunnelError> {
    while let Some(frame) = body.frame().await {
        let bytes = frame?.into_data().unwrap_or_default();
        let count = bytes.len();
        tokio::select! {
            biased;
            written = to.write(bytes) => written.map_err(TunnelError::ApplicationWrite)?,
            never = peer.track_stall() => match never {},
        }
        meter.add_from_mesh(count);
    }
    to.finish();
    Ok(())
}
