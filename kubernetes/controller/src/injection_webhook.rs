//! The webhooks that inject sidecars into pods and check the sidecar settings of namespaces.

use crate::events::{EventRecorder, new_pod_reference};
use causeway_inject::{
    InjectionSettings, LayeredConfig, NamespaceSettings, SkipReason, inject_pod,
};
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) const NAMESPACE_UNKNOWN: &str = "the API server did not return the pod's new namespace \
    in time: if the namespace has sidecar settings, recreate the pod";

/// The relevant fields of an `admission.k8s.io/v1` review.
#[derive(Debug, Deserialize)]
pub(crate) struct AdmissionReview {
    pub(crate) request: AdmissionRequest,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AdmissionRequest {
    pub(crate) uid: String,
    #[serde(default)]
    pub(crate) namespace: String,
    /// Null if it is a deletion.
    #[serde(default)]
    pub(crate) object: Value,
    /// Null if it is a creation.
    #[serde(default)]
    pub(crate) old_object: Value,
    #[serde(default)]
    dry_run: bool,
}

/// Builds the response to an admission review.
pub(crate) fn review(
    review: AdmissionReview,
    settings: &InjectionSettings,
    events: &EventRecorder,
) -> Value {
    let AdmissionRequest { uid, namespace, object, dry_run, .. } = review.request;
    let mut pod = object.clone();
    let warn = |reason: &str, message: &str| {
        if !dry_run {
            events.warn(new_pod_reference(&object, &namespace), reason, message);
        }
        json!([message])
    };
    let response = match inject_pod(&mut pod, &namespace, settings) {
        Ok(Ok(())) => {
            let patch = json!([
                { "op": "add", "path": "/metadata", "value": pod["metadata"] },
                { "op": "add", "path": "/spec", "value": pod["spec"] },
            ]);
            let patch = data_encoding::BASE64.encode(patch.to_string().as_bytes());
            let mut response =
                json!({ "uid": uid, "allowed": true, "patchType": "JSONPatch", "patch": patch });
            if !settings.namespaces.contains_key(&namespace) {
                response["warnings"] = warn("NamespaceUnknown", NAMESPACE_UNKNOWN);
            }
            response
        }
        Ok(Err(SkipReason::Present | SkipReason::Disabled)) => {
            json!({ "uid": uid, "allowed": true })
        }
        Ok(Err(reason)) => {
            let warnings = warn("NoSidecar", &format!("this pod gets no sidecar: {reason}"));
            json!({ "uid": uid, "allowed": true, "warnings": warnings })
        }
        Err(error) => refusal(&uid, &format!("this pod cannot get a sidecar: {error}")),
    };
    review_response(&response)
}

/// Refuses a namespace whose settings would keep all its pods from being created.
pub(crate) fn review_namespace(request: &AdmissionRequest, mesh: &LayeredConfig) -> Value {
    let metadata = &request.object["metadata"];
    let name = metadata["name"].as_str().unwrap_or_default();
    review_response(&match NamespaceSettings::read(metadata).apply_to(mesh, name) {
        Ok(_) => json!({ "uid": request.uid, "allowed": true }),
        Err(error) => refusal(&request.uid, &error.to_string()),
    })
}

fn refusal(uid: &str, message: &str) -> Value {
    let status = json!({ "code": 400, "reason": "BadRequest", "message": message });
    json!({ "uid": uid, "allowed": false, "status": status })
}

/// Wraps `response` in an AdmissionReview.
pub(crate) fn review_response(response: &Value) -> Value {
    json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(pod: &Value) -> Value {
        let question =
            json!({ "uid": "7", "namespace": "shop", "object": pod, "operation": "CREATE" });
        let review =
            serde_json::from_value(json!({ "kind": "AdmissionReview", "request": question }))
                .unwrap();
        let pin = causeway_inject::PinSource::Text("cwp1_x".into());
        let settings =
            InjectionSettings { image: "causeway:1".into(), pin, ..InjectionSettings::default() };
        let review_response = super::review(review, &settings, &EventRecorder::nowhere());
        assert_eq!(review_response["response"]["uid"], "7");
        review_response["response"].clone()
    }

    #[test]
    fn a_namespace_with_invalid_settings_is_refused() {
        let ask = |text: &str| {
            let annotations = json!({ causeway_inject::CONFIG: text });
            let object = json!({ "metadata": { "name": "shop", "annotations": annotations } });
            let request = serde_json::from_value(json!({ "uid": "7", "object": object })).unwrap();
            review_namespace(&request, &InjectionSettings::default().config)["response"].take()
        };
        assert_eq!(ask("weight = 1")["allowed"], true);
        let refused = ask("weight = 0");
        assert_eq!(refused["allowed"], false);
        assert!(refused.to_string().contains("namespace shop: weight = 0: expected"), "{refused}");
    }

    #[test]
    fn a_pod_gets_a_sidecar_with_the_pin() {
        let review_response =
            ask(&json!({ "metadata": {}, "spec": { "containers": [{ "name": "app" }] } }));
        let patch = data_encoding::BASE64
            .decode(review_response["patch"].as_str().unwrap().as_bytes())
            .unwrap();
        let patch: Value = serde_json::from_slice(&patch).unwrap();
        let sidecar = &patch[1]["value"]["initContainers"][1];
        assert_eq!(sidecar["env"][0], json!({ "name": "CAUSEWAY_PIN", "value": "cwp1_x" }));
        assert_eq!(patch[0]["value"]["labels"][causeway_inject::SIDECAR], "true");
    }

    #[test]
    fn unsuitable_pods_are_skipped_or_refused_with_the_cause() {
        let spec = json!({ "hostNetwork": true, "containers": [{ "name": "app" }] });
        let review_response = ask(&json!({ "metadata": {}, "spec": spec }));
        assert!(review_response["allowed"] == true && review_response["patch"].is_null());
        assert!(
            review_response["warnings"][0].as_str().unwrap().contains("hostNetwork"),
            "{review_response}"
        );
        let annotations = json!({ "causeway.mesh/exclude-outbound-port": "1" });
        let review_response = ask(&json!({
            "metadata": { "annotations": annotations },
            "spec": { "containers": [{ "name": "app" }] }
        }));
        assert_eq!(review_response["allowed"], false);
        let message = review_response["status"]["message"].as_str().unwrap();
        assert!(
            message.contains("did you mean causeway.mesh/exclude-outbound-ports?"),
            "{message}"
        );
    }
}
