//! The pipeline of an outbound HTTP request. Each request gets its own endpoint pick and stream.
//!
//! `exchange` sends a request and receives its response. `route_filters`, `retry`, `hedge` and
//! `mirror` apply only to requests that match a route. HTTP codecs are in `causeway-http`.

mod auth_client;
mod client_connection;
mod error_response;
mod exchange;
mod hedge;
mod idle;
mod ingress_requests;
mod interim;
mod mirror;
mod request_body;
mod response_body;
mod response_error;
mod retry;
mod route_filters;
mod upgrade;

pub(crate) use auth_client::ExternalAuthorizer;
pub(super) use error_response::refuse_with_response;

use super::OutboundAdmission;
use super::open_stream::StreamConnector;
use super::protocol_detection::declared_protocol;
use crate::access_log::{AccessLogEntry, HttpLogFields};
use crate::config::BalanceConfig;
use crate::first_bytes::is_http2;
use crate::ingress::{AssignedRoutes, IngressClient};
use crate::local_response::{ErrorFormat, LocalResponse};
use crate::metrics::TrafficDirection;
use crate::routing::{OutboundRoute, OutboundRouting, RoutedRequest};
use crate::wake_filter::poll_when_woken;
use causeway_http::{
    AppBody, CLOSED, HEDGED, Http1Socket, Http2Limits, HttpRefusal, MeshBody, PendingUpgrade,
    ReasonPhrase, RefusingHop, RequestHead, SESSION, WithholdResponse, is_denied, is_grpc,
    join_cookies, serve_http1, serve_http2,
};
use causeway_model::{Protocol, ReasonCode, SpiffeId, WorkloadId};
use causeway_policy::route::{Deadline, time_left};
use causeway_runtime::InSpan;
use causeway_runtime::clock::since_epoch;
use causeway_runtime::memory::unread_bytes;
use client_connection::ClientConnection;
use error_response::{denial_response, failure_response, invalid_body_response, refuse_request};
use exchange::{HeadWithDeadline, ReceivedResponse, RequestOpener, RequestSender};
use http::header::{TRANSFER_ENCODING, UPGRADE};
use http::uri::Authority;
use http::{Method, Request, Response, Version};
use http_body_util::BodyExt;
use hyper::body::Body;
use idle::RequestTracker;
use interim::InterimForwarder;
use request_body::{BodyLimit, collect_body, has_small_body};
use response_body::ProxyResponseBody;
use retry::{RoutedSender, with_deadline};
use route_filters::{RouteContext, RouteEffects, route_request};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;
use upgrade::tunnel;

/// Thousands of unread bodies of this size fit into the window of one connection.
const SMALL_BODY_BYTES: u64 = 1024;

/// Who sends a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CallerKind {
    /// This sidecar's application, which knows what HTTP version the server speaks.
    Application,
    /// The client of an ingress.
    Outside,
}

/// Client connection details for one request.
struct HttpClientContext {
    /// The connection's source address.
    from: Option<SocketAddr>,
    /// Set for the client of an ingress.
    outside: Option<Arc<IngressClient>>,
    /// Forwards interim responses to the client.
    interim: InterimForwarder,
    /// Set for HTTP/1.1.
    connection: Option<ClientConnection>,
    /// The client connection, if the request asks for a protocol upgrade.
    upgrade: Option<PendingUpgrade>,
    /// Replaces the service's routes.
    assigned: Option<Arc<AssignedRoutes>>,
}

/// A request that is ready to be sent.
struct PreparedRequest {
    opener: RequestOpener,
    method: Method,
    /// Its deadline.
    until: Option<std::time::Instant>,
}

/// Proxies the requests on the application's HTTP connections.
pub(super) struct RequestProxy {
    admission: OutboundAdmission,
    streams: Arc<StreamConnector>,
    routing: Arc<OutboundRouting>,
    unrouted: RequestSender,
    routed: RoutedSender,
    pub(super) authorizer: Arc<ExternalAuthorizer>,
    /// This instance, for session affinity by source.
    instance: WorkloadId,
}

