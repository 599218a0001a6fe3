//! The server side of the HTTP proxy: forwards a request from a peer's stream to the application.

use super::authorization::{AdmittedRequest, RequestRejection, admit};
use super::mesh_body::{MeshBody, TunnelSource};
use super::responder::PeerResponder;
use super::upstream_error::UpstreamRequestError;
use super::upstream_request::UpstreamRequest;
use super::{denied, tunnel};
use crate::access_log::AccessLogEntry;
use crate::inbound::InboundProxy;
use crate::outbound::StreamHalves;
use crate::peer::PeerConnection;
use causeway_http::{
    AppBody, AppError, AppSender, HalfCloseHandle, MessageReader, MessageWriteError, RequestHead,
    ResponseHead, binds_connection, frame, is_grpc,
};
use causeway_transport::{RecvStream, VarInt};
use causeway_wire::CloseCode;
use causeway_wire::data::StreamHeader;
use http::{Response, Version};
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};

/// How long to wait for a connection to become reusable after its response was read.
const POOL_RETURN_TIMEOUT: Duration = Duration::from_secs(1);
/// Resolves shortly after the client's deadline. Tunnels have no deadline.
async fn deadline_passed(admitted: &AdmittedRequest) {
    match admitted.deadline.filter(|_| !admitted.head.may_tunnel()) {
        Some(until) => sleep_until(until).await,
        None => pending().await,
    }
}

/// Half-closes the application's connection when the client of the request on `stream` does.
async fn forward_half_close(
    peer: &PeerConnection,
    stream: u64,
    half: &watch::Sender<Option<HalfCloseHandle>>,
) -> Infallible {
    peer.half_closed.wait_for(stream).await;
    let mut half = half.subscribe();
    loop {
        let connection = half.borrow_and_update().clone();
        let ended = async {
            if let Some(connection) = connection {
                connection.after_request().await;
            }
            pending().await
        };
        tokio::select! {
            never = ended => return never,
            // the request may be resent on another connection
            changed = half.changed() => if changed.is_err() {
                return pending().await;
            },
        }
    }
}

/// Serves a stream whose header announces an HTTP request.
pub(crate) async fn serve(
    inbound: &InboundProxy,
    peer: &Arc<PeerConnection>,
    (send, recv): StreamHalves,
    header: &StreamHeader,
    access: &mut AccessLogEntry,
) {
    access.convert_to_request();
    let (half, stream) = (watch::Sender::new(None), VarInt::from(send.id()).into_inner());
    let mut responder = PeerResponder::new(send);
    let mut reader = MessageReader::new(recv);
    let refused = match admit(inbound, peer, header, &mut reader, access).await {
        Ok(admitted) => {
            let left = responder.writer.peer_stopped();
            tokio::select! {
                () = forward_request(
                    inbound, peer, (&mut responder, reader), (header, &admitted.head, &half), access
                ) => None,
                never = forward_half_close(peer, stream, &half) => match never {},
                refused = admitted.revoked(inbound, peer, header) => Some(refused),
                // a fallback in case the client's cancellation does not arrive
                () = deadline_passed(&admitted) => {
                    responder.deadline_exceeded(&admitted.head, access).await;
                    None
                }
                // dropping the connection tells the application to stop working on the request
                () = left => {
                    access.set_reason(CloseCode::TcpReset.reason());
                    return responder.writer.abort(CloseCode::Done);
                }
            }
        }
        Err(RequestRejection::Refused(refused)) => Some(refused),
        Err(RequestRejection::Local { own, grpc }) => {
            responder.respond_with_headers(own.into_parts(), grpc, access).await;
            None
        }
        Err(RequestRejection::BadToken { why, grpc }) => {
            let (reason, text) = why.client_error();
            responder.respond_locally(reason, &text, grpc, access).await;
            access.record_failure(reason, &why.detail);
            None
        }
    };
    match refused {
        None => responder.writer.wait_for_ack().await,
        Some(refused) if !responder.accepted => {
            match refused.ruling.as_deref() {
                // the client's sidecar converts this to a gRPC response if needed
                Some(ruling) => {
                    let (reason, text) =
                        (refused.code.reason(), denied::denial_text(inbound, peer, header, ruling));
                    responder.respond_locally(reason, &text, false, access).await;
                    access.record_failure(reason, &refused.detail);
                }
                None => responder.refuse(&refused, peer, false, access).await,
            }
            responder.writer.wait_for_ack().await;
        }
        Some(refused) => {
            access.record_failure(refused.code.reason(), &refused.detail);
            responder.writer.abort(refused.code);
        }
    }
}

