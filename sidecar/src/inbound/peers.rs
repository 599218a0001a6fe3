//! Accepts connections from peer sidecars: handshake, identity, limits and hello.

use super::InboundProxy;
use crate::metrics::TrafficDirection;
use crate::peer::{LocalClose, PeerConnection, TrustGuard, WireMeter, hello, valid_until};
use crate::udp::discard_datagrams;
use crate::wake_filter::poll_when_woken;
use causeway_model::{ReasonCode, SpiffeId, SpiffeRole};
use causeway_runtime::workers::allow_moves;
use causeway_runtime::{InSpan, log_span};
use causeway_transport::{
    Connection, ConnectionError, Incoming, OverlayEndpoint, ZeroRttAccepted, close, close_reason,
    close_reason_text, peer_chain, peer_identity,
};
use causeway_wire::CloseCode;
use causeway_wire::data::{DataHello, EarlyHello};
use causeway_wire::view::MAX_SILENT_WAIT;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Lets a handshake outlast an outage: its client may have sent calls with its last flight, and
/// cannot know whether those were delivered. Late ones leave half of the `limit` of `peers` free.
async fn with_handshake_timeout<F: Future + Unpin>(
    mut handshake: F,
    peers: &Semaphore,
    limit: usize,
) -> Result<F::Output, Elapsed> {
    let in_time = timeout(HANDSHAKE_TIMEOUT, &mut handshake).await;
    if in_time.is_ok() || peers.available_permits() < limit / 2 {
        return in_time;
    }
    timeout(MAX_SILENT_WAIT, handshake).await
}

impl InboundProxy {
    /// Accepts peers until the endpoint is closed.
    pub(crate) async fn accept(self: Arc<Self>, endpoint: OverlayEndpoint) {
        let mut turn = 0;
        while let Some(incoming) = endpoint.accept().await {
            let Ok(permit) = Arc::clone(&self.peers).try_acquire_owned() else {
                self.metrics.peer_refused(ReasonCode::Overloaded);
                tracing::debug!("refused a peer, because limits.max-connections is reached");
                incoming.refuse();
                continue;
            };
            let this = Arc::clone(&self);
            let endpoint = endpoint.clone();
            turn += 1;
            self.tasks.spawn_placed(self.workers.place(turn), "inbound peer", async move {
                let _permit = permit;
                allow_moves();
                this.handle_peer(&endpoint, incoming).await;
            });
        }
    }

    async fn handle_peer(self: Arc<Self>, endpoint: &OverlayEndpoint, incoming: Incoming) {
        let limit = self.limits.max_connections as usize;
        let handshake = Box::pin(self.handshake(incoming));
        let (connection, resuming) =
            match with_handshake_timeout(handshake, &self.peers, limit).await {
                Ok(Ok(accepted)) => accepted,
                Ok(Err(error)) => {
                    self.metrics.peer_refused(close_reason(&error));
                    tracing::debug!(cause = close_reason_text(&error), "a peer's handshake failed");
                    return;
                }
                Err(_elapsed) => {
                    tracing::debug!("a peer's handshake timed out");
                    return self.metrics.peer_refused(ReasonCode::TimedOut);
                }
            };
        let (identity, trust_guard) = match self.identify(&connection) {
            Ok(identified) => identified,
            Err(LocalClose { code, text }) => {
                self.metrics.peer_refused(code.reason());
                tracing::warn!(reason = code.reason().as_str(), cause = text, "refused a peer");
                return close(&connection, code, &text);
            }
        };
        let most = self.limits.max_peers_per_identity;
        let Some(_slot) = self.identity_counts.try_acquire(&identity, most) else {
            let text = format!(
                "the limit of {most} connected peers with this identity is reached: raise \
                 limits.max-peers-per-identity"
            );
            self.metrics.peer_refused(ReasonCode::Overloaded);
            tracing::warn!(
                %identity, reason = ReasonCode::Overloaded.as_str(),
                cause = text,
                "refused a peer"
            );
            return close(&connection, CloseCode::Overloaded, &text);
        };
        let domain = identity.trust_domain();
        let hello = tokio::select! {
            hello = hello::respond(&connection, domain, &self.membership, &self.transport) => hello,
            never = discard_datagrams(&connection) => match never {},
        };
        match hello {
            Ok((hello, details)) => {
                let until = valid_until(&connection);
                endpoint.share_path(&connection, hello.cluster);
                let peer = PeerConnection::new(
                    connection,
                    &hello,
                    identity,
                    trust_guard,
                    until,
                    &self.spare_windows,
                );
                peer.set_details(details);
                resuming.into_iter().for_each(|handshake| peer.set_handshake(handshake));
                let peer = Arc::new(peer);
                let span = || log_span!("peer", endpoint = %peer.instance, cluster = %peer.cluster);
                self.serve(endpoint, &peer, &hello.direct).in_span(span).await;
            }
            Err(error) => {
                self.metrics.peer_refused(error.reason());
                tracing::debug!(
                    %identity, reason = error.reason().as_str(), %error,
                    "hello exchange with a peer failed"
                );
                if error.reason() == ReasonCode::HelloTimeout {
                    // it tells the client that its early calls were not delivered
                    tokio::spawn(endpoint.clone().repeat_close(connection));
                }
            }
        }
    }

