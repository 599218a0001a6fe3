//! Reports the outcome of an object to Kubernetes.

use super::conditions::{ObjectOutcome, status};
use super::{KubeObjectId, ResourceReconciler, TrackedObject};
use crate::kinds::{SOURCES, SourceForm};
use crate::reconcile::ReconcileError;
use k8s_openapi::jiff::{Timestamp, Unit};
use kube::api::{Patch, PatchParams};
use kube::core::DynamicObject;
use kube::{Api, Resource, ResourceExt};
use serde_json::json;

impl ResourceReconciler {
    /// Writes the outcome to the object's status and records events for problems. Returns false if
    /// the object has changed in the meantime.
    pub(super) async fn update_status(
        &self,
        id: &KubeObjectId,
        outcome: &ObjectOutcome,
    ) -> Result<bool, ReconcileError> {
        let Some(TrackedObject { object, .. }) = self.objects.get(id) else { return Ok(true) };
        let source = &SOURCES[id.0];
        if source.form == SourceForm::Service {
            // This controller does not own a Service's status.
            if let Some(rejection) = &outcome.rejection {
                let about = object.object_ref(&source.resource());
                self.events.warn(about, "Rejected", &rejection.message);
                let service = id.1.service_name();
                tracing::warn!(
                    service,
                    "the registry rejected the ports of a Service: {}",
                    rejection.message
                );
            }
            return Ok(true);
        }
        let now = Timestamp::now().round(Unit::Second)?.to_string();
        let spec = &object.data["spec"];
        // A new object has no status, and the CRDs' schemas allow no malformed one.
        let before = serde_json::from_value(object.data["status"].clone()).unwrap_or_default();
        let Some(status) =
            status(source.form, spec, &before, outcome, object.metadata.generation, &now)
        else {
            return Ok(true);
        };
        let name = object.name_any();
        let resource = source.resource();
        if let Some(rejection) = &outcome.rejection {
            tracing::warn!(
                kind = source.kind,
                name,
                reason = rejection.reason,
                "object rejected: {}",
                rejection.message
            );
            self.events.warn(object.object_ref(&resource), "Rejected", &rejection.message);
        }
        let unresolved = &outcome.unresolved;
        let backend = unresolved.backend.as_ref().map(|problem| &problem.message);
        if let Some(message) = backend.or(unresolved.parents.values().next()) {
            self.events.warn(object.object_ref(&resource), "UnresolvedReference", message);
        }
        tracing::debug!(
            is_rejected = outcome.rejection.is_some(),
            is_settled = outcome.is_settled(),
            "writing the status"
        );
        let version = object.resource_version();
        let patch =
            Patch::Merge(json!({ "metadata": { "resourceVersion": version }, "status": status }));
        let api = match object.namespace() {
            Some(namespace) => {
                Api::<DynamicObject>::namespaced_with(self.client.clone(), &namespace, &resource)
            }
            None => Api::all_with(self.client.clone(), &resource),
        };
        match api.patch_status(&name, &PatchParams::default(), &patch).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}
