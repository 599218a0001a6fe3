//! The pipeline of an outbound HTTP request. Each request gets its own endpoint pick and stream.
//!
//! `connection` reads requests from the application, `request` writes them to a stream, and
//! `response` reads the reply. `route_filters`, `retry`, `hedge` and `mirror` apply only to
//! requests that match a route. HTTP codecs and framing are in `causeway-http`.

mod connection;
mod half_close;
mod hedge;
mod idle;
mod interim;
mod mirror;
mod request;
mod response;
mod retry;
mod route_filters;

pub(crate) use connection::serve_http;

use super::error::OutboundError;
use super::{OutboundAdmission, OutboundProxy};
use crate::access_log::{AccessLogEntry, HttpLogFields};
use crate::local_response::{ErrorFormat, LocalResponse};
use crate::metrics::TrafficDirection;
use crate::relay::relay_tunnel;
use crate::routing::{OutboundRoute, RoutedRequest};
use bytes::Bytes;
use causeway_http::{AppBody, PendingUpgrade, RefusingHop, RequestHead, ResponseHead, is_denied};
use causeway_policy::route::{Deadline, time_left};
use causeway_runtime::clock::since_epoch;
use causeway_wire::CloseCode;
use half_close::HalfCloseNotifier;
use http::header::{CONNECTION, TRANSFER_ENCODING, UPGRADE};
use http::uri::Authority;
use http::{HeaderValue, Method, Request, Response, Version};
use http_body_util::Full;
use interim::InterimForwarder;
use request::{AcceptedRequest, DeadlineHead, RequestOpener};
use response::{
    ProxyResponseBody, ReceivedResponse, RequestRemainder, failure_response, read_denial_text,
    read_final_head, record_response_failure, refuse_request, relay_end_of, relay_response,
    response_error, undelivered_code, upload,
};
use retry::with_deadline;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Client connection details for one request.
#[derive(Default)]
struct HttpClientContext {
    /// The connection's source address.
    from: Option<SocketAddr>,
    /// Forwards interim responses to the client.
    interim: InterimForwarder,
    /// Reports a half-close by the client, where that applies to the request.
    half_close: Option<HalfCloseNotifier>,
    /// The client connection, if the request asks for a protocol upgrade.
    upgrade: Option<PendingUpgrade>,
}

/// A request that is ready to be sent.
struct PreparedRequest {
    opener: RequestOpener,
    method: Method,
    version: Version,
    /// Its deadline.
    until: Option<std::time::Instant>,
}

impl OutboundProxy {
    /// Proxies one request: route, prepare, send to an endpoint, relay the response.
    async fn proxy_request(
        self: Arc<Self>,
        mut request: Request<AppBody>,
        mut route: OutboundRoute,
        HttpClientContext { from, interim, half_close, upgrade }: HttpClientContext,
    ) -> Response<ProxyResponseBody> {
        let mut access = self.request_log_entry(&route);
        (access.src_addr, access.http) = (from, Some(HttpLogFields::from_request(&request)));
        let format = ErrorFormat::for_request(request.headers());
        let caller_timeout = time_left(request.headers(), since_epoch());

        let mut routed = None;
        if let Some(table) = self.routing.table(&route.service, route.port.port) {
            match Box::pin(self.route_request(
                &table,
                request,
                caller_timeout,
                &mut route,
                &mut access,
            ))
            .await
            {
                Ok((edited, rule)) => (request, routed) = (edited, Some(rule)),
                Err(local) => return local.into_response(format, &mut access),
            }
        }
        let routed = routed.as_ref();

        let PreparedRequest { opener, method, version, until } = match self.prepare_request(
            request,
            &route,
            routed,
            caller_timeout,
            interim,
            half_close,
        ) {
            Ok(prepared) => prepared,
            Err(local) => return local.into_response(format, &mut access),
        };

        // each of these picks an endpoint, connects and opens a stream with `open_with_retries`
        let received = match (routed, until) {
            (None, None) => self.exchange(opener, &mut route, &mut access).await,
            (None, Some(_)) => {
                Box::pin(with_deadline(until, self.exchange(opener, &mut route, &mut access)))
                    .await
                    .map(|received| received.complete_by(until))
            }
            (Some(routed), _) => {
                Box::pin(self.exchange_with_retries(
                    routed,
                    &method,
                    opener,
                    &mut route,
                    &mut access,
                ))
                .await
            }
        };

        match received {
            Ok(received) if is_denied(&received.head.headers) => {
                access.record_response(received.head.status);
                let text = Box::pin(read_denial_text(received)).await;
                refuse_request(
                    CloseCode::Denied.reason(),
                    text,
                    RefusingHop::Server,
                    format,
                    access,
                )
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
                refuse_request(
                    "upstream-invalid",
                    text.to_owned(),
                    RefusingHop::Server,
                    format,
                    access,
                )
            }
            Ok(received) => relay_response(received, routed, access),
            Err(failure) => failure_response(&failure, format, access),
        }
    }

