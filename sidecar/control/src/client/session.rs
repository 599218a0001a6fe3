//! One control connection, from handshake to close.
//!
//! [`SessionReader`] handles incoming messages and [`SessionWriter`] sends outgoing ones. They run
//! concurrently so that the two ends cannot deadlock.

mod inbound;
mod outbound;

use super::configuration_feed::ConfigurationFeed;
use super::session_request::{EndpointReply, SessionRequest};
use super::shared_state::ClientState;
use super::vips::{VipQuery, VipQueryReply};
use crate::bootstrap::clocks_agree;
use crate::control_stream::{ControlStream, ControlStreamError};
use crate::timestamp::format_timestamp;
use causeway_identity::{ServerRule, Svid, client_config};
use causeway_model::{NodeId, ReasonCode, SpiffeId};
use causeway_runtime::clock::{next_tick, unix_secs};
use causeway_runtime::{InSpan, log_span};
use causeway_transport::{
    Connection, ConnectionError, ConnectionKind, FrameError, OverlayDestination, OverlayEndpoint,
    SessionWatchdog, close_reason, close_reason_text,
};
use causeway_wire::alpn;
use causeway_wire::control::{Issued, Welcome};
use causeway_wire::view::Refusal;
use inbound::SessionReader;
use outbound::SessionWriter;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// Handshake timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// How often a session checks that its gateway is still there.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);

/// A session event, reported to the supervisor.
#[derive(Debug)]
pub(super) enum SessionEvent {
    /// The gateway sent its welcome.
    Connected,
    /// The registration was accepted.
    Registered,
    /// The registration was refused, permanently if `fatal`.
    Refused { refusal: Refusal, fatal: bool },
    /// The gateway is draining.
    Draining,
    /// The session ended. `lost` is `None` if this side closed it.
    Ended { lost: Option<SessionLoss>, duration: Duration },
}

/// Why a session was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SessionLoss {
    /// The cause, for operators.
    pub(super) cause: String,
    /// The gateway is overloaded, so reconnecting quickly would make it worse.
    pub(super) overloaded: bool,
}

impl SessionLoss {
    fn new(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), overloaded: false }
    }
}

impl From<&ConnectionError> for SessionLoss {
    fn from(error: &ConnectionError) -> Self {
        Self { cause: close_reason_text(error), overloaded: is_overloaded(close_reason(error)) }
    }
}

impl From<&ControlStreamError> for SessionLoss {
    fn from(error: &ControlStreamError) -> Self {
        let overloaded = match error {
            ControlStreamError::Stream(FrameError::Connection(error)) => {
                is_overloaded(close_reason(error))
            }
            ControlStreamError::Refused(refusal) => {
                refusal.reason.known().is_some_and(is_overloaded)
            }
            _ => false,
        };
        Self { cause: error.to_string(), overloaded }
    }
}

fn is_overloaded(reason: ReasonCode) -> bool {
    matches!(reason, ReasonCode::Overloaded | ReasonCode::ConnectionRefused)
}

/// Resolves when gateway `node` is silent, or may have given up on `connection`.
async fn wait_silent(shared: &ClientState, node: NodeId, connection: &Connection) -> SessionLoss {
    let timeout = SessionWatchdog::SIDECAR_TIMEOUT;
    let mut checked_at = Instant::now();
    let mut watchdog = SessionWatchdog::new(timeout, checked_at);
    loop {
        next_tick(WATCHDOG_INTERVAL).await;
        let paths = shared.overlay.gateways().into_iter().filter(|path| path.node == node);
        let probed_at = paths.filter_map(|path| path.last_answer).max();
        let now = Instant::now();
        let was_paused = std::mem::replace(&mut checked_at, now) + timeout <= now;
        if was_paused || watchdog.is_expired(now, &connection.stats(), probed_at) {
            return SessionLoss::from(&ConnectionError::TimedOut);
        }
    }
}

/// A session that has not started yet.
pub(super) struct GatewaySession {
    pub(super) shared: Arc<ClientState>,
    pub(super) endpoint: OverlayEndpoint,
    pub(super) node: NodeId,
    pub(super) requests: mpsc::Receiver<SessionRequest>,
    pub(super) events: mpsc::Sender<(NodeId, SessionEvent)>,
    pub(super) stop: CancellationToken,
}

/// State shared by the reader and writer of a session.
struct SessionContext {
    node: NodeId,
    events: mpsc::Sender<(NodeId, SessionEvent)>,
    pending: Mutex<PendingRequests>,
    /// The result of the latest registration.
    registered: watch::Sender<Option<Result<(), Refusal>>>,
    /// The SVID that authenticated the connection.
    svid: Arc<Svid>,
}

/// Requests that are waiting for a response.
#[derive(Default)]
struct PendingRequests {
    last_id: u32,
    registration: Option<(u32, Instant)>,
    renewals: BTreeMap<u32, oneshot::Sender<Result<Issued, Refusal>>>,
    vips: BTreeMap<u32, (VipQuery, oneshot::Sender<VipQueryReply>)>,
    endpoints: BTreeMap<u32, oneshot::Sender<EndpointReply>>,
}

impl PendingRequests {
    /// Adds `waiting` to one `table`, which keeps the newest `limit` entries. Returns its id.
    fn add<T>(
        &mut self,
        table: fn(&mut Self) -> &mut BTreeMap<u32, T>,
        limit: usize,
        waiting: T,
    ) -> u32 {
        let id = self.next_id();
        let table = table(self);
        if table.len() >= limit {
            table.pop_first();
        }
        table.insert(id, waiting);
        id
    }

