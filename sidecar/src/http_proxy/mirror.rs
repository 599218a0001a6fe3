//! Request mirroring (`requestMirror`), and the buffered requests that mirrors and hedges send.

use super::deadline::DeadlineHead;
use super::interim::InterimForwarder;
use super::outbound_request::read_final_head;
use super::request_stream::AcceptedRequest;
use crate::access_log::{AccessLogEntry, ByteMeter, TrafficDirection};
use crate::candidates::PeerTarget;
use crate::outbound::{
    OpenAttemptError, OutboundProxy, OutboundRoute, StreamHalves, StreamOpener, check_reply,
    connection_lost,
};
use crate::peer::StreamLease;
use crate::relay::read_frame;
use bytes::Bytes;
use causeway_http::{MessageReader, MessageWriter};
use causeway_model::Protocol;
use causeway_wire::data::{DataMessage, MAX_STREAM_HEADER, StreamHeader};
use causeway_wire::{CloseCode, Message};
use http_body_util::BodyExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout of a mirrored request.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(30);

/// A complete encoded request, including its body.
#[derive(Clone)]
pub(super) struct BufferedRequest {
    frames: Vec<Bytes>,
    /// It is safe to execute twice.
    idempotent: bool,
    /// Endpoints to avoid while others are available.
    tried: Vec<PeerTarget>,
    deadline_head: Option<DeadlineHead>,
}

impl BufferedRequest {
    /// Buffers the encoded `frames`.
    pub(super) fn new(
        frames: &[Bytes],
        idempotent: bool,
        deadline_head: Option<DeadlineHead>,
    ) -> Self {
        Self { frames: frames.to_vec(), idempotent, tried: Vec::new(), deadline_head }
    }

    /// Avoids `endpoint` from now on.
    pub(super) fn avoid(&mut self, endpoint: Option<PeerTarget>) {
        self.tried.extend(endpoint);
    }
}

impl StreamOpener for BufferedRequest {
    type Opened = AcceptedRequest;
    const UDP: bool = false;

    fn stream_protocol(_: Protocol) -> Protocol {
        Protocol::Http
    }

    fn avoided(&self) -> &[PeerTarget] {
        &self.tried
    }

    fn is_retryable(&self) -> bool {
        self.idempotent
    }

    async fn open(
        &mut self,
        ((send, mut recv), lease): (StreamHalves, StreamLease),
        header: &StreamHeader,
        _: &ByteMeter,
        _: bool,
    ) -> Result<Self::Opened, OpenAttemptError> {
        let peer = lease.peer();
        let gone = |reason, text| OpenAttemptError {
            failure: connection_lost(peer, reason, text),
            retryable: false,
        };
        let first = DataMessage::from(header.clone()).to_frame();
        let first = first.map_err(|error| gone(error.reason(), error.to_string()))?;
        let mut writer = MessageWriter::new(send);
        self.deadline_head
            .iter_mut()
            .for_each(|deadline_head| deadline_head.refresh(&mut self.frames));
        let all = std::iter::once(first).chain(self.frames.iter().cloned()).collect();
        // a peer that stopped reading still sends a reply with the reason
        let _ = writer.write_all(all).await;
        writer.finish();
        check_reply(peer, read_frame::<DataMessage>(&mut recv, MAX_STREAM_HEADER).await, false)?;
        Ok(AcceptedRequest { writer, reader: MessageReader::new(recv), lease, rest: Vec::new() })
    }
}

impl OutboundProxy {
    /// Mirrors `request` to each of `routes`, up to the limit on concurrent mirrors.
    pub(super) fn mirror(self: &Arc<Self>, request: &BufferedRequest, routes: &[OutboundRoute]) {
        for route in routes {
            let Some(permit) = self.routing.try_acquire_mirror() else { return };
            let (outbound, request, route) = (Arc::clone(self), request.clone(), route.clone());
            tokio::spawn(async move {
                tokio::select! {
                    _ = timeout(MIRROR_TIMEOUT, outbound.send_mirror(request, route)) => {}
                    () = outbound.admission.force_close.cancelled() => {}
                }
                drop(permit);
            });
        }
    }

    async fn send_mirror(&self, mut request: BufferedRequest, mut route: OutboundRoute) {
        let admission = &self.admission;
        let mut access = AccessLogEntry::for_request(
            TrafficDirection::Outbound,
            &admission.metrics,
            admission.drain.guard(),
        );
        access.src = Some(self.svid.current().id().clone());
        access.service = Some((route.service.clone(), route.port.port));
        access.rule = Some("copy".to_owned());
        let AcceptedRequest { mut reader, writer: _writer, lease: _lease, .. } =
            match Box::pin(self.open_with_retries(&mut request, &mut route, &mut access)).await {
                Ok(accepted) => accepted,
                Err(failure) => return access.record_failure(failure.reason(), &failure),
            };
        access.mark_connected();
        let drained = async {
            let head = read_final_head(&mut reader, &InterimForwarder::default()).await?;
            let mut body = reader.body(&head.headers, head.empty);
            while body.frame().await.transpose()?.is_some() {}
            Ok(())
        };
        match drained.await {
            Ok(()) => access.set_reason(CloseCode::Done.reason()),
            Err::<_, causeway_http::BodyError>(error) => {
                access.record_failure(error.reason(), &error)
            }
        }
    }
}
