//! Tracks which commands the members support. An unsupported command would stop a member, so the
//! leader proposes one only after all have announced it.

use super::Registry;
use crate::propose::ProposeError;
use causeway_catalog::CommandBody;
use causeway_model::NodeId;

impl Registry {
    /// Replaces the command numbers that `node` supports (its [`CommandBody::KNOWN`]).
    pub fn announce(&self, node: NodeId, commands: Vec<u16>) {
        self.inner.tracker.record_commands(node, commands);
    }

    /// Checks that all members support the command.
    pub(super) fn check_supported(&self, command: &CommandBody) -> Result<(), ProposeError> {
        let number = command.required_number();
        if number <= self.inner.known_to_all {
            return Ok(());
        }
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow();
        let mut others =
            metrics.membership_config.membership().nodes().map(|(&node, _)| NodeId(node));
        let old = others.find(|&node| {
            node != self.inner.node && !self.inner.tracker.supports_command(node, number)
        });
        old.map_or(Ok(()), |node| Err(too_old(node, command)))
    }

    /// Checks a command before it is forwarded. An older leader could not even decode it.
    pub(super) fn check_leader_supports(
        &self,
        leader: NodeId,
        command: &CommandBody,
    ) -> Result<(), ProposeError> {
        let number = command.required_number();
        if number > self.inner.known_to_all && self.inner.tracker.lacks_command(leader, number) {
            return Err(too_old(leader, command));
        }
        Ok(())
    }
}

fn too_old(node: NodeId, command: &CommandBody) -> ProposeError {
    let number = command.required_number();
    ProposeError::MemberTooOld { node, command: command.name().to_owned(), number }
}
