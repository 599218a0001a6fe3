//! First start of an additional gateway, which joins with a token.
//!
//! The key is saved before the first request. After a lost reply or a crash, the retry uses the
//! same key and so counts as the same node and the same use of the token.

mod retry;

use super::data_dir::encode_roots;
use super::{GatewayDataDir, NodeError, NodeFile};
use crate::config::GatewayConfig;
use causeway_identity::{
    BundleStore, KeyPair, SealKey, ServerRule, Svid, TrustBundle, client_config,
};
use causeway_model::{GatewayFacts, GatewayRole, NodeId, SpiffeId};
use causeway_transport::{
    BootstrapEndpoint, Connection, FrameReader, FrameWriter, close_reason_text, exporter,
};
use causeway_wire::join_token::{EXPORTER_LABEL, JoinScope, JoinToken, join_proof};
use causeway_wire::peer::{GatewayJoined, JoinGateway, PeerMessage};
use causeway_wire::{CloseCode, alpn};
use retry::{JoinAttemptError, retry_gateways};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::timeout;

/// Timeout for the handshake with one of the token's gateways.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for its reply. Joining writes to the registry, which may have to elect a leader first.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct JoinedNode {
    pub(super) file: NodeFile,
    pub(super) svid: Svid,
    pub(super) seal: Vec<SealKey>,
}

/// Joins the token's cluster through any gateway that responds.
pub(super) async fn join(
    config: &GatewayConfig,
    token: &JoinToken,
    facts: impl Fn(NodeId) -> GatewayFacts,
    files: &GatewayDataDir,
) -> Result<JoinedNode, NodeError> {
    let failed = |cause: String| NodeError::Join { cluster: token.core.cluster.to_string(), cause };
    check_token(config, token).map_err(failed)?;
    let key = files.join_key()?;
    let attempt = async |addr| {
        let connection = match timeout(CONNECT_TIMEOUT, connect(config, token, addr)).await {
            Ok(connected) => connected.map_err(JoinAttemptError::Unreachable)?,
            Err(_) => {
                return Err(JoinAttemptError::Unreachable(format!(
                    "no handshake within {CONNECT_TIMEOUT:?}"
                )));
            }
        };
        match timeout(REPLY_TIMEOUT, request_join(config, token, &connection, &key, &facts)).await {
            Ok(reply) => reply,
            Err(_) => {
                Err(JoinAttemptError::Transient(format!("no reply within {REPLY_TIMEOUT:?}")))
            }
        }
    };
    let joined = retry_gateways(&token.core.gateways, attempt).await.map_err(failed)?;
    persist(config, joined, key, files)
}

fn check_token(config: &GatewayConfig, token: &JoinToken) -> Result<(), String> {
    let core = &token.core;
    if core.cluster != config.cluster {
        return Err(format!(
            "token {} is for cluster {}, but --cluster is {}",
            core.id_text(),
            core.cluster,
            config.cluster
        ));
    }
    let now = causeway_runtime::clock::unix_now();
    if core.expires_at <= now {
        return Err(format!(
            "token {} expired {} s ago according to this machine's clock: create a new one with \
             `causeway token create`, or correct the clock",
            core.id_text(),
            now - core.expires_at
        ));
    }
    match token.join {
        JoinScope::Gateway(role) if role == config.role => Ok(()),
        JoinScope::Gateway(role) => Err(format!(
            "token {} is for role {role}, but --role is {}",
            core.id_text(),
            config.role
        )),
        JoinScope::Workload(_) => Err(format!(
            "token {} is for a workload: create one with `causeway token create --role {}`",
            core.id_text(),
            config.role
        )),
    }
}

async fn connect(
    config: &GatewayConfig,
    token: &JoinToken,
    addr: SocketAddr,
) -> Result<Connection, String> {
    let any: IpAddr = if addr.is_ipv4() { [0, 0, 0, 0].into() } else { [0u16; 8].into() };
    let listen: Vec<_> = config.listen.iter().map(SocketAddr::ip).collect();
    let local = causeway_transport::select_source(&listen, addr).unwrap_or(any);
    let endpoint = BootstrapEndpoint::bind(local, &config.transport)
        .map_err(|error| format!("opening a socket: {error}"))?;
    let rule = ServerRule::Pinned {
        roots: vec![token.core.root_fingerprint],
        trust_domain: token.core.trust_domain.clone(),
    };
    let tls = client_config(rule, &BundleStore::new(), None, alpn::RAFT)
        .map_err(|error| format!("TLS: {error}"))?;
    let connecting = endpoint
        .connect(addr, token.core.cluster_id, NodeId::ANY, tls, "gateway.mesh")
        .map_err(|error| format!("connecting: {error}"))?;
    connecting.await.map_err(|error| close_reason_text(&error))
}

