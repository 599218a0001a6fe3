//! Making a connection to a peer: handshake, hello, and the checks that make it the right one.

use crate::candidates::{OfferCandidate, PeerTarget};
use crate::hello;
use crate::membership::MeshMembership;
use crate::metrics::SidecarMetrics;
use crate::outbound_error::OutboundError;
use crate::peer::{PeerConnection, SpareWindows, valid_until};
use crate::trust::LocalClose;
use causeway_identity::{MAX_CLOCK_SKEW, ServerRule, client_config};
use causeway_model::{ServiceName, SpiffeId, TrustDomain};
use causeway_runtime::Tasks;
use causeway_transport::{
    Connection, ConnectionKind, OverlayDestination, OverlayEndpoint, close, close_reason, close_reason_text,
    peer_identity,
};
use causeway_wire::data::DataHello;
use causeway_wire::{CloseCode, alpn};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a handshake may take with the endpoint that a gateway picks: longer than one over any distance.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

/// Whom to connect to, and whom to believe there.
#[derive(Clone, Debug)]
pub(crate) struct DialPlan {
    pub(crate) target: PeerTarget,
    destination: OverlayDestination,
    service: ServiceName,
    identities: Arc<[SpiffeId]>,
    trust_domain: TrustDomain,
}

impl DialPlan {
    /// What it takes to reach `candidate` for `service`.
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
            PeerTarget::Endpoint(cluster, instance) => write!(f, "endpoint {instance} of cluster {cluster}"),
            PeerTarget::Service(cluster, _) => {
                write!(f, "any endpoint of {} in cluster {cluster}", self.service)
            }
        }
    }
}

/// Makes connections.
pub(crate) struct PeerConnector {
    pub(crate) endpoint: OverlayEndpoint,
    pub(crate) membership: Arc<MeshMembership>,
    pub(crate) metrics: SidecarMetrics,
    pub(crate) tasks: Tasks,
    /// How long a handshake may take.
    pub(crate) timeout: Duration,
    /// How often something is sent on a connection at least.
    pub(crate) keep_alive: Duration,
    /// For readers that stand still.
    pub(crate) spare_windows: SpareWindows,
}

impl PeerConnector {
    /// A connection to `dial`, with what its peer said of itself. The handshake may take no longer than `most`.
    ///
    /// # Errors
    /// Why there is none; the connection, if there was one, is closed.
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
            // the next attempt may be given another endpoint, so it pays to give one up that does not answer
            PeerTarget::Service(..) => self.timeout.min(FIRST_CONTACT_TIMEOUT).min(max_time),
        };
        // half of the slack, so that this side makes a new connection before the other refuses streams
        let own = self.membership.svid.current().not_after() + MAX_CLOCK_SKEW / 2;
        let connection = tokio::time::timeout(limit, self.handshake(dial))
            .await
            .map_err(|_| connection_error(dial, "timed-out", format!("no handshake within {limit:?}")))??;
        let refused = |LocalClose { code, text }| {
            close(&connection, code, &text);
            connection_error(dial, code.reason(), text)
        };
        let watched = self.membership.trust.watch(&connection).map_err(refused)?;
        let hello = hello::initiate(&connection, self.membership.hello(dial.target.cluster()));
        let hello = hello.await.map_err(|error| match watched.local_close() {
            Some(ending) => connection_error(dial, ending.code.reason(), ending.text.clone()),
            None => connection_error(dial, error.reason(), error.to_string()),
        })?;
        let identity = self.verify_peer(dial, &connection, &hello).map_err(refused)?;
        self.metrics.connect_seconds.observe(began.elapsed().as_secs_f64());
        let until = valid_until(&connection).min(own);
        let (cluster, instance) = (hello.cluster, hello.instance);
        let peer =
            PeerConnection::new(connection, cluster, instance, identity, watched, until, &self.spare_windows);
        Ok((peer.with_version(&hello.version), hello))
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
            .map_err(|error| connection_error(dial, close_reason(&error), close_reason_text(&error)))
    }

    /// Who the peer is, if it is the one that was meant.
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
            let text = format!("{identity} says that it is of cluster {}", hello.cluster);
            return Err(refused(CloseCode::WrongIdentity, text));
        }
        match dial.target {
            PeerTarget::Endpoint(_, instance) if instance != hello.instance => {
                Err(refused(CloseCode::InstanceGone, format!("instance {} answered instead", hello.instance)))
            }
            _ => Ok(identity),
        }
    }
}

fn connection_error(dial: &DialPlan, reason: &'static str, text: String) -> OutboundError {
    OutboundError::Connection { endpoint: dial.to_string(), reason, text }
}
