//! A connection between gateways of linked clusters, from the first frame to the last. Both sides do the same.
//!
//! `session/tell.rs` decides what is said next, `session/exports.rs` of exports, `session/hear.rs` takes what the peer says, `session/pulse.rs` sends heartbeats, and this
//! module moves frames between them and the stream. What is to be said is remembered as what has changed, not as a queue of messages, so a peer that reads
//! slowly costs no memory.

mod close_reason;
mod descriptions;
mod exports;
mod guard;
mod heartbeat;
mod incoming;
mod outgoing;
mod rate_limits;
mod registry_updates;
mod throttle;
mod transit_announcer;

use super::transit::{DirectSession, RelayedSession};
use super::{CLOSE_TIMEOUT, HELLO_TIMEOUT, WRITE_TIMEOUT};
use crate::state::{GatewayState, SessionMeter, StateChange};
use causeway_catalog::LinkRecord;

use causeway_model::{ClusterFacts, Epoch, NodeId, Revision};
use causeway_runtime::clock::unix_now;
use causeway_transport::{Connection, FrameReader, FrameWriter, RecvStream, SendStream, close};
use causeway_wire::link::{LinkHello, LinkMessage, Unlink};
use causeway_wire::view::VersionInfo;
use close_reason::LinkCloseReason;
use guard::LinkSessionGuard;
use heartbeat::HeartbeatSender;
use incoming::IncomingHandler;
use outgoing::OutgoingQueue;
use rate_limits::LinkRateLimits;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::mpsc;
use tokio::time::timeout;
use transit_announcer::TransitAnnouncer;

/// Frames that wait to be written: enough that the writer never waits for the next one.
const SEND_QUEUE: usize = 2;
/// A connection over which nothing came for this long is closed, so that another one is made.
const IDLE_TIMEOUT: Duration = causeway_federation::IDLE_TIMEOUT.saturating_add(Duration::from_secs(2));
/// How often it is looked whether a connection through other clusters is still needed.
const DIRECT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Clocks further apart than this are reported, in seconds: the slack that certificates have.
const CLOCK_SLACK_SECS: u64 = 300;
/// For how long after a link was made some gateways of the other cluster may not know it, in seconds.
const LINK_PROPAGATION_SECS: u64 = 10;
/// The longest release that a peer may name, in bytes.
const MAX_RELEASE_LEN: usize = 64;

/// A gateway of a linked cluster.
#[derive(Clone, Debug)]
pub(super) struct LinkedGateway {
    pub(super) cluster: ClusterFacts,
    /// The revision at which the link was made: a link that is made again is another one.
    pub(super) established: Revision,
    pub(super) node: NodeId,
    /// Whether this side called.
    pub(super) dialled: bool,
}

impl LinkedGateway {
    pub(super) fn of(link: &LinkRecord, node: NodeId, dialled: bool) -> Self {
        Self { cluster: link.peer.clone(), established: link.established, node, dialled }
    }
}

/// Speaks with `peer` until the connection ends, and closes it. Returns whether they came to terms, which is when both said
/// hello.
pub(super) async fn run(
    state: &GatewayState,
    connection: &Connection,
    peer: LinkedGateway,
    send: SendStream,
    recv: RecvStream,
) -> bool {
    let remote = connection.remote_address();
    let (cluster, node, dialled) = (peer.cluster.name.clone(), peer.node, peer.dialled);
    let _admitted = state.forwarder.admit_control(remote);
    let (queue, frames) = mpsc::channel(SEND_QUEUE);
    let mut writing = pin!(write(FrameWriter::new(send), frames));
    let mut hello_done = false;
    let end = {
        let talking = session(state, connection, &peer, queue, FrameReader::new(recv), &mut hello_done);
        tokio::select! {
            end = talking => end,
            end = &mut writing => end,
        }
    };
    if matches!(end, LinkCloseReason::RemovedLocally) {
        // the queue is closed: what is in it, the farewell, is still written
        let _ = timeout(CLOSE_TIMEOUT, writing).await;
    }
    if matches!(end, LinkCloseReason::RemovedByPeer) {
        registry_updates::remove_link(state, &peer);
    }
    let (code, message) = end.close_frame();
    close(connection, code, &message);
    let reason = end.reason();
    // a gateway that joined a moment ago does not know its cluster's links yet; others of the cluster do
    let others = || state.with_peer(peer.cluster.id, |peer| peer.sessions.values().any(|&count| count > 0));
    // and one that was linked a moment ago has not told all of them
    let linked_lately = || {
        let link = state.catalog().link_by_id(peer.cluster.id).map(|link| link.established_at);
        link.is_some_and(|at| causeway_runtime::clock::unix_now().saturating_sub(at) < LINK_PROPAGATION_SECS)
    };
    let is_new = end.is_unknown_to_peer() && (others() == Some(true) || linked_lately());
    if end.is_fault() && !is_new {
        tracing::warn!(%cluster, %node, %remote, dialled, reason, "link connection ended: {end}");
    } else {
        tracing::info!(%cluster, %node, %remote, dialled, reason, "link connection ended: {end}");
    }
    hello_done
}

