//! Keeps one connection open to every other gateway of the cluster.

use super::ack_timeout::wait_unresponsive;
use causeway_catalog::CommandBody;
use causeway_gateway_links::{directly_reached, reachable_clusters};
use causeway_gateway_state::sibling_status::STATUS_INTERVAL;
use causeway_gateway_state::{ClusterPeers, ClusterReplica, GatewayState, cluster_addrs};
use causeway_identity::{ServerRule, client_config};
use causeway_model::{Backoff, GatewayFacts, NodeId, SpiffeId, SpiffeRole};
use causeway_presence::PresenceMessage;
use causeway_transport::gateway::GatewayEndpoint;
use causeway_transport::{
    Connection, FrameWriter, HappyEyeballsError, close, close_reason_text, is_revoked_close,
    peer_identity, race_connect,
};
use causeway_wire::peer::{PeerHello, PeerMessage, Presence};
use causeway_wire::view::VersionInfo;
use causeway_wire::{CloseCode, alpn};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Presence messages queued per sibling.
const PRESENCE_QUEUE: usize = 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs a dial task for each other gateway in the registry.
pub(crate) async fn run_dialer(state: GatewayState, peers: ClusterPeers) {
    let stop = state.tasks.token();
    let mut dialled: BTreeSet<NodeId> = BTreeSet::new();
    let mut watch = state.replica.registry.watch();
    loop {
        for gateway in others(&state.replica.gateways(), state.replica.node.id()) {
            if dialled.insert(gateway.node) {
                let name = format!("dial gateway {}", gateway.node);
                state.tasks.spawn(name, dial(state.clone(), peers.clone(), gateway.node));
            }
        }
        tokio::select! {
            changed = watch.changed() => if changed.is_err() { return },
            () = peers.redial_requested() => {}
            () = stop.cancelled() => return,
        }
        let known: BTreeSet<NodeId> =
            state.replica.gateways().iter().map(|gateway| gateway.node).collect();
        dialled.retain(|node| known.contains(node));
    }
}

