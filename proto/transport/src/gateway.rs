//! The gateway's own QUIC endpoint, which shares the forwarding sockets.
//!
//! The forwarder receives every datagram and puts those addressed to the gateway into a
//! [`LocalPacketQueue`], which this endpoint reads. Outgoing packets use the forwarding socket of
//! the matching family. The extra copy is cheap for control traffic and keeps the forwarding path
//! lock-free.
//!
//! Gateways reachable only through other clusters have a synthetic address ([`transit_addr`]).
//! Packets for it go to a [`TransitExit`].

mod cids;
mod local_socket;
mod transit;

pub use local_socket::LocalPacketQueue;
pub use transit::{TransitExit, transit_addr, transit_cluster};

use crate::error::ConnectError;
use crate::forward::ForwardSocket;
use crate::settings::TransportSettings;
use causeway_model::{ClusterId, NodeId};
use causeway_wire::{Cid, CloseCode};
use cids::GatewayCids;
use local_socket::LocalSocket;
use std::net::SocketAddr;
use std::sync::Arc;

/// Receive buffer for QUIC datagrams per connection, in bytes.
const DATAGRAM_BUFFER_SIZE: usize = 4 << 10;

/// The gateway's endpoint: a server for control connections and a client to other gateways.
#[derive(Clone, Debug)]
pub struct GatewayEndpoint {
    endpoint: quinn::Endpoint,
    settings: TransportSettings,
}

impl GatewayEndpoint {
    /// Creates the endpoint of gateway `node` in `cluster`. It receives from `packets` and sends
    /// through `sockets`, one per listen address, best first. Call it on the runtime that will
    /// drive it.
    pub fn new(
        packets: &LocalPacketQueue,
        sockets: Vec<ForwardSocket>,
        (cluster, node): (ClusterId, NodeId),
        server: Arc<rustls::ServerConfig>,
        settings: &TransportSettings,
    ) -> Result<Self, ConnectError> {
        let mut config = quinn::EndpointConfig::default();
        config.grease_quic_bit(false);
        config.cid_generator(move || Box::new(GatewayCids::new(cluster, node)));
        let socket = LocalSocket::new(packets.clone(), sockets);
        let endpoint = quinn::Endpoint::new_with_abstract_socket(
            config,
            Some(server_config(server, settings)?),
            Arc::new(socket),
            Arc::new(quinn::TokioRuntime),
        )
        .map_err(ConnectError::Endpoint)?;
        Ok(Self { endpoint, settings: settings.clone() })
    }

    /// Connects to gateway `node` of `cluster` at `addr`, which may be a [`transit_addr`].
    /// [`NodeId::ANY`] accepts any gateway there.
    pub fn connect(
        &self,
        addr: SocketAddr,
        (cluster, node): (ClusterId, NodeId),
        tls: Arc<rustls::ClientConfig>,
        server_name: &str,
    ) -> Result<quinn::Connecting, ConnectError> {
        let crypto = quinn::crypto::rustls::QuicClientConfig::try_from(tls)
            .map_err(|_| ConnectError::Tls)?;
        let mut config = quinn::ClientConfig::new(Arc::new(crypto));
        config.transport_config(Arc::new(with_datagrams(&self.settings)));
        config.initial_dst_cid_provider(Arc::new(move || {
            quinn::ConnectionId::new(&Cid::gateway(cluster, node, rand::random()).0)
        }));
        self.endpoint.connect_with(config, addr, server_name).map_err(ConnectError::Connect)
    }

    /// The next incoming handshake; `None` once the endpoint is closed.
    pub async fn accept(&self) -> Option<quinn::Incoming> {
        self.endpoint.accept().await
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

/// The control configuration with QUIC datagrams enabled. Links send heartbeats as datagrams so
/// that retransmission does not hide loss. The buffer is small and drops the oldest first.
fn with_datagrams(settings: &TransportSettings) -> quinn::TransportConfig {
    let mut config = settings.control();
    config.datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_SIZE));
    config
}

fn server_config(
    tls: Arc<rustls::ServerConfig>,
    settings: &TransportSettings,
) -> Result<quinn::ServerConfig, ConnectError> {
    let crypto =
        quinn::crypto::rustls::QuicServerConfig::try_from(tls).map_err(|_| ConnectError::Tls)?;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(Arc::new(with_datagrams(settings)));
    config.migration(false);
    config.validation_token.sent(0);
    Ok(config)
}
