//! The share of the registry's limits that a limited credential can use.

use crate::error::ApiError;
use causeway_catalog::CatalogLimit;
use causeway_model::ReasonCode;

/// Refuses to let `namespace` have `wanted` items while the others have `others`. It gets half of
/// what those leave, and a sixteenth of the limit stays free for the platform.
pub(crate) fn require_share(
    limit: CatalogLimit,
    namespace: &str,
    wanted: usize,
    others: usize,
) -> Result<(), ApiError> {
    let shared = limit.limit() - limit.limit() / 16;
    let share = shared.saturating_sub(others) / 2;
    if wanted <= share {
        return Ok(());
    }
    let message = format!(
        "namespace {namespace} would have {wanted} {limit}, but its quota is {share}: delete some"
    );
    Err(ApiError::from_reason(ReasonCode::LimitReached, message))
}