async fn dial(state: GatewayState, peers: ClusterPeers, node: NodeId) {
    let stop = state.tasks.token();
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
    let mut warned: Option<Instant> = None;
    while let Some(gateway) =
        state.replica.gateways().into_iter().find(|gateway| gateway.node == node)
    {
        let observed = state.addresses.last_remote_addr((None, node));
        let connecting = connect_any(&state.replica, &state.endpoint, &gateway, observed);
        let connected = tokio::select! {
            connected = connecting => connected,
            () = state.addresses.wait_addr_change((None, node), observed) => continue,
            () = stop.cancelled() => return,
        };
        match connected {
            Ok(connection) => {
                backoff.reset();
                warned = None;
                run_connection(&state, &peers, node, connection, &stop).await;
            }
            Err(cause) => {
                if warned.is_none_or(|at| at.elapsed() > Duration::from_secs(30)) {
                    warned = Some(Instant::now());
                    tracing::warn!(
                        gateway = %node,
                        "cannot connect to a gateway of this cluster: {cause}"
                    );
                }
            }
        }
        let wait = backoff.next_delay(rand::random());
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = state.addresses.wait_addr_change((None, node), observed) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Dials `gateway` at its last `observed` address and its advertised addresses.
async fn connect_any(
    replica: &ClusterReplica,
    endpoint: &GatewayEndpoint,
    gateway: &GatewayFacts,
    observed: Option<SocketAddr>,
) -> Result<Connection, HappyEyeballsError> {
    let mut addrs: Vec<SocketAddr> = observed.into_iter().collect();
    for addr in cluster_addrs(gateway).await {
        if !addrs.contains(&addr) {
            addrs.push(addr);
        }
    }
    let call = |addr| connect(replica, endpoint, gateway, addr);
    race_connect(addrs, CONNECT_TIMEOUT, call).await
}

fn connect(
    replica: &ClusterReplica,
    endpoint: &GatewayEndpoint,

    gateway: &GatewayFacts,
    addr: SocketAddr,
) -> Result<causeway_transport::Connecting, String> {
    let cluster = replica.node.cluster();
    let rule =
        ServerRule::GatewayNode(SpiffeId::node(&cluster.trust_domain, gateway.role, gateway.node));
    let tls = client_config(rule, replica.node.bundles(), Some(replica.node.svid()), alpn::RAFT)
        .map_err(|e| e.to_string())?;
    endpoint
        .connect(addr, cluster.id, gateway.node, tls, "gateway.mesh")
        .map_err(|error| error.to_string())
}

/// Uses a connection until it ends.
async fn run_connection(
    state: &GatewayState,
    peers: &ClusterPeers,
    node: NodeId,
    connection: Connection,
    stop: &CancellationToken,
) {
    let (sender, queue) = mpsc::channel(PRESENCE_QUEUE);
    let _admitted = state.forwarder.admit_control(connection.remote_address());
    state.workloads.update_presence(|presence| presence.handle_peer_up(Instant::now(), node));
    let suspect = peers.insert(node, connection.clone(), sender);
    state.workloads.wake();
    tracing::info!(gateway = %node, "connected to a gateway of this cluster");
    let writer = tokio::spawn(write_presence(state.clone(), connection.clone(), queue));
    tokio::select! {
        error = connection.closed() => {
            tracing::info!(
                gateway = %node, cause = close_reason_text(&error),
                "lost the connection to a gateway of this cluster"
            );
            if is_revoked_close(&error) {
                // The sibling knows that this gateway was removed, but this replica does not yet.
                let removed = causeway_catalog::CommandRefusal::GatewayRemoved {
                    node: state.replica.node.id()
                };
                state.tasks.fail("registry members", removed.to_string());
            }
        }
        () = wait_unresponsive(&connection, &suspect) => {
            tracing::info!(
                gateway = %node,
                "lost the connection to a gateway of this cluster: no acknowledgments"
            );
            close(&connection, CloseCode::Superseded, "no acknowledgments received");
        }
        () = stop.cancelled() => {}
    }
    writer.abort();
    peers.remove(node, &connection);
    state.workloads.update_presence(|presence| presence.handle_peer_down(Instant::now(), node));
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
        node: state.replica.node.id(),
        commands: CommandBody::announced_with(state.replica.node.defaults_setting()),
    };
    let mut next = Some(PeerMessage::from(hello));
    let mut status = tokio::time::interval(STATUS_INTERVAL);
    let mut reach = tokio::time::interval(STATUS_INTERVAL);
    let mut direct = tokio::time::interval(STATUS_INTERVAL);
    // Forwarders hold no links.
    let holds_links =
        peer_identity(&connection).is_ok_and(|id| matches!(id.role(), SpiffeRole::Gateway(_)));
    let mut pair_reports = state.links.pair_reports.subscribe();
    let mut draining = Some(Box::pin(state.drain.started()));
    loop {
        if let Some(message) = next.take()
            && let Err(error) = writer.send(&message).await
        {
            tracing::debug!(remote = %connection.remote_address(), %error, "cannot send presence");
            return;
        }
        next = tokio::select! {
            message = queue.recv() => match message {
                Some(message) => super::presence_body::encode(&message).ok().map(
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
                Some(state.status.report().into())
            }
            _ = status.tick() => Some(state.status.report().into()),
            _ = reach.tick() => Some(reachable_clusters(&state).into()),
            _ = direct.tick() => directly_reached(&state.forwarder, &state.transit).map(Into::into),
        };
    }
}

/// All gateways except this one.
fn others(gateways: &[GatewayFacts], own: NodeId) -> impl Iterator<Item = &GatewayFacts> {
    gateways.iter().filter(move |gateway| gateway.node != own && gateway.node != NodeId::ANY)
}
