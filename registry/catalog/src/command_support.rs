//! Decides whether the members of a registry can all read a command.

use crate::defaults::ANNOUNCED_NUMBER;
use causeway_model::{Defaults, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Far more than a cluster has gateways.
const MAX_NODES: usize = 4096;
/// Maximum number of command numbers per node.
const MAX_COMMANDS: usize = 1024;

/// The command numbers that each node announced last. Part of the database format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandSupport(BTreeMap<NodeId, Vec<u16>>);

/// Whether a leader may propose a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SupportVerdict {
    /// It may.
    Supported,
    /// Not yet: this member may be about to announce its commands.
    Pending(NodeId),
    /// This member announced its commands without this one.
    Unsupported(NodeId),
}

impl CommandSupport {
    /// A member that never announced anything is ignored once it is unresponsive for this long.
    /// Otherwise a minority could block a majority. If it returns with an older release, it refuses
    /// the entries that it cannot read, and catches up when it is upgraded.
    pub const ABSENT_AFTER: Duration = Duration::from_millis(1500);

    /// Replaces the commands of `node`. Returns whether they changed.
    pub fn record(&mut self, node: NodeId, commands: &[u16]) -> bool {
        let commands = &commands[..commands.len().min(MAX_COMMANDS)];
        let has_room = self.0.len() < MAX_NODES || self.0.contains_key(&node);
        has_room && self.0.insert(node, commands.to_vec()).as_deref() != Some(commands)
    }

    /// Forgets the nodes that `keep` rejects.
    pub fn retain(&mut self, keep: impl Fn(NodeId) -> bool) {
        self.0.retain(|node, _| keep(*node));
    }

    /// Whether `node` has announced its commands, and `number` is not among them.
    pub fn lacks(&self, node: NodeId, number: u16) -> bool {
        self.0.get(&node).is_some_and(|commands| !commands.contains(&number))
    }

    /// The `defaults` setting that `node` announced last. An older release has the default.
    pub fn defaults(&self, node: NodeId) -> Option<Defaults> {
        let is_set = self.0.get(&node)?.contains(&ANNOUNCED_NUMBER);
        Some(if is_set { Defaults::V0_3 } else { Defaults::V0_2 })
    }

    /// Judges the command `number`, given the other `members` and how long each has not responded.
    pub fn verdict(
        &self,
        number: u16,
        members: impl IntoIterator<Item = (NodeId, Duration)>,
    ) -> SupportVerdict {
        let mut verdict = SupportVerdict::Supported;
        for (node, unresponsive_for) in members {
            if self.lacks(node, number) {
                return SupportVerdict::Unsupported(node);
            }
            if !self.0.contains_key(&node) && unresponsive_for < Self::ABSENT_AFTER {
                verdict = SupportVerdict::Pending(node);
            }
        }
        verdict
    }
}
