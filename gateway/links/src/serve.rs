//! Accepts link connections, from token holders and from gateways of linked clusters.

use crate::federation::admission;
use crate::pairing::wait_for_invite;
use crate::session::{self, LinkedGateway};
use crate::timeouts::{CLOSE_TIMEOUT, HELLO_TIMEOUT};
use crate::{LinkError, introduction};
use causeway_catalog::{EstablishLink, InviteId, LinkKey, MergeRule};
use causeway_gateway_state::{ClusterReplica, GatewayState, LinkTable};
use causeway_model::{GatewayRole, NodeId, SpiffeId, SpiffeRole};
use causeway_runtime::clock::unix_now;
use causeway_runtime::{InSpan, log_span};
use causeway_transport::ConnectionError::ApplicationClosed;
use causeway_transport::{
    Connection, FrameError, FrameReader, FrameWriter, RecvStream, SendStream, close, exporter,
};
use causeway_wire::join_token::{
    EXPORTER_LABEL, PairSide, pair_proof, token_id_text, verify_pair_proof,
};
use causeway_wire::link::{LinkMessage, Pair, Paired};
use causeway_wire::view::Refusal;
use causeway_wire::{CloseCode, alpn};
use tokio::time::timeout;

/// Maximum number of connections per gateway of a linked cluster.
const MAX_SESSIONS_PER_NODE: usize = 4;
/// Maximum number of connections per linked cluster.
const MAX_SESSIONS: usize = 256;

/// The close code and message for a refused connection.
type LinkRejection = (CloseCode, String);

/// Serves a `causeway-link/1` connection until it ends. `client` is the identity in its
/// certificate, if any.
pub async fn serve(state: GatewayState, connection: Connection, client: Option<SpiffeId>) {
    let remote = connection.remote_address();
    let served = match &client {
        None => serve_pairing(&state, &connection).in_span(|| log_span!("join")).await,
        Some(id) => serve_gateway(&state, &connection, id).await,
    };
    if let Err((code, message)) = served {
        let client = client.map_or_else(|| "nobody".to_owned(), |id| id.to_string());
        tracing::warn!(
            %remote, client, reason = code.reason().as_str(),
            "link connection refused: {message}"
        );
        close(&connection, code, &message);
    }
}

async fn serve_gateway(
    state: &GatewayState,
    connection: &Connection,
    id: &SpiffeId,
) -> Result<(), LinkRejection> {
    let peer = admit(&state.replica, &state.links, id)?;
    let (send, recv) = match first_stream(connection).await {
        // A gateway dials several addresses and keeps one, or only checks who responds.
        Err(_) if matches!(connection.close_reason(), Some(ApplicationClosed(_))) => return Ok(()),
        streams => streams?,
    };
    let span = peer.log_span();
    session::run(state, connection, peer, send, recv).in_span(span).await;
    Ok(())
}

/// Admits gateway `id` if its cluster is linked and within the connection limits.
fn admit(
    replica: &ClusterReplica,
    links: &LinkTable,
    id: &SpiffeId,
) -> Result<LinkedGateway, LinkRejection> {
    if replica.node.role() == GatewayRole::Forwarder {
        return Err((CloseCode::WrongRole, LinkError::Forwarder.to_string()));
    }
    let node = gateway_node(id)?;
    let catalog = replica.catalog();
    let Some(link) = catalog.link_by_domain(id.trust_domain()) else {
        let own = &replica.node.cluster().name;
        return Err((
            CloseCode::NotLinked,
            format!("{} is not linked with cluster {own}", id.trust_domain()),
        ));
    };
    let sessions = links.with_peer(link.peer.id, |peer| {
        (peer.sessions.get(&node).copied().unwrap_or(0), peer.sessions.values().sum::<usize>())
    });
    match sessions {
        Some((own, all)) if own >= MAX_SESSIONS_PER_NODE || all >= MAX_SESSIONS => Err((
            CloseCode::Overloaded,
            format!("too many open connections: {own} with this gateway, {all} with its cluster"),
        )),
        _ => Ok(LinkedGateway::accepted(link, node)),
    }
}

/// The node id of a gateway that may hold links. Only the certificate decides, not the registry. A
/// forwarder has no signing key, so it must not be able to introduce a node that has one.
fn gateway_node(id: &SpiffeId) -> Result<NodeId, LinkRejection> {
    let what = match id.role() {
        SpiffeRole::Gateway(node) => return Ok(node),
        SpiffeRole::Forwarder(_) => format!("{id} is a forwarder, which holds no links"),
        SpiffeRole::Workload { .. } | SpiffeRole::Other => {
            format!(
                "{id} is not a gateway identity, which {} requires",
                String::from_utf8_lossy(alpn::LINK)
            )
        }
    };
    Err((CloseCode::WrongRole, what))
}

async fn first_stream(connection: &Connection) -> Result<(SendStream, RecvStream), LinkRejection> {
    match timeout(HELLO_TIMEOUT, connection.accept_bi()).await {
        Ok(Ok(streams)) => Ok(streams),
        Ok(Err(error)) => {
            let code = CloseCode::ProtocolViolation;
            Err((
                code,
                format!(
                    "the connection ended before its first message: {}",
                    FrameError::Connection(error)
                ),
            ))
        }
        Err(_) => {
            let wait = HELLO_TIMEOUT.as_secs();
            Err((CloseCode::HelloTimeout, format!("no message within {wait} s")))
        }
    }
}

