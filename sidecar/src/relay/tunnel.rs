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

/// Why a tunnel ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TunnelError {
    /// The application's connection failed.
    #[error("the application's connection failed: {0}")]
    Application(#[from] io::Error),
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
            Self::Application(_) => ReasonCode::TcpReset,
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
    tokio::try_join!(copy_to_peer(read, writer, meter), copy_from_peer(body, write, meter, peer))
        .map(|_| ())
}

async fn copy_to_peer(
    mut from: TunnelReader,
    writer: &mut MessageWriter,
    meter: &ByteMeter,
) -> Result<(), TunnelError> {
    loop {
        let bytes = from.read().await?;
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
            written = to.write(bytes) => written?,
            never = peer.track_stall() => match never {},
        }
        meter.add_from_mesh(count);
    }
    to.finish();
    Ok(())
}
