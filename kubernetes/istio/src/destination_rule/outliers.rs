//! Converts `outlierDetection`.

use crate::duration::span;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use causeway_model::route::OutlierDetection;
use serde_json::{Value, json};

/// Fills in Istio's defaults. `None` if no response counts as an error.
pub(super) fn convert(
    mut fields: UnreadFields<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Option<Value> {
    let mut errors = fields.number("consecutive5xxErrors", findings);
    for name in ["consecutiveGatewayErrors", "consecutiveErrors"] {
        let count = fields.number(name, findings).filter(|count| *count > 0);
        if let Some(count) =
            count.filter(|count| errors.is_none_or(|errors| errors == 0 || *count < errors))
        {
            findings.note(
                &fields.path_of(name),
                &count,
                "all 5xx responses count, not only 502 to 504",
            );
            errors = Some(count);
        }
    }
    let time =
        span(&mut fields, "baseEjectionTime", findings).map_or(json!("30s"), |time| json!(time));
    let percent =
        fields.number("maxEjectionPercent", findings).filter(|percent| *percent > 0).unwrap_or(10);
    for (name, path, value) in fields.rest() {
        match name {
            // it only delays the end of an ejection
            "interval" => {}
            "minHealthPercent" if *value == 0 => {}
            "minHealthPercent" => {
                findings.leave_out(&path, value, "lower maxEjectedPercent instead")
            }
            _ => findings.leave_out(&path, value, "failed connections count like 5xx responses"),
        }
    }
    let errors = Some(errors.unwrap_or(5)).filter(|count| *count > 0)?;
    let rule =
        json!({ "consecutiveErrors": errors, "ejectionTime": time, "maxEjectedPercent": percent });
    findings.validate::<OutlierDetection>("route", &rule);
    Some(rule)
}
