//! The gateway's own QUIC endpoint, which shares the forwarding sockets.
//!
//! The forwarder receives every datagram and puts those addressed to the gateway into a
//! [`LocalPacketQueue`], which this endpoint reads. Outgoing packets use the forwarding socket of
//! the matching family. The extra copy is cheap for control traffic and keeps the forwarding path
//! lock-free.
//!
//! Gateways reachable only through other clusters have a synthetic address ([`transit_addr`]).
//! Packets for it go to a [`TransitExit`].

mod local_socket;
mod transit;

pub use local_socket::LocalPacketQueue;
pub use transit::{TransitExit, envelope_addr, envelope_scope, transit_addr, transit_cluster};

use crate::error::ConnectError;
use crate::forward::ForwardSocket;
use crate::quinn_config::{client_config, endpoint_config, server_config};
use crate::settings::{CONTROL_BIDI_STREAMS, CONTROL_UNI_STREAMS, TransportSettings};
use crate::tunnel::{FirstContactSocket, TunnelDialer, TunnelMetrics};
use causeway_model::{ClusterId, NodeId};
use causeway_wire::{Cid, CloseCode};
use local_socket::LocalSocket;
use std::net::SocketAddr;
use std::sync::Arc;

/// Receive buffer for QUIC datagrams per connection, in bytes. Links send heartbeats as datagrams
/// so that retransmission does not hide loss. The buffer is small and drops the oldest first.
const DATAGRAM_BUFFER_SIZE: usize = 4 << 10;
/// Streams of each kind that a client may open before [`allow_gateway_streams`]. A sidecar needs
/// one, and each allowed stream takes memory.
const FIRST_STREAMS: u32 = 3;
/// Maximum bytes buffered for one handshake that has not been accepted yet, and for all of them.
const INCOMING_BUFFER_SIZE: u64 = 8 << 10;
const INCOMING_BUFFER_TOTAL: u64 = 16 << 20;

/// Raises the stream limits of an accepted connection to what another gateway needs.
pub fn allow_gateway_streams(connection: &quinn::Connection) {
    connection.set_max_concurrent_bi_streams(CONTROL_BIDI_STREAMS.into());
    connection.set_max_concurrent_uni_streams(CONTROL_UNI_STREAMS.into());
}

/// The gateway's endpoint: a server for control connections and a client to other gateways.
#[derive(Clone, Debug)]
pub struct GatewayEndpoint {
    endpoint: quinn::Endpoint,
    packets: LocalPacketQueue,
    control: Arc<quinn::TransportConfig>,
    link: Arc<quinn::TransportConfig>,
    sessions: Arc<quinn::ServerConfig>,
    settings: TransportSettings,
}

impl GatewayEndpoint {
    /// Creates the endpoint of gateway `node` in `cluster`. It receives from `packets` and sends
    /// through `sockets`, one per listen address, best first. Call it on the runtime that will
    /// drive it.
    pub fn new(
        packets: &LocalPacketQueue,
        sockets: Vec<ForwardSocket>,
        cluster: ClusterId,
        node: NodeId,
        server: Arc<rustls::ServerConfig>,
        settings: &TransportSettings,
    ) -> Result<Self, ConnectError> {
        let mut control = settings.control();
        control.datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_SIZE));
        let control = Arc::new(control);
        let accepted = || {
            let mut config = settings.control_server();
            config
                .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_SIZE))
                .max_concurrent_bidi_streams(FIRST_STREAMS.into())
                .max_concurrent_uni_streams(FIRST_STREAMS.into());
            config
        };
        let mut server = server_config(server, &Arc::new(accepted()))?;
        server
            .incoming_buffer_size(INCOMING_BUFFER_SIZE)
            .incoming_buffer_size_total(INCOMING_BUFFER_TOTAL);
        let mut sessions = server.clone();
        let mut transport = accepted();
        transport.mtu_discovery_config(None);
        sessions.transport_config(Arc::new(transport));
        let config = endpoint_config(move || Cid::gateway(cluster, node, rand::random()), None);
        let sources = sockets.iter().map(|socket| socket.local_addr().ip()).collect();
        let mut socket: Arc<dyn quinn::AsyncUdpSocket> =
            Arc::new(LocalSocket::new(packets.clone(), sockets));
        if settings.tcp_fallback {
            let dialer = TunnelDialer { sources, metrics: TunnelMetrics::default() };
            socket = Arc::new(FirstContactSocket::new(socket, dialer));
        }
        let endpoint = quinn::Endpoint::new_with_abstract_socket(
            config,
            Some(server),
            socket,
            Arc::new(quinn::TokioRuntime),
        )
        .map_err(ConnectError::Endpoint)?;
        let mut link = settings.link();
        link.datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_SIZE));
        let link = Arc::new(link);
        let sessions = Arc::new(sessions);
        let settings = settings.clone();
        Ok(Self { endpoint, packets: packets.clone(), control, link, sessions, settings })
    }

    /// The settings that it was created with.
    pub fn settings(&self) -> &TransportSettings {
        &self.settings
    }

    /// The same endpoint, for opening connections that have heartbeats.
    pub fn for_links(&self) -> Self {
        Self { control: self.link.clone(), ..self.clone() }
    }

    /// Connects to gateway `node` of `cluster` at `addr`, which may be a [`transit_addr`].
    /// [`NodeId::ANY`] accepts any gateway there.
    pub fn connect(
        &self,
        addr: SocketAddr,
        cluster: ClusterId,
        node: NodeId,
        tls: Arc<rustls::ClientConfig>,
        server_name: &str,
    ) -> Result<quinn::Connecting, ConnectError> {
        let config =
            client_config(tls, &self.control, move || Cid::gateway(cluster, node, rand::random()))?;
        self.endpoint.connect_with(config, addr, server_name).map_err(ConnectError::Connect)
    }

    /// The next incoming handshake; `None` once the endpoint is closed.
    pub async fn accept(&self) -> Option<quinn::Incoming> {
        self.endpoint.accept().await
    }

    /// Starts the handshake of a [sidecar's session](TransportSettings::sidecar_session).
    pub fn accept_session(
        &self,
        incoming: quinn::Incoming,
    ) -> Result<quinn::Connecting, quinn::ConnectionError> {
        incoming.accept_with(self.sessions.clone())
    }

    /// Number of received packets that the endpoint has not read yet.
    pub fn unread_packets(&self) -> usize {
        self.packets.len()
    }

    /// Number of open or handshaking connections.
    pub fn open_connections(&self) -> usize {
        self.endpoint.open_connections()
    }

    /// Closes all connections and stops accepting new ones.
    pub fn close(&self, code: CloseCode, message: &str) {
        self.endpoint.close(code.code().into(), message.as_bytes());
    }

    /// Waits until all connections have closed.
    pub async fn wait_idle(&self) {
        self.endpoint.wait_idle().await;
    }
}
