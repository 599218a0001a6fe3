//! Keeps a command out of the log while a member cannot read it. The members' announcements are
//! stored, because a member may be absent when this node restarts.

use super::Registry;
use super::leader_requests::POLL_INTERVAL;
use crate::StoreError;
use crate::disk::{self, RegistryDisk, STATE};
use crate::propose::ProposeError;
use crate::record::RecordKind;
use causeway_catalog::{CommandBody, CommandSupport, SupportVerdict};
use causeway_model::{Defaults, NodeId, format};
use causeway_wire::codec::to_vec_unlimited;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a change waits until a member has announced its commands or counts as absent.
const ANNOUNCEMENT_TIMEOUT: Duration =
    CommandSupport::ABSENT_AFTER.saturating_add(Duration::from_millis(500));

/// The stored announcements. A database of an earlier release has none.
pub(super) async fn load(disk: &Arc<RegistryDisk>) -> Result<CommandSupport, StoreError> {
    let stored = disk.read(|read| disk::get(&read.open_table(STATE)?, RecordKind::Commands));
    Ok(stored.await?.unwrap_or_default())
}

impl Registry {
    /// Replaces and stores the command numbers that `node` supports (its
    /// [`CommandBody::announced`]).
    pub async fn announce(&self, node: NodeId, commands: Vec<u16>) {
        let catalog = self.catalog();
        let changed = self.inner.commands.send_if_modified(|support| {
            support.retain(|node| catalog.removed_at(node).is_none());
            support.record(node, &commands)
        });
        if !changed {
            return;
        }
        // read within the transaction, so that concurrent calls store the newest value last
        let newest = self.inner.commands.subscribe();
        let stored = self.inner.disk.write(move |write| {
            let support = newest.borrow().clone();
            disk::put(write, RecordKind::Commands, &support)
        });
        // the disk logs a failure and reports it through `Registry::failure`
        let _ = stored.await;
    }

    /// The `defaults` setting that `node` announced last, also before this node restarted.
    pub fn announced_defaults(&self, node: NodeId) -> Option<Defaults> {
        self.inner.commands.borrow().defaults(node)
    }

    /// Whether `node` last announced a release from before the format `version`.
    pub fn lacks_format(&self, node: NodeId, version: u16) -> bool {
        let support = self.inner.commands.borrow();
        CommandBody::format_number(version).is_some_and(|number| support.lacks(node, number))
    }

    /// The format version of the oldest release that can start from this replica.
    pub fn required_format(&self) -> u16 {
        self.inner.replica.format()
    }

    /// Checks that the members support the command.
    pub(super) async fn check_supported(
        &self,
        command: &CommandBody,
        deadline: Instant,
    ) -> Result<(), ProposeError> {
        let until = deadline.min(Instant::now() + ANNOUNCEMENT_TIMEOUT);
        for number in self.required_numbers(command) {
            loop {
                match self.support_verdict(number) {
                    SupportVerdict::Supported => break,
                    SupportVerdict::Pending(_) if Instant::now() < until => {
                        sleep(POLL_INTERVAL).await;
                    }
                    SupportVerdict::Pending(node) | SupportVerdict::Unsupported(node) => {
                        return Err(too_old(node, command, number));
                    }
                }
            }
        }
        Ok(())
    }

    /// What a member must have announced to read `command` and all the fields that it uses.
    fn required_numbers(&self, command: &CommandBody) -> Vec<u16> {
        let (version, _) = format::encode(|| to_vec_unlimited(command));
        let numbers = [Some(command.required_number()), CommandBody::format_number(version)];
        numbers.into_iter().flatten().filter(|&number| number > self.inner.known_to_all).collect()
    }

    fn support_verdict(&self, number: u16) -> SupportVerdict {
        let metrics = self.metrics();
        let members = metrics.membership_config.membership().nodes().map(|(&node, _)| NodeId(node));
        let others = members.filter(|&node| node != self.inner.node).map(|node| {
            let unresponsive_for = self.inner.tracker.unresponsive_for(node, metrics.current_term);
            (node, unresponsive_for.unwrap_or_default())
        });
        self.inner.commands.borrow().verdict(number, others)
    }

    /// Checks a command before it is forwarded. An older leader could not even decode it.
    pub(super) fn check_leader_supports(
        &self,
        leader: NodeId,
        command: &CommandBody,
    ) -> Result<(), ProposeError> {
        let mut numbers = self.required_numbers(command).into_iter();
        let lacking = numbers.find(|&number| self.inner.commands.borrow().lacks(leader, number));
        lacking.map_or(Ok(()), |number| Err(too_old(leader, command, number)))
    }
}

fn too_old(node: NodeId, command: &CommandBody, number: u16) -> ProposeError {
    ProposeError::MemberTooOld { node, command: command.name().to_owned(), number }
}
