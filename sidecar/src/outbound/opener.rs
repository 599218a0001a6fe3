//! What TCP connections, HTTP requests and UDP flows each implement to get a stream.
//!
//! The application's first bytes follow the header immediately. At most [`MAX_REPLAY_BYTES`] are
//! read before the reply, and kept for replay to another endpoint if this one refuses.

use super::abandonment::PendingAttempt;
use super::dial::EarlyUse;
use super::error::OpenAttemptError;
use crate::access_log::ByteMeter;
use crate::peer::{PeerTarget, StreamLease};
use crate::quic_stream::StreamHalves;
use bytes::Bytes;
use causeway_model::Protocol;
use causeway_wire::data::StreamHeader;

/// Maximum application bytes sent, and kept for replay, before the peer replies.
pub(super) const MAX_REPLAY_BYTES: usize = 64 << 10;
const CRITICAL_REPLAY_BYTES: usize = 4 << 10;

/// How much to read ahead for a replay: less near the memory limit.
pub(super) fn replay_limit() -> usize {
    if causeway_runtime::memory::is_critical() { CRITICAL_REPLAY_BYTES } else { MAX_REPLAY_BYTES }
}

/// Opens a stream on an endpoint for a TCP connection, an HTTP request or a UDP flow.
pub(crate) trait StreamOpener: Send {
    /// The opened stream.
    type Opened: Send;
    /// Whether it is a UDP flow.
    const UDP: bool;

    /// The protocol for the stream header, given the port's `declared` protocol.
    fn stream_protocol(declared: Protocol) -> Protocol {
        declared
    }

    /// Endpoints to avoid while others are available.
    fn avoided(&self) -> &[PeerTarget] {
        &[]
    }

    /// The endpoint that the client's connection is pinned to.
    fn pinned(&self) -> Option<PeerTarget> {
        None
    }

    /// The session affinity hash.
    fn session(&self) -> Option<u64> {
        None
    }

    /// Whether a retry is safe even if the endpoint received everything sent so far.
    fn is_retryable(&self) -> bool {
        true
    }

    /// How early in a dial its stream may be opened.
    fn early_use(&self) -> EarlyUse {
        if Self::UDP { EarlyUse::Never } else { EarlyUse::Unsafe }
    }

    /// Sends `header` on a new stream and awaits the reply, unless the `attempt` is abandoned.
    fn open(
        &mut self,
        halves: StreamHalves,
        lease: StreamLease,
        header: &StreamHeader,
        meter: &ByteMeter,
        attempt: &PendingAttempt<'_>,
    ) -> impl Future<Output = Result<Self::Opened, OpenAttemptError>> + Send;
}

/// Application data that follows the stream header without waiting for the peer's reply.
pub(super) trait OptimisticData: Send {
    /// The sending half of the stream.
    type Writer: Send;
    /// The result of one read.
    type Chunks: IntoIterator<Item = Bytes> + Send;

    /// Writes a part of `rest` and removes it. Returns whether the peer is still reading. Cancel
    /// safe.
    fn write(writer: &mut Self::Writer, rest: &mut Vec<Bytes>)
    -> impl Future<Output = bool> + Send;

    /// Reads more if it is `wanted`, up to [`MAX_REPLAY_BYTES`], and keeps it for replay. Fails if
    /// the application is gone. Cancel safe.
    fn read(
        &mut self,
        meter: &ByteMeter,
        wanted: bool,
    ) -> impl Future<Output = Result<Self::Chunks, OpenAttemptError>> + Send;

    /// Finishes the stream if nothing more will be read.
    fn finish_if_complete(&self, writer: &mut Self::Writer);

    /// Whether another endpoint may receive what was sent, even if this one has delivered it.
    fn is_repeatable(&self) -> bool;
}
