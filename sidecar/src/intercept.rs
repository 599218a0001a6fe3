//! Captured: connections that the application meant for somewhere else, which rules or local routes bring here.
//!
//! Owns where each was meant to go: to a name of the mesh, by its virtual address, or out of the mesh, which is passed on untouched
//! or refused. Rules and routes are `causeway-capture`'s, names `names`', and what is carried through the mesh `outbound`'s.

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

/// The connections that rules redirect. Those out of the mesh need no gateway and are carried from
/// the start; the mesh's wait for [`set_mesh`](Self::begin).
pub(crate) struct Interceptor {
    admission: OutboundAdmission,
    outside: OutsidePolicy,
    kubernetes_ips: Option<KubernetesIps>,
    mesh: SetOnce<Arc<MeshHandle>>,
}

/// The way into the mesh, which there is once the sidecar is a member of its cluster.
pub(crate) struct MeshHandle {
    pub(crate) outbound: Arc<OutboundProxy>,
    pub(crate) names: Arc<NameTable>,
}

impl Interceptor {
    /// Connections that come in by `entrance`.
    pub(crate) fn new(
        admission: OutboundAdmission,
        outside: OutsidePolicy,
        kubernetes_ips: Option<KubernetesIps>,
    ) -> Self {
        Self { admission, outside, kubernetes_ips, mesh: SetOnce::new() }
    }

    /// From now on what is for the mesh goes there by `inside`.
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
                    let Some(accepted) = self.admission.admit(tcp, from, src, None) else { continue };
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

    /// Where a connection to an address of the Kubernetes cluster goes, if that is of a service in the mesh.
    async fn route_kubernetes_ip(&self, original: SocketAddr) -> Option<(&Arc<MeshHandle>, OutboundRoute)> {
        let ips = self.kubernetes_ips.as_ref()?;
        let found = ips.service(original.ip()).await?;
        // a sidecar that has just started joins within a moment
        let mesh = timeout(LOOKUP_TIMEOUT, self.mesh.wait()).await.ok()?;
        let port = PortKey { port: original.port(), transport: Transport::Tcp };
        Some((mesh, ips.route(found, original, port, &mesh.names).await?))
    }

    /// The way into the mesh, for which a connection to `addr` waits as long as for a service.
    async fn mesh(&self, addr: SocketAddr) -> Result<&Arc<MeshHandle>, OutboundError> {
        let limit = self.admission.limits.connect_timeout.get();
        timeout(limit, self.mesh.wait()).await.map_err(|_| {
            let why = "no gateway has answered since the sidecar started".to_owned();
            OutboundError::VipUnavailable { addr, why }
        })
    }
}

impl MeshHandle {
    /// Who the workload is.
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

/// Where what was sent to a virtual address goes.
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

/// The next connection. What cannot be accepted is logged, and waited for.
pub(crate) async fn accept(listener: &TcpListener) -> (tokio::net::TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, listen = ?listener.local_addr().ok(), %error, "cannot accept a connection");
                tokio::time::sleep(crate::outbound::ACCEPT_BACKOFF).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
