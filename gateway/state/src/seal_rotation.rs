//! Replaces the seal key.
//!
//! The new key travels only over the gateways' connections, so the old one opens no later copy of
//! the registry. A majority stores it first. The others ask for it when their replica needs it.

use crate::node::{NodeError, SealKeyStore};
use crate::{ClusterPeers, ClusterReplica, RequestError};
use causeway_catalog::{Catalog, CommandRefusal, RotateSealKey, SealRotation};
use causeway_identity::{IdentityError, SealKey};
use causeway_model::{GatewayRole, NodeId, ReasonCode};
use causeway_runtime::DiskError;
use causeway_wire::peer::{AskSealKey, FactsUpdated, PeerMessage, SealKeyCopy};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Replaces the key. Returns the signing gateways that do not have the new one yet.
pub async fn rotate(
    replica: &ClusterReplica,
    peers: &ClusterPeers,
    by: &str,
) -> Result<Vec<NodeId>, RequestError> {
    let catalog = replica.registry.current().await?;
    let (cluster, ring) = replica.open_seal(&catalog)?;
    if let Some(staged) = &cluster.ca.staged {
        return Err(CommandRefusal::RotationUnderWay { since: staged.at }.into());
    }
    let ring = ring.rotated()?;
    let ca_key = ring.unseal_ca_key(&cluster.ca).ok_or(IdentityError::Unseal)?;
    let command = RotateSealKey {
        was: cluster.ca.sealed_key.clone(),
        sealed_key: ring.seal_ca_key(&ca_key)?,
        earlier_keys: ring.seal_earlier_keys()?,
    };
    let missing = distribute(replica, peers, ring.current()).await?;
    let revision = replica.propose(by, command).await?.revision;
    // The operator copies the key file next.
    let _ = replica.registry.wait_applied(revision, REQUEST_TIMEOUT).await;
    if let Err(error) = write(replica, move |store| store.update_key_file(ring.keys())).await {
        tracing::debug!(%error, "the seal key file is not updated yet");
    }
    Ok(missing)
}

/// Stores `key` on a majority of the signing gateways, and returns the others.
async fn distribute(
    replica: &ClusterReplica,
    peers: &ClusterPeers,
    key: &SealKey,
) -> Result<Vec<NodeId>, RequestError> {
    let copy = SealKeyCopy { key: key.to_hex().to_string() };
    let others = other_signers(replica);
    store(replica, &copy).await?;
    let requests =
        others.iter().map(|node| peers.request(*node, copy.clone().into(), REQUEST_TIMEOUT));
    let replies = join_all(requests).await;
    let mut missing = Vec::new();
    for (node, reply) in others.iter().zip(replies) {
        if let Err(error) = reply {
            tracing::debug!(%node, %error, "a gateway has not stored the seal key");
            missing.push(*node);
        }
    }
    if missing.len() * 2 <= others.len() {
        return Ok(missing);
    }
    let names: Vec<String> = missing.iter().map(ToString::to_string).collect();
    let message = format!(
        "the seal key is unchanged, because a majority of the gateways must store the new one, and \
         these did not: {}; check with `causeway gateways` that they run this release",
        names.join(", ")
    );
    Err(RequestError::new(ReasonCode::NoQuorum, message))
}

/// Answers the gateway `node`, which sends a key to store, or else asks for the current one.
pub async fn serve(
    replica: &ClusterReplica,
    node: NodeId,
    request: PeerMessage,
) -> Result<PeerMessage, RequestError> {
    // A replica that has a rotation also has all removals before it.
    let catalog = replica.catalog();
    let (_, ring) = replica.open_seal(&catalog)?;
    if catalog.gateway(node).is_none_or(|gateway| gateway.role != GatewayRole::Gateway) {
        return Err(RequestError::new(
            ReasonCode::WrongRole,
            format!("{node} is not a signing gateway"),
        ));
    }
    match request {
        PeerMessage::SealKey(copy) => store(replica, &copy).await.map(|()| FactsUpdated {}.into()),
        _ => Ok(SealKeyCopy { key: ring.current().to_hex().to_string() }.into()),
    }
}

/// After each rotation, fetches the key if it is missing, and adds it to the key file.
pub async fn run(replica: Arc<ClusterReplica>, peers: ClusterPeers) {
    fn rotation(catalog: &Catalog) -> Option<&SealRotation> {
        catalog.cluster()?.ca.seal_rotation.as_ref()
    }
    let mut registry = replica.registry.watch();
    let mut done = None;
    while registry.wait_for(|catalog| rotation(catalog) != done.as_ref()).await.is_ok() {
        let catalog = replica.catalog();
        let opened = replica.open_seal(&catalog).inspect_err(|error| {
            tracing::debug!(%error, "asking the other gateways for the seal key");
        });
        let Ok((_, ring)) = opened else {
            join_all(other_signers(&replica).into_iter().map(|node| fetch(&replica, &peers, node)))
                .await;
            tokio::time::sleep(RETRY_INTERVAL).await;
            continue;
        };
        done = rotation(&catalog).cloned();
        let update = move |store: &SealKeyStore| {
            store.add(ring.current().clone()).and(store.update_key_file(ring.keys()))
        };
        if let Err(error) = write(&replica, update).await {
            tracing::warn!(%error, "cannot update the seal key file: see `causeway check`");
        }
    }
}

async fn fetch(replica: &ClusterReplica, peers: &ClusterPeers, node: NodeId) {
    let reply =
        peers.request(node, AskSealKey {}.into(), REQUEST_TIMEOUT).await.inspect_err(|error| {
            tracing::debug!(%node, %error, "cannot fetch the seal key");
        });
    if let Ok(PeerMessage::SealKey(copy)) = reply
        && let Err(error) = store(replica, &copy).await
    {
        tracing::debug!(%error, "cannot store the seal key");
    }
}

async fn store(replica: &ClusterReplica, copy: &SealKeyCopy) -> Result<(), RequestError> {
    let key = SealKey::from_hex(&copy.key)?;
    write(replica, move |store| store.add(key)).await
}

async fn write(
    replica: &ClusterReplica,
    write: impl FnOnce(&SealKeyStore) -> Result<(), DiskError> + Send + 'static,
) -> Result<(), RequestError> {
    let node = replica.node.clone();
    match tokio::task::spawn_blocking(move || write(node.seal_store())).await {
        Ok(written) => Ok(written.map_err(NodeError::from)?),
        Err(error) => Err(RequestError::new(ReasonCode::Internal, error.to_string())),
    }
}

fn other_signers(replica: &ClusterReplica) -> Vec<NodeId> {
    let signers =
        replica.gateways().into_iter().filter(|gateway| gateway.role == GatewayRole::Gateway);
    signers.map(|gateway| gateway.node).filter(|node| *node != replica.node.id()).collect()
}
