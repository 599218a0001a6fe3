//! Accepts control-plane connections and decides who may use which protocol.
//!
//! One endpoint serves three protocols, selected by ALPN. `causeway-raft/1` is
//! for gateways and forwarders of this trust domain, `causeway-link/1` for gateways (not
//! forwarders) of linked trust domains, and `causeway-ctl/1` for workloads of this trust domain. A
//! client without a certificate may only present a join or link token.

mod admission;
mod handshake_queue;

use crate::cluster_peers::{self, SiblingIdentity};
use admission::{HandshakeAdmission, HandshakeSlot};
use causeway_forwarder::SourceClass;
use causeway_gateway_links as links;
use causeway_gateway_sessions as sessions;
use causeway_gateway_state::revalidation::wait_until_untrusted;
use causeway_gateway_state::{ClusterPeers, GatewayState};
use causeway_model::{GatewayRole, NodeId, ReasonCode, SpiffeId, SpiffeRole, TrustDomain};
use causeway_runtime::{InSpan, log_span};
use causeway_transport::gateway::allow_gateway_streams;
use causeway_transport::{
    Connection, Incoming, PeerError, TlsRefusal, TlsRefusalCause, alpn, close, close_reason,
    close_reason_text, peer_identity, tls_refusal,
};
use causeway_wire::{CloseCode, alpn as protocols};
use std::pin::Pin;
use std::time::{Duration, Instant};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A control-plane protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ControlProtocol {
    Raft,
    Link,
    Control,
}

/// The kind of client on a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClientRole {
    /// A gateway of this cluster, with the role in its certificate.
    Sibling(NodeId, GatewayRole),
    /// A gateway of another trust domain. Never a forwarder.
    Gateway(SpiffeId),
    /// A workload of this cluster.
    Workload(SpiffeId),
    /// A client without a certificate, which must present a token.
    Anonymous,
}

/// Checks that `identity` may use `protocol` on a gateway of trust domain `own`.
pub(crate) fn admit(
    protocol: ControlProtocol,
    identity: Option<&SpiffeId>,
    own: &TrustDomain,
) -> Result<ClientRole, (CloseCode, String)> {
    let Some(id) = identity else { return Ok(ClientRole::Anonymous) };
    let ours = id.trust_domain() == own;
    match (protocol, id.role(), ours) {
        (ControlProtocol::Raft, SpiffeRole::Gateway(node), true) => {
            Ok(ClientRole::Sibling(node, GatewayRole::Gateway))
        }
        (ControlProtocol::Raft, SpiffeRole::Forwarder(node), true) => {
            Ok(ClientRole::Sibling(node, GatewayRole::Forwarder))
        }
        (ControlProtocol::Link, SpiffeRole::Gateway(_), false) => {
            Ok(ClientRole::Gateway(id.clone()))
        }
        (ControlProtocol::Control, SpiffeRole::Workload { .. }, true) => {
            Ok(ClientRole::Workload(id.clone()))
        }
        _ => {
            let allowed = match protocol {
                ControlProtocol::Raft => format!("a gateway or forwarder of {own}"),
                ControlProtocol::Link => {
                    format!(
                        "a gateway of a trust domain other than {own}, and a forwarder holds no \
                         links"
                    )
                }
                ControlProtocol::Control => format!("a workload of {own}"),
            };
            Err((
                CloseCode::WrongRole,
                format!("{id} may not use this protocol here: it is for {allowed}"),
            ))
        }
    }
}

/// Accepts connections until the endpoint is closed.
pub(crate) async fn run(state: GatewayState, peers: ClusterPeers) {
    let stop = state.tasks.token();
    let mut admission = HandshakeAdmission::new(&state);
    while let Some(Some((incoming, slot))) = stop.run_until_cancelled(admission.next()).await {
        let remote = incoming.remote_address();
        // Futures are boxed here and in `dispatch`, so that each of thousands of tasks only holds
        // the one that it is running.
        let handshake = Box::pin(handshake(state.clone(), incoming, slot));
        let tasks = &state.tasks;
        let state = state.clone();
        let peers = peers.clone();
        let serve = async move {
            let Some(connection) = handshake.await else { return };
            if let Err((code, message)) = dispatch(&state, &peers, &connection).await {
                let remote = connection.remote_address();
                tracing::warn!(
                    %remote, reason = code.reason().as_str(),
                    "connection refused: {message}"
                );
                close(&connection, code, &message);
            }
        };
        tasks.spawn("control connection", serve.in_span(move || log_span!("connection", %remote)));
    }
    // The endpoint is only closed when the process shuts down.
    stop.cancelled().await;
}

