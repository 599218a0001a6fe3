//! The control stream to a sidecar: timeouts, metering and the errors that end a session.

use causeway_gateway_state::{ConnectionLimitError, RequestError, SessionMeter};
use causeway_transport::{Connection, FrameError, FrameReader, FrameWriter};
use causeway_wire::Message;
use causeway_wire::control::{ToGateway, ToSidecar};
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::task::Poll;
use std::time::Duration;

/// Timeout for a sidecar's first frame, and for writing a frame to it.
pub(crate) const FRAME_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SidecarSessionError {
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("the sidecar did not send or read a message within 10 s")]
    Timeout,
    #[error("protocol violation: {0}")]
    Protocol(String),
    #[error("{0}")]
    ConnectionLimit(#[from] ConnectionLimitError),
}

/// Identifies a sent message, so that each session need not keep a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageDigest(u64);

impl MessageDigest {
    fn of(frame: &[u8]) -> Self {
        // With a secret key, nobody can construct a change that has the same digest.
        static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self(KEY.hash_one(frame))
    }
}

/// Writes frames to a sidecar, with a timeout.
pub(crate) struct SidecarWriter(pub(crate) FrameWriter);

impl SidecarWriter {
    pub(crate) async fn send(
        &mut self,
        message: impl Into<ToSidecar>,
    ) -> Result<(), SidecarSessionError> {
        let message = message.into();
        tokio::time::timeout(FRAME_TIMEOUT, self.0.send(&message))
            .await
            .map_err(|_| SidecarSessionError::Timeout)?
            .map_err(Into::into)
    }

    /// Sends `message` unless it equals the `last` one of its kind. Returns its digest.
    pub(crate) async fn send_changed(
        &mut self,
        message: impl Into<ToSidecar>,
        last: Option<MessageDigest>,
    ) -> Result<MessageDigest, SidecarSessionError> {
        let frame = message.into().to_frame().map_err(FrameError::from)?;
        let digest = MessageDigest::of(&frame);
        if last != Some(digest) {
            tokio::time::timeout(FRAME_TIMEOUT, self.0.get_mut().write_chunk(frame))
                .await
                .map_err(|_| SidecarSessionError::Timeout)?
                .map_err(FrameError::from)?;
        }
        Ok(digest)
    }

    /// Sends the response to `request`, or its refusal.
    pub(crate) async fn reply(
        &mut self,
        request: u32,
        result: Result<impl Into<ToSidecar>, RequestError>,
    ) -> Result<(), SidecarSessionError> {
        match result {
            Ok(response) => self.send(response).await,
            Err(error) => self.send(error.into_refusal(request)).await,
        }
    }

    /// Finishes the stream and waits briefly for the data to arrive.
    pub(crate) async fn finish(mut self, connection: &Connection) {
        let _ = self.0.finish();
        let _ = tokio::time::timeout(Duration::from_secs(1), connection.closed()).await;
    }
}

/// A session's frame reader and its metrics.
pub(crate) struct MeteredReader {
    pub(crate) input: FrameReader,
    pub(crate) meter: SessionMeter,
}

impl MeteredReader {
    /// Reads the next message. Counts skipped frames whenever the task wakes. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<ToGateway>, FrameError> {
        loop {
            let mut was_polled = false;
            let woken = std::future::poll_fn(|_| match std::mem::replace(&mut was_polled, true) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            });
            tokio::select! {
                biased;
                message = self.input.next() => return message,
                () = woken => {}
            }
            self.record_skipped();
        }
    }

    /// Updates the count of skipped frames.
    pub(crate) fn record_skipped(&mut self) {
        self.meter.skipped(self.input.skipped());
    }
}

impl Drop for MeteredReader {
    fn drop(&mut self) {
        self.record_skipped();
    }
}

/// Reads the next message, with a timeout.
pub(crate) async fn read_message(
    input: &mut FrameReader,
) -> Result<Option<ToGateway>, SidecarSessionError> {
    tokio::time::timeout(FRAME_TIMEOUT, input.next())
        .await
        .map_err(|_| SidecarSessionError::Timeout)?
        .map_err(Into::into)
}
