//! Google Cloud: the metadata service signs instance identity tokens, valid for an hour.

use super::{CloudInstance, string_claim};
use causeway_jwt::VerifiedJwt;
use causeway_model::ReasonCode;
use serde_json::Value;

/// Identifies the instance of a token in the `full` format.
pub(super) fn identify(token: &VerifiedJwt) -> Result<CloudInstance, (ReasonCode, String)> {
    let claims = Value::Object(token.claims.clone());
    let claim = |path: &str| {
        let missing = || {
            let message = format!(
                "the token has no claim {}: it must come from an instance's metadata service, with \
                 format=full",
                path.trim_start_matches('/').replace('/', ".")
            );
            (ReasonCode::NoInstance, message)
        };
        string_claim(&claims, path).map(str::to_owned).ok_or_else(missing)
    };
    let issued_at = claims.get("iat").and_then(Value::as_u64);
    let issued_at = issued_at
        .ok_or_else(|| (ReasonCode::NoInstance, "the token has no claim iat".to_owned()))?;
    let project = claim("/google/compute_engine/project_id")?;
    let zone = claim("/google/compute_engine/zone")?;
    let name = claim("/google/compute_engine/instance_name")?;
    let id = format!("{project}/{zone}/{name}");
    let terms = vec![
        ("project", project),
        ("zone", zone),
        ("serviceAccount", claim("/email")?),
        ("instance", name),
    ];
    CloudInstance::new("gcp", &id, terms, issued_at)
}
