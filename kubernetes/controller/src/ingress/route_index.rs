//! Keeps the routes of Gateways attached and translated. A plan visits only the changed routes,
//! unless something has changed that all of them depend on.

use super::assignment::{IngressAssignment, RouteChange, UseCounts};
use super::backends::{BackendIndex, BackendKey, BackendPort};
use super::cache::{IngressObjects, RouteId};
use super::condition_reason::{ConditionReason, UnmetReason, condition};
use super::gateways::PlannedGateways;
use super::objects::{CONTROLLER_NAME, ROUTE_KINDS, RouteObject};
use super::routes::{RouteInput, RouteTranslation};
use crate::object_key::ObjectKey;
use crate::quota::{QuotaDemand, SharedLimit};
use crate::rejections::RejectedObject;
use crate::resources::conditions::route_status;
use crate::resources::object_status::ObjectStatus;
use causeway_model::ingress::{MAX_TOTAL_BYTES, entry_size};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of status updates in a plan. Writing them causes the next plan.
const MAX_PATCHES: usize = 256;

/// The rest is for listeners and backends.
const ROUTES: SharedLimit<'_> =
    SharedLimit { total: MAX_TOTAL_BYTES / 16 * 15, unit: "bytes for the routes of Gateways" };

struct KnownRoute {
    translation: RouteTranslation,
    /// The size of its entries.
    bytes: usize,
    /// Whether the ingresses have them. If not, `excess` says why, or it is new.
    is_applied: bool,
    excess: Option<String>,
    /// The index of each parent that is ours, and why it does not accept the route.
    verdicts: Vec<(usize, Option<UnmetReason>)>,
}

/// What all routes depend on, apart from their backends.
#[derive(PartialEq)]
struct SharedInputs {
    version: u64,
    /// With their specs.
    gateways: Vec<(ObjectKey, Arc<str>)>,
}

#[derive(Default)]
pub(super) struct RouteIndex {
    /// By `ACCOUNT.NAMESPACE`.
    pub(super) ingresses: BTreeMap<Arc<str>, IngressAssignment>,
    /// The size of the routes in them.
    pub(super) route_bytes: usize,
    known: BTreeMap<RouteId, KnownRoute>,
    /// The routes whose status may be outdated.
    unreported: BTreeSet<RouteId>,
    /// The backends of all routes, as they were resolved.
    ports: UseCounts<(BackendKey, Result<BackendPort, String>)>,
    inputs: Option<SharedInputs>,
}

impl RouteIndex {
    /// Follows the `changed` routes, and any change of what they depend on.
    pub(super) fn update(
        &mut self,
        objects: &IngressObjects,
        backends: &BackendIndex<'_>,
        gateways: &PlannedGateways<'_>,
        mut changed: BTreeSet<RouteId>,
    ) {
        self.unreported.extend(changed.iter().cloned());
        let specs =
            gateways.iter().map(|(&key, gateway)| (key.clone(), gateway.object.source.clone()));
        let inputs =
            Some(SharedInputs { version: objects.shared_version, gateways: specs.collect() });
        if inputs != self.inputs
            || self.ports.keys().any(|(key, port)| backends.mesh_port(key) != *port)
        {
            self.inputs = inputs;
            changed.extend(self.known.keys().cloned());
            for (kind, routes) in objects.routes.iter().enumerate() {
                changed.extend(routes.keys().map(|key| (kind, key.clone())));
            }
        }
        let has_changes = !changed.is_empty();
        for id in changed {
            let input = objects.route(&id).map(|route| RouteInput {
                objects,
                backends,
                kind: &ROUTE_KINDS[id.0],
                key: &id.1,
                route,
                attachments: Default::default(),
            });
            self.update_route(&id, input, gateways);
        }
        if has_changes {
            self.apply_within_quotas(objects);
        }
        let names: BTreeSet<_> = gateways.values().map(|gateway| &gateway.ingress).collect();
        self.ingresses.retain(|name, _| names.contains(name));
    }

