//! `ReferenceGrant` objects (GEP-709): which routes may use the backends of another namespace.

use super::sources::{GATEWAY_API, SourceKind};
use crate::pods::ObjectKey;
use futures_util::stream::{BoxStream, StreamExt, pending};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::watcher::{Config, Error, Event};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Whether a backend outside its route's namespace needs a grant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum GrantPolicy {
    /// No grant is needed, as the Gateway API specifies for meshes (GEP-1294).
    #[default]
    Ignore,
    /// A grant in the namespace of the backend must allow the route.
    Require,
}

/// A backend as a grant identifies it.
pub(super) struct GrantTarget<'a> {
    pub(super) group: &'a str,
    pub(super) kind: &'a str,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
}

/// The `spec` of each grant, by namespace and name.
type GrantSpecs = BTreeMap<Arc<str>, BTreeMap<Arc<str>, Value>>;
type GrantEvent = Result<Event<DynamicObject>, Error>;

/// The grants of the Kubernetes cluster.
#[derive(Default)]
pub(super) struct ReferenceGrants {
    policy: GrantPolicy,
    /// `None` until the first list is complete.
    current: Option<GrantSpecs>,
    /// A list in progress. It replaces `current` as a whole, so no grant is missing meanwhile.
    listing: GrantSpecs,
}

impl ReferenceGrants {
    pub(super) fn new(policy: GrantPolicy) -> Self {
        Self { policy, ..Self::default() }
    }

    /// The events for [`update`](Self::update); none if grants are ignored.
    pub(super) fn watch(&self, client: Client) -> BoxStream<'static, GrantEvent> {
        if self.policy == GrantPolicy::Ignore {
            return pending().boxed();
        }
        // Older releases of the Gateway API do not serve v1.
        let kind = GroupVersionKind::gvk(GATEWAY_API, "v1beta1", "ReferenceGrant");
        let api = Api::all_with(client, &ApiResource::from_gvk(&kind));
        watcher(api, Config::default()).default_backoff().boxed()
    }

    pub(super) fn update(&mut self, event: GrantEvent) {
        match event {
            Ok(Event::Init) => self.listing.clear(),
            Ok(Event::InitApply(grant)) => insert(&mut self.listing, &grant),
            Ok(Event::InitDone) => self.current = Some(std::mem::take(&mut self.listing)),
            Ok(Event::Apply(grant)) => insert(self.current.get_or_insert_default(), &grant),
            Ok(Event::Delete(grant)) => remove(self.current.get_or_insert_default(), &grant),
            // Without the CRD there are no grants.
            Err(Error::InitialListFailed(kube::Error::Api(status))) if status.code == 404 => {
                self.current = Some(GrantSpecs::new());
            }
            Err(error) => tracing::warn!(%error, "cannot watch ReferenceGrants, retrying"),
        }
    }

    /// Whether routes of this kind in `namespace` may use `to`; `None` until grants are listed.
    pub(super) fn allow(
        &self,
        route: &SourceKind,
        namespace: &str,
        to: &GrantTarget<'_>,
    ) -> Option<bool> {
        if self.policy == GrantPolicy::Ignore || to.namespace == namespace {
            return Some(true);
        }
        let is_route = |entry: &Value| {
            let is_kind = entry["group"] == route.group && entry["kind"] == route.kind;
            is_kind && entry["namespace"] == namespace
        };
        let is_backend = |entry: &Value| {
            let is_kind = entry["group"] == to.group && entry["kind"] == to.kind;
            is_kind && entry.get("name").is_none_or(|name| name == to.name)
        };
        let allows = |spec: &Value| {
            let entries = |field: &str| spec[field].as_array().into_iter().flatten();
            entries("from").any(is_route) && entries("to").any(is_backend)
        };
        let grants = self.current.as_ref()?.get(to.namespace);
        Some(grants.is_some_and(|grants| grants.values().any(allows)))
    }
}

fn insert(specs: &mut GrantSpecs, grant: &DynamicObject) {
    let ObjectKey { namespace, name } = ObjectKey::of(&grant.metadata);
    specs.entry(namespace).or_default().insert(name, grant.data["spec"].clone());
}

fn remove(specs: &mut GrantSpecs, grant: &DynamicObject) {
    let ObjectKey { namespace, name } = ObjectKey::of(&grant.metadata);
    let Some(grants) = specs.get_mut(&namespace) else { return };
    grants.remove(&name);
    if grants.is_empty() {
        specs.remove(&namespace);
    }
}
