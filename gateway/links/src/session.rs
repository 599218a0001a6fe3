//! A session between gateways of linked clusters. Both sides run the same code.
//!
//! `service_updates` exchanges exports and endpoints, `outgoing` and `incoming` handle the other
//! messages, `heartbeat` sends heartbeats, and this module moves frames between them and the
//! stream. Pending output is tracked as what changed instead of as queued messages, so a slow
//! reader costs no memory.

mod close_reason;
mod copies;
mod descriptions;
mod endpoint_updates;
mod evacuations;

mod guard;
mod heartbeat;
mod incoming;
mod outgoing;
mod rate_limits;
mod registry_updates;
mod service_updates;
mod statement_exchange;
mod transit_announcer;

use crate::timeouts::{CLOSE_TIMEOUT, HELLO_TIMEOUT, WRITE_TIMEOUT};
use crate::transit::{DirectSession, RelayedSession};
use causeway_catalog::LinkRecord;
use causeway_gateway_state::link_health::{LinkDialFailure, LinkDialFault};
use causeway_gateway_state::telemetry::link_queries::LinkConnection;
use causeway_gateway_state::{ClusterReplica, GatewayState, LinkTable, SessionMeter, StateChange};
use causeway_model::{ClusterFacts, Epoch, NodeId, Revision};
use causeway_runtime::clock::unix_now;
use causeway_runtime::log_span;
use causeway_transport::{Connection, FrameReader, FrameWriter, RecvStream, SendStream, close};
use causeway_wire::link::{Heartbeat, LinkHello, LinkMessage, Unlink};
use causeway_wire::telemetry::links::link_version;
use close_reason::LinkCloseReason;
use guard::LinkSessionGuard;
use heartbeat::HeartbeatSender;
use incoming::IncomingHandler;
use outgoing::OutgoingQueue;
use rate_limits::LinkRateLimits;
use service_updates::ServiceUpdates;
use statement_exchange::StatementExchange;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::mpsc;
use tokio::time::timeout;
use transit_announcer::TransitAnnouncer;

/// Frames queued for the writer: just enough to keep it busy.
const SEND_QUEUE: usize = 2;
/// A connection that receives nothing for this long is closed, so that it is redialed.
const IDLE_TIMEOUT: Duration = causeway_links::IDLE_TIMEOUT.saturating_add(Duration::from_secs(2));
/// How often to check whether a connection through transit is still needed.
const DIRECT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Larger clock differences are logged. Matches the tolerance for certificates.
const CLOCK_SLACK_SECS: u64 = 300;
/// How long a new link may take to reach all gateways of the peer.
const LINK_PROPAGATION_SECS: u64 = 10;
/// Maximum length of a peer's release string, in bytes.
const MAX_RELEASE_LEN: usize = 64;

/// A gateway of a linked cluster.
#[derive(Clone, Debug)]
pub(crate) struct LinkedGateway {
    pub(crate) cluster: ClusterFacts,
    /// The revision that created the link. Distinguishes a recreated link.
    pub(crate) established: Revision,
    /// Whether the federation made the link.
    pub(crate) federated: bool,
    pub(crate) node: NodeId,
    /// Whether this side dialed.
    pub(crate) dialled: bool,
}

impl LinkedGateway {
    /// Gateway `node` of `link`, which dialed this one.
    pub(crate) fn accepted(link: &LinkRecord, node: NodeId) -> Self {
        Self {
            cluster: link.peer.clone(),
            established: link.established,
            federated: link.federated,
            node,
            dialled: false,
        }
    }

    /// Gateway `node` of `link`, which this one dialed.
    pub(crate) fn dialed(link: &LinkRecord, node: NodeId) -> Self {
        Self { dialled: true, ..Self::accepted(link, node) }
    }

    /// Creates the span of a connection to this gateway.
    pub(crate) fn log_span(&self) -> impl Fn() -> tracing::Span + Send + Sync + use<> {
        let cluster = self.cluster.name.clone();
        let node = self.node;
        move || log_span!("link", %cluster, %node)
    }

