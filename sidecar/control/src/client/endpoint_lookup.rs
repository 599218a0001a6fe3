//! Looks up a single endpoint by IP address.

use super::hedged_query::{GatewayQuery, QUERY_TIMEOUT, query_gateways};
use super::session_request::{EndpointQuery, EndpointReply, SessionRequest};
use super::shared_state::ClientState;
use causeway_model::ReasonCode;
use causeway_wire::view::EndpointView;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// No gateway could look up the workload at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no gateway could look up the workload at this address")]
pub struct EndpointLookupError;

impl GatewayQuery for EndpointQuery {
    type Answer = EndpointView;

    fn into_request(self, reply: oneshot::Sender<EndpointReply>) -> SessionRequest {
        SessionRequest::Endpoint { query: self, reply }
    }
}

/// Queries the gateways for an endpoint.
///
/// # Errors
/// No gateway could respond.
pub(super) async fn find(
    shared: &ClientState,
    query: EndpointQuery,
) -> Result<Option<EndpointView>, EndpointLookupError> {
    let failed = |cause: &str| {
        tracing::debug!(service = %query.service, ip = %query.ip, cause, "cannot find an endpoint");
        EndpointLookupError
    };
    match timeout(QUERY_TIMEOUT, query_gateways(shared, &query)).await {
        Ok(Some(Ok(endpoint))) => Ok(Some(endpoint)),
        Ok(Some(Err(refusal))) if refusal.reason == ReasonCode::EndpointUnknown => Ok(None),
        Ok(Some(Err(refusal))) => Err(failed(&refusal.message)),
        Ok(None) => Err(failed("no gateway is reachable")),
        Err(_) => Err(failed("no gateway responded in time")),
    }
}
