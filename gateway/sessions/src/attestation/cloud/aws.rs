//! Amazon Web Services: an instance has a signed identity document that stays the same until it
//! stops. The document never expires, and anyone who has it can present it.

use super::CloudInstance;
use causeway_identity::{CertificateDer, MAX_CLOCK_SKEW, is_signed_by};
use causeway_model::ReasonCode;
use causeway_wire::evidence::SignedEvidence;
use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The fields of an instance identity document that are used here.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AwsIdentityDocument {
    account_id: String,
    region: String,
    instance_id: String,
    /// When the instance was started.
    pending_time: String,
}

/// Verifies the document and identifies its instance, which must have started at most `max_age`
/// seconds ago.
pub(super) fn identify(
    certificates: &[CertificateDer<'_>],
    max_age: Option<u64>,
    evidence: &str,
    now: u64,
) -> Result<CloudInstance, (ReasonCode, String)> {
    let bad = |cause: String| {
        (ReasonCode::BadEvidence, format!("invalid instance identity document: {cause}"))
    };
    let signed: SignedEvidence = evidence
        .parse()
        .map_err(|error: causeway_wire::evidence::SignedEvidenceError| bad(error.to_string()))?;
    if !is_signed_by(certificates, signed.text.as_bytes(), &signed.signature) {
        let cause = "the instance identity document was modified or is not signed by any of the \
            attestor's certificates; add the certificate of its region";
        return Err((ReasonCode::BadSignature, cause.to_owned()));
    }
    let document: AwsIdentityDocument =
        serde_json::from_str(&signed.text).map_err(|error| bad(error.to_string()))?;
    let started = OffsetDateTime::parse(&document.pending_time, &Rfc3339)
        .map_err(|error| bad(format!("pendingTime: {error}")))?;
    let started = u64::try_from(started.unix_timestamp()).unwrap_or_default();
    let slack = MAX_CLOCK_SKEW.as_secs();
    if started > now.saturating_add(slack) {
        let cause = format!(
            "the instance's start time is {} seconds in the future; check this gateway's clock",
            started - now
        );
        return Err((ReasonCode::NotYetValid, cause));
    }
    let age = now.saturating_sub(started);
    if let Some(limit) = max_age.filter(|limit| age > limit.saturating_add(slack)) {
        let cause = format!(
            "the instance was started {age} seconds ago, but may only join within {limit} seconds \
             (maxAge); stop and start it, or join with a token"
        );
        return Err((ReasonCode::Expired, cause));
    }
    let terms = vec![
        ("account", document.account_id),
        ("region", document.region),
        ("instance", document.instance_id.clone()),
    ];
    CloudInstance::new("aws", &document.instance_id, terms, started)
}
