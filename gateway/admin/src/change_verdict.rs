//! Compares the calls that a change affects with those before it, by the rules for evacuations.

use crate::change_scope::ChangeScope;
use crate::scope::NamespaceScope;
use crate::traffic::{ClusterDirectory, caller_name, other_cluster};
use causeway_api::DocumentChange;
use causeway_gateway_state::GatewayState;
use causeway_gateway_state::evacuation::{DEFAULT_ERROR_INCREASE, sample};
use causeway_gateway_state::verdict::{Expectation, MIN_EVIDENCE, RegressionKind};
use causeway_model::{ClusterId, ServiceName, SpiffeId};
use causeway_stats::{EdgeKey, FINE_STEP, Span};
use causeway_wire::evacuation::CallSample;
use causeway_wire::telemetry::TrafficCounts;
use causeway_wire::telemetry::outside::{OutsideCounts, OutsideHost};
use std::collections::{BTreeMap, BTreeSet};

/// The calls of at most this many seconds are compared.
const WINDOW_SECS: u32 = 60;
/// A caller in another cluster counts as steady if it has called in each of the last two periods of
/// this length, and as stopped after one without calls.
const STEADY_SECS: u32 = 10;
/// It must also have made this many calls in the time for which it has now been silent.
const MIN_MISSING_CALLS: u64 = 10;
/// Calls have stopped if this many were due, and at most a tenth of them was made.
const MIN_DUE_CALLS: u64 = 40;

/// A caller of a service, or all of them.
type CallGroup = (ServiceName, Option<(SpiffeId, ClusterId)>);

/// How the calls fare since a change.
#[derive(Debug)]
pub(crate) enum ChangeVerdict {
    /// There are too few to tell.
    Unknown,
    /// There are hardly any, although so many were due.
    Stopped(u64),
    /// So many are no worse than before.
    Unharmed(u64),
    /// These are worse.
    Worse(String),
}

/// The calls before a change.
pub(crate) struct CallBaseline {
    scopes: Vec<ChangeScope>,
    visible: NamespaceScope,
    /// The services that were called over a link that the change concerns.
    linked: BTreeSet<ServiceName>,
    calls: BTreeMap<CallGroup, TrafficCounts>,
    seconds: u32,
    /// The number of calls in the last [`STEADY_SECS`].
    latest_calls: u64,
    /// Callers in other clusters whose service may be withdrawn. Their calls then fail there.
    steady: BTreeSet<CallGroup>,
    /// The destinations outside the mesh that were never refused.
    outside: BTreeMap<(SpiffeId, OutsideHost), OutsideCounts>,
}

impl CallBaseline {
    /// Blocks. Only calls that are `visible` count.
    pub(crate) fn new(
        state: &GatewayState,
        visible: NamespaceScope,
        changes: &[DocumentChange],
    ) -> Self {
        let catalog = state.replica.catalog();
        let scope = |c: &DocumentChange| {
            ChangeScope::of(&c.kind, &c.name, [&c.before, &c.after]).with_other_routes(&catalog)
        };
        let now = state.telemetry.now();
        let span = state.telemetry.store().span(WINDOW_SECS, now);
        let mut baseline = Self {
            scopes: changes.iter().map(scope).collect(),
            visible,
            linked: BTreeSet::new(),
            calls: BTreeMap::new(),
            seconds: span.seconds(),
            latest_calls: 0,
            steady: BTreeSet::new(),
            outside: BTreeMap::new(),
        };
        baseline.linked = baseline.services_over_links(state, &span);
        baseline.calls = baseline.observe(state, &span);
        let latest = state.telemetry.store().span(STEADY_SECS, now);
        baseline.latest_calls = total_calls(&baseline.observe(state, &latest));
        baseline.steady = baseline.steady_remote_callers(state, &span);
        baseline.outside = baseline.observe_outside(state);
        baseline.outside.retain(|_, counts| counts.refused == 0);
        baseline
    }

    fn services_over_links(&self, state: &GatewayState, span: &Span) -> BTreeSet<ServiceName> {
        let catalog = state.replica.catalog();
        let own = state.replica.node.cluster().id;
        let is_concerned = |name| self.scopes.iter().any(|scope| scope.covers_link(name));
        let links = catalog.links().filter(|link| is_concerned(&link.peer.name));
        let clusters: BTreeSet<ClusterId> = links.map(|link| link.peer.id).collect();
        let crosses =
            |key: &EdgeKey| other_cluster(key, own).is_some_and(|c| clusters.contains(&c));
        let sums = state.telemetry.edges_in(span, crosses);
        sums.edges.into_iter().map(|(key, ..)| key.service).collect()
    }

