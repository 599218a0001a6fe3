//! Keeps what a deleted document had besides its spec, so that an undo can restore it.

use crate::plan::{DocumentPlan, StepAction};
use causeway_catalog::{Catalog, RestoredStatus};
use serde::Deserialize;
use serde_json::{Value, json};

/// What the document would lose if it were deleted from `catalog`.
pub fn status_to_keep(catalog: &Catalog, kind: &str, name: &str) -> Option<Value> {
    let status = match kind {
        "Route" => RestoredStatus::Created(catalog.route(&name.parse().ok()?)?.created),
        "Service" => {
            let identities = &catalog.service(&name.parse().ok()?)?.identities;
            if identities.is_empty() {
                return None;
            }
            RestoredStatus::Identities(identities.iter().cloned().collect())
        }
        _ => return None,
    };
    Some(json!(status))
}

/// Makes `plan` restore a result of [`status_to_keep`], if it creates the document.
pub fn restore_status(plan: &mut DocumentPlan, status: &Value) {
    if let Some(step) = plan.steps.first_mut()
        && let StepAction::Change(change) = &mut step.action
    {
        change.status = RestoredStatus::deserialize(status).ok();
    }
}
