//! Rules for services and endpoints that respond slowly.

use super::onset;
use super::service_traffic::{ServiceTraffic, WINDOW_SECS, host};
use crate::health_checks::Reason;
use crate::health_checks::findings;
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::stats::{EndpointStats, ServiceStats, TrafficSummary};

/// A median from this up is slow, unless it is usual for the service.
const SLOW_MS: f64 = 500.0;
/// An endpoint whose median is below this is never slow.
const SLOW_ENDPOINT_MS: f64 = 100.0;
/// How many times the median of another endpoint, or the usual one, counts as slow.
const SLOW_FACTOR: f64 = 5.0;
/// Fewer slow requests than this in the window are not reported.
const MIN_SLOW: u64 = 2;
/// Nor is less than one in this many.
const REQUESTS_PER_SLOW: u64 = 500;
/// The minutes that are older than this define the usual median, in seconds.
const USUAL_AGE_SECS: u64 = 300;

/// Whether the service needs a closer look.
pub(super) fn is_suspect(stats: &ServiceStats) -> bool {
    let limit = if stats.endpoints > 1 { SLOW_ENDPOINT_MS } else { SLOW_MS };
    stats.traffic.max_ms.is_some_and(|max| max >= limit)
}

/// The most specific reason why the service is slow, if it is.
pub(super) fn cause(service: &ServiceTraffic<'_>) -> Option<DiagnosedCause> {
    slow_endpoint(service).or_else(|| slow_median(service)).or_else(|| slow_tail(service))
}

fn median(traffic: &TrafficSummary) -> Option<f64> {
    traffic.p50_ms.filter(|_| traffic.requests >= MIN_SLOW)
}

fn slow_endpoint(service: &ServiceTraffic<'_>) -> Option<DiagnosedCause> {
    let medians = service.endpoints.iter().filter_map(|one| Some((one, median(&one.traffic)?)));
    let by_median = |a: &(&EndpointStats, f64), b: &(&EndpointStats, f64)| a.1.total_cmp(&b.1);
    let (endpoint, slow) = medians.clone().max_by(by_median)?;
    // An endpoint that fails at once is no standard for the others.
    let working =
        medians.filter(|(one, _)| one.traffic.failed_requests <= one.traffic.requests / 2);
    let (_, fast) = working.min_by(by_median)?;
    if slow < SLOW_ENDPOINT_MS || slow < SLOW_FACTOR * fast {
        return None;
    }
    let detail = format!(
        "the median of its {} requests in the last {WINDOW_SECS} s is {slow:.0} ms, and that of \
         the fastest endpoint {fast:.1} ms",
        endpoint.traffic.requests
    );
    let remedy = format!(
        "check the CPU, memory and log of the application {}, then restart or replace it",
        host(endpoint)
    );
    let at = service.endpoint_location(endpoint);
    Some(DiagnosedCause {
        affected: service.affected(|traffic| traffic.max_ms.is_some_and(|max| max >= slow / 2.0)),
        since: onset::start(service, |point| point.p99_ms.is_some_and(|p99| p99 >= slow / 2.0)),
        ..findings::cause(Reason::SlowEndpoint, at, detail, remedy)
    })
}

/// Most requests are slow, and that is not known to be usual.
fn slow_median(service: &ServiceTraffic<'_>) -> Option<DiagnosedCause> {
    let current = median(&service.stats.traffic).filter(|median| *median >= SLOW_MS)?;
    let earlier = service.minutes.iter().filter(|point| point.at + USUAL_AGE_SECS < service.now);
    let mut earlier: Vec<f64> = earlier.filter_map(|point| point.p50_ms).collect();
    earlier.sort_by(f64::total_cmp);
    let usual = match earlier.get(earlier.len() / 2) {
        Some(usual) if current < SLOW_FACTOR * usual => return None,
        Some(usual) => format!(", and usually {usual:.1} ms"),
        None => String::new(),
    };
    let detail = format!("the median of the last {WINDOW_SECS} s is {current:.0} ms{usual}");
    Some(DiagnosedCause {
        since: onset::start(service, |point| point.p50_ms.is_some_and(|p50| p50 >= SLOW_MS)),
        ..slow_service(service, detail)
    })
}

/// Some requests take much longer than most.
fn slow_tail(service: &ServiceTraffic<'_>) -> Option<DiagnosedCause> {
    let TrafficSummary { slow_requests: slow, requests, p50_ms, max_ms, .. } =
        service.stats.traffic;
    if slow < MIN_SLOW || slow < requests / REQUESTS_PER_SLOW {
        return None;
    }
    let detail = format!(
        "{slow} of {requests} requests in the last {WINDOW_SECS} s took at least {SLOW_MS} ms and \
         up to {:.0} ms; the median is {:.1} ms",
        max_ms?, p50_ms?
    );
    Some(DiagnosedCause {
        since: onset::start(service, |point| point.slow_requests > 0),
        ..slow_service(service, detail)
    })
}

fn slow_service(service: &ServiceTraffic<'_>, detail: String) -> DiagnosedCause {
    let name = &service.stats.service;
    let remedy = format!(
        "`causeway tap {name}` shows which requests are slow; check the application's load and \
         the services that it calls, which `causeway edges` lists"
    );
    DiagnosedCause {
        affected: service.affected(|traffic| traffic.max_ms.is_some_and(|max| max >= SLOW_MS)),
        ..findings::cause(Reason::SlowService, service.location(), detail, remedy)
    }
}