impl RequestProxy {
    pub(super) fn new(
        admission: &OutboundAdmission,
        streams: &Arc<StreamConnector>,
        routing: &Arc<OutboundRouting>,
        config: &BalanceConfig,
        instance: WorkloadId,
    ) -> Self {
        let retries = admission.metrics.proxy.retries.clone();
        let sender = || RequestSender::new(Arc::clone(streams), config.attempts, retries.clone());
        let authorizer = ExternalAuthorizer {
            admission: admission.clone(),
            streams: Arc::clone(streams),
            sender: sender(),
            routing: Arc::clone(routing),
            servers: Default::default(),
        };
        Self {
            admission: admission.clone(),
            authorizer: Arc::new(authorizer),
            streams: Arc::clone(streams),
            routing: Arc::clone(routing),
            unrouted: sender(),
            routed: RoutedSender::new(admission, streams, config.clone()),
            instance,
        }
    }

    /// Serves requests on `tcp` until it closes, the drain begins or it is idle for too long.
    /// Returns the parse error of an invalid last request, which has no log entry of its own.
    pub(super) async fn serve(
        self: &Arc<Self>,
        tcp: TcpStream,
        route: &OutboundRoute,
        from: Option<SocketAddr>,
    ) -> Option<HttpRefusal> {
        let OutboundAdmission { limits, drain, force_close, .. } = &self.admission;
        let requests = RequestTracker::default();
        let idle = requests.idle(limits.idle_timeout.get());
        let stop = pin!(async {
            tokio::select! {
                () = drain.started() => {}
                () = idle => {}
                () = route.reassigned() => {}
            }
        });
        let mut stop = pin!(poll_when_woken(stop));
        let handle = |request, interim, connection: Option<ClientConnection>, upgrade| {
            let open = requests.begin(connection.as_ref());
            let interim = InterimForwarder::new(interim);
            let client = HttpClientContext {
                from,
                outside: None,
                interim,
                connection,
                upgrade,
                assigned: None,
            };
            let proxy = Arc::clone(self);
            let route = route.clone();
            async move {
                let mut response = proxy.proxy_request(request, route, client).await;
                response.body_mut().open = Some(open);
                response
            }
        };
        let served = async {
            let http2 = tokio::select! {
                // read pending data before stopping, or a first request would be lost
                biased;
                http2 = is_http2(&tcp) => http2,
                () = &mut stop => return None,
            };
            if http2 {
                let served = serve_http2(
                    tcp,
                    unread_bytes,
                    Http2Limits::APPLICATION,
                    stop,
                    |request, interim| handle(request, interim, None, None),
                );
                let error = served.await.err().filter(|error| error.is_library())?;
                let text = format!("cannot parse a request: {error}");
                return Some(HttpRefusal { reason: ReasonCode::BadRequest, text });
            }
            let tcp = Arc::new(tcp);
            let connection = ClientConnection::default();
            let socket = Http1Socket::from(Arc::clone(&tcp))
                .with_pipelining_flag(connection.pipelining_flag());
            let served = pin!(serve_http1(socket, stop, |request, client| {
                handle(request, client.interim, Some(connection.clone()), client.upgrade)
            }));
            connection.serve(&tcp, served).await
        };
        let closed = pin!(force_close.cancelled());
        tokio::select! {
            biased;
            refusal = served => refusal,
            () = poll_when_woken(closed) => None,
        }
    }

