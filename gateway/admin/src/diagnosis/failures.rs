//! Rules for requests and connections that fail.

use super::onset;
use super::service_traffic::{ServiceTraffic, WINDOW_SECS, calls, failed, host, percent};
use crate::health_checks::Reason;
use crate::health_checks::findings::{cause, describe, location};
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::stats::{EndpointTraffic, FailureInfo, TrafficSummary};
use causeway_api::text::join_limited;
use causeway_api::{LocationKind, Severity};
use causeway_model::ReasonCode;
use causeway_wire::telemetry::{ResponsibleParty, is_response_timeout};
use std::collections::BTreeSet;

/// Fewer failures than this in the window are not reported.
const MIN_FAILURES: u64 = 3;
/// Nor are they if they are a smaller share of the calls of the service and of each caller.
const MIN_FAILED_PERCENT: u64 = 1;
/// An endpoint is named if it fails this many times as often as the most reliable one.
const OUTLIER_FACTOR: u64 = 5;
/// Maximum number of failure reasons, or services, in one detail.
const MAX_LISTED: usize = 3;

/// A link that an operator of either cluster removed.
pub(super) struct RemovedLink {
    pub(super) cluster: String,
    pub(super) by: String,
    /// In Unix seconds.
    pub(super) at: u64,
}

/// Whether the service needs a closer look. Retries can hide an endpoint's failures from callers.
pub(super) fn is_suspect(traffic: &TrafficSummary) -> bool {
    failed(traffic).saturating_add(traffic.retries) >= MIN_FAILURES
}

/// The cause that a failure reason of the access log points to.
pub(super) fn classify(failure: &FailureInfo) -> Reason {
    match (ReasonCode::from_text(&failure.reason), ResponsibleParty::of(&failure.reason)) {
        (Some(ReasonCode::ServiceUnknown | ReasonCode::PortUnknown), _) => Reason::UnknownService,
        (Some(ReasonCode::Cancelled), _) => Reason::CancelledCalls,
        (_, ResponsibleParty::Client) => Reason::InvalidRequests,
        (Some(ReasonCode::NoEndpoint), _) => Reason::NoEndpoints,
        (Some(ReasonCode::AuthUnavailable | ReasonCode::IssuerUnavailable), _) => {
            Reason::FailedDependency
        }
        (
            Some(
                ReasonCode::UpstreamRefused
                | ReasonCode::UpstreamUnreachable
                | ReasonCode::Draining
                | ReasonCode::LinkRemoved,
            ),
            _,
        )
        | (_, ResponsibleParty::Mesh | ResponsibleParty::Network) => Reason::UnreachableService,
        (_, ResponsibleParty::Application) => Reason::FailingService,
        (
            Some(
                ReasonCode::Denied
                | ReasonCode::NotExported
                | ReasonCode::NotAWorkload
                | ReasonCode::Revoked
                | ReasonCode::InvalidToken,
            ),
            _,
        ) => Reason::DeniedByPolicy,
        (_, ResponsibleParty::Policy) => Reason::LimitedByRoute,
    }
}

/// The number of calls that failed because the application took too long.
pub(super) fn timeouts(traffic: &TrafficSummary) -> u64 {
    let failures = traffic.failures.iter().filter(|failure| is_response_timeout(&failure.reason));
    failures.fold(0, |sum, failure| sum.saturating_add(failure.count))
}

/// Whether enough calls have timed out to be reported. They are also slow, which is no news.
pub(super) fn is_timing_out(traffic: &TrafficSummary) -> bool {
    timeouts(traffic) > 0 && is_significant(traffic, Reason::FailingService)
}

/// Words `cause` after the most frequent of its `failures`.
fn describe_by<'a>(
    cause: &mut DiagnosedCause,
    mut failures: impl Iterator<Item = &'a FailureInfo>,
) {
    let Some(FailureInfo { reason, .. }) = failures.next() else { return };
    ResponsibleParty::of(reason).as_str().clone_into(&mut cause.party);
    let headline = match ReasonCode::from_text(reason) {
        Some(ReasonCode::TcpReset | ReasonCode::UpstreamClosed) => {
            "closes connections without a complete response"
        }
        Some(ReasonCode::UpstreamInvalid) => "sends invalid responses",
        Some(ReasonCode::UpstreamRefused) => "refuses connections",
        _ if is_response_timeout(reason) => "does not respond in time",
        _ => return,
    };
    cause.summary = format!("{} {headline}", describe(&cause.location));
}

