//! The client side of the HTTP proxy: sends each request to an endpoint picked for it.

use super::deadline::DeadlineHead;
use super::half_close::HalfCloseNotifier;
use super::interim::InterimForwarder;
use super::mesh_body::MeshBody;
use super::relay_end_of;
use super::request_stream::{AcceptedRequest, RequestOpener};
use super::response_body::{PeerResponse, ProxyResponseBody, UploadFuture, refusal_response};
use super::retry::with_deadline;
use super::{denied, tunnel};
use crate::access_log::{AccessLogEntry, HttpLogFields, TrafficDirection};
use crate::candidates::PeerTarget;
use crate::outbound::{OutboundProxy, OutboundRoute};
use crate::outbound_error::OutboundError;
use crate::peer::StreamLease;
use crate::routing::{BackendPermit, RoutedRequest};
use bytes::Bytes;
use causeway_http::{
    AppBody, BodyError, HttpRefusal, MAX_INTERIM, MessageReader, MessageWriter, PendingUpgrade,
    ReasonPhrase, RefusingHop, RequestHead, ResetStream, ResponseHead, is_denied, is_grpc,
};
use causeway_policy::route::{Deadline, time_left};
use causeway_runtime::clock::since_epoch;
use causeway_transport::RecvStream;
use causeway_wire::CloseCode;
use http::header::{CONNECTION, TRANSFER_ENCODING, UPGRADE};
use http::uri::Authority;
use http::{HeaderValue, Request, Response, Version};
use http_body_util::Full;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::time::Instant;

/// Client connection details for one request.
#[derive(Default)]
pub(super) struct HttpClientContext {
    /// The connection's source address.
    pub(super) from: Option<SocketAddr>,
    /// Forwards interim responses to the client.
    pub(super) interim: InterimForwarder,
    /// Reports a half-close by the client, where that applies to the request.
    pub(super) half_close: Option<HalfCloseNotifier>,
    /// The client connection, if the request asks for a protocol upgrade.
    pub(super) upgrade: Option<PendingUpgrade>,
}

/// A response head from an endpoint, with its stream.
pub(super) struct ReceivedResponse {
    pub(super) head: ResponseHead,
    reader: MessageReader<RecvStream>,
    lease: StreamLease,
    /// The unsent part of the request.
    rest: RequestRemainder,
    pub(super) guards: RouteGuards,
}

/// Route state held until the response is complete.
#[derive(Default)]
pub(super) struct RouteGuards {
    /// The backend's in-flight permit.
    pub(super) permit: Option<BackendPermit>,
    /// The response deadline.
    pub(super) deadline: Option<Instant>,
}

impl ReceivedResponse {
    /// The response `head` to `opening`, which may not be fully sent yet.
    pub(super) fn new(
        opening: RequestOpener,
        accepted: AcceptedRequest,
        head: ResponseHead,
    ) -> Self {
        let AcceptedRequest { writer, reader, lease, rest } = accepted;
        let rest = if opening.is_fully_sent() && rest.is_empty() {
            RequestRemainder::Writer(writer)
        } else {
            let (upload, bytes) = upload_remainder(opening, writer, rest);
            RequestRemainder::Upload(upload, bytes)
        };
        Self { head, reader, lease, rest, guards: RouteGuards::default() }
    }

    /// Splits it into head, reader, lease and unsent request.
    pub(super) fn into_parts(
        self,
    ) -> (ResponseHead, MessageReader<RecvStream>, StreamLease, RequestRemainder) {
        (self.head, self.reader, self.lease, self.rest)
    }

    /// Sets the response deadline.
    fn with_deadline(mut self, with_deadline: Option<std::time::Instant>) -> Self {
        self.guards.deadline = with_deadline.map(Into::into);
        self
    }
}

/// What may still be sent after the response head has arrived.
pub(super) enum RequestRemainder {
    /// Tunneled bytes, or nothing.
    Writer(MessageWriter),
    /// The rest of the body, and a count of the bytes sent.
    Upload(UploadFuture, Arc<AtomicU64>),
}

