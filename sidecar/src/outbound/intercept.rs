//! Intercepted connections, which nftables rules or local routes redirect to the sidecar.
//!
//! Decides from the original destination whether a connection goes to a mesh service (by virtual or
//! platform address) or leaves the mesh (passed through or refused). Rules and routes are in
//! `causeway-capture`, name lookup in `names`, and proxying in `outbound`.

mod address_route;
mod kubernetes_ips;
mod outside_call;
mod passthrough;
mod pod_views;
mod registry_addresses;
mod restricted_udp;
mod vip_listeners;

pub(crate) use kubernetes_ips::KubernetesIps;
pub(crate) use registry_addresses::RegistryAddresses;
pub(crate) use restricted_udp::UdpAliasTable;
pub(crate) use vip_listeners::{
    ApplicationPorts, InheritedVipSockets, VIP_SOCKET_PREFIX, VipListeners, VipSockets,
};

use super::error::OutboundError;
use super::http::refuse_with_response;
use super::udp::{FlowRoute, FlowRouteLookup};
use super::{
    AcceptedConnection, ConnectionProxy, ConnectionSpawner, OutboundAdmission, accept_loop,
};
use crate::egress::EgressControl;
use crate::names::NameTable;
use crate::routing::OutboundRoute;
use crate::wake_filter::poll_when_woken;
use address_route::AddressRoute;
use causeway_capture::original_destination;
use causeway_control::{AddressStatus, ControlClient};
use causeway_dns::MeshNameError;
use causeway_model::{PortKey, Transport, VipName, VipRange};
use causeway_runtime::InSpan;
use futures_util::future::BoxFuture;
use outside_call::OutsideCall;
use passthrough::OutsideConnection;
use registry_addresses::NO_ANSWER;
use restricted_udp::UdpDestination;
use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout, timeout_at};

/// Handles redirected connections. Passthrough needs no gateway and works from the start; mesh
/// connections wait for [`set_mesh`](Self::set_mesh).
pub(crate) struct Interceptor {
    admission: OutboundAdmission,
    egress: Arc<EgressControl>,
    vip_range: VipRange,
    kubernetes_ips: Option<KubernetesIps>,
    registry: Option<RegistryAddresses>,
    mesh: SetOnce<Arc<MeshHandle>>,
}

/// Access to the mesh, available once the sidecar has joined its cluster.
pub(crate) struct MeshHandle {
    pub(crate) outbound: Arc<ConnectionProxy>,
    pub(crate) names: Arc<NameTable>,
    pub(crate) control: ControlClient,
    pub(crate) vip_range: VipRange,
    pub(crate) udp_aliases: UdpAliasTable,
}

/// Where a connection to an address that is not virtual goes.
enum PlatformDestination {
    /// Into the mesh, as the registry says.
    Resolved(Box<AddressRoute>),
    /// Into the mesh, as DNS says.
    Named(OutboundRoute),
}

/// How a connection leaves the mesh.
enum MeshExit {
    Direct(OutsideConnection),
    /// Through exit proxies.
    Via(OutboundRoute),
}

impl Interceptor {
    /// Creates an interceptor that admits connections through `admission`.
    pub(crate) fn new(
        admission: OutboundAdmission,
        egress: Arc<EgressControl>,
        vip_range: VipRange,
        kubernetes_ips: Option<KubernetesIps>,
        registry: Option<RegistryAddresses>,
    ) -> Self {
        Self { admission, egress, vip_range, kubernetes_ips, registry, mesh: SetOnce::new() }
    }

    /// Enables proxying into the mesh.
    pub(crate) fn set_mesh(&self, mesh: Arc<MeshHandle>) {
        self.registry.iter().for_each(|registry| registry.set_control(mesh.control.clone()));
        // a sidecar joins once
        let _ = self.mesh.set(mesh);
    }

    /// Accepts redirected connections on `listener` until the drain begins.
    ///
    /// # Errors
    /// The listener cannot be used on this runtime.
    pub(crate) async fn listen(self: Arc<Self>, listener: std::net::TcpListener) -> io::Result<()> {
        let on_accept = |tcp, from, worker: ConnectionSpawner| {
            let src = self.mesh.get().map(|mesh| mesh.outbound.identity());
            if let Some(accepted) = self.admission.admit(tcp, from, src, None) {
                let this = Arc::clone(&self);
                let span = accepted.access.log_span();
                worker.spawn(async move { this.handle_connection(accepted).await }.in_span(span));
            }
            ControlFlow::Continue(())
        };
        accept_loop(listener, &self.admission, None, on_accept).await
    }

