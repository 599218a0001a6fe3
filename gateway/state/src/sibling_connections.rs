//! The connections that this gateway dialed to the other gateways of its cluster, and requests over
//! them. The registry uses them as its Raft transport.

use causeway_model::{GatewayFacts, GatewayName, NodeId, ReasonCode};
use causeway_presence::{Incarnation, PresenceMessage};
use causeway_store::{RaftCallError, RaftCallFuture, RaftTransport};
use causeway_transport::{Connection, FrameReader, FrameWriter, close, close_reason_text};
use causeway_wire::CloseCode;
use causeway_wire::peer::{Call, PeerMessage, RegistryMethod, TellName, UpdateFacts};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};

/// A connection that this gateway dialed.
struct SiblingConnection {
    connection: Connection,
    presence: mpsc::Sender<PresenceMessage>,
    /// The remote process, once known.
    incarnation: Option<Incarnation>,
    /// Signaled when the connection may be dead.
    suspect: Arc<Notify>,
    /// Whether the sibling has confirmed this gateway's name.
    has_name: Arc<AtomicBool>,
}

#[derive(Default)]
struct Inner {
    connections: Mutex<BTreeMap<NodeId, SiblingConnection>>,
    /// Counts changes to `connections`, so that a request can wait for one.
    changed: watch::Sender<u64>,

    /// Wakes the dialer to check for new gateways.
    redial: Notify,
}

/// Connections to the other gateways. Cheap to clone.
#[derive(Clone, Default)]
pub struct ClusterPeers(Arc<Inner>);

/// Why no gateway recorded a forwarder's facts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishFactsError {
    /// There was no gateway to ask.
    #[error("no gateway of the cluster is connected")]
    NotConnected,
    /// The last gateway that was asked sent another kind of message.
    #[error("unexpected reply from gateway {0}")]
    UnexpectedReply(NodeId),
    /// The call to the last gateway failed.
    #[error("gateway {0}: {1}")]
    Call(NodeId, RaftCallError),
}

impl ClusterPeers {
    fn connection(&self, node: NodeId) -> Option<Connection> {
        self.0.connections.lock().get(&node).map(|sibling| sibling.connection.clone())
    }

    /// Registers a connection to `node`. Returns the signal that marks it as suspect.
    pub fn insert(
        &self,
        node: NodeId,
        connection: Connection,
        presence: mpsc::Sender<PresenceMessage>,
    ) -> Arc<Notify> {
        let suspect = Arc::<Notify>::default();
        self.0.connections.lock().insert(
            node,
            SiblingConnection {
                connection,
                presence,
                incarnation: None,
                suspect: suspect.clone(),
                has_name: Arc::default(),
            },
        );
        self.0.changed.send_modify(|count| *count += 1);
        suspect
    }

    /// Waits until a gateway has dialed this one, and may have to be dialed back.
    pub async fn redial_requested(&self) {
        self.0.redial.notified().await;
    }

    /// Records that `node` dialed this gateway. It may have lost our connection too, so that one
    /// becomes suspect. An unknown sibling will soon appear in this replica and is dialed then.
    pub fn handle_accepted(&self, node: NodeId) {
        self.0.redial.notify_one();
        if let Some(sibling) = self.0.connections.lock().get(&node) {
            sibling.suspect.notify_one();
        }
    }

    /// Removes the connection to `node`, unless a newer one replaced it.
    pub fn remove(&self, node: NodeId, connection: &Connection) {
        let mut connections = self.0.connections.lock();
        if connections
            .get(&node)
            .is_some_and(|sibling| sibling.connection.stable_id() == connection.stable_id())
        {
            connections.remove(&node);
        }
        drop(connections);
        self.0.changed.send_modify(|count| *count += 1);
    }

    /// Records the incarnation that `node` reported. Closes our connection if it leads to an older
    /// process, so that it is redialed without waiting for a timeout.
    pub fn record_incarnation(&self, node: NodeId, incarnation: Incarnation) {
        let mut connections = self.0.connections.lock();
        let Some(sibling) = connections.get_mut(&node) else { return };
        if *sibling.incarnation.get_or_insert(incarnation) != incarnation {
            close(&sibling.connection, CloseCode::Superseded, "the gateway restarted");
        }
    }

    /// The connected siblings.
    pub fn connected(&self) -> Vec<NodeId> {
        self.0.connections.lock().keys().copied().collect()
    }

    /// Whether the presence queue for `node` has room.
    pub(crate) fn has_capacity(&self, node: NodeId) -> bool {
        self.0.connections.lock().get(&node).is_some_and(|sibling| sibling.presence.capacity() > 0)
    }

