//! A plain QUIC client endpoint for a process that has no overlay keys yet.

use super::limit_packet_size;
use crate::error::ConnectError;
use crate::quinn_config::{client_config, endpoint_config};
use crate::settings::{STANDARD_DATAGRAM, TransportSettings};
use crate::tunnel::{FirstContactSocket, TunnelDialer, TunnelMetrics};
use crate::udp::{self, PortUse};
use causeway_model::{ClusterId, NodeId};
use causeway_wire::{Cid, CloseCode};
use quinn::{Connecting, Runtime, TokioRuntime, TransportConfig};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// A QUIC client on its own UDP port. Used by sidecars before they have keys, and by gateways to
/// join a cluster or accept a link. Clones share it.
#[derive(Clone, Debug)]
pub struct BootstrapEndpoint {
    endpoint: quinn::Endpoint,
    v6: bool,
    control: Arc<TransportConfig>,
}

impl BootstrapEndpoint {
    /// Binds a free UDP port on `ip`; `::` is dual-stack. Call it on the runtime that will drive
    /// it.
    ///
    /// # Errors
    /// [`ConnectError::Endpoint`] on an OS error or outside a runtime.
    pub fn bind(ip: IpAddr, settings: &TransportSettings) -> Result<Self, ConnectError> {
        tokio::runtime::Handle::try_current()
            .map_err(|error| ConnectError::Endpoint(io::Error::other(error)))?;
        let mut settings = settings.clamped();
        settings.datagram_size = settings.datagram_size.min(STANDARD_DATAGRAM);
        // packets to this endpoint are not forwarded, so its IDs need no structure
        let mut config = endpoint_config(|| Cid(rand::random()), None);
        limit_packet_size(&mut config, settings.clamped().datagram_size)?;
        let socket = udp::bind(SocketAddr::new(ip, 0), PortUse::Exclusive)
            .map_err(ConnectError::Endpoint)?
            .into();
        let mut socket = TokioRuntime.wrap_udp_socket(socket).map_err(ConnectError::Endpoint)?;
        if settings.tcp_fallback {
            let dialer = TunnelDialer { sources: vec![ip], metrics: TunnelMetrics::default() };
            socket = Arc::new(FirstContactSocket::new(socket, dialer));
        }
        let endpoint =
            quinn::Endpoint::new_with_abstract_socket(config, None, socket, Arc::new(TokioRuntime))
                .map_err(ConnectError::Endpoint)?;
        Ok(Self { endpoint, v6: ip.is_ipv6(), control: Arc::new(settings.control()) })
    }

    /// Starts a control connection to gateway `node` of `cluster` at `addr`. [`NodeId::ANY`]
    /// accepts any gateway there.
    ///
    /// # Errors
    /// [`ConnectError::Tls`], or [`ConnectError::Connect`], which includes an unreachable address
    /// family.
    pub fn connect(
        &self,
        addr: SocketAddr,
        cluster: ClusterId,
        node: NodeId,
        tls: Arc<rustls::ClientConfig>,
        server_name: &str,
    ) -> Result<Connecting, ConnectError> {
        let config =
            client_config(tls, &self.control, move || Cid::gateway(cluster, node, rand::random()))?;
        Ok(self.endpoint.connect_with(config, addr, server_name)?)
    }

    /// Filters `addrs` to the address families that this endpoint can reach, keeping their order.
    pub fn reachable(&self, addrs: &[SocketAddr]) -> Vec<SocketAddr> {
        addrs.iter().copied().filter(|addr| self.v6 || addr.is_ipv4()).collect()
    }

    /// Closes all connections.
    pub fn close(&self, code: CloseCode, message: &str) {
        self.endpoint.close(code.code().into(), message.as_bytes());
    }

    /// Waits until all connections have closed.
    pub async fn wait_idle(&self) {
        self.endpoint.wait_idle().await;
    }
}