    fn steady_remote_callers(&self, state: &GatewayState, span: &Span) -> BTreeSet<CallGroup> {
        let own = state.replica.node.cluster().id;
        let may_be_withdrawn = |service: &ServiceName| {
            let names_it = |scope: &ChangeScope| match scope {
                ChangeScope::Service(name) => name == service,
                _ => false,
            };
            self.linked.contains(service) || self.scopes.iter().any(names_it)
        };
        let is_remote = |(service, caller): &&CallGroup| {
            caller.as_ref().is_some_and(|(_, cluster)| *cluster != own) && may_be_withdrawn(service)
        };
        let mut steady: BTreeSet<_> = self.calls.keys().filter(is_remote).cloned().collect();
        for periods in 0..2 {
            let end = span.times.end.saturating_sub(periods * u64::from(STEADY_SECS));
            let start = end.saturating_sub(STEADY_SECS.into());
            if end > span.times.start && !steady.is_empty() {
                let period = self.observe(state, &Span { times: start..end, ..*span });
                steady.retain(|group| period.contains_key(group));
            }
        }
        steady
    }

    fn observe(&self, state: &GatewayState, span: &Span) -> BTreeMap<CallGroup, TrafficCounts> {
        // edges are ordered by service
        let mut last: Option<(ServiceName, bool)> = None;
        let sums = state.telemetry.edges_in(span, |key| {
            let service = &key.service;
            last.take_if(|(known, _)| known != service);
            let (_, is_covered) = last.get_or_insert_with(|| {
                let is_named = self.scopes.iter().any(|scope| scope.covers(service));
                (service.clone(), is_named || self.linked.contains(service))
            });
            *is_covered
                && (self.visible.contains_service(service)
                    || self.visible.contains_identity(&key.caller))
        });
        let mut groups = BTreeMap::<CallGroup, TrafficCounts>::new();
        for (key, _, counts) in sums.edges {
            let service = self.route_parent(&key.service).cloned().unwrap_or(key.service);
            groups.entry((service.clone(), None)).or_default().add(&counts);
            let caller = Some((key.caller, key.caller_cluster));
            groups.entry((service, caller)).or_default().add(&counts);
        }
        groups
    }

    /// Calls count for the backend that they go to. Those that a route moves must stay comparable.
    fn route_parent(&self, service: &ServiceName) -> Option<&ServiceName> {
        self.scopes.iter().find_map(|scope| match scope {
            ChangeScope::Route { parents, backends } if backends.contains(service) => {
                parents.get(service).or(parents.first())
            }
            _ => None,
        })
    }

    fn observe_outside(
        &self,
        state: &GatewayState,
    ) -> BTreeMap<(SpiffeId, OutsideHost), OutsideCounts> {
        if !self.scopes.iter().any(|scope| matches!(scope, ChangeScope::Egress)) {
            return BTreeMap::new();
        }
        let log = state.telemetry.outside();
        let callers = log.callers().iter().filter(|(id, _)| self.visible.contains_identity(id));
        let rows = callers.flat_map(|(caller, hosts)| {
            hosts.iter().map(|(host, entry)| ((caller.clone(), host.clone()), entry.counts))
        });
        rows.collect()
    }

    /// Judges the calls since the time `applied_at` of the statistics. Blocks.
    pub(crate) fn judge(&self, state: &GatewayState, applied_at: u64) -> ChangeVerdict {
        let mut span = state.telemetry.store().span(WINDOW_SECS, state.telemetry.now());
        let first = (applied_at + 1).next_multiple_of(FINE_STEP);
        span.times.start = span.times.start.max(first).min(span.times.end);
        let now = self.observe(state, &span);
        let clusters = ClusterDirectory::new(&state.replica);
        // single callers first, because they say more
        let (all, single): (Vec<_>, Vec<_>) = now.iter().partition(|(group, _)| group.1.is_none());
        let mut groups = single.iter().chain(&all);
        let harm = groups.find_map(|(group, counts)| {
            Some((*group, describe_harm(self.expectation(group, &now), counts)?))
        });
        if let Some((group, harm)) = harm.or_else(|| self.stopped(&now, span.seconds())) {
            let from = group.1.as_ref().map(|(caller, cluster)| {
                format!(" from {} in {}", caller_name(caller), clusters.name(*cluster))
            });
            return ChangeVerdict::Worse(format!(
                "calls to {}{} {harm}",
                group.0,
                from.unwrap_or_default()
            ));
        }
        let mut calls = total_calls(&now);
        for (key, counts) in self.observe_outside(state) {
            let Some(before) = self.outside.get(&key) else { continue };
            calls += counts.connections.saturating_sub(before.connections);
            if counts.refused >= MIN_EVIDENCE {
                let (caller, OutsideHost { host, port }) = key;
                let caller = caller_name(&caller);
                return ChangeVerdict::Worse(format!("{caller} is refused {host}:{port}"));
            }
        }
        let due = self.latest_calls.saturating_mul(span.seconds().into()) / u64::from(STEADY_SECS);
        if due < MIN_DUE_CALLS || calls.saturating_mul(MIN_MISSING_CALLS) > due {
            return if calls < MIN_EVIDENCE {
                ChangeVerdict::Unknown
            } else {
                ChangeVerdict::Unharmed(calls)
            };
        }
        // Callers that wait for each response make no more calls, so only a few of theirs fail.
        let overdue = total_overdue(&now);
        if overdue > total_overdue(&self.calls) && span.seconds() >= STEADY_SECS {
            let harm =
                format!("requests hang ({overdue} overdue), and about {due} calls are missing");
            return ChangeVerdict::Worse(harm);
        }
        ChangeVerdict::Stopped(due)
    }

