//! Reads the proxy ports that the EndpointSlices of imports record.

use causeway_api::ListenerAssignment;
use k8s_openapi::api::discovery::v1::{EndpointPort, EndpointSlice};
use kube::ResourceExt;

/// EndpointSlice annotation with the name of the imported service.
pub(crate) const SERVICE_ANNOTATION: &str = "causeway.mesh/service";

/// The proxy listeners that an EndpointSlice requires; `None` if it does not belong to an import.
pub(crate) fn proxy_listeners(slice: &EndpointSlice) -> Option<Vec<ListenerAssignment>> {
    let service = slice.annotations().get(SERVICE_ANNOTATION)?;
    let listener = |port: &EndpointPort| {
        // The name ends in the service port, as in `http-80`.
        let number = port.name.as_deref()?.rsplit('-').next()?.parse().ok()?;
        let listen = u16::try_from(port.port?).ok()?;
        Some(ListenerAssignment { listen, service: service.clone(), port: number })
    };
    Some(slice.ports.iter().flatten().filter_map(listener).collect())
}
