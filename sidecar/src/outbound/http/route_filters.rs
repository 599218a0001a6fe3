//! Applies route rules to a request before it is sent: matching, rate limits, faults, external
//! authorization, redirects and backend selection.

use super::auth_client::ExternalAuthorizer;
use super::interim::InterimForwarder;
use super::request_body::{BodyLimit, copy_body};
use crate::access_log::{AccessLogEntry, AwaitedStep};
use crate::external_auth::{AuthSubject, ClientHeaderEdits, unavailable};
use crate::ingress::IngressClient;
use crate::local_response::LocalResponse;
use crate::routing::{OutboundRoute, PortRouteTable, RoutedRequest};
use bytes::Bytes;
use causeway_http::AppBody;
use causeway_model::route::ExternalAuth;
use causeway_model::{ReasonCode, ServiceName, SpiffeId, WorkloadId};
use causeway_policy::route::{Deadline, MatchedRoute, SessionToken, session_hash};
use causeway_runtime::clock::unix_now;
use http::header::EXPECT;
use http::{Request, Response, Uri, request};
use hyper::body::Body;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long a client may take to send a body that an authorization server needs. It has not been
/// authorized yet, and its route may have no timeout.
const BUFFER_TIMEOUT: Duration = Duration::from_secs(30);

/// What the filters need to know about the caller.
pub(super) struct RouteContext<'a> {
    pub(super) instance: WorkloadId,
    pub(super) from: Option<SocketAddr>,
    /// The connection of an ingress's client.
    pub(super) outside: Option<&'a IngressClient>,
    pub(super) authorizer: &'a ExternalAuthorizer,
    pub(super) interim: &'a mut InterimForwarder,
    pub(super) effects: &'a mut RouteEffects,
}

/// What the filters leave for the response, whoever sends it.
#[derive(Default)]
pub(super) struct RouteEffects {
    for_client: ClientHeaderEdits,
    pub(super) body_limit: Option<BodyLimit>,
}

impl RouteEffects {
    pub(super) fn edit<B>(&self, mut response: Response<B>) -> Response<B> {
        self.for_client.apply(response.headers_mut());
        response
    }
}

/// Applies the matching rule in `table` to `request` and points `route` at its backend.
///
/// # Errors
/// The local response, if the mesh generates one.
pub(super) async fn route_request(
    mut context: RouteContext<'_>,
    table: &PortRouteTable,
    request: Request<AppBody>,
    caller_timeout: Option<Duration>,
    route: &mut OutboundRoute,
    access: &mut AccessLogEntry,
) -> Result<(Request<AppBody>, RoutedRequest), LocalResponse> {
    let arrived = Instant::now();
    let (mut parts, mut body) = request.into_parts();
    let no_route = || {
        LocalResponse::new(
            ReasonCode::NoRoute,
            &"no route rule of the service matches this request",
        )
    };
    let matched =
        table.find(&mut parts, context.authorizer.routing.defaults())?.ok_or_else(no_route)?;
    access.rule = Some(matched.rule.id().to_string());
    tracing::debug!(rule = %matched.rule.id(), "matched a route rule");
    access.http.iter_mut().for_each(|http| http.routed_service = Some(route.service.clone()));
    if let Some(headers) = matched.preflight(&parts) {
        return Err(LocalResponse::preflight(headers));
    }
    table.admit(&matched, context.client()).map_err(LocalResponse::rate_limited)?;
    if let Some(limit) = matched.rule.spec().max_body_bytes {
        context.effects.body_limit = BodyLimit::apply(limit, &parts.headers, &mut body)?;
    }
    let deadline = Deadline::new(matched.rule.spec().timeouts, caller_timeout, arrived);
    access.await_step(AwaitedStep::Local(ReasonCode::FaultInjected));
    fault(&matched, &parts, &deadline, access).await?;
    if let Some(spec) = &matched.rule.spec().filters.external_auth {
        access.await_step(AwaitedStep::Local(ReasonCode::AuthUnavailable));
        let server = table.auth_server(&matched, route).ok_or_else(no_route)?;
        let left = deadline.remaining(Instant::now()).unwrap_or(Duration::MAX);
        tracing::debug!(%server, "asking the authorization server");
        let check = context.authorize(spec, server, &route.service, &mut parts, &mut body);
        let check = Box::pin(timeout(left, check));
        let text = "the request's timeout expired during the route's externalAuth";
        check.await.map_err(|_| LocalResponse::new(ReasonCode::RequestTimeout, &text))??;
    }
    if let Some(redirect) = matched.redirect(&parts)? {
        return Err(LocalResponse::redirected(redirect));
    }
    let affinity = matched.rule.spec().session_affinity.clone();
    let has_sessions = matched.rule.spec().session_persistence.is_some();
    let token = has_sessions
        .then(|| SessionToken::read(&matched.rule, &parts.headers, unix_now()))
        .flatten();
    let mut routed = table.route_request(matched, token, deadline, route).ok_or_else(no_route)?;
    routed.is_secure = parts.uri.scheme_str() == Some("https");
    routed.matched.edit_request(&mut parts)?;
    routed.session = affinity.and_then(|affinity| {
        let hash = |source: &[u8]| session_hash(&affinity, &parts.headers, source);
        match context.client() {
            None => hash(&context.instance.0.to_be_bytes()),
            Some(ip) => hash(ip.to_string().as_bytes()),
        }
    });
    if has_sessions {
        routed.session = Some(token.map_or_else(rand::random, |token| token.endpoint));
    }
    access.service = Some((route.service.clone(), route.port.port));
    tracing::debug!(
        backend = %route, timeout = ?routed.deadline.remaining(arrived),
        mirrors = routed.mirrors.len(),
        "the rule chose a backend"
    );
    Ok((Request::from_parts(parts, body), routed))
}

