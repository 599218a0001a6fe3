//! Connections to the other gateways of this cluster (`causeway-raft/1`).
//!
//! Each gateway dials every other one. It sends its requests and presence on the connection it
//! dialed, and serves those it accepts. Each pair thus has two connections, and neither side waits
//! for the other to dial.

mod ack_timeout;
mod dial;
mod serve;

use crate::sibling_status::STATUS_INTERVAL;
use crate::state::GatewayState;
use causeway_catalog::CommandBody;
use causeway_model::{GatewayFacts, GatewayName, NodeId, SpiffeRole};
use causeway_presence::{Incarnation, PresenceMessage};
use causeway_runtime::Tasks;
use causeway_store::{RaftCallError, RaftCallFuture, RaftTransport};
use causeway_transport::{
    Connection, FrameReader, FrameWriter, close, close_reason_text, peer_identity,
};
use causeway_wire::CloseCode;
use causeway_wire::peer::{
    Call, PeerHello, PeerMessage, Presence, RegistryMethod, TellName, UpdateFacts,
};
use causeway_wire::view::VersionInfo;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};

pub(crate) use dial::run_dialer;

/// Presence messages queued per sibling.
const PRESENCE_QUEUE: usize = 64;

/// A connection that this gateway dialed.
struct SiblingConnection {
    connection: Connection,
    presence: mpsc::Sender<PresenceMessage>,
    /// The remote process, once known.
    incarnation: Option<Incarnation>,
    /// Signaled when the connection may be dead.
    suspect: Arc<Notify>,
}

struct Inner {
    connections: Mutex<BTreeMap<NodeId, SiblingConnection>>,
    /// Counts changes to `connections`, so that a request can wait for one.
    changed: watch::Sender<u64>,
    tasks: Tasks,
    /// Wakes the dialer to check for new gateways.
    pub(crate) redial: Notify,
}

/// Connections to the other gateways. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ClusterPeers(Arc<Inner>);

