//! A connected peer: who it is, how busy its connection is, whether it is in doubt, and when it ends.

mod half_closed;
mod liveness;
mod stalled_readers;

pub(crate) use stalled_readers::{SpareWindows, StalledReaders};

use crate::membership::MeshMembership;
use crate::trust::{LocalClose, TrustGuard};
use crate::udp::FlowTable;
use causeway_identity::{MAX_CLOCK_SKEW, not_after};
use causeway_model::{ClusterId, SpiffeId, WorkloadId};
use causeway_policy::Caller;
use causeway_transport::{Connection, ConnectionError, close_reason, peer_chain};
use causeway_wire::CloseCode;
use causeway_wire::data::HTTP_SIGNALS;
use causeway_wire::view::VersionInfo;
use half_closed::HalfClosedStreams;
use liveness::ConnectionLiveness;
use std::convert::Infallible;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

/// How often an idle connection is looked at.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How often one is that another has replaced.
const SUPERSEDED_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often it is seen whether anything was received.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);
/// The same while there is doubt: streams wait for its end.
const SUSPECT_LIVENESS_INTERVAL: Duration = Duration::from_millis(100);

/// Until when the peer of a new connection is vouched for by its certificate.
pub(crate) fn valid_until(connection: &Connection) -> SystemTime {
    let chain = peer_chain(connection).unwrap_or_default();
    // the handshake verified the chain, so it can be read; if not, nobody vouches for it
    not_after(&chain).map_or(SystemTime::UNIX_EPOCH, |at| at + MAX_CLOCK_SKEW)
}

/// A peer after the hellos.
#[derive(Debug)]
pub(crate) struct PeerConnection {
    pub(crate) connection: Connection,
    pub(crate) cluster: ClusterId,
    pub(crate) instance: WorkloadId,
    pub(crate) identity: SpiffeId,
    /// The same, as policies see it.
    pub(crate) caller: Caller,
    /// The newest version of `causeway-data/1` that it speaks.
    pub(crate) protocol: u16,
    /// Requests whose clients have closed their half of the connection.
    pub(crate) half_closed: HalfClosedStreams,
    /// The flows of UDP that are open.
    pub(crate) flows: FlowTable,
    /// Who reads its streams.
    pub(crate) readers: StalledReaders,
    trust_guard: TrustGuard,
    /// Past it a certificate that the connection was made with has expired, and nobody vouches for it any more.
    valid_until: SystemTime,
    streams: AtomicU32,
    last_used: Mutex<Instant>,
    liveness: Mutex<ConnectionLiveness>,
    /// Whether nothing is heard of the peer although something should be.
    suspect: watch::Sender<bool>,
    /// The last stream that was to be opened found no room.
    at_stream_limit: AtomicBool,
    /// Another connection to the instance has taken the place of this one.
    superseded: AtomicBool,
    /// Wakes who waits for the end of the last stream: it is superseded.
    wake: Notify,
}

/// A stream's share of a peer's load.
#[derive(Debug)]
pub(crate) struct StreamLease(Arc<PeerConnection>);

impl PeerConnection {
    pub(crate) fn new(
        connection: Connection,
        cluster: ClusterId,
        instance: WorkloadId,
        identity: SpiffeId,
        trust_guard: TrustGuard,
        valid_until: SystemTime,
        spare: &SpareWindows,
    ) -> Self {
        let now = Instant::now();
        let readers = StalledReaders::new(connection.clone(), spare);
        let liveness = ConnectionLiveness::new(connection.stats().udp_rx.datagrams, now);
        Self {
            connection,
            cluster,
            instance,
            caller: Caller::new(identity.clone()),
            identity,
            protocol: 1,
            half_closed: HalfClosedStreams::default(),
            flows: FlowTable::default(),
            readers,
            trust_guard,
            valid_until,
            streams: AtomicU32::new(0),
            last_used: Mutex::new(now),
            liveness: Mutex::new(liveness),
            suspect: watch::Sender::new(false),
            at_stream_limit: AtomicBool::new(false),
            superseded: AtomicBool::new(false),
            wake: Notify::new(),
        }
    }

    /// The same peer, which says that it speaks `version`.
    pub(crate) fn with_version(self, version: &VersionInfo) -> Self {
        Self { protocol: version.protocol, ..self }
    }

    /// Whether it knows what [`HTTP_SIGNALS`] stands for.
    pub(crate) fn supports_http_signals(&self) -> bool {
        self.protocol >= HTTP_SIGNALS
    }

    /// Whether streams can be opened, and may be.
    pub(crate) fn is_open(&self) -> bool {
        self.connection.close_reason().is_none() && !self.is_expired()
    }

    /// Whether the connection outlived a certificate that it was made with: what is open may finish, and nothing new begins.
    pub(crate) fn is_expired(&self) -> bool {
        SystemTime::now() >= self.valid_until
    }

    /// Whether new streams may be opened on it: it stands, and there is no doubt that the peer knows of it.
    pub(crate) fn is_usable(&self) -> bool {
        self.is_open() && !*self.suspect.borrow()
    }

    /// Datagrams that have been received on the connection.
    pub(crate) fn received(&self) -> u64 {
        self.connection.stats().udp_rx.datagrams
    }

    /// Datagrams that have been sent on it.
    pub(crate) fn sent(&self) -> u64 {
        self.connection.stats().udp_tx.datagrams
    }

