//! The quinn endpoint, server and client configuration that all endpoints share.

use crate::error::ConnectError;
use causeway_wire::Cid;
use causeway_wire::cid::CID_LEN;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    ClientConfig, ConnectionId, ConnectionIdGenerator, EndpointConfig, ServerConfig,
    TransportConfig,
};
use quinn_proto::InvalidCid;
use std::sync::Arc;
use std::time::Duration;

/// Configures an endpoint whose connection IDs come from `generate` and are replaced after
/// `lifetime`.
///
/// Keeps the fixed bit set, because it distinguishes QUIC packets from probes; RFC 9287 greasing
/// would clear it at random.
pub(crate) fn endpoint_config(
    generate: impl Fn() -> Cid + Clone + Send + Sync + 'static,
    lifetime: Option<Duration>,
) -> EndpointConfig {
    let mut config = EndpointConfig::default();
    config.grease_quic_bit(false);
    config.cid_generator(move || Box::new(CidGenerator { generate: generate.clone(), lifetime }));
    config
}

/// Disables migration, because the peer address never changes. Disables address validation tokens,
/// which cost a packet per handshake and are redundant because gateways admit addresses.
pub(crate) fn server_config(
    tls: Arc<rustls::ServerConfig>,
    transport: &Arc<TransportConfig>,
) -> Result<ServerConfig, ConnectError> {
    let crypto = QuicServerConfig::try_from(tls).map_err(|_| ConnectError::Tls)?;
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(Arc::clone(transport)).migration(false);
    config.validation_token.sent(0);
    Ok(config)
}

/// Configures a connection whose first flight goes to the ID that `destination` returns.
pub(crate) fn client_config(
    tls: Arc<rustls::ClientConfig>,
    transport: &Arc<TransportConfig>,
    destination: impl Fn() -> Cid + Send + Sync + 'static,
) -> Result<ClientConfig, ConnectError> {
    let crypto = QuicClientConfig::try_from(tls).map_err(|_| ConnectError::Tls)?;
    let mut config = ClientConfig::new(Arc::new(crypto));
    config.transport_config(Arc::clone(transport));
    config.initial_dst_cid_provider(Arc::new(move || ConnectionId::new(&destination().0)));
    Ok(config)
}

struct CidGenerator<F> {
    generate: F,
    lifetime: Option<Duration>,
}

impl<F: Fn() -> Cid + Send + Sync> ConnectionIdGenerator for CidGenerator<F> {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&(self.generate)().0)
    }

    /// Rejects all unknown IDs to suppress stateless resets, which have random bytes where gateways
    /// read the destination.
    fn validate(&self, _: &ConnectionId) -> Result<(), InvalidCid> {
        Err(InvalidCid)
    }

    fn cid_len(&self) -> usize {
        CID_LEN
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        self.lifetime
    }
}