    async fn handle_connection(&self, accepted: AcceptedConnection) {
        match original_destination(&accepted.tcp) {
            Ok(original) => self.proxy_to(original, accepted).await,
            Err(error) => accepted.refuse(&OutboundError::NotCaptured { error: error.to_string() }),
        }
    }

    pub(crate) async fn proxy_to(&self, original: SocketAddr, mut accepted: AcceptedConnection) {
        accepted.access.dst_addr = Some(original);
        tracing::debug!(
            addr = %original, is_virtual = self.vip_range.contains(original.ip()),
            "captured the connection"
        );
        if !self.vip_range.contains(original.ip()) {
            return self.proxy_to_platform(original, accepted).await;
        }
        let found = match self.mesh(original).await {
            Ok(mesh) => {
                accepted.access.src.get_or_insert_with(|| mesh.outbound.identity());
                route(&mesh.names, self.vip_range, original, Transport::Tcp)
                    .await
                    .map(|route| (mesh, route))
            }
            Err(failure) => Err(failure),
        };
        match found {
            Ok((mesh, route)) => Arc::clone(&mesh.outbound).proxy_connection(accepted, route).await,
            Err(failure) => accepted.refuse(&failure),
        }
    }

    async fn proxy_to_platform(&self, original: SocketAddr, mut accepted: AcceptedConnection) {
        // boxed, so that the state of the lookup is freed afterwards
        let find = |is_open| Box::pin(self.find_destination(original, is_open));
        let found = match find(false).await.transpose() {
            Some(found) => found,
            None => {
                let mut call = OutsideCall::new(&self.egress, original);
                let connected = Box::pin(self.leave_mesh(&mut call, original, &accepted.tcp)).await;
                // Connecting to a new Service waits for kube-proxy. It may be meshed by now.
                let again = match self.registry {
                    Some(_) => find(matches!(connected, Ok(MeshExit::Direct(_)))).await.transpose(),
                    None => None,
                };
                match again {
                    Some(found) => found,
                    None => return Box::pin(self.proxy_outside(call, connected, accepted)).await,
                }
            }
        };
        let (route, mut resolved) = match found {
            Ok(PlatformDestination::Resolved(resolved)) => (resolved.route.clone(), Some(resolved)),
            Ok(PlatformDestination::Named(route)) => (route, None),
            Err(failure) => return Box::pin(refuse_with_response(accepted, &failure)).await,
        };
        let mesh = self.mesh.wait().await;
        accepted.access.src.get_or_insert_with(|| mesh.outbound.identity());
        let follow = pin!(async {
            if let Some(resolved) = &mut resolved {
                resolved.follow(&mesh.control).await
            }
            std::future::pending::<!>().await
        });
        tokio::select! {
            () = Arc::clone(&mesh.outbound).proxy_connection(accepted, route) => {}
            never = poll_when_woken(follow) => match never {},
        }
    }