    /// Proxies one request: route, prepare, send to an endpoint, relay the response.
    async fn proxy_request(
        self: Arc<Self>,
        mut request: Request<AppBody>,
        mut route: OutboundRoute,
        client: HttpClientContext,
    ) -> Response<ProxyResponseBody> {
        let HttpClientContext { from, outside, mut interim, connection, upgrade, assigned } =
            client;
        let caller = if outside.is_some() { CallerKind::Outside } else { CallerKind::Application };
        let mut access = request_log_entry(&self.admission, self.streams.identity(), &route);
        access.src_addr = from;
        access.record_request(HttpLogFields::from_request(&request), request.headers());
        let span = access.log_span();
        let format = ErrorFormat::for_request(request.headers());
        let caller_timeout = time_left(request.headers(), since_epoch());
        watch_caller(&mut request, caller_timeout, connection.as_ref(), &mut access);

        let mut routed = None;
        let mut effects = RouteEffects::default();
        let table = assigned
            .as_ref()
            .map_or_else(|| self.routing.table_for(&route), |assigned| assigned.table.clone());
        if let Some(table) = table {
            let context = RouteContext {
                instance: self.instance,
                from,
                outside: outside.as_deref(),
                effects: &mut effects,
                authorizer: &self.authorizer,
                interim: &mut interim,
            };
            match Box::pin(route_request(
                context,
                &table,
                request,
                caller_timeout,
                &mut route,
                &mut access,
            ))
            .in_span(span)
            .await
            {
                Ok((edited, rule)) => (request, routed) = (edited, Some(rule)),
                Err(local) => return effects.edit(local.into_response(format, &mut access)),
            }
        }
        let routed = routed.as_ref();
        if outside.is_some_and(|one| has_small_body(&request, one.port.settings.body_buffer_size)) {
            let deadline = routed.and_then(|routed| routed.deadline.at());
            if let Err(local) = Box::pin(collect_body(request.body_mut(), deadline)).await {
                return effects.edit(local.into_response(format, &mut access));
            }
        }
        access.trace.write_headers(request.headers_mut());
        let version = request.version();
        if caller == CallerKind::Outside {
            use_server_version(&mut request, &route, assigned.as_deref());
        }

        let PreparedRequest { mut opener, method, until } = match self.prepare_request(
            request,
            &route,
            routed,
            caller_timeout,
            interim,
            connection,
        ) {
            Ok(prepared) => prepared,
            Err(local) => return effects.edit(local.into_response(format, &mut access)),
        };
        opener.has_crash_retry = caller == CallerKind::Outside;

        // each of these picks an endpoint, connects and opens a stream with `open_with_retries`
        let received = match (routed, until) {
            (None, None) => {
                pin!(self.unrouted.exchange(opener, &mut route, &mut access)).in_span(span).await
            }
            (None, Some(_)) => Box::pin(with_deadline(
                until,
                self.unrouted.exchange(opener, &mut route, &mut access),
            ))
            .in_span(span)
            .await
            .map(|received| received.complete_by(until)),
            (Some(routed), _) => {
                Box::pin(self.routed.exchange(routed, &method, opener, &mut route, &mut access))
                    .in_span(span)
                    .await
            }
        };

        if let Some(local) = effects.body_limit.as_ref().and_then(BodyLimit::refusal) {
            return effects.edit(local.into_response(format, &mut access));
        }
        // an HTTP/2 body only fails together with its stream
        let error = access.wait().and_then(|wait| wait.upload_error());
        if let Some(error) = error
            && version != Version::HTTP_2
        {
            return effects.edit(invalid_body_response(&error, format, access));
        }
        let refuse = |reason, text, access| {
            refuse_request(reason, text, RefusingHop::Server, format, access)
        };
        let response = match received {
            Ok(received) if is_denied(&received.head.headers) => {
                Box::pin(denial_response(received, format, access)).in_span(span).await
            }
            Ok(received) if received.head.headers.contains_key(CLOSED) => {
                access.record_peer_response(&received.head);
                let text = "the application was closing its connection, so the client's is closed";
                let mut response = refuse(ReasonCode::UpstreamClosed, text.to_owned(), access);
                response.extensions_mut().insert(WithholdResponse);
                response
            }
            Ok(received) if version != Version::HTTP_2 && received.head.is_tunnel(&method) => {
                tunnel(received, upgrade, access, self.admission.force_close.clone())
            }
            Ok(received)
                if version != Version::HTTP_11
                    && received.head.headers.contains_key(TRANSFER_ENCODING) =>
            {
                let text =
                    "the application's response uses a transfer coding, which requires HTTP/1.1";
                refuse(ReasonCode::UpstreamInvalid, text.to_owned(), access)
            }
            Ok(mut received) => {
                // behind the ingress itself, the session has chosen a server outside the mesh
                let endpoint = Some(received.lease.peer().instance())
                    .filter(|instance| *instance != self.instance);
                if let Some((name, token)) =
                    routed.and_then(|routed| routed.new_session_token(endpoint))
                {
                    received.head.headers.append(name, token);
                }
                relay_response(received, version, caller, routed, access)
            }
            Err(failure) => failure_response(&failure, format, access),
        };
        effects.edit(response)
    }

