//! A connection to a peer sidecar: identity, load, liveness and lifetime.

mod direct_paths;
mod half_closed;
pub(crate) mod hello;
mod identity_header;
mod keep_alive;
mod liveness;
mod local_ingress;
mod membership;
mod outage_probe_schedule;
mod stalled_readers;
mod stream_peer;
mod target;
mod trust;
mod wire_meter;

pub(crate) use direct_paths::{DirectPaths, own_addresses};
pub(crate) use local_ingress::LocalIngress;
pub(crate) use membership::{InstanceDiscovery, MeshMembership};
pub(crate) use stalled_readers::{SpareWindows, StalledReaders};
pub(crate) use stream_peer::StreamPeer;
pub(crate) use target::PeerTarget;
pub(crate) use trust::{LocalClose, TrustGuard, TrustMonitor};
pub(crate) use wire_meter::WireMeter;

use crate::udp::FlowTable;
use causeway_control::AddressWatch;
use causeway_identity::{MAX_CLOCK_SKEW, not_after};
use causeway_model::{ClusterId, Locality, ReasonCode, ServiceName, SpiffeId, WorkloadId};
use causeway_policy::Caller;
use causeway_runtime::InSpan;
use causeway_runtime::clock::next_tick;
use causeway_runtime::logs::current_span;
use causeway_runtime::workers::spawn_in_place;
use causeway_transport::{
    Connection, ConnectionError, FrameError, Overlay, OverlayEndpoint, ZeroRttAccepted,
    close_reason, peer_chain,
};
use causeway_wire::data::{
    BackgroundServices, CompressedServices, DataHello, DataMessage, LARGE_PACKETS, RESET_NOTICES,
    STREAM_CREDIT, WorkloadDescription,
};
use causeway_wire::{CloseCode, Message};
use futures_util::future::Shared;
use futures_util::{FutureExt, TryFutureExt};
use half_closed::HalfClosedStreams;
use identity_header::IdentityHeader;
use liveness::ConnectionLiveness;
use parking_lot::Mutex;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

/// How often a connection is checked for idleness.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The same for a superseded connection.
const SUPERSEDED_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A connection stays active for at least this long after its last stream.
const ACTIVITY_LINGER: Duration = Duration::from_secs(2);

/// When the peer's certificate expires, including clock slack.
pub(crate) fn valid_until(connection: &Connection) -> SystemTime {
    let chain = peer_chain(connection).unwrap_or_default();
    // the handshake verified the chain, so it parses; otherwise treat it as expired
    not_after(&chain).map_or(SystemTime::UNIX_EPOCH, |at| at + MAX_CLOCK_SKEW)
}

/// A connection whose peer is known, from its hello or from a resumed session.
pub(crate) struct PeerConnection {
    pub(crate) connection: Connection,
    pub(crate) cluster: ClusterId,
    pub(crate) instance: WorkloadId,
    pub(crate) identity: SpiffeId,
    /// Where it runs: what a client says, or what the registry says about a server.
    pub(crate) locality: OnceLock<Arc<Locality>>,
    /// The region of a server whose zone is not known yet.
    pub(crate) cluster_locality: OnceLock<Arc<Locality>>,
    /// What it says about its workload. Older releases say nothing.
    pub(crate) description: OnceLock<Arc<WorkloadDescription>>,
    /// Set if a server in another cluster has services with compression.
    pub(crate) compressed: OnceLock<CompressedServices>,
    /// Set if a server has background services.
    pub(crate) background: OnceLock<BackgroundServices>,
    /// The address that a local client says it has.
    pub(crate) claimed_ip: Option<IpAddr>,
    /// What the registry says about that, and when it was asked.
    pub(crate) platform_answer: OnceLock<(AddressWatch, tokio::time::Instant)>,
    /// A local client's addresses, once the registry has confirmed them.
    pub(crate) verified_ips: OnceLock<Vec<IpAddr>>,
    /// Its virtual addresses as a member, and when their lookup began.
    pub(crate) member_ips: OnceLock<[IpAddr; 2]>,
    pub(crate) member_lookup: Mutex<Option<tokio::time::Instant>>,
    /// The identity in the form that policies use.
    pub(crate) caller: Caller,
    /// The identity in the form that the application gets.
    pub(crate) identity_header: IdentityHeader,
    /// The highest version of `causeway-data/1` that the peer supports.
    pub(crate) protocol: u16,
    /// Requests whose clients have half-closed.
    pub(crate) half_closed: HalfClosedStreams,
    /// The open UDP flows.
    pub(crate) flows: FlowTable,
    /// Tracks stalled stream readers.
    pub(crate) readers: StalledReaders,
    /// Set while a resumed connection's client has not finished its handshake.
    handshake: OnceLock<Shared<ZeroRttAccepted>>,
    trust_guard: TrustGuard,
    /// When a certificate used in the handshake expires.
    valid_until: SystemTime,
    streams: AtomicU32,
    /// Notified when `streams` rises from zero.
    first_stream: Notify,
    /// Whether it has streams, or just had some.
    active: watch::Sender<bool>,
    last_used: Mutex<Instant>,
    liveness: Mutex<ConnectionLiveness>,
    /// Whether an expected reply from the peer is overdue.
    suspect: watch::Sender<bool>,
    /// When it last stopped being suspect.
    recovered_at: Mutex<Option<Instant>>,
    /// When it last passed [`Self::has_just_responded`].
    responded_at: Mutex<Option<Instant>>,
    /// The last stream could not be opened because of the stream limit.
    at_stream_limit: AtomicBool,
    /// Its dial has timed out without the reply to the hello. It stays suspect until that arrives.
    pub(crate) lacks_hello_reply: AtomicBool,
    /// Another connection to the instance has replaced this one.
    superseded: AtomicBool,
    /// Wakes the idle check when the connection is superseded.
    wake: Notify,
}