    /// Sends presence to a sibling. Digests repair any loss.
    pub(crate) fn send_presence(&self, node: NodeId, message: &PresenceMessage) {
        if let Some(sibling) = self.0.connections.lock().get(&node) {
            let _ = sibling.presence.try_send(message.clone());
        }
    }

    /// Sends this gateway's name to each sibling that has not confirmed it on its connection.
    pub async fn publish_name(&self, name: &GatewayName) {
        let pending: Vec<_> = (self.0.connections.lock().values())
            .filter(|sibling| !sibling.has_name.load(Relaxed))
            .map(|sibling| (sibling.connection.clone(), sibling.has_name.clone()))
            .collect();
        for (connection, has_name) in pending {
            let request = exchange(&connection, TellName { name: name.clone() }.into());
            let reply = tokio::time::timeout(Duration::from_secs(1), request).await;
            has_name.store(matches!(reply, Ok(Ok(PeerMessage::FactsUpdated(_)))), Relaxed);
        }
    }

    /// Asks a connected gateway to record this forwarder's facts, because forwarders may not write
    /// to the registry.
    pub async fn publish_facts(&self, facts: &GatewayFacts) -> Result<(), PublishFactsError> {
        let message: PeerMessage = UpdateFacts { facts: facts.clone() }.into();
        let mut cause = PublishFactsError::NotConnected;
        for node in self.connected() {
            match self.request(node, message.clone(), Duration::from_secs(5)).await {
                Ok(PeerMessage::FactsUpdated(_)) => return Ok(()),
                Ok(_) => cause = PublishFactsError::UnexpectedReply(node),
                Err(error) => cause = PublishFactsError::Call(node, error),
            }
        }
        Err(cause)
    }

    /// Waits for a connection to `node`.
    async fn wait_connected(&self, node: NodeId) -> Connection {
        let mut changed = self.0.changed.subscribe();
        loop {
            changed.borrow_and_update();
            if let Some(connection) = self.connection(node) {
                return connection;
            }
            if changed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Sends a request on its own stream and reads the reply.
    pub async fn request(
        &self,
        node: NodeId,
        message: PeerMessage,
        within: Duration,
    ) -> Result<PeerMessage, RaftCallError> {
        // Wait briefly for a pending connection. At startup all of them are pending.
        let wait_connected = within.min(Duration::from_millis(500));
        let connection = tokio::time::timeout(wait_connected, self.wait_connected(node))
            .await
            .map_err(|_| RaftCallError::Unreachable(format!("no connection to gateway {node}")))?;
        tokio::time::timeout(within, exchange(&connection, message))
            .await
            .map_err(|_| RaftCallError::Timeout)?
    }
}

/// Sends a request on a new stream of `connection` and reads the reply.
pub async fn exchange(
    connection: &Connection,
    message: PeerMessage,
) -> Result<PeerMessage, RaftCallError> {
    let lost = |cause: String| RaftCallError::Unreachable(cause);
    let (send, receive) =
        connection.open_bi().await.map_err(|error| lost(close_reason_text(&error)))?;
    let mut writer = FrameWriter::new(send);
    let mut reader = FrameReader::new(receive);
    writer.send(&message).await.map_err(|error| lost(error.to_string()))?;
    let _ = writer.finish();
    match reader.next::<PeerMessage>().await {
        Ok(Some(PeerMessage::Refused(refusal))) => {
            Err(RaftCallError::Refused { reason: refusal.reason, message: refusal.message })
        }
        Ok(Some(reply)) => Ok(reply),
        // The request may have been executed, so it must not be reported as unsent.
        Ok(None) => Err(RaftCallError::Timeout),
        Err(error) => {
            tracing::debug!(remote = %connection.remote_address(), %error, "a call got no reply");
            Err(RaftCallError::Timeout)
        }
    }
}

impl RaftTransport for ClusterPeers {
    fn call(
        &self,
        to: NodeId,
        method: RegistryMethod,
        body: Vec<u8>,
        timeout: Duration,
    ) -> RaftCallFuture {
        let peers = self.clone();
        Box::pin(async move {
            match peers.request(to, Call { method, body }.into(), timeout).await? {
                PeerMessage::Reply(reply) => Ok(reply.body),
                _ => Err(RaftCallError::Refused {
                    reason: ReasonCode::ProtocolViolation.into(),
                    message: "not a reply".into(),
                }),
            }
        })
    }
}
