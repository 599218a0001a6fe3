//! Creates a link: issuing and accepting invitations.

mod precheck;

pub(crate) use precheck::check_inviter;

use crate::timeouts::CONNECT_TIMEOUT;
use crate::{LinkError, SERVER_NAME, introduction};
use causeway_catalog::{CreateInvite, EstablishLink, InviteId, InviteRecord, LinkKey, MergeRule};
use causeway_gateway_state::{ClusterReplica, GatewayState};
use causeway_identity::{ServerRule, client_config, fingerprint};
use causeway_model::{ClusterName, GatewayRole, HostPort, NodeId};
use causeway_runtime::clock::unix_now;
use causeway_transport::gateway::{transit_addr, transit_cluster};
use causeway_transport::tunnel::{proxy_failure, resolve_gateway};
use causeway_transport::{
    BootstrapEndpoint, Connection, FrameError, FrameReader, FrameWriter, HandshakeAttemptError,
    close, exporter, race_connect,
};
use causeway_wire::join_token::{
    EXPORTER_LABEL, LinkToken, PairSide, TokenCore, pair_proof, verify_pair_proof,
};
use causeway_wire::link::{Introduction, LinkMessage, Pair, Paired};
use causeway_wire::{CloseCode, alpn};
use futures_util::future::join_all;
use precheck::precheck;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of addresses in a token, which must stay short enough to copy.
const MAX_TOKEN_ADDRESSES: usize = 16;
/// Maximum number of resolved addresses tried per name.
const MAX_RESOLVED: usize = 4;
/// How long to wait for an invite to reach this replica. It may have just been created on another
/// gateway.
const INVITE_WAIT: Duration = Duration::from_millis(500);
/// How long the peer may take to create the link.
const PAIRING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the local replica to apply the link.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates a token with which one cluster can link to this one within `ttl`. `for_cluster`
/// restricts which.
pub async fn invite(
    replica: &ClusterReplica,
    by: &str,
    for_cluster: Option<ClusterName>,
    ttl: Duration,
) -> Result<LinkToken, LinkError> {
    let (core, command) = new_invitation(replica, for_cluster.clone(), ttl)?;
    replica.propose(by, command).await?;
    Ok(LinkToken { core, for_cluster })
}

/// A new secret, and the command that records it.
pub(crate) fn new_invitation(
    replica: &ClusterReplica,
    for_cluster: Option<ClusterName>,
    ttl: Duration,
) -> Result<(TokenCore, CreateInvite), LinkError> {
    let catalog = replica.catalog();
    let cluster = catalog.cluster().ok_or(LinkError::NotReady)?;
    let root = cluster.ca.active_root_der().ok_or(LinkError::NotReady)?;
    let gateways = token_addresses(replica);
    if gateways.is_empty() {
        return Err(LinkError::NoAddress);
    }
    let seal = introduction::seal_keys(replica)?;
    let core = TokenCore {
        id: seal.new_token_id(),
        secret: rand::random(),
        cluster: cluster.facts.name.clone(),
        cluster_id: cluster.facts.id,
        trust_domain: cluster.facts.trust_domain.clone(),
        root_fingerprint: fingerprint(root),
        gateways,
        expires_at: unix_now().saturating_add(ttl.as_secs()),
    };
    let command = CreateInvite {
        id: core.id.into(),
        verifier: seal.mask_verifier(&core.id, core.verifier()).into(),
        for_cluster,
        expires_at: core.expires_at,
    };
    Ok((core, command))
}

/// Waits briefly for the invite to appear in this replica.
pub(crate) async fn wait_for_invite(
    replica: &ClusterReplica,
    id: InviteId,
) -> Option<InviteRecord> {
    let mut watch = replica.registry.watch();
    let known = timeout(INVITE_WAIT, watch.wait_for(|catalog| catalog.invite(id).is_some())).await;
    if known.is_err() {
        tracing::debug!(%id, "this replica has no such invitation");
    }
    known.ok()?.ok()?.invite(id).cloned()
}

/// This cluster's link addresses, this gateway's first.
fn token_addresses(replica: &ClusterReplica) -> Vec<HostPort> {
    let mut gateways = replica.gateways();
    gateways.retain(introduction::is_reachable);
    gateways.sort_by_key(|gateway| (gateway.node != replica.node.id(), gateway.node));
    let own = Some(replica.node.facts()).filter(introduction::is_reachable);
    let mut seen = BTreeSet::new();
    let all = own.into_iter().chain(gateways).flat_map(|gateway| gateway.link_addrs);
    all.filter(|addr| seen.insert(addr.clone())).take(MAX_TOKEN_ADDRESSES).collect()
}