/// Counts a stream toward a peer's load until dropped.
#[derive(Debug)]
pub(crate) struct StreamLease(StreamPeer);

impl PeerConnection {
    /// Whether an expected reply from the peer is overdue.
    pub(crate) fn is_suspect(&self) -> bool {
        *self.suspect.borrow()
    }

    /// Sends `message` on a stream of its own, in the background. It is lost if the peer is gone.
    pub(crate) fn signal(&self, message: impl Into<DataMessage>) {
        let connection = self.connection.clone();
        let frame = message.into().to_frame();
        let send = async move {
            let (mut send, _) = connection.open_bi().await.map_err(FrameError::Connection)?;
            send.write_chunk(frame?).await?;
            send.finish().map_err(FrameError::from)
        };
        let send = send.inspect_err(|error| tracing::debug!(%error, "cannot signal the peer"));
        tokio::spawn(send.in_span(current_span()));
    }

    /// Whether the server wants the traffic of `service` to yield to other traffic.
    pub(crate) fn is_background(&self, service: &ServiceName) -> bool {
        self.background.get().is_some_and(|background| background.services.contains(service))
    }

    /// The client's addresses; empty if the registry has not confirmed any.
    pub(crate) fn source_ips(&self) -> &[IpAddr] {
        self.verified_ips.get().map_or(&[], Vec::as_slice)
    }

    pub(crate) fn new(
        connection: Connection,
        hello: &DataHello,
        identity: SpiffeId,
        trust_guard: TrustGuard,
        valid_until: SystemTime,
        spare: &SpareWindows,
    ) -> Self {
        let now = Instant::now();
        let readers = StalledReaders::new(connection.clone(), spare, hello.version.protocol);
        if hello.version.protocol >= RESET_NOTICES {
            readers.flow_control().enable_reset_notices();
        }
        if hello.version.protocol >= STREAM_CREDIT {
            readers.flow_control().enable_keepalive_queries();
        }
        let liveness = ConnectionLiveness::new(connection.stats().udp_rx.datagrams, now);
        Self {
            connection,
            cluster: hello.cluster,
            instance: hello.instance,
            caller: Caller::new(identity.clone()),
            identity,
            identity_header: IdentityHeader::default(),
            locality: OnceLock::new(),
            cluster_locality: OnceLock::new(),
            description: OnceLock::new(),
            compressed: OnceLock::new(),
            background: OnceLock::new(),
            claimed_ip: hello.direct.first().map(SocketAddr::ip),
            platform_answer: OnceLock::new(),
            verified_ips: OnceLock::new(),
            member_ips: OnceLock::new(),
            member_lookup: Mutex::default(),
            protocol: hello.version.protocol,
            half_closed: HalfClosedStreams::default(),
            flows: FlowTable::default(),
            readers,
            handshake: OnceLock::new(),
            trust_guard,
            valid_until,
            streams: AtomicU32::new(0),
            first_stream: Notify::new(),
            active: watch::Sender::new(false),
            last_used: Mutex::new(now),
            liveness: Mutex::new(liveness),
            suspect: watch::Sender::new(false),
            recovered_at: Mutex::new(None),
            responded_at: Mutex::new(None),
            at_stream_limit: AtomicBool::new(false),
            lacks_hello_reply: AtomicBool::new(false),
            superseded: AtomicBool::new(false),
            wake: Notify::new(),
        }
    }

    /// Keeps what the peer sent after its hello.
    pub(crate) fn set_details(&self, details: hello::HelloDetails) {
        if let Some(locality) = details.locality {
            self.locality.get_or_init(|| locality);
        }
        if let Some(compressed) = details.compressed {
            self.compressed.get_or_init(|| compressed);
        }
        if let Some(background) = details.background {
            self.background.get_or_init(|| background);
        }
        if let Some(description) = details.description {
            self.description.get_or_init(|| description);
        }
    }