/// Writes what is queued until the queue is closed and the peer has everything.
async fn write(mut writer: FrameWriter, mut frames: mpsc::Receiver<LinkMessage>) -> LinkCloseReason {
    while let Some(frame) = frames.recv().await {
        match timeout(WRITE_TIMEOUT, writer.send(&frame)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return LinkCloseReason::from_write(error),
            Err(_) => return LinkCloseReason::WriteTimeout,
        }
    }
    if writer.finish().is_ok() {
        let _ = writer.get_mut().stopped().await;
    }
    LinkCloseReason::Finished
}

async fn session(
    state: &GatewayState,
    connection: &Connection,
    peer: &LinkedGateway,
    queue: mpsc::Sender<LinkMessage>,
    mut frames: FrameReader,
    hello_done: &mut bool,
) -> LinkCloseReason {
    // before anything is read, so that no change is missed
    let changes = state.subscribe();
    let Some((mut open, have)) = LinkSessionGuard::new(state, peer) else {
        // a link that was made a moment ago may not be known everywhere here; the peer must not take it for removed
        let exists = state.catalog().link_by_id(peer.cluster.id).is_some();
        return if exists { LinkCloseReason::Inconsistent } else { LinkCloseReason::RemovedLocally };
    };
    let hello = match exchange_hello(state, peer, have, &queue, &mut frames).await {
        Ok(hello) => hello,
        Err(end) => return end,
    };
    *hello_done = true;
    let skew = clock_skew(hello.unix_time, unix_now());
    let Some(feed) = open.hello_done(hello.version.release.clone(), skew) else {
        return LinkCloseReason::RemovedLocally;
    };
    tracing::info!(
        cluster = %peer.cluster.name, node = %peer.node, remote = %connection.remote_address(),
        release = hello.version.release, dialled = peer.dialled,
        "link connection up"
    );
    state.record_remote_addr((Some(peer.cluster.id), peer.node), connection.remote_address());
    let now = Instant::now();
    let outgoing = OutgoingQueue::new(state, peer, hello.have, now);
    let direct = DirectSession::new(state, peer.cluster.id, peer.node, connection.remote_address());
    let relayed = RelayedSession::new(state, peer.cluster.id, peer.node, connection.remote_address());
    let announcer =
        direct.as_ref().map(|_| TransitAnnouncer::new(peer.cluster.id, state.transit.watch(), now));
    let incoming = IncomingHandler::new(state, peer, open.holds_imports(), direct);
    let (limits, meter) = (LinkRateLimits::new(), state.metrics.meter("link"));
    let heartbeat = HeartbeatSender::new(connection, feed);
    let mut session = LinkSession {
        state,
        connection,
        peer,
        queue,
        heartbeat,
        announcer,
        relayed,
        outgoing,
        incoming,
        limits,
        meter,
    };
    let end = session.run(&mut frames, changes).await;
    session.meter.skipped(frames.skipped());
    end
}

