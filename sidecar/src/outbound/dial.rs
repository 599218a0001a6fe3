//! Dials a peer: handshake, hello and identity checks.
//!
//! A dial ends with the server's reply to the hello. Round trips to another cluster are long, so
//! streams may use such a connection earlier: after the handshake, or at once if it is resumed.

use super::candidates::OfferCandidate;
use super::error::OutboundError;
use super::sessions::{ResumableSession, ResumableSessions};
use crate::metrics::SidecarMetrics;
use crate::peer::hello::{DataHelloError, HelloDetails, PendingReply};
use crate::peer::{
    LocalClose, MeshMembership, PeerConnection, PeerTarget, SpareWindows, TrustGuard, hello,
    valid_until,
};
use causeway_identity::{MAX_CLOCK_SKEW, ServerRule, Svid, client_config, with_resumption};
use causeway_model::{ReasonCode, ServiceName, SpiffeId, TrustDomain};
use causeway_runtime::Tasks;
use causeway_transport::{
    Connecting, Connection, ConnectionError, ConnectionKind, OverlayDestination, OverlayEndpoint,
    ZeroRttAccepted, close, close_reason, close_reason_text, peer_chain, peer_identity,
};
use causeway_wire::data::{DataHello, EarlyDataPolicy, EarlyHello};
use causeway_wire::{CloseCode, alpn};
use rustls::ClientConfig;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};
use tokio::time::{sleep, timeout};

/// Handshake timeout when a gateway picks the endpoint; longer than any WAN handshake.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(1);
/// The least time before a resumed connection without a handshake is suspect.
const MIN_RESUME_TIMEOUT: Duration = Duration::from_millis(500);
/// The same for a connection in early use without a reply to its hello.
const MIN_REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// The target to dial and the identities to accept there.
#[derive(Clone, Debug)]
pub(crate) struct DialPlan {
    pub(crate) target: PeerTarget,
    destination: OverlayDestination,
    service: ServiceName,
    identities: Arc<[SpiffeId]>,
    trust_domain: TrustDomain,
}

impl DialPlan {
    /// The plan for dialing `candidate` for `service`.
    pub(crate) fn new(candidate: &OfferCandidate<'_>, service: &ServiceName) -> Self {
        Self {
            target: candidate.target,
            destination: candidate.destination,
            service: service.clone(),
            identities: candidate.offer.identities.as_slice().into(),
            trust_domain: candidate.offer.cluster.trust_domain.clone(),
        }
    }
}

impl fmt::Display for DialPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.target {
            PeerTarget::Endpoint(cluster, instance) => {
                write!(f, "endpoint {instance} of cluster {cluster}")
            }
            PeerTarget::Service(cluster, _) => {
                write!(f, "any endpoint of {} in cluster {cluster}", self.service)
            }
        }
    }
}

/// Dials peers.
pub(crate) struct PeerConnector {
    pub(crate) endpoint: OverlayEndpoint,
    pub(crate) membership: Arc<MeshMembership>,
    pub(crate) metrics: SidecarMetrics,
    pub(crate) tasks: Tasks,
    /// The handshake timeout.
    pub(crate) timeout: Duration,
    /// The QUIC keepalive interval.
    pub(crate) keep_alive: Duration,
    /// Extra receive windows for stalled readers.
    pub(crate) spare_windows: SpareWindows,
    pub(crate) sessions: ResumableSessions,
    /// A connection without streams is closed after this long.
    pub(crate) idle_timeout: Duration,
}

/// How early in a dial a stream may be opened, from the earliest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EarlyUse {
    /// In 0-RTT data: a request that is safe to repeat.
    Safe,
    /// After the handshake, or in 0-RTT data if the server allows everything there.
    Unsafe,
    /// Only after the server's reply. It discards UDP datagrams until then.
    Never,
}

/// Receives a connection that is still being dialed, and the latest use that it is ready for.
pub(super) type OnEarlyUse<'a> = &'a (dyn Fn(&Arc<PeerConnection>, EarlyUse) + Sync);

/// A new connection and the peer's hello.
pub(super) type DialedPeer = (Arc<PeerConnection>, DataHello);

/// A connection after its handshake.
struct Handshaken {
    connection: Connection,
    tls: Arc<ClientConfig>,
    server_name: String,
    /// The certificate that this side presented.
    own: Arc<Svid>,
}

