//! QUIC endpoints over the overlay, and plain ones for the first contact with a gateway.
//!
//! Maps destinations to connection IDs. The caller's rustls configuration authenticates peers.

mod bootstrap;
mod large_packets;
mod lost_close;

use crate::congestion::CongestionHandle;
use crate::error::ConnectError;
use crate::overlay::{Overlay, fragment_size, virtual_addr};
use crate::quinn_config::{client_config, endpoint_config, server_config};
use crate::settings::TransportSettings;
use causeway_model::{ClusterId, NodeId, ServiceHandle};
use causeway_wire::{Cid, CidKind, CloseCode};
use quinn::{Connecting, Connection, EndpointConfig, Incoming, ServerConfig, TransportConfig};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::Duration;

pub use bootstrap::BootstrapEndpoint;
pub(crate) use large_packets::LargePacketEndpoint;

/// How long a connection uses one ID. Far above the idle timeout, because rotating IDs is traffic
/// and would keep idle connections alive. Finite, because an epoch's key can be retired only when
/// no connection uses it.
const CID_LIFETIME: Duration = Duration::from_secs(3600);

/// The lowest initial RTT derived from a known path. It leaves the server time for its handshake.
const MIN_KNOWN_RTT: Duration = Duration::from_millis(20);

/// Maximum number of handshakes waiting to be accepted. Further ones are refused.
const MAX_INCOMING: usize = 1024;
/// Maximum bytes buffered per handshake before it is accepted, enough for the first flight.
const INCOMING_BUFFER_SIZE: u64 = 64 << 10;
/// Maximum bytes buffered for all waiting handshakes.
const INCOMING_BUFFER_TOTAL: u64 = 16 << 20;

/// The destination of a connection over the overlay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverlayDestination {
    /// One workload, by the ENDPOINT id from its cluster. The random half is regenerated for each
    /// connection.
    ///
    /// A WORKLOAD id is used unchanged and must not be reused: quinn's server treats any first
    /// flight to a live connection's initial ID as part of that connection.
    Workload(Cid),
    /// Any endpoint of a service, chosen by its cluster's gateway.
    Service {
        /// The cluster that exports the service.
        cluster: ClusterId,
        /// The handle that it is exported under.
        handle: ServiceHandle,
    },
    /// A gateway.
    Gateway {
        /// Its cluster.
        cluster: ClusterId,
        /// Its node id, or [`NodeId::ANY`].
        node: NodeId,
    },
}

impl OverlayDestination {
    /// The initial destination connection ID. Differs on every call, except for a WORKLOAD id.
    fn cid(self) -> Cid {
        match self {
            Self::Workload(cid) if cid.kind() == Some(CidKind::Endpoint) => {
                cid.with_random(rand::random())
            }
            Self::Workload(cid) => cid,
            Self::Service { cluster, handle } => Cid::service(cluster, handle, rand::random()),
            Self::Gateway { cluster, node } => Cid::gateway(cluster, node, rand::random()),
        }
    }
}

/// The purpose of a connection, which determines its flow control windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionKind {
    /// Traffic between sidecars.
    Data,
    /// Control messages.
    Control,
}

/// A client and server QUIC endpoint over an overlay. Clones share it.
#[derive(Clone, Debug)]
pub struct OverlayEndpoint {
    endpoint: quinn::Endpoint,
    overlay: Overlay,
    settings: Arc<TransportSettings>,
    server: Option<Arc<ServerConfig>>,
    /// The datagram size that the server is configured for.
    server_datagram: Arc<AtomicU16>,
    control: Arc<TransportConfig>,
    large_packets: Option<Arc<LargePacketEndpoint>>,
}

impl OverlayEndpoint {
    /// Creates an endpoint over `overlay`, which accepts data connections if `server` is given.
    /// Call it on the runtime that will drive it, and only once per overlay.
    ///
    /// # Errors
    /// [`ConnectError::Endpoint`] outside a runtime, [`ConnectError::Tls`] if `server` is
    /// unsuitable for QUIC.
    pub fn new(
        overlay: &Overlay,
        server: Option<Arc<rustls::ServerConfig>>,
        settings: &TransportSettings,
    ) -> Result<Self, ConnectError> {
        tokio::runtime::Handle::try_current()
            .map_err(|error| ConnectError::Endpoint(io::Error::other(error)))?;
        let data_server = Arc::new(for_routes(settings, overlay).data_server());
        let server = server.map(|tls| data_server_config(tls, &data_server)).transpose()?;
        let cids = overlay.clone();
        // Connections start only once there is a key, and keys are never removed. The random
        // fallback is unroutable.
        let generate = move || cids.mint().unwrap_or_else(|| Cid(rand::random()));
        let mut config = endpoint_config(generate, Some(CID_LIFETIME));
        limit_packet_size(&mut config, settings.max_packet())?;
        let endpoint = quinn::Endpoint::new_with_abstract_socket(
            config,
            server.clone(),
            overlay.socket(),
            overlay.runtime(),
        )
        .map_err(ConnectError::Endpoint)?;
        let large_packets = if settings.has_large_packets() { server.as_ref() } else { None };
        let large_packets = large_packets
            .map(|server| Arc::new(LargePacketEndpoint::new(&endpoint, overlay, server, settings)));
        Ok(Self {
            endpoint,
            large_packets,
            overlay: overlay.clone(),
            settings: Arc::new(settings.clone()),
            server: server.map(Arc::new),
            server_datagram: Arc::default(),
            control: Arc::new(settings.sidecar_session()),
        })
    }