    /// Keeps a failed dial for the diagnosis.
    pub(crate) fn record_dial_failure(&self, links: &LinkTable, failure: LinkDialFailure) {
        links.with_peer_mut(self.cluster.id, |linked| {
            linked.health.handle_dial_failure(Instant::now(), self.node, failure);
        });
    }
}

/// Runs the session with `peer` until it ends, then closes the connection. Returns whether the
/// hello exchange completed.
pub(crate) async fn run(
    state: &GatewayState,
    connection: &Connection,
    peer: LinkedGateway,
    send: SendStream,
    recv: RecvStream,
) -> bool {
    let remote = connection.remote_address();
    let cluster = peer.cluster.name.clone();
    let node = peer.node;
    let dialled = peer.dialled;
    let _admitted = state.forwarder.admit_control(remote);
    tracing::debug!(%remote, dialled, "starting a session");
    let _measured = state.metrics.track_link(peer.cluster.id, node, connection);
    let (queue, frames) = mpsc::channel(SEND_QUEUE);
    // A busy session may use up the task's budget. The short queue bounds the writer's work.
    let mut writing = pin!(tokio::task::unconstrained(write(FrameWriter::new(send), frames)));
    // Dropping the reader would fail the peer's writes, and so end its session too early.
    let mut reader = FrameReader::new(recv);
    let mut hello_done = false;
    let end = {
        let running = session(state, connection, &peer, queue, &mut reader, &mut hello_done);
        tokio::select! {
            // The writer runs right after the session, so frames share a packet with a heartbeat.
            biased;
            end = running => end,
            end = &mut writing => end,
        }
    };
    if matches!(end, LinkCloseReason::RemovedLocally) {
        // The queue is closed. Flush the `Unlink` message that is still in it.
        let _ = timeout(CLOSE_TIMEOUT, writing).await;
    }
    if matches!(end, LinkCloseReason::RemovedByPeer) {
        registry_updates::remove_link(state, &peer);
    }
    if dialled && !hello_done || end.dial_fault() == LinkDialFault::OtherCopy {
        let failure = LinkDialFailure::new(end.dial_fault(), format!("{remote}: {end}"));
        peer.record_dial_failure(&state.links, failure);
    }
    let (code, message) = end.close_frame();
    close(connection, code, &message);
    let reason = end.reason().as_str();
    // A gateway that just joined does not know its cluster's links yet, while its siblings do.
    let others = || {
        state
            .links
            .with_peer(peer.cluster.id, |peer| peer.sessions.values().any(|&count| count > 0))
    };
    // A new link may not have reached all of the peer's gateways.
    let recently_linked = || {
        let link =
            state.replica.catalog().link_by_id(peer.cluster.id).map(|link| link.established_at);
        link.is_some_and(|at| unix_now().saturating_sub(at) < LINK_PROPAGATION_SECS)
    };
    let is_new = end.is_unknown_to_peer() && (others() == Some(true) || recently_linked());
    if end.is_fault() && !is_new {
        tracing::warn!(%cluster, %node, %remote, dialled, reason, "link connection ended: {end}");
    } else {
        tracing::info!(%cluster, %node, %remote, dialled, reason, "link connection ended: {end}");
    }
    hello_done
}