/// Swaps the first frames.
async fn exchange_hello(
    state: &GatewayState,
    peer: &LinkedGateway,
    have: Option<(Epoch, Revision)>,
    queue: &mpsc::Sender<LinkMessage>,
    frames: &mut FrameReader,
) -> Result<LinkHello, LinkCloseReason> {
    let hello = LinkHello {
        version: VersionInfo::current(),
        cluster: state.cluster(),
        node: state.node.id(),
        unix_time: unix_now(),
        have,
    };
    // the queue is empty; if the writer is gone, its end is the connection's
    let _ = queue.send(hello.into()).await;
    match timeout(HELLO_TIMEOUT, frames.next::<LinkMessage>()).await {
        Ok(Ok(Some(LinkMessage::Hello(hello)))) => check_hello(peer, hello, unix_now()),
        Ok(Ok(Some(_))) => Err(LinkCloseReason::Violation("its first message is no hello".to_owned())),
        Ok(Ok(None)) => Err(LinkCloseReason::Finished),
        Ok(Err(error)) => Err(LinkCloseReason::from_frame(error)),
        Err(_) => Err(LinkCloseReason::HelloTimeout),
    }
}

/// Whether the peer says it is whom its certificate and the link name.
fn check_hello(peer: &LinkedGateway, hello: LinkHello, now: u64) -> Result<LinkHello, LinkCloseReason> {
    let link = &peer.cluster;
    let claimed = &hello.cluster;
    let same =
        claimed.name == link.name && claimed.id == link.id && claimed.trust_domain == link.trust_domain;
    if !same || hello.node != peer.node {
        return Err(LinkCloseReason::WrongPeer(format!(
            "it says it is {}, and {} was expected",
            describe_gateway(claimed, hello.node),
            describe_gateway(link, peer.node)
        )));
    }
    if hello.version.release.len() > MAX_RELEASE_LEN {
        return Err(LinkCloseReason::Violation(format!(
            "its release has {} bytes",
            hello.version.release.len()
        )));
    }
    if hello.unix_time.abs_diff(now) > CLOCK_SLACK_SECS {
        tracing::warn!(
            cluster = %link.name, node = %peer.node, here = now, there = hello.unix_time,
            "the clocks of linked gateways are more than 5 minutes apart: certificates will be refused; correct the wrong one"
        );
    }
    Ok(hello)
}

/// By how many seconds the clock that says `there` is ahead of the one that says `here`.
fn clock_skew(there: u64, here: u64) -> i64 {
    let apart = i64::try_from(there.abs_diff(here)).unwrap_or(i64::MAX);
    if there >= here { apart } else { -apart }
}

fn describe_gateway(cluster: &ClusterFacts, node: NodeId) -> String {
    let ClusterFacts { name, id, trust_domain, .. } = cluster;
    format!("gateway {node} of cluster {name} (id {id}, trust domain {trust_domain})")
}

struct LinkSession<'h> {
    state: &'h GatewayState,
    connection: &'h Connection,
    peer: &'h LinkedGateway,
    queue: mpsc::Sender<LinkMessage>,
    heartbeat: HeartbeatSender<'h>,
    /// What is told of paths through this cluster; nothing on a connection that passes through others.
    announcer: Option<TransitAnnouncer>,
    /// Set where it passes through others.
    relayed: Option<RelayedSession>,
    outgoing: OutgoingQueue<'h>,
    incoming: IncomingHandler<'h>,
    limits: LinkRateLimits,
    meter: SessionMeter,
}