    /// Marks an inbound connection as resumed, so that its streams may be early data.
    pub(crate) fn set_handshake(&self, handshake: ZeroRttAccepted) {
        // a connection has one handshake
        let _ = self.handshake.set(handshake.shared());
    }

    /// Waits until the handshake has ended. Returns whether the connection is still open then.
    pub(crate) async fn wait_handshake(&self) -> bool {
        match self.handshake.get().filter(|handshake| handshake.peek().is_none()) {
            Some(handshake) => {
                handshake.clone().await;
                self.connection.close_reason().is_none()
            }
            None => true,
        }
    }

    /// Sets whether a reply, or a resumed connection's handshake, is overdue.
    pub(crate) fn set_suspect(&self, suspect: bool) {
        if self.suspect.send_replace(suspect) != suspect {
            *self.recovered_at.lock() = (!suspect).then(Instant::now);
            tracing::debug!(
                endpoint = %self, doubtful = suspect,
                "peer connection liveness changed"
            );
        }
    }

    /// Whether the connection is neither closed nor expired.
    pub(crate) fn is_open(&self) -> bool {
        self.connection.close_reason().is_none() && !self.is_expired()
    }

    /// Whether a handshake certificate has expired. Open streams may finish, but no new ones start.
    pub(crate) fn is_expired(&self) -> bool {
        SystemTime::now() >= self.valid_until
    }

    /// Whether the connection is open and not suspect.
    pub(crate) fn is_usable(&self) -> bool {
        self.is_open() && !self.is_suspect()
    }

    /// UDP datagrams received on the connection.
    pub(crate) fn received(&self) -> u64 {
        self.connection.stats().udp_rx.datagrams
    }

    /// UDP datagrams sent on the connection.
    pub(crate) fn sent(&self) -> u64 {
        self.connection.stats().udp_tx.datagrams
    }

    /// Records that a stream header is being sent, which a live peer acknowledges immediately.
    pub(crate) fn expect_ack(&self) {
        let mut liveness = self.liveness.lock();
        if !liveness.is_awaiting_ack() {
            let now = Instant::now();
            liveness.update(self.connection.stats().udp_rx.datagrams, now);
            liveness.expect_ack(now);
        }
    }

    /// Waits until the connection is suspect, which only a [monitored](Self::monitor_liveness) one
    /// can be.
    pub(crate) async fn wait_suspect(&self) {
        // cannot fail: `self` owns the sender
        let _ = self.suspect.subscribe().wait_for(|suspect| *suspect).await;
    }

    /// Waits until the connection is not suspect.
    pub(crate) async fn wait_recovered(&self) {
        let _ = self.suspect.subscribe().wait_for(|suspect| !suspect).await;
    }

    /// Waits until `until` and marks the stream limit as reached. With `fail_fast`, returns
    /// immediately if it was already marked.
    pub(crate) async fn wait_stream_limit(&self, until: tokio::time::Instant, fail_fast: bool) {
        if !(fail_fast && self.at_stream_limit.load(Relaxed)) {
            self.readers.flow_control().wait_for_deadline(until).await;
        }
        self.at_stream_limit.store(true, Relaxed);
    }

    /// Records that a stream was opened.
    pub(crate) fn clear_stream_limit(&self) {
        if self.at_stream_limit.load(Relaxed) {
            self.at_stream_limit.store(false, Relaxed);
        }
    }

    /// Marks the connection and the sidecar as active while there are streams, and counts its
    /// packets in that time.
    async fn track_activity(&self, overlay: &Overlay, meter: &mut WireMeter<'_>) -> ! {
        loop {
            self.first_stream.notified().await;
            let _guard = overlay.keep_active();
            self.active.send_replace(true);
            while self.streams() > 0 || self.last_used.lock().elapsed() < ACTIVITY_LINGER {
                next_tick(ACTIVITY_LINGER).await;
                meter.sample(self);
            }
            self.active.send_replace(false);
        }
    }

    /// Restarts the idle time without making the connection active.
    pub(crate) fn keep_open(&self) {
        *self.last_used.lock() = Instant::now();
    }

    /// Marks the connection as replaced, so that it closes after its last stream.
    pub(crate) fn supersede(&self) {
        self.superseded.store(true, Relaxed);
        self.wake.notify_one();
    }

    /// After the close, makes sure that a peer that may still have streams learns of it.
    pub(crate) fn repeat_close(&self, endpoint: &OverlayEndpoint) {
        let code = self.local_close().map(|close| close.code);
        if !matches!(code, None | Some(CloseCode::InstanceGone | CloseCode::Done)) {
            let repeat = endpoint.clone().repeat_close(self.connection.clone());
            tokio::spawn(repeat.in_span(current_span()));
        }
    }