    /// For all callers of a service, it follows from those that call `now`. One that was always
    /// denied is no regression when the others have finished.
    fn expectation(
        &self,
        group: &CallGroup,
        now: &BTreeMap<CallGroup, TrafficCounts>,
    ) -> Expectation {
        let (service, caller) = group;
        let overall = self.calls.get(&(service.clone(), None));
        // The callers of a service follow its total.
        let members: Vec<_> = match caller {
            Some(_) => now.get_key_value(group).into_iter().collect(),
            None => now.range(group..).skip(1).take_while(|((of, _), _)| of == service).collect(),
        };
        let total = now.get(group).map_or(0, |counts| all_failures(counts).calls).max(1);
        let tolerance = f64::from(DEFAULT_ERROR_INCREASE) / 100.0;
        let mut expected = Expectation { tolerance, ..Expectation::default() };
        for (member, counts) in members {
            let before = self.calls.get(member).or(overall).map(all_failures).unwrap_or_default();
            let share = all_failures(counts).calls as f64 / total as f64;
            let rate = |count: u64| count as f64 / before.calls.max(1) as f64;
            expected.failure_rate += share * rate(before.failed);
            expected.shed_rate += share * rate(before.shed);
            expected.p90_ms = expected.p90_ms.max(before.p90_ms);
        }
        expected
    }

    /// A steady caller that has made no call in the last `seconds`.
    fn stopped(
        &self,
        now: &BTreeMap<CallGroup, TrafficCounts>,
        seconds: u32,
    ) -> Option<(&CallGroup, String)> {
        let expected = |group: &CallGroup| {
            let calls = self.calls.get(group).map_or(0, |counts| all_failures(counts).calls);
            calls.saturating_mul(seconds.into()) / u64::from(self.seconds)
        };
        let has_stopped = |group: &&CallGroup| {
            let calls = now.get(*group).map_or(0, |counts| all_failures(counts).calls);
            // the last calls before the withdrawal may be reported after it
            calls.saturating_mul(MIN_MISSING_CALLS) <= expected(group)
                && expected(group) >= MIN_MISSING_CALLS
        };
        if seconds < STEADY_SECS {
            return None;
        }
        let group = self.steady.iter().find(has_stopped)?;
        Some((group, format!("stopped: about {} were due in {seconds} s", expected(group))))
    }
}

fn describe_harm(expected: Expectation, counts: &TrafficCounts) -> Option<String> {
    let now = all_failures(counts);
    let CallSample { calls, failed, shed, p50_ms, .. } = now;
    Some(match expected.errors(now).or_else(|| expected.overload(now))?.kind {
        RegressionKind::Errors => {
            let commonest = counts.failures.iter().max_by_key(|failure| failure.count);
            let reason = commonest.map_or("no response", |failure| &failure.reason);
            let percent = 100.0 * expected.failure_rate;
            format!("failed: {failed} of {calls} ({reason}), against {percent:.0} % before")
        }
        RegressionKind::Shedding => format!("were shed: {shed} of {calls}"),
        RegressionKind::Latency => {
            format!(
                "slowed down: half took {p50_ms} ms, while nine in ten took up to {} ms before",
                expected.p90_ms
            )
        }
    })
}

/// The calls of all callers, for each service.
fn totals(groups: &BTreeMap<CallGroup, TrafficCounts>) -> impl Iterator<Item = &TrafficCounts> {
    groups.iter().filter(|((_, caller), _)| caller.is_none()).map(|(_, counts)| counts)
}

fn total_calls(groups: &BTreeMap<CallGroup, TrafficCounts>) -> u64 {
    totals(groups).map(|counts| all_failures(counts).calls).sum()
}

fn total_overdue(groups: &BTreeMap<CallGroup, TrafficCounts>) -> u64 {
    totals(groups).map(|counts| u64::from(counts.waiting.overdue)).sum()
}

/// Unlike after an evacuation, a caller's unknown service or timeout may be the change's fault.
fn all_failures(counts: &TrafficCounts) -> CallSample {
    let failed = counts.failed_requests.saturating_add(counts.failed_connections);
    CallSample { failed: failed.saturating_add(counts.waiting.overdue.into()), ..sample(counts) }
}
