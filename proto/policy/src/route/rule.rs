//! A rule that is ready for requests, and its backends.

use super::compiler::RouteCompiler;
use super::fault_injection::FaultInjector;
use super::rewrite::MessageEdits;
use causeway_model::route::{self, BackendRef, Percent, RequestMirror, RouteName};
use causeway_model::{ClusterName, Label, ServiceName};
use std::fmt;

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RouteBackend {
    /// The service.
    pub service: ServiceName,
    /// Its port.
    pub port: u16,
    /// The one cluster whose endpoints are used, if not all.
    pub cluster: Option<ClusterName>,
}

impl RouteBackend {
    /// What `backend` names for those who asked for `port`.
    fn new(backend: &BackendRef, port: u16) -> Self {
        let port = backend.port.map_or(port, |port| port.get());
        Self { service: backend.name.clone(), port, cluster: backend.cluster.clone() }
    }
}

/// Which rule it is: what a proxy remembers of it outlives a change of others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RuleId {
    /// Its route; none for the rule of a service that has no route.
    pub route: Option<RouteName>,
    /// Its place in the route, from 0 on.
    pub index: usize,
    /// Its name there.
    pub name: Option<Label>,
}

impl fmt::Display for RuleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.route, &self.name) {
            (None, _) => f.write_str("none"),
            (Some(route), Some(name)) => write!(f, "{route}/{name}"),
            (Some(route), None) => write!(f, "{route}/{}", self.index),
        }
    }
}

/// A backend with its share of the requests, and what is done to those.
#[derive(Debug)]
struct WeightedBackend {
    backend: RouteBackend,
    /// The sum of the weights up to its own.
    cumulative_weight: u32,
    mirrors: Vec<(RouteBackend, Percent)>,
    edits: MessageEdits,
}

/// What becomes of the requests that match, compiled.
#[derive(Debug)]
pub struct CompiledRule {
    id: RuleId,
    spec: route::RouteRule,
    weighted: Vec<WeightedBackend>,
    mirrors: Vec<(RouteBackend, Percent)>,
    pub(super) edits: MessageEdits,
    pub(super) faults: FaultInjector,
}

impl CompiledRule {
    /// The rule `spec` for those who asked for `port` of `service`.
    pub(super) fn new(
        id: RuleId,
        spec: &route::RouteRule,
        (service, port): (&ServiceName, u16),
        compiler: &mut RouteCompiler,
    ) -> Self {
        let place = format!("rules[{}].filters", id.index);
        let mirrors = |mirrors: &[RequestMirror]| {
            mirrors
                .iter()
                .map(|mirror| (RouteBackend::new(&mirror.backend_ref, port), mirror.percent))
                .collect()
        };
        let mut cumulative_weight = 0_u32;
        let mut weighted: Vec<WeightedBackend> = Vec::new();
        for (at, backend) in spec.backend_refs.iter().enumerate() {
            if backend.weight.get() == 0 {
                continue;
            }
            cumulative_weight = cumulative_weight.saturating_add(backend.weight.get());
            let filters = &backend.filters;
            let place = format!("rules[{}].backendRefs[{at}].filters", id.index);
            weighted.push(WeightedBackend {
                backend: RouteBackend::new(backend, port),
                cumulative_weight,
                mirrors: mirrors(&filters.mirrors),
                edits: MessageEdits::new(filters, compiler.at(place)),
            });
        }
        if spec.backend_refs.is_empty() && spec.filters.redirect.is_none() {
            let backend = RouteBackend { service: service.clone(), port, cluster: None };
            weighted.push(WeightedBackend {
                backend,
                cumulative_weight: 1,
                mirrors: Vec::new(),
                edits: MessageEdits::default(),
            });
        }
        Self {
            weighted,
            mirrors: mirrors(&spec.filters.mirrors),
            edits: MessageEdits::new(&spec.filters, compiler.at(place.clone())),
            faults: FaultInjector::new(spec.filters.fault.as_ref(), &place, compiler),
            spec: spec.clone(),
            id,
        }
    }

    /// Which one it is.
    pub fn id(&self) -> &RuleId {
        &self.id
    }

    /// What the route says: timeouts, retries, limits.
    pub fn spec(&self) -> &route::RouteRule {
        &self.spec
    }

    /// The backend for a connection, by weight; none for a redirect. `random` is from 0 to 1,
    /// without 1: see [`golden_ratio_sequence`].
    pub fn pick(&self, random: f64) -> Option<&RouteBackend> {
        self.pick_index(random).and_then(|at| self.backend(at))
    }

    /// Which of the backends a request gets.
    pub(super) fn pick_index(&self, random: f64) -> Option<usize> {
        let last = self.weighted.len().checked_sub(1)?;
        let total = self.weighted.get(last).map_or(0, |share| share.cumulative_weight);
        let pick_index = random.clamp(0.0, 1.0) * f64::from(total);
        Some(
            self.weighted.partition_point(|share| f64::from(share.cumulative_weight) <= pick_index).min(last),
        )
    }

    pub(super) fn backend(&self, at: usize) -> Option<&RouteBackend> {
        self.weighted.get(at).map(|share| &share.backend)
    }

    pub(super) fn edits_at(&self, at: usize) -> Option<&MessageEdits> {
        self.weighted.get(at).map(|share| &share.edits)
    }

    /// All backends that requests may go to.
    pub fn backends(&self) -> impl Iterator<Item = &RouteBackend> {
        self.weighted.iter().map(|share| &share.backend)
    }

    /// The same with those that copies may go to.
    pub fn destinations(&self) -> impl Iterator<Item = &RouteBackend> {
        let mirrors = self.mirrors.iter().chain(self.weighted.iter().flat_map(|share| &share.mirrors));
        self.backends().chain(mirrors.map(|(backend, _)| backend))
    }

    /// Where copies of a request go that the backend `at` gets. `random` gives numbers from 0 to 1, without 1.
    pub(super) fn mirrors(
        &self,
        at: Option<usize>,
        mut random: impl FnMut() -> f64,
    ) -> impl Iterator<Item = &RouteBackend> {
        let share = at.and_then(|at| self.weighted.get(at));
        let all = self.mirrors.iter().chain(share.into_iter().flat_map(|share| &share.mirrors));
        all.filter(move |(_, percent)| percent.includes(random())).map(|(backend, _)| backend)
    }
}

/// The `count`th of numbers from 0 to 1, without 1, that fill the range evenly (multiples of the golden ratio).
///
/// Counted for each rule from a random number on, they split requests by their weights much more exactly than random numbers: of ten
/// thousand, no more than a few go elsewhere than they should.
pub fn golden_ratio_sequence(count: u64) -> f64 {
    let bits = count.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (bits >> 11) as f64 / (1_u64 << 53) as f64
}
