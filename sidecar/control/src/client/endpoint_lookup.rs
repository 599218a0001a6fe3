//! Looks up a single endpoint by IP address.

use super::hedged_query::{GatewayQuery, QUERY_TIMEOUT, query_gateways};
use super::session::SessionRequest;
use super::shared_state::ClientState;
use causeway_model::ServiceName;
use causeway_wire::control::FindEndpoint;
use causeway_wire::view::{EndpointView, Refusal};
use std::net::IpAddr;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Refusal reason for an endpoint that does not exist.
pub(super) const ENDPOINT_UNKNOWN: &str = "endpoint-unknown";

/// No gateway could look up the workload at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no gateway could look up the workload at this address")]
pub struct EndpointLookupError;

/// A gateway's reply to an endpoint query.
pub(super) type EndpointReply = Result<EndpointView, Refusal>;

/// A query for the endpoint of a service at an address.
#[derive(Clone, Debug)]
pub(super) struct EndpointQuery {
    pub(super) service: ServiceName,
    pub(super) ip: IpAddr,
}

impl EndpointQuery {
    /// Converts the query into a wire message.
    pub(super) fn into_message(self, request: u32) -> FindEndpoint {
        FindEndpoint { request, service: self.service, ip: self.ip }
    }
}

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
    match timeout(QUERY_TIMEOUT, query_gateways(shared, &query)).await {
        Ok(Some(Ok(endpoint))) => Ok(Some(endpoint)),
        Ok(Some(Err(refusal))) if refusal.reason == ENDPOINT_UNKNOWN => Ok(None),
        _ => Err(EndpointLookupError),
    }
}