    /// Why this side closed the connection, if it did.
    pub(crate) fn local_close(&self) -> Option<&LocalClose> {
        self.trust_guard.local_close()
    }

    /// The stable reason for the close, whichever side initiated it.
    pub(crate) fn reason(&self, end: &ConnectionError) -> ReasonCode {
        self.local_close()
            .map_or_else(|| close_reason(end), |local_close| local_close.code.reason())
    }

    /// The number of open streams.
    pub(crate) fn streams(&self) -> u32 {
        self.streams.load(Relaxed)
    }

    /// Counts a stream until the lease is dropped.
    pub(crate) fn lease(self: &Arc<Self>) -> StreamLease {
        let before = self.streams.fetch_add(1, Relaxed);
        if before == 0 {
            self.first_stream.notify_one();
        }
        self.readers.flow_control().cover_streams(before);
        StreamLease(StreamPeer::Sidecar(Arc::clone(self)))
    }

    /// Waits for the connection to close. Closes it when the instance is gone, or when it has no
    /// streams and is superseded, expired or unused for `idle`.
    pub(crate) async fn supervise(
        &self,
        membership: &MeshMembership,
        endpoint: &OverlayEndpoint,
        direct: &[SocketAddr],
        idle: Option<Duration>,
        mut meter: WireMeter<'_>,
    ) -> ConnectionError {
        let large_packets = if self.protocol >= LARGE_PACKETS {
            membership.large_packets(endpoint, &self.identity)
        } else {
            None
        };
        // a task of its own, because it delivers what arrived before the connection closed
        let flow_control = Arc::clone(self.readers.flow_control()).run(large_packets);
        let target = PeerTarget::Endpoint(self.cluster, self.instance);
        spawn_in_place(flow_control.in_span(move || target.log_span()));
        let same = self.cluster == membership.cluster && self.instance != membership.instance;
        let guard = same.then(|| {
            membership.direct_paths.add(self.instance, &self.identity, &self.connection, direct)
        });
        let gone = async {
            membership.discovery.gone(self.cluster, self.instance).await;
            if let Some(Some(path)) = &guard {
                Box::pin(path.confirm_gone(&self.connection)).await;
            }
        };
        // without gateways, a direct path ends for good with its last connection
        let is_needed = || same && membership.direct_paths.is_only_path_to(self.instance);
        let overlay = membership.direct_paths.overlay();
        let end = tokio::select! {
            end = self.connection.closed() => end,
            never = self.track_activity(overlay, &mut meter) => match never {},
            () = gone => {
                self.trust_guard.end(
                    CloseCode::InstanceGone,
                    "the gateway reports that the instance is gone"
                );
                self.connection.closed().await
            }
            () = self.idle(idle, is_needed) => {
                let (code, text) = if self.superseded.load(Relaxed) {
                    (CloseCode::Superseded, "superseded by another connection to this instance")
                } else {
                    (
                        CloseCode::Done,
                        "no open streams, and the connection is idle or its certificate has expired"
                    )
                };
                self.trust_guard.end(code, text);
                self.connection.closed().await
            }
        };
        drop(guard);
        meter.sample(self);
        end
    }

    async fn idle(&self, limit: Option<Duration>, is_needed: impl Fn() -> bool) {
        loop {
            let interval = if self.superseded.load(Relaxed) {
                SUPERSEDED_CHECK_INTERVAL
            } else {
                IDLE_CHECK_INTERVAL
            };
            tokio::select! {
                () = sleep(limit.map_or(interval, |limit| interval.min(limit))) => {}
                () = self.wake.notified() => continue,
            }
            let since = *self.last_used.lock();
            let long = limit.is_some_and(|limit| since.elapsed() >= limit);
            let over = (long || self.is_expired()) && !is_needed() || self.superseded.load(Relaxed);
            if self.streams() == 0 && over {
                return;
            }
        }
    }
}

impl StreamLease {
    /// For a stream in memory, which has no connection to keep open.
    pub(crate) fn in_process(ingress: Arc<LocalIngress>) -> Self {
        Self(StreamPeer::Ingress(ingress))
    }

    /// The leased peer.
    pub(crate) fn peer(&self) -> &StreamPeer {
        &self.0
    }
}

impl Drop for StreamLease {
    fn drop(&mut self) {
        let Some(peer) = self.0.sidecar() else { return };
        *peer.last_used.lock() = Instant::now();
        peer.streams.fetch_sub(1, Relaxed);
    }
}

impl fmt::Debug for PeerConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PeerConnection({self}, {})", self.identity)
    }
}

impl fmt::Display for PeerConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "endpoint {} of cluster {}", self.instance, self.cluster)
    }
}
