//! The validating webhook: tells whoever applies one of our objects at once what is wrong with it.
//!
//! What can never count is refused. What does not count now, but may once something else is there, is
//! let in with a warning: objects come in any order.

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::injection_webhook::{AdmissionReview, review_response};
use crate::resources::{SourceKind, document, document_id, rejected, spec};
use causeway_gateway::admin::api::{ApplyProblem, ApplyResponse, DocumentError, check_documents};
use http::Method;
use kube::core::DynamicObject;
use serde_json::{Value, json};

/// Where a Link has its token, which is in a Secret and not looked at here.
const TOKEN_PATH: &str = "spec.token";

/// The answer to a review.
pub(crate) async fn review(review: AdmissionReview, admin: &GatewayAdminApi) -> Value {
    let request = review.request;
    let allowed =
        |warnings: Vec<String>| json!({ "uid": request.uid, "allowed": true, "warnings": warnings });
    let response = match validate_object(request.object) {
        Ok(Some(document)) => allowed(warnings(admin, &document).await),
        Ok(None) => allowed(Vec::new()),
        Err(message) => {
            let status = json!({ "code": 400, "reason": "BadRequest", "message": message });
            json!({ "uid": request.uid, "allowed": false, "status": status })
        }
    };
    review_response(&response)
}

/// The document that an object becomes, or what is wrong with its form.
fn validate_object(object: Value) -> Result<Option<Value>, String> {
    let object: DynamicObject = serde_json::from_value(object).map_err(|error| error.to_string())?;
    let kind = object.types.as_ref().map_or("", |types| &types.kind);
    let Some(source) = SourceKind::of(kind) else { return Ok(None) };
    let Some(spec) = spec(source, &object).map_err(|rejection| rejection.message)? else { return Ok(None) };
    let document = document(&document_id(source, &object), &spec);
    let mistakes = check_documents(std::slice::from_ref(&document));
    if mistakes.is_empty() {
        return Ok(Some(document));
    }
    Err(rejected(&mistakes.iter().collect::<Vec<_>>()).message)
}

/// What the registry would say to `document` now.
async fn warnings(admin: &GatewayAdminApi, document: &Value) -> Vec<String> {
    let request = json!({ "documents": [document], "dry_run": true });
    match admin.call::<ApplyResponse>(Method::POST, "/v1/apply", &request).await {
        Ok(applied) => {
            let warnings = applied.documents.into_iter().flat_map(|document| document.warnings);
            warnings.map(|warning| warning.message).collect()
        }
        Err(GatewayAdminError::Refused { body, .. }) => {
            let problem: ApplyProblem = serde_json::from_slice(&body).unwrap_or_default();
            let mistakes: Vec<&DocumentError> =
                problem.mistakes.iter().filter(|mistake| mistake.path != TOKEN_PATH).collect();
            if mistakes.is_empty() { Vec::new() } else { vec![rejected(&mistakes).message] }
        }
        // its status will say it
        Err(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(spec: &Value) -> Value {
        let metadata = json!({ "name": "callers", "namespace": "shop" });
        json!({ "apiVersion": "causeway.mesh/v1", "kind": "AccessPolicy", "metadata": metadata, "spec": spec })
    }

    #[test]
    fn only_what_can_never_count_is_refused() {
        let good = validate_object(policy(&json!({ "service": "payments" }))).unwrap().unwrap();
        assert_eq!(good["spec"]["service"], "payments.shop");
        let message =
            validate_object(policy(&json!({ "service": "payments", "mode": "enforced" }))).unwrap_err();
        assert!(message.contains("spec.mode"), "{message}");
        let message = validate_object(policy(&json!({ "service": "ledger.bank" }))).unwrap_err();
        assert!(message.contains("create it in bank"), "{message}");
    }
}
