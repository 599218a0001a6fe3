//! Handles requests and presence from the other gateways of this cluster.

use causeway_catalog::{AddGateway, TokenKind, TokenUser, UpdateGateway};
use causeway_gateway_links as links;
use causeway_gateway_sessions::{
    PresentedToken, RenewalDeadline, redeem_token, verify_token_proof,
};
use causeway_gateway_state::transit_router::SiblingReachKind;
use causeway_gateway_state::{
    ClusterPeers, ClusterReplica, GatewayState, RequestError, SiblingGateways, StateChange,
    refusal, seal_rotation,
};
use causeway_identity::{ClusterCa, SealKey, csr_key_id};
use causeway_model::{GatewayFacts, GatewayName, GatewayRole, NodeId, ReasonCode, SpiffeId};
use causeway_presence::PresenceMessage;
use causeway_runtime::{InSpan, log_span};
use causeway_store::RaftCallError;
use causeway_transport::{Connection, FrameReader, FrameWriter, RecvStream, SendStream, close};
use causeway_wire::CloseCode;
use causeway_wire::peer::{
    FactsUpdated, GatewayJoined, GatewayRenewed, JoinGateway, PeerMessage, RegistryMethod,
    RenewGateway, Reply,
};
use causeway_wire::telemetry::siblings::LocalCauses;
use causeway_wire::view::Refusal;
use std::time::{Duration, Instant, SystemTime};

/// Timeout for reading a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of addresses per gateway.
const MAX_ADDRS: usize = 16;

/// A sibling's node id and the role in its certificate.
#[derive(Clone, Copy)]
pub(crate) struct SiblingIdentity {
    pub(crate) node: NodeId,
    pub(crate) role: GatewayRole,
}

/// Serves a gateway of this cluster.
pub(crate) async fn serve(
    state: &GatewayState,
    peers: &ClusterPeers,
    connection: &Connection,
    caller: SiblingIdentity,
) {
    let _admitted = state.forwarder.admit_control(connection.remote_address());
    state.addresses.record_remote_addr((None, caller.node), connection.remote_address());
    peers.handle_accepted(caller.node);
    let span = move || log_span!("gateway", node = %caller.node);
    let stop = state.tasks.token();
    let deadline = RenewalDeadline::new(connection);
    loop {
        tokio::select! {
            stream = connection.accept_bi() => match stream {
                Ok((send, receive)) => {
                    let replying = reply(state.clone(), caller, deadline.clone(), send, receive);
                    state.tasks.spawn("gateway call", replying.in_span(span));
                }
                Err(_) => return,
            },
            stream = connection.accept_uni() => match stream {
                Ok(receive) => {
                    let reading = read_presence(peers.clone(), state.clone(), caller, receive);
                    state.tasks.spawn("gateway presence", reading.in_span(span));
                }
                Err(_) => return,
            },
            () = stop.cancelled() => return close(
                connection, CloseCode::GoingAway,
                "the gateway is shutting down"
            ),
        }
    }
}

/// Serves a gateway without a certificate, which may only join with a token.
pub(crate) async fn serve_join(replica: &ClusterReplica, connection: &Connection) {
    let read_request = async {
        let (send, receive) = connection
            .accept_bi()
            .await
            .inspect_err(|error| {
                tracing::debug!(%error, "a joining gateway left");
            })
            .ok()?;
        let message = FrameReader::new(receive)
            .next::<PeerMessage>()
            .await
            .inspect_err(|error| {
                tracing::debug!(%error, "cannot read a join request");
            })
            .ok()??;
        Some((FrameWriter::new(send), message))
    };
    let Ok(Some((mut writer, message))) = tokio::time::timeout(REQUEST_TIMEOUT, read_request).await
    else {
        return close(connection, CloseCode::ProtocolViolation, "timed out waiting for a request");
    };
    let reply = match message {
        PeerMessage::Join(join) => {
            match admit(replica, connection, &join).in_span(|| log_span!("join")).await {
                Ok(joined) => joined.into(),
                Err(error) => {
                    let refused = error.into_refusal(0);
                    tracing::warn!(
                        remote = %connection.remote_address(),
                        reason = refused.reason.as_str(),
                        "gateway join refused: {}", refused.message
                    );
                    refused.into()
                }
            }
        }
        _ => refusal(
            0,
            ReasonCode::NoCertificate,
            "a connection without an SVID may only join with a token",
        )
        .into(),
    };
    if writer.send::<PeerMessage>(&reply).await.is_ok() {
        let _ = writer.finish();
        let _ = tokio::time::timeout(Duration::from_secs(2), connection.closed()).await;
    }
    close(connection, CloseCode::Done, "");
}

