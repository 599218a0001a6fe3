//! Sends a stream's header and early data, and interprets the peer's reply.

use super::abandonment::PendingAttempt;
use super::error::{
    OpenAttemptError, OutboundError, connection_lost, is_retryable_refusal, unresponsive,
};
use super::opener::OptimisticData;
use crate::access_log::ByteMeter;
use crate::peer::StreamPeer;
use bytes::Bytes;
use causeway_model::ReasonCode;
use causeway_transport::{FrameError, is_admission_refusal};
use causeway_wire::Message;
use causeway_wire::data::{DataMessage, StreamAnswer, StreamHeader};
use std::pin::Pin;

/// The peer's reply to a stream header.
type StreamReply = Result<DataMessage, FrameError>;

/// Sends `rest` and further early data until the `reply` arrives. Unsent data stays in `rest`.
/// Fails if the `attempt` is abandoned while the data is still repeatable.
pub(super) async fn send_until_reply<D: OptimisticData>(
    data: &mut D,
    writer: &mut D::Writer,
    rest: &mut Vec<Bytes>,
    mut reply: Pin<&mut impl Future<Output = StreamReply>>,
    meter: &ByteMeter,
    attempt: &PendingAttempt<'_>,
) -> Result<StreamReply, OpenAttemptError> {
    // a peer that stopped reading still sends a reply with the reason
    let mut peer_reading = true;
    loop {
        let wanted = peer_reading && rest.is_empty();
        let is_repeatable = data.is_repeatable();
        tokio::select! {
            biased;
            reading = D::write(writer, rest), if peer_reading && !wanted => peer_reading = reading,
            reply = &mut reply => return Ok(reply),
            // before the read, because more data can make the attempt unrepeatable
            error = attempt.wait_abandoned(), if is_repeatable => return Err(error),
            chunks = data.read(meter, wanted) => rest.extend(chunks?),
        }
        if rest.is_empty() {
            data.finish_if_complete(writer);
        }
    }
}

/// The stream header, followed by what earlier attempts have `sent`.
pub(super) fn first_frames(
    peer: &StreamPeer,
    header: &StreamHeader,
    sent: &[Bytes],
) -> Result<Vec<Bytes>, OpenAttemptError> {
    let header =
        DataMessage::from(header.clone()).to_frame().map_err(|error| OpenAttemptError {
            failure: connection_lost(peer, error.reason(), error.to_string()),
            retryable: true,
        })?;
    Ok(std::iter::once(header).chain(sent.iter().cloned()).collect())
}

/// Converts the peer's reply to the attempt's result. `retryable` is whether the data sent so far
/// is safe to resend.
pub(crate) fn check_reply(
    peer: &StreamPeer,
    reply: StreamReply,
    retryable: bool,
) -> Result<(), OpenAttemptError> {
    match reply {
        Ok(DataMessage::Answer(StreamAnswer::Accepted)) => Ok(()),
        Ok(DataMessage::Answer(StreamAnswer::Refused(code))) => {
            let code = u64::from(code);
            let failure = OutboundError::Refused { endpoint: peer.to_string(), code };
            Err(OpenAttemptError { failure, retryable: is_retryable_refusal(code) })
        }
        Ok(DataMessage::Backlog(_)) => {
            let failure = OutboundError::Backlog { endpoint: peer.to_string() };
            Err(OpenAttemptError { failure, retryable: true })
        }
        Ok(other) => {
            let text = format!("unexpected message {} instead of a stream reply", other.kind());
            let failure = connection_lost(peer, ReasonCode::ProtocolViolation, text);
            Err(OpenAttemptError { failure, retryable })
        }
        Err(FrameError::EarlyDataRejected) => Err(unresponsive(peer)),
        // unless the peer never admitted the connection, the application may have received the data
        Err(error) => Err(OpenAttemptError {
            failure: connection_lost(peer, error.reason(), error.to_string()),
            retryable: retryable
                || matches!(&error, FrameError::Connection(end) if is_admission_refusal(end)),
        }),
    }
}
