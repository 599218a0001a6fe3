//! Syncs Kubernetes Services and their ports to the registry.

use super::translate::{DocumentId, ObjectRejection};
use super::{KubeObjectId, ResourceReconciler, SOURCES, TrackedObject};
use crate::clusterset::ExportConflicts;
use crate::kinds::{SERVICE, SourceForm};
use crate::object_key::ObjectKey;
use crate::pods::{DeclaredServices, DeclaredSnapshot};
use kube::core::DynamicObject;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use tokio::time::Instant;

/// What routes with a `sectionName` depend on.
fn port_names(services: &DeclaredServices) -> impl Iterator<Item = impl PartialEq> {
    services.iter().map(|(key, service)| (key, &service.port_names))
}

fn with_plain_endpoints(services: &DeclaredServices) -> BTreeSet<&ObjectKey> {
    services.iter().filter(|(_, service)| service.has_plain_endpoints).map(|(key, _)| key).collect()
}

impl ResourceReconciler {
    /// Updates the Services. One that left the mesh stays registered until it is deleted, because
    /// its pods may come back.
    pub(super) fn set_services(&mut self, services: DeclaredSnapshot) {
        let Some(services) = services else { return };
        let Some(source) = SOURCES.iter().position(|source| source.form == SERVICE.form) else {
            return;
        };
        let before = self.objects.len();
        self.objects.retain(|(kind, key), _| *kind != source || services.contains_key(key));
        self.is_changed |= self.objects.len() != before || self.complete.insert(source);
        for (key, service) in services.iter() {
            let id = (source, key.clone());
            let mut spec = json!({ "ports": service.ports });
            if service.failover {
                spec["failover"] = true.into();
            }
            let known = self.objects.get(&id).map(|stored| &stored.object.data["spec"]);
            let is_wanted =
                known.is_some() || service.failover || service.unavailable_reason.is_none();
            if is_wanted && !service.ports.is_empty() && known != Some(&spec) {
                let object =
                    DynamicObject::new(&key.name, &SERVICE.resource()).within(&key.namespace);
                self.objects.insert(id, TrackedObject::new(object.data(json!({ "spec": spec }))));
                self.is_changed = true;
            }
        }
        let known = self.services.as_deref().map(port_names);
        self.is_changed |= known.is_none_or(|known| known.ne(port_names(&services)));
        let before = self.services.replace(services.clone()).unwrap_or_default();
        let before = with_plain_endpoints(&before);
        let now = with_plain_endpoints(&services);
        let changed: BTreeSet<_> =
            before.symmetric_difference(&now).map(|key| &key.namespace).collect();
        for ((source, key), stored) in &mut self.objects {
            if SOURCES[*source].kind == "AccessPolicy" && changed.contains(&key.namespace) {
                stored.due = Instant::now();
                self.is_changed = true;
            }
        }
    }

    /// Which calls escape the access policy with this `spec`.
    pub(super) fn unenforced_reason(&self, spec: &Map<String, Value>) -> Option<String> {
        if spec.get("mode").is_some_and(|mode| mode == "dry-run") {
            return None;
        }
        let target = ObjectKey::from_service_name(spec.get("service")?.as_str()?)?;
        let mut services = ObjectKey::in_namespace(self.services.as_ref()?, &target.namespace);
        let found = services.find(|(key, service)| {
            service.has_plain_endpoints && (&*target.name == "*" || key.name == target.name)
        });
        let (key, service) = found?;
        let effect = match service.is_meshed {
            true => "calls that reach them are not checked",
            false => "it is not in the mesh, and direct calls to it are not checked",
        };
        let name = &key.name;
        Some(format!("Service {name} has endpoints without a sidecar, so {effect}: add sidecars"))
    }

    /// Whether a document belongs to an existing Service, in the mesh or not.
    pub(super) fn is_known_service(&self, id: &DocumentId) -> bool {
        if id.kind != SERVICE.kind {
            return false;
        }
        let key = ObjectKey::from_service_name(&id.name);
        let services = self.services.as_ref();
        services.zip(key).is_some_and(|(services, key)| services.contains_key(&key))
    }

    /// Why other clusters cannot reach an exported Service.
    pub(super) fn unavailable_reason(&self, key: &ObjectKey) -> Option<String> {
        let services = self.services.as_ref()?;
        match services.get(key) {
            Some(service) => service.unavailable_reason.map(|reason| reason.message().to_owned()),
            None => {
                Some(format!("there is no Service {} in namespace {}", key.name, key.namespace))
            }
        }
    }

    /// Rejects the export of an ExternalName Service.
    pub(super) fn check_exportable(&self, id: &KubeObjectId) -> Result<(), ObjectRejection> {
        let service = self.services.as_ref().and_then(|services| services.get(&id.1));
        if SOURCES[id.0].form == SourceForm::ServiceExport
            && service.is_some_and(|service| service.is_external)
        {
            let message =
                "a Service of type ExternalName cannot be exported: it has no pods".to_owned();
            return Err(ObjectRejection::new("invalid-service-type", message));
        }
        Ok(())
    }

    /// Updates the export conflicts and schedules status updates for the affected exports.
    pub(super) fn set_conflicts(&mut self, conflicts: ExportConflicts) {
        let before = std::mem::replace(&mut self.conflicts, conflicts);
        for (id, stored) in &mut self.objects {
            let service = id.1.service_name();
            if SOURCES[id.0].form == SourceForm::ServiceExport
                && before.get(&service) != self.conflicts.get(&service)
            {
                stored.due = Instant::now();
            }
        }
    }
}