impl OutboundProxy {
    /// Proxies one request.
    pub(super) async fn proxy_request(
        self: Arc<Self>,
        mut proxy_request: Request<AppBody>,
        mut route: OutboundRoute,
        HttpClientContext { from, interim, half_close, upgrade }: HttpClientContext,
    ) -> Response<ProxyResponseBody> {
        let admission = &self.admission;
        let mut access = AccessLogEntry::for_request(
            TrafficDirection::Outbound,
            &admission.metrics,
            admission.drain.guard(),
        );
        (access.src, access.src_addr) = (Some(self.svid.current().id().clone()), from);
        access.service = Some((route.service.clone(), route.port.port));
        access.http = Some(HttpLogFields::from_request(&proxy_request));
        let grpc = is_grpc(proxy_request.headers());
        let refuse = |mut access: AccessLogEntry, reason, text: String, hop| {
            let refusal = HttpRefusal { reason, text };
            access.record_refusal(&refusal, hop);
            refusal_response(&refusal, hop, grpc)
        };
        let mut routed = None;
        let caller_timeout = time_left(proxy_request.headers(), since_epoch());
        if let Some(table) = self.routing.table(&route.service, route.port.port) {
            match Box::pin(self.apply_route(
                &table,
                (proxy_request, caller_timeout),
                &mut route,
                &mut access,
            ))
            .await
            {
                Ok((changed, rule)) => (proxy_request, routed) = (changed, Some(rule)),
                Err(own) => return own.response(grpc, &mut access),
            }
        }
        if let Some(missing) = self.unroutable(&route) {
            return refuse(access, missing.reason(), missing.to_string(), RefusingHop::Client);
        }
        let deadline = match &routed {
            Some(routed) => routed.deadline,
            None => Deadline::new(None, caller_timeout, Instant::now().into_std()),
        };
        if deadline.remaining(Instant::now().into_std()).is_some_and(|left| left.is_zero()) {
            let text = "the client's deadline expired before the request was sent".to_owned();
            return refuse(access, "request-timeout", text, RefusingHop::Client);
        }
        let mut head = match RequestHead::of(&mut proxy_request) {
            Ok(head) => head,
            Err(error) => {
                return refuse(access, "bad-request", error.to_string(), RefusingHop::Client);
            }
        };
        if head.version == Version::HTTP_10 && head.authority.is_none() {
            // HTTP/1.1 servers reject requests without a host
            head.authority = Authority::try_from(route.service.to_string()).ok();
        }
        // header filters apply only to the final response, and may remove headers that must not
        // leak
        let edits = |routed: &RoutedRequest| routed.chosen.edits_response();
        let interim =
            if routed.as_ref().is_some_and(edits) { interim.only_continue() } else { interim };
        let mut opening =
            match RequestOpener::new(&head, proxy_request.into_body(), interim, half_close) {
                Ok(opening) => opening,
                Err(error) => {
                    return refuse(
                        access,
                        "head-too-large",
                        error.to_string(),
                        RefusingHop::Client,
                    );
                }
            };
        // over HTTP/2, tunneled bytes are an ordinary body
        let (method, version) = (head.method.clone(), head.version);
        opening.set_deadline_head(DeadlineHead::new(head, deadline));
        let received = match (&routed, deadline.at()) {
            (None, None) => self.exchange(opening, &mut route, &mut access).await,
            (None, until) => {
                let received =
                    with_deadline(until, self.exchange(opening, &mut route, &mut access));
                Box::pin(received).await.map(|received| received.with_deadline(until))
            }
            (Some(routed), _) => {
                Box::pin(self.exchange_with_retries(
                    routed,
                    &method,
                    opening,
                    &mut route,
                    &mut access,
                ))
                .await
            }
        };
        match received {
            Ok(received) if is_denied(&received.head.headers) => {
                access.record_response(received.head.status);
                let text = Box::pin(denied::read_denial_text(received)).await;
                refuse(access, CloseCode::Denied.reason(), text, RefusingHop::Server)
            }
            Ok(received) if version != Version::HTTP_2 && received.head.is_tunnel(&method) => {
                self.tunnel(received, upgrade, access)
            }
            Ok(received)
                if version != Version::HTTP_11
                    && received.head.headers.contains_key(TRANSFER_ENCODING) =>
            {
                let text =
                    "the application's response uses a transfer coding, which requires HTTP/1.1";
                refuse(access, "upstream-invalid", text.to_owned(), RefusingHop::Server)
            }
            Ok(received) => response(received, routed.as_ref(), access),
            Err(failure) => {
                let upstream = matches!(
                    failure,
                    OutboundError::Refused { .. }
                        | OutboundError::Undelivered { .. }
                        | OutboundError::ResetStream { .. }
                );
                let hop = if upstream { RefusingHop::Server } else { RefusingHop::Client };
                let mut response = refuse(access, failure.reason(), failure.to_string(), hop);
                if let OutboundError::ResetStream { code, .. } = failure {
                    response.extensions_mut().insert(ResetStream(code));
                }
                response
            }
        }
    }

