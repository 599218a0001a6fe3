//! Finds the destination of a new UDP flow.

use crate::outbound::error::OutboundError;
use crate::routing::OutboundRoute;
use crate::udp::FlowKey;
use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;

/// Resolves virtual addresses to routes.
pub(crate) trait VipRouteLookup: Send + Sync + 'static {
    /// The route for datagrams sent to `to`.
    ///
    /// # Errors
    /// The address is unassigned, or the lookup failed.
    fn route(&self, to: SocketAddr) -> BoxFuture<'static, Result<OutboundRoute, OutboundError>>;
}

/// How a listener's flows are routed.
#[derive(Clone)]
pub(crate) enum FlowRoutes {
    /// All to one port of a service.
    One(OutboundRoute),
    /// By each flow's virtual address.
    ByAddress(Arc<dyn VipRouteLookup>),
}

impl FlowRoutes {
    pub(super) async fn find(&self, key: FlowKey) -> Result<OutboundRoute, OutboundError> {
        match self {
            Self::One(route) => Ok(route.clone()),
            // without a destination this fails, since the source is not a virtual address
            Self::ByAddress(lookup) => lookup.route(key.to.unwrap_or(key.from)).await,
        }
    }
}
