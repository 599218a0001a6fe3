//! The requests that other tasks send through a session.

use super::vips::{VipQuery, VipQueryReply};
use causeway_model::ServiceName;
use causeway_wire::control::{FindEndpoint, Issued};
use causeway_wire::view::{EndpointView, Refusal};
use std::net::IpAddr;
use tokio::sync::oneshot;

/// A request to send on a session.
pub(super) enum SessionRequest {
    /// Renew the SVID.
    Renew { csr: Vec<u8>, reply: oneshot::Sender<Result<Issued, Refusal>> },
    /// Look up a virtual address or its name.
    Vip { query: VipQuery, reply: oneshot::Sender<VipQueryReply> },
    /// Look up an endpoint.
    Endpoint { query: EndpointQuery, reply: oneshot::Sender<EndpointReply> },
    /// Deregister. Completes when the gateway has received the message.
    Deregister(oneshot::Sender<()>),
}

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
