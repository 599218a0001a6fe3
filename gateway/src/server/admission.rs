//! Starts handshakes as fast as the gateway keeps up with its open connections, and sheds the rest
//! before any key exchange.

use super::handshake_queue::{HandshakeClass, HandshakeQueue};
use causeway_forwarder::SourceClass;
use causeway_gateway_state::{GatewayState, MAX_ANONYMOUS, MAX_SESSIONS};
use causeway_transport::Incoming;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

/// Number of open connections above which new clients must validate their address (RFC 9000 section
/// 8.1.2).
const RETRY_THRESHOLD: usize = 256;
/// The same for waiting handshakes, so that spoofed ones cannot fill the queue.
const RETRY_QUEUE_LENGTH: usize = 16;
/// Connections reserved for other gateways and for handshakes.
const RESERVED_CONNECTIONS: usize = 10_000;
/// Maximum number of connections, including those in handshake.
const MAX_CONNECTIONS: usize = MAX_SESSIONS + MAX_ANONYMOUS + RESERVED_CONNECTIONS;
/// Number of concurrent handshakes.
const SLOTS: usize = 64;
/// A handshake gives up its slot after this time, so that slow clients cannot block others.
const SLOT_TIME: Duration = Duration::from_millis(100);
/// With more unread packets, open connections are falling behind, and only gateways are admitted.
const MAX_UNREAD_PACKETS: usize = 256;
/// With more registry writes in progress, unknown clients wait, because a join would add one.
const MAX_PENDING_WRITES: usize = 32;
/// With more waiting handshakes, their number matters for Raft's timeouts.
const BURST_LENGTH: usize = 8;
/// If ready tasks take longer to run during a burst, unknown clients wait for a multiple of it.
const MAX_TASK_DELAY: Duration = Duration::from_millis(10);
const PAUSE_FACTOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// How long a burst of unknown clients is held back after the registry has lost its leader. Their
/// joins would fail, and delay the election. After that, those with an identity must attach.
const ELECTION_PRIORITY: Duration = Duration::from_secs(30);
/// How often to check whether a waiting handshake can start.
const RECHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum number of attempts that are queued or shed between two handshakes.
const ARRIVAL_BATCH: usize = 64;
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// After this many handshakes and a pause, their memory is returned to the operating system.
const TRIM_HANDSHAKES: usize = 64;
const TRIM_PAUSE: Duration = Duration::from_secs(3);
/// After this long, fewer handshakes are enough.
const TRIM_INTERVAL: Duration = Duration::from_secs(60);

/// The permission to run one handshake.
pub(super) struct HandshakeSlot(OwnedSemaphorePermit);

impl HandshakeSlot {
    /// Holds the slot for [`SLOT_TIME`], or until the future is dropped. Never completes.
    pub(super) async fn hold(self) -> ! {
        sleep(SLOT_TIME).await;
        drop(self.0);
        std::future::pending().await
    }
}

/// Decides when each new connection gets its handshake.
pub(super) struct HandshakeAdmission<'a> {
    state: &'a GatewayState,
    queue: HandshakeQueue<Incoming>,
    slots: Arc<Semaphore>,
    logged_at: Option<Instant>,
    paused_until: Instant,
    /// Follows the next handshake, so that some start even on a host that is always slow.
    next_pause: Duration,
    leader_seen_at: Instant,
    /// Handshakes since memory was last returned.
    untrimmed: usize,
    trimmed_at: Instant,
}

impl<'a> HandshakeAdmission<'a> {
    pub(super) fn new(state: &'a GatewayState) -> Self {
        let slots = Arc::new(Semaphore::new(SLOTS));
        Self {
            state,
            queue: HandshakeQueue::new(),
            slots,
            logged_at: None,
            paused_until: Instant::now(),
            next_pause: Duration::ZERO,
            leader_seen_at: Instant::now(),
            untrimmed: 0,
            trimmed_at: Instant::now(),
        }
    }

