//! Looks up a single endpoint by IP address.

use super::SidecarSession;
use crate::stream::SidecarSessionError;
use causeway_gateway_state::refusal;
use causeway_model::ReasonCode;
use causeway_wire::control::{EndpointIs, FindEndpoint};

impl SidecarSession<'_> {
    pub(super) async fn find_endpoint(
        &mut self,
        FindEndpoint { request, service, ip }: FindEndpoint,
    ) -> Result<(), SidecarSessionError> {
        match self.state.services.endpoint_at(&service, ip) {
            Some(endpoint) => self.out.send(EndpointIs { request, endpoint }).await,
            None => {
                let message =
                    format!("no workload in this cluster serves {service} at address {ip}");
                self.out.send(refusal(request, ReasonCode::EndpointUnknown, message)).await
            }
        }
    }
}
