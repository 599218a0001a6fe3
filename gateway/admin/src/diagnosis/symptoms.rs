//! Turns the causes that another one explains into its symptoms, so that one fault is one finding.

use super::service_traffic::{caller, failed};
use crate::health_checks::Reason;
use crate::health_checks::findings::CRITICAL;
use causeway_api::diagnosis::{CauseSymptom, DiagnosedCause};
use causeway_api::stats::EdgeStats;
use std::iter::once;
use std::mem;

/// How many causes are examined for one that explains another, which bounds the cost.
const MAX_COMPARED: usize = 500;
/// Causes that start within this many seconds start together.
const SAME_START_SECS: u64 = 4;

/// The kind of `cause`.
pub(super) fn reason_of(cause: &DiagnosedCause) -> Reason {
    Reason::from_name(&cause.reason).unwrap_or(Reason::SidecarProblem)
}

/// Returns the causes that no other explains, each with those that it does.
pub(super) fn fold(causes: Vec<DiagnosedCause>, edges: &[EdgeStats]) -> Vec<DiagnosedCause> {
    let mut rest: Vec<_> = causes.into_iter().map(|cause| (reason_of(&cause), cause)).collect();
    rest.sort_by_key(|(reason, _)| *reason);
    let mut roots = Vec::new();
    while let Some(last) = rest.pop() {
        match rest.iter_mut().rev().take(MAX_COMPARED).find(|root| explains(root, &last)) {
            Some((_, root)) => absorb(root, last.1),
            None => roots.push(last.1),
        }
    }
    roots.reverse();
    for index in (0..roots.len().min(MAX_COMPARED)).rev() {
        if let Some(root) = failing_dependency(index, &roots, edges) {
            let symptom = roots.remove(index);
            absorb(&mut roots[root - usize::from(root > index)], symptom);
        }
    }
    roots
}

fn explains(
    (reason, root): &(Reason, DiagnosedCause),
    (effect, other): &(Reason, DiagnosedCause),
) -> bool {
    use Reason::*;
    let (here, there) = (&root.location, &other.location);
    let is_same_cluster = here.cluster == there.cluster;
    let is_same_place = is_same_cluster && here.name == there.name;
    let is_same_host = is_same_cluster && here.host.is_some() && here.host == there.host;
    let is_same_service =
        is_same_cluster && here.service.is_some() && here.service == there.service;
    let is_behind_link = here.kind == "link" && here.name == there.cluster;
    match (*reason, *effect) {
        (LinkDown | LinkPaused, _) if there.service.is_some() => {
            is_behind_link && is_blocked_link(root)
        }
        // the calls that were open at the time
        (LostSidecar, FailingService) => {
            let starts = root.since.zip(other.since);
            is_same_service && starts.is_some_and(|(a, b)| a.abs_diff(b) <= SAME_START_SECS)
        }
        (PacketLoss | ThrottledPath | SlowPath, SlowService) => is_behind_link,
        (UnlinkedCluster, UnknownService) => {
            other.affected.iter().any(|caller| root.affected.contains(caller))
        }
        (LinkDown | LinkPaused, StaleImport)
        | (RouteToUnknownService, UnknownService)
        | (LostSidecar | WrongLocalPort | FailingEndpoint, FailingEndpoint | SlowEndpoint) => {
            is_same_place
        }
        (LostSidecar, LostSidecar) | (WrongLocalPort, WrongLocalPort) => {
            is_same_place || is_same_service
        }
        // pods do not know their node, so these are one finding for all hosts
        (CpuStarvation, CpuStarvation) | (SmallSocketBuffers, SmallSocketBuffers) => true,
        (CpuStarvation, SlowEndpoint | SlowService) | (WrongClock, WrongClock) => is_same_host,
        (LostSidecar | WrongLocalPort, NoEndpoints | UnreachableService | SlowService)
        | (
            NoEndpoints | FailingEndpoint,
            FailingEndpoint | UnreachableService | FailingService | SlowService | CancelledCalls,
        )
        | (UnreachableService | SlowEndpoint, SlowService)
        | (CancelledCalls, InvalidRequests)
        | (UnreachableService | FailingService | SlowEndpoint, CancelledCalls) => is_same_service,
        _ => false,
    }
}

/// Whether `cause` is a link that passes no traffic.
pub(super) fn is_blocked_link(cause: &DiagnosedCause) -> bool {
    match reason_of(cause) {
        // it is only a warning while packets get through
        Reason::LinkDown => cause.severity == CRITICAL,
        reason => reason == Reason::LinkPaused,
    }
}

/// The cause behind the one at `index`, if that is a service whose own calls fail or are slow at
/// least half as often as the calls to it.
fn failing_dependency(
    index: usize,
    causes: &[DiagnosedCause],
    edges: &[EdgeStats],
) -> Option<usize> {
    let (name, cluster) = (&causes[index].location.name, &causes[index].location.cluster);
    let count: fn(&EdgeStats) -> u64 = match reason_of(&causes[index]) {
        Reason::FailingService => |it| failed(&it.traffic).max(it.traffic.overdue_requests),
        Reason::SlowService => |it| it.traffic.requests_over_500ms,
        _ => return None,
    };
    let incoming =
        edges.iter().filter(|it| it.service == *name && it.cluster.as_ref() == Some(cluster));
    let needed = incoming.map(count).fold(0, u64::saturating_add).div_ceil(2).max(1);
    let mut outgoing = edges.iter().filter(|edge| {
        // with one identity for both services, it is unknown which of them calls
        let served = &edge.caller_services;
        let is_own = served.contains(name) && !served.contains(&edge.service);
        is_own && edge.caller_cluster == *cluster && count(edge) >= needed
    });
    outgoing.find_map(|edge| {
        let is_cause = |cause: &DiagnosedCause| {
            let mut at = once(&cause.location).chain(cause.symptoms.iter().map(|it| &it.location));
            at.any(|at| at.service.as_ref() == Some(&edge.service))
                && reason_of(cause) <= Reason::SlowService
                && cause.affected.contains(&caller(edge))
        };
        causes.iter().position(is_cause).filter(|root| *root != index)
    })
}

fn absorb(root: &mut DiagnosedCause, mut symptom: DiagnosedCause) {
    if symptom.severity == CRITICAL {
        root.severity = symptom.severity;
    }
    // in a long chain, the symptom's lists are the long ones
    mem::swap(&mut root.affected, &mut symptom.affected);
    mem::swap(&mut root.symptoms, &mut symptom.symptoms);
    let DiagnosedCause { reason, location, summary, affected, symptoms, .. } = symptom;
    root.affected.extend(affected);
    root.symptoms.extend(symptoms.into_iter().chain([CauseSymptom { reason, location, summary }]));
}
