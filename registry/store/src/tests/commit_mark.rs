//! What a node serves if all nodes crash and it returns alone.

use super::mesh::{Cut, Mesh, admit, init, port, set_port};
use super::voting::{Voters, ids};
use crate::disk::path_in;
use crate::{RaftTiming, StoreConfig};
use causeway_model::{GatewayRole, NodeId};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// Three voters and a forwarder. With their timing, a busy machine makes none look absent.
async fn group() -> Voters {
    let mut group = Voters { mesh: Arc::default(), dirs: Vec::new(), nodes: Vec::new() };
    for node in 1..=4 {
        let dir = tempfile::tempdir().unwrap();
        let timing = RaftTiming::with_election_timeout(Duration::from_secs(5));
        let config = StoreConfig { timing, ..StoreConfig::new(dir.path(), NodeId(node)) };
        group.nodes.push(group.mesh.open_with(config).await.unwrap());
        group.dirs.push(dir);
    }
    group.node(1).initialise(init()).await.unwrap();
    for node in 2..=4 {
        let role = if node == 4 { GatewayRole::Forwarder } else { GatewayRole::Gateway };
        group.node(1).propose(admit(node, role)).await.unwrap();
        group.node(1).add_learner(NodeId(node)).await.unwrap();
    }
    group.caught_up().await;
    group.node(1).set_voters(ids(&[1, 2, 3])).await.unwrap();
    group
}

/// The file as a crash would leave it. A shutdown would flush it.
fn crash_image(dir: &TempDir) -> TempDir {
    let image = tempfile::tempdir().unwrap();
    std::fs::copy(path_in(dir.path()), path_in(image.path())).unwrap();
    image
}

async fn port_when_alone(image: &TempDir, node: u64) -> Option<u16> {
    let mesh = Arc::new(Mesh::default());
    let found = port(&mesh.open(image.path(), node).await);
    mesh.stop(node).await;
    found
}

#[tokio::test(start_paused = true)]
async fn every_member_returns_with_a_change_that_was_just_acknowledged() {
    let group = group().await;
    for value in 2..8 {
        let proposer = 1 + u64::from(value % 3);
        group.node(proposer).propose(set_port(value)).await.unwrap();
        // On this single thread, no node gets another message before the copies are made.
        assert_eq!(group.nodes.iter().map(port).collect::<Vec<_>>(), [Some(value); 4]);
        let images: Vec<TempDir> = group.dirs.iter().map(crash_image).collect();
        for (node, image) in (1..).zip(&images) {
            assert_eq!(port_when_alone(image, node).await, Some(value), "node {node}");
        }
    }
    group.stop(&[1, 2, 3, 4]).await;
}

#[tokio::test(start_paused = true)]
async fn silent_members_do_not_fail_a_change() {
    let group = group().await;
    group.mesh.cut(3, Cut::Swallowed);
    group.mesh.cut(4, Cut::Swallowed);
    group.node(2).propose(set_port(2)).await.unwrap();
    assert_eq!(port_when_alone(&crash_image(&group.dirs[1]), 2).await, Some(2));
    group.stop(&[1, 2, 3, 4]).await;
}