    /// Sends the request and awaits the response. If the endpoint fails first and a resend is safe,
    /// tries another.
    async fn exchange(
        &self,
        mut opening: RequestOpener,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<ReceivedResponse, OutboundError> {
        let mut left = self.balancers.config.attempts;
        loop {
            left = left.saturating_sub(1);
            let mut accepted =
                Box::pin(self.open_with_retries(&mut opening, route, access)).await?;
            access.mark_connected();
            if opening.may_tunnel() && !opening.is_fully_sent() {
                if let Some(head) = send_before_tunnel(&mut opening, &mut accepted, access).await? {
                    return Ok(ReceivedResponse::new(opening, accepted, head));
                }
            } else if !opening.is_fully_sent() || !accepted.rest.is_empty() {
                return upload(opening, accepted)
                    .await
                    .map_err(|error| response_error(&error, access));
            }
            match read_final_head(&mut accepted.reader, &opening.interim).await {
                Ok(head) => return Ok(ReceivedResponse::new(opening, accepted, head)),
                Err(error) => {
                    if let (Some(end), Some(pick)) = (relay_end_of(&error), access.pick()) {
                        pick.record_end(end, access.meter.bytes());
                    }
                    let again =
                        if error.is_unprocessed() || undelivered_code(&error).is_some() {
                            opening.avoid(access.dst.map(|(cluster, instance)| {
                                PeerTarget::Endpoint(cluster, instance)
                            }));
                            opening.is_replayable()
                        } else {
                            opening.may_repeat() && relay_end_of(&error).is_some()
                        };
                    if left == 0 || !again {
                        return Err(response_error(&error, access));
                    }
                    self.admission.metrics.retries.inc();
                }
            }
        }
    }

    /// Returns the upgrade response and then relays the tunnel.
    fn tunnel(
        &self,
        received: ReceivedResponse,
        upgrade: Option<PendingUpgrade>,
        mut access: AccessLogEntry,
    ) -> Response<ProxyResponseBody> {
        let ReceivedResponse { head, reader, lease, rest, guards } = received;
        let mut response = Response::new(ProxyResponseBody::Local(Full::new(Bytes::new())));
        *response.status_mut() = head.status;
        let body = reader.body(&head.headers, false);
        *response.headers_mut() = head.headers;
        if let Some(protocol) = head.upgrade {
            response.headers_mut().insert(UPGRADE, protocol);
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
        }
        access.record_response(head.status);
        let force_close = self.admission.force_close.clone();
        tokio::spawn(async move {
            let relayed = async {
                let RequestRemainder::Writer(mut writer) = rest else { return None };
                let changed = upgrade?.wait().await?;
                Some(tunnel::relay(changed, &mut writer, body, &access.meter).await)
            };
            let relayed = tokio::select! {
                relayed = relayed => relayed, () = force_close.cancelled() => None
            };
            match relayed {
                Some(Ok(())) => access.set_reason(CloseCode::Done.reason()),
                Some(Err(error)) => access.record_failure(error.reason(), &error),
                None => {}
            }
            drop((lease, guards));
        });
        response
    }
}

/// Sends the rest of a request that may start a tunnel. Returns the response if it arrives first.
async fn send_before_tunnel(
    opening: &mut RequestOpener,
    accepted: &mut AcceptedRequest,
    access: &AccessLogEntry,
) -> Result<Option<ResponseHead>, OutboundError> {
    let (AcceptedRequest { writer, reader, rest, .. }, interim) =
        (accepted, opening.interim.clone());
    tokio::select! {
        biased;
        head = read_final_head(reader, &interim) => head.map(Some).map_err(
            |error| response_error(&error, access)
        ),
        send_before_tunnel = opening.send_body(
            writer, rest, &access.meter
        ) => send_before_tunnel.map(|_| None).map_err(|attempt| attempt.failure),
    }
}

/// Reads the final response head, forwarding interim ones to the application.
pub(super) async fn read_final_head(
    reader: &mut MessageReader<RecvStream>,
    interim: &InterimForwarder,
) -> Result<ResponseHead, BodyError> {
    for _ in 0..=MAX_INTERIM {
        let head: ResponseHead = reader.head().await?;
        if !head.is_interim() {
            return Ok(head);
        }
        interim.forward(head);
    }
    Err(BodyError::UnexpectedFrame("too many interim responses"))
}

/// Sends the rest of the request while awaiting the response, which may arrive first.
pub(super) async fn upload(
    opening: RequestOpener,
    accepted: AcceptedRequest,
) -> Result<ReceivedResponse, BodyError> {
    let AcceptedRequest { writer, mut reader, lease, rest } = accepted;
    let interim = opening.interim.clone();
    let (mut upload, bytes) = upload_remainder(opening, writer, rest);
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
fn upload_remainder(
    opening: RequestOpener,
    mut writer: MessageWriter,
    rest: Vec<Bytes>,
) -> (UploadFuture, Arc<AtomicU64>) {
    let (bytes, mut body) = (Arc::new(AtomicU64::new(0)), opening.body);
    let counted = Arc::clone(&bytes);
    let upload = async move {
        let on_sent = |count| {
            counted.fetch_add(count as u64, Relaxed);
        };
        if writer.write_body(rest, &mut body, on_sent).await.is_err() {
            writer.abort(CloseCode::TcpReset);
        }
    };
    (Box::pin(upload), bytes)
}

/// The close code, if the endpoint accepted the request but delivered none of it to the
/// application.
fn undelivered_code(error: &BodyError) -> Option<CloseCode> {
    let BodyError::Reset(code) = error else { return None };
    CloseCode::from_code(*code).filter(|code| code.is_undelivered())
}

/// Converts an error that occurred after the endpoint accepted the request.
pub(super) fn response_error(error: &BodyError, access: &AccessLogEntry) -> OutboundError {
    let endpoint = access.dst.map_or_else(String::new, |(_, instance)| instance.to_string());
    if let BodyError::ResetStream(code) = error {
        return OutboundError::ResetStream { endpoint, code: *code };
    }
    if let Some(code) = undelivered_code(error) {
        return OutboundError::Undelivered { endpoint, code };
    }
    OutboundError::Connection { endpoint, reason: error.reason(), text: error.to_string() }
}

fn response(
    received: ReceivedResponse,
    routed: Option<&RoutedRequest>,
    mut access: AccessLogEntry,
) -> Response<ProxyResponseBody> {
    let ReceivedResponse { head, reader, lease, rest, guards } = received;
    access.record_response(head.status);
    let heard = MeshBody::new(reader.body(&head.headers, head.empty), lease.peer());
    let exchange = PeerResponse::new(heard, rest, access, (lease, guards));
    let mut response = Response::new(ProxyResponseBody::Peer(Box::new(exchange)));
    (*response.status_mut(), *response.headers_mut()) = (head.status, head.headers);
    if let Some(phrase) = head.phrase {
        response.extensions_mut().insert(ReasonPhrase(phrase));
    }
    let Some(routed) = routed else { return response };
    let (mut parts, body) = response.into_parts();
    routed.chosen.edit_response(&mut parts);
    Response::from_parts(parts, body)
}