impl RouteContext<'_> {
    /// The client of an ingress.
    fn client(&self) -> Option<IpAddr> {
        self.outside.and(self.from).map(|from| from.ip())
    }

    async fn authorize(
        &mut self,
        spec: &ExternalAuth,
        server: OutboundRoute,
        service: &ServiceName,
        parts: &mut request::Parts,
        body: &mut AppBody,
    ) -> Result<(), LocalResponse> {
        let limit = spec.forward_body.map_or(0, |forward| forward.max_size.into());
        let mut copy = Bytes::new();
        if limit > 0 && !body.is_end_stream() {
            if parts.headers.remove(EXPECT).is_some() {
                self.interim.send_continue();
            }
            copy = buffer(body, limit).await?;
        }
        let own = || self.authorizer.streams.identity();
        let caller = &self.client().map_or_else(own, SpiffeId::unauthenticated);
        let subject = AuthSubject {
            parts,
            caller,
            source: self.from,
            destination: self.outside.and_then(|client| client.tcp.local_addr().ok()),
            service: Some(service),
            body: copy,
            depth: 0,
        };
        let edits = self.authorizer.check(spec, server, subject).await?;
        edits.apply(&mut parts.headers);
        if let Some(target) = edits.target(&parts.uri) {
            let mut uri = parts.uri.clone().into_parts();
            uri.path_and_query = Some(target);
            parts.uri = Uri::from_parts(uri).map_err(|error| unavailable(spec, &error))?;
        }
        self.effects.for_client = edits.for_client;
        Ok(())
    }
}

/// Reads `body` within [`BUFFER_TIMEOUT`], and replaces it with a copy.
async fn buffer(body: &mut AppBody, limit: usize) -> Result<Bytes, LocalResponse> {
    let Ok(copy) = timeout(BUFFER_TIMEOUT, copy_body(body, limit)).await else {
        let text = format!("the route's externalAuth needs the body within {BUFFER_TIMEOUT:?}");
        return Err(LocalResponse::new(ReasonCode::RequestTimeout, &text));
    };
    copy?.ok_or_else(|| {
        let text = format!("the route's externalAuth takes bodies of up to {limit} bytes");
        LocalResponse::new(ReasonCode::BodyTooLarge, &text)
    })
}

/// Injects the rule's delay and abort faults.
async fn fault(
    matched: &MatchedRoute,
    parts: &request::Parts,
    deadline: &Deadline,
    access: &mut AccessLogEntry,
) -> Result<(), LocalResponse> {
    let fault = matched.injected_fault(&parts.headers, [rand::random(), rand::random()]);
    if let Some(delay) = fault.delay {
        tracing::debug!(?delay, "injecting a delay");
        let left = deadline.remaining(Instant::now());
        access.mark_waiting();
        sleep(left.map_or(delay, |left| left.min(delay))).await;
        if left.is_some_and(|left| left <= delay) {
            return Err(LocalResponse::new(
                ReasonCode::RequestTimeout,
                &"the route's faultInjection delayed the request beyond its timeout",
            ));
        }
    }
    fault.abort.map_or(Ok(()), |abort| Err(LocalResponse::aborted(abort)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::StreamBody;

    #[tokio::test(start_paused = true)]
    async fn buffering_ends_if_the_body_never_does() {
        let mut body = AppBody::new(StreamBody::new(futures_util::stream::pending()));
        assert!(timeout(2 * BUFFER_TIMEOUT, buffer(&mut body, 1)).await.unwrap().is_err());
    }
}
