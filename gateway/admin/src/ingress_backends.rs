//! The backends of the platform's ingresses. Policies and routes apply to them, even if they have
//! no sidecar and so are not in the registry.

use causeway_gateway_state::GatewayState;
use causeway_model::ServiceName;
use causeway_model::ingress::backend_services;
use std::collections::BTreeSet;

pub(crate) fn ingress_backends(state: &GatewayState) -> BTreeSet<ServiceName> {
    let table = state.platform.ingresses();
    let ingresses = table.iter().flat_map(|table| table.entries.values());
    ingresses.flat_map(|entries| backend_services(entries)).collect()
}
