//! Takes a request from a stream of another sidecar, or of the ingress, to the HTTP pipeline.

mod responder;

use super::InboundProxy;
use super::authorization::{CallPolicies, PortAccess};
use super::call::InboundCall;
use super::http::{HalfCloseForwarder, serve_request, supervise_upload};
use super::memory_admission::{admit_stream, backlog_of};
use super::refusal::{StreamRefusal, record_unsent_reply, violation};
use super::request::InboundRequest;
use crate::access_log::{AccessLogEntry, HttpLogFields};
use crate::local_response::ErrorFormat;
use crate::peer::StreamPeer;
use crate::quic_stream::StreamHalves;
use causeway_http::{
    AUTH_DEPTH, HEDGED, IDENTITY, MeshBody, MessageReader, PINNED_CONNECTION, RequestHead, SESSION,
    TunnelSource, sanitize_from_peer,
};
use causeway_policy::route::{DEADLINE_HEADER, set_deadline, set_time_left, time_left};
use causeway_runtime::clock::since_epoch;
use causeway_runtime::memory::{AdmissionClass, MemoryReserveSlot};
use causeway_transport::{DataRecvStream, VarInt};
use causeway_wire::data::{EarlyDataPolicy, StreamHeader};
use responder::StreamResponder;
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// Time allowed beyond the client's deadline, so that its more informative cancellation arrives
/// first.
const DEADLINE_SLACK: Duration = Duration::from_millis(100);

/// Serves a stream whose header announces an HTTP request.
pub(super) async fn serve_stream_request(
    inbound: &InboundProxy,
    peer: &StreamPeer,
    (send, recv): StreamHalves,
    header: &StreamHeader,
    access: &mut AccessLogEntry,
) {
    access.convert_to_request();
    let call = InboundCall::on_stream(inbound, peer, header);
    let stream = VarInt::from(send.id()).into_inner();
    let mut responder = StreamResponder::new(inbound, peer, header, send);
    let mut reader = MessageReader::new(recv);
    let mut client_gone = pin!(responder.writer.peer_stopped());
    let read = tokio::select! {
        biased;
        read = admit_request(&call, peer, &mut reader, access) => read,
        () = &mut client_gone => return responder.abandon(access),
    };
    let AdmittedRequest { mut request, deadline, slot: _slot } = match read {
        Ok(Some(admitted)) => admitted,
        Ok(None) => {
            // frees the unread data
            drop(reader);
            return responder.defer().await;
        }
        Err(refused) => {
            Box::pin(responder.fail(refused.into(), access)).await;
            return responder.close().await;
        }
    };
    let may_be_early = request.head.method.is_safe() || inbound.early_data == EarlyDataPolicy::All;
    if !may_be_early && !peer.wait_handshake().await {
        return record_unsent_reply(peer, access);
    }
    let (body, tunnel_source) = split_body(reader, &request, peer);
    responder.tunnel_source = tunnel_source;
    responder.format = ErrorFormat::for_request(&request.head.headers);
    let received = body.bytes();
    let half_close = HalfCloseForwarder::default();
    let abandoned = async {
        client_gone.await;
        Box::pin(half_close.finish_upload()).await;
    };
    tokio::select! {
        biased;
        served = serve_request(&call, &mut request, body, &mut responder, &half_close, access) => {
            if let Err(failure) = served {
                Box::pin(responder.fail(failure, access)).await;
            }
        }
        never = half_close.forward(peer.half_closed().wait_for(stream)) => match never {},
        () = abandoned => responder.abandon(access),
        // a fallback in case the client's cancellation does not arrive
        () = wait_until(deadline) => Box::pin(responder.deadline_exceeded(access)).await,
    }
    if responder.is_aborted()
        && let Some(upload) = &request.upload
    {
        // it would wait for an application that has stopped reading
        upload.abort();
    }
    supervise_upload(&call, &mut request).await;
    half_close.record(access);
    access.meter.add_from_mesh(usize::try_from(received.load(Relaxed)).unwrap_or(usize::MAX));
    responder.close().await;
}

