//! Turns the causes that another one explains into its symptoms, so that one fault is one finding.

use super::service_traffic::{caller, failed};
use crate::health_checks::Reason;
use causeway_api::diagnosis::{CauseSymptom, DiagnosedCause};
use causeway_api::stats::EdgeStats;
use causeway_api::{LocationKind, Severity};
use std::collections::{HashMap, HashSet};
use std::iter::once;
use std::mem;

/// How many related causes or calls are examined for an explanation, which bounds the cost.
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
    let mut groups: HashMap<CauseGroup, Vec<usize>> = HashMap::new();
    for (index, (reason, cause)) in rest.iter().enumerate() {
        for group in groups_of(*reason, cause) {
            groups.entry(group).or_default().push(index);
        }
    }
    let mut roots = Vec::new();
    while let Some(last) = rest.pop() {
        let wider = [CauseGroup::Link(last.1.location.cluster.clone()), CauseGroup::Everywhere];
        let candidates = groups_of(last.0, &last.1).chain(wider).filter_map(|group| {
            let members = groups.get(&group)?;
            let earlier = &members[..members.partition_point(|index| *index < rest.len())];
            earlier.iter().rev().take(MAX_COMPARED).find(|index| explains(&rest[**index], &last))
        });
        match candidates.max().copied() {
            Some(root) => absorb(&mut rest[root].1, last.1),
            None => roots.push(last.1),
        }
    }
    roots.reverse();
    fold_dependencies(roots, edges)
}

/// What two causes must have in common for [`explains`] to hold.
#[derive(PartialEq, Eq, Hash)]
enum CauseGroup {
    /// A cluster, and a name, service or host in it.
    Place(String, String),
    /// The links to a cluster, which can explain what is in it.
    Link(String),
    Everywhere,
}

fn groups_of(reason: Reason, cause: &DiagnosedCause) -> impl Iterator<Item = CauseGroup> {
    use Reason::*;
    let at = &cause.location;
    let service = at.service.as_ref().filter(|service| **service != at.name);
    let names = once(&at.name).chain(service).chain(&at.host);
    let is_global = matches!(reason, UnlinkedCluster | CpuStarvation | SmallSocketBuffers);
    (names.map(|name| CauseGroup::Place(at.cluster.clone(), name.clone())))
        .chain((at.kind == LocationKind::Link).then(|| CauseGroup::Link(at.name.clone())))
        .chain(is_global.then_some(CauseGroup::Everywhere))
}

/// Finds the calls and the causes that concern a service.
#[derive(Default)]
struct DependencyIndex<'a> {
    incoming: HashMap<&'a str, Vec<&'a EdgeStats>>,
    /// By the caller's identity.
    outgoing: HashMap<&'a str, Vec<&'a EdgeStats>>,
    /// The identities that serve each service.
    identities: HashMap<&'a str, Vec<&'a str>>,
    /// The positions of the causes that name it, directly or by a symptom.
    causes: HashMap<String, Vec<usize>>,
}

impl<'a> DependencyIndex<'a> {
    fn new(causes: &[DiagnosedCause], edges: &'a [EdgeStats]) -> Self {
        let mut index = Self::default();
        for edge in edges {
            index.incoming.entry(&edge.service).or_default().push(edge);
            // with one identity for both services, it is unknown which of them calls
            if edge.caller_services.is_empty() || edge.caller_services.contains(&edge.service) {
                continue;
            }
            let calls = index.outgoing.entry(&edge.caller).or_default();
            for service in edge.caller_services.iter().take_while(|_| calls.is_empty()) {
                index.identities.entry(service).or_default().push(&edge.caller);
            }
            calls.push(edge);
        }
        for (position, cause) in causes.iter().enumerate() {
            let at =
                once(&cause.location).chain(cause.symptoms.iter().map(|symptom| &symptom.location));
            for service in at.filter_map(|at| at.service.clone()) {
                index.causes.entry(service).or_default().push(position);
            }
        }
        index
    }

