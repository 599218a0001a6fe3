//! The pipeline of an inbound HTTP request: from a peer's stream to the application, and back.

pub(super) mod half_close;
mod responder;
pub(super) mod upstream_error;

use super::application::AppPoolKey;
use super::authorization::{AdmittedRequest, RequestRejection, authorize_request};
use super::refusal::{denial_text, violation};
use super::{InboundProxy, dial_application};
use crate::access_log::{AccessLogEntry, grpc_status};
use crate::local_response::ErrorFormat;
use crate::peer::{PeerConnection, StalledReaders};
use crate::quic_stream::StreamHalves;
use crate::relay::relay_tunnel;
use bytes::Bytes;
use causeway_http::{
    AppBody, AppError, AppHttpVersion, AppPoolError, AppSender, InterimResponses, MeshBody,
    MessageReader, MessageWriteError, ReplayBody, RequestHead, ResponseHead, SendRequestError,
    TunnelSource, binds_connection, frame, is_grpc,
};
use causeway_runtime::workers::current_worker;
use causeway_transport::{DataRecvStream, VarInt};
use causeway_wire::CloseCode;
use causeway_wire::data::{EarlyDataPolicy, REQUEST_ACCEPT_DELAY, StreamHeader};
use half_close::HalfCloseForwarder;
use http::{Response, Version};
use http_body_util::BodyExt;
use responder::PeerResponder;
use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{sleep, sleep_until, timeout};
use upstream_error::UpstreamRequestError;

/// Maximum sends of a request that the application refuses unprocessed. The last one uses a new
/// connection.
pub(super) const MAX_SEND_ATTEMPTS: u32 = 4;
/// How long to wait for a connection to become reusable after its response was read.
pub(super) const POOL_RETURN_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a stream whose header announces an HTTP request: authorize, forward to the application,
/// relay the response.
pub(super) async fn serve_request(
    inbound: &InboundProxy,
    peer: &Arc<PeerConnection>,
    (send, recv): StreamHalves,
    header: &StreamHeader,
    access: &mut AccessLogEntry,
) {
    access.convert_to_request();
    let half = HalfCloseForwarder::default();
    let stream = VarInt::from(send.id()).into_inner();
    let mut responder = PeerResponder::new(send);
    let mut reader = MessageReader::new(recv);
    let mut client_gone = pin!(responder.writer.peer_stopped());
    let authorized = tokio::select! {
        biased;
        authorized = authorize_request(inbound, peer, header, &mut reader, access) => authorized,
        // this also cancels the request to an authorization server
        () = &mut client_gone => {
            access.set_reason(CloseCode::TcpReset.reason());
            return responder.writer.abort(CloseCode::Done);
        }
    };
    let refused = match authorized {
        Ok(admitted) => {
            let may_be_early =
                admitted.head.method.is_safe() || inbound.early_data == EarlyDataPolicy::All;
            if !may_be_early && !peer.wait_handshake().await {
                return super::refusal::record_unsent_reply(peer, access);
            }
            tokio::select! {
                () = forward_request(
                    inbound, peer, &mut responder, reader, header, &admitted, &half, access
                ) => None,
                never = half.forward(peer.half_closed.wait_for(stream)) => match never {},
                refused = admitted.revoked(inbound, peer, header) => Some(refused),
                // a fallback in case the client's cancellation does not arrive
                () = deadline_passed(&admitted) => {
                    responder.deadline_exceeded(&admitted.head, access).await;
                    None
                }
                // dropping the connection tells the application to stop working on the request
                () = client_gone => {
                    half.record(access);
                    access.set_reason(CloseCode::TcpReset.reason());
                    return responder.writer.abort(CloseCode::Done);
                }
            }
        }
        Err(RequestRejection::Refused(refused)) => Some(refused),
        Err(RequestRejection::Local { response, format }) => {
            responder.respond(response, format, access).await;
            None
        }
        Err(RequestRejection::BadToken { why, format }) => {
            let (reason, text) = why.client_error();
            responder.respond_locally(reason, &text, format, access).await;
            access.record_failure(reason, &why.detail);
            None
        }
    };
    half.record(access);
    match refused {
        None => responder.writer.wait_for_ack().await,
        Some(refused) if !responder.accepted => {
            let text = match refused.decision.as_deref() {
                Some(decision) => Some(denial_text(inbound, peer, header, decision)),
                None => refused.is_explained.then(|| refused.detail.clone()),
            };
            match text {
                // the client's sidecar converts this to a gRPC response if needed
                Some(text) => {
                    let reason = refused.code.reason();
                    responder.respond_locally(reason, &text, ErrorFormat::Http, access).await;
                    access.record_failure(reason, &refused.detail);
                }
                None => responder.refuse(&refused, peer, ErrorFormat::Http, access).await,
            }
            responder.writer.wait_for_ack().await;
        }
        Some(refused) => {
            access.record_failure(refused.code.reason(), &refused.detail);
            responder.writer.abort(refused.code);
        }
    }
}