    fn next_id(&mut self) -> u32 {
        // id 0 means no specific request
        self.last_id = self.last_id.wrapping_add(1).max(1);
        self.last_id
    }
}

impl SessionContext {
    fn pending(&self) -> MutexGuard<'_, PendingRequests> {
        self.pending.lock()
    }

    async fn emit(&self, event: SessionEvent) {
        // if the supervisor is gone, the process is exiting
        let _ = self.events.send((self.node, event)).await;
    }
}

impl GatewaySession {
    /// Runs until the connection is lost or the session is stopped, then reports the end.
    pub(super) async fn run(self) {
        let events = self.events.clone();
        let node = self.node;
        let stop = self.stop.clone();
        let began = Instant::now();
        let session = Box::pin(self.connect_and_serve());
        let lost = tokio::select! {
            biased;
            // dropping the connection closes it with code 0 (done)
            () = stop.cancelled() => None,
            lost = session.in_span(|| log_span!("session", gateway = %node)) => Some(lost),
        };
        let _ = events.send((node, SessionEvent::Ended { lost, duration: began.elapsed() })).await;
    }

    /// Runs the connection and returns why it ended.
    async fn connect_and_serve(self) -> SessionLoss {
        let svid = self.shared.identity.svid.current();
        let shared = self.shared.clone();
        let node = self.node;
        let connection = match self.connect().await {
            Ok(connection) => connection,
            Err(lost) => return lost,
        };
        let error = match ControlStream::open(&connection, Some(self.shared.workload.id)).await {
            Ok(stream) => match self.check_welcome(&stream.welcome) {
                Ok(()) => tokio::select! {
                    error = self.serve(&connection, stream, svid.clone()) => error,
                    lost = wait_silent(&shared, node, &connection) => return lost,
                },
                Err(lost) => return lost,
            },
            Err(error) => error,
        };
        if error.is_revoked() {
            shared.identity.on_revoked(&svid, error.to_string());
        }
        SessionLoss::from(&error)
    }

    async fn connect(&self) -> Result<Connection, SessionLoss> {
        let cluster = &self.shared.cluster;
        let node = self.node;
        let rule = ServerRule::GatewayNode(SpiffeId::gateway(&cluster.trust_domain, node));
        let tls = client_config(
            rule,
            &self.shared.identity.bundles,
            Some(&self.shared.identity.svid),
            alpn::CTL,
        )
        .map_err(|error| SessionLoss::new(error.to_string()))?;
        let destination = OverlayDestination::Gateway { cluster: cluster.id, node };
        let connecting = self
            .endpoint
            .connect(destination, tls, "gateway", ConnectionKind::Control)
            .map_err(|error| SessionLoss::new(error.to_string()))?;
        match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(connected) => connected.map_err(|error| SessionLoss::from(&error)),
            Err(_) => Err(SessionLoss::new(format!("no answer within {CONNECT_TIMEOUT:?}"))),
        }
    }

    fn check_welcome(&self, welcome: &Welcome) -> Result<(), SessionLoss> {
        let cluster = &self.shared.cluster;
        if welcome.cluster.id != cluster.id || welcome.node != self.node {
            return Err(SessionLoss::new(format!(
                "unexpected peer: gateway {} of cluster {}",
                welcome.node, welcome.cluster.name
            )));
        }
        let ours = unix_secs(SystemTime::now());
        let theirs = welcome.unix_time;
        if !clocks_agree(ours, theirs) {
            let gateway = self.node;
            let ours = format_timestamp(ours);
            let theirs = format_timestamp(theirs);
            tracing::warn!(
                %gateway, ours, theirs,
                "the clocks differ by more than 5 minutes: check time synchronization on both hosts"
            );
        }
        Ok(())
    }

    async fn serve(
        self,
        connection: &Connection,
        stream: ControlStream,
        svid: Arc<Svid>,
    ) -> ControlStreamError {
        let origin = stream.origin();
        let ControlStream { reader, writer, welcome, .. } = stream;
        let protocol = welcome.version.protocol;
        let context = Arc::new(SessionContext {
            node: self.node,
            events: self.events,
            pending: Mutex::default(),
            registered: watch::Sender::new(None),
            svid,
        });
        let feed = match ConfigurationFeed::open(self.shared.clone(), &origin, protocol) {
            Ok(feed) => feed,
            Err(error) => return error.into(),
        };
        context.emit(SessionEvent::Connected).await;
        let inbound = SessionReader::new(reader, self.shared.clone(), context.clone(), feed);
        let outbound = SessionWriter::new(writer, self.shared, context, self.requests, protocol);
        let reports = outbound.report_queue();
        tokio::select! {
            ended = inbound.run(connection, reports) => ended,
            ended = outbound.run() => ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overload_is_distinguished_from_other_losses() {
        let refusal = |reason: &str| {
            ControlStreamError::Refused(Refusal {
                request: 0,
                reason: reason.into(),
                message: "too many sessions".into(),
            })
        };
        let full = SessionLoss::from(&refusal("overloaded"));
        assert!(full.overloaded && full.cause == "too many sessions (overloaded)", "{full:?}");
        assert!(!SessionLoss::from(&refusal("not-ready")).overloaded);
        assert!(!SessionLoss::from(&ConnectionError::TimedOut).overloaded);
        assert!(
            !SessionLoss::from(&ControlStreamError::Protocol("the gateway closed the stream"))
                .overloaded
        );
    }
}
