//! The handshakes of connections with large packets. Only expected ones are accepted.

use crate::error::{ConnectError, LargePacketError};
use crate::overlay::{Overlay, fragmenting_addr};
use crate::quinn_config::client_config;
use crate::settings::TransportSettings;
use causeway_wire::Cid;
use quinn::{Connection, Endpoint, Incoming, ServerConfig};
use rustc_hash::FxHashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The most connections that send large packets. Each has a buffer for ten of them.
const MAX_SENDERS: usize = 32;
/// TLS needs a name, but peers are verified by their SPIFFE ID.
const SERVER_NAME: &str = "stripes.mesh";

#[derive(Debug)]
pub(crate) struct LargePacketEndpoint {
    endpoint: Endpoint,
    pub(crate) overlay: Overlay,
    settings: TransportSettings,
    server: Arc<ServerConfig>,
    expected: Mutex<FxHashMap<Cid, oneshot::Sender<Incoming>>>,
    senders: Arc<Semaphore>,
}

/// Expects a handshake for this connection ID until dropped.
struct ExpectedHandshake<'a>(&'a LargePacketEndpoint, Cid);

impl Drop for ExpectedHandshake<'_> {
    fn drop(&mut self) {
        self.0.expected().remove(&self.1);
    }
}

impl LargePacketEndpoint {
    pub(super) fn new(
        endpoint: &Endpoint,
        overlay: &Overlay,
        server: &ServerConfig,
        settings: &TransportSettings,
    ) -> Self {
        let mut server = server.clone();
        server.transport_config(Arc::new(settings.stripe_receiver()));
        Self {
            endpoint: endpoint.clone(),
            overlay: overlay.clone(),
            settings: settings.clone(),
            server: Arc::new(server),
            expected: Mutex::default(),
            senders: Arc::new(Semaphore::new(MAX_SENDERS)),
        }
    }

    /// A permit for one sending connection, if any is left.
    pub(crate) fn reserve(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.senders).try_acquire_owned().ok()
    }

    /// Connects to the `destination` that the peer has offered.
    pub(crate) async fn connect(
        &self,
        destination: Cid,
        tls: Arc<rustls::ClientConfig>,
        datagram_size: u16,
    ) -> Result<Connection, LargePacketError> {
        let transport = Arc::new(self.settings.stripe_sender(datagram_size));
        let config = client_config(tls, &transport, move || destination)?;
        let addr = fragmenting_addr(datagram_size);
        let connecting = self.endpoint.connect_with(config, addr, SERVER_NAME);
        Ok(connecting.map_err(ConnectError::from)?.await?)
    }

    /// Passes a new destination to `offer`, and accepts the first connection to it.
    pub(crate) async fn accept(
        &self,
        offer: impl FnOnce(Cid),
    ) -> Result<Connection, LargePacketError> {
        let destination = self.overlay.mint().ok_or(ConnectError::NotAttached)?;
        let expected = ExpectedHandshake(self, destination);
        let (sender, incoming) = oneshot::channel();
        self.expected().insert(expected.1, sender);
        offer(expected.1);
        let incoming = incoming.await.map_err(|_closed| LargePacketError::Missing("handshake"))?;
        Ok(incoming.accept_with(Arc::clone(&self.server))?.await?)
    }

    pub(super) fn dispatch(&self, incoming: Incoming) {
        let destination = Cid::from_slice(&incoming.orig_dst_cid());
        match destination.and_then(|destination| self.expected().remove(&destination)) {
            Some(waiter) => waiter.send(incoming).unwrap_or_else(Incoming::ignore),
            None => incoming.ignore(),
        }
    }

    fn expected(&self) -> MutexGuard<'_, FxHashMap<Cid, oneshot::Sender<Incoming>>> {
        self.expected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
