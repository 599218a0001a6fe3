//! Intercepted connections, which nftables rules or local routes redirect to the sidecar.
//!
//! Decides from the original destination whether a connection goes to a mesh service (by virtual
//! address) or leaves the mesh (passed through or refused). Rules and routes are in
//! `causeway-capture`, name lookup in `names`, and proxying in `outbound`.

mod admission;
mod kubernetes_ips;
mod passthrough;
mod pod_views;
mod vip_listeners;

pub(crate) use admission::OutboundAdmission;
pub(crate) use kubernetes_ips::KubernetesIps;
pub use passthrough::OutsidePolicy;
pub(crate) use vip_listeners::{
    ApplicationPorts, InheritedVipSockets, VIP_SOCKET_PREFIX, VipListeners, VipSockets,
};

use kubernetes_ips::LOOKUP_TIMEOUT;

use crate::names::{NameTable, NameTableError};
use crate::outbound::{AcceptedConnection, OutboundProxy, OutboundRoute};
use crate::outbound_error::OutboundError;
use crate::udp::VipRouteLookup;
use causeway_capture::original_destination;
use causeway_model::{PortKey, SpiffeId, Transport, Vip};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::SetOnce;
use tokio::time::timeout;

const LOG_TARGET: &str = "causeway_sidecar::captured";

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
        let listener = crate::outbound::with_nodelay(listener)?;
        let mut draining = pin!(self.admission.drain.started());
        loop {
            tokio::select! {
                () = &mut draining => return Ok(()),
                (tcp, from) = accept(&listener) => {
                    let src = self.mesh.get().map(|mesh| mesh.identity());
                    let Some(accepted) = self.admission.admit(
                        tcp, from, src, None
                    ) else { continue };
                    let this = Arc::clone(&self);
                    tokio::spawn(async move { this.handle_connection(accepted).await });
                }
            }
        }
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
            accepted.access.src.get_or_insert_with(|| mesh.identity());
            return Arc::clone(&mesh.outbound).run(accepted, route).await;
        }
        let found = match self.mesh(original).await {
            Ok(mesh) => {
                accepted.access.src.get_or_insert_with(|| mesh.identity());
                route(&mesh.names, original, Transport::Tcp).await.map(|route| (mesh, route))
            }
            Err(failure) => Err(failure),
        };
        match found {
            Ok((mesh, route)) => Arc::clone(&mesh.outbound).run(accepted, route).await,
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

impl MeshHandle {
    /// The workload's identity.
    fn identity(&self) -> SpiffeId {
        self.outbound.svid.current().id().clone()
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
    let nobody = || OutboundError::VipUnknown { addr: to };
    let vip = Vip::from_ip(to.ip()).ok_or_else(nobody)?;
    let name = names.by_vip(vip).await.map_err(|error| match error {
        NameTableError::Unknown => nobody(),
        NameTableError::Unavailable(why) => OutboundError::VipUnavailable { addr: to, why },
    })?;
    Ok(OutboundRoute::to(&name, PortKey { port: to.port(), transport }))
}

/// Accepts the next connection. Logs errors and retries after a pause.
pub(crate) async fn accept(listener: &TcpListener) -> (tokio::net::TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                tracing::warn!(
                    target: LOG_TARGET, listen = ?listener.local_addr().ok(), %error,
                    "cannot accept a connection"
                );
                tokio::time::sleep(crate::outbound::ACCEPT_BACKOFF).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
