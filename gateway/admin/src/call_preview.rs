//! Says which observed calls a change of documents would deny or leave without a destination.
//!
//! The statistics have each pair of a caller and a service, but not its ports or requests. Where
//! the result depends on those, the preview says that it cannot know.

mod access;
mod egress;
mod routes;

use crate::change_scope::ChangeScope;
use crate::scope::NamespaceScope;
use crate::traffic::{ClusterDirectory, caller_name, other_cluster, series_gaps};
use access::AccessComparison;
use causeway_api::text::pluralize;
use causeway_api::{ApiWarning, AppliedDocument, CallPreviewInfo};
use causeway_catalog::Catalog;
use causeway_gateway_state::GatewayState;
use causeway_model::{ClusterId, ServiceName, SpiffeId};
use causeway_stats::{EdgeKey, MAX_WINDOW};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of warnings for one document.
const MAX_WARNINGS: usize = 100;
const UNMESHED_CALLERS: &str = "callers without a sidecar are not in the statistics: `mode: \
    dry-run` and `causeway policy report` find those that a policy would deny";

/// The catalogs before and after a change.
type Catalogs<'a> = (&'a Catalog, &'a Catalog);

/// What a change does to the calls of one caller to one service. Each has an explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
enum CallEffect {
    Denied(String),
    NoDestination(String),
    Unknown(String),
}

/// The calls of one caller to one service.
#[derive(Debug, Default)]
struct ObservedCalls {
    requests: u64,
    connections: u64,
    /// The clusters that have served them.
    clusters: BTreeSet<ClusterId>,
}

#[derive(Default)]
struct DocumentWarnings {
    listed: Vec<ApiWarning>,
    omitted: usize,
}

/// The warnings about calls, by document.
#[derive(Default)]
pub(crate) struct CallPreview {
    /// `None` if no change can affect calls.
    pub(crate) info: Option<CallPreviewInfo>,
    warnings: BTreeMap<(String, String), DocumentWarnings>,
}

impl CallPreview {
    pub(crate) fn skipped(cause: &str) -> Self {
        let gaps = vec![format!("no calls were examined, because {cause}")];
        Self { info: Some(CallPreviewInfo { gaps, ..Default::default() }), ..Self::default() }
    }

    /// Adds a warning about `name` to the document with this kind and name.
    pub(crate) fn warn(&mut self, document: (&str, &str), reason: &str, name: &str, text: String) {
        let all = self.warnings.entry((document.0.to_owned(), document.1.to_owned())).or_default();
        if all.listed.len() >= MAX_WARNINGS {
            all.omitted += 1;
        } else {
            all.listed.push(warning(reason, name, text));
        }
    }

    pub(crate) fn take_warnings(&mut self, kind: &str, name: &str) -> Vec<ApiWarning> {
        let mut all = self.warnings.remove(&(kind.to_owned(), name.to_owned())).unwrap_or_default();
        if all.omitted > 0 {
            let text = format!("{} may be affected too", pluralize(all.omitted, "further caller"));
            all.listed.push(warning("effect-unknown", "", text));
        }
        all.listed
    }

    /// `calls` says how many go where, as in `3 requests to pay.shop`.
    fn add(&mut self, document: &AppliedDocument, caller: &str, calls: &str, effect: CallEffect) {
        let (reason, outcome, why) = match effect {
            CallEffect::Denied(why) => ("calls-denied", "would be denied", why),
            CallEffect::NoDestination(why) => {
                ("calls-without-destination", "would have no destination", why)
            }
            CallEffect::Unknown(why) => ("effect-unknown", "may fail", why),
        };
        let text = format!("{caller} ({calls}) {outcome}: {why}");
        self.warn((&document.kind, &document.name), reason, caller, text);
    }
}

fn warning(reason: &str, name: &str, message: String) -> ApiWarning {
    let path = "spec".to_owned();
    ApiWarning { reason: reason.to_owned(), path, name: name.to_owned(), closest: None, message }
}

/// The changed documents, and the catalogs around them.
struct ChangeSet<'a> {
    state: &'a GatewayState,
    catalogs: Catalogs<'a>,
    own: ClusterId,
    changes: Vec<(&'a AppliedDocument, ChangeScope)>,
    /// For a service, another one on the same workloads whose access policies change.
    shared: BTreeMap<ServiceName, ServiceName>,
}

/// Compares `changes` with the calls of the last hour that `visible` may see. Blocks.
pub(crate) fn build(
    state: &GatewayState,
    visible: &NamespaceScope,
    catalogs: Catalogs<'_>,
    changes: &[AppliedDocument],
) -> CallPreview {
    let mut preview = CallPreview::default();
    let set = ChangeSet::new(state, catalogs, changes);
    if set.changes.is_empty() {
        return preview;
    }
    let (seconds, observed) = set.observe(visible);
    let clusters = ClusterDirectory::new(&state.replica);
    let mut callers = egress::examine(&set, visible, &mut preview);
    for (service, by_caller) in &observed {
        let access = AccessComparison::new(state.replica.node.cluster(), catalogs, service);
        for ((identity, cluster), calls) in by_caller {
            callers += 1;
            if let Some((document, effect)) = set.effect(&access, (identity, *cluster), calls) {
                let caller = format!("{} in {}", caller_name(identity), clusters.name(*cluster));
                let count = pluralize(calls.requests.saturating_add(calls.connections), "call");
                preview.add(document, &caller, &format!("{count} to {service}"), effect);
            }
        }
    }
    let mut gaps = series_gaps(&state.telemetry, MAX_WINDOW);
    if set.find(|scope| matches!(scope, ChangeScope::Access(_))).is_some() {
        gaps.push(UNMESHED_CALLERS.to_owned());
    }
    preview.info = Some(CallPreviewInfo { seconds, callers, gaps });
    preview
}

