//! Keeps enough connections open to every linked cluster.
//!
//! Each gateway needs its own connections, because imports are not shared between gateways. The
//! cluster with the lower id dials immediately. The other dials only if that fails, as it does
//! behind NAT or a one-way firewall.

mod gateway_selection;

use crate::SERVER_NAME;
use crate::introduction::is_reachable;
use crate::session::{self, LinkedGateway};
use crate::timeouts::CONNECT_TIMEOUT;
use causeway_catalog::LinkRecord;
use causeway_gateway_state::link_health::{LinkDialFailure, LinkDialFault, TARGET_CONNECTIONS};
use causeway_gateway_state::transit_router::DirectStatus;
use causeway_gateway_state::{GatewayState, StateChange, link_addrs};
use causeway_identity::{ServerRule, client_config};
use causeway_links::path_health::PairConnectivity;
use causeway_model::{Backoff, ClusterId, GatewayFacts, GatewayRole, NodeId, SpiffeId, SpiffeRole};
use causeway_runtime::InSpan;
use causeway_transport::gateway::{envelope_addr, envelope_scope, transit_addr};
use causeway_transport::tunnel::proxy_failure;
use causeway_transport::{Connection, close_reason_text, peer_identity, race_connect};
use causeway_wire::alpn;
use causeway_wire::envelope::EnvelopeScope;
use gateway_selection::{DialCandidate, DialStatus, select_gateways};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio::time::timeout;

/// How long the cluster with the higher id waits for the other to dial.
const PASSIVE_DIAL_DELAY: Duration = Duration::from_secs(1);
/// How often to check for missing connections.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum and maximum delay before redialing a gateway.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
/// A connection that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// The consecutive failure that is logged as a warning. The first few are normal while a new link
/// propagates.
const WARN_AT_FAILURE: u32 = 3;
/// After a gateway is unresponsive directly for this long, a transit path is tried first.
const PREFER_TRANSIT_AFTER: Duration = Duration::from_secs(1);
/// After a gateway responds directly for this long, a direct connection replaces the one through
/// transit. The cluster with the higher id waits twice as long.
const REDIAL_DIRECT_AFTER: Duration = Duration::from_secs(10);
/// After a dial is unanswered for this long, the addresses are checked for another gateway.
const IDENTIFY_AFTER: Duration = Duration::from_millis(1500);
/// Maximum number of addresses tried per gateway.
const MAX_ADDRESSES: usize = 8;
/// Capacity of the channel for dial outcomes.
const OUTCOME_QUEUE: usize = 64;

/// Starts the dialer. Forwarders do not dial.
pub(crate) fn start(state: &GatewayState) {
    if state.replica.node.role() == GatewayRole::Forwarder {
        return;
    }
    let (outcome_tx, outcome_rx) = mpsc::channel(OUTCOME_QUEUE);
    let dialer = LinkDialer {
        state: state.clone(),
        targets: BTreeMap::new(),
        missing_since: BTreeMap::new(),
        outcome_tx,
    };
    state.tasks.spawn_critical("link dialler", dialer.run(outcome_rx));
}

type LinkDialTarget = (ClusterId, NodeId, DialMode);

/// Which paths a dial may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum DialMode {
    /// Direct or through transit.
    Any,
    /// Direct only, to replace an open connection through transit.
    Direct,
}

/// Dial status and backoff for one target.
struct DialAttempts {
    status: DialStatus,
    backoff: Backoff,
    failures: u32,
}

/// The result of a dial, sent when it fails or its session ends.
struct DialOutcome {
    target: LinkDialTarget,
    /// How long the session lasted, or `None` if it never started.
    session_duration: Option<Duration>,
}

struct LinkDialer {
    state: GatewayState,
    targets: BTreeMap<LinkDialTarget, DialAttempts>,
    /// Since when each cluster has had too few connections.
    missing_since: BTreeMap<ClusterId, Instant>,
    outcome_tx: mpsc::Sender<DialOutcome>,
}