    /// Takes note that a stream's header is sent, which the peer acknowledges at once if it hears it.
    pub(crate) fn expect_ack(&self) {
        let mut liveness = self.liveness.lock().unwrap_or_else(PoisonError::into_inner);
        if !liveness.is_awaiting_ack() {
            let now = Instant::now();
            liveness.update(self.connection.stats().udp_rx.datagrams, now);
            liveness.expect_ack(now);
        }
    }

    /// Waits until the connection is in doubt, or is not any more. Only a peer that is [listened to](Self::listen) ever is.
    pub(crate) async fn wait_suspect(&self, suspect: bool) {
        // it cannot fail: the sender is here
        let _ = self.suspect.subscribe().wait_for(|now| *now == suspect).await;
    }

    /// Waits until `until` for want of room for another stream; if `hasty`, not at all where the last one found none either.
    pub(crate) async fn wait_stream_limit(&self, until: tokio::time::Instant, fail_fast: bool) {
        if !(fail_fast && self.at_stream_limit.load(Relaxed)) {
            tokio::time::sleep_until(until).await;
        }
        self.at_stream_limit.store(true, Relaxed);
    }

    /// A stream found room.
    pub(crate) fn clear_stream_limit(&self) {
        if self.at_stream_limit.load(Relaxed) {
            self.at_stream_limit.store(false, Relaxed);
        }
    }

    /// Keeps judging whether the connection is in doubt. `keep_alive` is how often something is sent on it at least.
    pub(crate) async fn monitor_liveness(&self, keep_alive: Duration) -> Infallible {
        loop {
            let suspect = *self.suspect.borrow();
            sleep(if suspect { SUSPECT_LIVENESS_INTERVAL } else { LIVENESS_INTERVAL }).await;
            let (stats, now) = (self.connection.stats(), Instant::now());
            let now_suspect = {
                let mut liveness = self.liveness.lock().unwrap_or_else(PoisonError::into_inner);
                liveness.update(stats.udp_rx.datagrams, now);
                liveness.is_suspect(now, stats.path.rtt, keep_alive)
            };
            if now_suspect != suspect {
                tracing::debug!(endpoint = %self, doubtful = now_suspect, "a connection is judged anew");
                self.suspect.send_replace(now_suspect);
            }
        }
    }

    /// Lets the connection end with its last stream: another to the instance has taken its place.
    pub(crate) fn supersede(&self) {
        self.superseded.store(true, Relaxed);
        self.wake.notify_one();
    }

    /// Why this side ended the connection, if it did: because the peer is not believed any more, or for another reason.
    pub(crate) fn local_close(&self) -> Option<&LocalClose> {
        self.trust_guard.local_close()
    }

    /// The stable word for the end of the connection, whichever side ended it.
    pub(crate) fn reason(&self, end: &ConnectionError) -> &'static str {
        self.local_close().map_or_else(|| close_reason(end), |local_close| local_close.code.reason())
    }

    /// Streams that are open.
    pub(crate) fn streams(&self) -> u32 {
        self.streams.load(Relaxed)
    }

    /// Counts a stream until the lease is dropped.
    pub(crate) fn lease(self: &Arc<Self>) -> StreamLease {
        self.streams.fetch_add(1, Relaxed);
        StreamLease(Arc::clone(self))
    }

    /// Waits for the end of the connection. Closes it when its instance is gone, and when it has no stream and is superseded, has expired
    /// or, if a time is given, had none for so long.
    pub(crate) async fn supervise(
        &self,
        membership: &MeshMembership,
        direct: &[SocketAddr],
        idle: Option<Duration>,
    ) -> ConnectionError {
        let same = self.cluster == membership.cluster && self.instance != membership.instance;
        let guard = same
            .then(|| membership.direct_paths.add(self.instance, &self.identity, &self.connection, direct));
        let end = tokio::select! {
            end = self.connection.closed() => end,
            () = membership.discovery.gone(self.cluster, self.instance) => {
                self.trust_guard.end(CloseCode::InstanceGone, "its gateway says that the instance is gone");
                self.connection.closed().await
            }
            () = self.idle(idle) => {
                let (code, text) = if self.superseded.load(Relaxed) {
                    (CloseCode::Superseded, "another connection to this instance stands")
                } else {
                    (CloseCode::Done, "no stream for a while, or none and an expired certificate")
                };
                self.trust_guard.end(code, text);
                self.connection.closed().await
            }
        };
        drop(guard);
        end
    }

    async fn idle(&self, limit: Option<Duration>) {
        loop {
            let interval =
                if self.superseded.load(Relaxed) { SUPERSEDED_CHECK_INTERVAL } else { IDLE_CHECK_INTERVAL };
            tokio::select! {
                () = sleep(limit.map_or(interval, |limit| interval.min(limit))) => {}
                () = self.wake.notified() => continue,
            }
            let since = *self.last_used.lock().unwrap_or_else(PoisonError::into_inner);
            let long = limit.is_some_and(|limit| since.elapsed() >= limit);
            let over = long || self.is_expired() || self.superseded.load(Relaxed);
            if self.streams() == 0 && over {
                return;
            }
        }
    }
}

impl StreamLease {
    /// Whose load it is of.
    pub(crate) fn peer(&self) -> &Arc<PeerConnection> {
        &self.0
    }
}

impl Drop for StreamLease {
    fn drop(&mut self) {
        *self.0.last_used.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        self.0.streams.fetch_sub(1, Relaxed);
    }
}

impl fmt::Display for PeerConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "endpoint {} of cluster {}", self.instance, self.cluster)
    }
}
