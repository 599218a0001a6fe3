//! Accessors for Kubernetes objects in JSON form.

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The string at JSON pointer `path`, or `""`.
pub(crate) fn text<'a>(object: &'a Value, path: &str) -> &'a str {
    object.pointer(path).and_then(Value::as_str).unwrap_or_default()
}

/// The items of the array at JSON pointer `path`.
pub(crate) fn items<'a>(
    object: &'a Value,
    path: &str,
) -> impl Iterator<Item = &'a Value> + use<'a> {
    object.pointer(path).and_then(Value::as_array).into_iter().flatten()
}

/// The value of a label, or `""`.
pub(crate) fn label<'a>(object: &'a Value, name: &str) -> &'a str {
    object["metadata"]["labels"][name].as_str().unwrap_or_default()
}

/// A pod's container statuses, init containers first.
pub(crate) fn container_statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    items(pod, "/status/initContainerStatuses").chain(items(pod, "/status/containerStatuses"))
}

/// The status condition of type `kind`.
pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    items(object, "/status/conditions").find(|condition| condition["type"] == kind)
}

/// The timestamp at JSON pointer `path`.
pub(crate) fn timestamp(object: &Value, path: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text(object, path), &Rfc3339).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn missing_fields_are_empty() {
        for object in [json!(null), json!({ "metadata": 1, "status": [] }), json!([])] {
            assert_eq!((text(&object, "/metadata/name"), label(&object, "app")), ("", ""));
            assert!(
                container_statuses(&object).next().is_none()
                    && condition(&object, "Ready").is_none()
            );
            assert_eq!(timestamp(&object, "/metadata/creationTimestamp"), None);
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
        assert_eq!(label(&pod, "a.b/app"), "web");
        assert_eq!(condition(&pod, "Ready").unwrap()["status"], "False");
        let names: Vec<&str> =
            container_statuses(&pod).map(|status| text(status, "/name")).collect();
        assert_eq!(names, ["causeway", "app"]);
        assert_eq!(
            timestamp(&pod, "/metadata/creationTimestamp").unwrap().unix_timestamp(),
            1_767_225_610
        );
    }
}
