//! Tells a client first if its change would keep an earlier release from starting.

use crate::error::ApiError;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use causeway_api::KEEP_ROLLBACK_HEADER;
use causeway_catalog::CommandBody;
use causeway_gateway_state::GatewayState;
use causeway_model::ReasonCode;
use causeway_store::required_format;

/// The format version of release 0.2.0, which has added federations, CA chains and new seal keys.
pub(crate) const FORMAT_OF_0_2: u16 = 4;
/// The format version of release 0.3.0, which has added takeovers in a federation.
pub(crate) const FORMAT_OF_0_3: u16 = 5;

/// The newest format version that a request may write. By default it may write any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RollbackGuard(Option<u16>);

impl RollbackGuard {
    /// Allows only what keeps the cluster's current way back open.
    pub(crate) fn of(state: &GatewayState) -> Self {
        Self(Some(state.history.rollback_format()))
    }

    pub(crate) fn check(self, command: &CommandBody) -> Result<(), ApiError> {
        if self.0.is_none() { Ok(()) } else { self.check_format(required_format(command)) }
    }

    pub(crate) fn check_format(self, version: u16) -> Result<(), ApiError> {
        if self.0.is_none_or(|allowed| version <= allowed) {
            return Ok(());
        }
        let releases = match version {
            ..FORMAT_OF_0_2 => "the first build of release 0.1.0",
            FORMAT_OF_0_2 => "releases before 0.2.0",
            _ => "releases before 0.3.0",
        };
        let message = format!(
            "after this change, {releases} cannot start from this cluster's registry: to downgrade \
             the gateways later, you need a backup from before it (`causeway backup`)"
        );
        Err(ApiError::new(StatusCode::PRECONDITION_REQUIRED, ReasonCode::EndsRollback, message))
    }
}

/// Middleware that passes a guard to the handler, if the client asks for one.
pub(crate) async fn add_guard(
    State(state): State<GatewayState>,
    mut request: Request,
    next: Next,
) -> Response {
    if request.headers().contains_key(KEEP_ROLLBACK_HEADER) {
        request.extensions_mut().insert(RollbackGuard::of(&state));
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_catalog::{ChangeAll, ChangeIf, Precondition, RemoveRoute};

    #[test]
    fn only_a_removal_in_a_batch_needs_the_newest_format() {
        let removal = RemoveRoute { name: "pay.shop".parse().unwrap() };
        let change = ChangeIf::new(Precondition::Route(None), removal);
        let guard = RollbackGuard(Some(FORMAT_OF_0_2));
        assert!(guard.check(&change.clone().into_command()).is_ok());
        assert!(guard.check(&ChangeAll { changes: vec![change] }.into()).is_err());
    }
}