    /// Starts the access log entry of a request to `route`.
    fn request_log_entry(&self, route: &OutboundRoute) -> AccessLogEntry {
        let OutboundAdmission { metrics, drain, .. } = &self.admission;
        let mut access =
            AccessLogEntry::for_request(TrafficDirection::Outbound, metrics, drain.guard());
        access.src = Some(self.identity());
        access.service = Some((route.service.clone(), route.port.port));
        access
    }

    /// Checks that the routed request can be sent, and encodes its head.
    fn prepare_request(
        &self,
        mut request: Request<AppBody>,
        route: &OutboundRoute,
        routed: Option<&RoutedRequest>,
        caller_timeout: Option<Duration>,
        mut interim: InterimForwarder,
        half_close: Option<HalfCloseNotifier>,
    ) -> Result<PreparedRequest, LocalResponse> {
        if let Some(missing) = self.unroutable(route) {
            return Err(LocalResponse::new(missing.reason(), &missing));
        }
        let deadline = match routed {
            Some(routed) => routed.deadline,
            None => Deadline::new(None, caller_timeout, Instant::now().into_std()),
        };
        if deadline.remaining(Instant::now().into_std()).is_some_and(|left| left.is_zero()) {
            let text = "the client's deadline expired before the request was sent";
            return Err(LocalResponse::new("request-timeout", &text));
        }
        let mut head = RequestHead::of(&mut request)
            .map_err(|error| LocalResponse::new("bad-request", &error))?;
        if head.version == Version::HTTP_10 && head.authority.is_none() {
            // HTTP/1.1 servers reject requests without a host
            head.authority = Authority::try_from(route.service.to_string()).ok();
        }
        // header filters apply only to the final response, and may remove headers that must not
        // leak
        if routed.is_some_and(|routed| routed.matched.edits_response()) {
            interim = interim.only_continue();
        }
        let mut opener = RequestOpener::new(&head, request.into_body(), interim, half_close)
            .map_err(|error| LocalResponse::new("head-too-large", &error))?;
        let (method, version) = (head.method.clone(), head.version);
        opener.set_deadline_head(DeadlineHead::new(head, deadline));
        Ok(PreparedRequest { opener, method, version, until: deadline.at() })
    }

    /// Sends the request and awaits the response. If the endpoint fails first and a resend is safe,
    /// tries another.
    async fn exchange(
        &self,
        mut opener: RequestOpener,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<ReceivedResponse, OutboundError> {
        let mut left = self.balancers.config.attempts;
        loop {
            left = left.saturating_sub(1);
            let mut accepted = Box::pin(self.open_with_retries(&mut opener, route, access)).await?;
            access.mark_connected();
            if opener.may_tunnel() && !opener.is_fully_sent() {
                if let Some(head) = send_before_tunnel(&mut opener, &mut accepted, access).await? {
                    return Ok(ReceivedResponse::new(opener, accepted, head));
                }
            } else if !opener.is_fully_sent() || !accepted.rest.is_empty() {
                return upload(opener, accepted)
                    .await
                    .map_err(|error| response_error(&error, access));
            }
            match read_final_head(&mut accepted.reader, &opener.interim).await {
                Ok(head) => return Ok(ReceivedResponse::new(opener, accepted, head)),
                Err(error) => {
                    record_response_failure(&error, access);
                    let again = if error.is_unprocessed() || undelivered_code(&error).is_some() {
                        opener.avoid(access.endpoint());
                        opener.is_replayable()
                    } else {
                        opener.may_repeat() && relay_end_of(&error).is_some()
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
                let tunnel = upgrade?.wait().await?;
                Some(relay_tunnel(tunnel, &mut writer, body, &access.meter).await)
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
    opener: &mut RequestOpener,
    accepted: &mut AcceptedRequest,
    access: &AccessLogEntry,
) -> Result<Option<ResponseHead>, OutboundError> {
    let (AcceptedRequest { writer, reader, rest, .. }, interim) =
        (accepted, opener.interim.clone());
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