/// Accepts another cluster's invitation and returns its name. `merge` selects which of its services
/// merge with local ones.
pub async fn accept(
    state: &GatewayState,
    by: &str,
    token: &LinkToken,
    merge: MergeRule,
) -> Result<ClusterName, LinkError> {
    if state.replica.node.role() == GatewayRole::Forwarder {
        return Err(LinkError::Forwarder);
    }
    let core = &token.core;
    precheck(token, state.replica.node.cluster(), &state.replica.catalog(), unix_now())?;
    let own = introduction::own(&state.replica)?;
    let connection = connect_to_inviter(state, core).await?;
    let paired = pair(&connection, core, own).await;
    close(&connection, CloseCode::Done, "");
    let paired = paired?;
    let command = EstablishLink {
        invite: None,
        peer: paired.introduction.cluster,
        roots: paired.introduction.bundle.roots,
        gateways: paired.introduction.gateways,
        key: LinkKey(paired.key),
        merge_namespaces: merge,
    };
    let proposed = state.replica.propose(by, command).await.map_err(|cause| {
        LinkError::PartiallyEstablished {
            cluster: core.cluster.clone(),
            own: state.replica.node.cluster().name.clone(),
            cause,
        }
    })?;
    if let Err(lagging) =
        state.replica.registry.wait_applied(proposed.revision, APPLY_TIMEOUT).await
    {
        tracing::debug!(?lagging, "link created, but this replica has not applied it yet");
    }
    Ok(core.cluster.clone())
}

/// Connects to any of the token's gateways, falling back to transit, and verifies it against the
/// token's root.
pub(crate) async fn connect_to_inviter(
    state: &GatewayState,
    core: &TokenCore,
) -> Result<Connection, LinkError> {
    let rule = ServerRule::Pinned {
        roots: vec![core.root_fingerprint],
        trust_domain: core.trust_domain.clone(),
    };
    let tls = client_config(rule, state.replica.node.bundles(), None, alpn::LINK)?;
    // While a link is broken, either side may send the other's packets through a tunnel that the
    // other does not recognize. That does not affect a socket of its own.
    // The link may be with an earlier cluster of that name, at the same addresses.
    let is_reconnect =
        state.replica.catalog().link(&core.cluster).is_some_and(|link| link.federated);
    let connect = |addr: SocketAddr| {
        let cluster = core.cluster_id;
        let tls = tls.clone();
        if !is_reconnect || transit_cluster(addr).is_some() {
            return state.endpoint.connect(addr, cluster, NodeId::ANY, tls, SERVER_NAME);
        }
        let any = if addr.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let endpoint = BootstrapEndpoint::bind(any, state.endpoint.settings())?;
        endpoint.connect(addr, cluster, NodeId::ANY, tls, SERVER_NAME)
    };
    let dial = |addrs| race_connect(addrs, CONNECT_TIMEOUT, connect);
    let (addrs, mut tried) = resolve_inviter(core).await;
    let attempts = match dial(addrs).await {
        Ok(connection) => return Ok(connection),
        Err(error) => error.attempts,
    };
    tried.extend(attempts.iter().map(|(addr, cause)| format!("{addr}: {cause}")));
    if state.transit.path_to(core.cluster_id).is_some() {
        tracing::debug!(?tried, "dialing the inviter through other clusters");
        let attempts = match dial(vec![transit_addr(core.cluster_id)]).await {
            Ok(connection) => return Ok(connection),
            Err(error) => error.attempts,
        };
        tried.extend(attempts.iter().map(|(_, cause)| format!("through other clusters: {cause}")));
    } else if state.replica.catalog().links().any(|link| link.transit && !link.federated) {
        tried.push(
            "through other clusters: no known path, transit must be on at both ends of each link"
                .to_owned(),
        );
    }
    let cluster = core.cluster.clone();
    let tried = tried.join("; ");
    for (addr, cause) in attempts {
        if matches!(cause, HandshakeAttemptError::Timeout(_))
            && let Some(failure) = proxy_failure(addr).await
        {
            return Err(LinkError::Proxy { cluster, tried, failure: Box::new(failure) });
        }
    }
    Err(LinkError::Unreachable { cluster, tried })
}

