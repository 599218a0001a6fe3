//! The service and port that outbound traffic is sent to.

use crate::names::{ActiveName, ServiceWatch};
use causeway_model::{PortKey, ServiceName};
use std::fmt;

/// The destination of a connection, with the service's current view.
#[derive(Clone)]
pub(crate) struct OutboundRoute {
    /// The service.
    pub(crate) service: ServiceName,
    /// The port of the service.
    pub(crate) port: PortKey,
    pub(crate) view: ServiceWatch,
}

impl OutboundRoute {
    /// The route to `port` of `name`.
    pub(crate) fn to(name: &ActiveName, port: PortKey) -> Self {
        Self { service: name.name.service.clone(), port, view: name.view.clone() }
    }
}

impl fmt::Display for OutboundRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.service, self.port)
    }
}
