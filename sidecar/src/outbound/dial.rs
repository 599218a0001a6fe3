//! Dials a peer: handshake, hello and identity checks.

use super::candidates::OfferCandidate;
use super::error::OutboundError;
use crate::metrics::SidecarMetrics;
use crate::peer::{
    LocalClose, MeshMembership, PeerConnection, PeerTarget, SpareWindows, TIMED_OUT, hello,
    valid_until,
};
use causeway_identity::{MAX_CLOCK_SKEW, ServerRule, client_config};
use causeway_model::{ServiceName, SpiffeId, TrustDomain};
use causeway_runtime::Tasks;
use causeway_transport::{
    Connection, ConnectionKind, OverlayDestination, OverlayEndpoint, close, close_reason,
    close_reason_text, peer_identity,
};
use causeway_wire::data::DataHello;
use causeway_wire::{CloseCode, alpn};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Handshake timeout when a gateway picks the endpoint; longer than any WAN handshake.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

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
}

impl PeerConnector {
    /// Connects and returns the peer and its hello. `max_time` further limits the handshake.
    ///
    /// # Errors
    /// The handshake, hello or identity check failed. Any connection is closed.
    pub(crate) async fn connect(
        &self,
        dial: &DialPlan,
        max_time: Duration,
    ) -> Result<(PeerConnection, DataHello), OutboundError> {
        let result = self.attempt(dial, max_time).await;
        if let (Err(_), PeerTarget::Endpoint(cluster, instance)) = (&result, dial.target)
            && cluster == self.membership.cluster
        {
            self.membership.direct_paths.drop_unverified(instance);
        }
        result
    }

    async fn attempt(
        &self,
        dial: &DialPlan,
        max_time: Duration,
    ) -> Result<(PeerConnection, DataHello), OutboundError> {
        let began = Instant::now();
        let limit = match dial.target {
            PeerTarget::Endpoint(..) => self.timeout.min(max_time),
            // give up early, because the gateway may pick another endpoint next time
            PeerTarget::Service(..) => self.timeout.min(FIRST_CONTACT_TIMEOUT).min(max_time),
        };
        // half the slack, so that this side reconnects before the peer refuses streams
        let own = self.membership.svid.current().not_after() + MAX_CLOCK_SKEW / 2;
        let connection =
            tokio::time::timeout(limit, self.handshake(dial)).await.map_err(|_| {
                connection_error(dial, TIMED_OUT, format!("no handshake within {limit:?}"))
            })??;
        let refused = |LocalClose { code, text }| {
            close(&connection, code, &text);
            connection_error(dial, code.reason(), text)
        };
        let trust_guard = self.membership.trust.watch(&connection).map_err(refused)?;
        let hello = hello::initiate(&connection, self.membership.hello(dial.target.cluster()));
        let hello = hello.await.map_err(|error| match trust_guard.local_close() {
            Some(local) => connection_error(dial, local.code.reason(), local.text.clone()),
            None => connection_error(dial, error.reason(), error.to_string()),
        })?;
        let identity = self.verify_peer(dial, &connection, &hello).map_err(refused)?;
        self.metrics.connect_seconds.observe(began.elapsed().as_secs_f64());
        let until = valid_until(&connection).min(own);
        self.endpoint.share_path(&connection, hello.cluster);

        let peer = PeerConnection::new(
            connection,
            &hello,
            identity,
            trust_guard,
            until,
            &self.spare_windows,
        );
        Ok((peer, hello))
    }

    async fn handshake(&self, dial: &DialPlan) -> Result<Connection, OutboundError> {
        let rule = ServerRule::OneOf(Arc::clone(&dial.identities));
        let member = &self.membership;
        let tls = client_config(rule, &member.bundles, Some(&member.svid), alpn::DATA)
            .map_err(|error| connection_error(dial, error.reason(), error.to_string()))?;
        let name = dial.service.to_string();
        let connecting = self.endpoint.connect(dial.destination, tls, &name, ConnectionKind::Data);
        connecting
            .map_err(|error| connection_error(dial, error.reason(), error.to_string()))?
            .await
            .map_err(|error| {
                connection_error(dial, close_reason(&error), close_reason_text(&error))
            })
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

fn connection_error(dial: &DialPlan, reason: &'static str, text: String) -> OutboundError {
    OutboundError::Connection { endpoint: dial.to_string(), reason, text }
}
