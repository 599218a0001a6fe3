//! Applies route rules to a request before it is sent: matching, rate limits, faults, redirects and
//! backend selection.

use crate::access_log::{AccessLogEntry, AwaitedStep};
use crate::local_response::LocalResponse;
use crate::routing::{OutboundRoute, PortRouteTable, RoutedRequest};
use causeway_http::AppBody;
use causeway_model::WorkloadId;
use causeway_policy::route::{Deadline, MatchedRoute, session_hash};
use http::{Request, request};
use std::net::IpAddr;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Who the caller is, for session affinity.
pub(super) enum AffinitySource {
    Instance(WorkloadId),
    /// The client of an ingress.
    Client(IpAddr),
}

/// Applies the matching rule in `table` to `request` and points `route` at its backend.
///
/// # Errors
/// The local response, if the mesh generates one.
pub(super) async fn route_request(
    source: AffinitySource,
    table: &PortRouteTable,
    request: Request<AppBody>,
    caller_timeout: Option<Duration>,
    route: &mut OutboundRoute,
    access: &mut AccessLogEntry,
) -> Result<(Request<AppBody>, RoutedRequest), LocalResponse> {
    let arrived = Instant::now();
    let (mut parts, body) = request.into_parts();
    let no_route =
        || LocalResponse::new("no-route", &"no route rule of the service matches this request");
    let matched = table.find(&mut parts)?.ok_or_else(no_route)?;
    access.rule = Some(matched.rule.id().to_string());
    access.http.iter_mut().for_each(|http| http.routed_service = Some(route.service.clone()));
    if let Some(headers) = matched.preflight(&parts) {
        return Err(LocalResponse::preflight(headers));
    }
    table.admit(&matched).map_err(LocalResponse::rate_limited)?;
    let deadline = Deadline::new(matched.rule.spec().timeouts, caller_timeout, arrived);
    access.await_step(AwaitedStep::Local("fault-injected"));
    fault(&matched, &parts, &deadline).await?;
    if let Some(redirect) = matched.redirect(&parts)? {
        return Err(LocalResponse::redirected(redirect));
    }
    let affinity = matched.rule.spec().session_affinity.clone();
    let mut routed = table.route_request(matched, deadline, route).ok_or_else(no_route)?;
    routed.matched.edit_request(&mut parts)?;
    routed.session = affinity.and_then(|affinity| {
        let hash = |source: &[u8]| session_hash(&affinity, &parts.headers, source);
        match source {
            AffinitySource::Instance(instance) => hash(&instance.0.to_be_bytes()),
            AffinitySource::Client(ip) => hash(ip.to_string().as_bytes()),
        }
    });
    access.service = Some((route.service.clone(), route.port.port));
    Ok((Request::from_parts(parts, body), routed))
}

/// Injects the rule's delay and abort faults.
async fn fault(
    matched: &MatchedRoute,
    parts: &request::Parts,
    deadline: &Deadline,
) -> Result<(), LocalResponse> {
    let fault = matched.injected_fault(&parts.headers, [rand::random(), rand::random()]);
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
