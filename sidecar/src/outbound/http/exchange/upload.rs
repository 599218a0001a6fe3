//! Sends the part of a request body that was still unsent when the endpoint accepted the stream.

use super::{
    AcceptedRequest, ReceivedResponse, RequestOpener, RequestRemainder, RouteGuards,
    read_final_head,
};
use crate::access_log::{AccessLogEntry, ByteMeter};
use crate::caller_exit::RequestDelivery;
use crate::outbound::error::{OpenAttemptError, OutboundError};
use crate::outbound::http::response_error::response_error;
use crate::outbound::opener::{OptimisticData, replay_limit};
use bytes::Bytes;
use causeway_http::{MessageReadError, MessageWriteError, MessageWriter, ResponseHead};
use causeway_runtime::InSpan;
use causeway_runtime::logs::current_span;
use causeway_wire::CloseCode;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Sends the rest of the request body while the response is read.
pub(crate) type UploadFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Sends the rest of the request while awaiting the response, which may arrive first.
pub(crate) async fn upload(
    opener: RequestOpener,
    accepted: AcceptedRequest,
) -> Result<ReceivedResponse, MessageReadError> {
    let AcceptedRequest { writer, mut reader, lease, rest } = accepted;
    let interim = opener.interim.clone();
    let (mut upload, bytes) = upload_remainder(opener, writer, rest);
    let mut sent = false;
    let head = {
        let mut head = pin!(read_final_head(&mut reader, &interim));
        loop {
            tokio::select! {
                biased;
                head = &mut head => break head?,
                () = &mut upload, if !sent => sent = true,
            }
        }
    };
    if sent {
        upload = Box::pin(std::future::ready(()));
    }
    Ok(ReceivedResponse {
        head,
        reader,
        lease,
        rest: RequestRemainder::Upload(upload, bytes),
        guards: RouteGuards::default(),
    })
}

/// Returns a future that sends `rest` and the remaining body, and a count of the bytes sent.
pub(super) fn upload_remainder(
    opener: RequestOpener,
    mut writer: MessageWriter,
    rest: Vec<Bytes>,
) -> (UploadFuture, Arc<AtomicU64>) {
    let bytes = Arc::new(AtomicU64::new(0));
    let mut body = opener.body;
    let counted = Arc::clone(&bytes);
    let connection = opener.connection;
    let total = AtomicU64::new(opener.bytes as u64);
    let upload = async move {
        let on_sent = |count| {
            counted.fetch_add(count as u64, Relaxed);
            total.fetch_add(count as u64, Relaxed);
        };
        let set_delivery =
            |delivery| connection.iter().for_each(|connection| connection.set_delivery(delivery));
        set_delivery(RequestDelivery::Uploading);
        match writer.write_body(rest, &mut body, on_sent).await {
            Ok(()) => {}
            // the server may keep the part that was sent, as for a resumable upload
            Err(MessageWriteError::Body(error)) if error.is_early_close() => {
                tracing::debug!("the client closed its connection during the upload");
                writer.break_off().await;
            }
            Err(error) => {
                tracing::debug!(%error, "aborting the upload");
                set_delivery(RequestDelivery::Pending);
                return writer.abort(CloseCode::TcpReset);
            }
        }
        connection.iter().for_each(|connection| connection.set_sent(total.load(Relaxed)));
    };
    (Box::pin(upload.in_span(current_span())), bytes)
}

/// Sends the rest of a request that may start a tunnel. Returns the response if it arrives first.
pub(super) async fn send_before_tunnel(
    opener: &mut RequestOpener,
    accepted: &mut AcceptedRequest,
    access: &AccessLogEntry,
) -> Result<Option<ResponseHead>, OutboundError> {
    let AcceptedRequest { writer, reader, rest, .. } = accepted;
    let interim = opener.interim.clone();
    tokio::select! {
        biased;
        head = read_final_head(reader, &interim) => head.map(Some).map_err(
            |error| response_error(&error, access)
        ),
        sent = opener.send_body(
            writer, rest, &access.meter
        ) => sent.map(|_| None).map_err(|attempt| attempt.failure),
    }
}

impl RequestOpener {
    /// Sends `rest` and the body, up to the replay limit, on an accepted stream. Returns whether
    /// that was all of it. Cancel safe.
    pub(crate) async fn send_body(
        &mut self,
        writer: &mut MessageWriter,
        rest: &mut Vec<Bytes>,
        meter: &ByteMeter,
    ) -> Result<bool, OpenAttemptError> {
        loop {
            while !rest.is_empty() {
                if writer.write_some(rest).await.is_err() {
                    // a peer that stopped reading still sends a reply with the reason
                    return std::future::pending().await;
                }
            }
            if self.complete {
                self.finish_if_complete(writer);
                self.connection
                    .iter()
                    .for_each(|connection| connection.set_sent(self.bytes as u64));
                return Ok(true);
            }
            if self.is_truncated || self.bytes >= replay_limit() && !self.tunnel {
                return Ok(false);
            }
            *rest = self.next_frames(meter).await?;
        }
    }
}