async fn forward_request(
    inbound: &InboundProxy,
    peer: &Arc<PeerConnection>,
    (responder, reader): (&mut PeerResponder, MessageReader<RecvStream>),
    (header, head, half_close): (
        &StreamHeader,
        &RequestHead,
        &watch::Sender<Option<HalfCloseHandle>>,
    ),
    access: &mut AccessLogEntry,
) {
    let Ok(_permit) = Arc::clone(&inbound.streams).try_acquire_owned() else {
        return responder.refuse(&CloseCode::Overloaded.into(), peer, false, access).await;
    };
    let Some(addr) = inbound.delivery.addr(&header.service, header.port) else {
        return responder.refuse(&CloseCode::PortUnknown.into(), peer, false, access).await;
    };
    // over HTTP/2, tunneled bytes are an ordinary body
    let (grpc, tunnels) =
        (is_grpc(&head.headers), head.may_tunnel() && head.version != Version::HTTP_2);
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
    let call = UpstreamRequest { inbound, header, head, addr, half_close };
    match call.send(body, responder, access).await {
        Ok((response, sender))
            if tunnels && ResponseHead::is_tunnel_of(&response, &head.method) =>
        {
            switch_protocol(response, (sender, tunnel_source), responder, access).await;
        }
        Ok((response, sender)) => {
            let bound = binds_connection(&head.headers) || binds_connection(response.headers());
            send_response(response, responder, peer, access).await;
            if !bound {
                // a connection that is still sending the request cannot be reused
                let _ =
                    timeout(POOL_RETURN_TIMEOUT, inbound.delivery.pool().release(&addr, sender))
                        .await;
            }
        }
        Err(UpstreamRequestError::Refused(refused)) => {
            responder.refuse(&refused, peer, grpc, access).await
        }
        Err(UpstreamRequestError::Reset(code)) => responder.reset(code, peer, grpc, access).await,
        Err(UpstreamRequestError::NoResponse { reason, text, detail }) => {
            responder.respond_locally(reason, text, grpc, access).await;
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
    head.phrase = head.phrase.filter(|_| peer.supports_http_signals());
    access.set_status(head.status);
    responder.responded = true;
    let mut before = responder.accept_frames();
    match frame(&head) {
        Ok(head) => before.push(head),
        Err(error) => {
            let (reason, text) =
                ("upstream-invalid", "cannot forward the head of the application's response");
            responder.respond_locally(reason, text, false, access).await;
            return access.record_failure(reason, &error);
        }
    }
    let on_sent = |count| access.meter.add_to_mesh(count);
    match responder.writer.write_body(before, response.body_mut(), on_sent).await {
        Ok(()) => access.set_reason(CloseCode::Done.reason()),
        Err(error) if reset_code(&error).is_some() => {
            responder.reset(reset_code(&error).unwrap_or_default(), peer, false, access).await;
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
    (sender, tunnel_source): (AppSender, Option<TunnelSource>),
    responder: &mut PeerResponder,
    access: &mut AccessLogEntry,
) {
    let mut head = ResponseHead::of(&mut response);
    (head.empty, head.phrase) = (false, None);
    access.set_status(head.status);
    let mut before = responder.accept_frames();
    before.extend(frame(&head));
    let incoming = match tunnel_source {
        Some(tunnel_source) => tunnel_source.stream().await,
        None => None,
    };
    let Some((changed, incoming)) = sender.into_tunnel().await.zip(incoming) else {
        return responder.writer.abort(CloseCode::ProtocolViolation);
    };
    let relayed = async {
        responder.writer.write_all(before).await.map_err(MessageWriteError::from)?;
        tunnel::relay(changed, &mut responder.writer, incoming, &access.meter).await
    };
    match relayed.await {
        Ok(()) => access.set_reason(CloseCode::Done.reason()),
        Err(error) => {
            access.record_failure(error.reason(), &error);
            responder.writer.abort(CloseCode::TcpReset);
        }
    }
}
