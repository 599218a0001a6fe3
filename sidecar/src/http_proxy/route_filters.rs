//! What the routes say of a request, before it is sent: whether and where it goes, and what the mesh answers itself.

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

/// An answer that the mesh gives because a route says so.
#[derive(Debug)]
pub(super) struct LocalResponse {
    refusal: HttpRefusal,
    /// Its status, where that does not follow from the reason.
    status: Option<StatusCode>,
    /// What it has beside the reason.
    fields: Vec<(HeaderName, HeaderValue)>,
}

impl LocalResponse {
    fn new(reason: &'static str, text: &impl ToString) -> Self {
        Self { refusal: HttpRefusal { reason, text: text.to_string() }, status: None, fields: Vec::new() }
    }

    /// A rule lets the next request pass when `left` is over.
    pub(super) fn rate_limited(left: Duration) -> Self {
        // whole seconds, so that whoever waits for them is let through
        let seconds = left.as_secs() + u64::from(left.subsec_nanos() > 0);
        Self {
            fields: vec![(RETRY_AFTER, HeaderValue::from(seconds))],
            ..Self::new(RATE_LIMITED, &"there are more requests than rateLimit of the route allows")
        }
    }

    fn aborted(abort: InjectedAbort) -> Self {
        let local =
            Self::new("fault-injected", &"faultInjection of the route answers this request with an error");
        match abort {
            InjectedAbort::Http(status) => Self { status: Some(status), ..local },
            InjectedAbort::Grpc(code) => {
                Self { fields: vec![(GRPC_STATUS, u16::from(code.number()).into())], ..local }
            }
        }
    }

    fn redirected(redirect: RedirectResponse) -> Self {
        let local = Self::new("redirected", &"the route sends clients elsewhere");
        Self { status: Some(redirect.status), fields: vec![(LOCATION, redirect.location)], ..local }
    }

    /// A browser is told what scripts from elsewhere may do.
    fn preflight(fields: Vec<(HeaderName, HeaderValue)>) -> Self {
        let local =
            Self::new("cors", &"cors of the route answers what a browser asks before a script's request");
        Self { status: Some(StatusCode::OK), fields, ..local }
    }

    /// Why, and what the answer has beside the reason.
    pub(super) fn into_parts(self) -> (HttpRefusal, Vec<(HeaderName, HeaderValue)>) {
        (self.refusal, self.fields)
    }

    /// The answer; `access` is told of it.
    pub(super) fn response(self, grpc: bool, access: &mut AccessLogEntry) -> Response<ProxyResponseBody> {
        access.record_refusal(&self.refusal, RefusingHop::Client);
        let mut response = refusal_response(&self.refusal, RefusingHop::Client, grpc);
        // a gRPC call knows no status but 200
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
    /// Does to `request` what its rule in `table` says, and leads `route` to its backend. Its caller `waits` for so long.
    ///
    /// # Errors
    /// The answer, if it is the mesh that gives one.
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
            || LocalResponse::new("no-route", &"no rule of the service's routes is for this request");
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
        routed.session = affinity.and_then(|affinity| session_hash(&affinity, &parts.headers, &source));
        access.service = Some((route.service.clone(), route.port.port));
        Ok((Request::from_parts(parts, body), routed))
    }
}

/// Makes the trouble that the rule makes on purpose.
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
                &"faultInjection of the route delayed it for longer than it may take",
            ));
        }
    }
    fault.abort.map_or(Ok(()), |abort| Err(LocalResponse::aborted(abort)))
}