    /// The next connection whose handshake may start. `None` once the endpoint is closed.
    pub(super) async fn next(&mut self) -> Option<(Incoming, HandshakeSlot)> {
        let endpoint = &self.state.endpoint;
        loop {
            self.run_other_tasks().await;
            for _ in 0..ARRIVAL_BATCH {
                tokio::select! {
                    biased;
                    incoming = endpoint.accept() => self.handle_arrival(incoming?),
                    () = std::future::ready(()) => break,
                }
            }
            let admitted = self.admit();
            let waiting = self.queue.len();
            self.state.metrics.handshakes_waiting.set(waiting.try_into().unwrap_or(i64::MAX));
            if admitted.is_some() {
                self.untrimmed += 1;
                self.paused_until = Instant::now() + std::mem::take(&mut self.next_pause);
                return admitted;
            }
            tokio::select! {
                incoming = endpoint.accept() => self.handle_arrival(incoming?),
                () = sleep(RECHECK_INTERVAL), if waiting > 0 => {}
                () = sleep(TRIM_PAUSE), if self.needs_trim() => {
                    self.untrimmed = 0;
                    self.trimmed_at = Instant::now();
                    tokio::task::spawn_blocking(causeway_runtime::memory::trim);
                }
            }
        }
    }

    fn needs_trim(&self) -> bool {
        let handshakes =
            if self.trimmed_at.elapsed() < TRIM_INTERVAL { TRIM_HANDSHAKES } else { 1 };
        // A trim takes longer with more connections, so it must be rarer.
        self.untrimmed >= handshakes + self.state.endpoint.open_connections() / 8
    }

    /// Gives open connections their turn between any two handshakes.
    async fn run_other_tasks(&mut self) {
        let begun = Instant::now();
        tokio::task::yield_now().await;
        let delay = begun.elapsed();
        if delay > MAX_TASK_DELAY {
            self.next_pause = self.next_pause.max(delay * PAUSE_FACTOR).min(MAX_PAUSE);
        }
    }

    fn handle_arrival(&mut self, incoming: Incoming) {
        let from = incoming.remote_address();
        let open = self.state.endpoint.open_connections();
        let class = match self.state.forwarder.source_class(from) {
            Some(SourceClass::Workload(_)) => HandshakeClass::Sidecar,
            Some(_) => HandshakeClass::Gateway,
            None => HandshakeClass::Unknown,
        };
        let is_busy = open > RETRY_THRESHOLD || self.queue.len() >= RETRY_QUEUE_LENGTH;
        let place = if open <= MAX_CONNECTIONS { self.queue.place(from, class) } else { None };
        match place {
            None => self.shed(incoming),
            // A real client returns with the retry token. A spoofed address cannot. Sidecars need
            // none, because the forwarder has checked their connection ID against their address.
            Some(HandshakeClass::Gateway | HandshakeClass::Unknown)
                if is_busy && !incoming.remote_address_validated() && incoming.may_retry() =>
            {
                let _ = incoming.retry();
            }
            Some(class) => self.queue.push(Instant::now(), from, class, incoming),
        }
    }

    fn admit(&mut self) -> Option<(Incoming, HandshakeSlot)> {
        while let Some(expired) = self.queue.pop_expired(Instant::now()) {
            self.shed(expired);
        }
        let slot = HandshakeSlot(self.slots.clone().try_acquire_owned().ok()?);
        let last = self.last_admitted_class(Instant::now());
        Some((self.queue.pop(last)?, slot))
    }

    fn last_admitted_class(&mut self, now: Instant) -> HandshakeClass {
        let replica = &self.state.replica;
        let is_burst = self.queue.len() > BURST_LENGTH;
        let is_registry_busy = if replica.registry.status().leader.is_some() {
            self.leader_seen_at = now;
            replica.pending_proposals() > MAX_PENDING_WRITES
        } else {
            is_burst && now < self.leader_seen_at + ELECTION_PRIORITY
        };
        let is_paused = is_burst && now < self.paused_until;
        if self.state.endpoint.unread_packets() > MAX_UNREAD_PACKETS {
            HandshakeClass::Gateway
        } else if is_registry_busy || is_paused {
            HandshakeClass::Sidecar
        } else {
            HandshakeClass::Unknown
        }
    }

    fn shed(&mut self, incoming: Incoming) {
        let total = self.state.metrics.handshakes_shed.inc() + 1;
        if self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.logged_at = Some(Instant::now());
            tracing::warn!(
                reason = "overloaded",
                waiting = self.queue.len(),
                total,
                "refusing new connections, which arrive faster than this gateway can accept them; \
                 open sessions continue and clients retry: if this lasts, add gateways or cores"
            );
        }
        incoming.refuse();
    }
}
