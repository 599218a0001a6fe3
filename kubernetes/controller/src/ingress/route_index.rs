//! Keeps the routes of Gateways attached and translated. A plan visits only the changed routes,
//! unless something has changed that all of them depend on.

use super::assignment::{IngressAssignment, RouteChange, UseCounts};
use super::backends::{BackendIndex, BackendKey};
use super::cache::{IngressObjects, RouteId};
use super::condition_reason::ConditionReason;
use super::gateways::PlannedGateways;
use super::listeners::{UnmetReason, condition};
use super::objects::{CONTROLLER_NAME, ROUTE_KINDS, RouteObject};
use super::routes::{RouteInput, RouteTranslation};
use crate::object_key::ObjectKey;
use crate::resources::conditions::route_status;
use crate::resources::object_status::ObjectStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of status updates in a plan. Writing them causes the next plan.
const MAX_PATCHES: usize = 256;

struct KnownRoute {
    translation: RouteTranslation,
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
    known: BTreeMap<RouteId, KnownRoute>,
    /// The routes whose status may be outdated.
    unreported: BTreeSet<RouteId>,
    /// The backends of all routes, as they were resolved.
    ports: UseCounts<(BackendKey, Result<u16, String>)>,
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
            self.apply(RouteChange::Removed, &old.translation);
        }
        if let Some(translation) = input.and_then(RouteInput::translate) {
            self.apply(RouteChange::Added, &translation);
            self.known.insert(id.clone(), KnownRoute { translation, verdicts });
            self.unreported.insert(id.clone());
        }
    }

    fn apply(&mut self, change: RouteChange, route: &RouteTranslation) {
        route.backends.iter().for_each(|backend| change.count(&mut self.ports, backend));
        for ((name, listeners), entry) in route.attachments.iter().zip(&route.entries) {
            let ingress = self.ingresses.entry(name.clone()).or_default();
            ingress.change_route(change, route, listeners, entry);
        }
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
    /// `None` if `route` has it already.
    fn new_status(&self, route: &RouteObject, now: &str) -> Option<ObjectStatus> {
        let RouteTranslation { error, resolved_refs, .. } = &self.translation;
        let invalid =
            error.as_ref().map(|why| (ConditionReason::UnsupportedValue, format!("{why:.2000}")));
        let wanted = self.verdicts.iter().filter_map(|(index, verdict)| {
            let accepted = condition("Accepted", verdict.as_ref().or(invalid.as_ref()));
            Some((&route.parents.get(*index)?.1, vec![accepted, resolved_refs.clone()]))
        });
        route_status(CONTROLLER_NAME, &route.status, wanted, route.metadata.generation, now)
    }
}
