//! Serves the requests of a client outside the mesh, with the pipeline for applications.

use super::client_connection::ClientConnection;
use super::error_response::refuse_request;
use super::idle::{OpenRequestGuard, RequestTracker};
use super::interim::InterimForwarder;
use super::response_body::ProxyResponseBody;
use super::{HttpClientContext, RequestProxy};
use crate::access_log::{AccessLogEntry, HttpLogFields};
use crate::ingress::{HostTarget, IngressClient, IngressRequest};
use crate::local_response::ErrorFormat;
use crate::metrics::TrafficDirection;
use crate::wake_filter::poll_when_woken;
use bytes::Bytes;
use causeway_http::{
    AppBody, HEADER_TIMEOUT, HOP, Http1Socket, Http2Limits, HttpRefusal, REASON, RefusingHop,
    refusal_reason, serve_http1, serve_http2,
};
use causeway_model::ReasonCode;
use causeway_runtime::memory::{self, unread_bytes};
use causeway_wire::view::MAX_SILENT_WAIT;
use http::header::{CONNECTION, CONTENT_LENGTH};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};

/// How long an idle HTTP/1.1 connection outlasts the start of a drain. A busy client sends its next
/// request meanwhile and is told to close, instead of losing that request.
const DRAIN_GRACE: Duration = Duration::from_secs(1);

impl RequestProxy {
    /// Serves requests on `io` until it closes. The error has no log entry of its own.
    pub(in crate::outbound) async fn serve_outside(
        self: &Arc<Self>,
        client: &Arc<IngressClient>,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        version: Version,
    ) -> Result<(), HttpRefusal> {
        let requests = RequestTracker::default();
        let settings = &client.port.settings;
        let keep_alive = settings.keep_alive_timeout.get();
        let stop = pin!(async {
            tokio::select! {
                () = self.admission.drain.started() => sleep(DRAIN_GRACE).await,
                () = requests.idle(keep_alive) => {}
            }
        });
        let stop = poll_when_woken(stop);
        let handle = |request, interim, connection: Option<ClientConnection>, upgrade| {
            let open = requests.begin(connection.as_ref());
            let interim = InterimForwarder::new(interim);
            let context = HttpClientContext {
                from: Some(client.peer),
                outside: Some(Arc::clone(client)),
                interim,
                connection,
                upgrade,
                assigned: None,
            };
            Box::pin(Arc::clone(self).proxy_outside(Arc::clone(client), request, context, open))
        };
        let served = async {
            if version == Version::HTTP_2 {
                let limits = Http2Limits::outside(settings.client_timeout.get());
                let unread = |_: &_| unread_bytes(&client.tcp);
                let served = serve_http2(io, unread, limits, stop, |request, interim| {
                    handle(request, interim, None, None)
                });
                let error =
                    served.await.err().filter(|error| !error.is_io() && !error.is_remote())?;
                return Some(HttpRefusal {
                    reason: ReasonCode::BadRequest,
                    text: error.to_string(),
                });
            }
            let connection = ClientConnection::default();
            let socket = Http1Socket::layered(Arc::clone(&client.tcp), io)
                .with_pipelining_flag(connection.pipelining_flag());
            let served = serve_http1(socket, stop, |request, context| {
                handle(request, context.interim, Some(connection.clone()), context.upgrade)
            });
            connection.serve(&client.tcp, pin!(served)).await
        };
        // a request that waits for memory has not begun
        let memory_wait = if memory::limit().is_some() { MAX_SILENT_WAIT } else { Duration::ZERO };
        // an HTTP/2 client can ignore the request to close
        let overdue = pin!(requests.idle(keep_alive + 2 * HEADER_TIMEOUT + memory_wait));
        tokio::select! {
            biased;
            refusal = served => refusal.map_or(Ok(()), Err),
            () = poll_when_woken(overdue) => Ok(()),
        }
    }

    async fn proxy_outside(
        self: Arc<Self>,
        client: Arc<IngressClient>,
        mut request: Request<AppBody>,
        mut context: HttpClientContext,
        mut open: OpenRequestGuard,
    ) -> Response<ProxyResponseBody> {
        let version = request.version();
        let is_head = request.method() == Method::HEAD;
        let mut response = match client.admit(&mut request, self.routing.defaults()) {
            Ok(IngressRequest { target: HostTarget { mut route, assigned, .. }, from, permit }) => {
                context.assigned = assigned;
                context.from = Some(from);
                open.permit = Some(Box::new(permit));
                // a service's routes arrive with its first view
                let known = async { route.view.wait_for(Option::is_some).await.is_ok() };
                match timeout(self.admission.limits.connect_timeout.get(), known).await {
                    Ok(true) => Arc::clone(&self).proxy_request(request, route, context).await,
                    _ => {
                        let text = format!("no gateway has described {route} yet");
                        self.refuse_outside(
                            &client,
                            &request,
                            HttpRefusal { reason: ReasonCode::NoGateway, text },
                        )
                    }
                }
            }
            Err(refusal) => self.refuse_outside(&client, &request, refusal),
        };
        hide_details(&mut response);
        if is_head && response.headers().contains_key(REASON) {
            *response.body_mut() = ProxyResponseBody::local(Bytes::new());
        }
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let _ = open.permit.take().map(|permit| client.upgrade_permit.set(*permit));
        } else if version != Version::HTTP_2 && self.admission.drain.is_draining() {
            response.headers_mut().append(CONNECTION, HeaderValue::from_static("close"));
        }
        response.body_mut().open = Some(open);
        response
    }

    /// Refuses a request that counts toward no service.
    fn refuse_outside(
        &self,
        client: &IngressClient,
        request: &Request<AppBody>,
        HttpRefusal { reason, text }: HttpRefusal,
    ) -> Response<ProxyResponseBody> {
        let metrics = &self.admission.metrics;
        let guard = self.admission.drain.guard();
        let mut access = AccessLogEntry::for_request(TrafficDirection::Outbound, metrics, guard);
        access.src = Some(self.streams.identity());
        access.src_addr = Some(client.peer);
        access.record_request(HttpLogFields::from_request(request), request.headers());
        let format = ErrorFormat::for_request(request.headers());
        refuse_request(reason, text, RefusingHop::Client, format, access)
    }
}

/// Reduces an error of the mesh to its reason. The text names services, endpoints and policies.
fn hide_details(response: &mut Response<ProxyResponseBody>) {
    let Some(reason) = response.headers().get(REASON).cloned() else { return };
    response.headers_mut().remove(HOP);
    if let Some(message) = response.headers_mut().get_mut("grpc-message") {
        *message = reason;
        return;
    }
    // its body is meant for the client
    if refusal_reason(response.headers()) == Some(ReasonCode::AuthDenied) {
        return;
    }
    let text = Bytes::from([reason.as_bytes(), b"\n"].concat());
    response.headers_mut().insert(CONTENT_LENGTH, text.len().into());
    *response.body_mut() = ProxyResponseBody::local(text);
}
