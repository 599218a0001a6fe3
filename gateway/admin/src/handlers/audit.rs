//! `/v1/audit`: who changed what. Stored entries contain IDs and legacy names, which
//! `audit/credential_names.rs` makes readable.

mod credential_names;

use crate::action_log::stored_action;
use crate::error::ApiError;
use crate::extract::{QueryParams, in_range};
use axum::Json;
use axum::extract::State;
use causeway_api::{AuditEntryInfo, AuditQuery};
use causeway_catalog::{CommandRefusal, MAX_AUDIT_ENTRIES};
use causeway_gateway_state::GatewayState;
use credential_names::CredentialNames;

/// Default number of entries per response.
const DEFAULT_LIMIT: usize = 50;

/// Returns the most recent entries, newest first.
pub(super) async fn list(
    State(state): State<GatewayState>,
    QueryParams(query): QueryParams<AuditQuery>,
) -> Result<Json<Vec<AuditEntryInfo>>, ApiError> {
    let limit = in_range("limit", query.limit, DEFAULT_LIMIT, MAX_AUDIT_ENTRIES)?;
    let catalog = state.replica.catalog();
    let names = CredentialNames::from_catalog(&catalog);
    let older = catalog.audit().len().saturating_sub(limit);
    let mut entries: Vec<AuditEntryInfo> =
        catalog.audit().skip(older).map(|entry| entry_to_api(entry, &names)).collect();
    entries.reverse();
    Ok(Json(entries))
}

fn entry_to_api(entry: &causeway_catalog::AuditEntry, names: &CredentialNames) -> AuditEntryInfo {
    stored_action(entry).unwrap_or_else(|| AuditEntryInfo {
        revision: entry.revision.0,
        at: entry.at,
        by: names.actor(&entry.by),
        command: entry.command.clone(),
        subject: names.subject(&entry.command, &entry.subject),
        refused: entry.refused.as_ref().map(CommandRefusal::to_string),
    })
}
