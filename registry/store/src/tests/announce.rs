//! Commands that only some members support.

use super::mesh::{Mesh, command, init, later_command, set_port, until};
use super::voting::Voters;
use crate::{ProposeError, StoreConfig};
use causeway_catalog::{CommandBody, NameGateway};
use causeway_model::NodeId;
use std::sync::Arc;

#[tokio::test(start_paused = true)]
async fn a_command_is_refused_until_every_member_supports_it() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mesh = Arc::new(Mesh::default());
    let known_to_all = later_command().body.number() - 1;
    let config = |node: usize| StoreConfig {
        known_to_all,
        ..StoreConfig::new(dirs[node - 1].path(), NodeId(node as u64))
    };
    let one = mesh.open_with(config(1)).await.unwrap();
    let two = mesh.open_with(config(2)).await.unwrap();
    one.initialise(init()).await.unwrap();
    one.propose(later_command()).await.unwrap();
    one.add_learner(NodeId(2)).await.unwrap();
    until("node 2 follows", || two.revision() == one.revision()).await;

    let before = one.status().last_log;
    let number = later_command().body.number();
    for asked in [&one, &two] {
        let error = asked.propose(later_command()).await.unwrap_err();
        let command = later_command().body.name().to_owned();
        assert_eq!(error, ProposeError::MemberTooOld { node: NodeId(2), command, number });
        assert_eq!(error.reason().as_str(), "member-too-old");
        assert!(error.to_string().contains("update that gateway first"), "{error}");
    }
    one.announce(NodeId(2), (1..number).collect()).await;
    assert_eq!(one.propose(later_command()).await.unwrap_err().reason().as_str(), "member-too-old");
    assert_eq!(one.status().last_log, before, "nothing entered the log");
    one.propose(set_port(3)).await.unwrap();

    one.announce(NodeId(2), CommandBody::KNOWN.to_vec()).await;
    two.propose(later_command()).await.unwrap();
    two.announce(NodeId(1), vec![1]).await;
    let error = two.propose(later_command()).await.unwrap_err();
    assert_eq!(error.reason().as_str(), "member-too-old", "it is not forwarded to an older leader");
    one.announce(NodeId(2), vec![1]).await;
    assert_eq!(
        one.propose(later_command()).await.unwrap_err().reason().as_str(),
        "member-too-old",
        "it was set back"
    );
    one.remove_member(NodeId(2)).await.unwrap();
    one.propose(later_command()).await.unwrap();
    for node in [1, 2] {
        mesh.stop(node).await;
    }
}

/// Stops all three voters and starts two. Proposes a kind of command that the log does not have.
async fn propose_without_node_3(its_commands: Option<Vec<u16>>) -> Result<(), ProposeError> {
    let mut group = Voters::new(3).await;
    group.caught_up().await;
    group.mesh.kill(3).await;
    for node in [1, 2] {
        if let Some(commands) = &its_commands {
            group.node(node).announce(NodeId(3), commands.clone()).await;
        }
        group.mesh.kill(node).await;
    }
    for (node, other) in [(1, 2), (2, 1)] {
        group.reopen(node).await;
        group.node(node).announce(NodeId(other), CommandBody::announced()).await;
    }
    group.leader(&[1, 2]).await;
    let name = command(NameGateway { node: NodeId(1), name: "one".parse().unwrap() });
    group.node(2).propose(name).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_majority_that_restarts_accepts_every_command() {
    propose_without_node_3(Some(CommandBody::announced())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_absent_since_before_an_upgrade_blocks_nothing() {
    propose_without_node_3(None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_absent_member_of_an_older_release_is_remembered() {
    let error = propose_without_node_3(Some((1..=36).collect())).await.unwrap_err();
    assert!(matches!(error, ProposeError::MemberTooOld { node: NodeId(3), .. }), "{error}");
}
