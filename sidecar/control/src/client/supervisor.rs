//! Keeps sessions with the best gateways and publishes their status. The only writer of
//! [`ControlStatus`].

use super::reconnect_jitter::{ReconnectJitter, SessionDemand, leave_at};
use super::registration::RegistrationError;
use super::restart_detection::RestartDetector;
use super::session::{GatewaySession, SessionEvent, SessionLoss};
use super::session_request::SessionRequest;
use super::session_selection::{
    ExistingSession, SessionCandidate, UNRESPONSIVE_GRACE, plan_sessions,
};
use super::session_table::ControlStatus;
use super::shared_state::ClientState;
use crate::log_throttle::MessageThrottle;
use crate::sync::send_if_changed;
use causeway_model::{Backoff, GatewayRole, NodeId, ReasonCode};
use causeway_runtime::Tasks;
use causeway_runtime::clock::next_tick;
use causeway_transport::{GatewayPathStatus, OverlayEndpoint};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// How often to check for failbacks and expired state. Events and deadlines are handled at once.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a session to a responsive gateway before the sidecar counts as isolated.
const ISOLATION_TIMEOUT: Duration = Duration::from_secs(1);
/// The isolation timeout at startup, until the first session is established.
const STARTUP_ISOLATION_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum and maximum backoff before reconnecting to a gateway.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// Minimum and maximum backoff for an overloaded gateway.
const OVERLOADED_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));
/// A session that lasts this long resets the backoff.
const STABLE_SESSION: Duration = Duration::from_secs(10);
/// How long to avoid a gateway after it has drained.
const DRAIN_COOLDOWN: Duration = Duration::from_secs(3);
/// Minimum interval between warnings about one gateway.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Capacity of the event queue. Sessions wait when it is full.
const EVENT_QUEUE: usize = 64;
/// Capacity of each session's request queue.
const REQUEST_QUEUE: usize = 8;

/// A running session.
struct RunningSession {
    restarts: RestartDetector,
    /// The gateway restarted during the session.
    orphaned: bool,
    stop: CancellationToken,
    requests: mpsc::Sender<SessionRequest>,
    connected: bool,
    registered: bool,
    refused: Option<(RegistrationError, bool)>,
    /// When to leave a draining gateway, once a replacement is ready.
    leave_at: Option<Instant>,
}

/// Per-gateway state that outlives sessions.
struct GatewayHistory {
    alive: bool,
    /// When `alive` last changed.
    since: Instant,
    backoff: Backoff,
    overloaded: Backoff,
    retry_at: Instant,
    /// The gateway drained and has not come back since.
    drained: bool,
    cause: Option<String>,
    log_throttle: MessageThrottle,
}

impl GatewayHistory {
    fn new(now: Instant) -> Self {
        Self {
            alive: false,
            since: now,
            backoff: Backoff::new(RETRY_BACKOFF.0, RETRY_BACKOFF.1),
            overloaded: Backoff::new(OVERLOADED_BACKOFF.0, OVERLOADED_BACKOFF.1),
            retry_at: now,
            drained: false,
            cause: None,
            log_throttle: MessageThrottle::new(LOG_INTERVAL),
        }
    }

    /// Delays the next attempt after a lost session.
    fn back_off(&mut self, now: Instant, lost: &SessionLoss, random: f64) {
        let backoff = if lost.overloaded { &mut self.overloaded } else { &mut self.backoff };
        self.retry_at = self.retry_at.max(now + backoff.next_delay(random));
    }

    /// Resets the backoff after a stable session.
    fn reset_backoff(&mut self) {
        self.backoff.reset();
        self.overloaded.reset();
    }
}

pub(super) struct SessionSupervisor {
    shared: Arc<ClientState>,
    endpoint: OverlayEndpoint,
    count: usize,
    tasks: Tasks,
    event_sender: mpsc::Sender<(NodeId, SessionEvent)>,
    events: mpsc::Receiver<(NodeId, SessionEvent)>,
    running: BTreeMap<NodeId, RunningSession>,
    history: BTreeMap<NodeId, GatewayHistory>,
    jitter: ReconnectJitter,
    disconnected_since: Option<Instant>,
    isolation_timeout: Duration,
    /// Whether a gateway has accepted the registration, or blamed a restore. A later refusal is
    /// then due to a change in the registry, which must not stop the workload's own calls.
    has_valid_configuration: bool,
}

