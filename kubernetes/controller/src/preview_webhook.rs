//! Warns about the observed calls that a deletion, or a change of a standard kind, would stop.
//!
//! It never denies anything. The validating webhook previews the other changes.

use crate::admin::GatewayAdminApi;
use crate::injection_webhook::{AdmissionRequest, AdmissionReview, review_response};
use crate::kinds::SourceKind;
use crate::quota::QuotaRules;
use crate::resources::valid_document;
use causeway_api::{ApplyRequest, ApplyResponse, CALL_WARNING_REASONS, ResourceRef};
use http::Method;
use kube::core::DynamicObject;
use serde::Deserialize;
use serde_json::{Value, json};

/// Builds the response to an admission review.
pub(crate) async fn review(
    review: AdmissionReview,
    admin: &GatewayAdminApi,
    rules: &QuotaRules,
) -> Value {
    let warnings = match dry_run(&review.request, rules) {
        Some(request) => call_warnings(admin, &request).await,
        None => Vec::new(),
    };
    review_response(&json!({ "uid": review.request.uid, "allowed": true, "warnings": warnings }))
}

/// The change that `request` leads to in the registry, if there is one.
fn dry_run(request: &AdmissionRequest, rules: &QuotaRules) -> Option<ApplyRequest> {
    let mut change = ApplyRequest { dry_run: true, ..ApplyRequest::default() };
    if let Some(document) = document_of(&request.object, rules) {
        change.documents.push(document);
    } else if request.object.is_null() {
        let old = document_of(&request.old_object, rules)?;
        let kind = old["kind"].as_str()?.to_owned();
        let name = old["metadata"]["name"].as_str()?.to_owned();
        change.delete.push(ResourceRef { kind, name });
    } else {
        return None;
    }
    Some(change)
}

fn document_of(object: &Value, rules: &QuotaRules) -> Option<Value> {
    let object = DynamicObject::deserialize(object).ok()?;
    let source = SourceKind::of(&object.types.as_ref()?.kind)?;
    valid_document(source, &object, &object, rules).ok()?
}

async fn call_warnings(admin: &GatewayAdminApi, request: &ApplyRequest) -> Vec<String> {
    match admin.call::<ApplyResponse>(Method::POST, "/v1/apply", &json!(request)).await {
        Ok(applied) => applied
            .documents
            .into_iter()
            .flat_map(|document| document.warnings)
            .filter(|warning| CALL_WARNING_REASONS.contains(&warning.reason.as_str()))
            .map(|warning| warning.message)
            .collect(),
        Err(error) => {
            tracing::debug!(%error, "admitting a change without a preview");
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::Defaults;

    fn change(old: &Value, new: &Value) -> Option<ApplyRequest> {
        let request = json!({ "uid": "1", "oldObject": old, "object": new });
        let rules = QuotaRules { platform: "mesh".into(), defaults: Defaults::V0_3 };
        dry_run(&serde_json::from_value(request).unwrap(), &rules)
    }

    fn route(parent: &Value) -> Value {
        json!({
            "apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute",
            "metadata": { "name": "pay", "namespace": "shop" }, "spec": { "parentRefs": [parent] }
        })
    }

    #[test]
    fn routes_of_services_and_their_deletions_are_previewed() {
        let of_service = route(&json!({ "group": "", "kind": "Service", "name": "pay" }));
        let created = change(&Value::Null, &of_service).unwrap();
        assert!(created.dry_run && created.delete.is_empty());
        assert_eq!(created.documents[0]["metadata"]["name"], "pay-http.shop");
        let deleted = change(&of_service, &Value::Null).unwrap();
        assert!(deleted.dry_run && deleted.documents.is_empty());
        assert_eq!(deleted.delete[0].name, "pay-http.shop");

        let of_gateway = route(&json!({ "name": "edge" }));
        assert!(change(&Value::Null, &of_gateway).is_none());
        assert!(change(&of_gateway, &Value::Null).is_none());
    }
}
