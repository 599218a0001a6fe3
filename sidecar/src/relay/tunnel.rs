//! Tunnels after a protocol upgrade. The bytes travel as the request and response bodies.

use super::flush::{DELIVERY_TIMEOUT, flush_tcp};
use super::reset::reset_tcp;
use crate::access_log::{ByteMeter, wait_unchanged};
use crate::peer::StreamPeer;
use causeway_http::{
    Http1Tunnel, MessageReadError, MessageWriteError, MessageWriter, PeerBody, StallTracker,
    TunnelReader, TunnelWriter, data, unsent_bytes,
};
use causeway_model::ReasonCode;
use causeway_transport::DataRecvStream;
use http_body_util::BodyExt;
use std::io;
use std::pin::pin;
use tokio::net::TcpStream;

/// Why a tunnel ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TunnelError {
    /// Reading from an application, or from a caller without a sidecar, failed.
    #[error("cannot read from the client or application connected to this sidecar: {0}")]
    ApplicationRead(io::Error),
    /// Writing to it failed.
    #[error("cannot write to the client or application connected to this sidecar: {0}")]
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
    let tcp = tunnel.tcp();
    let (read, write) = tunnel.split();
    let mut sending = pin!(copy_to_peer(read, writer, meter));
    let mut receiving = pin!(async {
        let received = copy_from_peer(body, write, meter, peer).await;
        Box::pin(flush_after_copy(&tcp, received)).await
    });
    let progress = || (meter.bytes(), unsent_bytes(&tcp));
    tokio::select! {
        sent = &mut sending => finish_other_direction(sent, receiving, progress).await,
        received = &mut receiving => finish_other_direction(received, sending, progress).await,
    }
}

/// Like [`relay_tunnel`], for a `caller` without a sidecar.
pub(crate) async fn relay_plain_tunnel(
    caller: Http1Tunnel,
    application: Http1Tunnel,
    meter: &ByteMeter,
) -> Result<(), TunnelError> {
    let caller_tcp = caller.tcp();
    let application_tcp = application.tcp();
    let (from_caller, to_caller) = caller.split();
    let (from_application, to_application) = application.split();
    let mut up = pin!(copy_plain(from_caller, to_application, &application_tcp, |count| {
        meter.add_from_mesh(count);
    }));
    let mut down = pin!(copy_plain(from_application, to_caller, &caller_tcp, |count| {
        meter.add_to_mesh(count);
    }));
    let progress = || (meter.bytes(), unsent_bytes(&caller_tcp), unsent_bytes(&application_tcp));
    tokio::select! {
        ended = &mut up => finish_other_direction(ended, down, progress).await,
        ended = &mut down => finish_other_direction(ended, up, progress).await,
    }
}

/// A write can fail before the last bytes of the end that has closed are read, such as the close
/// frame of a WebSocket. They pass for as long as `progress` changes.
async fn finish_other_direction<T: PartialEq>(
    first: Result<(), TunnelError>,
    other: impl Future<Output = Result<(), TunnelError>>,
    progress: impl Fn() -> T,
) -> Result<(), TunnelError> {
    match first {
        Ok(()) => other.await,
        Err(TunnelError::Send(_) | TunnelError::ApplicationWrite(_)) => {
            tokio::select! {
                ended = other => ended.and(first),
                // an end that is not reading must still see the close eventually
                () = Box::pin(wait_unchanged(DELIVERY_TIMEOUT, progress)) => first,
            }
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

/// Copies until `from` ends, and waits until `to_tcp` has sent it all.
async fn copy_plain(
    mut from: TunnelReader,
    mut to: TunnelWriter,
    to_tcp: &TcpStream,
    count: impl Fn(usize),
) -> Result<(), TunnelError> {
    let ended = loop {
        let bytes = match from.read().await {
            Ok(bytes) if bytes.is_empty() => {
                to.finish();
                break Ok(());
            }
            Ok(bytes) => bytes,
            Err(error) => break Err(TunnelError::ApplicationRead(error)),
        };
        count(bytes.len());
        to.write(bytes).await.map_err(TunnelError::ApplicationWrite)?;
        // a fast transfer must not starve other connections
        tokio::task::consume_budget().await;
    };
    Box::pin(flush_after_copy(to_tcp, ended)).await
}

/// Sends what was `copied` to `tcp`. If that broke off, a reset follows, because a normal close
/// would make it look complete.
async fn flush_after_copy(
    tcp: &TcpStream,
    copied: Result<(), TunnelError>,
) -> Result<(), TunnelError> {
    flush_tcp(tcp).await;
    copied.inspect_err(|_| reset_tcp(tcp))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn the_last_bytes_pass_until_their_reader_stalls() {
        let read = Cell::new(0);
        let slow_reader = async {
            for _ in 0..100 {
                sleep(DELIVERY_TIMEOUT / 2).await;
                read.set(read.get() + 1);
            }
            std::future::pending().await
        };
        let began = Instant::now();
        let failed = Err(TunnelError::ApplicationWrite(io::ErrorKind::BrokenPipe.into()));
        finish_other_direction(failed, slow_reader, || read.get()).await.unwrap_err();
        assert_eq!(read.get(), 100);
        assert!(began.elapsed() < DELIVERY_TIMEOUT * 52);
    }
}