impl LinkSession<'_> {
    async fn run(&mut self, frames: &mut FrameReader, mut changes: Receiver<StateChange>) -> LinkCloseReason {
        let stop = self.state.tasks.token();
        let queue = self.queue.clone();
        let mut last_received = Instant::now();
        loop {
            let now = Instant::now();
            if now >= last_received + IDLE_TIMEOUT {
                return LinkCloseReason::IdleTimeout;
            }
            if self.relayed.as_ref().is_some_and(RelayedSession::is_superseded) {
                return LinkCloseReason::DirectAvailable;
            }
            self.meter.skipped(frames.skipped());
            self.incoming.handle_timeout(now, &mut self.outgoing);
            let full = self.fill_queue(now);
            let resume = self.limits.resume_at(now);
            let next_wakeup = resume.into_iter().fold(self.next_wakeup(last_received, full), Instant::min);
            tokio::select! {
                // what is not read stays with the peer: nothing is lost, and what is to be said is still said
                frame = frames.next::<LinkMessage>(), if resume.is_none() => match frame {
                    Ok(Some(message)) => {
                        last_received = Instant::now();
                        if let Err(end) = self.handle_message(last_received, message) {
                            return end;
                        }
                    }
                    Ok(None) => return LinkCloseReason::Finished,
                    Err(error) => return LinkCloseReason::from_frame(error),
                },
                heartbeat = heartbeat::recv_heartbeat(self.connection, &mut self.limits), if resume.is_none() => {
                    last_received = Instant::now();
                    if let Err(end) = self.handle_message(last_received, heartbeat.into()) {
                        return end;
                    }
                }
                () = self.heartbeat.changed() => {}
                () = announcer_changed(&mut self.announcer) => {}
                change = changes.recv() => {
                    if let Err(end) = self.handle_changes(change, &mut changes).await {
                        return end;
                    }
                }
                // there is room again; nothing is reserved by looking
                _ = queue.reserve(), if full => {}
                () = tokio::time::sleep_until(next_wakeup.into()) => {}
                () = stop.cancelled() => return LinkCloseReason::Stopping,
            }
        }
    }

    fn handle_message(&mut self, now: Instant, message: LinkMessage) -> Result<(), LinkCloseReason> {
        if self.limits.charge(now, &message) {
            self.meter.delayed();
        }
        self.incoming.handle_message(now, message, &mut self.outgoing)
    }

    /// Queues what is to be said; returns whether the queue was full before all was said.
    fn fill_queue(&mut self, now: Instant) -> bool {
        self.heartbeat.flush();
        loop {
            let Ok(permit) = self.queue.try_reserve() else { return true };
            let routes =
                self.announcer.as_mut().and_then(|announcer| announcer.next(now)).map(LinkMessage::from);
            match routes.or_else(|| self.heartbeat.next()).or_else(|| self.outgoing.next(now)) {
                Some(message) => permit.send(message),
                None => return false,
            }
        }
    }

    /// When to look again although nothing happened. While the queue is full, what is due to be said waits for room.
    fn next_wakeup(&self, last_received: Instant, full: bool) -> Instant {
        let announcer = self.announcer.as_ref().and_then(TransitAnnouncer::poll_timeout);
        let send_due =
            if full { None } else { self.outgoing.poll_timeout().into_iter().chain(announcer).min() };
        let direct_check = self.relayed.is_some().then(|| Instant::now() + DIRECT_CHECK_INTERVAL);
        send_due
            .into_iter()
            .chain(self.incoming.poll_timeout())
            .chain(direct_check)
            .fold(last_received + IDLE_TIMEOUT, Instant::min)
    }

    /// Takes this change and those that wait behind it.
    async fn handle_changes(
        &mut self,
        change: Result<StateChange, RecvError>,
        changes: &mut Receiver<StateChange>,
    ) -> Result<(), LinkCloseReason> {
        let now = Instant::now();
        let mut catalog = false;
        let mut next = change.map_err(|error| match error {
            RecvError::Lagged(missed) => TryRecvError::Lagged(missed),
            RecvError::Closed => TryRecvError::Closed,
        });
        loop {
            match next {
                Ok(change) => {
                    catalog |= change == StateChange::Catalog;
                    self.outgoing.handle_change(now, &change);
                }
                Err(TryRecvError::Lagged(_)) => {
                    catalog = true;
                    self.outgoing.resync(now);
                }
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Closed) => return Err(LinkCloseReason::Stopping),
            }
            next = changes.try_recv();
        }
        if catalog { self.check_link().await } else { Ok(()) }
    }

    /// Whether the link still stands as it did when the connection was made.
    async fn check_link(&mut self) -> Result<(), LinkCloseReason> {
        let catalog = self.state.catalog();
        match catalog.link_by_id(self.peer.cluster.id) {
            Some(link) if link.established == self.peer.established => Ok(()),
            Some(_) => Err(LinkCloseReason::LinkReplaced),
            None => {
                let _ = timeout(CLOSE_TIMEOUT, self.queue.send(Unlink {}.into())).await;
                Err(LinkCloseReason::RemovedLocally)
            }
        }
    }
}

/// Waits until there is something to tell of paths; for ever where nothing is told of them.
async fn announcer_changed(announcer: &mut Option<TransitAnnouncer>) {
    match announcer {
        Some(announcer) => announcer.changed().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
