//! The mutating webhook, which injects sidecars into pods.

use crate::events::{EventRecorder, new_pod_reference};
use causeway_inject::{InjectionSettings, SkipReason, inject_pod};
use serde::Deserialize;
use serde_json::{Value, json};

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
    pub(crate) object: Value,
    #[serde(default)]
    dry_run: bool,
}

/// Builds the response to an admission review.
pub(crate) fn review(
    review: AdmissionReview,
    settings: &InjectionSettings,
    events: &EventRecorder,
) -> Value {
    let AdmissionRequest { uid, namespace, object, dry_run } = review.request;
    let mut pod = object.clone();
    let response = match inject_pod(&mut pod, &namespace, settings) {
        Ok(Ok(())) => {
            let patch = json!([
                { "op": "add", "path": "/metadata", "value": pod["metadata"] },
                { "op": "add", "path": "/spec", "value": pod["spec"] },
            ]);
            let patch = data_encoding::BASE64.encode(patch.to_string().as_bytes());
            json!({ "uid": uid, "allowed": true, "patchType": "JSONPatch", "patch": patch })
        }
        Ok(Err(SkipReason::Present | SkipReason::Disabled)) => {
            json!({ "uid": uid, "allowed": true })
        }
        Ok(Err(reason)) => {
            let message = format!("this pod gets no sidecar: {reason}");
            if !dry_run {
                events.warn(new_pod_reference(&object, &namespace), "NoSidecar", &message);
            }
            json!({ "uid": uid, "allowed": true, "warnings": [message] })
        }
        Err(error) => {
            let message = format!("this pod cannot get a sidecar: {error}");
            json!({
                "uid": uid, "allowed": false,
                "status": { "code": 400, "reason": "BadRequest", "message": message }
            })
        }
    };
    review_response(&response)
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