/// Checks the token's kind, so that a token of the wrong kind is not consumed.
fn check_kind(kind: &TokenKind, requested: GatewayRole) -> Result<(), RequestError> {
    match kind {
        TokenKind::Gateway { role } if *role == requested => Ok(()),
        TokenKind::Gateway { role } => {
            let message =
                format!("the token is for role {role}, but the gateway requested {requested}");
            Err(RequestError::new(ReasonCode::TokenWrongKind, message))
        }
        TokenKind::Workload { .. } => {
            Err(RequestError::new(ReasonCode::TokenWrongKind, "the token is for a workload"))
        }
        TokenKind::Operator { .. } => {
            Err(RequestError::new(ReasonCode::TokenWrongKind, "the token is for an operator"))
        }
    }
}

async fn admit(
    replica: &ClusterReplica,
    connection: &Connection,
    join: &JoinGateway,
) -> Result<GatewayJoined, RequestError> {
    if join.cluster_addrs.is_empty()
        || join.cluster_addrs.len() > MAX_ADDRS
        || join.link_addrs.len() > MAX_ADDRS
    {
        let message =
            format!("a gateway needs 1 to {MAX_ADDRS} addresses: pass --listen or --advertise");
        return Err(RequestError::new(ReasonCode::BadAddresses, message));
    }
    let presented = PresentedToken { id: join.token, proof: &join.proof, csr: &join.csr };
    let token = verify_token_proof(replica, connection, presented).await?;
    check_kind(&token.kind, join.role)?;
    // Checked first, so that a gateway that cannot sign does not consume the token.
    let ca = replica.ca()?;
    // A retry after a lost reply has the same key and gets the same node id.
    let key = csr_key_id(&join.csr)?;
    let node = NodeId(key.max(1));
    let kind = redeem_token(replica, &token, TokenUser::Gateway(node)).await?;
    check_kind(&kind, join.role)?;
    let chain = sign(replica, &ca, &join.csr, SiblingIdentity { node, role: join.role })?;
    let facts = GatewayFacts {
        node,
        role: join.role,
        locality: join.locality.clone(),
        cluster_addrs: join.cluster_addrs.clone(),
        link_addrs: join.link_addrs.clone(),
    };
    let gateways = replica.gateways();
    // On a retry the gateway is already registered. It publishes changed addresses itself.
    if replica.catalog().gateway(node).is_none_or(|known| known.role != join.role) {
        replica.propose(&format!("gateway {node}"), AddGateway { facts }).await?;
    }
    replica.registry.add_learner(node).await?;
    let seal = replica.seal_keys()?;
    let seal_key = (join.role == GatewayRole::Gateway)
        .then(|| SealKey::to_lines(seal.keys()).trim_end().to_owned());
    tracing::info!(gateway = %node, role = %join.role, "a gateway joined the cluster");
    Ok(GatewayJoined {
        cluster: replica.cluster(),
        node,
        chain,
        bundle: replica.own_bundle(&replica.catalog()),
        gateways,
        seal_key,
    })
}

fn sign(
    replica: &ClusterReplica,
    ca: &ClusterCa,
    csr: &[u8],
    SiblingIdentity { node, role }: SiblingIdentity,
) -> Result<Vec<Vec<u8>>, RequestError> {
    let id = SpiffeId::node(&replica.node.cluster().trust_domain, role, node);
    Ok(ca.sign_svid(csr, &id, SystemTime::now(), replica.gateway_lifetime())?)
}