    /// Starts a connection. The future resolves when the local handshake completes; only the peer's
    /// first message confirms that it accepted the connection.
    ///
    /// # Errors
    /// [`ConnectError::NotAttached`] before the overlay has keys. [`ConnectError::Tls`] or
    /// [`ConnectError::Connect`] for an unusable configuration, name or endpoint.
    pub fn connect(
        &self,
        destination: OverlayDestination,
        tls: Arc<rustls::ClientConfig>,
        server_name: &str,
        kind: ConnectionKind,
    ) -> Result<Connecting, ConnectError> {
        if self.overlay.attachment().is_none_or(|attachment| attachment.cid_keys.newest().is_none())
        {
            return Err(ConnectError::NotAttached);
        }
        let transport = match kind {
            ConnectionKind::Data => &Arc::new(self.data_client(destination)),
            ConnectionKind::Control => &self.control,
        };
        let config = client_config(tls, transport, move || destination.cid())?;
        Ok(self.endpoint.connect_with(config, virtual_addr(), server_name)?)
    }

    fn data_client(&self, destination: OverlayDestination) -> TransportConfig {
        let mut config = for_routes(&self.settings, &self.overlay).data_client();
        let known = destination.cid().cluster().and_then(|cluster| self.known_rtt(cluster));
        if let Some(rtt) = known {
            // quinn repeats the first flight after three times this value
            config
                .initial_rtt((rtt / 2).max(self.settings.clamped().initial_rtt.min(MIN_KNOWN_RTT)));
        }
        config
    }

    /// The RTT to `cluster` that earlier connections or a gateway measured.
    pub fn known_rtt(&self, cluster: ClusterId) -> Option<Duration> {
        self.overlay.known_paths().rtt(cluster)
    }

    /// Lets an authenticated `connection` to `cluster` start with the bandwidth that earlier ones
    /// measured, and record its own measurements for later ones.
    pub fn share_path(&self, connection: &Connection, cluster: ClusterId) {
        CongestionHandle::of(connection).set_path(self.overlay.known_paths().entry(cluster));
    }

    /// The next incoming handshake; `None` once the endpoint is closed.
    pub async fn accept(&self) -> Option<Incoming> {
        let mut incoming = self.endpoint.accept().await?;
        while fragment_size(incoming.remote_address()).is_some() {
            match &self.large_packets {
                Some(large_packets) => large_packets.dispatch(incoming),
                None => incoming.ignore(),
            }
            incoming = self.endpoint.accept().await?;
        }
        let size = self.overlay.max_datagram();
        if self.server_datagram.swap(size, Relaxed) != size
            && let Some(server) = &self.server
        {
            let mut server = ServerConfig::clone(server);
            server.transport_config(Arc::new(
                for_routes(&self.settings, &self.overlay).data_server(),
            ));
            self.endpoint.set_server_config(Some(server));
        }
        Some(incoming)
    }

    /// Set if large packets are enabled. Their handshakes need a caller of `accept`.
    pub(crate) fn large_packets(&self) -> Option<Arc<LargePacketEndpoint>> {
        self.large_packets.clone()
    }

    /// Makes every connection send an ack-eliciting packet. After an outage, both sides then detect
    /// their losses immediately instead of waiting for timers that have backed off exponentially.
    pub fn wake_connections(&self) {
        // on a rebind, quinn pings and retires a connection ID, which the peer then replaces
        if let Err(error) = self.endpoint.rebind_abstract(self.overlay.socket()) {
            tracing::debug!(%error, "cannot wake connections");
        }
    }

    /// Closes all connections and stops accepting new ones.
    pub fn close(&self, code: CloseCode, message: &str) {
        self.endpoint.close(code.code().into(), message.as_bytes());
    }

    /// Waits until all connections have closed.
    pub async fn wait_idle(&self) {
        self.endpoint.wait_idle().await;
    }

    /// Number of open or handshaking connections.
    pub fn open_connections(&self) -> usize {
        self.endpoint.open_connections()
    }
}

/// Limits the search for a path's MTU to what this host's routes carry.
fn for_routes(settings: &TransportSettings, overlay: &Overlay) -> TransportSettings {
    TransportSettings { datagram_size: overlay.max_datagram(), ..settings.clone() }
}

/// Limits the packets that peers may send. quinn sizes its receive buffers by that.
fn limit_packet_size(config: &mut EndpointConfig, bytes: u16) -> Result<(), ConnectError> {
    config
        .max_udp_payload_size(bytes)
        .map_err(|error| ConnectError::Endpoint(io::Error::other(error)))?;
    Ok(())
}

/// A sidecar's server configuration, which bounds the memory of waiting handshakes.
fn data_server_config(
    tls: Arc<rustls::ServerConfig>,
    transport: &Arc<TransportConfig>,
) -> Result<ServerConfig, ConnectError> {
    let mut config = server_config(tls, transport)?;
    config
        .max_incoming(MAX_INCOMING)
        .incoming_buffer_size(INCOMING_BUFFER_SIZE)
        .incoming_buffer_size_total(INCOMING_BUFFER_TOTAL);
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::Epoch;

    #[test]
    fn initial_ids_name_the_destination_and_differ_per_connection() {
        let cluster = ClusterId::new(9).unwrap();
        let service = OverlayDestination::Service { cluster, handle: ServiceHandle(4) };
        let gateway = OverlayDestination::Gateway { cluster, node: NodeId(3) };
        assert_eq!(service.cid().handle(), Some(ServiceHandle(4)));
        assert_eq!(gateway.cid().node(), Some(NodeId(3)));
        assert_ne!(service.cid(), service.cid());
        let workload = OverlayDestination::Workload(Cid([0x10; 20]));
        assert_eq!(workload.cid(), Cid([0x10; 20]));
        let endpoint = OverlayDestination::Workload(Cid::endpoint(cluster, Epoch(1), 6, 0));
        assert_eq!((endpoint.cid().tag(), endpoint.cid() == endpoint.cid()), (Some(6), false));
    }
}