/// Handles one pairing attempt and then closes the connection.
async fn serve_pairing(state: &GatewayState, connection: &Connection) -> Result<(), LinkRejection> {
    let (send, recv) = first_stream(connection).await?;
    let message = timeout(HELLO_TIMEOUT, FrameReader::new(recv).next::<LinkMessage>()).await;
    let pair = match message {
        Ok(Ok(Some(LinkMessage::Pair(pair)))) => pair,
        Ok(Ok(Some(LinkMessage::JoinFederation(request)))) => {
            Box::pin(admission::serve(state, connection, send, &request)).await;
            return Ok(());
        }
        Ok(Ok(_)) => {
            let what =
                "a connection without a certificate may only present a link token".to_owned();
            return Err((CloseCode::WrongRole, what));
        }
        Ok(Err(error)) => return Err((CloseCode::ProtocolViolation, error.to_string())),
        Err(_) => {
            return Err((
                CloseCode::HelloTimeout,
                "timed out waiting for a complete message".to_owned(),
            ));
        }
    };
    let token = token_id_text(&pair.token);
    let cluster = pair.introduction.cluster.name.clone();
    let (reply, rejection) = match handle_pair_request(&state.replica, connection, pair).await {
        Ok(paired) => {
            tracing::info!(
                %cluster, token, remote = %connection.remote_address(),
                "link created from an invitation"
            );
            (LinkMessage::from(paired), None)
        }
        Err(error) => {
            let reason = error.reason();
            let message = error.to_string();
            tracing::warn!(
                %cluster, token, reason = reason.as_str(),
                "link token refused: {message}"
            );
            let refusal = Refusal { request: 0, reason: reason.into(), message };
            (LinkMessage::from(refusal), Some((CloseCode::TokenRefused, reason.to_string())))
        }
    };
    let delivered = timeout(CLOSE_TIMEOUT, send_final(send, &reply)).await;
    if !matches!(delivered, Ok(Ok(()))) {
        tracing::debug!(result = ?delivered, "the reply was not acknowledged");
        tracing::warn!(%cluster, token, "the reply to a link token may not have arrived");
    }
    match rejection {
        Some(rejection) => Err(rejection),
        None => {
            close(connection, CloseCode::Done, "");
            Ok(())
        }
    }
}

/// Sends `message` and waits until it is acknowledged.
async fn send_final(send: SendStream, message: &LinkMessage) -> Result<(), FrameError> {
    let mut writer = FrameWriter::new(send);
    writer.send(message).await?;
    writer.finish()?;
    // Resolves when the peer has received everything or is gone. Either is final.
    let _ = writer.get_mut().stopped().await;
    Ok(())
}

/// Creates the link if the token and the introduction are valid.
async fn handle_pair_request(
    replica: &ClusterReplica,
    connection: &Connection,
    pair: Pair,
) -> Result<Paired, LinkError> {
    if replica.node.role() == GatewayRole::Forwarder {
        return Err(LinkError::Forwarder);
    }
    let id = InviteId(pair.token);
    let invite = wait_for_invite(replica, id).await.ok_or(LinkError::TokenRefused)?;
    let introduction = pair.introduction;
    let key = exporter(connection, EXPORTER_LABEL, &[]).map_err(|error| {
        tracing::debug!(%error, "cannot check the token");
        LinkError::TokenRefused
    })?;
    let verifier =
        crate::introduction::seal_keys(replica)?.mask_verifier(&pair.token, invite.verifier.0);
    // The proof is checked first, so that only the token's holder learns its status.
    if !verify_pair_proof(PairSide::Accepting, &verifier, &key, &introduction, &pair.proof) {
        tracing::debug!("the proof does not match the invitation");
        return Err(LinkError::TokenRefused);
    }
    invite.check_for(&introduction.cluster.name, unix_now())?;
    introduction::check(&introduction)?;
    let own = introduction::own(replica)?;
    let proof = pair_proof(PairSide::Inviting, &verifier, &key, &own).map_err(|error| {
        LinkError::Introduction { cluster: own.cluster.name.clone(), what: error.to_string() }
    })?;
    let link_key: [u8; 32] = rand::random();
    let by = format!("cluster {} with invite {id}", introduction.cluster.name);
    let command = EstablishLink {
        invite: Some(id),
        peer: introduction.cluster,
        roots: introduction.bundle.roots,
        gateways: introduction.gateways,
        key: LinkKey(link_key),
        merge_namespaces: MergeRule::All,
    };
    replica.propose(&by, command).await?;
    Ok(Paired { proof, introduction: own, key: link_key })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_gateway_identities_may_open_a_link() {
        let node = |path: &str| gateway_node(&format!("spiffe://phx.mesh{path}").parse().unwrap());
        assert_eq!(node("/causeway/gateway/0000000000000007"), Ok(NodeId(7)));
        for (path, said) in [
            ("/causeway/forwarder/0000000000000007", "is a forwarder, which holds no links"),
            ("/ns/shop/sa/web", "is not a gateway identity"),
            ("/other", "is not a gateway identity"),
        ] {
            let (code, message) = node(path).unwrap_err();
            assert_eq!(code, CloseCode::WrongRole);
            assert!(message.contains(path) && message.contains(said), "{message}");
        }
    }
}