/// Sends an authorized request to the application, and its response to the peer.
async fn forward_request(
    inbound: &InboundProxy,
    peer: &Arc<PeerConnection>,
    responder: &mut PeerResponder,
    reader: MessageReader<DataRecvStream>,
    header: &StreamHeader,
    AdmittedRequest { head, pin, session, .. }: &AdmittedRequest,
    half_close: &HalfCloseForwarder,
    access: &mut AccessLogEntry,
) {
    let permit = Arc::clone(&inbound.streams).try_acquire_owned();
    let own = inbound.app.addr(&header.service, header.port);
    let pick = || inbound.app.pick_server(&header.service, header.port, pin.or(*session));
    let outside_server = own.is_none().then(pick).flatten();
    let (Ok(_), Some(addr)) = (&permit, own.or(outside_server)) else {
        let code = if permit.is_ok() { CloseCode::PortUnknown } else { CloseCode::Overloaded };
        return responder.refuse(&code.into(), peer, ErrorFormat::Http, access).await;
    };
    // over HTTP/2, tunneled bytes are an ordinary body
    let format = ErrorFormat::for_request(&head.headers);
    let tunnels = head.may_tunnel() && head.version != Version::HTTP_2;
    let incoming = reader.body(&head.headers, head.empty);
    let (body, tunnel_source) = match tunnels {
        true if head.body_first => {
            let (body, tunnel_source) = MeshBody::before_tunnel(incoming, peer);
            (body, Some(tunnel_source))
        }
        true => (MeshBody::empty(peer), Some(TunnelSource::Head(incoming))),
        false => (MeshBody::new(incoming, peer), None),
    };
    let bytes = body.bytes();
    let pin = if head.version == Version::HTTP_2 { None } else { pin };
    let shared =
        AppPoolKey::Shared(addr, inbound.source_ips(peer).first().copied(), current_worker());
    let key = pin.map_or(shared, |id| AppPoolKey::Pinned(addr, id));
    let request = UpstreamRequest { inbound, peer, header, head, key, outside_server, half_close };
    match request.send(body, responder, access).await {
        Ok((response, sender))
            if tunnels && ResponseHead::is_tunnel_of(&response, &head.method) =>
        {
            switch_protocol(response, sender, tunnel_source, responder, &peer.readers, access)
                .await;
        }
        Ok((response, sender)) => {
            let bound = binds_connection(&head.headers) || binds_connection(response.headers());
            send_response(response, responder, peer, access).await;
            if !bound || pin.is_some() {
                // a connection that is still sending the request cannot be reused
                let _ =
                    timeout(POOL_RETURN_TIMEOUT, inbound.app.pool().release(&key, sender)).await;
            }
        }
        Err(UpstreamRequestError::Refused(refused)) => {
            responder.refuse(&refused, peer, format, access).await
        }
        Err(UpstreamRequestError::Reset(code)) => responder.reset(code, peer, format, access).await,
        Err(UpstreamRequestError::NoResponse { reason, text, detail }) => {
            responder.respond_locally(reason, text, format, access).await;
            access.record_failure(reason, &detail);
        }
    }
    access.meter.add_from_mesh(usize::try_from(bytes.load(Relaxed)).unwrap_or(usize::MAX));
}

/// Sends the application's response to the peer.
async fn send_response(
    mut response: Response<AppBody>,
    responder: &mut PeerResponder,
    peer: &PeerConnection,
    access: &mut AccessLogEntry,
) {
    let mut head = ResponseHead::of(&mut response);
    if !peer.supports_http_signals() {
        head.phrase = None;
    }
    access.record_response(head.status, &head.headers);
    responder.responded = true;
    let mut before = responder.accept_frames();
    match frame(&head) {
        Ok(head) => before.push(head),
        Err(error) => {
            let reason = "upstream-invalid";
            let text = "cannot forward the head of the application's response";
            responder.respond_locally(reason, text, ErrorFormat::Http, access).await;
            return access.record_failure(reason, &error);
        }
    }
    match send_body(before, response.body_mut(), responder, access).await {
        Ok(()) => access.set_reason(CloseCode::Done.reason()),
        Err(error) if reset_code(&error).is_some() => {
            responder
                .reset(reset_code(&error).unwrap_or_default(), peer, ErrorFormat::Http, access)
                .await;
        }
        Err(error) => {
            access.record_failure(error.reason(), &error);
            let code = if matches!(error, MessageWriteError::Stopped(_)) {
                CloseCode::Done
            } else {
                CloseCode::TcpReset
            };
            responder.writer.abort(code);
        }
    }
}

