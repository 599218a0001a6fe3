//! Intercepted connections, which nftables rules or local routes redirect to the sidecar.
//!
//! Decides from the original destination whether a connection goes to a mesh service (by virtual
//! address) or leaves the mesh (passed through or refused). Rules and routes are in
//! `causeway-capture`, name lookup in `names`, and proxying in `outbound`.

mod kubernetes_ips;
mod passthrough;
mod pod_views;
mod vip_listeners;

pub(crate) use kubernetes_ips::KubernetesIps;
pub(crate) use vip_listeners::{
    ApplicationPorts, InheritedVipSockets, VIP_SOCKET_PREFIX, VipListeners, VipSockets,
};

use super::error::OutboundError;
use super::udp::VipRouteLookup;
use super::{AcceptedConnection, OutboundAdmission, OutboundProxy, accept_loop};
use crate::config::OutsidePolicy;
use crate::names::{NameTable, NameTableError};
use crate::routing::OutboundRoute;
use causeway_capture::original_destination;
use causeway_model::{PortKey, Transport, Vip};
use kubernetes_ips::LOOKUP_TIMEOUT;
use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::SetOnce;
use tokio::time::timeout;

/// Handles redirected connections. Passthrough needs no gateway and works from the start; mesh
/// connections wait for [`set_mesh`](Self::set_mesh).
pub(crate) struct Interceptor {
    admission: OutboundAdmission,
    outside: OutsidePolicy,
    kubernetes_ips: Option<KubernetesIps>,
    mesh: SetOnce<Arc<MeshHandle>>,
}

/// Access to the mesh, available once the sidecar has joined its cluster.
pub(crate) struct MeshHandle {
    pub(crate) outbound: Arc<OutboundProxy>,
    pub(crate) names: Arc<NameTable>,
}

impl Interceptor {
    /// Creates an interceptor that admits connections through `admission`.
    pub(crate) fn new(
        admission: OutboundAdmission,
        outside: OutsidePolicy,
        kubernetes_ips: Option<KubernetesIps>,
    ) -> Self {
        Self { admission, outside, kubernetes_ips, mesh: SetOnce::new() }
    }

    /// Enables proxying into the mesh.
    pub(crate) fn set_mesh(&self, mesh: Arc<MeshHandle>) {
        // a sidecar joins once
        let _ = self.mesh.set(mesh);
    }

    /// Accepts redirected connections on `listener` until the drain begins.
    ///
    /// # Errors
    /// The listener cannot be used on this runtime.
    pub(crate) async fn listen(self: Arc<Self>, listener: std::net::TcpListener) -> io::Result<()> {
        let on_accept = |tcp, from| {
            let src = self.mesh.get().map(|mesh| mesh.outbound.identity());
            if let Some(accepted) = self.admission.admit(tcp, from, src, None) {
                let this = Arc::clone(&self);
                tokio::spawn(async move { this.handle_connection(accepted).await });
            }
            ControlFlow::Continue(())
        };
        accept_loop(listener, &self.admission.drain, None, on_accept).await
    }

    async fn handle_connection(&self, accepted: AcceptedConnection) {
        match original_destination(&accepted.tcp) {
            Ok(original) => self.proxy_to(original, accepted).await,
            Err(error) => accepted.refuse(&OutboundError::NotCaptured { error: error.to_string() }),
        }
    }

    async fn proxy_to(&self, original: SocketAddr, mut accepted: AcceptedConnection) {
        accepted.access.dst_addr = Some(original);
        if !Vip::contains(original.ip()) {
            let Some((mesh, route)) = self.route_kubernetes_ip(original).await else {
                return self.outside.proxy(&self.admission, accepted, original).await;
            };
            accepted.access.src.get_or_insert_with(|| mesh.outbound.identity());
            return Arc::clone(&mesh.outbound).proxy_connection(accepted, route).await;
        }
        let found = match self.mesh(original).await {
            Ok(mesh) => {
                accepted.access.src.get_or_insert_with(|| mesh.outbound.identity());
                route(&mesh.names, original, Transport::Tcp).await.map(|route| (mesh, route))
            }
            Err(failure) => Err(failure),
        };
        match found {
            Ok((mesh, route)) => Arc::clone(&mesh.outbound).proxy_connection(accepted, route).await,
            Err(failure) => accepted.refuse(&failure),
        }
    }

    /// Routes a connection to a Kubernetes address, if that belongs to a mesh service.
    async fn route_kubernetes_ip(
        &self,
        original: SocketAddr,
    ) -> Option<(&Arc<MeshHandle>, OutboundRoute)> {
        let ips = self.kubernetes_ips.as_ref()?;
        let found = ips.service(original.ip()).await?;
        // a sidecar that has just started joins almost immediately
        let mesh = timeout(LOOKUP_TIMEOUT, self.mesh.wait()).await.ok()?;
        let port = PortKey { port: original.port(), transport: Transport::Tcp };
        Some((mesh, ips.route(found, original, port, &mesh.names).await?))
    }

    /// Waits up to the connect timeout for the sidecar to join, on behalf of a connection to
    /// `addr`.
    async fn mesh(&self, addr: SocketAddr) -> Result<&Arc<MeshHandle>, OutboundError> {
        let limit = self.admission.limits.connect_timeout.get();
        timeout(limit, self.mesh.wait()).await.map_err(|_| {
            let why = "no gateway has responded since the sidecar started".to_owned();
            OutboundError::VipUnavailable { addr, why }
        })
    }
}

impl VipRouteLookup for MeshHandle {
    fn route(
        &self,
        to: SocketAddr,
    ) -> Pin<Box<dyn Future<Output = Result<OutboundRoute, OutboundError>> + Send>> {
        let names = Arc::clone(&self.names);
        Box::pin(async move { route(&names, to, Transport::Udp).await })
    }
}

/// Resolves a virtual address to a route.
async fn route(
    names: &NameTable,
    to: SocketAddr,
    transport: Transport,
) -> Result<OutboundRoute, OutboundError> {
    let unknown = || OutboundError::VipUnknown { addr: to };
    let vip = Vip::from_ip(to.ip()).ok_or_else(unknown)?;
    let name = names.by_vip(vip).await.map_err(|error| match error {
        NameTableError::Unknown => unknown(),
        NameTableError::Unavailable(why) => OutboundError::VipUnavailable { addr: to, why },
    })?;
    Ok(OutboundRoute::to(&name, PortKey { port: to.port(), transport }))
}

#[cfg(test)]
mod tests;