    /// The calls that can explain `cause`: those of its own service that fail or are slow at least
    /// half as often as the calls to it.
    fn failing_calls(&self, cause: &DiagnosedCause) -> Option<impl Iterator<Item = &'a EdgeStats>> {
        let name = &*cause.location.name;
        let cluster = &cause.location.cluster;
        let count: fn(&EdgeStats) -> u64 = match reason_of(cause) {
            Reason::FailingService => {
                |edge| failed(&edge.traffic).max(edge.traffic.overdue_requests)
            }
            Reason::SlowService => |edge| edge.traffic.requests_over_500ms,
            _ => return None,
        };
        let incoming = self.incoming.get(name).into_iter().flatten().copied();
        let incoming = incoming.filter(|edge| edge.cluster.as_ref() == Some(cluster));
        let needed = incoming.map(count).fold(0, u64::saturating_add).div_ceil(2).max(1);
        let outgoing =
            self.identities.get(name)?.iter().filter_map(|identity| self.outgoing.get(identity));
        let outgoing = outgoing.flatten().copied().take(MAX_COMPARED);
        Some(outgoing.filter(move |edge| edge.caller_cluster == *cluster && count(edge) >= needed))
    }
}

/// Turns the services that pass on the failures or the delay of another into its symptoms.
fn fold_dependencies(causes: Vec<DiagnosedCause>, edges: &[EdgeStats]) -> Vec<DiagnosedCause> {
    let index = DependencyIndex::new(&causes, edges);
    let affected: Vec<HashSet<_>> =
        causes.iter().map(|cause| cause.affected.iter().collect()).collect();
    let mut parents: Vec<_> = (0..causes.len()).collect();
    let mut moves = Vec::new();
    for (position, cause) in causes.iter().enumerate().rev() {
        let root = index.failing_calls(cause).into_iter().flatten().find_map(|edge| {
            let caller = caller(edge);
            let mut named = index.causes.get(&edge.service)?.iter();
            let found = named.find(|at| {
                affected[**at].contains(&caller) && reason_of(&causes[**at]) <= Reason::SlowService
            })?;
            Some(find_root(&mut parents, *found)).filter(|root| *root != position)
        });
        if let Some(root) = root {
            parents[position] = root;
            moves.push((position, root));
        }
    }
    let mut causes: Vec<_> = causes.into_iter().map(Some).collect();
    for (symptom, root) in moves {
        if let (Some(symptom), Some(root)) = (causes[symptom].take(), &mut causes[root]) {
            absorb(root, symptom);
        }
    }
    causes.into_iter().flatten().collect()
}

/// The cause that has absorbed the one `at` this position, or that one itself.
fn find_root(parents: &mut [usize], mut at: usize) -> usize {
    while parents[at] != at {
        parents[at] = parents[parents[at]];
        at = parents[at];
    }
    at
}

fn explains(
    (reason, root): &(Reason, DiagnosedCause),
    (effect, other): &(Reason, DiagnosedCause),
) -> bool {
    use Reason::*;
    let here = &root.location;
    let there = &other.location;
    let is_same_cluster = here.cluster == there.cluster;
    let is_same_place = is_same_cluster && here.name == there.name;
    let is_same_host = is_same_cluster && here.host.is_some() && here.host == there.host;
    let is_same_service =
        is_same_cluster && here.service.is_some() && here.service == there.service;
    let is_behind_link = here.kind == LocationKind::Link && here.name == there.cluster;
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
        // probes cross both directions
        (FullLink, PacketLoss) => is_same_place || is_behind_link && here.cluster == there.name,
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
        | (LostSidecar | WrongLocalPort | NoEndpoints | UnreachableService, SpilledCalls)
        | (FailingEndpoint | FailingService | SheddingService, SpilledCalls)
        | (SlowEndpoint | SlowService, SpilledCalls)
        | (CancelledCalls, InvalidRequests)
        | (UnreachableService | FailingService | SlowEndpoint, CancelledCalls) => is_same_service,
        _ => false,
    }
}

/// Whether `cause` is a link that passes no traffic.
pub(super) fn is_blocked_link(cause: &DiagnosedCause) -> bool {
    match reason_of(cause) {
        // it is only a warning while packets get through
        Reason::LinkDown => cause.severity == Severity::Critical,
        reason => reason == Reason::LinkPaused,
    }
}

fn absorb(root: &mut DiagnosedCause, mut symptom: DiagnosedCause) {
    if symptom.severity == Severity::Critical {
        root.severity = symptom.severity;
    }
    // copying the longer lists each time would be quadratic
    if symptom.symptoms.len() > root.symptoms.len() {
        mem::swap(&mut root.affected, &mut symptom.affected);
        mem::swap(&mut root.symptoms, &mut symptom.symptoms);
    }
    let DiagnosedCause { reason, location, summary, affected, symptoms, .. } = symptom;
    root.affected.extend(affected);
    root.symptoms.extend(symptoms.into_iter().chain([CauseSymptom { reason, location, summary }]));
}
