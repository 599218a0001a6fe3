//! Decides whether the webhook should have given a pod a sidecar when it was created.

use causeway_inject::{INJECT, INJECTS_SINCE, InjectionSettings, inject_pod};
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::core::{Selector, SelectorExt};
use std::collections::BTreeMap;

/// Owner kinds that recreate an evicted pod. A Job would count it as a failure.
const OWNER_KINDS: [&str; 3] = ["ReplicaSet", "StatefulSet", "DaemonSet"];

/// What matters for injection about a pod or a namespace.
pub(super) struct InjectionMetadata {
    pub(super) uid: String,
    /// See [`owner_of`].
    pub(super) owner: Option<String>,
    labels: BTreeMap<String, String>,
    created: Timestamp,
    /// A time since which its label has enabled injection. The label may be older.
    enabled: Option<Timestamp>,
}

impl From<ObjectMeta> for InjectionMetadata {
    fn from(metadata: ObjectMeta) -> Self {
        let owner = owner_of(&metadata).cloned();
        let field = format!("f:{INJECT}");
        let written = metadata.managed_fields.into_iter().flatten().filter_map(|entry| {
            entry.fields_v1?.0["f:metadata"]["f:labels"].get(&field)?;
            Some(entry.time?.0)
        });
        let labels = metadata.labels.unwrap_or_default();
        let is_enabled = labels.get(INJECT).is_some_and(|value| value == "enabled");
        Self {
            uid: metadata.uid.unwrap_or_default(),
            owner,
            labels,
            created: metadata.creation_timestamp.map_or(Timestamp::MIN, |time| time.0),
            enabled: if is_enabled { written.max() } else { None },
        }
    }
}

impl InjectionMetadata {
    fn was_always_enabled(&self) -> bool {
        self.enabled.is_some_and(|since| since <= self.created)
    }

    fn matches(&self, selector: Option<&LabelSelector>) -> bool {
        let selector = Selector::try_from(selector.cloned().unwrap_or_default());
        selector.is_ok_and(|selector| selector.matches(&self.labels))
    }
}

/// The UID of the object that would replace the pod.
pub(super) fn owner_of(pod: &ObjectMeta) -> Option<&String> {
    let owner = pod.owner_references.iter().flatten().find(|one| one.controller == Some(true))?;
    OWNER_KINDS.contains(&owner.kind.as_str()).then_some(&owner.uid)
}

/// Whether `webhooks` applied to `pod` when it was created, and still do.
pub(super) fn is_missed(
    pod: &InjectionMetadata,
    namespace: &InjectionMetadata,
    webhooks: &MutatingWebhookConfiguration,
) -> bool {
    // Times are whole seconds. A tie counts only if the webhook is known not to have worked then.
    let was_installing = || {
        let since = webhooks.annotations().get(INJECTS_SINCE).and_then(|text| text.parse().ok());
        since.is_none_or(|since: Timestamp| pod.created < since)
    };
    let is_before_pod = |since| since < pod.created || since == pod.created && was_installing();
    let was_enabled = pod.was_always_enabled()
        || namespace.was_always_enabled()
        || namespace.enabled.is_some_and(is_before_pod);
    was_enabled
        && webhooks.creation_timestamp().is_some_and(|installed| installed.0 <= pod.created)
        && webhooks.webhooks.iter().flatten().any(|webhook| {
            namespace.matches(webhook.namespace_selector.as_ref())
                && pod.matches(webhook.object_selector.as_ref())
        })
}

pub(super) fn phase(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.phase.as_deref()
}

pub(super) fn has_ended(pod: &Pod) -> bool {
    matches!(phase(pod), Some("Succeeded" | "Failed"))
}

/// Whether `pod` would be replaced by one with a sidecar.
pub(super) fn gets_sidecar(pod: &Pod, sidecar: &InjectionSettings) -> bool {
    if has_ended(pod) {
        return false;
    }
    let namespace = pod.namespace().unwrap_or_default();
    let manifest = serde_json::to_value(pod).ok();
    manifest.is_some_and(|mut pod| matches!(inject_pod(&mut pod, &namespace, sidecar), Ok(Ok(()))))
}