/// Writes queued frames until the queue is closed and the peer has received everything.
async fn write(
    mut writer: FrameWriter,
    mut frames: mpsc::Receiver<LinkMessage>,
) -> LinkCloseReason {
    while let Some(frame) = frames.recv().await {
        match timeout(WRITE_TIMEOUT, writer.send(&frame)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                // The session may not have read the peer's last messages yet, which say why.
                tokio::time::sleep(CLOSE_TIMEOUT).await;
                return LinkCloseReason::from_write(error);
            }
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
    frames: &mut FrameReader,
    hello_done: &mut bool,
) -> LinkCloseReason {
    let pre_restore_denials = match copies::admit(state, peer).await {
        Ok(denials) => denials,
        Err(end) => return end,
    };
    // Subscribe before reading any state, so that no change is missed.
    let changes = state.changes.subscribe();
    let mut statements = StatementExchange::new(state, peer);
    let Some((mut open, have)) = LinkSessionGuard::new(&state.links, peer) else {
        // A new link may not be in the soft state yet. The peer must not think it was removed.
        let exists = state.replica.catalog().link_by_id(peer.cluster.id).is_some();
        return if exists {
            LinkCloseReason::Inconsistent
        } else {
            LinkCloseReason::RemovedLocally
        };
    };
    let hello = match exchange_hello(&state.replica, peer, have, &queue, frames).await {
        Ok(hello) => hello,
        Err(end) => return end,
    };
    *hello_done = true;
    if let Some(denials) = pre_restore_denials {
        // If the writer is gone, its error ends the connection.
        let _ = queue.send(denials.into()).await;
    }
    let skew = clock_skew(hello.unix_time, unix_now());
    let Some(feed) = open.hello_done(&hello.version, skew) else {
        send_unlink(&mut statements, &queue).await;
        return LinkCloseReason::RemovedLocally;
    };
    tracing::info!(
        cluster = %peer.cluster.name, node = %peer.node, remote = %connection.remote_address(),
        release = hello.version.release, dialled = peer.dialled,
        "link connection up"
    );
    let remote = connection.remote_address();
    state.addresses.record_remote_addr((Some(peer.cluster.id), peer.node), remote);
    start_queries(state, connection, peer, hello.version.protocol);
    let now = Instant::now();
    let outgoing = OutgoingQueue::new(state, peer, now);
    let services = ServiceUpdates::new(state, peer, hello.have, open.holds_imports(), now)
        .with_protocol(hello.version.protocol);
    let direct = DirectSession::new(&state.transit, peer.cluster.id, peer.node, remote);
    let relayed = RelayedSession::new(&state.transit, peer.cluster.id, peer.node, remote);
    let announcer =
        direct.as_ref().map(|_| TransitAnnouncer::new(peer.cluster.id, state.transit.watch(), now));
    let incoming = IncomingHandler::new(state, peer, direct);
    let limits = LinkRateLimits::new();
    let meter = state.metrics.meter("link");
    let heartbeat = HeartbeatSender::new(connection, feed);
    let mut session = LinkSession {
        state,
        connection,
        peer,
        queue,
        heartbeat,
        announcer,
        relayed,
        services,
        statements,
        outgoing,
        incoming,
        limits,
        meter,
        was_listed: false,
    };
    session.was_listed = session.is_listed();
    let end = session.run(frames, changes).await;
    let end = match end {
        // A message may arrive between the removal of the link and its notification.
        LinkCloseReason::Inconsistent => session.check_link().err().unwrap_or(end),
        end => end,
    };
    if matches!(end, LinkCloseReason::RemovedLocally) {
        send_unlink(&mut session.statements, &session.queue).await;
    }
    session.meter.skipped(frames.skipped());
    end
}

/// Lets both sides ask questions until the connection closes.
fn start_queries(
    state: &GatewayState,
    connection: &Connection,
    peer: &LinkedGateway,
    protocol: u16,
) {
    let cluster = peer.cluster.id;
    let node = peer.node;
    let link = LinkConnection { cluster, node, protocol, connection: connection.clone() };
    state.telemetry.links.register(link);
    let answering =
        crate::queries::serve(state.clone(), connection.clone(), peer.cluster.clone(), protocol);
    state.tasks.spawn("link queries", answering);
}

/// Exchanges the hello frames.
async fn exchange_hello(
    replica: &ClusterReplica,
    peer: &LinkedGateway,
    have: Option<(Epoch, Revision)>,
    queue: &mpsc::Sender<LinkMessage>,
    frames: &mut FrameReader,
) -> Result<LinkHello, LinkCloseReason> {
    let hello = LinkHello {
        version: link_version(),
        cluster: replica.cluster(),
        node: replica.node.id(),
        unix_time: unix_now(),
        have,
    };
    // The queue is empty. If the writer is gone, its error ends the connection.
    let _ = queue.send(hello.into()).await;
    match timeout(HELLO_TIMEOUT, frames.next::<LinkMessage>()).await {
        Ok(Ok(Some(LinkMessage::Hello(hello)))) => check_hello(peer, hello, unix_now()),
        Ok(Ok(Some(_))) => {
            Err(LinkCloseReason::Violation("its first message is not a hello".to_owned()))
        }
        Ok(Ok(None)) => Err(LinkCloseReason::Finished),
        Ok(Err(error)) => Err(LinkCloseReason::from_frame(error)),
        Err(_) => Err(LinkCloseReason::HelloTimeout),
    }
}

/// Checks that the hello matches the peer's certificate and the link.
fn check_hello(
    peer: &LinkedGateway,
    hello: LinkHello,
    now: u64,
) -> Result<LinkHello, LinkCloseReason> {
    let link = &peer.cluster;
    let claimed = &hello.cluster;
    let same = claimed.name == link.name
        && claimed.id == link.id
        && claimed.trust_domain == link.trust_domain;
    if !same || hello.node != peer.node {
        return Err(LinkCloseReason::WrongPeer(format!(
            "it claims to be {}, but {} was expected",
            describe_gateway(claimed, hello.node),
            describe_gateway(link, peer.node)
        )));
    }
    if hello.version.release.len() > MAX_RELEASE_LEN {
        return Err(LinkCloseReason::Violation(format!(
            "its release string is {} bytes long",
            hello.version.release.len()
        )));
    }
    if hello.unix_time.abs_diff(now) > CLOCK_SLACK_SECS {
        tracing::warn!(
            cluster = %link.name, node = %peer.node, here = now, there = hello.unix_time,
            "the clocks of linked gateways differ by more than 5 minutes: certificates will be \
             refused; correct the wrong clock"
        );
    }
    Ok(hello)
}

/// How many seconds `there` is ahead of `here`.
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
    /// Announces paths through this cluster. `None` on a connection through transit.
    announcer: Option<TransitAnnouncer>,
    /// Set on a connection through transit.
    relayed: Option<RelayedSession>,
    services: ServiceUpdates<'h>,
    statements: StatementExchange<'h>,
    outgoing: OutgoingQueue<'h>,
    incoming: IncomingHandler<'h>,
    limits: LinkRateLimits,
    meter: SessionMeter,
    /// Whether the registry has listed the peer as a gateway of its cluster.
    was_listed: bool,
}

