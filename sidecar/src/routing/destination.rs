//! The service and port that outbound traffic is sent to.

use crate::names::{ActiveName, ServiceWatch};
use causeway_model::{PortKey, ServiceName};
use std::fmt;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The destination of a connection, with the service's current view.
#[derive(Clone)]
pub(crate) struct OutboundRoute {
    /// The service.
    pub(crate) service: ServiceName,
    /// The port of the service.
    pub(crate) port: PortKey,
    pub(crate) view: ServiceWatch,
    /// Set if the application dialed an address of the platform, or of a member.
    pub(crate) dialed: Option<Arc<DialedAddress>>,
    /// Whether the application dialed a virtual address.
    pub(crate) is_virtual: bool,
    /// Whether a route lets this TCP connection leave the cluster because of load.
    pub(crate) tcp_overflow: bool,
    /// The client for which an ingress calls.
    pub(crate) client: Option<std::net::IpAddr>,
}

/// An address whose owner can change while a connection to it is open.
#[derive(Debug)]
pub(crate) struct DialedAddress {
    /// It names one instance, so the service's routes and affinity do not apply.
    pub(crate) is_direct: bool,
    /// Cancelled when it leads somewhere else.
    pub(crate) reassigned: CancellationToken,
}

impl OutboundRoute {
    pub(crate) fn new(service: ServiceName, port: PortKey, view: ServiceWatch) -> Self {
        Self {
            service,
            port,
            view,
            dialed: None,
            is_virtual: false,
            tcp_overflow: false,
            client: None,
        }
    }

    /// The route to `port` of `name`.
    pub(crate) fn to(name: &ActiveName, port: PortKey) -> Self {
        let member =
            || Arc::new(DialedAddress { is_direct: true, reassigned: CancellationToken::new() });
        Self {
            dialed: name.name.is_member().then(member),
            is_virtual: true,
            ..Self::new(name.name.service.clone(), port, name.view.clone())
        }
    }

    /// Whether the application chose the endpoint itself.
    pub(crate) fn is_direct(&self) -> bool {
        self.dialed.as_ref().is_some_and(|dialed| dialed.is_direct)
    }

    /// Resolves when further requests need a new connection, because the address changed owners.
    pub(crate) async fn reassigned(&self) {
        match &self.dialed {
            Some(dialed) => dialed.reassigned.cancelled().await,
            None => std::future::pending().await,
        }
    }
}

impl fmt::Display for OutboundRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.service, self.port)
    }
}