async fn handshake(
    state: GatewayState,
    incoming: Incoming,
    slot: HandshakeSlot,
) -> Option<Connection> {
    let remote = incoming.remote_address();
    let connecting = match state.forwarder.source_class(remote) {
        Some(SourceClass::Workload(_)) => state.endpoint.accept_session(incoming),
        _ => incoming.accept(),
    };
    let connecting = async { connecting?.await };
    let handshake = tokio::select! {
        handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting) => handshake,
        // Dropping the handshake closes the connection, and the other gateway dials again.
        () = state.forwarder.wait_identified(remote) => return None,
        never = slot.hold() => match never {},
    };
    match handshake {
        Ok(Ok(connection)) => Some(connection),
        Ok(Err(error)) => {
            let cause = close_reason_text(&error);
            // Tunnels and transit have multicast addresses, which name no host.
            let ip = remote.ip().to_canonical();
            if tls_refusal(&error).is_some_and(has_other_roots) && !ip.is_multicast() {
                state.refused_sidecars.other_roots.record(ip, Instant::now());
            }
            // Expected failures: a gateway dials several addresses and keeps one, and a starting
            // gateway lacks some trust bundles.
            if close_reason(&error) == ReasonCode::ClosedByPeer
                || !state.status.readiness_blockers().is_empty()
            {
                tracing::debug!(%remote, cause, "handshake failed");
            } else {
                tracing::info!(%remote, cause, "handshake failed");
            }
            None
        }
        Err(_) => {
            tracing::debug!(%remote, "handshake timed out");
            None
        }
    }
}

/// Whether the client expects this cluster, but with other roots.
fn has_other_roots(refusal: TlsRefusal) -> bool {
    use TlsRefusalCause::{BadSignature, UnknownTrustDomain};
    matches!(
        refusal,
        TlsRefusal::ByPeer(BadSignature | UnknownTrustDomain) | TlsRefusal::Local(BadSignature)
    )
}