impl PeerConnector {
    /// Connects and returns the peer and its hello. `max_time` further limits the handshake.
    ///
    /// # Errors
    /// The handshake, hello or identity check failed. Any connection is closed, unless `on_early`
    /// has received it.
    pub(super) async fn connect(
        &self,
        dial: &DialPlan,
        max_time: Duration,
        on_early: OnEarlyUse<'_>,
    ) -> Result<DialedPeer, OutboundError> {
        let began = Instant::now();
        let limit = match dial.target {
            PeerTarget::Endpoint(..) => self.timeout.min(max_time),
            // give up early, because the gateway may pick another endpoint next time
            PeerTarget::Service(..) => self.timeout.min(FIRST_CONTACT_TIMEOUT).min(max_time),
        };
        // boxed, because the task that dials also supervises the connection
        let result = match self.resumable_session(dial) {
            Some(session) => Box::pin(self.resume(dial, session, limit, on_early)).await,
            None => Box::pin(self.connect_anew(dial, limit, on_early)).await,
        };
        match (&result, dial.target) {
            (Ok(_), _) => self.metrics.proxy.connect_seconds.observe(began.elapsed().as_secs_f64()),
            (Err(_), PeerTarget::Endpoint(cluster, instance))
                if cluster == self.membership.cluster =>
            {
                self.membership.direct_paths.drop_unverified(instance);
            }
            (Err(_), _) => {}
        }
        result
    }

    /// The session with the target, if its identity may still serve the service and is trusted.
    fn resumable_session(&self, dial: &DialPlan) -> Option<ResumableSession> {
        let PeerTarget::Endpoint(cluster, instance) = dial.target else { return None };
        let session = self.sessions.take(cluster, instance, &self.membership.svid.current())?;
        let is_trusted = self
            .membership
            .bundles
            .peer_trust(&session.chain)
            .inspect_err(|error| {
                tracing::debug!(%error, "not resuming the TLS session");
            })
            .is_ok();
        (is_trusted && dial.identities.contains(&session.identity)).then_some(session)
    }

    async fn connect_anew(
        &self,
        dial: &DialPlan,
        limit: Duration,
        on_early: OnEarlyUse<'_>,
    ) -> Result<DialedPeer, OutboundError> {
        let rule = ServerRule::OneOf(Arc::clone(&dial.identities));
        let member = &self.membership;
        let mut tls = client_config(rule, &member.bundles, Some(&member.svid), alpn::DATA)
            .map_err(|error| connection_error(dial, error.reason(), error.to_string()))?;
        if dial.target.cluster() != member.cluster {
            tls = with_resumption(&tls);
        }
        let server_name = dial.service.to_string();
        let own = member.svid.current();
        let connecting = self.start(dial, &tls, &server_name)?;
        let connection = within(dial, limit, connecting).await?;
        self.exchange_hellos(dial, Handshaken { connection, tls, server_name, own }, on_early).await
    }

    fn start(
        &self,
        dial: &DialPlan,
        tls: &Arc<ClientConfig>,
        server_name: &str,
    ) -> Result<Connecting, OutboundError> {
        let connecting = self.endpoint.connect(
            dial.destination,
            Arc::clone(tls),
            server_name,
            ConnectionKind::Data,
        );
        connecting.map_err(|error| connection_error(dial, error.reason(), error.to_string()))
    }

