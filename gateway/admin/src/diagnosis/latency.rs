//! Rules for services and endpoints that respond slowly.

use super::onset;
use super::service_traffic::{LATEST_SECS, ServiceTraffic, WINDOW_SECS, host};
use crate::health_checks::Reason;
use crate::health_checks::findings;
use causeway_api::diagnosis::{CauseLocation, DiagnosedCause};
use causeway_api::stats::{EndpointTraffic, ServiceStats, TrafficSummary};

/// A median from this up is slow, unless it is usual for the service.
const SLOW_MS: f64 = 500.0;
/// An endpoint whose median is below this is never slow.
const SLOW_ENDPOINT_MS: f64 = 100.0;
/// How many times the median of another endpoint, or the usual one, counts as slow.
const SLOW_FACTOR: f64 = 5.0;
/// Fewer slow requests than this are not reported.
const MIN_SLOW: u64 = 2;
/// Nor is less than one in this many.
const REQUESTS_PER_SLOW: u64 = 500;
/// An endpoint without slow requests is faster than another if this many were to be expected.
const MIN_EXPECTED_SLOW: u64 = 8;
/// The minutes that are older than this define the usual median, in seconds.
const USUAL_AGE_SECS: u64 = 300;

/// Whether the service needs a closer look.
pub(super) fn is_suspect(stats: &ServiceStats) -> bool {
    let limit = if stats.endpoints > 1 { SLOW_ENDPOINT_MS } else { SLOW_MS };
    stats.traffic.max_ms.is_some_and(|max| max >= limit)
}

/// The slowest endpoint if it stands out, and the service if it is slow as a whole.
pub(super) fn causes(service: &ServiceTraffic<'_>) -> impl Iterator<Item = DiagnosedCause> {
    let windows = [(&service.endpoints, WINDOW_SECS), (&service.latest_endpoints, LATEST_SECS)];
    let endpoint = windows.into_iter().find_map(|(endpoints, seconds)| {
        let outlier = median_outlier(endpoints).or_else(|| tail_outlier(endpoints))?;
        Some(slow_endpoint(service, &outlier, seconds))
    });
    endpoint.into_iter().chain(slow_median(service).or_else(|| slow_tail(service)))
}

/// An endpoint that is slower than another.
struct SlowOutlier<'a> {
    endpoint: &'a EndpointTraffic,
    /// How long its slow requests take.
    slow_ms: f64,
    evidence: String,
}

fn median(traffic: &TrafficSummary) -> Option<f64> {
    if traffic.requests >= MIN_SLOW { traffic.p50_ms } else { None }
}

/// An endpoint that fails at once is no standard for the others.
fn is_working(endpoint: &&EndpointTraffic) -> bool {
    endpoint.traffic.failed_requests <= endpoint.traffic.requests / 2
}

fn median_outlier(endpoints: &[EndpointTraffic]) -> Option<SlowOutlier<'_>> {
    let medians = endpoints.iter().filter_map(|one| Some((one, median(&one.traffic)?)));
    let (endpoint, slow_ms) = medians.max_by(|a, b| a.1.total_cmp(&b.1))?;
    let working = endpoints.iter().filter(is_working);
    let fast = working.filter_map(|one| median(&one.traffic)).min_by(f64::total_cmp)?;
    (slow_ms >= SLOW_ENDPOINT_MS && slow_ms >= SLOW_FACTOR * fast).then(|| SlowOutlier {
        endpoint,
        slow_ms,
        evidence: format!("its median is {slow_ms:.0} ms, and that of another one {fast:.1} ms"),
    })
}

/// Callers avoid an endpoint once it is slow, so its earlier requests still decide its median.
fn tail_outlier(endpoints: &[EndpointTraffic]) -> Option<SlowOutlier<'_>> {
    let endpoint = endpoints.iter().max_by_key(|one| one.traffic.slow_requests)?;
    let TrafficSummary { slow_requests: slow, requests, requests_over_500ms: over, .. } =
        endpoint.traffic;
    let is_faster = |other: &&EndpointTraffic| {
        // At the endpoint's rate, the other would have had this many slow requests.
        let expected = other.traffic.requests.saturating_mul(slow) / requests.max(1);
        expected >= MIN_EXPECTED_SLOW && other.traffic.max_ms.is_some_and(|max| max < SLOW_MS)
    };
    let other = &endpoints.iter().filter(is_working).find(is_faster)?.traffic;
    let evidence = format!(
        "{over} of its {requests} requests took at least {SLOW_MS} ms, and none of the {} of \
         another one",
        other.requests
    );
    (slow >= MIN_SLOW).then_some(SlowOutlier { endpoint, slow_ms: SLOW_MS, evidence })
}

fn slow_endpoint(
    service: &ServiceTraffic<'_>,
    outlier: &SlowOutlier<'_>,
    seconds: u32,
) -> DiagnosedCause {
    let detail = format!("in the last {seconds} s, {}", outlier.evidence);
    let remedy = format!(
        "check the CPU, memory and log of the application {}, then restart or replace it",
        host(outlier.endpoint)
    );
    let at = service.endpoint_location(outlier.endpoint);
    let is_slow = |ms: Option<f64>| ms.is_some_and(|ms| ms >= outlier.slow_ms / 2.0);
    DiagnosedCause {
        affected: service.affected(|traffic| is_slow(traffic.max_ms)),
        since: onset::start(service, |point| point.slow_requests > 0 || is_slow(point.p99_ms)),
        ..findings::cause(Reason::SlowEndpoint, at, detail, remedy)
    }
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
    let TrafficSummary {
        slow_requests: slow,
        requests_over_500ms: over,
        requests,
        p50_ms,
        max_ms,
        ..
    } = service.stats.traffic;
    // With little traffic, the window often holds only one.
    let last_minute = service.recent.iter().map(|point| point.slow_requests);
    let repeats = last_minute.fold(0, u64::saturating_add).max(slow) >= MIN_SLOW;
    if slow == 0 || !repeats || slow < requests / REQUESTS_PER_SLOW {
        return None;
    }
    let detail = format!(
        "{over} of {requests} requests in the last {WINDOW_SECS} s took at least {SLOW_MS} ms and \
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
        "`causeway tap {name} --min-duration 500ms` shows the slow requests; check the \
         application's load and the services that it calls, which `causeway edges` lists"
    );
    let at = CauseLocation { host: service.only_host(), ..service.location() };
    DiagnosedCause {
        affected: service.affected(|traffic| traffic.max_ms.is_some_and(|max| max >= SLOW_MS)),
        ..findings::cause(Reason::SlowService, at, detail, remedy)
    }
}
