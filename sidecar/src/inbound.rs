//! Inbound: peers that call the services of the workload.
//!
//! Owns whom to let in, the decision on each stream (by `causeway-policy`, again whenever exports change), and the delivery
//! to the application. A peer is told a code; the operator's log says why.

mod identity_limit;
mod source_port;
mod stream;
mod upstream;

pub(crate) use identity_limit::IdentityCounts;
pub(crate) use stream::{
    HEADER_TIMEOUT, StreamRefusal, authorize, dial, send_reply, serve as serve_stream, wait_policy_refusal,
    wait_revoked,
};
pub(crate) use upstream::AppConnector;

use crate::access_log::TrafficDirection;
use crate::config::SidecarLimits;
use crate::descriptors::DescriptorBudget;
use crate::hello;
use crate::http_proxy::EndUserVerifier;
use crate::membership::MeshMembership;
use crate::metrics::SidecarMetrics;
use crate::peer::{PeerConnection, SpareWindows, valid_until};
use crate::routing::ClientRateLimits;
use crate::trust::{LocalClose, TrustGuard};
use crate::udp::{FlowLimits, discard};
use causeway_model::{SpiffeId, SpiffeRole};
use causeway_policy::InboundPolicy;
use causeway_runtime::{Drain, Tasks};
use causeway_transport::{
    Connection, Incoming, OverlayEndpoint, TransportSettings, VarInt, close, close_reason, close_reason_text,
    peer_identity,
};
use causeway_wire::CloseCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

/// After so many new streams, those that were opened before get on: their answers are under way while the next ones are delivered.
const STREAMS_PER_YIELD: usize = 8;
/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// What all inbound connections share.
pub(crate) struct InboundProxy {
    pub(crate) membership: Arc<MeshMembership>,
    pub(crate) policy: watch::Receiver<Arc<InboundPolicy>>,
    /// Whom requests speak for.
    pub(crate) end_users: EndUserVerifier,
    /// How many requests each client may make.
    pub(crate) clients: ClientRateLimits,
    pub(crate) delivery: AppConnector,
    pub(crate) limits: SidecarLimits,
    /// What a peer may have once it has said its hello; its streams grow from there to the limit.
    pub(crate) transport: TransportSettings,
    /// For readers that stand still.
    pub(crate) spare_windows: SpareWindows,
    pub(crate) metrics: SidecarMetrics,
    pub(crate) drain: Drain,
    pub(crate) tasks: Tasks,
    /// One permit for each peer that may be connected.
    pub(crate) peers: Arc<Semaphore>,
    /// How many connections each identity has.
    pub(crate) identity_counts: IdentityCounts,
    /// What flows of UDP may take.
    pub(crate) flows: FlowLimits,
    /// One permit for each stream that may be open.
    pub(crate) streams: Arc<Semaphore>,
    /// What all connections take one of.
    pub(crate) descriptors: DescriptorBudget,
}

impl InboundProxy {
    /// Takes peers until the endpoint is closed.
    pub(crate) async fn accept(self: Arc<Self>, endpoint: OverlayEndpoint) {
        while let Some(incoming) = endpoint.accept().await {
            let Ok(permit) = Arc::clone(&self.peers).try_acquire_owned() else {
                self.metrics.peer_refused(CloseCode::Overloaded.reason());
                incoming.refuse();
                continue;
            };
            let this = Arc::clone(&self);
            self.tasks.spawn("inbound peer", async move {
                let _permit = permit;
                this.handle_peer(incoming).await;
            });
        }
    }