fn count(traffic: &TrafficSummary, reason: Reason) -> u64 {
    let failures = traffic.failures.iter().filter(|failure| classify(failure) == reason);
    failures.fold(0, |sum, failure| sum.saturating_add(failure.count))
}

fn is_significant(traffic: &TrafficSummary, reason: Reason) -> bool {
    let count = count(traffic, reason);
    count >= MIN_FAILURES && percent(count, calls(traffic)) >= MIN_FAILED_PERCENT
}

/// One cause for each failing endpoint, and for each kind of failure of the whole service.
pub(super) fn causes(service: &ServiceTraffic<'_>) -> Vec<DiagnosedCause> {
    let total = &service.stats.traffic;
    let mut causes: Vec<_> =
        outliers(&service.endpoints).map(|endpoint| failing_endpoint(service, endpoint)).collect();
    // The others become its symptoms.
    if let Some(first) = causes.first_mut() {
        first.affected = service.affected(|traffic| failed(traffic) > 0);
    }
    for reason in total.failures.iter().map(classify).collect::<BTreeSet<_>>() {
        let mut traffic = service.callers.iter().map(|edge| &edge.traffic).chain([total]);
        if traffic.any(|traffic| is_significant(traffic, reason)) {
            causes.push(failing_service(service, reason));
        }
    }
    let since = onset::start(service, |point| point.success_ratio.is_some_and(|ratio| ratio < 1.0));
    causes.iter_mut().for_each(|cause| cause.since = since);
    causes
}

/// The endpoints that fail while another one, with enough calls to tell, works.
fn outliers(endpoints: &[EndpointTraffic]) -> impl Iterator<Item = &EndpointTraffic> {
    let share =
        |endpoint: &EndpointTraffic| percent(failed(&endpoint.traffic), calls(&endpoint.traffic));
    let calls_per_failure = |endpoint: &EndpointTraffic| {
        calls(&endpoint.traffic) as f64 / failed(&endpoint.traffic).max(1) as f64
    };
    let best =
        endpoints.iter().max_by(|a, b| calls_per_failure(a).total_cmp(&calls_per_failure(b)));
    endpoints.iter().filter(move |endpoint| {
        let is_better = |other: &EndpointTraffic| {
            // At the endpoint's rate, the other would have had this many failures.
            let expected = calls(&other.traffic).saturating_mul(share(endpoint)) / 100;
            expected >= OUTLIER_FACTOR.saturating_mul(failed(&other.traffic).max(1))
        };
        let reasons = [Reason::FailingService, Reason::UnreachableService];
        reasons.iter().any(|reason| is_significant(&endpoint.traffic, *reason))
            && best.is_some_and(is_better)
    })
}

fn failing_endpoint(service: &ServiceTraffic<'_>, endpoint: &EndpointTraffic) -> DiagnosedCause {
    let traffic = &endpoint.traffic;
    let detail = describe_failures(traffic, failed(traffic), traffic.failures.iter());
    let remedy = format!(
        "read the log of the application {}, then restart or replace it; other endpoints of {} \
         work",
        host(endpoint),
        service.stats.service
    );
    let at = service.endpoint_location(endpoint);
    let mut cause = cause(Reason::FailingEndpoint, at, detail, remedy);
    let is_own =
        |failure: &&FailureInfo| ResponsibleParty::of(&failure.reason) != ResponsibleParty::Client;
    describe_by(&mut cause, traffic.failures.iter().filter(is_own));
    if failed(&service.stats.traffic) > 0 {
        cause.severity = Severity::Critical.into();
    }
    cause
}

fn failing_service(service: &ServiceTraffic<'_>, reason: Reason) -> DiagnosedCause {
    let total = &service.stats.traffic;
    let failures = total.failures.iter().filter(|failure| classify(failure) == reason);
    let detail = describe_failures(total, count(total, reason), failures.clone());
    let remedy =
        remedy(service, reason, failures.clone().next().map_or("", |failure| &failure.reason));
    let mut cause = cause(reason, service.location(), detail, remedy);
    describe_by(&mut cause, failures);
    cause.affected = service.affected(|traffic| count(traffic, reason) > 0);
    let is_critical = match reason {
        Reason::CancelledCalls | Reason::InvalidRequests => false,
        // Refusing some calls may be what the operator wants.
        Reason::DeniedByPolicy | Reason::LimitedByRoute => service.is_down(),
        _ => true,
    };
    if is_critical {
        cause.severity = Severity::Critical.into();
    }
    cause
}

