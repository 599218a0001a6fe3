//! The fields of a `BackendTLSPolicy` that the controller keeps.

use super::objects::{KubeReference, field};
use crate::resources::object_status::ObjectStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DynamicObject;
use serde::Deserialize;
use serde_json::Value;

pub(super) struct BackendTlsPolicy {
    pub(super) metadata: ObjectMeta,
    pub(super) targets: Vec<KubeReference>,
    pub(super) validation: PolicyValidation,
    /// Its ancestors, in the form of a route's parents.
    pub(super) status: ObjectStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PolicyValidation {
    pub(super) hostname: String,
    pub(super) ca_certificate_refs: Vec<KubeReference>,
    #[serde(rename = "wellKnownCACertificates")]
    pub(super) well_known: String,
    pub(super) subject_alt_names: Vec<AlternativeName>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct AlternativeName {
    pub(super) hostname: String,
    pub(super) uri: String,
}

/// Renames the field `from` of each of the `entries`.
pub(super) fn rename(mut entries: Value, from: &str, to: &str) -> Value {
    for entry in entries.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        let value = entry.remove(from);
        entry.extend(value.map(|value| (to.to_owned(), value)));
    }
    entries
}

impl BackendTlsPolicy {
    pub(super) fn of(object: DynamicObject) -> Self {
        let parents = rename(field(&object, "/status/ancestors"), "ancestorRef", "parentRef");
        Self {
            targets: field(&object, "/spec/targetRefs"),
            validation: field(&object, "/spec/validation"),
            status: ObjectStatus {
                conditions: None,
                parents: serde_json::from_value(parents).ok(),
            },
            metadata: ObjectMeta { managed_fields: None, ..object.metadata },
        }
    }
}