impl LinkSession<'_> {
    async fn run(
        &mut self,
        frames: &mut FrameReader,
        mut changes: Receiver<StateChange>,
    ) -> LinkCloseReason {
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
            if self.heartbeat.flush().is_some_and(|sent| sent.status == Heartbeat::IDLE) {
                // Periodic messages join its packet instead of needing their own.
                self.services.send_digest_early(now);
                self.incoming.confirm_early(now);
            }
            self.incoming.handle_timeout(now, &mut self.outgoing);
            let full = self.fill_queue(now);
            let resume = self.limits.resume_at(now);
            let next_wakeup =
                resume.into_iter().fold(self.next_wakeup(last_received, full), Instant::min);
            tokio::select! {
                // Unread frames stay buffered at the peer, so nothing is lost and sending
                // continues.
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
                heartbeat = heartbeat::recv_heartbeat(self.connection, &mut self.limits),
                if resume.is_none() => {
                    last_received = Instant::now();
                    if let Err(end) = self.handle_message(last_received, heartbeat.into()) {
                        return end;
                    }
                }
                () = self.heartbeat.changed(full) => {}
                () = self.statements.changed() => {}
                () = announcer_changed(&mut self.announcer) => {}
                change = changes.recv() => {
                    if let Err(end) = self.handle_changes(change, &mut changes) {
                        return end;
                    }
                }
                // Wakes up when the queue has room. The permit is dropped immediately.
                _ = queue.reserve(), if full => {}
                () = tokio::time::sleep_until(next_wakeup.into()) => {}
                () = stop.cancelled() => return LinkCloseReason::Stopping,
            }
        }
    }

    fn handle_message(
        &mut self,
        now: Instant,
        message: LinkMessage,
    ) -> Result<(), LinkCloseReason> {
        if self.limits.charge(now, &message) {
            self.meter.delayed();
        }
        self.state.links.update_imports(self.peer.cluster.id, |linked| {
            ((), linked.imports.handle_activity(now))
        });
        self.statements.handle_message(&message)?;
        match self.services.handle_message(now, message, &mut self.outgoing)? {
            Some(other) => self.incoming.handle_message(now, other, &mut self.outgoing),
            None => Ok(()),
        }
    }

    /// Queues pending messages. Returns whether the queue filled up.
    fn fill_queue(&mut self, now: Instant) -> bool {
        loop {
            let Ok(permit) = self.queue.try_reserve() else { return true };
            let routes = self
                .announcer
                .as_mut()
                .and_then(|announcer| announcer.next(now))
                .map(LinkMessage::from);
            let next = routes
                .or_else(|| self.heartbeat.next())
                .or_else(|| Some(self.announcer.as_mut()?.next_for_member(now)?.into()))
                .or_else(|| self.statements.next())
                .or_else(|| self.outgoing.next(now))
                .or_else(|| self.services.next(now))
                .or_else(|| self.outgoing.next_descriptions(now));
            match next {
                Some(message) => permit.send(message),
                None => return false,
            }
        }
    }

    /// The next timer deadline. Send timers are ignored while the queue is full.
    fn next_wakeup(&self, last_received: Instant, full: bool) -> Instant {
        let announcer = self.announcer.as_ref().and_then(TransitAnnouncer::poll_timeout);
        let timers = [self.outgoing.poll_timeout(), self.services.poll_timeout(), announcer];
        let send_due = if full { None } else { timers.into_iter().flatten().min() };
        let direct_check = self.relayed.is_some().then(|| Instant::now() + DIRECT_CHECK_INTERVAL);
        send_due
            .into_iter()
            .chain(self.incoming.poll_timeout())
            .chain(direct_check)
            .fold(last_received + IDLE_TIMEOUT, Instant::min)
    }

    /// Handles this change and any others already queued.
    fn handle_changes(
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
                    self.services.handle_change(now, &change);
                    self.outgoing.handle_change(now, &change);
                }
                Err(TryRecvError::Lagged(_)) => {
                    catalog = true;
                    self.services.resync(now);
                    self.outgoing.resync(now);
                }
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Closed) => return Err(LinkCloseReason::Stopping),
            }
            next = changes.try_recv();
        }
        if !catalog {
            return Ok(());
        }
        self.check_link()?;
        let is_listed = self.is_listed();
        if std::mem::replace(&mut self.was_listed, is_listed) && !is_listed {
            return Err(LinkCloseReason::ReplacedCopy);
        }
        Ok(())
    }

    fn is_listed(&self) -> bool {
        let catalog = self.state.replica.catalog();
        let link = catalog.link_by_id(self.peer.cluster.id);
        link.is_some_and(|link| link.gateways.contains_key(&self.peer.node))
    }

    /// Checks that the link has not been removed or replaced.
    fn check_link(&self) -> Result<(), LinkCloseReason> {
        let catalog = self.state.replica.catalog();
        match catalog.link_by_id(self.peer.cluster.id) {
            Some(link) if link.established == self.peer.established => Ok(()),
            // The federation took over a removed pairwise link. The peer must remove its own too.
            Some(link) if link.federated && !self.peer.federated => {
                Err(LinkCloseReason::RemovedLocally)
            }
            Some(_) => Err(LinkCloseReason::LinkReplaced),
            None => Err(LinkCloseReason::RemovedLocally),
        }
    }
}

/// Tells the peer that this cluster removed the link, and which statements led to that.
async fn send_unlink(statements: &mut StatementExchange<'_>, queue: &mpsc::Sender<LinkMessage>) {
    for message in statements.finish().into_iter().chain([Unlink {}.into()]) {
        let _ = timeout(CLOSE_TIMEOUT, queue.send(message)).await;
    }
}

/// Waits for a change of the transit plan, or forever without an announcer.
async fn announcer_changed(announcer: &mut Option<TransitAnnouncer>) {
    match announcer {
        Some(announcer) => announcer.changed().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