    /// Checks that the routed request can be sent, and encodes its head.
    fn prepare_request(
        &self,
        mut request: Request<AppBody>,
        route: &OutboundRoute,
        routed: Option<&RoutedRequest>,
        caller_timeout: Option<Duration>,
        mut interim: InterimForwarder,
        connection: Option<ClientConnection>,
    ) -> Result<PreparedRequest, LocalResponse> {
        if let Some(missing) = self.streams.picker().unroutable(route) {
            return Err(LocalResponse::new(missing.reason(), &missing));
        }
        let now = Instant::now().into_std();
        let deadline = match routed {
            Some(routed) => routed.deadline,
            None => Deadline::new(None, caller_timeout, now),
        };
        if deadline.remaining(now).is_some_and(|left| left.is_zero()) {
            let text = "the client's deadline expired before the request was sent";
            return Err(LocalResponse::new(ReasonCode::RequestTimeout, &text));
        }
        let mut head = RequestHead::of(&mut request)
            .map_err(|error| LocalResponse::new(ReasonCode::BadRequest, &error))?;
        if head.version == Version::HTTP_10 && head.authority.is_none() {
            // HTTP/1.1 servers reject requests without a host
            head.authority = Authority::try_from(route.service.to_string()).ok();
        }
        connection.iter().for_each(|connection| connection.pin(&mut head));
        if routed.is_some_and(|routed| routed.hedge_delay(&head.method).is_some()) {
            head.add_mesh_header(HEDGED, 1);
        }
        if let Some(session) = routed.and_then(|routed| routed.session) {
            head.add_mesh_header(SESSION, session);
        }
        // header filters apply only to the final response, and may remove headers that must not
        // leak
        if routed.is_some_and(|routed| routed.matched.edits_response()) {
            interim = interim.only_continue();
        }
        let mut opener = RequestOpener::new(&head, request.into_body(), interim, connection)
            .map_err(|error| LocalResponse::new(ReasonCode::HeadTooLarge, &error))?;
        let method = head.method.clone();
        opener.set_deadline_head(HeadWithDeadline::new(head, deadline));
        Ok(PreparedRequest { opener, method, until: deadline.at() })
    }
}

/// Changes an outside client's HTTP/2 to HTTP/1.1, unless the server is known to speak HTTP/2.
fn use_server_version(
    request: &mut Request<AppBody>,
    route: &OutboundRoute,
    assigned: Option<&AssignedRoutes>,
) {
    if assigned.is_some_and(|assigned| assigned.expects_http2(route))
        && !request.headers().contains_key(UPGRADE)
    {
        *request.version_mut() = Version::HTTP_2;
    } else if request.version() == Version::HTTP_2
        && !is_grpc(request.headers())
        && declared_protocol(route) != Some(Protocol::Grpc)
    {
        *request.version_mut() = Version::HTTP_11;
        join_cookies(request.headers_mut());
    }
}

/// Lets `access` see whether the caller is late with its `request`, or stops waiting.
fn watch_caller(
    request: &mut Request<AppBody>,
    timeout: Option<Duration>,
    connection: Option<&ClientConnection>,
    access: &mut AccessLogEntry,
) {
    if let Some(wait) = access.wait() {
        wait.timeout = timeout;
        wait.exit = connection.map(ClientConnection::exit);
    }
    if !request.body().is_end_stream() {
        *request.body_mut() = access.watch_upload(std::mem::take(request.body_mut())).boxed();
    }
}

/// Builds the response for the application. Its body keeps the request in flight.
fn relay_response(
    received: ReceivedResponse,
    version: Version,
    caller: CallerKind,
    routed: Option<&RoutedRequest>,
    mut access: AccessLogEntry,
) -> Response<ProxyResponseBody> {
    let ReceivedResponse { mut head, reader, lease, rest, guards } = received;
    if version != Version::HTTP_2 {
        head.restore_upgrade();
    }
    access.record_peer_response(&head);
    let mut body = MeshBody::new(reader.body(&head.headers, head.empty), lease.peer());
    // an outside client may stall at the first byte
    if caller == CallerKind::Outside
        && body.size_hint().upper().is_none_or(|size| size > SMALL_BODY_BYTES)
    {
        body.spawn_reader();
    }
    let mut response =
        Response::new(ProxyResponseBody::from_peer(body, rest, access, lease, guards));
    (*response.status_mut(), *response.headers_mut()) = (head.status, head.headers);
    if let Some(phrase) = head.phrase {
        response.extensions_mut().insert(ReasonPhrase(phrase));
    }
    let Some(routed) = routed else { return response };
    let (mut parts, body) = response.into_parts();
    routed.matched.edit_response(&mut parts);
    Response::from_parts(parts, body)
}

/// Starts the access log entry of a request to `route`.
fn request_log_entry(
    admission: &OutboundAdmission,
    caller: SpiffeId,
    route: &OutboundRoute,
) -> AccessLogEntry {
    let OutboundAdmission { metrics, drain, .. } = admission;
    let mut access =
        AccessLogEntry::for_request(TrafficDirection::Outbound, metrics, drain.call_guard());
    access.src = Some(caller);
    access.service = Some((route.service.clone(), route.port.port));
    access
}