    async fn leave_mesh(
        &self,
        call: &mut OutsideCall<'_>,
        addr: SocketAddr,
        tcp: &tokio::net::TcpStream,
    ) -> Result<MeshExit, OutboundError> {
        let limit = self.admission.limits.connect_timeout.get();
        let Some(service) = call.admit(tcp, limit).await? else {
            tracing::debug!(%addr, "connecting outside the mesh");
            return OutsideConnection::connect(&self.admission, addr).await.map(MeshExit::Direct);
        };
        tracing::debug!(%service, "leaving the mesh through an exit");
        let name = VipName { service: service.clone(), cluster: None };
        match timeout(limit, async { self.mesh.wait().await.names.find(name).await }).await {
            Ok(Ok(name)) => Ok(MeshExit::Via(OutboundRoute::to(&name, PortKey::tcp(addr.port())))),
            Ok(Err(MeshNameError::Unknown)) => Err(OutboundError::ServiceUnknown { service }),
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot resolve the exit");
                Err(OutboundError::NoGateway { service })
            }
            Err(_elapsed) => Err(OutboundError::NoGateway { service }),
        }
    }

    async fn proxy_outside(
        &self,
        call: OutsideCall<'_>,
        exit: Result<MeshExit, OutboundError>,
        mut accepted: AcceptedConnection,
    ) {
        if !matches!(exit, Ok(MeshExit::Direct(_))) {
            call.record(exit.as_ref().err(), &mut accepted.access);
        }
        match exit {
            Ok(MeshExit::Direct(outside)) => outside.relay(call, &self.admission, accepted).await,
            Ok(MeshExit::Via(route)) => {
                let outbound = Arc::clone(&self.mesh.wait().await.outbound);
                Box::pin(outbound.proxy_connection(accepted, route)).await;
            }
            Err(refusal @ OutboundError::OutsideDenied(_)) => {
                Box::pin(refuse_with_response(accepted, &refusal)).await
            }
            Err(failure) => accepted.refuse(&failure),
        }
    }

    /// `None` if `addr` is outside the mesh. `is_open` tells that it has accepted a connection.
    async fn find_destination(
        &self,
        addr: SocketAddr,
        is_open: bool,
    ) -> Result<Option<PlatformDestination>, OutboundError> {
        let deadline = Instant::now() + self.admission.limits.connect_timeout.get();
        let Some(registry) = &self.registry else { return self.find_by_dns(addr, deadline).await };
        let status = registry.status(addr, deadline).await?;
        tracing::debug!(?status, "looked up the address");
        let answer = match status {
            AddressStatus::Vacant if is_open => {
                registry.wait_listed(addr, deadline).await;
                registry.look_up(addr, deadline).await?
            }
            AddressStatus::Outside | AddressStatus::Vacant => return Ok(None),
            AddressStatus::Unsupported => return self.find_by_dns(addr, deadline).await,
            AddressStatus::Meshed => registry.look_up(addr, deadline).await?,
        };
        let control = &self.mesh.wait().await.control;
        let Some(resolved) = AddressRoute::new(answer, control) else {
            tracing::debug!("the registry says that the port is outside the mesh");
            return Ok(None);
        };
        resolved.wait_for_service(control, deadline).await;
        Ok(Some(PlatformDestination::Resolved(Box::new(resolved))))
    }

    /// Finds the destination for gateways that know no Kubernetes addresses.
    async fn find_by_dns(
        &self,
        addr: SocketAddr,
        deadline: Instant,
    ) -> Result<Option<PlatformDestination>, OutboundError> {
        let Some(ips) = &self.kubernetes_ips else { return Ok(None) };
        let Some(found) = ips.service(addr.ip()).await else {
            tracing::debug!("DNS knows no service at the address");
            return Ok(None);
        };
        let route = async { ips.route(found, addr, &self.mesh.wait().await.names).await };
        match timeout_at(deadline, route).await {
            Ok(Ok(route)) => Ok(route.map(PlatformDestination::Named)),
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot resolve the service at the address");
                Err(OutboundError::AddressUnresolved { addr, why: NO_ANSWER })
            }
            Err(_elapsed) => Err(OutboundError::AddressUnresolved { addr, why: NO_ANSWER }),
        }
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

impl FlowRouteLookup for MeshHandle {
    fn dialed(&self, to: SocketAddr) -> SocketAddr {
        self.udp_aliases.find(to).map_or(to, |destination| destination.addr)
    }

    fn route(&self, to: SocketAddr) -> BoxFuture<'_, Result<FlowRoute, OutboundError>> {
        Box::pin(async move {
            let Some(UdpDestination { service, .. }) = self.udp_aliases.find(to) else {
                let route = route(&self.names, self.vip_range, to, Transport::Udp).await?;
                return Ok(FlowRoute { route, subscription: None });
            };
            let subscription = self.control.subscribe(&service);
            let route =
                OutboundRoute::new(service, PortKey::udp(to.port()), subscription.receiver());
            Ok(FlowRoute { route, subscription: Some(subscription) })
        })
    }
}

/// Logs a failed accept on a listener of captured connections.
pub(super) fn log_accept_error(listen: Option<SocketAddr>, error: &io::Error) {
    tracing::warn!(?listen, %error, "cannot accept a connection");
}

/// Resolves a virtual address to a route.
async fn route(
    names: &NameTable,
    range: VipRange,
    to: SocketAddr,
    transport: Transport,
) -> Result<OutboundRoute, OutboundError> {
    let unknown = || OutboundError::VipUnknown { addr: to };
    let vip = range.vip(to.ip()).ok_or_else(unknown)?;
    let name = names.by_vip(vip).await.map_err(|error| match error {
        MeshNameError::Unknown => unknown(),
        MeshNameError::Unavailable(why) => OutboundError::VipUnavailable { addr: to, why },
    })?;
    Ok(OutboundRoute::to(&name, PortKey { port: to.port(), transport }))
}

#[cfg(test)]
mod tests;