/// A request that may start.
struct AdmittedRequest {
    request: InboundRequest,
    /// When this side ends it.
    deadline: Option<Instant>,
    slot: Option<MemoryReserveSlot>,
}

/// Reads the request's head, and waits for memory; `None` if the peer has to send it again. Reads
/// nothing from a peer that may make no requests at all.
async fn admit_request(
    call: &InboundCall<'_>,
    peer: &StreamPeer,
    reader: &mut MessageReader<DataRecvStream>,
    access: &mut AccessLogEntry,
) -> Result<Option<AdmittedRequest>, StreamRefusal> {
    CallPolicies::of(call).check_connection()?;
    CallPolicies::of(call).admit(&call.inbound.current_policy(), PortAccess::Opening)?;
    let limit = call.inbound.transport.idle_timeout;
    let head = timeout(limit, reader.head::<RequestHead>()).await;
    let head = head.map_err(|_| violation(&format!("no request head within {limit:?}")))?;
    let head = head.map_err(|error| violation(&error))?;
    access.record_request(HttpLogFields::from_head(&head), &head.headers);
    let mut slot = None;
    if let Some(backlog) = backlog_of(peer) {
        // if the application passes the request on, that needs a slot of another class
        let class = AdmissionClass::for_call((peer.identity(), head.admission_class()));
        let Ok(admitted) = admit_stream(backlog, class, access).await else { return Ok(None) };
        slot = admitted;
        CallPolicies::of(call).check_connection()?;
    }
    let mut request = InboundRequest::new(head)?;
    let deadline = read_mesh_headers(call, peer, &mut request, access);
    Ok(Some(AdmittedRequest { request, deadline, slot }))
}

/// Replaces the headers that sidecars exchange, and returns when this side ends the request.
fn read_mesh_headers(
    call: &InboundCall<'_>,
    peer: &StreamPeer,
    request: &mut InboundRequest,
    access: &mut AccessLogEntry,
) -> Option<Instant> {
    let headers = &mut request.head.headers;
    let now = since_epoch();
    // an absolute deadline refers to another host's clock
    headers.remove(DEADLINE_HEADER);
    let caller_timeout = time_left(headers, now);
    let number = |name| headers.get(name)?.to_str().ok()?.parse().ok();
    request.pin = number(PINNED_CONNECTION);
    request.session = number(SESSION);
    request.auth_depth = number(AUTH_DEPTH).unwrap_or(0);
    if let Some(wait) = access.wait() {
        wait.timeout = caller_timeout;
        wait.is_hedged = headers.contains_key(HEDGED);
    }
    // do not rely on the peer's header filtering; strip before any rule is evaluated
    sanitize_from_peer(headers);
    if let Some(identity) = peer.identity_header(call.inbound.membership.svid.current().id()) {
        headers.insert(IDENTITY, identity);
    }
    let mut deadline = None;
    if let Some(left) = caller_timeout {
        set_time_left(headers, left);
        set_deadline(headers, left, now);
        request.deadline = Instant::now().checked_add(left);
        if !request.head.may_tunnel() {
            deadline = Instant::now().checked_add(left.saturating_add(DEADLINE_SLACK));
        }
    }
    deadline
}

/// Divides the rest of the stream into the request's body and the tunnel that may follow it.
fn split_body(
    reader: MessageReader<DataRecvStream>,
    request: &InboundRequest,
    peer: &StreamPeer,
) -> (MeshBody<StreamPeer>, Option<TunnelSource>) {
    let incoming = reader.body(&request.head.headers, request.head.empty);
    if !request.may_switch_protocol() {
        return (MeshBody::new(incoming, peer), None);
    }
    if request.head.body_first {
        let (body, tunnel_source) = MeshBody::before_tunnel(incoming, peer);
        return (body, Some(tunnel_source));
    }
    (MeshBody::empty(peer), Some(TunnelSource::Head(Box::new(incoming))))
}

async fn wait_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}
