//! Applies route rules to a request before it is sent: matching, rate limits, faults, redirects and
//! backend selection.

use super::response_body::{ProxyResponseBody, refusal_response};
use crate::access_log::AccessLogEntry;
use crate::outbound::{OutboundProxy, OutboundRoute};
use crate::routing::{PortRouteTable, RoutedRequest};
use causeway_http::{AppBody, HttpRefusal, RATE_LIMITED, RefusingHop};
use causeway_model::RequestPathError;
use causeway_policy::route::{
    Deadline, InjectedAbort, MatchedRoute, RedirectResponse, RewriteError, session_hash,
};
use http::header::{LOCATION, RETRY_AFTER};
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, request};
use std::time::{Duration, Instant};
use tokio::time::sleep;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// A response generated because of a route rule.
#[derive(Debug)]
pub(super) struct LocalResponse {
    refusal: HttpRefusal,
    /// Overrides the status implied by the reason.
    status: Option<StatusCode>,
    /// Additional headers.
    fields: Vec<(HeaderName, HeaderValue)>,
}

impl LocalResponse {
    fn new(reason: &'static str, text: &impl ToString) -> Self {
        Self {
            refusal: HttpRefusal { reason, text: text.to_string() },
            status: None,
            fields: Vec::new(),
        }
    }

    /// A rate limit response. The next request is allowed after `left`.
    pub(super) fn rate_limited(left: Duration) -> Self {
        // round up, so that a client that waits this long is admitted
        let seconds = left.as_secs() + u64::from(left.subsec_nanos() > 0);
        Self {
            fields: vec![(RETRY_AFTER, HeaderValue::from(seconds))],
            ..Self::new(RATE_LIMITED, &"the route's rateLimit is exceeded")
        }
    }

    fn aborted(abort: InjectedAbort) -> Self {
        let local = Self::new("fault-injected", &"the route's faultInjection aborted this request");
        match abort {
            InjectedAbort::Http(status) => Self { status: Some(status), ..local },
            InjectedAbort::Grpc(code) => {
                Self { fields: vec![(GRPC_STATUS, u16::from(code.number()).into())], ..local }
            }
        }
    }

    fn redirected(redirect: RedirectResponse) -> Self {
        let local = Self::new("redirected", &"redirected by the route");
        Self { status: Some(redirect.status), fields: vec![(LOCATION, redirect.location)], ..local }
    }

    /// The response to a CORS preflight request.
    fn preflight(fields: Vec<(HeaderName, HeaderValue)>) -> Self {
        let local = Self::new("cors", &"preflight request answered by the route's cors settings");
        Self { status: Some(StatusCode::OK), fields, ..local }
    }

    /// Returns the refusal and the additional headers.
    pub(super) fn into_parts(self) -> (HttpRefusal, Vec<(HeaderName, HeaderValue)>) {
        (self.refusal, self.fields)
    }

    /// Builds the response and records it in `access`.
    pub(super) fn response(
        self,
        grpc: bool,
        access: &mut AccessLogEntry,
    ) -> Response<ProxyResponseBody> {
        access.record_refusal(&self.refusal, RefusingHop::Client);
        let mut response = refusal_response(&self.refusal, RefusingHop::Client, grpc);
        // gRPC responses always use status 200
        if let Some(status) = self.status.filter(|status| !grpc || status.is_redirection()) {
            *response.status_mut() = status;
            access.set_status(status);
        }
        for (name, value) in self.fields {
            response.headers_mut().insert(name, value);
        }
        response
    }
}

impl From<RequestPathError> for LocalResponse {
    fn from(error: RequestPathError) -> Self {
        Self::new(error.reason(), &error)
    }
}

impl From<RewriteError> for LocalResponse {
    fn from(error: RewriteError) -> Self {
        Self::new(error.reason(), &error)
    }
}

impl OutboundProxy {
    /// Applies the matching rule in `table` to `request` and points `route` at its backend.
    ///
    /// # Errors
    /// The local response, if the mesh generates one.
    pub(super) async fn apply_route(
        &self,
        table: &PortRouteTable,
        (request, caller_timeout): (Request<AppBody>, Option<Duration>),
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<(Request<AppBody>, RoutedRequest), LocalResponse> {
        let arrived = Instant::now();
        let (mut parts, body) = request.into_parts();
        let no_route =
            || LocalResponse::new("no-route", &"no route rule of the service matches this request");
        let chosen = table.find(&mut parts)?.ok_or_else(no_route)?;
        access.rule = Some(chosen.rule.id().to_string());
        if let Some(fields) = chosen.preflight(&parts) {
            return Err(LocalResponse::preflight(fields));
        }
        table.admit(&chosen).map_err(LocalResponse::rate_limited)?;
        let deadline = Deadline::new(chosen.rule.spec().timeouts, caller_timeout, arrived);
        fault(&chosen, &parts, &deadline).await?;
        if let Some(redirect) = chosen.redirect(&parts)? {
            return Err(LocalResponse::redirected(redirect));
        }
        let affinity = chosen.rule.spec().session_affinity.clone();
        let mut routed = table.route_request(chosen, deadline, route).ok_or_else(no_route)?;
        routed.chosen.edit_request(&mut parts)?;
        let source = self.selector.instance.0.to_be_bytes();
        routed.session =
            affinity.and_then(|affinity| session_hash(&affinity, &parts.headers, &source));
        access.service = Some((route.service.clone(), route.port.port));
        Ok((Request::from_parts(parts, body), routed))
    }
}

/// Injects the rule's delay and abort faults.
async fn fault(
    chosen: &MatchedRoute,
    parts: &request::Parts,
    deadline: &Deadline,
) -> Result<(), LocalResponse> {
    let fault = chosen.injected_fault(&parts.headers, [rand::random(), rand::random()]);
    if let Some(delay) = fault.delay {
        let left = deadline.remaining(Instant::now());
        sleep(left.map_or(delay, |left| left.min(delay))).await;
        if left.is_some_and(|left| left <= delay) {
            return Err(LocalResponse::new(
                "request-timeout",
                &"the route's faultInjection delayed the request beyond its timeout",
            ));
        }
    }
    fault.abort.map_or(Ok(()), |abort| Err(LocalResponse::aborted(abort)))
}