    /// Sends the early hello, and waits until the client's certificate is known. If a ticket
    /// provided it, also returns the handshake, which is still in progress.
    async fn handshake(
        &self,
        incoming: Incoming,
    ) -> Result<(Connection, Option<ZeroRttAccepted>), ConnectionError> {
        let mut connecting = incoming.accept()?;
        connecting.handshake_data().await?;
        let (connection, handshake) = match connecting.into_0rtt() {
            Ok(early) => early,
            Err(connecting) => return Ok((connecting.await?, None)),
        };
        let hello =
            DataHello { direct: Vec::new(), ..self.membership.hello(self.membership.cluster) };
        hello::send_early(
            &connection,
            &self.membership,
            EarlyHello { hello, early_data: self.early_data },
        );
        if peer_chain(&connection).is_some() {
            return Ok((connection, Some(handshake)));
        }
        handshake.await;
        connection.close_reason().map_or(Ok((connection, None)), Err)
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
        endpoint: &OverlayEndpoint,
        peer: &Arc<PeerConnection>,
        direct: &[std::net::SocketAddr],
    ) {
        let hold = Arc::clone(&self.silence_hold);
        let path = self.path_from(peer);
        let _datagrams = peer.flows.read(
            &peer.connection,
            self.metrics.udp.direction(TrafficDirection::Inbound),
            move |cx| hold.poll_data_released(path, cx),
        );
        let open = &self.metrics.direction(TrafficDirection::Inbound).peers;
        open.inc();
        tracing::debug!(%peer, identity = %peer.identity, "a peer connected");
        let meter = WireMeter::inbound(&self.metrics.traffic);
        let supervised = pin!(async {
            tokio::select! {
                end = peer.supervise(&self.membership, endpoint, direct, None, meter) => end,
                never = peer.probe_silent_client(self.transport.keep_alive) => match never {},
                never = self.delay_exit_while_silent(peer) => match never {},
            }
        });
        let end = tokio::select! {
            end = poll_when_woken(supervised) => end,
            end = self.accept_streams(peer) => end,
        };
        open.dec();
        peer.repeat_close(endpoint);
        tracing::debug!(
            %peer, reason = peer.reason(&end).as_str(), cause = close_reason_text(&end),
            "a peer disconnected"
        );
    }

    /// Keeps a replaced process running while `peer` is silent. It may have sent calls that it can
    /// only repeat at the successor if they are refused here.
    async fn delay_exit_while_silent(&self, peer: &PeerConnection) -> ! {
        self.drain.started().await;
        let guard = self.drain.guard();
        tokio::select! {
            () = peer.wait_client_response() => {}
            () = self.drain.grace_period_started() => {}
        }
        drop(guard);
        pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;

    #[tokio::test(start_paused = true)]
    async fn handshakes_outlast_an_outage_while_half_of_the_limit_is_free() {
        const LIMIT: usize = 1000;
        let peers = Semaphore::new(LIMIT);
        for (started, expected) in [(200, 200), (LIMIT, LIMIT / 2)] {
            let handshakes = (0..started).map(|_| async {
                let _permit = peers.try_acquire().unwrap();
                let outage = Box::pin(tokio::time::sleep(HANDSHAKE_TIMEOUT * 6));
                with_handshake_timeout(outage, &peers, LIMIT).await
            });
            let finished = join_all(handshakes).await.into_iter().flatten().count();
            assert_eq!(finished, expected);
        }
    }
}
