//! The validating webhook for Causeway's objects.
//!
//! Objects that can never be valid are denied. Those that may become valid once another object
//! exists are admitted with a warning, because objects arrive in any order.

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::dropped_fields::check_update;
use crate::injection_webhook::{AdmissionReview, review_response};
use crate::kinds::SourceKind;
use crate::quota::QuotaRules;
use crate::resources::{rejected, valid_document};
use causeway_api::{ApplyProblem, ApplyResponse, DocumentError};
use causeway_model::Defaults;
use http::Method;
use kube::core::DynamicObject;
use serde_json::{Value, json};

/// An invitation's token comes from a Secret and is not validated here.
const TOKEN_PATH: &str = "spec.token";

/// Builds the response to an admission review.
pub(crate) async fn review(
    review: AdmissionReview,
    admin: &GatewayAdminApi,
    rules: &QuotaRules,
) -> Value {
    let request = review.request;
    let allowed = |warnings: Vec<String>| {
        json!({
            "uid": request.uid, "allowed": true, "warnings": warnings
        })
    };
    let is_complete = match rules.defaults >= Defaults::V0_3 {
        true => check_update(&request.old_object, &request.object),
        false => Ok(()),
    };
    let response = match is_complete.and_then(|()| validate_object(request.object, rules)) {
        Ok(Some(document)) => allowed(warnings(admin, &document).await),
        Ok(None) => allowed(Vec::new()),
        Err(message) => {
            let status = json!({ "code": 400, "reason": "BadRequest", "message": message });
            json!({ "uid": request.uid, "allowed": false, "status": status })
        }
    };
    review_response(&response)
}

/// Translates an object to its document and validates that offline.
fn validate_object(object: Value, rules: &QuotaRules) -> Result<Option<Value>, String> {
    let object: DynamicObject =
        serde_json::from_value(object).map_err(|error| error.to_string())?;
    let kind = object.types.as_ref().map_or("", |types| &types.kind);
    let Some(source) = SourceKind::of(kind) else { return Ok(None) };
    valid_document(source, &object, &object, rules).map_err(|rejection| rejection.message)
}

/// Collects warnings from a dry run against the registry.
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
        // The object's status will report any problem.
        Err(error) => {
            tracing::debug!(%error, "admitting an object without validation");
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(defaults: Defaults) -> QuotaRules {
        QuotaRules { platform: "mesh".into(), defaults }
    }

    fn policy(spec: &Value) -> Value {
        let metadata = json!({ "name": "callers", "namespace": "shop" });
        json!({
            "apiVersion": "causeway.mesh/v1", "kind": "AccessPolicy", "metadata": metadata,
            "spec": spec
        })
    }

    #[test]
    fn only_objects_that_can_never_be_valid_are_refused() {
        let good =
            validate_object(policy(&json!({ "service": "payments" })), &rules(Defaults::V0_2))
                .unwrap()
                .unwrap();
        assert_eq!(good["spec"]["service"], "payments.shop");
        let message = validate_object(
            policy(&json!({ "service": "payments", "mode": "enforced" })),
            &rules(Defaults::V0_2),
        )
        .unwrap_err();
        assert!(message.contains("spec.mode"), "{message}");
        let message =
            validate_object(policy(&json!({ "service": "ledger.bank" })), &rules(Defaults::V0_2))
                .unwrap_err();
        assert!(message.contains("create it in bank"), "{message}");
    }

    #[test]
    fn a_rule_whose_callers_have_no_value_is_refused_with_the_new_defaults() {
        let open =
            policy(&json!({ "service": "db", "rules": [{ "action": "allow", "from": null }] }));
        assert!(validate_object(open.clone(), &rules(Defaults::V0_2)).is_ok());
        let message = validate_object(open, &rules(Defaults::V0_3)).unwrap_err();
        assert!(message.starts_with("spec.rules[0].from: it has no value"), "{message}");
    }
}
