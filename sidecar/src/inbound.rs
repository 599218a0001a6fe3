//! The inbound proxy: accepts peers and their streams.
//!
//! Authenticates peers, authorizes each stream with `causeway-policy` (again whenever the policy
//! changes), and connects to the application. A refused peer gets a code; the details go to the
//! log.

mod identity_limit;
mod source_port;
mod stream;
mod upstream;

pub(crate) use identity_limit::IdentityCounts;
pub(crate) use stream::{
    HEADER_TIMEOUT, StreamRefusal, authorize, dial, send_reply, serve as serve_stream,
    wait_policy_refusal, wait_revoked,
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
    Connection, Incoming, OverlayEndpoint, TransportSettings, VarInt, close, close_reason,
    close_reason_text, peer_identity,
};
use causeway_wire::CloseCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

/// Yield after this many new streams, so that earlier ones can make progress.
const STREAMS_PER_YIELD: usize = 8;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// State shared by all inbound connections.
pub(crate) struct InboundProxy {
    pub(crate) membership: Arc<MeshMembership>,
    pub(crate) policy: watch::Receiver<Arc<InboundPolicy>>,
    /// Verifies end-user tokens.
    pub(crate) end_users: EndUserVerifier,
    /// Per-client rate limits.
    pub(crate) clients: ClientRateLimits,
    pub(crate) delivery: AppConnector,
    pub(crate) limits: SidecarLimits,
    /// A peer's limits after its hello. Its stream limit grows from there with use.
    pub(crate) transport: TransportSettings,
    /// Extra receive windows for stalled readers.
    pub(crate) spare_windows: SpareWindows,
    pub(crate) metrics: SidecarMetrics,
    pub(crate) drain: Drain,
    pub(crate) tasks: Tasks,
    /// One permit for each peer that may be connected.
    pub(crate) peers: Arc<Semaphore>,
    /// Connection counts by identity.
    pub(crate) identity_counts: IdentityCounts,
    /// Limits on UDP flows.
    pub(crate) flows: FlowLimits,
    /// One permit for each stream that may be open.
    pub(crate) streams: Arc<Semaphore>,
    /// Each connection takes one descriptor from this budget.
    pub(crate) descriptors: DescriptorBudget,
}

impl InboundProxy {
    /// Accepts peers until the endpoint is closed.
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
        let connection = match timeout(HANDSHAKE_TIMEOUT, async { incoming.accept()?.await }).await
        {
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
                "the limit of {most} connected peers with this identity is reached: raise \
                 limits.max-peers-per-identity"
            );
            self.metrics.peer_refused(CloseCode::Overloaded.reason());
            tracing::warn!(
                %identity, reason = CloseCode::Overloaded.reason(), cause = text,
                "refused a peer"
            );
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
                tracing::debug!(
                    %identity, reason = error.reason(), %error,
                    "hello exchange with a peer failed"
                );
            }
        }
    }

    /// Verifies that the peer is a trusted workload, and starts monitoring its trust status.
    fn identify(&self, connection: &Connection) -> Result<(SpiffeId, TrustGuard), LocalClose> {
        let refused = |text| LocalClose { code: CloseCode::NotAWorkload, text };
        let identity = peer_identity(connection).map_err(|error| refused(error.to_string()))?;
        if !matches!(identity.role(), SpiffeRole::Workload { .. }) {
            return Err(refused(format!("{identity} is not a workload")));
        }
        Ok((identity, self.membership.trust.watch(connection)?))
    }

    async fn serve(
        self: Arc<Self>,
        handle_peer: &Arc<PeerConnection>,
        direct: &[std::net::SocketAddr],
    ) {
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
        tracing::debug!(
            peer = %handle_peer, reason = handle_peer.reason(&end), cause = close_reason_text(&end),
            "a peer disconnected"
        );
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
            // each allowed stream costs memory even if never opened, so raise the limit only with
            // use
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