    async fn exchange_hellos(
        &self,
        dial: &DialPlan,
        handshaken: Handshaken,
        on_early: OnEarlyUse<'_>,
    ) -> Result<DialedPeer, OutboundError> {
        let Handshaken { connection, tls, server_name, own } = handshaken;
        let refused = |local| refuse(dial, &connection, local);
        let trust_guard = self.membership.trust.watch(&connection).map_err(refused)?;
        let failed = |error| hello_error(dial, trust_guard.local_close(), &error);
        let initiated = hello::initiate(&connection, &self.membership, dial.target.cluster());
        let stream = initiated.await.map_err(failed)?;
        let is_remote = dial.target.cluster() != self.membership.cluster;
        let mut reply = hello::receive_reply(connection.clone(), stream);
        let (early, (first, details)) = tokio::select! {
            biased;
            Some((early, details)) = hello::receive_early(&connection),
            if is_remote => (Some(early.early_data), (early.hello, details)),
            reply = &mut reply => (None, reply.map_err(failed)?),
            // no stream waits on this connection, so another endpoint can be tried
            error = hello::overdue(&connection) => return Err(failed(error)),
        };
        let identity = self.verify_peer(dial, &connection, &first).map_err(refused)?;
        // half the slack, so that this side reconnects before the peer refuses streams
        let until = valid_until(&connection).min(own.not_after() + MAX_CLOCK_SKEW / 2);
        let peer = self.peer(&connection, &first, identity, trust_guard, until);
        peer.set_details(details);
        let Some(early_data) = early else { return Ok((peer, first)) };
        on_early(&peer, EarlyUse::Unsafe);
        let (hello, details) = self.finish_early(dial, &peer, reply).await?;
        peer.set_details(details.clone());
        if early_data != EarlyDataPolicy::Off {
            self.sessions.insert(ResumableSession {
                tls,
                server_name,
                early: EarlyHello { hello: first, early_data },
                details,
                identity: peer.identity.clone(),
                chain: peer_chain(&connection).unwrap_or_default(),
                own: Arc::downgrade(&own),
                valid_until: until,
                verified_at: Instant::now(),
            });
        }
        Ok((peer, hello))
    }

    /// Resumes `session`. If the server has forgotten it, continues with a full handshake, and the
    /// early streams fail without effect.
    async fn resume(
        &self,
        dial: &DialPlan,
        session: ResumableSession,
        limit: Duration,
        on_early: OnEarlyUse<'_>,
    ) -> Result<DialedPeer, OutboundError> {
        let anew = |connection| Handshaken {
            connection,
            tls: Arc::clone(&session.tls),
            server_name: session.server_name.clone(),
            own: self.membership.svid.current(),
        };
        let (connection, handshake) = match self
            .start(dial, &session.tls, &session.server_name)?
            .into_0rtt()
        {
            Ok(early) => early,
            Err(connecting) => {
                tracing::debug!("no session ticket: making a full handshake");
                return self
                    .exchange_hellos(dial, anew(within(dial, limit, connecting).await?), on_early)
                    .await;
            }
        };
        let trust_guard = self.membership.trust.watch_chain(&connection, &session.chain);
        let trust_guard = trust_guard.map_err(|local| refuse(dial, &connection, local))?;
        let EarlyHello { hello: known, early_data } = &session.early;
        let peer = self.peer(
            &connection,
            known,
            session.identity.clone(),
            trust_guard,
            session.valid_until,
        );
        peer.set_details(session.details.clone());
        let failed = |error| hello_error(dial, peer.local_close(), &error);
        let stream =
            hello::initiate(&connection, &self.membership, known.cluster).await.map_err(failed)?;
        on_early(
            &peer,
            if *early_data == EarlyDataPolicy::All { EarlyUse::Unsafe } else { EarlyUse::Safe },
        );
        let is_accepted = within(dial, limit, self.finish_resuming(&peer, handshake)).await;
        if !is_accepted
            .inspect_err(|_| close(&connection, CloseCode::HelloTimeout, "the handshake failed"))?
        {
            tracing::debug!("the peer rejected the early data");
            // the stream numbers start again, so the early streams must not be used any more
            peer.set_suspect(true);
            drop(stream);
            return self.exchange_hellos(dial, anew(connection), on_early).await;
        }
        self.metrics.proxy.peers_resumed.inc();
        on_early(&peer, EarlyUse::Unsafe);
        let reply = hello::receive_reply(connection, stream);
        let (hello, _) = self.finish_early(dial, &peer, reply).await?;
        self.sessions.insert(session);
        Ok((peer, hello))
    }

    /// Waits for the `reply` on a connection that streams may already use. After a timeout, the
    /// connection stays open for them, because the server may have delivered their data.
    async fn finish_early(
        &self,
        dial: &DialPlan,
        peer: &Arc<PeerConnection>,
        mut reply: PendingReply,
    ) -> Result<(DataHello, HelloDetails), OutboundError> {
        let expected = (peer.connection.rtt() * 4).max(MIN_REPLY_TIMEOUT);
        let limit = self.timeout.max(expected);
        let overdue = async {
            sleep(expected).await;
            tracing::debug!("the reply to the hello is overdue");
            peer.set_suspect(true);
            sleep(limit - expected).await;
        };
        tokio::select! {
            biased;
            reply = &mut reply => {
                peer.set_suspect(false);
                reply.map_err(|error| hello_error(dial, peer.local_close(), &error))
            }
            () = overdue => {
                let text = DataHelloError::Timeout(limit).to_string();
                if peer.streams() == 0 {
                    close(&peer.connection, CloseCode::HelloTimeout, &text);
                } else {
                    peer.lacks_hello_reply.store(true, Relaxed);
                    tokio::spawn(receive_late_reply(Arc::clone(peer), reply));
                }
                Err(connection_error(dial, ReasonCode::HelloTimeout, text))
            }
        }
    }

