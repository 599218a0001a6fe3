//! `ReferenceGrant` objects (GEP-709): which routes may use the backends of another namespace.

use crate::api_client::{watch_backoff, watch_config};
use crate::config::GrantPolicy;
use crate::kinds::{GATEWAY_API, SourceKind};
use crate::list_tracker::{ListTracker, WatchResult};
use crate::object_key::ObjectKey;
use futures_util::stream::{BoxStream, StreamExt, pending};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::watcher::Error;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};
use serde::Deserialize;
use std::collections::BTreeMap;

/// A backend as a grant identifies it.
pub(crate) struct GrantTarget<'a> {
    pub(crate) group: &'a str,
    pub(crate) kind: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
}

#[derive(Default, Deserialize)]
struct GrantSpec {
    from: Vec<GrantEntry>,
    to: Vec<GrantEntry>,
}

#[derive(Deserialize)]
struct GrantEntry {
    group: String,
    kind: String,
    /// Only in `from`.
    namespace: Option<String>,
    /// Only in `to`. Without it, all objects of the kind are meant.
    name: Option<String>,
}

/// The grants of the Kubernetes cluster.
#[derive(Default)]
pub(crate) struct ReferenceGrants {
    policy: GrantPolicy,
    /// The `spec` of each grant.
    specs: BTreeMap<ObjectKey, GrantSpec>,
    list: ListTracker,
}

impl ReferenceGrants {
    pub(crate) fn new(policy: GrantPolicy) -> Self {
        Self { policy, ..Self::default() }
    }

    /// The events for [`update`](Self::update); none if grants are ignored.
    pub(crate) fn watch(&self, client: Client) -> BoxStream<'static, WatchResult<DynamicObject>> {
        if self.policy == GrantPolicy::Ignore {
            return pending().boxed();
        }
        // Older releases of the Gateway API do not serve v1.
        let kind = GroupVersionKind::gvk(GATEWAY_API, "v1beta1", "ReferenceGrant");
        let api = Api::all_with(client, &ApiResource::from_gvk(&kind));
        watcher(api, watch_config()).backoff(watch_backoff()).boxed()
    }

    pub(crate) fn update(&mut self, event: WatchResult<DynamicObject>) {
        match event {
            Ok(event) => self.list.update(&mut self.specs, event, |grant| {
                GrantSpec::deserialize(&grant.data["spec"])
                    .inspect_err(|error| {
                        tracing::debug!(
                    object = grant.metadata.name, %error,
                    "ignoring a ReferenceGrant");
                    })
                    .unwrap_or_default()
            }),
            // Without the CRD there are no grants.
            Err(Error::InitialListFailed(kube::Error::Api(status))) if status.code == 404 => {
                self.specs.clear();
                self.list.is_complete = true;
            }
            Err(error) => tracing::warn!(%error, "cannot watch ReferenceGrants, retrying"),
        }
    }

    pub(crate) fn is_listed(&self) -> bool {
        self.list.is_complete
    }

    /// Whether objects of this kind in `namespace` may use `to`; `None` until grants are listed.
    pub(crate) fn allow(
        &self,
        route: &SourceKind,
        namespace: &str,
        to: &GrantTarget<'_>,
    ) -> Option<bool> {
        if self.policy == GrantPolicy::Ignore || to.namespace == namespace {
            return Some(true);
        }
        let is_route = |entry: &GrantEntry| {
            let is_kind = entry.group == route.group && entry.kind == route.kind;
            is_kind && entry.namespace.as_deref() == Some(namespace)
        };
        let is_backend = |entry: &GrantEntry| {
            let is_kind = entry.group == to.group && entry.kind == to.kind;
            is_kind && entry.name.as_ref().is_none_or(|name| name == to.name)
        };
        let allows =
            |spec: &GrantSpec| spec.from.iter().any(is_route) && spec.to.iter().any(is_backend);
        let from_namespace = self.specs.range(ObjectKey::new(to.namespace, "")..);
        let mut grants = from_namespace.take_while(|(key, _)| *key.namespace == *to.namespace);
        self.list.is_complete.then(|| grants.any(|(_, spec)| allows(spec)))
    }
}
