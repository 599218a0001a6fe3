//! Relates causes to the calls that fail because of them, and puts the most important first.

use super::failures::classify;
use super::service_traffic::caller;
use super::symptoms::{self, is_blocked_link, reason_of};
use crate::health_checks::Reason;
use causeway_api::diagnosis::{CauseLocation, DiagnosedCause};
use causeway_api::stats::EdgeStats;
use causeway_api::text::join_limited;
use causeway_api::{LocationKind, Severity};
use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of affected callers, and of symptoms, of one cause.
const MAX_AFFECTED: usize = 50;
/// Maximum number of failing services that the cause of a link names.
const MAX_LISTED_SERVICES: usize = 5;

/// Merges duplicates and orders the rest: critical ones first, in the order of their reasons,
/// then by the number of affected callers.
pub(super) fn rank(causes: Vec<DiagnosedCause>, edges: &[EdgeStats]) -> Vec<DiagnosedCause> {
    let undelivered = UndeliveredCalls::new(edges);
    let mut causes = merge(causes);
    remove_partial_views(&mut causes);
    let mut causes = symptoms::fold(causes, edges);
    for cause in &mut causes {
        if is_blocked_link(cause) {
            list_failing_services(cause);
        }
        cause.symptoms.reverse();
        cause.omitted_symptoms = cause.symptoms.len().saturating_sub(MAX_AFFECTED);
        cause.symptoms.truncate(MAX_AFFECTED);
        let mut affected = undelivered.stopped_by(cause);
        if !affected.is_empty() {
            cause.severity = Severity::Critical.into();
        }
        affected.extend(cause.affected.iter().map(String::as_str));
        affected.sort();
        affected.dedup();
        cause.omitted_affected = affected.len().saturating_sub(MAX_AFFECTED);
        cause.affected = affected.into_iter().take(MAX_AFFECTED).map(str::to_owned).collect();
    }
    causes.sort_by_cached_key(|cause| {
        let affected = cause.affected.len() + cause.omitted_affected;
        (cause.severity != Severity::Critical, reason_of(cause), Reverse(affected))
    });
    causes
}

/// The edges for which [`is_undelivered`] holds, each with its caller.
struct UndeliveredCalls<'a> {
    by_service: BTreeMap<&'a str, Vec<(String, &'a EdgeStats)>>,
    /// One for each caller and called cluster, in that order.
    by_caller: Vec<(String, &'a EdgeStats)>,
}

impl<'a> UndeliveredCalls<'a> {
    fn new(edges: &'a [EdgeStats]) -> Self {
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        let mut by_caller = BTreeMap::new();
        for edge in edges.iter().filter(|edge| is_undelivered(edge)) {
            by_service.entry(&*edge.service).or_default().push((caller(edge), edge));
            by_caller.insert((caller(edge), &edge.cluster), edge);
        }
        let by_caller = by_caller.into_iter().map(|((caller, _), edge)| (caller, edge)).collect();
        Self { by_service, by_caller }
    }

    /// The callers whose calls `cause` explains.
    fn stopped_by(&self, cause: &DiagnosedCause) -> Vec<&str> {
        let at = &cause.location;
        let lists = match at.kind.known() {
            _ if !stops_calls(reason_of(cause)) => [None, None],
            Some(LocationKind::Link | LocationKind::Gateway | LocationKind::Certificate) => {
                [Some(&self.by_caller), None]
            }
            _ => [Some(&*at.name), at.service.as_deref()].map(|name| self.by_service.get(name?)),
        };
        let stopped = lists.into_iter().flatten().flatten().filter(|call| depends_on(call.1, at));
        stopped.map(|(caller, _)| caller.as_str()).collect()
    }
}

/// Combines causes with the same reason and location. The first one provides the text.
fn merge(causes: Vec<DiagnosedCause>) -> Vec<DiagnosedCause> {
    let mut merged = BTreeMap::new();
    for cause in causes {
        match merged.entry((cause.reason.clone(), cause.location.clone())) {
            Entry::Vacant(entry) => drop(entry.insert(cause)),
            Entry::Occupied(entry) => {
                let first = entry.into_mut();
                first.since = first.since.into_iter().chain(cause.since).min();
                first.affected.extend(cause.affected);
                if cause.severity == Severity::Critical {
                    first.severity = cause.severity;
                }
            }
        }
    }
    merged.into_values().collect()
}

/// Each gateway sees only a part of a line's fault: without traffic of its own, the loss or the
/// queue of a throttled line; behind a load balancer, perhaps only the tunnel that replaces UDP.
fn remove_partial_views(causes: &mut Vec<DiagnosedCause>) {
    let [throttled, too_small] = [Reason::ThrottledPath, Reason::MtuTooSmall].map(|wanted| {
        let found = causes.iter().filter(|cause| reason_of(cause) == wanted);
        found.map(|cause| cause.location.clone()).collect::<BTreeSet<_>>()
    });
    causes.retain(|cause| {
        let is_throttled = throttled.contains(&cause.location);
        match reason_of(cause) {
            Reason::FullLink | Reason::PacketLoss | Reason::SlowPath => !is_throttled,
            // an exhausted policer still passes small packets
            Reason::MtuTooSmall => !is_throttled || cause.severity == Severity::Critical,
            Reason::UdpBlocked => !is_throttled && !too_small.contains(&cause.location),
            _ => true,
        }
    });
}

/// Names the services that a blocked `link` makes fail.
fn list_failing_services(link: &mut DiagnosedCause) {
    let services: BTreeSet<_> =
        link.symptoms.iter().filter_map(|symptom| symptom.location.service.as_ref()).collect();
    if !services.is_empty() && !link.affected.is_empty() {
        let services = join_limited(services, MAX_LISTED_SERVICES, ", ");
        link.detail = format!("{}; calls to {services} fail", link.detail);
        link.severity = Severity::Critical.into();
    }
}

/// Whether some calls did not reach an application although nothing forbids them.
fn is_undelivered(edge: &EdgeStats) -> bool {
    edge.traffic.failures.iter().map(classify).any(is_delivery_failure)
}

fn is_delivery_failure(reason: Reason) -> bool {
    matches!(reason, Reason::UnknownService | Reason::NoEndpoints | Reason::UnreachableService)
}

/// Whether `reason` explains undelivered calls at its location.
fn stops_calls(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::OneWayLink
            | Reason::LinkDown
            | Reason::LinkPaused
            | Reason::MtuTooSmall
            | Reason::CertificateExpired
            | Reason::WrongLocalPort
            | Reason::RouteToUnknownService
            | Reason::NoEndpoints
    )
}

/// Whether the calls of `edge` need the part of the mesh at `location`.
fn depends_on(edge: &EdgeStats, location: &CauseLocation) -> bool {
    // Calls that found no endpoint may have been meant for any cluster.
    let may_go_to = |cluster: &String| edge.cluster.as_ref().is_none_or(|to| to == cluster);
    match location.kind.known() {
        Some(LocationKind::Link) => {
            may_go_to(&location.name) || edge.caller_cluster == location.name
        }
        Some(LocationKind::Gateway) => {
            edge.cluster.as_ref().is_some_and(|to| *to != edge.caller_cluster)
        }
        Some(LocationKind::Certificate) => {
            may_go_to(&location.cluster) || edge.caller_cluster == location.cluster
        }
        _ => {
            (location.name == edge.service || location.service.as_ref() == Some(&edge.service))
                && may_go_to(&location.cluster)
        }
    }
}
