//! Oracle Cloud Infrastructure: an instance has a certificate and key, both rotated several times a
//! day.

use super::CloudInstance;
use causeway_identity::{CertificateDer, verify_instance};
use causeway_model::ReasonCode;
use causeway_wire::evidence::SignedEvidence;
use std::time::{Duration, SystemTime};

/// Verifies the certificate and its signature over `challenge`, and identifies the instance.
pub(super) fn identify(
    roots: &[CertificateDer<'_>],
    evidence: &str,
    challenge: &[u8],
    now: u64,
) -> Result<CloudInstance, (ReasonCode, String)> {
    let SignedEvidence { text, signature } = evidence.parse().map_err(|error| {
        (ReasonCode::BadEvidence, format!("invalid instance identity: {error}"))
    })?;
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(now);
    let certificate =
        verify_instance(&text, roots, challenge, &signature, now).map_err(|error| {
            let fix = match error.reason() {
                ReasonCode::OtherIssuer => {
                    "; if the instance is in your tenancy, add the roots of its region to \
                     certificateAuthority"
                }
                ReasonCode::Expired | ReasonCode::NotYetValid => {
                    "; check the clocks of the instance and this gateway"
                }
                _ => "",
            };
            (error.reason(), format!("invalid instance identity: {error}{fix}"))
        })?;
    let unit = |name: &str| {
        let mut values = certificate.units.iter().filter_map(|unit| unit.strip_prefix(name));
        match (values.next(), values.next()) {
            (Some(value), None) => Ok(value.to_owned()),
            _ => Err((
                ReasonCode::NoInstance,
                format!("the certificate must have exactly one organizational unit {name}..."),
            )),
        }
    };
    let kind = unit("opc-certtype:")?;
    if kind != "instance" {
        let kind: String = kind.chars().take(64).collect();
        return Err((
            ReasonCode::NoInstance,
            format!("the certificate has type {kind:?} and is not an instance certificate"),
        ));
    }
    let id = unit("opc-instance:")?;
    let terms = vec![
        ("tenancy", unit("opc-tenant:")?),
        ("compartment", unit("opc-compartment:")?),
        ("instance", id.clone()),
    ];
    CloudInstance::new("oci", &id, terms, certificate.not_before)
}