impl SessionSupervisor {
    pub(super) fn new(
        shared: Arc<ClientState>,
        endpoint: OverlayEndpoint,
        count: usize,
        tasks: Tasks,
    ) -> Self {
        let (event_sender, events) = mpsc::channel(EVENT_QUEUE);
        Self {
            shared,
            endpoint,
            count,
            tasks,
            event_sender,
            events,
            running: BTreeMap::new(),
            history: BTreeMap::new(),
            jitter: ReconnectJitter::default(),
            disconnected_since: None,
            isolation_timeout: STARTUP_ISOLATION_TIMEOUT,
            has_valid_configuration: false,
        }
    }

    pub(super) async fn run(mut self) {
        let token = self.tasks.token();
        let mut paths = self.shared.overlay.gateway_changes();
        let mut gateways = self.shared.config.published.gateways.subscribe();
        loop {
            let now = Instant::now();
            self.reconcile(now);
            let due = self.next_deadline(now);
            tokio::select! {
                () = token.cancelled() => return,
                event = self.events.recv() => {
                    if let Some((node, event)) = event {
                        self.handle_event(node, event, Instant::now());
                    }
                }
                // these cannot fail: the shared state owns the senders
                _ = paths.changed() => {}
                _ = gateways.changed() => {}
                () = tokio::time::sleep_until(due.unwrap_or(now).into()), if due.is_some() => {}
                () = next_tick(POLL_INTERVAL) => {}
            }
        }
    }