/// The addresses of the token's gateways, and the errors of names that have none.
async fn resolve_inviter(core: &TokenCore) -> (Vec<SocketAddr>, Vec<String>) {
    let gateways = core.gateways.iter().take(MAX_TOKEN_ADDRESSES);
    let lookups = gateways.map(|gateway| timeout(CONNECT_TIMEOUT, resolve_gateway(gateway)));
    let mut all = Vec::new();
    let mut errors = Vec::new();
    for (resolved, gateway) in join_all(lookups).await.into_iter().zip(&core.gateways) {
        match resolved {
            Ok(Ok(addrs)) if !addrs.is_empty() => all.extend(addrs.into_iter().take(MAX_RESOLVED)),
            Ok(Ok(_)) => errors.push(format!("{gateway}: the name does not resolve")),
            Err(_elapsed) => errors.push(format!("{gateway}: the name does not resolve in time")),
            Ok(Err(error)) => errors.push(error.to_string()),
        }
    }
    (all, errors)
}

/// Proves knowledge of the token's secret and exchanges introductions.
async fn pair(
    connection: &Connection,
    core: &TokenCore,
    own: Introduction,
) -> Result<Paired, LinkError> {
    let failed =
        |cause: String| LinkError::Unreachable { cluster: core.cluster.clone(), tried: cause };
    let key =
        exporter(connection, EXPORTER_LABEL, &[]).map_err(|error| failed(error.to_string()))?;
    let proof = pair_proof(PairSide::Accepting, &core.verifier(), &key, &own);
    let proof = proof.map_err(|error| failed(error.to_string()))?;
    let request = LinkMessage::from(Pair { token: core.id, proof, introduction: own });
    let answer = match timeout(PAIRING_TIMEOUT, exchange(connection, &request)).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => return Err(unconfirmed(core, error.to_string())),
        Err(_) => {
            return Err(unconfirmed(
                core,
                format!("no reply within {} s", PAIRING_TIMEOUT.as_secs()),
            ));
        }
    };
    match answer {
        Some(LinkMessage::Paired(paired)) => {
            verify_inviter(core, &key, &paired)?;
            Ok(paired)
        }
        Some(LinkMessage::Refused(refusal)) => {
            Err(LinkError::refused_by(&core.cluster, &refusal.reason, &refusal.message))
        }
        Some(_) => Err(unconfirmed(core, "it replied with an unexpected message".into())),
        None => Err(unconfirmed(core, "it closed the stream without a reply".into())),
    }
}

fn unconfirmed(core: &TokenCore, cause: String) -> LinkError {
    LinkError::Unconfirmed { cluster: core.cluster.clone(), cause }
}

async fn exchange(
    connection: &Connection,
    request: &LinkMessage,
) -> Result<Option<LinkMessage>, FrameError> {
    let (send, recv) = connection.open_bi().await.map_err(FrameError::Connection)?;
    let mut writer = FrameWriter::new(send);
    writer.send(request).await?;
    writer.finish()?;
    FrameReader::new(recv).next().await
}

/// Verifies the peer's proof and that it is the cluster named in the token.
fn verify_inviter(core: &TokenCore, key: &[u8; 32], paired: &Paired) -> Result<(), LinkError> {
    let introduction = &paired.introduction;
    let wrong = |what: &str| LinkError::Introduction {
        cluster: core.cluster.clone(),
        what: what.to_owned(),
    };
    if !verify_pair_proof(PairSide::Inviting, &core.verifier(), key, introduction, &paired.proof) {
        return Err(wrong(
            "it did not prove the token's secret: the connection may be intercepted",
        ));
    }
    let facts =
        (&introduction.cluster.name, introduction.cluster.id, &introduction.cluster.trust_domain);
    if facts != (&core.cluster, core.cluster_id, &core.trust_domain) {
        return Err(wrong(
            "it is not the cluster that created the token: it has been rebuilt since; create a new \
             token",
        ));
    }
    introduction::check(introduction)?;
    if !introduction.bundle.roots.iter().any(|root| fingerprint(root) == core.root_fingerprint) {
        return Err(wrong("its trust bundle lacks the root certificate that the token names"));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