impl ClusterPeers {
    pub(crate) fn new(tasks: &Tasks) -> Self {
        Self(Arc::new(Inner {
            connections: Mutex::default(),
            changed: watch::Sender::new(0),
            tasks: tasks.clone(),
            redial: Notify::new(),
        }))
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<NodeId, SiblingConnection>> {
        self.0.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connection(&self, node: NodeId) -> Option<Connection> {
        self.connections().get(&node).map(|sibling| sibling.connection.clone())
    }

    /// Registers a connection to `node`. Returns the signal that marks it as suspect.
    fn insert(
        &self,
        node: NodeId,
        connection: Connection,
        presence: mpsc::Sender<PresenceMessage>,
    ) -> Arc<Notify> {
        let suspect = Arc::<Notify>::default();
        self.connections().insert(
            node,
            SiblingConnection { connection, presence, incarnation: None, suspect: suspect.clone() },
        );
        self.0.changed.send_modify(|count| *count += 1);
        suspect
    }

    /// Marks the connection to `node` as suspect. It has redialed, so it may have lost our
    /// connection too.
    fn mark_suspect(&self, node: NodeId) {
        if let Some(sibling) = self.connections().get(&node) {
            sibling.suspect.notify_one();
        }
    }

    fn remove(&self, node: NodeId, connection: &Connection) {
        let mut connections = self.connections();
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
    fn record_incarnation(&self, node: NodeId, incarnation: Incarnation) {
        let mut connections = self.connections();
        let Some(sibling) = connections.get_mut(&node) else { return };
        if *sibling.incarnation.get_or_insert(incarnation) != incarnation {
            close(&sibling.connection, CloseCode::Superseded, "the gateway restarted");
        }
    }

    /// The connected siblings.
    pub(crate) fn connected(&self) -> Vec<NodeId> {
        self.connections().keys().copied().collect()
    }

    /// Whether the presence queue for `node` has room.
    pub(crate) fn has_capacity(&self, node: NodeId) -> bool {
        self.connections().get(&node).is_some_and(|sibling| sibling.presence.capacity() > 0)
    }

    /// Sends presence to a sibling. Digests repair any loss.
    pub(crate) fn send_presence(&self, node: NodeId, message: &PresenceMessage) {
        if let Some(sibling) = self.connections().get(&node) {
            let _ = sibling.presence.try_send(message.clone());
        }
    }

    /// Asks a connected gateway to record this forwarder's facts.
    pub(crate) async fn publish_facts(&self, facts: &GatewayFacts) -> Result<(), String> {
        self.request_update(UpdateFacts { facts: facts.clone() }.into()).await
    }

    /// Asks a connected gateway to record this forwarder's name.
    pub(crate) async fn publish_name(&self, name: &GatewayName) -> Result<(), String> {
        self.request_update(TellName { name: name.clone() }.into()).await
    }

    /// Sends an update through a connected gateway, because forwarders may not write to the
    /// registry.
    async fn request_update(&self, message: PeerMessage) -> Result<(), String> {
        let mut cause = "no gateway of the cluster is connected".to_owned();
        for node in self.connected() {
            match self.request(node, message.clone(), Duration::from_secs(5)).await {
                Ok(PeerMessage::FactsUpdated(_)) => return Ok(()),
                Ok(_) => cause = format!("unexpected reply from gateway {node}"),
                Err(error) => cause = format!("gateway {node}: {error}"),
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
    pub(crate) async fn request(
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

async fn exchange(
    connection: &Connection,
    message: PeerMessage,
) -> Result<PeerMessage, RaftCallError> {
    let lost = |cause: String| RaftCallError::Unreachable(cause);
    let (send, receive) =
        connection.open_bi().await.map_err(|error| lost(close_reason_text(&error)))?;
    let (mut writer, mut reader) = (FrameWriter::new(send), FrameReader::new(receive));
    writer.send(&message).await.map_err(|error| lost(error.to_string()))?;
    let _ = writer.finish();
    match reader.next::<PeerMessage>().await {
        Ok(Some(PeerMessage::Refused(refusal))) => {
            Err(RaftCallError::Refused { reason: refusal.reason, message: refusal.message })
        }
        Ok(Some(reply)) => Ok(reply),
        // The request may have been executed, so it must not be reported as unsent.
        Ok(None) | Err(_) => Err(RaftCallError::Timeout),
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
                    reason: "protocol-violation".into(),
                    message: "not a reply".into(),
                }),
            }
        })
    }
}

/// Streams presence, status, reachability and link reports to a sibling until the queue or
/// connection closes.
async fn write_presence(
    state: GatewayState,
    connection: Connection,
    mut queue: mpsc::Receiver<PresenceMessage>,
) {
    let Ok(stream) = connection.open_uni().await else { return };
    let mut writer = FrameWriter::new(stream);
    let hello = PeerHello {
        version: VersionInfo::current(),
        node: state.node.id(),
        commands: CommandBody::announced(),
    };
    let mut next = Some(PeerMessage::from(hello));
    let mut status = tokio::time::interval(STATUS_INTERVAL);
    let mut reach = tokio::time::interval(STATUS_INTERVAL);
    // Forwarders hold no links.
    let holds_links =
        peer_identity(&connection).is_ok_and(|id| matches!(id.role(), SpiffeRole::Gateway(_)));
    let mut pair_reports = state.pair_reports.subscribe();
    let mut draining = Some(Box::pin(state.drain.started()));
    loop {
        if let Some(message) = next.take()
            && writer.send(&message).await.is_err()
        {
            return;
        }
        next = tokio::select! {
            message = queue.recv() => match message {
                Some(message) => causeway_wire::codec::to_vec(&message).ok().map(
                    |body| Presence { body }.into()
                ),
                None => return,
            },
            // Missed reports are repeated shortly.
            received = pair_reports.recv(),
            if holds_links => received.ok().map(
                |reports| PeerMessage::PairReports((*reports).clone())
            ),
            // Report a shutdown immediately, so that siblings know before votes and work are
            // reassigned.
            () = async { if let Some(draining) = &mut draining { draining.await } },
            if draining.is_some() => {
                draining = None;
                Some(state.own_status().into())
            }
            _ = status.tick() => Some(state.own_status().into()),
            _ = reach.tick() => Some(crate::links::reachable_clusters(&state).into()),
        };
    }
}

/// All gateways except this one.
fn others(gateways: &[GatewayFacts], own: NodeId) -> impl Iterator<Item = &GatewayFacts> {
    gateways.iter().filter(move |gateway| gateway.node != own && gateway.node != NodeId::ANY)
}