fn describe_failures<'a>(
    traffic: &TrafficSummary,
    count: u64,
    failures: impl Iterator<Item = &'a FailureInfo>,
) -> String {
    let failures =
        failures.map(|FailureInfo { reason, count, example, .. }| match example.as_str() {
            "" => format!("{count} with {reason}"),
            example => format!("{count} with {reason} ({example})"),
        });
    format!(
        "{count} of {} calls ({:.1} %) failed in the last {WINDOW_SECS} s: {}",
        calls(traffic),
        100.0 * count as f64 / calls(traffic).max(1) as f64,
        join_limited(failures, MAX_LISTED, ", ")
    )
}

/// `failure` is the most frequent one of those that point to `reason`.
fn remedy(service: &ServiceTraffic<'_>, reason: Reason, failure: &str) -> String {
    let name = &service.stats.service;
    let cluster = service.cluster;
    let party = ResponsibleParty::of(failure);
    match reason {
        Reason::CancelledCalls => format!(
            "unless they no longer need the responses, raise the timeouts of the affected callers; \
             `causeway stat {name}` shows how long each path takes"
        ),
        Reason::InvalidRequests => {
            "correct the affected callers; their sidecars' access logs have the details".to_owned()
        }
        Reason::FailingService if is_response_timeout(failure) => service.hang_remedy(),
        Reason::UnreachableService if party == ResponsibleParty::Application => format!(
            "start the application of {name} in {cluster}, and read its log for why it stopped"
        ),
        Reason::UnreachableService if party == ResponsibleParty::Mesh => format!(
            "read the logs of the sidecars of {name} in {cluster} and of the affected callers"
        ),
        Reason::DeniedByPolicy => format!(
            "if the callers should have access, allow them in the access policy or export of \
             {name} in {cluster}; `causeway policy test` there shows which rule decides"
        ),
        Reason::UnknownService => format!(
            "compare the name and port with `causeway services`; if {name} runs in another \
             cluster, link it (`causeway link invite`) and ask its owner to export it to this one"
        ),
        Reason::NoEndpoints => format!(
            "start the application and its sidecar; `causeway services show {name}` lists the \
             endpoints and their health"
        ),
        Reason::FailedDependency if failure == ReasonCode::IssuerUnavailable.as_str() => format!(
            "check that the sidecars of {name} in {cluster} can resolve and reach the `jwksUri` in \
             its access policies; their logs have the error"
        ),
        Reason::FailedDependency => format!(
            "start or repair the authorization server that `externalAuth` names in the access \
             policies or routes of {name}; the access log has its error"
        ),
        Reason::LimitedByRoute => format!(
            "unless this is intended, change the matches, limits or faults in the routes of \
             {name}; `causeway get route` lists them"
        ),
        Reason::FailingService => format!(
            "read the log of the application of {name} in {cluster}, and roll back its latest \
             change if the time matches; `causeway tap {name} --failed` shows the requests"
        ),
        _ => format!(
            "`causeway trace-path` from an affected caller to {name} shows the hop that fails; \
             check that the sidecar there is running and that UDP reaches it"
        ),
    }
}

/// Names `link` as the reason for the causes of `unknown` services.
pub(super) fn unlinked_cluster(
    link: &RemovedLink,
    mut unknown: Vec<&DiagnosedCause>,
) -> Option<DiagnosedCause> {
    let RemovedLink { cluster, by, at } = link;
    // Calls that failed earlier have another reason. The start is only known to the minute.
    unknown.retain(|cause| cause.since.is_none_or(|since| since.saturating_add(60) >= *at));
    if unknown.is_empty() {
        return None;
    }
    let names = join_limited(unknown.iter().map(|cause| &cause.location.name), MAX_LISTED, ", ");
    let detail = format!("the link was removed by {by}; since then, calls to {names} fail");
    let remedy = format!(
        "link the clusters again: `causeway link invite --for {cluster}` here, and `causeway link \
         accept` there"
    );
    Some(DiagnosedCause {
        severity: Severity::Critical.into(),
        since: Some(*at),
        affected: unknown.iter().flat_map(|cause| cause.affected.clone()).collect(),
        ..cause(
            Reason::UnlinkedCluster,
            location(LocationKind::Cluster, cluster, cluster),
            detail,
            remedy,
        )
    })
}