    /// The first delay that ends after `now`.
    fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let leaves = self.running.values().filter_map(|session| session.leave_at);
        let gateways = self
            .history
            .values()
            .flat_map(|history| [history.retry_at, history.since + UNRESPONSIVE_GRACE]);
        let isolation = self.disconnected_since.map(|since| since + self.isolation_timeout);
        let all = leaves.chain(gateways).chain(isolation).chain(self.jitter.due());
        all.filter(|deadline| *deadline > now).min()
    }

    fn reconcile(&mut self, now: Instant) {
        let statuses = self.shared.overlay.gateways();
        self.stop_orphaned(&statuses);
        self.shared.expire(now);
        let candidates = self.candidates(&statuses, now);
        let alive = self.history.values().filter(|history| history.alive).count();
        self.shared.metrics.gateways_alive.set(i64::try_from(alive).unwrap_or(i64::MAX));
        if !self.shared.sessions.leaving.is_cancelled() {
            let existing: Vec<ExistingSession> = self
                .running
                .iter()
                .map(|(&node, session)| ExistingSession {
                    node,
                    ready: session.registered || session.refused.is_some(),
                })
                .collect();
            let plan = plan_sessions(self.shared.workload.id, self.count, &candidates, &existing);
            if self.may_start(now, !plan.start.is_empty()) {
                plan.start.into_iter().for_each(|node| self.start(node, &statuses));
            }
            for node in plan.stop {
                if let Some(session) = self.running.get(&node) {
                    tracing::debug!(gateway = %node, "closing a session that is no longer needed");
                    session.stop.cancel();
                }
            }
        }
        self.publish(now, alive > 0);
    }

    /// Whether a `wanted` session may start now.
    fn may_start(&mut self, now: Instant, wanted: bool) -> bool {
        let working = self.working();
        if !wanted {
            self.jitter.on_satisfied(working.len());
            return false;
        }
        let leaves =
            self.running.values().any(|session| session.leave_at.is_some_and(|at| at <= now));
        let demand =
            SessionDemand { working: working.len(), leaving: leaves && !working.is_empty() };
        self.jitter.may_start(now, demand, rand::random())
    }

    /// The responsive, non-draining gateways with a registered session.
    fn working(&self) -> Vec<NodeId> {
        let alive = |node: &NodeId| self.history.get(node).is_some_and(|history| history.alive);
        let works = |(node, session): &(&NodeId, &RunningSession)| {
            session.registered && session.leave_at.is_none() && alive(node)
        };
        self.running.iter().filter(works).map(|(&node, _)| node).collect()
    }

    /// Stops sessions whose gateway restarted. The gateway has forgotten them, and they would
    /// otherwise have to time out.
    fn stop_orphaned(&mut self, statuses: &[GatewayPathStatus]) {
        for (&node, session) in &mut self.running {
            if session.restarts.detect_restart(node, statuses) && !session.orphaned {
                session.orphaned = true;
                session.stop.cancel();
            }
        }
    }

    /// The status at `now` of the gateways that serve the control protocol.
    fn candidates(
        &mut self,
        statuses: &[GatewayPathStatus],
        now: Instant,
    ) -> Vec<SessionCandidate> {
        let facts = self.shared.config.published.gateways.borrow().clone();
        let answering: BTreeSet<NodeId> =
            statuses.iter().filter(|s| s.alive).map(|s| s.node).collect();
        self.history.retain(|node, _| facts.iter().any(|gateway| gateway.node == *node));
        let another_works = !self.working().is_empty();
        let mut candidates = Vec::new();
        for gateway in facts.iter() {
            let node = gateway.node;
            let history = self.history.entry(node).or_insert_with(|| GatewayHistory::new(now));
            let alive = answering.contains(&node);
            if std::mem::replace(&mut history.alive, alive) != alive {
                history.since = now;
                if alive && std::mem::take(&mut history.drained) {
                    history.retry_at = now;
                }
            }
            if gateway.role != GatewayRole::Gateway {
                continue;
            }
            let blocked = match self.running.get(&node) {
                // a draining gateway may stop at any time, so do not wait if there is no other
                // session
                Some(session) => session.leave_at.is_some_and(|at| at <= now || !another_works),
                None => now < history.retry_at,
            };
            let since = now.saturating_duration_since(history.since);
            let distance = self.shared.workload.distance(gateway);
            candidates.push(SessionCandidate { node, distance, alive, since, blocked });
        }
        candidates
    }

    fn start(&mut self, node: NodeId, statuses: &[GatewayPathStatus]) {
        tracing::debug!(gateway = %node, "opening a session");
        let (requests, receiver) = mpsc::channel(REQUEST_QUEUE);
        let stop = self.tasks.token().child_token();
        let session = GatewaySession {
            shared: self.shared.clone(),
            endpoint: self.endpoint.clone(),
            node,
            requests: receiver,
            events: self.event_sender.clone(),
            stop: stop.clone(),
        };
        self.tasks.spawn(format!("control-session-{node}"), session.run());
        let mut restarts = RestartDetector::default();
        restarts.detect_restart(node, statuses);
        let running = RunningSession {
            restarts,
            orphaned: false,
            stop,
            requests,
            connected: false,
            registered: false,
            refused: None,
            leave_at: None,
        };
        self.running.insert(node, running);
    }

    fn handle_event(&mut self, node: NodeId, event: SessionEvent, now: Instant) {
        if let SessionEvent::Ended { lost, duration } = event {
            return self.on_session_ended(node, lost, duration, now);
        }
        let Some(session) = self.running.get_mut(&node) else { return };
        match event {
            SessionEvent::Connected => {
                session.connected = true;
                self.shared.sessions.insert(node, session.requests.clone());
                self.shared.metrics.connections.inc();
                tracing::info!(gateway = %node, "control connection established");
            }
            SessionEvent::Registered => {
                self.has_valid_configuration = true;
                session.registered = true;
                session.refused = None;
                if let Some(history) = self.history.get_mut(&node) {
                    history.cause = None;
                }
            }
            SessionEvent::Refused { refusal, fatal } => {
                self.has_valid_configuration |= refusal.reason == ReasonCode::LostInRestore;
                let fatal = fatal && !self.has_valid_configuration;
                let error = RegistrationError { reason: refusal.reason, message: refusal.message };
                session.registered = false;
                let changed = session
                    .refused
                    .as_ref()
                    .is_none_or(|(known, was)| *known != error || *was != fatal);
                session.refused = Some((error.clone(), fatal));
                // a fatal refusal is reported when the process exits, unless another gateway
                // accepted the registration
                let ends = fatal && !self.running.values().any(|session| session.registered);
                if changed && !ends {
                    let reason = error.reason.as_str();
                    let message = error.message;
                    tracing::warn!(
                        gateway = %node, reason, message, fatal,
                        "the gateway refused to register this workload"
                    );
                }
            }
            SessionEvent::Draining => {
                session.leave_at.get_or_insert_with(|| leave_at(now, rand::random()));
                tracing::info!(gateway = %node, "the gateway is draining");
            }
            SessionEvent::Ended { .. } => {}
        }
    }

    fn on_session_ended(
        &mut self,
        node: NodeId,
        lost: Option<SessionLoss>,
        lived: Duration,
        now: Instant,
    ) {
        let Some(session) = self.running.remove(&node) else { return };
        self.shared.on_session_closed(node, now);
        if session.connected {
            self.shared.metrics.connections.dec();
        }
        let leaving = self.shared.sessions.leaving.is_cancelled();
        let Some(history) = self.history.get_mut(&node) else { return };
        if session.orphaned && lost.is_none() && !leaving {
            self.shared.metrics.reconnects.inc();
            tracing::info!(gateway = %node, "the gateway restarted, reconnecting");
            return;
        }
        if session.leave_at.is_some() {
            history.retry_at = now + DRAIN_COOLDOWN;
            history.drained = true;
        }
        if leaving {
            return;
        }
        let Some(lost) = lost else { return };
        self.shared.metrics.reconnects.inc();
        if lived >= STABLE_SESSION && session.connected {
            history.reset_backoff();
        }
        history.back_off(now, &lost, rand::random());
        if history.log_throttle.allow(now) {
            let stood = session.connected;
            tracing::warn!(
                gateway = %node, stood, cause = lost.cause,
                "control connection lost, retrying"
            );
        } else {
            tracing::debug!(gateway = %node, cause = lost.cause, "control connection lost again");
        }
        history.cause = Some(lost.cause);
    }

    fn publish(&mut self, now: Instant, any_alive: bool) {
        let connected: Vec<NodeId> = self
            .running
            .iter()
            .filter(|(_, session)| session.connected)
            .map(|(&node, _)| node)
            .collect();
        // require both: another gateway may respond at a lost one's address, and dead connections
        // take a while to time out
        let answers = |node: &NodeId| self.history.get(node).is_some_and(|history| history.alive);
        let disconnected = !connected.iter().any(answers);
        self.disconnected_since =
            if disconnected { Some(self.disconnected_since.unwrap_or(now)) } else { None };
        let leaving = self.shared.sessions.leaving.is_cancelled();
        let isolated_since = self.disconnected_since.filter(|&since| {
            !leaving && now.saturating_duration_since(since) >= self.isolation_timeout
        });
        if !disconnected {
            self.isolation_timeout = ISOLATION_TIMEOUT;
        }
        let registered = self.running.values().any(|session| session.registered);
        let refused = || {
            self.running
                .values()
                .filter_map(|session| session.refused.clone())
                .max_by_key(|(_, fatal)| *fatal)
        };
        let refused = if registered { None } else { refused() };
        let lost = || {
            self.history.iter().find_map(|(node, history)| Some((node, history.cause.as_ref()?)))
        };
        let error = match &refused {
            Some((error, _)) => Some(error.to_string()),
            None if registered => None,
            None => lost().map(|(node, cause)| format!("gateway {node}: {cause}")),
        };
        // a gateway that has not responded yet may still accept the registration
        let unanswered = self
            .running
            .values()
            .any(|session| session.connected && !session.registered && session.refused.is_none());
        let registration_error =
            refused.filter(|(_, fatal)| *fatal && !unanswered).map(|(error, _)| error);
        self.report_isolation(isolated_since, any_alive, connected.len());
        let state =
            ControlStatus { connected, registered, error, registration_error, isolated_since };
        send_if_changed(&self.shared.sessions.status, state);
    }

    /// Updates the isolation metric and logs when isolation begins and ends.
    fn report_isolation(
        &self,
        isolated_since: Option<Instant>,
        any_alive: bool,
        connections: usize,
    ) {
        let was = self.shared.sessions.status.borrow().isolated_since;
        self.shared.metrics.alone.set(i64::from(isolated_since.is_some()));
        match (was, isolated_since) {
            (None, Some(_)) => tracing::warn!(
                probes_answered = any_alive,
                known_services = self.shared.services.count_known(),
                svid_expires_at =
                    crate::timestamp::format_timestamp(causeway_runtime::clock::unix_secs(
                        self.shared.identity.svid.current().not_after()
                    )),
                "no gateway is reachable: connections within the cluster continue with cached \
                 service data, but no updates arrive until a gateway is back"
            ),
            (Some(since), None) => {
                tracing::info!(
                    after = ?since.elapsed(), connections,
                    "gateways are reachable again"
                );
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overloaded_gateway_gets_a_longer_backoff() {
        let now = Instant::now();
        let lost = |overloaded| SessionLoss { cause: "x".into(), overloaded };
        for random in [0.0, 0.5, 0.999] {
            let mut history = GatewayHistory::new(now);
            history.back_off(now, &lost(false), random);
            assert!(history.retry_at <= now + 2 * RETRY_BACKOFF.0);
            history.back_off(now, &lost(true), random);
            assert!(history.retry_at >= now + Duration::from_secs(1), "it starts at a second");
            let first = history.retry_at;
            for _ in 0..10 {
                history.back_off(now, &lost(true), 0.999);
            }
            assert!(history.retry_at > first && history.retry_at <= now + OVERLOADED_BACKOFF.1);
            history.reset_backoff();
            history.retry_at = now;
            history.back_off(now, &lost(true), 0.0);
            assert_eq!(history.retry_at, now + OVERLOADED_BACKOFF.0);
        }
    }
}