    /// Returns whether the server accepted the early data. The connection is suspect while the
    /// handshake is overdue, so that requests move on to another endpoint.
    async fn finish_resuming(
        &self,
        peer: &PeerConnection,
        mut handshake: ZeroRttAccepted,
    ) -> Result<bool, ConnectionError> {
        let expected = self.endpoint.known_rtt(peer.cluster).unwrap_or_default() * 4;
        let is_accepted = match timeout(expected.max(MIN_RESUME_TIMEOUT), &mut handshake).await {
            Ok(is_accepted) => is_accepted,
            Err(_) => {
                tracing::debug!("the resumed handshake is overdue");
                peer.set_suspect(true);
                handshake.await
            }
        };
        peer.set_suspect(false);
        peer.connection.close_reason().map_or(Ok(is_accepted), Err)
    }

    fn peer(
        &self,
        connection: &Connection,
        hello: &DataHello,
        identity: SpiffeId,
        trust_guard: TrustGuard,
        until: SystemTime,
    ) -> Arc<PeerConnection> {
        self.endpoint.share_path(connection, hello.cluster);
        Arc::new(PeerConnection::new(
            connection.clone(),
            hello,
            identity,
            trust_guard,
            until,
            &self.spare_windows,
        ))
    }

    /// Verifies that the peer is the intended one, and returns its identity.
    fn verify_peer(
        &self,
        dial: &DialPlan,
        connection: &Connection,
        hello: &DataHello,
    ) -> Result<SpiffeId, LocalClose> {
        let refused = |code, text| LocalClose { code, text };
        let identity = peer_identity(connection)
            .map_err(|error| refused(CloseCode::WrongIdentity, error.to_string()))?;
        let domain = identity.trust_domain();
        if *domain != dial.trust_domain
            || hello.cluster != dial.target.cluster()
            || !hello::is_plausible(hello, domain, &self.membership)
        {
            let text = format!("{identity} claims to be in cluster {}", hello.cluster);
            return Err(refused(CloseCode::WrongIdentity, text));
        }
        match dial.target {
            PeerTarget::Endpoint(_, instance) if instance != hello.instance => Err(refused(
                CloseCode::InstanceGone,
                format!("instance {} responded instead", hello.instance),
            )),
            _ => Ok(identity),
        }
    }
}

fn connection_error(dial: &DialPlan, reason: ReasonCode, text: String) -> OutboundError {
    OutboundError::Connection { endpoint: dial.to_string(), reason, text }
}

async fn receive_late_reply(peer: Arc<PeerConnection>, reply: PendingReply) {
    match reply.await {
        Ok(_) => peer.lacks_hello_reply.store(false, Relaxed),
        Err(error) => tracing::debug!(%error, "the late reply to the hello has not arrived"),
    }
}

/// Waits up to `limit` for a handshake.
async fn within<T>(
    dial: &DialPlan,
    limit: Duration,
    handshake: impl Future<Output = Result<T, ConnectionError>>,
) -> Result<T, OutboundError> {
    let timed_out =
        |_| connection_error(dial, ReasonCode::TimedOut, format!("no handshake within {limit:?}"));
    let ended = timeout(limit, handshake).await.map_err(timed_out)?;
    ended.map_err(|error| connection_error(dial, close_reason(&error), close_reason_text(&error)))
}

fn refuse(
    dial: &DialPlan,
    connection: &Connection,
    LocalClose { code, text }: LocalClose,
) -> OutboundError {
    close(connection, code, &text);
    connection_error(dial, code.reason(), text)
}

/// Prefers the reason for which this side closed the connection.
fn hello_error(
    dial: &DialPlan,
    local: Option<&LocalClose>,
    error: &DataHelloError,
) -> OutboundError {
    match local {
        Some(local) => connection_error(dial, local.code.reason(), local.text.clone()),
        None => connection_error(dial, error.reason(), error.to_string()),
    }
}