type CallsByService = BTreeMap<ServiceName, BTreeMap<(SpiffeId, ClusterId), ObservedCalls>>;

impl<'a> ChangeSet<'a> {
    fn new(state: &'a GatewayState, catalogs: Catalogs<'a>, all: &'a [AppliedDocument]) -> Self {
        let scoped = all
            .iter()
            .map(|one| (one, ChangeScope::of(&one.kind, &one.name, [&one.before, &one.after])));
        let changes: Vec<_> =
            scoped.filter(|(_, scope)| !matches!(scope, ChangeScope::None)).collect();
        let shared = access::shared_services(state, changes.iter().map(|(_, scope)| scope));
        Self { state, catalogs, own: state.replica.node.cluster().id, changes, shared }
    }

    fn find(&self, matches: impl Fn(&ChangeScope) -> bool) -> Option<&'a AppliedDocument> {
        self.changes.iter().find(|(_, scope)| matches(scope)).map(|(document, _)| *document)
    }

    /// The seconds that the statistics cover, and the calls in them that the changes concern.
    fn observe(&self, visible: &NamespaceScope) -> (u32, CallsByService) {
        let telemetry = &self.state.telemetry;
        let span = telemetry.store().span(MAX_WINDOW, telemetry.now());
        let links = self.catalogs.0.links();
        let links = links.filter(|link| self.find(|s| s.covers_link(&link.peer.name)).is_some());
        let linked: BTreeSet<ClusterId> = links.map(|link| link.peer.id).collect();
        // edges are ordered by service
        let mut last: Option<(ServiceName, bool)> = None;
        let sums = telemetry.edges_in(&span, |key: &EdgeKey| {
            let service = &key.service;
            last.take_if(|(known, _)| known != service);
            let (_, is_covered) = last.get_or_insert_with(|| {
                let is_named = self.find(|scope| scope.covers(service)).is_some();
                (service.clone(), is_named || self.shared.contains_key(service))
            });
            let crosses = other_cluster(key, self.own).is_some_and(|other| linked.contains(&other));
            (*is_covered || crosses)
                && (visible.contains_service(service) || visible.contains_identity(&key.caller))
        });
        let mut observed = CallsByService::new();
        for (key, _, counts) in sums.edges {
            let by_caller = observed.entry(key.service).or_default();
            let calls = by_caller.entry((key.caller, key.caller_cluster)).or_default();
            calls.requests = calls.requests.saturating_add(counts.requests);
            calls.connections = calls.connections.saturating_add(counts.connections);
            calls.clusters.extend(key.cluster);
        }
        (sums.seconds, observed)
    }

    /// The first certain effect on `calls`, or else the first possible one, and its cause.
    fn effect(
        &self,
        access: &AccessComparison<'_>,
        (caller, cluster): (&SpiffeId, ClusterId),
        calls: &ObservedCalls,
    ) -> Option<(&'a AppliedDocument, CallEffect)> {
        let service = access.service();
        let mut effects = Vec::new();
        if cluster == self.own {
            effects.extend(routes::effect(self, service, caller, calls));
        }
        for other in calls.clusters.iter().chain([&cluster]).filter(|other| **other != self.own) {
            effects.extend(self.link_effect(service, *other, cluster));
        }
        if calls.clusters.contains(&self.own) {
            effects.extend(access.effect(self, caller, calls));
            effects.extend(access::shared_effect(self, service, caller, calls));
        }
        effects.into_iter().min_by_key(|(_, effect)| matches!(effect, CallEffect::Unknown(_)))
    }

    /// For calls to `service` that a caller in `from` makes over the link with `other`.
    fn link_effect(
        &self,
        service: &ServiceName,
        other: ClusterId,
        from: ClusterId,
    ) -> Option<(&'a AppliedDocument, CallEffect)> {
        let before = self.catalogs.0.link_by_id(other).filter(|link| !link.paused)?;
        let name = &before.peer.name;
        let document = self.find(|scope| scope.covers_link(name))?;
        let after = self.catalogs.1.link_by_id(other).filter(|link| !link.paused);
        let Some(after) = after else {
            let services = &self.state.services;
            let offers = services.view(service, services.operator_requester()).view.offers;
            let mut others = offers.iter().filter(|offer| offer.cluster.id != other);
            let why = format!("the link with {name} would be paused or removed");
            return Some(match from == self.own && others.any(|offer| offer.healthy > 0) {
                true => {
                    (document, CallEffect::Unknown(format!("{why}, and others must take over")))
                }
                false => (document, CallEffect::NoDestination(why)),
            });
        };
        let why = format!("other namespaces would merge with those of {name}");
        let merges_otherwise =
            from == self.own && before.merge_namespaces != after.merge_namespaces;
        merges_otherwise.then_some((document, CallEffect::Unknown(why)))
    }
}
