//! Finds the destination of a new UDP flow.

use crate::outbound::error::OutboundError;
use crate::routing::OutboundRoute;
use crate::udp::FlowKey;
use causeway_control::ServiceSubscription;
use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;

/// The route of one flow.
pub(crate) struct FlowRoute {
    pub(crate) route: OutboundRoute,
    /// Keeps the route's view up to date, unless a name or a listener does.
    pub(crate) subscription: Option<ServiceSubscription>,
}

/// Resolves the destinations of captured datagrams to routes.
pub(crate) trait FlowRouteLookup: Send + Sync + 'static {
    /// The address that the application has used for datagrams that arrive at `to`.
    fn dialed(&self, to: SocketAddr) -> SocketAddr;

    /// The route for datagrams sent to `to`.
    ///
    /// # Errors
    /// The address is unassigned, or the lookup failed.
    fn route(&self, to: SocketAddr) -> BoxFuture<'_, Result<FlowRoute, OutboundError>>;
}

/// How a listener's flows are routed.
#[derive(Clone)]
pub(crate) enum FlowRoutes {
    /// All to one port of a service.
    One(OutboundRoute),
    /// By each flow's destination.
    ByAddress(Arc<dyn FlowRouteLookup>),
}

impl FlowRoutes {
    /// The address that the application has used, if the flow was captured.
    pub(super) fn dialed(&self, key: FlowKey) -> Option<SocketAddr> {
        match self {
            Self::One(_) => key.to,
            Self::ByAddress(lookup) => key.to.map(|to| lookup.dialed(to)),
        }
    }

    pub(super) async fn find(&self, key: FlowKey) -> Result<FlowRoute, OutboundError> {
        match self {
            Self::One(route) => Ok(FlowRoute { route: route.clone(), subscription: None }),
            // without a destination this fails, since the source is not a virtual address
            Self::ByAddress(lookup) => lookup.route(key.to.unwrap_or(key.from)).await,
        }
    }
}
