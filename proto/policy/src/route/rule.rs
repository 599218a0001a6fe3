//! Compiled route rules and weighted backend selection.

use super::compiler::RouteCompiler;
use super::fault_injection::FaultInjector;
use super::rewrite::MessageEdits;
use causeway_model::route::{self, BackendRef, Percent, RequestMirror, RouteName};
use causeway_model::{ClusterName, Label, ServiceName};
use std::fmt;
use std::sync::{Arc, LazyLock};

/// The destination of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RouteBackend {
    /// The service.
    pub service: ServiceName,
    /// Its port.
    pub port: u16,
    /// Restricts endpoints to this cluster, if set.
    pub cluster: Option<ClusterName>,
}

impl RouteBackend {
    /// Resolves `backend` for a client that requested `port`.
    fn new(backend: &BackendRef, port: u16) -> Self {
        let port = backend.port.map_or(port, |port| port.get());
        Self { service: backend.name.clone(), port, cluster: backend.cluster_scope() }
    }
}

/// Identifies a rule, so that its proxy state survives changes to other rules.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RuleId {
    /// The route. `None` for the default rule of a service without routes.
    pub route: Option<RouteName>,
    /// The rule's index in the route, from 0.
    pub index: usize,
    /// The rule's name.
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

/// A backend with its weight and filters.
#[derive(Debug)]
struct WeightedBackend {
    backend: RouteBackend,
    /// The sum of the weights up to and including this backend.
    cumulative_weight: u32,
    mirrors: Vec<(RouteBackend, Percent)>,
    edits: MessageEdits,
}

/// A compiled route rule.
#[derive(Debug)]
pub struct CompiledRule {
    id: RuleId,
    /// Has the rule at the index of `id`. `None` for the default rule.
    route: Option<Arc<route::Route>>,
    weighted: Vec<WeightedBackend>,
    mirrors: Vec<(RouteBackend, Percent)>,
    auth_server: Option<RouteBackend>,
    pub(super) edits: MessageEdits,
    pub(super) faults: FaultInjector,
}

impl CompiledRule {
    /// Compiles a rule of `route` for requests to `port` of `service`.
    pub(super) fn new(
        id: RuleId,
        route: Option<&Arc<route::Route>>,
        service: &ServiceName,
        port: u16,
        compiler: &mut RouteCompiler,
    ) -> Self {
        let spec = spec_of(route, &id);
        let place = format!("rules[{}].filters", id.index);
        let mirrors = |mirrors: &[RequestMirror]| {
            mirrors
                .iter()
                .map(|mirror| (RouteBackend::new(&mirror.backend_ref, port), mirror.percent))
                .collect()
        };
        let mut cumulative_weight = 0_u32;
        let mut weighted: Vec<WeightedBackend> = Vec::with_capacity(spec.backend_refs.len().max(1));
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
        let server = spec.filters.external_auth.as_ref().map(|auth| &auth.backend_ref);
        Self {
            auth_server: server.map(|server| RouteBackend {
                service: server.name.clone(),
                port: server.port.get(),
                cluster: None,
            }),
            weighted,
            mirrors: mirrors(&spec.filters.mirrors),
            edits: MessageEdits::new(&spec.filters, compiler.at(place.clone())),
            faults: FaultInjector::new(spec.filters.fault.as_ref(), &place, compiler),
            route: route.cloned(),
            id,
        }
    }

    /// The rule's ID.
    pub fn id(&self) -> &RuleId {
        &self.id
    }

    /// The rule's specification, including timeouts, retries and limits.
    pub fn spec(&self) -> &route::RouteRule {
        spec_of(self.route.as_ref(), &self.id)
    }

    /// Selects a backend for a connection by weight. `None` for a redirect. `random` is in `[0,
    /// 1)`; see [`golden_ratio_sequence`].
    pub fn pick(&self, random: f64) -> Option<&RouteBackend> {
        self.pick_index(random).and_then(|at| self.backend(at))
    }

    /// Selects the index of a backend by weight.
    pub(super) fn pick_index(&self, random: f64) -> Option<usize> {
        let last = self.weighted.len().checked_sub(1)?;
        let total = self.weighted.get(last).map_or(0, |share| share.cumulative_weight);
        let pick_index = random.clamp(0.0, 1.0) * f64::from(total);
        Some(
            self.weighted
                .partition_point(|share| f64::from(share.cumulative_weight) <= pick_index)
                .min(last),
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

    /// The backend for external authorization.
    pub fn auth_server(&self) -> Option<&RouteBackend> {
        self.auth_server.as_ref()
    }

    /// All backends, including mirrors and the authorization server.
    pub fn destinations(&self) -> impl Iterator<Item = &RouteBackend> {
        let mirrors =
            self.mirrors.iter().chain(self.weighted.iter().flat_map(|share| &share.mirrors));
        self.backends().chain(mirrors.map(|(backend, _)| backend)).chain(&self.auth_server)
    }

    /// Selects the mirrors for a request to the backend at index `at`. `random` returns values in
    /// `[0, 1)`.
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

fn spec_of<'a>(route: Option<&'a Arc<route::Route>>, id: &RuleId) -> &'a route::RouteRule {
    static DEFAULT: LazyLock<route::RouteRule> = LazyLock::new(Default::default);
    route.and_then(|route| route.rules.get(id.index)).unwrap_or_else(|| &DEFAULT)
}

/// Element `count` of a low-discrepancy sequence in `[0, 1)`: multiples of the golden ratio.
///
/// With a per-rule counter that starts at a random value, this splits traffic far more accurately
/// than random numbers. Only a few requests in ten thousand deviate from the weights.
pub fn golden_ratio_sequence(count: u64) -> f64 {
    let bits = count.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (bits >> 11) as f64 / (1_u64 << 53) as f64
}