/// Renews the caller's SVID if the registry knows it. Only forwarders need this: a signing gateway
/// signs its own and cannot be stopped here.
async fn renew(
    replica: &ClusterReplica,
    csr: &[u8],
    caller: SiblingIdentity,
    deadline: &RenewalDeadline,
) -> Result<Vec<Vec<u8>>, RequestError> {
    deadline.enforce()?;
    let SiblingIdentity { node, role } = caller;
    // Check with the leader. This replica may not know of a removal, which a new SVID would escape.
    let current = replica.registry.current().await?;
    if current.gateway(node).map(|gateway| gateway.role) == Some(role) {
        let ca = replica.ca()?;
        return sign(replica, &ca, csr, caller).inspect(|chain| deadline.extend(chain));
    }
    let message = format!(
        "the registry has no {role} {node}: if this persists, use a new --data-dir and a new token \
         of role {role}"
    );
    Err(RequestError::new(ReasonCode::GatewayUnknown, message))
}

/// Handles one request.
async fn reply(
    state: GatewayState,
    caller: SiblingIdentity,
    deadline: RenewalDeadline,
    send: SendStream,
    receive: RecvStream,
) {
    let SiblingIdentity { node, role } = caller;
    let mut writer = FrameWriter::new(send);
    let mut reader = FrameReader::new(receive);
    let message = match tokio::time::timeout(REQUEST_TIMEOUT, reader.next::<PeerMessage>()).await {
        Ok(Ok(Some(message))) => message,
        Ok(Ok(None)) => return,
        Ok(Err(error)) => {
            tracing::debug!(%error, "cannot read a call");
            return;
        }
        Err(_elapsed) => {
            tracing::debug!("a call did not arrive in time");
            return;
        }
    };
    let reply: PeerMessage = match message {
        PeerMessage::Call(_)
            if MembershipStatus::of(&state.replica, node) == MembershipStatus::Removed =>
        {
            removed_refusal(node).into()
        }
        PeerMessage::Call(call)
            if !may_call(role, MembershipStatus::of(&state.replica, node), call.method) =>
        {
            let message = format!("{role} {node} may not change the registry: it is a forwarder");
            refusal(0, ReasonCode::WrongRole, message).into()
        }
        PeerMessage::Call(call) => {
            match state.replica.registry.handle_call(node, call.method, call.body).await {
                Ok(body) => Reply { body }.into(),
                Err(RaftCallError::Refused { reason, message }) => {
                    refusal(0, reason, message).into()
                }
                Err(error) => refusal(0, error.reason(), error.to_string()).into(),
            }
        }
        PeerMessage::Renew(RenewGateway { csr }) => {
            match renew(&state.replica, &csr, caller, &deadline).await {
                Ok(chain) => GatewayRenewed { chain }.into(),
                Err(error) => error.into_refusal(0).into(),
            }
        }
        // Forwarders take no part in access policies and serve no operators.
        PeerMessage::AskDryRuns(_) if role == GatewayRole::Gateway => {
            state.telemetry.dry_runs().counts(Instant::now()).into()
        }
        PeerMessage::AskHistory(_) if role == GatewayRole::Gateway => state.history.copy().into(),
        PeerMessage::Reports(reports) if role == GatewayRole::Gateway => {
            state.telemetry.handle_relayed_reports(reports);
            FactsUpdated {}.into()
        }
        PeerMessage::Details(details) if role == GatewayRole::Gateway => {
            state.telemetry.handle_relayed_details(details);
            FactsUpdated {}.into()
        }
        PeerMessage::Outside(reports) if role == GatewayRole::Gateway => {
            state.telemetry.handle_relayed_outside(&reports);
            FactsUpdated {}.into()
        }
        PeerMessage::Assessment(shared) if role == GatewayRole::Gateway => {
            state.assessments.receive(node, &shared);
            FactsUpdated {}.into()
        }
        PeerMessage::Taps(taps) if role == GatewayRole::Gateway => {
            state.changes.notify(StateChange::Taps(taps.into()));
            FactsUpdated {}.into()
        }
        PeerMessage::LogFilter(request) if role == GatewayRole::Gateway => {
            match state.changes.change_log_filter(request) {
                Ok(()) => FactsUpdated {}.into(),
                Err(error) => error.into_refusal(0).into(),
            }
        }
        PeerMessage::AskCauses(_) if role == GatewayRole::Gateway => {
            let causes = causeway_gateway_admin::local_causes(&state);
            LocalCauses { json: serde_json::to_string(&causes).unwrap_or_default() }.into()
        }
        PeerMessage::AskSealKey(_) | PeerMessage::SealKey(_) if role == GatewayRole::Gateway => {
            let served = seal_rotation::serve(&state.replica, node, message).await;
            served.unwrap_or_else(|error| error.into_refusal(0).into())
        }
        PeerMessage::UpdateFacts(update) => {
            match record_facts(&state.replica, caller, update.facts).await {
                Ok(()) => FactsUpdated {}.into(),
                Err(error) => error.into_refusal(0).into(),
            }
        }
        PeerMessage::TellName(request) => {
            match record_name(&state.replica, &state.siblings, caller, request.name) {
                Ok(()) => FactsUpdated {}.into(),
                Err(error) => error.into_refusal(0).into(),
            }
        }
        _ => refusal(0, ReasonCode::ProtocolViolation, "not a request").into(),
    };
    if writer.send(&reply).await.is_ok() {
        let _ = writer.finish();
    }
}

