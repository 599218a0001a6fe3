//! Rules for hangs that cause few failures: callers are still waiting, or avoid the endpoint.

use super::failures::timeouts;
use super::service_traffic::{LATEST_SECS, ServiceTraffic, TRIAL_SECS, host, succeeded};
use crate::health_checks::Reason;
use crate::health_checks::findings::{cause, describe};
use causeway_api::Severity;
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::stats::{EndpointTraffic, TrafficSummary};
use causeway_api::text::pluralize;
use causeway_wire::telemetry::FailureReason;
use std::collections::HashSet;

/// Requests to a service that has never responded are reported from this age.
pub(super) const NEVER_ANSWERED_MS: u64 = 10_000;
/// Fewer overdue requests are not reported while others succeed.
const MIN_OVERDUE: u64 = 3;
/// With this many successes at another endpoint, a working one would have had some too.
const MIN_SUCCESSES: u64 = 10;
/// The precision with which an endpoint's answers and timeouts are put in order.
const ORDER_STEP_SECS: usize = 4;

fn is_stalled(traffic: &TrafficSummary) -> bool {
    traffic.overdue_requests > 0
        || traffic.oldest_waiting_ms >= Some(NEVER_ANSWERED_MS)
        || timeouts(traffic) > 0
}

fn has_answered(traffic: &TrafficSummary) -> bool {
    let mut reasons =
        traffic.failures.iter().filter_map(|failure| FailureReason::from_text(&failure.reason));
    succeeded(traffic) > 0
        || reasons.any(|reason| matches!(reason, FailureReason::Http(_) | FailureReason::Grpc(_)))
}

/// Removes the endpoints that have answered since their last timeout. They may get no calls now
/// because others are nearer or better. `read_last` returns the traffic of so many seconds.
pub(super) fn remove_recovered(
    tried: &mut Vec<EndpointTraffic>,
    read_last: impl Fn(u32) -> Vec<EndpointTraffic>,
) {
    let mut undecided: HashSet<_> = tried
        .iter()
        .filter(|endpoint| {
            timeouts(&endpoint.traffic) > 0 && endpoint.traffic.overdue_requests == 0
        })
        .map(|endpoint| endpoint.id.clone())
        .collect();
    let mut recovered = HashSet::new();
    for seconds in (LATEST_SECS..TRIAL_SECS).step_by(ORDER_STEP_SECS) {
        if undecided.is_empty() {
            break;
        }
        for EndpointTraffic { id, traffic, .. } in read_last(seconds) {
            if timeouts(&traffic) > 0 {
                undecided.remove(&id);
            } else if has_answered(&traffic) && undecided.remove(&id) {
                recovered.insert(id);
            }
        }
    }
    tried.retain(|endpoint| !recovered.contains(&endpoint.id));
}

/// The endpoints that hang while another one works, and the service if requests pile up.
pub(super) fn causes(service: &ServiceTraffic<'_>) -> Vec<DiagnosedCause> {
    let working =
        || service.latest_endpoints.iter().filter(|endpoint| succeeded(&endpoint.traffic) > 0);
    let is_any_busy = working().any(|other| succeeded(&other.traffic) >= MIN_SUCCESSES);
    let working: HashSet<_> = working().map(|endpoint| &endpoint.id).collect();
    let hung = service.tried_endpoints.iter().filter(|endpoint| {
        (endpoint.traffic.overdue_requests > 0 || timeouts(&endpoint.traffic) > 0)
            && is_any_busy
            && !working.contains(&endpoint.id)
    });
    let found = hung.map(|endpoint| hung_endpoint(service, endpoint)).chain(hung_service(service));
    let complete = |cause: DiagnosedCause| DiagnosedCause {
        summary: format!("{} does not respond", describe(&cause.location)),
        affected: service.affected(is_stalled),
        ..cause
    };
    found.map(complete).collect()
}

fn hung_endpoint(service: &ServiceTraffic<'_>, endpoint: &EndpointTraffic) -> DiagnosedCause {
    let detail = format!(
        "it has answered nothing for {LATEST_SECS} s, so callers use the other endpoints; timeouts \
         in the last {TRIAL_SECS} s: {}, requests still waiting: {}",
        timeouts(&endpoint.traffic),
        endpoint.traffic.waiting_requests
    );
    let remedy =
        format!("look for a deadlock in the application {}, and restart it", host(endpoint));
    cause(Reason::FailingEndpoint, service.endpoint_location(endpoint), detail, remedy)
}

fn hung_service(service: &ServiceTraffic<'_>) -> Option<DiagnosedCause> {
    let TrafficSummary { waiting_requests, overdue_requests, oldest_waiting_ms, .. } =
        service.stats.traffic;
    let is_stopped = overdue_requests > 0 && !service.has_recent_success();
    let is_silent = oldest_waiting_ms? >= NEVER_ANSWERED_MS
        && !service.minutes.iter().any(|point| point.success_ratio > Some(0.0));
    let comparison = match () {
        () if is_stopped || overdue_requests >= MIN_OVERDUE => "earlier ones took much less",
        () if is_silent => "none has been answered yet, which is normal only for long polls",
        () => return None,
    };
    let count = usize::try_from(waiting_requests).ok()?;
    let age = oldest_waiting_ms? / 1000;
    let detail = format!("{} waiting for up to {age} s; {comparison}", pluralize(count, "request"));
    let mut cause =
        cause(Reason::FailingService, service.location(), detail, service.hang_remedy());
    cause.since = Some(service.now.saturating_sub(age));
    if is_stopped {
        cause.severity = Severity::Critical.into();
    }
    Some(cause)
}