/// Sends the frames `before` and the response `body` to the peer.
async fn send_body(
    before: Vec<Bytes>,
    body: &mut AppBody,
    responder: &mut PeerResponder,
    access: &mut AccessLogEntry,
) -> Result<(), MessageWriteError<AppError>> {
    let mut status = None;
    let mut body = access.watch_download(body).map_frame(|frame| {
        status = frame.trailers_ref().and_then(grpc_status);
        frame
    });
    let on_sent = |count| access.record_response_piece(count);
    let sent = responder.writer.write_body(before, &mut body, on_sent).await;
    access.record_trailer_status(status);
    if matches!(sent, Err(MessageWriteError::Body(_))) {
        access.mark_aborted_by_server();
    }
    sent
}

/// The HTTP/2 error code, if the application reset its response.
fn reset_code(error: &MessageWriteError<AppError>) -> Option<u32> {
    match error {
        MessageWriteError::Body(error) => error.reset(),
        _ => None,
    }
}

/// Sends the upgrade response to the peer and relays the tunnel.
async fn switch_protocol(
    mut response: Response<AppBody>,
    sender: AppSender,
    tunnel_source: Option<TunnelSource>,
    responder: &mut PeerResponder,
    readers: &StalledReaders,
    access: &mut AccessLogEntry,
) {
    let mut head = ResponseHead::of(&mut response);
    (head.empty, head.phrase) = (false, None);
    access.record_response(head.status, &head.headers);
    access.count_while_open();
    let mut before = responder.accept_frames();
    before.extend(frame(&head));
    let incoming = match tunnel_source {
        Some(tunnel_source) => tunnel_source.stream().await,
        None => None,
    };
    let Some((tunnel, incoming)) = sender.into_tunnel().await.zip(incoming) else {
        return responder.writer.abort(CloseCode::ProtocolViolation);
    };
    let relayed = async {
        responder.writer.write_all(before).await.map_err(MessageWriteError::from)?;
        relay_tunnel(tunnel, &mut responder.writer, incoming, &access.meter, readers).await
    };
    match relayed.await {
        Ok(()) => access.set_reason(CloseCode::Done.reason()),
        Err(error) => {
            access.record_failure(error.reason(), &error);
            responder.writer.abort(CloseCode::TcpReset);
        }
    }
}

/// A request to be sent to the application.
struct UpstreamRequest<'a> {
    inbound: &'a InboundProxy,
    header: &'a StreamHeader,
    head: &'a RequestHead,
    peer: &'a PeerConnection,
    key: AppPoolKey,
    outside_server: Option<std::net::SocketAddr>,
    half_close: &'a HalfCloseForwarder,
}