/// The refusal for a removed gateway, which makes it exit.
fn removed_refusal(node: NodeId) -> Refusal {
    let message = causeway_catalog::CommandRefusal::GatewayRemoved { node }.to_string();
    refusal(0, ReasonCode::GatewayRemoved, message)
}

/// Records the caller's addresses and locality. Its role cannot change.
async fn record_facts(
    replica: &ClusterReplica,
    SiblingIdentity { node, role }: SiblingIdentity,
    facts: GatewayFacts,
) -> Result<(), RequestError> {
    if facts.node != node || facts.role != role || replica.role_of(node) != Some(role) {
        let message = format!("{role} {node} may only change its own addresses and locality");
        return Err(RequestError::new(ReasonCode::WrongRole, message));
    }
    replica.propose(&format!("gateway {node}"), UpdateGateway { facts }).await?;
    Ok(())
}

/// Records the caller's display name.
fn record_name(
    replica: &ClusterReplica,
    siblings: &SiblingGateways,
    SiblingIdentity { node, role }: SiblingIdentity,
    name: GatewayName,
) -> Result<(), RequestError> {
    if replica.role_of(node) != Some(role) {
        return Err(RequestError::new(
            ReasonCode::WrongRole,
            format!("the registry has no {role} {node}"),
        ));
    }
    siblings.set_gateway_name(node, name);
    Ok(())
}

/// A node's membership according to this replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MembershipStatus {
    Known(GatewayRole),
    /// Not in this replica, which may lag. The node's own request may be what updates it.
    Unknown,
    Removed,
}

impl MembershipStatus {
    fn of(replica: &ClusterReplica, node: NodeId) -> Self {
        match replica.role_of(node) {
            Some(role) => Self::Known(role),
            None if replica.catalog().removed_at(node).is_some() => Self::Removed,
            None => Self::Unknown,
        }
    }
}

/// Whether a node with `role` in its certificate may call `method`. Forwarders are only trusted
/// with packets and may only read the commit index, because Raft obeys any message with a newer
/// term. The same applies to removed nodes and those registered with another role.
fn may_call(role: GatewayRole, membership: MembershipStatus, method: RegistryMethod) -> bool {
    let gateway = match membership {
        MembershipStatus::Known(known) => known == GatewayRole::Gateway,
        MembershipStatus::Unknown => true,
        MembershipStatus::Removed => false,
    };
    method == RegistryMethod::ReadIndex || role == GatewayRole::Gateway && gateway
}

