//! Accessors for the optional fields of Kubernetes objects. A missing field is empty.

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt};

/// The value of a string field.
pub(crate) fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

/// The value of a time field.
pub(crate) fn timestamp(field: &Option<Time>) -> Option<Timestamp> {
    field.as_ref().map(|time| time.0)
}

pub(crate) fn name_of(object: &impl Resource) -> &str {
    text(&object.meta().name)
}

pub(crate) fn namespace_of(object: &impl Resource) -> &str {
    text(&object.meta().namespace)
}

pub(crate) fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().map_or("", |spec| text(&spec.node_name))
}

/// The value of a label.
pub(crate) fn label<'a>(pod: &'a Pod, name: &str) -> &'a str {
    pod.labels().get(name).map_or("", String::as_str)
}

/// The arguments of the container `name`.
pub(crate) fn arguments<'a>(pod: &'a Pod, name: &str) -> Vec<&'a str> {
    let named = containers(pod).filter(|one| one.name == name);
    named.flat_map(|one| &one.args).flatten().map(String::as_str).collect()
}

/// A pod's containers and native sidecars.
pub(crate) fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| {
        let init = spec.init_containers.iter().flatten();
        spec.containers.iter().chain(init.filter(|one| text(&one.restart_policy) == "Always"))
    })
}

/// A pod's container statuses, init containers first.
pub(crate) fn container_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = pod.status.iter();
    status.flat_map(|of| of.init_container_statuses.iter().chain(&of.container_statuses)).flatten()
}

/// A pod's status conditions.
pub(crate) fn conditions(pod: &Pod) -> impl Iterator<Item = &PodCondition> {
    pod.status.iter().flat_map(|status| &status.conditions).flatten()
}

/// Reads an object from its JSON form.
#[cfg(test)]
pub(crate) fn typed<K: serde::de::DeserializeOwned>(object: &serde_json::Value) -> K {
    K::deserialize(object).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn missing_fields_are_empty() {
        for pod in [json!({}), json!({ "spec": {}, "status": {} })].iter().map(typed::<Pod>) {
            assert_eq!([name_of(&pod), label(&pod, "app"), node_of(&pod)], [""; 3]);
            assert_eq!(container_statuses(&pod).count() + conditions(&pod).count(), 0);
            assert_eq!(timestamp(&pod.metadata.creation_timestamp), None);
        }
    }

    #[test]
    fn fields_are_found() {
        let pod = json!({
            "metadata": {
                "creationTimestamp": "2026-01-01T00:00:10Z", "labels": { "a.b/app": "web" }
            },
            "status": {
                "conditions": [{ "type": "Ready", "status": "False" }],
                "initContainerStatuses": [{ "name": "causeway" }],
                "containerStatuses": [{ "name": "app" }],
            },
        });
        let pod = typed(&pod);
        assert_eq!(label(&pod, "a.b/app"), "web");
        assert_eq!(conditions(&pod).next().unwrap().status, "False");
        let names: Vec<&str> =
            container_statuses(&pod).map(|status| status.name.as_str()).collect();
        assert_eq!(names, ["causeway", "app"]);
        assert_eq!(timestamp(&pod.metadata.creation_timestamp).unwrap().as_second(), 1_767_225_610);
    }
}