async fn dispatch(
    state: &GatewayState,
    peers: &ClusterPeers,
    connection: &Connection,
) -> Result<(), (CloseCode, String)> {
    let protocol = match alpn(connection).as_deref() {
        Some(name) if name == protocols::RAFT => ControlProtocol::Raft,
        Some(name) if name == protocols::LINK => ControlProtocol::Link,
        Some(name) if name == protocols::CTL => ControlProtocol::Control,
        other => {
            let name = other.map(String::from_utf8_lossy).unwrap_or_default().into_owned();
            return Err((CloseCode::ProtocolViolation, format!("unsupported protocol {name:?}")));
        }
    };
    let identity = match peer_identity(connection) {
        Ok(id) => Some(id),
        Err(PeerError::NoCertificate) => None,
        Err(error) => return Err((CloseCode::WrongIdentity, error.to_string())),
    };
    let client = admit(protocol, identity.as_ref(), &state.replica.node.cluster().trust_domain)?;
    tracing::debug!(
        ?protocol,
        identity = identity.as_ref().map(tracing::field::display),
        "accepted a connection"
    );
    // All three protocols accept anonymous clients, so they share one limit.
    let _anonymous = match client {
        ClientRole::Anonymous => Some(
            state
                .connections
                .open_anonymous()
                .map_err(|limit| (CloseCode::Overloaded, limit.to_string()))?,
        ),
        _ => None,
    };
    let remote = connection.remote_address();
    if protocol != ControlProtocol::Control {
        allow_gateway_streams(connection);
    }
    let serving: Pin<Box<dyn Future<Output = ()> + Send + '_>> = match (protocol, client) {
        (ControlProtocol::Link, ClientRole::Gateway(id)) => {
            Box::pin(links::serve(state.clone(), connection.clone(), Some(id)))
        }
        (ControlProtocol::Link, _) => {
            Box::pin(links::serve(state.clone(), connection.clone(), None))
        }
        (ControlProtocol::Raft, ClientRole::Sibling(node, role)) => {
            Box::pin(cluster_peers::serve(state, peers, connection, SiblingIdentity { node, role }))
        }
        (ControlProtocol::Raft, _) => {
            Box::pin(cluster_peers::serve_join(&state.replica, connection))
        }
        (ControlProtocol::Control, ClientRole::Workload(id)) => {
            Box::pin(sessions::serve(state.clone(), connection.clone(), Some(id)))
        }
        (ControlProtocol::Control, _) => {
            Box::pin(sessions::serve(state.clone(), connection.clone(), None))
        }
    };
    tokio::select! {
        () = serving => Ok(()),
        refused = wait_until_untrusted(state.replica.node.bundles(), connection) => Err(refused),
        // The other gateway would only dial again after the idle timeout. An anonymous client may
        // still be waiting for the reply to its token.
        () = state.forwarder.wait_identified(remote), if identity.is_some() => {
            close(connection, CloseCode::GoingAway, "reconnect: the TCP fallback is now verified");
            Ok(())
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::fixture::{Fixture, SOON};
    use causeway_gateway_state::MAX_ANONYMOUS;

    /// Starts a gateway with its control server.
    pub(crate) async fn start_gateway() -> Fixture {
        let gateway = Fixture::start().await;
        gateway
            .state
            .tasks
            .spawn_critical("control server", run(gateway.state.clone(), gateway.peers.clone()));
        gateway
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_revocation_closes_an_open_connection() {
        let gateway = start_gateway().await;
        let state = &gateway.state;
        let id = format!("spiffe://{}/ns/shop/sa/web", state.replica.node.cluster().trust_domain);
        let id: SpiffeId = id.parse().unwrap();
        let sidecar = gateway.connect(protocols::CTL, &state.replica.ca().unwrap(), &id).await;
        gateway.shows("causeway_control_connections 1").await;
        let subjects = [causeway_model::RevokedSubject::Identity(id)].into();
        let revoke = causeway_catalog::Revoke { subjects, ends_at: u64::MAX };
        state.replica.propose("test", revoke).await.unwrap();
        let closed = tokio::time::timeout(SOON, sidecar.connection.closed()).await.unwrap();
        assert!(close_reason_text(&closed).contains("revoked"), "{closed}");
        gateway.stop().await;
    }

    #[test]
    fn every_role_on_every_protocol() {
        let own: TrustDomain = "iad.mesh".parse().unwrap();
        let node =
            |role, td: &str| SpiffeId::node(&td.parse().unwrap(), role, NodeId(7)).to_string();
        let gateway = |td: &str| node(GatewayRole::Gateway, td);
        let forwarder = |td: &str| node(GatewayRole::Forwarder, td);
        let workload = |td: &str| format!("spiffe://{td}/ns/shop/sa/payments");
        let other = "spiffe://iad.mesh/admin".to_owned();
        let ids = [
            gateway("iad.mesh"),
            forwarder("iad.mesh"),
            gateway("phx.mesh"),
            forwarder("phx.mesh"),
            workload("iad.mesh"),
            workload("phx.mesh"),
            other,
        ];
        let allowed = [
            (ControlProtocol::Raft, [true, true, false, false, false, false, false]),
            (ControlProtocol::Link, [false, false, true, false, false, false, false]),
            (ControlProtocol::Control, [false, false, false, false, true, false, false]),
        ];
        for (protocol, row) in allowed {
            for (id, expected) in ids.iter().zip(row) {
                let id: SpiffeId = id.parse().unwrap();
                let verdict = admit(protocol, Some(&id), &own);
                assert_eq!(verdict.is_ok(), expected, "{protocol:?} {id}");
                if let Err((code, message)) = verdict {
                    assert_eq!(code, CloseCode::WrongRole);
                    assert!(message.contains(&id.to_string()), "{message}");
                }
            }
            assert_eq!(admit(protocol, None, &own), Ok(ClientRole::Anonymous));
        }
    }

    #[test]
    fn a_sibling_has_the_role_of_its_certificate() {
        let own: TrustDomain = "iad.mesh".parse().unwrap();
        for role in [GatewayRole::Gateway, GatewayRole::Forwarder] {
            let id = SpiffeId::node(&own, role, NodeId(7));
            assert_eq!(
                admit(ControlProtocol::Raft, Some(&id), &own),
                Ok(ClientRole::Sibling(NodeId(7), role))
            );
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn anonymous_connections_are_counted_and_do_not_block_sidecars() {
        let gateway = start_gateway().await;
        let state = &gateway.state;
        let mut held = Vec::new();
        for (protocol, count) in [(protocols::CTL, 1), (protocols::RAFT, 2), (protocols::LINK, 3)] {
            held.push(gateway.dial(protocol, None).await);
            gateway.shows(&format!("causeway_stranger_connections {count}")).await;
        }
        gateway.shows("causeway_control_connections 0").await;
        let rest: Vec<_> =
            (3..MAX_ANONYMOUS).map(|_| state.connections.open_anonymous().unwrap()).collect();
        for protocol in [protocols::CTL, protocols::RAFT, protocols::LINK] {
            let client = gateway.dial(protocol, None).await;
            let closed = tokio::time::timeout(SOON, client.connection.closed()).await.unwrap();
            let text = close_reason_text(&closed);
            assert!(
                text.contains("overloaded") && text.contains("without a certificate"),
                "{text}"
            );
        }
        let id = format!("spiffe://{}/ns/shop/sa/web", state.replica.node.cluster().trust_domain);
        let _sidecar = gateway
            .connect(protocols::CTL, &state.replica.ca().unwrap(), &id.parse().unwrap())
            .await;
        gateway.shows("causeway_control_connections 1").await;
        drop((rest, held));
        gateway.shows("causeway_stranger_connections 0").await;
        gateway.stop().await;
    }
}