/// Whether a node with `role` in its certificate, registered as `known`, may send `message`.
/// Sidecars never attach to a forwarder, so it may send heartbeats and request rows but not publish
/// any.
fn may_send_presence(
    role: GatewayRole,
    known: Option<GatewayRole>,
    message: &PresenceMessage,
) -> bool {
    match message {
        PresenceMessage::Deltas { .. } | PresenceMessage::Snapshot { .. } => {
            role == GatewayRole::Gateway && known != Some(GatewayRole::Forwarder)
        }
        PresenceMessage::Hello { .. }
        | PresenceMessage::Digest { .. }
        | PresenceMessage::SnapshotRequest { .. }
        | PresenceMessage::Heartbeat { .. } => true,
    }
}

/// Handles a presence message from a sibling.
fn handle_presence(
    peers: &ClusterPeers,
    state: &GatewayState,
    SiblingIdentity { node, role }: SiblingIdentity,
    presence: &[u8],
) -> Result<(), RequestError> {
    let message = super::presence_body::decode(presence)
        .map_err(|error| RequestError::new(error.reason(), error.to_string()))?;
    let known = state.replica.catalog().gateway(node).map(|gateway| gateway.role);
    if !may_send_presence(role, known, &message) {
        return Err(RequestError::new(
            ReasonCode::WrongRole,
            format!("{role} {node} has no workloads: no sidecar attaches to it"),
        ));
    }
    if let PresenceMessage::Hello { incarnation, .. } = &message {
        peers.record_incarnation(node, *incarnation);
    }
    let (handled, bad) = state.workloads.update_presence(|presence| {
        (presence.handle_message(Instant::now(), node, message), presence.take_bad_row(node))
    });
    if let Some(error) = bad {
        tracing::warn!(
            gateway = %node, reason = error.reason().as_str(),
            "ignoring invalid rows from a gateway, the first error is: {error}; check whether it \
             runs another release"
        );
    }
    handled.map_err(|error| RequestError::new(error.reason(), error.to_string()))
}

async fn read_presence(
    peers: ClusterPeers,
    state: GatewayState,
    caller: SiblingIdentity,
    receive: RecvStream,
) {
    let SiblingIdentity { node, role } = caller;
    let mut reader = FrameReader::new(receive);
    let mut meter = state.metrics.meter("raft");
    let known = state.replica.gateways().iter().any(|gateway| gateway.node == node);
    if known {
        state.workloads.update_presence(|presence| presence.handle_peer_up(Instant::now(), node));
    }
    while let Ok(Some(message)) = reader.next::<PeerMessage>().await.inspect_err(|error| {
        tracing::debug!(%error, "the presence stream ended");
    }) {
        meter.skipped(reader.skipped());
        let presence = match message {
            PeerMessage::Presence(presence) => presence,
            PeerMessage::Hello(hello) if hello.node == node => {
                state.replica.registry.announce(node, hello.commands).await;
                continue;
            }
            PeerMessage::Status(mut status) => {
                // Forwarders serve no admin API.
                if role != GatewayRole::Gateway {
                    status.admin = None;
                }
                state.siblings.handle_status(Instant::now(), node, status);
                continue;
            }
            PeerMessage::Reaches(reaches) => {
                links::handle_sibling_reach(&state.transit, node, SiblingReachKind::Any, reaches);
                continue;
            }
            PeerMessage::ReachesDirectly(reaches) => {
                links::handle_sibling_reach(
                    &state.transit,
                    node,
                    SiblingReachKind::Direct,
                    reaches.0,
                );
                continue;
            }
            PeerMessage::PairReports(reports) => {
                links::handle_sibling_reports(&state.replica, &state.links, node, role, &reports);
                continue;
            }
            _ => continue,
        };
        if let Err(RequestError { reason, message: cause }) =
            handle_presence(&peers, &state, caller, &presence.body)
        {
            tracing::debug!(
                gateway = %node, reason = reason.as_str(), cause,
                "presence message rejected"
            );
        }
    }
    meter.skipped(reader.skipped());
}

#[cfg(test)]
mod tests;