impl LinkDialer {
    async fn run(mut self, mut outcome_rx: mpsc::Receiver<DialOutcome>) {
        let stop = self.state.tasks.token();
        let mut changes = self.state.changes.subscribe();
        loop {
            let now = Instant::now();
            let wake = self.poll(now);
            tokio::select! {
                () = catalog_changed(&mut changes) => {}
                Some(outcome) = outcome_rx.recv() => self.handle_outcome(Instant::now(), &outcome),
                () = self.state.forwarder.next_path_check(POLL_INTERVAL) => {}
                () = tokio::time::sleep_until(wake.unwrap_or(now).into()), if wake.is_some() => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// Starts the dials that are due and returns when the next one is.
    fn poll(&mut self, now: Instant) -> Option<Instant> {
        if self.state.drain.is_draining() {
            return None;
        }
        let catalog = self.state.replica.catalog();
        let mut known = BTreeSet::new();
        let mut wake: Option<Instant> = None;
        for link in catalog.links() {
            known.extend(link.gateways.keys().map(|&node| (link.peer.id, node)));
            self.redial_direct(now, link);
            wake = wake.into_iter().chain(self.poll_link(now, link)).min();
        }
        self.targets.retain(|target, attempts| {
            attempts.status == DialStatus::Busy || known.contains(&(target.0, target.1))
        });
        self.missing_since.retain(|&cluster, _| catalog.link_by_id(cluster).is_some());
        wake
    }

    fn poll_link(&mut self, now: Instant, link: &LinkRecord) -> Option<Instant> {
        let cluster = link.peer.id;
        let sessions: BTreeSet<NodeId> = self
            .state
            .links
            .with_peer(cluster, |peer| peer.sessions.keys().copied().collect())
            .unwrap_or_default();
        let reachable = link.gateways.values().filter(|gateway| is_reachable(gateway));
        let candidate = |&GatewayFacts { node, .. }: &GatewayFacts| DialCandidate {
            node,
            connected: sessions.contains(&node),
            status: self.status((cluster, node, DialMode::Any)),
        };
        let mut candidates: Vec<DialCandidate> = reachable.map(candidate).collect();
        self.dial_for_peer(now, link, &mut candidates);
        if sessions.len() >= TARGET_CONNECTIONS.min(candidates.len()) {
            self.missing_since.remove(&cluster);
            self.redial_one_way(now, link, &candidates);
            return None;
        }
        let since = *self.missing_since.entry(cluster).or_insert(now);
        let dials_first = self.state.replica.node.cluster().id < cluster;
        if !dials_first && now < since + PASSIVE_DIAL_DELAY {
            return Some(since + PASSIVE_DIAL_DELAY);
        }
        for node in select_gateways(
            self.state.replica.node.id(),
            TARGET_CONNECTIONS,
            sessions.len(),
            &candidates,
            now,
        ) {
            if let Some(gateway) = link.gateways.get(&node) {
                self.spawn_dial(link, gateway, DialMode::Any);
            }
        }
        let waits = candidates.iter().filter_map(|candidate| match candidate.status {
            DialStatus::BackingOff(until) => Some(until),
            DialStatus::Idle | DialStatus::Busy => None,
        });
        waits.filter(|until| *until > now).min()
    }

    /// Dials the gateways that cannot dial this one. Each needs a connection to get the exports.
    fn dial_for_peer(&mut self, now: Instant, link: &LinkRecord, candidates: &mut [DialCandidate]) {
        for candidate in candidates.iter_mut().filter(|candidate| candidate.may_dial(now)) {
            if self.state.forwarder.is_hidden_from(link.peer.id, candidate.node)
                && let Some(gateway) = link.gateways.get(&candidate.node)
            {
                self.spawn_dial(link, gateway, DialMode::Any);
                candidate.status = DialStatus::Busy;
            }
        }
    }

    /// Dials the gateways that were lost in one direction. Only a connection shows the repair.
    fn redial_one_way(&mut self, now: Instant, link: &LinkRecord, candidates: &[DialCandidate]) {
        for &DialCandidate { node, .. } in
            candidates.iter().filter(|candidate| candidate.may_dial(now))
        {
            let verdict = self
                .state
                .links
                .with_peer(link.peer.id, |peer| peer.health.pair(now, node)?.verdict);
            if matches!(verdict.flatten(), Some(PairConnectivity::OneWay { .. }))
                && let Some(gateway) = link.gateways.get(&node)
            {
                self.spawn_dial(link, gateway, DialMode::Any);
            }
        }
    }

    /// Directly dials gateways that respond directly but are only connected through transit.
    fn redial_direct(&mut self, now: Instant, link: &LinkRecord) {
        let cluster = link.peer.id;
        let dials_first = self.state.replica.node.cluster().id < cluster;
        for node in self.state.transit.relayed_only_gateways(cluster) {
            let gateway = link.gateways.get(&node).filter(|gateway| is_reachable(gateway));
            let status = self.status((cluster, node, DialMode::Direct));
            if let Some(gateway) = gateway
                && is_direct_dial_due(
                    now,
                    status,
                    self.state.transit.direct_status(now, (cluster, node)),
                    dials_first,
                )
            {
                self.spawn_dial(link, gateway, DialMode::Direct);
            }
        }
    }

    fn status(&self, target: LinkDialTarget) -> DialStatus {
        self.targets.get(&target).map_or(DialStatus::Idle, |attempts| attempts.status)
    }

    fn spawn_dial(&mut self, link: &LinkRecord, gateway: &GatewayFacts, mode: DialMode) {
        let target = (link.peer.id, gateway.node, mode);
        let (min, max) = BACKOFF;
        let new = || DialAttempts {
            status: DialStatus::Busy,
            backoff: Backoff::new(min, max),
            failures: 0,
        };
        let attempts = self.targets.entry(target).or_insert_with(new);
        attempts.status = DialStatus::Busy;
        let should_warn = mode == DialMode::Any && attempts.failures + 1 == WARN_AT_FAILURE;
        let state = self.state.clone();
        let outcome_tx = self.outcome_tx.clone();
        let gateway = gateway.clone();
        let peer = LinkedGateway::dialed(link, gateway.node);
        self.state.tasks.spawn("link connection", async move {
            let span = peer.log_span();
            let session_duration =
                dial(&state, peer, &gateway, mode, should_warn).in_span(span).await;
            // The dialer is only gone during shutdown.
            let _ = outcome_tx.send(DialOutcome { target, session_duration }).await;
        });
    }

    fn handle_outcome(&mut self, now: Instant, outcome: &DialOutcome) {
        let Some(attempts) = self.targets.get_mut(&outcome.target) else { return };
        if outcome.session_duration.is_some_and(|session_duration| session_duration >= STABLE_AFTER)
        {
            attempts.backoff.reset();
        }
        attempts.failures = if outcome.session_duration.is_some() {
            0
        } else {
            attempts.failures.saturating_add(1)
        };
        attempts.status = DialStatus::BackingOff(now + attempts.backoff.next_delay(rand::random()));
    }
}

async fn catalog_changed(changes: &mut broadcast::Receiver<StateChange>) {
    loop {
        match changes.recv().await {
            Ok(StateChange::Catalog) | Err(RecvError::Lagged(_)) => return,
            Ok(_) => {}
            // The process is shutting down.
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }
}

/// Dials `gateway` and runs the session until it ends. Returns its duration.
async fn dial(
    state: &GatewayState,
    peer: LinkedGateway,
    gateway: &GatewayFacts,
    mode: DialMode,
    should_warn: bool,
) -> Option<Duration> {
    let cluster = peer.cluster.name.clone();
    let mut node = peer.node;
    tracing::debug!(addrs = ?gateway.link_addrs, ?mode, "dialing");
    let mut connecting = Box::pin(connect(state, &peer, gateway, mode));
    let connected = tokio::select! {
        connected = &mut connecting => connected,
        Some(found) = find_replacement(state, &peer, gateway) => match found {
            Ok((replacement, connection)) => {
                node = replacement;
                Ok(connection)
            }
            Err(foreign) => (&mut connecting).await.or(Err(foreign)),
        }
    };
    drop(connecting);
    let peer = LinkedGateway { node, ..peer };
    if let Err(failure) = &connected {
        peer.record_dial_failure(&state.links, failure.clone());
    }
    let connection = match connected.map_err(|failure| failure.error) {
        Ok(connection) => connection,
        Err(tried) if should_warn => {
            tracing::warn!(
                %cluster, %node, tried,
                "cannot connect to a gateway of a linked cluster; retrying"
            );
            return None;
        }
        Err(tried) => {
            tracing::debug!(
                %cluster, %node, tried,
                "cannot connect to a gateway of a linked cluster"
            );
            return None;
        }
    };
    let (send, recv) = match connection.open_bi().await {
        Ok(streams) => streams,
        Err(error) => {
            let failure = LinkDialFailure::new((&error).into(), close_reason_text(&error));
            peer.record_dial_failure(&state.links, failure);
            tracing::debug!(
                %cluster, %node, cause = close_reason_text(&error),
                "link connection closed immediately"
            );
            return None;
        }
    };
    let started = Instant::now();
    session::run(state, &connection, peer, send, recv).await.then(|| started.elapsed())
}

/// Connects to an unknown gateway of the cluster at the addresses of `gateway`, or returns the
/// handshake error if another cluster responds there.
///
/// A restored or rebuilt cluster has the same ID, and drops packets for its former gateways. So
/// this asks for any gateway. If both clusters were restored, nothing else connects them.
async fn find_replacement(
    state: &GatewayState,
    peer: &LinkedGateway,
    gateway: &GatewayFacts,
) -> Option<Result<(NodeId, Connection), LinkDialFailure>> {
    tokio::time::sleep(IDENTIFY_AFTER).await;
    if !state.links.with_peer(peer.cluster.id, |linked| linked.sessions.is_empty())? {
        return None;
    }
    let any = LinkedGateway { node: NodeId::ANY, ..peer.clone() };
    let connection = match connect(state, &any, gateway, DialMode::Direct).await {
        Ok(connection) => connection,
        Err(failure) if failure.fault == LinkDialFault::ForeignCluster => {
            return Some(Err(failure));
        }
        Err(_) => return None,
    };
    let SpiffeRole::Gateway(node) = peer_identity(&connection).ok()?.role() else { return None };
    if state.replica.catalog().link_by_id(peer.cluster.id)?.gateways.contains_key(&node) {
        return None;
    }
    tracing::debug!(%node, "a new gateway responds at these addresses");
    Some(Ok((node, connection)))
}

/// Whether to directly dial a gateway that is connected through transit.
fn is_direct_dial_due(
    now: Instant,
    status: DialStatus,
    direct: DirectStatus,
    dials_first: bool,
) -> bool {
    let wait = if dials_first { REDIAL_DIRECT_AFTER } else { 2 * REDIAL_DIRECT_AFTER };
    let free = match status {
        DialStatus::Idle => true,
        DialStatus::Busy => false,
        DialStatus::BackingOff(until) => until <= now,
    };

    free && direct.responsive && direct.duration >= wait
}

/// The addresses to dial for `gateway`, including the transit address if there is a path.
async fn addresses(
    state: &GatewayState,
    cluster: ClusterId,
    gateway: &GatewayFacts,
    mode: DialMode,
) -> Vec<SocketAddr> {
    let mut addrs = timeout(CONNECT_TIMEOUT, link_addrs(gateway))
        .await
        .inspect_err(|error| {
            tracing::debug!(%error, "cannot resolve the addresses of a gateway");
        })
        .unwrap_or_default();
    addrs.truncate(MAX_ADDRESSES);
    let observed = state
        .addresses
        .last_remote_addr((Some(cluster), gateway.node))
        .filter(|addr| !addrs.contains(addr));
    addrs.extend(observed);
    let transit = if mode == DialMode::Any {
        state.transit.path_to(cluster).map(|_| transit_addr(cluster))
    } else {
        None
    };
    if mode == DialMode::Any
        && let Some(index) = relay_position(state, cluster, gateway, addrs.len())
    {
        addrs.insert(index, envelope_addr(EnvelopeScope::Neighbor, cluster));
    }
    order_addrs(
        addrs,
        transit,
        state.transit.direct_status(Instant::now(), (cluster, gateway.node)),
    )
}

/// When to try `gateway` through the other gateways of both clusters: first if a load balancer is
/// in the way, and `last` if this gateway has no connection at all.
fn relay_position(
    state: &GatewayState,
    cluster: ClusterId,
    gateway: &GatewayFacts,
    last: usize,
) -> Option<usize> {
    let is_reached = state.forwarder.reaches(cluster)?
        || state.forwarder.sibling_reachability().contains_key(&cluster);
    let is_balanced = state.replica.is_load_balanced()
        || gateway.shares_link_addr(state.replica.catalog().link_by_id(cluster)?.gateways.values());
    let is_isolated =
        state.links.with_peer(cluster, |peer| peer.sessions.is_empty()).unwrap_or(true);
    (is_reached && (is_balanced || is_isolated)).then_some(if is_balanced { 0 } else { last })
}

/// Puts the transit address first if the gateway has been unresponsive directly for a while, and
/// last otherwise.
fn order_addrs(
    mut addrs: Vec<SocketAddr>,
    transit: Option<SocketAddr>,
    direct: DirectStatus,
) -> Vec<SocketAddr> {
    if let Some(transit) = transit {
        let index = if direct.responsive || direct.duration < PREFER_TRANSIT_AFTER {
            addrs.len()
        } else {
            0
        };
        addrs.insert(index, transit);
    }
    addrs
}

/// Connects to any address of `gateway`. The error lists the failed attempts.
async fn connect(
    state: &GatewayState,
    peer: &LinkedGateway,
    gateway: &GatewayFacts,
    mode: DialMode,
) -> Result<Connection, LinkDialFailure> {
    let addrs = addresses(state, peer.cluster.id, gateway, mode).await;
    let trust_domain = &peer.cluster.trust_domain;
    let rule = match peer.node {
        NodeId::ANY => ServerRule::GatewayOf(trust_domain.clone()),
        node => ServerRule::GatewayNode(SpiffeId::gateway(trust_domain, node)),
    };
    let tls = client_config(
        rule,
        state.replica.node.bundles(),
        Some(state.replica.node.svid()),
        alpn::LINK,
    );
    let tls = tls.map_err(|error| LinkDialFailure::new(LinkDialFault::Unknown, error))?;
    let endpoint = state.endpoint.for_links();
    let connect_to =
        |addr| endpoint.connect(addr, peer.cluster.id, peer.node, tls.clone(), SERVER_NAME);
    let mut tried = Vec::new();
    // Transit never races with direct addresses, because it must not win by being faster.
    for addrs in addrs.chunk_by(|a, b| envelope_scope(*a) == envelope_scope(*b)) {
        match race_connect(addrs.to_vec(), CONNECT_TIMEOUT, connect_to).await {
            Ok(connection) => return Ok(connection),
            Err(error) => tried.push(LinkDialFailure::from(error)),
        }
    }
    if let Some(addr) = addrs.iter().find(|addr| envelope_scope(**addr).is_none())
        && let Ok(Some(failure)) = timeout(CONNECT_TIMEOUT, proxy_failure(*addr)).await
    {
        tried.push(LinkDialFailure::new(LinkDialFault::Proxy, failure));
    }
    Err(tried.into_iter().reduce(LinkDialFailure::merge).unwrap_or_else(|| {
        let error = format!("none of its addresses resolves: {:?}", gateway.link_addrs);
        LinkDialFailure { fault: LinkDialFault::Unresolved, error }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_side_redials_a_relayed_connection_directly_first() {
        let now = Instant::now();
        let due = |status, responsive, secs, dials_first| {
            is_direct_dial_due(
                now,
                status,
                DirectStatus { responsive, duration: Duration::from_secs(secs) },
                dials_first,
            )
        };
        assert!(
            due(DialStatus::Idle, true, 10, true)
                && due(DialStatus::BackingOff(now), true, 10, true)
        );
        assert!(!due(DialStatus::Idle, true, 9, true) && !due(DialStatus::Idle, false, 60, true));
        assert!(!due(DialStatus::Busy, true, 60, true));
        assert!(!due(DialStatus::BackingOff(now + Duration::from_secs(1)), true, 60, true));
        assert!(!due(DialStatus::Idle, true, 10, false) && due(DialStatus::Idle, true, 20, false));
    }

    #[test]
    fn transit_is_tried_first_only_after_direct_probes_fail_for_a_while() {
        let direct: SocketAddr = "192.0.2.1:7443".parse().unwrap();
        let transit = transit_addr(ClusterId::new(9).unwrap());
        let tried = |responsive, millis, transit| {
            order_addrs(
                vec![direct],
                transit,
                DirectStatus { responsive, duration: Duration::from_millis(millis) },
            )
        };
        assert_eq!(tried(true, 0, Some(transit)), [direct, transit]);
        assert_eq!(tried(true, 60_000, Some(transit)), [direct, transit]);
        assert_eq!(tried(false, 900, Some(transit)), [direct, transit]);
        assert_eq!(tried(false, 1_000, Some(transit)), [transit, direct]);
        assert_eq!(tried(false, 60_000, None), [direct]);
    }
}