    /// `input` is `None` for a deleted route.
    fn update_route(
        &mut self,
        id: &RouteId,
        mut input: Option<RouteInput<'_>>,
        gateways: &PlannedGateways<'_>,
    ) {
        let mut verdicts = Vec::new();
        if let Some(input) = &mut input {
            for (index, (parent, _)) in input.route.parents.iter().enumerate() {
                if let Some(gateway) = gateways.get(&parent.key(&id.1.namespace)) {
                    verdicts.push((index, gateway.attach(parent, input).err()));
                }
            }
        }
        if let Some((old, input)) = self.known.get(id).zip(input.as_ref())
            && old.verdicts == verdicts
            && input.is_unchanged(&old.translation)
        {
            return;
        }
        if let Some(old) = self.known.remove(id) {
            self.count_backends(RouteChange::Removed, &old.translation);
            if old.is_applied {
                old.apply(RouteChange::Removed, &mut self.ingresses);
            }
        }
        if let Some(translation) = input.and_then(RouteInput::translate) {
            self.count_backends(RouteChange::Added, &translation);
            let entries = translation.entries.iter();
            let bytes = entries.map(|entry| entry_size(&translation.key, Some(entry))).sum();
            let route =
                KnownRoute { translation, bytes, is_applied: false, excess: None, verdicts };
            self.known.insert(id.clone(), route);
            self.unreported.insert(id.clone());
        }
    }

    fn count_backends(&mut self, change: RouteChange, route: &RouteTranslation) {
        route.backends.iter().for_each(|backend| change.count(&mut self.ports, backend));
    }

    /// Gives the ingresses the routes that fit their namespace's quota, the oldest first.
    fn apply_within_quotas(&mut self, objects: &IngressObjects) {
        let mut excess = BTreeMap::new();
        if !ROUTES.is_far(self.known.values().map(|route| route.bytes).sum()) {
            let mut demands = Vec::new();
            for (key, route) in &self.known {
                demands.push(QuotaDemand { key, namespace: &key.1.namespace, cost: route.bytes });
            }
            let created = |id| Some(objects.route(id)?.metadata.creation_timestamp.as_ref()?.0);
            demands.sort_by_cached_key(|demand| created(demand.key));
            let found = objects.quotas.excess(ROUTES, demands).into_iter();
            excess.extend(found.map(|(id, message)| (id.clone(), message)));
        }
        self.route_bytes = 0;
        for (id, route) in &mut self.known {
            route.excess = excess.remove(id);
            let fits = route.excess.is_none();
            self.route_bytes += if fits { route.bytes } else { 0 };
            if std::mem::replace(&mut route.is_applied, fits) != fits {
                let change = if fits { RouteChange::Added } else { RouteChange::Removed };
                route.apply(change, &mut self.ingresses);
                self.unreported.insert(id.clone());
            }
        }
    }

    /// The attached routes that are invalid or exceed their quota.
    pub(super) fn rejected(&self) -> impl Iterator<Item = RejectedObject> {
        self.known.iter().filter_map(|((kind, key), route)| {
            if route.translation.attachments.is_empty() {
                return None;
            }
            let message = route.rejection()?;
            Some(RejectedObject { kind: ROUTE_KINDS[*kind].kind, key: key.clone(), message })
        })
    }

    /// The first routes whose status differs from the one that is returned with them.
    pub(super) fn outdated(
        &mut self,
        objects: &IngressObjects,
        now: &str,
    ) -> Vec<(RouteId, ObjectStatus)> {
        let mut outdated = Vec::new();
        let mut current = Vec::new();
        for id in &self.unreported {
            let both = self.known.get(id).zip(objects.route(id));
            match both.and_then(|(known, route)| known.new_status(route, now)) {
                Some(status) => outdated.push((id.clone(), status)),
                None => current.push(id.clone()),
            }
            if outdated.len() == MAX_PATCHES {
                break;
            }
        }
        current.iter().for_each(|id| _ = self.unreported.remove(id));
        outdated
    }
}

impl KnownRoute {
    fn apply(&self, change: RouteChange, ingresses: &mut BTreeMap<Arc<str>, IngressAssignment>) {
        let route = &self.translation;
        for ((name, listeners), entry) in route.attachments.iter().zip(&route.entries) {
            let ingress = ingresses.entry(name.clone()).or_default();
            ingress.change_route(change, route, listeners, entry);
        }
    }

    fn rejection(&self) -> Option<String> {
        let why = self.excess.as_ref().or(self.translation.error.as_ref())?;
        Some(format!("{why:.2000}"))
    }

    /// `None` if `route` has it already.
    fn new_status(&self, route: &RouteObject, now: &str) -> Option<ObjectStatus> {
        let resolved_refs = &self.translation.resolved_refs;
        let invalid = self.rejection().map(|why| (ConditionReason::UnsupportedValue, why));
        let wanted = self.verdicts.iter().filter_map(|(index, verdict)| {
            let accepted = condition("Accepted", verdict.as_ref().or(invalid.as_ref()));
            Some((&route.parents.get(*index)?.1, vec![accepted, resolved_refs.clone()]))
        });
        route_status(CONTROLLER_NAME, &route.status, wanted, route.metadata.generation, now)
    }
}