impl UpstreamRequest<'_> {
    /// Sends the request and returns the response. Resends on another connection if the application
    /// refused it unprocessed, or had closed the idle connection.
    async fn send(
        &self,
        body: MeshBody<PeerConnection>,
        responder: &mut PeerResponder,
        access: &mut AccessLogEntry,
    ) -> Result<(Response<AppBody>, AppSender), UpstreamRequestError> {
        let peer = Arc::clone(body.peer());
        let interim = InterimResponses::for_request(&self.head.headers);
        // keeps the body replayable until there is a response
        let wanted = Arc::new(());
        let body = access.watch_upload(body);
        let mut body = ReplayBody::new(body, &wanted);
        let mut sent = 0;
        let mut fresh = false;
        loop {
            let (mut sender, reused) = self.connect(fresh).await?;
            access.mark_connected();
            self.half_close.set_connection(sender.half_close());
            let request = self.head.request_in(upstream_version(sender.version(), self.head), body);
            let mut request = request.map_err(|error| violation(&error))?;
            // only now, so that policies see the caller's headers
            access.trace.write_headers(request.headers_mut());
            sent += 1;
            let response = match &mut sender {
                AppSender::Http1(connection) => {
                    let response = pin!(connection.send(request, &interim));
                    await_response(response, &interim, responder, access).await
                }
                AppSender::Http2(stream) => {
                    await_response(
                        pin!(stream.send(request, &interim)),
                        &interim,
                        responder,
                        access,
                    )
                    .await
                }
            };
            let SendRequestError { error, unprocessed } = match response {
                Ok(response) => return Ok((response, sender)),
                Err(error) => error,
            };
            let again = match unprocessed.and_then(ReplayBody::rewind) {
                Some(body) if sent < MAX_SEND_ATTEMPTS => Some(body),
                _ => None,
            };
            let retryable = reused && self.head.empty && self.head.is_idempotent();
            // after an HTTP/2 connection closes, its requests share another instead of dialing one
            // each
            fresh = sender.version() == AppHttpVersion::Http1
                || error.reset().is_some()
                || sent + 1 >= MAX_SEND_ATTEMPTS;
            body = match again {
                Some(body) => body,
                None if retryable && error.reset().is_none() => {
                    ReplayBody::new(access.watch_upload(MeshBody::empty(&peer)), &wanted)
                }
                None => return Err(error.into()),
            };
        }
    }

    /// Returns a connection to the application and whether it is reused. Uses the client's HTTP
    /// version if the application supports it.
    async fn connect(&self, fresh: bool) -> Result<(AppSender, bool), UpstreamRequestError> {
        let pool = self.inbound.app.pool();
        // gRPC requires HTTP/2
        let needs_http2 = is_grpc(&self.head.headers) || self.head.may_tunnel();
        let is_http2 = self.head.version == http::Version::HTTP_2;
        if !is_http2 || (!needs_http2 && pool.is_http1_only(&self.key)) {
            return self.connect_http1(fresh).await;
        }
        let pooled = || if fresh { None } else { pool.take(&self.key, AppHttpVersion::Http2) };
        if let Some(sender) = pooled() {
            return Ok((sender, true));
        }
        let connect_lock = pool.lock_connect(&self.key).await;
        if let Some(sender) = pooled() {
            return Ok((sender, true));
        }
        let (tcp, descriptor) =
            dial_application(self.inbound, self.peer, self.header, self.outside_server).await?;
        match pool.add_http2(&self.key, tcp, descriptor).await {
            Err(AppPoolError::OtherProtocol(_)) if !needs_http2 => {
                drop(connect_lock);
                self.connect_http1(fresh).await
            }
            added => Ok((added?, false)),
        }
    }

    /// Like [`connect`](Self::connect), for HTTP/1.1.
    async fn connect_http1(&self, fresh: bool) -> Result<(AppSender, bool), UpstreamRequestError> {
        let pool = self.inbound.app.pool();
        let pooled = if fresh { None } else { pool.take(&self.key, AppHttpVersion::Http1) };
        if let Some(sender) = pooled {
            return Ok((sender, true));
        }
        let (tcp, descriptor) =
            dial_application(self.inbound, self.peer, self.header, self.outside_server).await?;
        Ok((pool.add_http1(tcp, descriptor), false))
    }
}

/// The HTTP version to use for `head` on a connection that uses `negotiated`.
fn upstream_version(negotiated: AppHttpVersion, head: &RequestHead) -> http::Version {
    match negotiated {
        AppHttpVersion::Http2 => http::Version::HTTP_2,
        AppHttpVersion::Http1 if head.version == http::Version::HTTP_2 => http::Version::HTTP_11,
        AppHttpVersion::Http1 => head.version,
    }
}

/// Awaits the response and forwards interim responses. Sends the acceptance on its own after
/// [`REQUEST_ACCEPT_DELAY`].
async fn await_response<T>(
    mut response: Pin<&mut impl Future<Output = T>>,
    interim: &InterimResponses,
    responder: &mut PeerResponder,
    access: &mut AccessLogEntry,
) -> T {
    let response = loop {
        tokio::select! {
            biased;
            response = &mut response => break response,
            () = interim.wait() => responder.send_interim(interim.take()).await,
            () = sleep(REQUEST_ACCEPT_DELAY), if !responder.accepted => {
                access.mark_waiting();
                responder.send_interim(Vec::new()).await;
            }
        }
    };
    let late = interim.take();
    if !late.is_empty() {
        responder.send_interim(late).await;
    }
    response
}

/// Resolves shortly after the client's deadline. Tunnels have no deadline.
async fn deadline_passed(admitted: &AdmittedRequest) {
    match admitted.deadline {
        Some(until) if !admitted.head.may_tunnel() => sleep_until(until).await,
        _ => pending().await,
    }
}