    async fn handle_peer(self: Arc<Self>, incoming: Incoming) {
        let connection = match timeout(HANDSHAKE_TIMEOUT, async { incoming.accept()?.await }).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => {
                self.metrics.peer_refused(close_reason(&error));
                tracing::debug!(cause = close_reason_text(&error), "a peer's handshake failed");
                return;
            }
            Err(_) => return self.metrics.peer_refused("timed-out"),
        };
        let (identity, watched) = match self.identify(&connection) {
            Ok(identified) => identified,
            Err(LocalClose { code, text }) => {
                self.metrics.peer_refused(code.reason());
                tracing::warn!(reason = code.reason(), cause = text, "refused a peer");
                return close(&connection, code, &text);
            }
        };
        let most = self.limits.max_peers_per_identity;
        let Some(_slot) = self.identity_counts.try_acquire(&identity, most) else {
            let text = format!(
                "{most} peers of this identity are connected, which is the limit: raise limits.max-peers-per-identity"
            );
            self.metrics.peer_refused(CloseCode::Overloaded.reason());
            tracing::warn!(%identity, reason = CloseCode::Overloaded.reason(), cause = text, "refused a peer");
            return close(&connection, CloseCode::Overloaded, &text);
        };
        let domain = identity.trust_domain();
        let hello = tokio::select! {
            hello = hello::respond(&connection, domain, &self.membership, &self.transport) => hello,
            never = discard(&connection) => match never {},
        };
        match hello {
            Ok(hello) => {
                let until = valid_until(&connection);
                let (cluster, instance) = (hello.cluster, hello.instance);
                let handle_peer = PeerConnection::new(
                    connection,
                    cluster,
                    instance,
                    identity,
                    watched,
                    until,
                    &self.spare_windows,
                );
                let handle_peer = Arc::new(handle_peer.with_version(&hello.version));
                self.serve(&handle_peer, &hello.direct).await;
            }
            Err(error) => {
                self.metrics.peer_refused(error.reason());
                tracing::debug!(%identity, reason = error.reason(), %error, "a peer said no hello that will do");
            }
        }
    }

    /// Who the peer is: a workload that is believed, and from now on watched.
    fn identify(&self, connection: &Connection) -> Result<(SpiffeId, TrustGuard), LocalClose> {
        let refused = |text| LocalClose { code: CloseCode::NotAWorkload, text };
        let identity = peer_identity(connection).map_err(|error| refused(error.to_string()))?;
        if !matches!(identity.role(), SpiffeRole::Workload { .. }) {
            return Err(refused(format!("{identity} is not a workload")));
        }
        Ok((identity, self.membership.trust.watch(connection)?))
    }

    async fn serve(self: Arc<Self>, handle_peer: &Arc<PeerConnection>, direct: &[std::net::SocketAddr]) {
        let _datagrams = handle_peer
            .flows
            .read(&handle_peer.connection, self.metrics.udp().direction(TrafficDirection::Inbound));
        let open = &self.metrics.direction(TrafficDirection::Inbound).peers;
        open.inc();
        tracing::debug!(peer = %handle_peer, identity = %handle_peer.identity, "a peer connected");
        let end = tokio::select! {
            end = handle_peer.supervise(&self.membership, direct, None) => end,
            end = self.streams(handle_peer) => end,
        };
        open.dec();
        tracing::debug!(peer = %handle_peer, reason = handle_peer.reason(&end), cause = close_reason_text(&end), "a peer is gone");
    }

    async fn streams(
        self: &Arc<Self>,
        handle_peer: &Arc<PeerConnection>,
    ) -> causeway_transport::ConnectionError {
        let mut allowed = self.transport.max_streams;
        let mut batch = 0;
        loop {
            batch = (batch + 1) % STREAMS_PER_YIELD;
            if batch == 0 {
                tokio::task::yield_now().await;
            }
            let halves = match handle_peer.connection.accept_bi().await {
                Ok(halves) => halves,
                Err(error) => return error,
            };
            let lease = handle_peer.lease();
            // each allowed stream costs memory even when it is never opened, so allow more only as they are used
            if handle_peer.streams() > allowed / 2 && allowed < self.limits.max_streams_per_peer {
                allowed = allowed.saturating_mul(2).min(self.limits.max_streams_per_peer);
                handle_peer.connection.set_max_concurrent_bi_streams(VarInt::from_u32(allowed));
            }
            let (this, handle_peer) = (Arc::clone(self), Arc::clone(handle_peer));
            tokio::spawn(Box::pin(async move {
                let _lease = lease;
                serve_stream(&this, &handle_peer, halves).await;
            }));
        }
    }
}
