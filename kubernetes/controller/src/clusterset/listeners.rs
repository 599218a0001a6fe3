//! Reads the proxy ports that the EndpointSlices of imports record.

use causeway_api::ListenerAssignment;
use causeway_model::ServiceName;
use k8s_openapi::api::discovery::v1::{EndpointPort, EndpointSlice};
use kube::ResourceExt;

/// EndpointSlice annotation with the name of the imported service.
pub(crate) const SERVICE_ANNOTATION: &str = "causeway.mesh/service";

/// The proxy listeners that an EndpointSlice requires; `None` if it does not belong to an import.
pub(crate) fn proxy_listeners(slice: &EndpointSlice) -> Option<Vec<ListenerAssignment>> {
    let service = slice.annotations().get(SERVICE_ANNOTATION)?;
    // otherwise a slice could block the update, or take a port for another namespace
    let name = service.parse::<ServiceName>().ok()?;
    if slice.namespace().is_some_and(|namespace| namespace != name.namespace().as_str()) {
        return None;
    }
    let listener = |port: &EndpointPort| {
        // The name ends in the service port, as in `http-80`.
        let number = port.name.as_deref()?.rsplit('-').next()?.parse().ok()?;
        let listen = u16::try_from(port.port?).ok()?;
        let listener = ListenerAssignment { listen, service: service.clone(), port: number };
        (listen != 0 && number != 0).then_some(listener)
    };
    Some(slice.ports.iter().flatten().filter_map(listener).collect())
}