async fn request_join(
    config: &GatewayConfig,
    token: &JoinToken,
    connection: &Connection,
    key: &KeyPair,
    facts: &impl Fn(NodeId) -> GatewayFacts,
) -> Result<GatewayJoined, JoinAttemptError> {
    // From here on, a request may take effect even if its reply is lost.
    let lost = |what: &str, error: &dyn std::fmt::Display| {
        JoinAttemptError::Transient(format!("{what}: {error}"))
    };
    let binding = exporter(connection, EXPORTER_LABEL, b"")
        .map_err(|error| lost("binding to the TLS session", &error))?;
    let csr = key.csr().map_err(|error| lost("creating a certificate request", &error))?;
    let own = facts(NodeId::ANY);
    let request = JoinGateway {
        token: token.core.id,
        proof: join_proof(&token.core.verifier(), &binding, &csr),
        csr,
        role: config.role,
        locality: own.locality,
        cluster_addrs: own.cluster_addrs,
        link_addrs: own.link_addrs,
    };
    let (send, receive) = connection
        .open_bi()
        .await
        .map_err(|error| JoinAttemptError::Transient(close_reason_text(&error)))?;
    let mut writer = FrameWriter::new(send);
    let mut reader = FrameReader::new(receive);
    writer
        .send(&PeerMessage::from(request))
        .await
        .map_err(|error| lost("sending the request", &error))?;
    let reply =
        reader.next::<PeerMessage>().await.map_err(|error| lost("reading the reply", &error))?;
    causeway_transport::close(connection, CloseCode::Done, "joined");
    match reply {
        Some(PeerMessage::Joined(joined)) => {
            check_reply(token, joined).map_err(JoinAttemptError::Refused)
        }
        Some(PeerMessage::Refused(refusal)) => Err(JoinAttemptError::from_refusal(&refusal)),
        _ => Err(JoinAttemptError::Unreachable("it did not send a valid join reply".into())),
    }
}

fn check_reply(token: &JoinToken, joined: GatewayJoined) -> Result<GatewayJoined, String> {
    let same = joined.cluster.trust_domain == token.core.trust_domain
        && joined.cluster.id == token.core.cluster_id;
    let bundle = TrustBundle::new(joined.bundle.trust_domain.clone(), joined.bundle.roots.clone());
    let pinned = bundle.is_ok_and(|bundle| bundle.has_root(&token.core.root_fingerprint));
    if same && pinned && joined.node != NodeId::ANY {
        Ok(joined)
    } else {
        Err("the gateway that replied does not belong to the token's cluster".into())
    }
}

/// Other gateways would refuse an SVID with the wrong role.
fn check_identity(issued: &SpiffeId, expected: &SpiffeId) -> Result<(), String> {
    if issued == expected {
        return Ok(());
    }
    Err(format!(
        "the gateway that replied issued an SVID for {issued} instead of {expected}: it may run \
         another release; upgrade it, then create a new token with `causeway token create`"
    ))
}

fn persist(
    config: &GatewayConfig,
    joined: GatewayJoined,
    key: KeyPair,
    files: &GatewayDataDir,
) -> Result<JoinedNode, NodeError> {
    let cluster = joined.cluster.name.to_string();
    let svid = Svid::new(joined.chain, key).map_err(NodeError::identity("the issued SVID"))?;
    let roots = encode_roots(&joined.bundle.roots);
    let file = NodeFile {
        cluster: joined.cluster,
        node: joined.node,
        role: config.role,
        roots,
        seeds: joined.gateways,
    };
    check_identity(svid.id(), &file.spiffe_id())
        .map_err(|cause| NodeError::Join { cluster, cause })?;
    let seal = match (&joined.seal_key, config.role) {
        (_, GatewayRole::Forwarder) => Vec::new(),
        (Some(text), GatewayRole::Gateway) => {
            let keys =
                SealKey::from_lines(text).map_err(NodeError::identity("the cluster's seal key"))?;
            files.save_seal(&keys)?;
            keys
        }
        (None, GatewayRole::Gateway) => {
            files.load_seal(config.seal_key_file.as_deref(), config.role)?
        }
    };
    files.save_identity(&svid)?;
    files.save_node(&file)?;
    files.remove_join_key();
    Ok(JoinedNode { file, svid, seal })
}

#[cfg(test)]
mod tests;
